//! Pod counts of a run. Always recomputed from the pod states, never updated incrementally.

use std::collections::BTreeMap;

use super::choose;
use super::event::PodState;
use super::pod::{Aim, Pod, Stand};
use crate::core::journal::{Fate, Run, Stage};
use crate::core::pod::PodUid;
use crate::core::resize::ResizeState;
use crate::core::time::Steady;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Sum {
    /// Existing selected pods, excluding the surplus.
    pub taken: usize,
    /// Selected and not patched yet.
    pub idle: usize,
    /// Unpatched pods beyond the step's share after a scale-down. They wait for a step with free slots.
    pub over: usize,
    /// Selected pods that are at target and ready for `--min-ready`.
    pub ready: usize,
    /// Existing touched pods that no longer count toward validation: foreign, being evicted, or skipped and not
    /// restored yet.
    pub left: usize,
    /// Eligible and not selected.
    pub free: usize,
    /// Temporarily ineligible.
    pub soon: usize,
    /// Pods of the current step that were deleted other than by a template rollout, plus reverted pods.
    pub lost: usize,
    /// Pods that another client reverted to their baseline, in any step.
    pub reverted: usize,
    /// Eligible pods that the current step does not include.
    pub beyond_step: usize,
    /// The resized pod that lost readiness most often, among those that are not ready now, with its count.
    pub least_stable: Option<(u8, PodUid)>,
    /// The most readiness losses of any pod before it was resized.
    pub control_losses: u8,
    /// Pods that count toward `--max-in-flight`.
    pub flying: usize,
    /// Pods that need a patch.
    pub due: usize,
    /// Pods in flight that need another patch. They use no additional slot.
    pub turning: usize,
    /// Pods with a patch request in flight.
    pub sending: usize,
    /// Pods that are, or are about to be, unavailable because this run restarts them.
    pub away: usize,
    /// Those of them that are still ready, and so still count as healthy in a PDB.
    pub leaving: usize,
    /// Pods that restarted after selection and before their resize started.
    pub restarted: usize,
    /// Pods whose restore is not complete.
    pub open: usize,
    /// The earliest pod deadline.
    pub until: Option<Steady>,
    /// The first pod that fails the run.
    pub bad: Option<PodUid>,
    /// Patched pods that are not Deferred and not yet resized.
    pub resizing: usize,
    pub deferred: usize,
    /// The number of awaited pods, followed by the most urgent one (the oldest among equals).
    pub waits: usize,
    pub slowest: Option<(u8, Steady, PodUid)>,
}

impl Sum {
    pub(super) fn of(pods: &BTreeMap<PodUid, Pod>, run: &Run) -> Self {
        let mut sum = Self::default();
        let step = match &run.stage {
            Stage::Stepping { step } | Stage::Pausing { step, .. } | Stage::Analyzing { step, .. } => Some(*step),
            Stage::Persisting { .. } | Stage::RollingBack { .. } | Stage::Ended { .. } => None,
        };
        for (uid, pod) in pods {
            sum.add(uid, pod, step);
            sum.add_stability(uid, pod);
        }
        if let Some(step) = step {
            let wanted = choose::share(run, step).of(sum.eligible());
            sum.beyond_step = sum.eligible().saturating_sub(wanted);
            sum.over = sum.touched().saturating_sub(wanted).min(sum.idle);
            sum.taken -= sum.over;
            sum.free += sum.over;
            sum.waits -= sum.over;
        }
        sum
    }

    /// Existing pods that this run has touched. A step's share limits this number.
    pub(super) const fn touched(&self) -> usize {
        self.taken + self.left
    }

    /// Touched pods plus eligible ones.
    pub(super) const fn eligible(&self) -> usize {
        self.touched() + self.free
    }

    fn add_stability(&mut self, uid: &PodUid, pod: &Pod) {
        self.reverted += usize::from(pod.is_reverted());
        self.control_losses = self.control_losses.max(pod.losses.before_resize);
        let most = self.least_stable.as_ref().map_or(0, |(losses, _)| *losses);
        if pod.losses.at_target > most && matches!(pod.stand, Stand::There { ready: None, .. }) {
            self.least_stable = Some((pod.losses.at_target, uid.clone()));
        }
    }

    /// Hot path: runs for 10,000 pods after every response, so it uses `match` rather than the slower `==`.
    fn add(&mut self, uid: &PodUid, pod: &Pod, step: Option<usize>) {
        match pod.stand {
            Stand::Free => self.free += 1,
            Stand::Barred { soon } => self.soon += usize::from(soon),
            Stand::Sent { .. } => self.sending += 1,
            Stand::Bad(..) if self.bad.is_none() => self.bad = Some(uid.clone()),
            Stand::Due { .. }
            | Stand::Moving(_)
            | Stand::There { .. }
            | Stand::Back
            | Stand::Kept(_)
            | Stand::Bad(..)
            | Stand::Misfit { .. }
            | Stand::Gone(_)
            | Stand::Foreign(_) => {}
        }
        let exists = !pod.is_gone();
        match pod.fate {
            Some(Fate::Taken { .. }) if exists => {
                self.taken += 1;
                self.idle += usize::from(pod.is_idle());
                self.ready += usize::from(matches!(pod.stand, Stand::There { unproven: None, .. }));
            }
            Some(Fate::Taken { step: taken }) => self.lost += usize::from(step == Some(taken) && !pod.seen.older),
            Some(Fate::Skipped) => self.left += usize::from(exists && !matches!(pod.stand, Stand::Back)),
            Some(Fate::Foreign) if pod.is_reverted() => self.lost += 1,
            Some(Fate::Evicted | Fate::Foreign) => self.left += usize::from(exists),
            Some(Fate::Released) | None => {}
        }
        let (is_in_flight, is_due) = (pod.is_flying(), matches!(pod.stand, Stand::Due { .. }));
        self.flying += usize::from(is_in_flight);
        self.due += usize::from(is_due);
        self.turning += usize::from(is_in_flight && is_due);
        self.away += usize::from(pod.away);
        self.leaving += usize::from(pod.away && pod.seen.ready);
        self.restarted += usize::from(pod.seen.restarted);
        self.open += usize::from(!matches!(pod.aim, Aim::Nothing | Aim::Target) && !pod.is_settled());
        if let Some(until) = pod.until
            && self.until.is_none_or(|first| until < first)
        {
            self.until = Some(until);
        }
        if let Stand::Moving(state) = &pod.stand {
            let is_deferred = matches!(state, ResizeState::Deferred(_));
            self.deferred += usize::from(is_deferred);
            self.resizing += usize::from(!is_deferred);
        }
        // An abort does not wait for pods that it leaves unchanged.
        let stays = pod.aim == Aim::Now && pod.is_settled();
        if let Some(rank) = pod.state().filter(|_| !stays).and_then(|state| urgency(state, &pod.stand)) {
            self.waits += 1;
            let urgent = |(most, since, _): &(u8, Steady, PodUid)| rank > *most || rank == *most && pod.since < *since;
            if self.slowest.as_ref().is_none_or(urgent) {
                self.slowest = Some((rank, pod.since, uid.clone()));
            }
        }
    }
}

/// The priority of a state in wait messages; `None` if the pod is not awaited. A pod that only has to stay ready ranks
/// below one that is unready.
const fn urgency(state: PodState, stand: &Stand) -> Option<u8> {
    match state {
        PodState::Failed => Some(7),
        PodState::Infeasible | PodState::Unhealthy | PodState::Diverged => Some(6),
        PodState::Deferred => Some(5),
        PodState::InProgress => Some(4),
        PodState::Pending => Some(3),
        PodState::Applied if matches!(stand, Stand::There { ready: Some(_), .. }) => Some(1),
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
