//! Faults after a resize (crashes, OOM kills, unreadiness), crash-loop backoff and container termination. A pod
//! recovers from these faults when it returns to its initial resources.

use std::time::Duration;

use serde_json::json;

use super::{ContainerState, KubeletContainer, KubeletPod, PodAction, find_pod, schedule_action, startup, status};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::behavior::Behavior;
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

/// The initial crash-loop backoff; doubles with each crash.
const BACKOFF_INITIAL: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_mins(5);

fn differs_from_initial(kubelet_pod: &KubeletPod) -> bool {
    kubelet_pod.containers.iter().any(|c| !resources::are_equal(&c.allocated, &c.initial))
}

/// Schedules the pod's configured faults after a resize, or lets it recover.
pub(crate) fn after_resize(state: &mut SandboxState, uid: &str, behavior: &Behavior) {
    let now = state.clock.timestamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let is_backing_off = kubelet_pod.containers.iter().any(KubeletContainer::is_backing_off);
    // With `startup_memory`, the container can crash again even with its initial resources.
    let can_crash_again = differs_from_initial(kubelet_pod) || behavior.startup_memory.is_some();
    if is_backing_off && can_crash_again {
        // A resize resets the crash-loop backoff, so that the next crash waits for `BACKOFF_INITIAL`.
        kubelet_pod.crashes = 1;
        schedule_action(state, uid, behavior.restart_delay, PodAction::RestartAfterBackoff);
        return;
    }
    if !differs_from_initial(kubelet_pod) {
        clear_faults(kubelet_pod, &now, behavior);
        return;
    }
    if behavior.unready_after_resize {
        for container in &mut kubelet_pod.containers {
            container.ready = false;
        }
    }
    if let Some(wait) = behavior.crash_after_resize {
        schedule_action(state, uid, wait, PodAction::Crash { oom: false });
    }
    if let Some(wait) = behavior.oom_after_resize {
        schedule_action(state, uid, wait, PodAction::Crash { oom: true });
    }
}

fn clear_faults(kubelet_pod: &mut KubeletPod, now: &str, behavior: &Behavior) {
    kubelet_pod.crashes = 0;
    for container in &mut kubelet_pod.containers {
        if matches!(container.state, ContainerState::Waiting { .. }) {
            container.state = ContainerState::Running { since: now.to_owned() };
            container.restarts += 1;
        }
        let may_be_ready = container.is_running() && !behavior.never_ready;
        container.ready = may_be_ready && (container.ready || behavior.ready_delay.is_zero());
    }
}

/// Sets the readiness of the pod's running containers.
pub(crate) fn set_ready(state: &mut SandboxState, uid: &str, ready: bool) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    for container in &mut kubelet_pod.containers {
        container.ready = ready && container.is_running();
    }
    status::write(state, uid);
}

/// Crashes the pod's first non-sidecar container. The first restart is immediate; later ones back off.
pub(crate) fn crash(state: &mut SandboxState, uid: &str, oom: bool) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid).filter(|pod| !pod.stopping) else { return };
    kubelet_pod.crashes += 1;
    let (crashes, key) = (kubelet_pod.crashes, kubelet_pod.key.clone());
    let Some(index) = kubelet_pod.containers.iter().position(|c| !c.sidecar) else { return };
    let (reason, code) = if oom { ("OOMKilled", 137) } else { ("Error", 1) };
    let may_restart = state.get(&PODS, &key).is_some_and(|pod| pod["spec"]["restartPolicy"] != "Never");
    terminate(state, uid, index, reason, code);
    let now = state.clock.timestamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    if !may_restart {
        // The pod enters phase `Failed`, with no `status.reason`.
        kubelet_pod.failure_reason = Some("");
        return status::write(state, uid);
    }
    let container = &mut kubelet_pod.containers[index];
    if let ContainerState::Terminated(last) = &container.state {
        container.last_termination = Some(last.clone());
    }
    if crashes == 1 {
        container.restart(state.ids.container_id(), &now);
        container.ready = true;
        after_restart(state, uid, oom);
    } else {
        // The backoff begins with the second crash. The exponent is capped so that the shift cannot overflow.
        let wait = BACKOFF_INITIAL.saturating_mul(1 << (crashes - 2).min(5)).min(BACKOFF_MAX);
        let message = format!(
            "back-off {} restarting failed container={} pod={}_{}({uid})",
            humantime::format_duration(wait),
            container.name,
            key.name,
            key.namespace
        );
        container.state = ContainerState::Waiting { reason: "CrashLoopBackOff", message };
        schedule_action(state, uid, wait, PodAction::RestartAfterBackoff);
    }
    status::write(state, uid);
}

/// Begins a restarted container's startup, and schedules its next crash if one is configured.
fn after_restart(state: &mut SandboxState, uid: &str, oom: bool) {
    startup::begin(state, uid);
    let Some((_, behavior)) = find_pod(state, uid) else { return };
    let wait = if oom { behavior.oom_after_resize } else { behavior.crash_after_resize };
    if let Some(wait) = wait {
        schedule_action(state, uid, wait, PodAction::Crash { oom });
    }
}

/// Restarts the containers that are in `CrashLoopBackOff`.
pub(crate) fn restart_after_backoff(state: &mut SandboxState, uid: &str) {
    let now = state.clock.timestamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let mut oom = false;
    for container in kubelet_pod.containers.iter_mut().filter(|container| container.is_backing_off()) {
        oom |= container.last_termination.as_ref().is_some_and(|last| last["reason"] == "OOMKilled");
        container.restart(state.ids.container_id(), &now);
        container.ready = true;
    }
    after_restart(state, uid, oom);
    status::write(state, uid);
}

/// Terminates one container without writing the status.
pub(crate) fn terminate(state: &mut SandboxState, uid: &str, index: usize, reason: &str, code: i32) {
    let now = state.clock.timestamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let Some(container) = kubelet_pod.containers.get_mut(index) else { return };
    let started = match &container.state {
        ContainerState::Running { since } => since,
        ContainerState::Waiting { .. } | ContainerState::Terminated(_) => &now,
    };
    container.ready = false;
    container.state = ContainerState::Terminated(json!({"exitCode": code, "reason": reason, "startedAt": started,
        "finishedAt": now, "containerID": container.id}));
}

/// Terminates all of a pod's containers with exit code 0 and writes the status. The pod is not deleted.
pub(crate) fn terminate_all(state: &mut SandboxState, uid: &str) {
    let count = state.kubelets.pods.get(uid).map_or(0, |pod| pod.containers.len());
    for index in 0..count {
        terminate(state, uid, index, "Completed", 0);
    }
    status::write(state, uid);
}
