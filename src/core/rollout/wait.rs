//! Derivation of a run's current wait from its stage and pod states. For reporting only: it enforces no deadline.

use jiff::Timestamp;

use super::analyze;
use super::event::PodState;
use super::observation::{Budget, Observation};
use super::pod::{Aim, Pod, SERVER_FORGETS, Stand};
use super::replace;
use super::send::HeldBack;
use super::step::{Rollout, Work};
use super::waiting::{WaitReason, WaitingOn};
use crate::core::adopt::Progress;
use crate::core::journal::Stage;
use crate::core::time::after;

pub(super) fn waiting(rollout: &Rollout, observation: &Observation<'_>, blockers: &HeldBack) -> Option<WaitingOn> {
    let policy = &rollout.run.started.policy;
    match (&rollout.work, &observation.blind) {
        (Work::Over(_), _) => return None,
        (_, Some((since, message))) => {
            let reason = WaitReason::Cluster { message: message.clone() };
            return Some(WaitingOn { reason, since: *since, until: None });
        }
        (Work::Stopping { since, .. }, None) => {
            let reason = WaitReason::Answers { pods: rollout.sum.sending };
            return Some(WaitingOn { reason, since: observation.wall(*since), until: None });
        }
        (Work::On | Work::Ordered, None) => {}
    }
    if let Some(waiting) = rollout.startup_wait(observation) {
        return Some(waiting);
    }
    if let Some(since) = rollout.empty
        && !rollout.run.is_rolling_back()
    {
        let until = Some(observation.wall(since + policy.resize_timeout));
        return Some(WaitingOn { reason: WaitReason::NoPods, since: observation.wall(since), until });
    }
    let slowest = || slowest(rollout, observation, blockers);
    match &rollout.run.stage {
        Stage::Pausing { since, .. } => {
            // Disconnected time does not count.
            let end = if rollout.stage.0 == *since {
                observation.wall(rollout.stage.1 + policy.pause)
            } else {
                after(*since, policy.pause)
            };
            let pause = || Some(WaitingOn { reason: WaitReason::Pause, since: *since, until: Some(end) });
            // An expired pause lasts until every pod of the step is ready again.
            let over = end <= observation.now;
            over.then(slowest).flatten().or_else(pause)
        }
        Stage::Analyzing { since, .. } => slowest().or_else(|| analyze::waiting(rollout, *since, observation)),
        // The template has the values, and pods created during the hold are being resized.
        Stage::Persisting { since } if rollout.adopting.since.is_some() => {
            slowest().or(Some(WaitingOn { reason: WaitReason::Template, since: *since, until: None }))
        }
        Stage::Persisting { since } if rollout.run.adoption.is_some() => Some(template(rollout, *since)),
        Stage::Persisting { since } => Some(WaitingOn { reason: WaitReason::Persistence, since: *since, until: None }),
        Stage::RollingBack { since, .. } => {
            let restores = || {
                let reason = WaitReason::Persistence;
                rollout.displaced.as_ref().filter(|displaced| displaced.is_due()).map(|_| WaitingOn {
                    reason,
                    since: *since,
                    until: None,
                })
            };
            let pods = slowest().or_else(|| answers(rollout, observation));
            pods.or_else(|| evictions(rollout, observation)).or_else(restores)
        }
        Stage::Stepping { .. } => {
            slowest().or_else(|| evictions(rollout, observation)).or_else(|| newcomers(rollout, observation))
        }
        Stage::Ended { .. } => None,
    }
}

fn template(rollout: &Rollout, since: Timestamp) -> WaitingOn {
    match &rollout.run.adoption {
        Some(Progress::Begun(adoption)) if adoption.until.is_some() && !adoption.undoes => {
            WaitingOn { reason: WaitReason::Delivery, since, until: adoption.until }
        }
        _ => WaitingOn { reason: WaitReason::Template, since, until: None },
    }
}

/// The wait of the most urgent pod.
fn slowest(rollout: &Rollout, observation: &Observation<'_>, blockers: &HeldBack) -> Option<WaitingOn> {
    let (_, since, uid) = rollout.sum.slowest.as_ref()?;
    let (pod, name) = (rollout.pods.get(uid)?, rollout.run.intents.get(uid)?.name.clone());
    let pods = rollout.sum.waits;
    let policy = &rollout.run.started.policy;
    let (state, message) = pod.shown()?;
    let is_blocked = blockers.by_unavailable || blockers.by_budget && observation.budget != Budget::Unknown;
    let until = pod.until.map(|until| observation.wall(until));
    let restores = pod.aim != Aim::Target;
    let reason = if state == PodState::Chosen && is_blocked {
        let budget = if let Budget::Limited { name, .. } = &observation.budget { Some(name.clone()) } else { None };
        let unavailable = WaitReason::Unavailable { max_unavailable: policy.max_unavailable };
        budget.filter(|_| blockers.by_budget).map_or(unavailable, |name| WaitReason::Budget { name })
    } else if state == PodState::Deferred {
        WaitReason::Deferred { pods: rollout.sum.deferred, pod: name, message }
    } else if let Stand::There { ready: Some(_), .. } = pod.stand {
        WaitReason::StayingReady { pods, min_ready: policy.min_ready }
    } else if state == PodState::Applied {
        WaitReason::Readiness { pods, pod: name }
    } else if restores {
        WaitReason::Restoring { pods, pod: name, state: word(state), message }
    } else {
        WaitReason::Resizing { pods: rollout.sum.resizing.max(1), pod: name, state: word(state), message }
    };
    Some(WaitingOn {
        reason,
        since: observation.wall(*since),
        until: until.filter(|_| !is_blocked || state != PodState::Chosen),
    })
}

/// The wait for patches with lost responses, which the API server may still apply.
fn answers(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let lands = rollout.pods.values().filter_map(|pod| pod.lands);
    let reason = WaitReason::Answers { pods: lands.clone().count() };
    let last = lands.max()?;
    Some(WaitingOn {
        reason,
        since: observation.wall(last.before(SERVER_FORGETS)),
        until: Some(observation.wall(last)),
    })
}

/// The wait for evictions and replacement pods.
fn evictions(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let waited = replace::waited(&rollout.run, &rollout.pods, observation)?;
    let pod = rollout.run.intents.get(waited.uid)?.name.clone();
    let reason = match waited.there {
        0 => WaitReason::Successor { pod },
        pods => WaitReason::Evicting { pods, pod },
    };
    let until = Some(observation.wall(waited.since + rollout.run.started.policy.deferred_timeout));
    Some(WaitingOn { reason, since: observation.wall(waited.since), until })
}

/// The wait for pods that were created during the run and are still starting.
fn newcomers(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let starting = rollout.pods.iter().filter(|(_, pod)| pod.stand == Stand::Barred { soon: true });
    let (uid, pod): (_, &Pod) = starting.max_by_key(|(_, pod)| pod.since)?;
    let until = Some(observation.wall(pod.since + rollout.run.started.policy.resize_timeout));
    let view = observation.pods.get(uid)?;
    let (pods, name) = (rollout.sum.soon, view.name.clone());
    let reason = if view.is_ready() && view.containers.values().any(|container| container.is_boosted) {
        WaitReason::Boosted { pods, pod: name }
    } else {
        WaitReason::Readiness { pods, pod: name }
    };
    Some(WaitingOn { reason, since: observation.wall(pod.since), until })
}

const fn word(state: PodState) -> &'static str {
    match state {
        PodState::Chosen => "not patched yet",
        PodState::Pending => "Pending",
        PodState::InProgress => "InProgress",
        PodState::Deferred => "Deferred",
        PodState::Infeasible => "Infeasible",
        PodState::Failed => "Failed",
        PodState::Applied => "Applied",
        PodState::Ready => "Ready",
        PodState::Diverged => "Diverged",
        PodState::Gone => "Gone",
        PodState::Foreign => "Foreign",
        PodState::Skipped => "Skipped",
        PodState::Unhealthy => "Unhealthy",
        PodState::Restored => "Restored",
        PodState::NotRestored => "NotRestored",
    }
}
