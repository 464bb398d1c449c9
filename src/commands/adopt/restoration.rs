//! Restores a release that the deploy of an outdated checkout takes back from a workload that is not held.
//!
//! An undo is never refused, and often needs no hold. So kapr watches the template while the command runs. Only an apply
//! counts: whoever runs `kubectl rollout undo` meanwhile wants the older release.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::before_deploy::Outlook;
use super::{AdoptArgs, label};
use crate::cli::session::{Session, read_concurrently};
use crate::cluster::adopt::WriteOutcome;
use crate::core::base::name_list::name_list;
use crate::core::model::workload::WorkloadRef;
use crate::core::review::MAX_FIELDS;
use crate::core::rollout::adopt::{DirectDeploy, disown_template};
use crate::error::CommandResult;
use crate::workflows::branch::TakenBack;
use crate::workflows::live_source::live_source;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A controller writes the status of a changed workload several times, and each write is a conflict.
const MAX_ATTEMPTS: usize = 10;

pub(super) struct UnheldWorkloads<'a> {
    workloads: Vec<Unheld<'a>>,
    /// The fields, by label.
    restored: Mutex<BTreeMap<String, Vec<String>>>,
}

struct Unheld<'a> {
    session: &'a Session,
    reference: &'a WorkloadRef,
    label: String,
    stale: &'a TakenBack,
    /// The command itself is an apply. Helm records that only when it has ended.
    is_deployed_directly: bool,
}

impl<'a> UnheldWorkloads<'a> {
    /// `held` has labels.
    pub(super) fn of(args: &AdoptArgs, outlooks: &'a [Outlook<'a>], held: &[String]) -> Self {
        let deploy = DirectDeploy::of(&args.command);

        let mut workloads = Vec::new();
        for Outlook { session, workloads: watched, stale, .. } in outlooks {
            for reference in watched.iter().map(|watched| &watched.live.reference) {
                let label = label(args, session, reference);
                let Some(stale) = stale.get(&label).filter(|_| !held.contains(&label)) else { continue };

                let release = stale.source.release_name();
                let is_deployed_directly =
                    deploy.as_ref().is_some_and(|one| one.may_reach(&reference.namespace, release));
                workloads.push(Unheld { session, reference, label, stale, is_deployed_directly });
            }
        }
        Self { workloads, restored: Mutex::default() }
    }

    pub(super) async fn watch(&self) {
        while !self.workloads.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.restore().await;
        }
    }

    /// Returns the labels of the workloads that have had fields restored.
    pub(super) async fn finish(self) -> Vec<String> {
        self.restore().await;

        let restored = self.restored.into_inner().unwrap_or_else(PoisonError::into_inner);
        for workload in &self.workloads {
            if let Some(fields) = restored.get(&workload.label) {
                workload.disown().await;
                report(workload.session, &workload.label, fields);
            }
        }
        restored.into_keys().collect()
    }

    /// The check after the deploy names what could not be restored.
    async fn restore(&self) {
        let restorations = self.workloads.iter().map(async |workload| {
            if let Ok(Some(fields)) = Box::pin(workload.restore()).await {
                self.restored.lock().unwrap_or_else(PoisonError::into_inner).insert(workload.label.clone(), fields);
            }
            Ok(())
        });
        let _ = read_concurrently(restorations).await;
    }
}

impl Unheld<'_> {
    /// Returns the fields that it has written.
    async fn restore(&self) -> CommandResult<Option<Vec<String>>> {
        let Self { session, reference, stale, .. } = *self;
        let arrived = session.cluster.template_manifest(reference).await?;
        if stale.template.taken_back(&stale.live, &arrived).is_empty() {
            return Ok(None);
        }
        if !self.is_deployed_directly && !live_source(session, None, reference).await?.was_applied_since(&stale.source)
        {
            return Ok(None);
        }

        let awaited = stale.of_checkout.settings().filter(|value| stale.of_merge.gives(value)).collect();
        for _ in 0..MAX_ATTEMPTS {
            let snapshot = session.cluster.snapshot(reference).await?;
            let restoration = snapshot.and_then(|now| stale.template.restoration_beside(&awaited, &stale.live, &now));
            let Some(restoration) = restoration else { break };

            match session.cluster.write(reference, &restoration.write, false).await? {
                WriteOutcome::Done(_) => return Ok(Some(restoration.fields)),
                WriteOutcome::Refused(_) => break,
                WriteOutcome::Retry => {}
            }
        }
        Ok(None)
    }

    /// Best effort: if this fails, a later apply reports a field conflict whose message says how to resolve it.
    async fn disown(&self) {
        let cluster = &self.session.cluster;
        for _ in 0..MAX_ATTEMPTS {
            let snapshot = cluster.snapshot(self.reference).await.ok().flatten();
            let Some(write) = snapshot.and_then(|now| disown_template(&now, &cluster.workload_manager)) else { return };
            if !matches!(cluster.write(self.reference, &write, false).await, Ok(WriteOutcome::Retry)) {
                return;
            }
        }
    }
}

pub(super) fn report(session: &Session, label: &str, fields: &[String]) {
    let fields = name_list(fields, MAX_FIELDS);
    session.warn(&[format!("{label}: the deploy has taken back {fields}, which kapr has restored")]);
    session.suggest(
        "merge the deployed branch into this checkout, and deploy it now: kapr has restored nothing but this template"
            .into(),
    );
}
