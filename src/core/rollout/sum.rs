//! What the stands of all pods come to: counted from them, never kept beside them.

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
    /// Taken by this run and there, without those that are over the share.
    pub taken: usize,
    /// Taken and not patched yet.
    pub idle: usize,
    /// Of those, as many as a workload that has become smaller spares for now: they are patched when a step has room for them.
    pub over: usize,
    /// Of those, at target and ready for long enough.
    pub ready: usize,
    /// Touched by this run, there, and not to be proven any more: changed by others, leaving, or not back yet.
    pub left: usize,
    /// Not touched, and could be.
    pub free: usize,
    /// Not touched, and may become free by themselves.
    pub soon: usize,
    /// Taken by the present step and gone, for another reason than a new template; or set back by others.
    pub lost: usize,
    /// Pods that another client reverted to their baseline, in any step.
    pub reverted: usize,
    /// Eligible pods that the current step does not include.
    pub beyond_step: usize,
    /// The resized pod that lost readiness most often, among those that are not ready now, with its count.
    pub least_stable: Option<(u8, PodUid)>,
    /// The most readiness losses of any pod before it was resized.
    pub control_losses: u8,
    /// They take room of `--max-in-flight`.
    pub flying: usize,
    /// To be patched.
    pub due: usize,
    /// To be patched although they are on their way already: that takes no more room.
    pub turning: usize,
    /// A patch was sent and is not answered.
    pub sending: usize,
    /// Away, or about to be, because of a restart of this run.
    pub away: usize,
    /// Of those, still ready: no budget has counted them out yet.
    pub leaving: usize,
    /// With containers that were restarted since they were taken.
    pub restarted: usize,
    /// On their way back, or waited for in a rollback.
    pub open: usize,
    /// When time alone changes something about one of them.
    pub until: Option<Steady>,
    /// The first that fails the run.
    pub bad: Option<PodUid>,
    /// Their node has the patch, and works on it.
    pub resizing: usize,
    /// Put off until their node has room.
    pub deferred: usize,
    /// Pods that are waited for, and the one that is so the most urgently, for the longest.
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

    /// Pods of this run that are there. What the steps allow is a promise about them.
    pub(super) const fn touched(&self) -> usize {
        self.taken + self.left
    }

    /// Pods that are touched or could be.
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

    /// Ten thousand pods are counted after each answer: a stand is looked at with `match`, which costs less than to compare it.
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
        let there = !pod.is_gone();
        match pod.fate {
            Some(Fate::Taken { .. }) if there => {
                self.taken += 1;
                self.idle += usize::from(pod.is_idle());
                self.ready += usize::from(matches!(pod.stand, Stand::There { unproven: None, .. }));
            }
            Some(Fate::Taken { step: taken }) => self.lost += usize::from(step == Some(taken) && !pod.seen.older),
            Some(Fate::Skipped) => self.left += usize::from(there && !matches!(pod.stand, Stand::Back)),
            Some(Fate::Foreign) if pod.is_reverted() => self.lost += 1,
            Some(Fate::Evicted | Fate::Foreign) => self.left += usize::from(there),
            Some(Fate::Released) | None => {}
        }
        let (busy, is_due) = (pod.is_flying(), matches!(pod.stand, Stand::Due { .. }));
        self.flying += usize::from(busy);
        self.due += usize::from(is_due);
        self.turning += usize::from(busy && is_due);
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
        // What an abort leaves as it is, is not waited for.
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

/// How much a state calls for attention; `None` when nothing is awaited of the pod.
/// A pod that only has to stay ready is waited for last.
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
