//! Derives what a run is waiting for from its stage and pod states. For reporting only: it enforces no deadline.

use jiff::Timestamp;

use super::adopt::NewPods;
use super::analysis;
use super::persist::RemovedPolicy;
use super::pods::evictions;
use super::pods::patches::PatchBlockers;
use super::pods::state::{PodGoal, PodProgress, SERVER_REQUEST_TIMEOUT};
use super::reconciler::{ProcessState, Rollout};
use crate::core::base::time::after;
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::record::journal::Stage;
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::machine::health::unwell;
use crate::core::rollout::observation::Observation;
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};

pub(super) fn current_wait(
    rollout: &Rollout,
    observation: &Observation<'_>,
    blockers: &PatchBlockers,
) -> Option<WaitingOn> {
    match (&rollout.process, &observation.outage) {
        (ProcessState::Finished(_), _) => return None,
        (_, Some((since, message))) => return Some(WaitingOn::api_server(message.clone(), *since)),
        (ProcessState::Stopping { since, .. }, None) => {
            let reason = WaitReason::Responses { pods: rollout.counts.requests_in_flight };
            return Some(observation.waiting_on(reason, *since, None));
        }
        (ProcessState::Running | ProcessState::AwaitingPersistence, None) => {}
    }
    if let Some(waiting) = rollout.startup_wait(observation) {
        return Some(waiting);
    }
    if let Some(since) = rollout.no_pods_since
        && !rollout.run.is_rolling_back()
    {
        return Some(observation.waiting_on(WaitReason::NoPods, since, Some(since + rollout.no_pods_timeout())));
    }
    let pod_wait = || most_urgent_wait(rollout, observation, blockers);
    match &rollout.run.stage {
        Stage::Pausing { since, step } => {
            let length = rollout.pause_after(*step);
            // Disconnected time extends the pause, once this process tracks the stage in connected time.
            let (recorded_start, connected_start) = rollout.stage_start;
            let end = if recorded_start == *since {
                observation.wall_time(connected_start + length)
            } else {
                after(*since, length)
            };
            let pause = || Some(WaitingOn { reason: WaitReason::Pause, since: *since, until: Some(end) });
            // An expired pause lasts until every pod of the step is ready again.
            let has_expired = end <= observation.now;
            has_expired.then(pod_wait).flatten().or_else(pause)
        }
        Stage::Analyzing { since, .. } => pod_wait().or_else(|| analysis::waiting(rollout, *since, observation)),
        // The template has the values, and pods created during the hold are being resized.
        Stage::Persisting { since } if rollout.adopting.adopted_at.is_some() => {
            pod_wait().or(Some(WaitingOn { reason: WaitReason::Template, since: *since, until: None }))
        }
        Stage::Persisting { since } if rollout.run.adoption.is_some() => match rollout.adopting.new_pods {
            NewPods::Step { pause_since: Some(since), .. } => {
                Some(observation.waiting_on(WaitReason::Pause, since, Some(since + rollout.pause_after_new_pods())))
            }
            NewPods::Step { .. } | NewPods::Restoring { .. } => {
                pod_wait().or_else(|| lost_patch_wait(rollout, observation)).or(Some(template_wait(rollout, *since)))
            }
            NewPods::Unchecked | NewPods::Passed => Some(template_wait(rollout, *since)),
        },
        Stage::Persisting { since } => Some(WaitingOn { reason: WaitReason::Persistence, since: *since, until: None }),
        Stage::RollingBack { since, .. } => {
            let restores_admission_policy = rollout.removed_policy.as_ref().is_some_and(RemovedPolicy::needs_restore);
            let awaits_policy = restores_admission_policy || rollout.adopting.awaits_policy_removal;
            let persistence_wait = WaitingOn { reason: WaitReason::Persistence, since: *since, until: None };
            pod_wait()
                .or_else(|| lost_patch_wait(rollout, observation))
                .or_else(|| eviction_wait(rollout, observation))
                .or(awaits_policy.then_some(persistence_wait))
                .or_else(|| lowered_pods_wait(rollout, observation))
        }
        Stage::Stepping { .. } => {
            pod_wait().or_else(|| eviction_wait(rollout, observation)).or_else(|| new_pod_wait(rollout, observation))
        }
        Stage::Ended { .. } => None,
    }
}

fn template_wait(rollout: &Rollout, since: Timestamp) -> WaitingOn {
    let is_preparing = rollout.run.preparation().is_some() && rollout.adopting.is_deploy_blocked;
    match &rollout.run.adoption {
        Some(AdoptionState::InProgress(adoption))
            if adoption.manifest_deadline.is_some() && !adoption.is_undo && !is_preparing =>
        {
            WaitingOn { reason: WaitReason::Deploy, since, until: adoption.manifest_deadline }
        }
        _ => WaitingOn { reason: WaitReason::Template, since, until: None },
    }
}

/// The wait of the most urgent pod.
fn most_urgent_wait(rollout: &Rollout, observation: &Observation<'_>, blockers: &PatchBlockers) -> Option<WaitingOn> {
    let (_, since, uid) = rollout.counts.most_urgent.as_ref()?;
    let (pod, name) = (rollout.pods.get(uid)?, rollout.run.pods.get(uid)?.name.clone());
    let pods = rollout.counts.awaited;
    let policy = &rollout.run.started.policy;
    if let Some(message) = pod.patch_error.clone() {
        let until = pod.attempt_started.map(|started| started + policy.resize_timeout);
        let since = pod.attempt_started.unwrap_or(*since);
        return Some(observation.waiting_on(WaitReason::PatchRetry { pod: name, message }, since, until));
    }

    let (state, message) = pod.state_and_message()?;
    let is_blocked_by_pdb = blockers.by_budget && observation.budget != DisruptionBudget::Unknown;
    let is_blocked = state == PodState::Chosen && (blockers.by_unavailable || is_blocked_by_pdb);
    let is_restoring = pod.goal != PodGoal::Target;
    let reason = if is_blocked {
        let pdb_name =
            if let DisruptionBudget::Limited { name, .. } = &observation.budget { Some(name.clone()) } else { None };
        let unavailable = WaitReason::Unavailable { max_unavailable: policy.max_unavailable };
        pdb_name.filter(|_| blockers.by_budget).map_or(unavailable, |name| WaitReason::Budget { name })
    } else if state == PodState::Deferred {
        WaitReason::Deferred { pods: rollout.counts.deferred, pod: name, message }
    } else if let PodProgress::AtTarget { ready_since: Some(_), .. } = pod.progress {
        let (recorded, view) = (rollout.run.pods.get(uid)?, observation.pods.get(uid)?);
        let to_outlive = unwell::time_to_outlive(&rollout.run, recorded, view, observation.now);
        WaitReason::StayingReady { pods, min_ready: policy.min_ready.max(to_outlive) }
    } else if state == PodState::Applied {
        WaitReason::Readiness { pods, pod: name }
    } else if is_restoring {
        WaitReason::Restoring { pods, pod: name, state: state_label(state), message }
    } else {
        // Count at least this pod: `resizing` omits unpatched and failed ones.
        WaitReason::Resizing { pods: rollout.counts.resizing.max(1), pod: name, state: state_label(state), message }
    };
    Some(observation.waiting_on(reason, *since, pod.deadline.filter(|_| !is_blocked)))
}

/// The wait of a requested rollback that has lowered a value.
fn lowered_pods_wait(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let since = rollout.restored_at.filter(|_| rollout.watched_pods().next().is_some())?;
    let policy = &rollout.run.started.policy;
    let unready = rollout.unready_after_rollback(observation);
    if let Some(first) = unready.first() {
        let reason = WaitReason::Readiness { pods: unready.len(), pod: first.name.clone() };
        return Some(observation.waiting_on(reason, since, Some(since + rollout.watch_time())));
    }

    let pods = rollout.watched_pods().count();
    let reason = WaitReason::StayingReady { pods, min_ready: policy.min_ready };
    Some(observation.waiting_on(reason, since, Some(since + policy.min_ready)))
}

/// The wait for patches with lost responses, which the API server may still apply.
fn lost_patch_wait(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let deadlines = rollout.pods.values().filter_map(|pod| pod.lost_patch_until);
    let reason = WaitReason::Responses { pods: deadlines.clone().count() };
    let last = deadlines.max()?;
    Some(observation.waiting_on(reason, last.before(SERVER_REQUEST_TIMEOUT), Some(last)))
}

/// The wait for evictions and replacement pods.
fn eviction_wait(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let awaited = evictions::awaited_eviction(&rollout.run, &rollout.pods, observation)?;
    let pod = rollout.run.pods.get(awaited.uid)?.name.clone();
    let reason = match awaited.pending {
        0 => WaitReason::EvictedReplacement { pod },
        pods => WaitReason::Evicting { pods, pod },
    };
    let until = awaited.since + rollout.run.started.policy.deferred_timeout;
    Some(observation.waiting_on(reason, awaited.since, Some(until)))
}

/// The wait for pods that were created during the run and are still starting.
fn new_pod_wait(rollout: &Rollout, observation: &Observation<'_>) -> Option<WaitingOn> {
    let starting = rollout.pods.iter().filter(|(_, pod)| pod.progress == PodProgress::Ineligible { temporary: true });
    let (uid, pod) = starting.max_by_key(|(_, pod)| pod.since)?;
    let view = observation.pods.get(uid)?;
    let (pods, name) = (rollout.counts.temporarily_ineligible, view.name.clone());
    let reason = if view.is_ready() && view.containers.values().any(|container| container.is_boosted) {
        WaitReason::Boosted { pods, pod: name }
    } else {
        WaitReason::Readiness { pods, pod: name }
    };
    Some(observation.waiting_on(reason, pod.since, Some(pod.since + rollout.run.started.policy.resize_timeout)))
}

const fn state_label(state: PodState) -> &'static str {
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
