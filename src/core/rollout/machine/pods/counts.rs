//! Pod counts of a run. Always recomputed from the pod states, never updated incrementally.

use std::collections::BTreeMap;

use super::selection;
use super::state::{PodGoal, PodProgress, TrackedRunPod};
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::PodUid;
use crate::core::model::pod::resize::ResizeState;
use crate::core::model::recommendation::steps::Share;
use crate::core::record::journal::{PodDisposition, Run, Stage};
use crate::core::record::run::pod_state::PodState;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct PodCounts {
    /// Existing selected pods, excluding the surplus.
    pub selected: usize,
    /// Selected and not patched yet.
    pub unpatched: usize,
    /// Unpatched pods beyond the step's share after a scale-down. They wait for a step with free slots.
    pub surplus: usize,
    /// Selected pods that are at target and ready for `--min-ready`.
    pub ready: usize,
    /// Existing touched pods that no longer count toward validation: foreign, being evicted, skipped and not
    /// restored yet, or unreachable.
    pub excluded: usize,
    /// Selected pods whose node is not ready.
    pub unreachable: usize,
    /// Eligible and not selected, plus the surplus.
    pub selectable: usize,
    pub temporarily_ineligible: usize,
    /// Selected pods that stay as unwell as they were.
    pub uncured: usize,
    /// Those of them that were ready at their old values.
    pub down_since_resize: usize,
    /// Healthy pods that the run leaves alone because of them.
    pub spared: usize,
    /// A pod that is selected or selectable is healthy.
    pub has_healthy: bool,
    /// Pods of the current step that were deleted other than by a template rollout, plus reverted pods.
    pub lost: usize,
    /// Pods that another client reverted to their baseline, in any step.
    pub reverted: usize,
    /// Eligible pods that the current step does not include.
    pub beyond_step: usize,
    /// The number of readiness losses and the UID of the resized pod with the most, among those that are not ready now.
    pub least_stable: Option<(u8, PodUid)>,
    /// The most readiness losses of any pod before it was resized.
    pub control_losses: u8,
    /// Pods that count toward `--max-in-flight`.
    pub in_flight: usize,
    /// Pods that need a patch.
    pub needs_patch: usize,
    /// Pods with a resize in flight that need another patch. They use no additional slot.
    pub resends: usize,
    /// Pods with a patch request in flight.
    pub requests_in_flight: usize,
    /// Pods that are, or are about to be, unavailable because this run restarts them.
    pub unavailable: usize,
    /// The `unavailable` pods that are still ready, and so still count as healthy in a PDB.
    pub about_to_restart: usize,
    /// Pods that restarted after selection and before their resize started.
    pub restarted_early: usize,
    /// Pods whose restore is not complete.
    pub restoring: usize,
    /// The earliest pod deadline.
    pub deadline: Option<ConnectedInstant>,
    /// The first pod that fails the run.
    pub failed: Option<PodUid>,
    /// Patched pods that are not Deferred and not yet resized.
    pub resizing: usize,
    pub deferred: usize,
    /// Pods that the run is waiting for.
    pub awaited: usize,
    /// The urgency, start of the wait and UID of the most urgent awaited pod. The longest wait breaks a tie.
    pub most_urgent: Option<(u8, ConnectedInstant, PodUid)>,
}

impl PodCounts {
    pub(crate) fn of(pods: &BTreeMap<PodUid, TrackedRunPod>, run: &Run) -> Self {
        let mut counts = Self::default();
        let step = match &run.stage {
            Stage::Stepping { step } | Stage::Pausing { step, .. } | Stage::Analyzing { step, .. } => Some(*step),
            Stage::Persisting { .. } | Stage::RollingBack { .. } | Stage::Ended { .. } => None,
        };
        for (uid, pod) in pods {
            counts.add(uid, pod, step);
            counts.add_stability(uid, pod);
        }
        if let Some(step) = step {
            let desired = counts.slots(selection::share(run, step));
            counts.beyond_step = counts.eligible().saturating_sub(desired);
            counts.surplus = counts.touched().saturating_sub(desired).min(counts.unpatched);
            counts.selected -= counts.surplus;
            counts.selectable += counts.surplus;
            counts.awaited -= counts.surplus;
        }
        counts
    }

    /// Existing pods that this run has touched. A step's share limits this number.
    pub(crate) const fn touched(&self) -> usize {
        self.selected + self.excluded
    }

    /// The total that a step's share applies to: touched pods plus selectable ones.
    pub(crate) const fn eligible(&self) -> usize {
        self.touched() + self.selectable
    }

    /// How many pods a step touches. One that stays unwell is no canary for the healthy ones, so it takes no slot.
    pub(crate) fn slots(&self, share: Share) -> usize {
        let extra = if self.has_healthy { self.uncured } else { 0 };
        (share.of(self.eligible()) + extra).min(self.eligible())
    }

    fn add_stability(&mut self, uid: &PodUid, pod: &TrackedRunPod) {
        if pod.observed.stays_unwell {
            self.uncured += usize::from(pod.is_selected_and_present());
        } else if !self.has_healthy && pod.observed.ready {
            self.has_healthy = pod.progress == PodProgress::Eligible || pod.is_selected_and_present();
        }
        self.down_since_resize += usize::from(pod.observed.is_down_since_resize && pod.is_selected_and_present());
        self.spared += usize::from(pod.observed.is_spared);
        self.reverted += usize::from(pod.is_reverted());
        self.control_losses = self.control_losses.max(pod.losses.before_resize);
        let max_losses = self.least_stable.as_ref().map_or(0, |(losses, _)| *losses);
        if pod.losses.at_target > max_losses && matches!(pod.progress, PodProgress::AtTarget { ready_since: None, .. })
        {
            self.least_stable = Some((pod.losses.at_target, uid.clone()));
        }
    }

    /// Counts one pod. This runs for 10,000 pods after every response, so it uses `match` rather than the slower `==`.
    fn add(&mut self, uid: &PodUid, pod: &TrackedRunPod, step: Option<usize>) {
        match pod.progress {
            PodProgress::Eligible => self.selectable += 1,
            PodProgress::Ineligible { temporary } => self.temporarily_ineligible += usize::from(temporary),
            PodProgress::PatchSent { .. } => self.requests_in_flight += 1,
            PodProgress::Resizing(ResizeState::Deferred(_)) => self.deferred += 1,
            PodProgress::Resizing(_) => self.resizing += 1,
            PodProgress::Failed(..) if self.failed.is_none() => self.failed = Some(uid.clone()),
            PodProgress::NeedsPatch { .. }
            | PodProgress::AtTarget { .. }
            | PodProgress::Restored
            | PodProgress::NotRestored(_)
            | PodProgress::Failed(..)
            | PodProgress::DoesNotFit { .. }
            | PodProgress::Gone(_)
            | PodProgress::Foreign(_) => {}
        }
        let exists = !pod.is_gone();
        match pod.disposition {
            Some(PodDisposition::Selected { .. }) if exists && pod.observed.is_node_unready => {
                self.excluded += 1;
                self.unreachable += 1;
            }
            Some(PodDisposition::Selected { .. }) if exists => {
                self.selected += 1;
                self.unpatched += usize::from(pod.is_unpatched());
                self.ready +=
                    usize::from(matches!(pod.progress, PodProgress::AtTarget { awaiting_ready_since: None, .. }));
            }
            Some(PodDisposition::Selected { step: selected_in }) => {
                self.lost += usize::from(step == Some(selected_in) && !pod.observed.old_template);
            }
            Some(PodDisposition::Skipped) => {
                self.excluded += usize::from(exists && !matches!(pod.progress, PodProgress::Restored));
            }
            Some(PodDisposition::Foreign) if pod.is_reverted() => self.lost += 1,
            Some(PodDisposition::Evicted | PodDisposition::Foreign) => self.excluded += usize::from(exists),
            Some(PodDisposition::Superseded) | None => {}
        }
        let (is_in_flight, needs_patch) = (pod.is_in_flight(), matches!(pod.progress, PodProgress::NeedsPatch { .. }));
        self.in_flight += usize::from(is_in_flight);
        self.needs_patch += usize::from(needs_patch);
        self.resends += usize::from(is_in_flight && needs_patch);
        self.unavailable += usize::from(pod.unavailable);
        self.about_to_restart += usize::from(pod.unavailable && pod.observed.ready);
        self.restarted_early += usize::from(pod.observed.restarted_early);
        let is_rolling_back = !matches!(pod.goal, PodGoal::Unchanged | PodGoal::Target);
        self.restoring += usize::from(is_rolling_back && !pod.is_rollback_complete());
        if let Some(until) = pod.deadline
            && self.deadline.is_none_or(|first| until < first)
        {
            self.deadline = Some(until);
        }
        self.add_wait(uid, pod);
    }

    fn add_wait(&mut self, uid: &PodUid, pod: &TrackedRunPod) {
        // An abort does not wait for pods that it leaves unchanged.
        let is_left_unchanged = pod.goal == PodGoal::Current && pod.is_rollback_complete();
        let is_given_up = (pod.observed.has_outgrown || pod.observed.stays_unwell)
            && matches!(pod.progress, PodProgress::AtTarget { .. });
        if is_left_unchanged || is_given_up {
            return;
        }
        if let Some(rank) = pod.state().and_then(|state| urgency(state, &pod.progress)) {
            self.awaited += 1;
            let is_more_urgent =
                |(top, since, _): &(u8, ConnectedInstant, _)| rank > *top || rank == *top && pod.since < *since;
            if self.most_urgent.as_ref().is_none_or(is_more_urgent) {
                self.most_urgent = Some((rank, pod.since, uid.clone()));
            }
        }
    }
}

/// The priority of a state in wait messages; `None` if the pod is not awaited. A pod that only has to stay ready ranks
/// below one that is unready.
const fn urgency(state: PodState, progress: &PodProgress) -> Option<u8> {
    match state {
        PodState::Failed => Some(7),
        PodState::Infeasible | PodState::Unhealthy | PodState::Diverged => Some(6),
        PodState::Deferred => Some(5),
        PodState::InProgress => Some(4),
        PodState::Pending => Some(3),
        PodState::Applied if matches!(progress, PodProgress::AtTarget { ready_since: Some(_), .. }) => Some(1),
        PodState::Applied => Some(2),
        PodState::Chosen => Some(0),
        PodState::Ready
        | PodState::Gone
        | PodState::Foreign
        | PodState::Skipped
        | PodState::Restored
        | PodState::NotRestored => None,
    }
}
