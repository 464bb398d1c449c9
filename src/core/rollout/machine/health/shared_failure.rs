//! Restarts and unreadiness deny the values, unless the pods that the run has not changed fail too.

use std::time::Duration;

use crate::core::record::journal::{Entry, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::rollout::machine::pods::state::{PodProgress, TrackedRunPod};
use crate::core::rollout::machine::reconciler::{PendingOutput, Rollout};
use crate::core::rollout::observation::Observation;

/// A control pod that has recovered counts if it restarted this recently.
const RECENT: Duration = Duration::from_mins(1);

/// A shared failure may reach a canary pod first, by up to the default period of a probe.
const SPREAD: Duration = Duration::from_secs(10);

const fn may_be_shared(cause: &Cause) -> bool {
    matches!(cause, Cause::Unhealthy { oom_killed: false, .. } | Cause::NotReady { .. })
}

impl Rollout {
    /// Pods that the run has not changed, and that were healthy at some time.
    fn control_pods(&self) -> impl Iterator<Item = &TrackedRunPod> {
        let untouched = self.pods.values().filter(|pod| pod.disposition.is_none() && !pod.observed.is_node_unready);
        untouched.filter(|pod| pod.progress == PodProgress::Eligible || pod.losses.before_resize > 0)
    }

    /// The cause to report instead, if at least half of the control pods have failed too.
    pub(crate) fn shared_failure(&self, cause: &Cause, observation: &Observation<'_>) -> Option<Cause> {
        if !may_be_shared(cause) {
            return None;
        }
        let has_failed = |pod: &&TrackedRunPod| {
            !pod.observed.ready || pod.restarted_at.is_some_and(|at| observation.connected_now.since(at) <= RECENT)
        };
        let failed = self.control_pods().filter(has_failed).count();
        let total = self.control_pods().count();
        let doubt = format!("{failed} of {total} pods with the old values failed too");
        (failed > 0 && failed * 2 >= total).then(|| Cause::inconclusive_health(cause, &doubt))
    }

    /// The cause with which a finished rollback ends; `None` while the control pods may still fail. Their failure lifts
    /// the denial that was recorded when the rollback started.
    pub(crate) fn final_cause(
        &mut self,
        cause: Cause,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Option<Cause> {
        let Stage::RollingBack { since, .. } = self.run.stage else { return Some(cause) };
        if !may_be_shared(&cause) || self.control_pods().next().is_none() {
            return Some(cause);
        }
        let revision = self.run.started.revision.clone();
        let is_denied_by_other_run =
            self.history.denied.get(revision.full()).is_some_and(|denial| denial.run != self.run.started.run);
        // `Allowed` would also lift their rollback or revert.
        let may_be_withdrawn =
            self.history.runs.iter().any(|run| run.started.revision == revision && run.may_be_withdrawn());
        if is_denied_by_other_run || may_be_withdrawn {
            return Some(cause);
        }
        if let Some(shared) = self.shared_failure(&cause, observation) {
            out.entries.push(Entry::Allowed { revision, amounts: None });
            return Some(shared);
        }
        let started = self.stage_since(since, observation);
        out.deadlines.has_elapsed(started, SPREAD).then_some(cause)
    }
}
