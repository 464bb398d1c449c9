//! The write with which a rollback ends a stuck deploy.

use super::{RunEventSink, Runner};
use crate::cluster::ClusterError;
use crate::cluster::adopt::WriteOutcome;
use crate::core::base::level::Level;
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::Wanted;
use crate::core::record::journal::{Entry, KeptValue};
use crate::core::record::standing::WorkloadFacts;
use crate::core::rollout::adopt::AdoptionWrite;
use crate::core::rollout::event::Event;

use crate::core::rollout::undo::stuck_deploy::StuckDeploy;
use crate::engine::hazards::{HazardReader, Subject};
use crate::engine::journal::{AppendResult, Journal};
use crate::store::Store;

impl<S: Store + Sync> Runner<'_, S> {
    /// Restores the template, if that must precede the pods. After a failure, the rollback spares the new pods.
    pub(super) async fn end_stuck_deploy(
        &self,
        journal: &mut Journal,
        workload: &mut WorkloadView,
        pods: &[PodView],
        report: RunEventSink<'_>,
    ) {
        let stuck = |journal: &Journal| StuckDeploy::to_end(&WorkloadFacts::of(workload, pods, &journal.record));
        if stuck(journal).is_none() {
            return;
        }
        if !self.record_kept_values(journal, workload, pods).await {
            return report(self.clock.now(), &not_restored("the values that must stay could not be recorded"));
        }
        let Some(deploy) = stuck(journal) else { return };
        let notice = match self.write_template(&deploy, workload).await {
            Ok(WriteOutcome::Done(_)) => Event::Notice {
                level: Level::Warning,
                message: format!(
                    "the deploy of {} was stuck, so its template has the old values again; the controller replaces the pods that differ from it",
                    workload.reference
                ).into(),
            },
            Ok(WriteOutcome::Retry) => not_restored("it has just changed"),
            Ok(WriteOutcome::Refused(reason)) => not_restored(&reason),
            Err(error) => not_restored(&error.to_string()),
        };
        report(self.clock.now(), &notice);

        if let Ok(Some(current)) = self.cluster.workload(&workload.reference).await
            && current.uid == workload.uid
        {
            *workload = current;
        }
    }

    /// This write precedes the state machine, so its decreases are judged here, again after each value that must stay. Returns
    /// whether it may go ahead.
    async fn record_kept_values(&self, journal: &mut Journal, workload: &WorkloadView, pods: &[PodView]) -> bool {
        loop {
            let values = self.values_to_keep(Subject::new(workload, pods, &journal.record)).await;
            if values.is_empty() {
                return true;
            }

            let appended =
                journal.append(self.store, vec![Entry::ValuesKept { values }], self.clock.now(), |_| {}).await;
            if !matches!(appended, Ok(AppendResult::Done)) {
                return false;
            }
        }
    }

    async fn values_to_keep(&self, subject: Subject<'_>) -> Vec<KeptValue> {
        let Some(run) = subject.record.active() else { return Vec::new() };
        let returns_to_run = false;
        HazardReader { cluster: self.cluster, clock: self.clock }
            .of_rollback(subject, run, returns_to_run, Wanted::ALL)
            .await
            .kept
    }

    async fn write_template(
        &self,
        deploy: &StuckDeploy,
        workload: &WorkloadView,
    ) -> Result<WriteOutcome, ClusterError> {
        let snapshot = self.cluster.snapshot(&workload.reference).await?;
        // A deploy during the prompt may have set other values. The patch detects one after the snapshot.
        let current = self.cluster.workload(&workload.reference).await?;
        let is_same =
            current.is_some_and(|current| current.uid == workload.uid && !current.has_other_template_than(workload));
        let Some(snapshot) = snapshot.filter(|_| is_same) else { return Ok(WriteOutcome::Retry) };

        let dry_run = false;
        self.cluster
            .write(&workload.reference, &AdoptionWrite::Workload(deploy.patch(&snapshot.workload)), dry_run)
            .await
    }
}

fn not_restored(reason: &str) -> Event {
    Event::Notice { level: Level::Warning, message: format!("the template was not restored: {reason}").into() }
}
