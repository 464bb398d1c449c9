//! The findings that no pod shows: pods that are missing, a failed Job, and an HPA that has none left to add.

use std::time::Duration;

use super::{RECENT, START, Subject, Trouble, TroubleCause, TroubleKind};
use crate::core::model::workload::progress::JobState;
use crate::core::model::workload::{UpdateScope, WorkloadKind, WorkloadView};

/// The controller waits for at most six minutes.
const MAX_JOB_BACKOFF: Duration = Duration::from_mins(7);

fn trouble(kind: TroubleKind, message: Option<String>) -> Trouble {
    let is_ongoing = matches!(kind, TroubleKind::NoPods | TroubleKind::MissingPods { .. });
    Trouble {
        kind,
        pods: Vec::new(),
        cause: TroubleCause { message, ..TroubleCause::default() },
        is_ongoing,
        cut: None,
        is_in_init_container: false,
    }
}

impl Subject<'_> {
    pub(super) fn of_owner(&self, workload: &WorkloadView) -> Vec<Trouble> {
        let mut troubles = Vec::from_iter(self.missing_pods(workload));
        if let Some(JobState::Failed { job, at, reason }) = &workload.progress.job {
            // The failure of a `CronJob` lasts until a later Job succeeds.
            let counts =
                workload.reference.kind == WorkloadKind::CronJob || at.is_none() || self.is_within(RECENT, *at);
            troubles.extend(counts.then(|| trouble(TroubleKind::JobFailed { job: job.clone() }, Some(reason.clone()))));
        }
        let is_replacing =
            workload.progress.replaces_unfinished_jobs && workload.progress.job == Some(JobState::Active);
        troubles.extend(
            is_replacing
                .then(|| trouble(TroubleKind::JobsReplaced, Some("none finishes before the next is due".to_owned()))),
        );

        if let Some(hpa) = &self.reports.hpa {
            let kind = TroubleKind::HpaAtMaximum { hpa: hpa.name.clone(), max_replicas: hpa.max_replicas };
            troubles.push(trouble(kind, hpa.metric.clone()));
        }
        troubles
    }

    fn missing_pods(&self, workload: &WorkloadView) -> Option<Trouble> {
        let live = self.pods.iter().filter(|pod| pod.is_live()).count() as u64;
        let in_event = self.create_failure_in_event(workload);
        let wanted = if in_event.is_some() { workload.replicas } else { self.wanted_pods(workload) };
        let missing = wanted.saturating_sub(live);
        let of_schedule = self.reports.warnings.schedule_failure(workload);
        let in_condition = workload.progress.create_failure.as_ref();
        // A condition keeps the message of the first failure, although the cause may have changed since.
        let latest = in_event.filter(|_| missing > 0 || in_condition.is_some()).or(in_condition);
        let failure = latest.or(of_schedule);

        let is_excused = missing == 0 || self.is_creating_pods(workload);
        if workload.terminating || (failure.is_none() && is_excused) {
            return None;
        }
        let kind = if live == 0 { TroubleKind::NoPods } else { TroubleKind::MissingPods { missing } };
        Some(trouble(kind, failure.cloned()))
    }

    /// An event outlives its cause by an hour, so it is out of date once a later pod exists.
    fn create_failure_in_event(&self, workload: &WorkloadView) -> Option<&String> {
        let newest_pod = self.pods.iter().filter_map(|pod| pod.created_at).max();
        let event = self.reports.warnings.create_failure(workload)?;
        (event.at.is_none() || event.at >= newest_pod).then_some(&event.message)
    }

    /// Whether all of its pods have ended for longer than a Job waits before a retry.
    fn has_stalled(&self) -> bool {
        let containers = self.pods.iter().flat_map(|pod| pod.containers.values());
        let last_exit = containers.filter_map(|view| view.last_termination()?.finished_at).max();
        let last_pod = self.pods.iter().filter_map(|pod| pod.created_at).max();
        self.pods.iter().all(|pod| !pod.is_live()) && !self.is_within(MAX_JOB_BACKOFF, last_exit.max(last_pod))
    }

    fn wanted_pods(&self, workload: &WorkloadView) -> u64 {
        let kind = workload.reference.kind;
        if kind.runs_to_completion() || kind == WorkloadKind::CronJob {
            // It has fewer pods near its end, and none while it waits for a retry.
            let needs_a_pod = workload.progress.job == Some(JobState::Active) && self.has_stalled();
            return workload.replicas.min(needs_a_pod.into());
        }
        // The canary pods of an Argo Rollout's update are not among its pods.
        let is_split = kind.is_argo_rollout() && workload.update_scope == UpdateScope::All;
        if is_split { workload.replicas.min(1) } else { workload.replicas }
    }

    /// Whether it has just been changed, or its controller waits for one pod before it creates the next.
    fn is_creating_pods(&self, workload: &WorkloadView) -> bool {
        let has_new_pod = self.pods.iter().any(|pod| self.is_within(START, pod.created_at));
        let is_replacing = has_new_pod && self.pods.iter().any(|pod| pod.terminating);
        // It also waits for the `minReadySeconds` of each pod.
        let is_ordered = has_new_pod && workload.reference.kind == WorkloadKind::StatefulSet;
        let waits_for_a_pod = is_replacing || is_ordered || self.pods.iter().any(|pod| self.is_starting(pod));
        self.may_be_starting() && (waits_for_a_pod || self.is_within(START, workload.progress.changed_at))
    }
}
