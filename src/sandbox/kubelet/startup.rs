//! Simulates the startup of containers that need more memory or CPU to start than to run. Also fails pods that exceed
//! their `activeDeadlineSeconds`.

use std::time::Duration;

use super::{PodAction, faults, find_pod, schedule_action, status};
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

const STARTUP_TIME: Duration = Duration::from_secs(1);

/// Begins the startup of the first regular container after a start or restart, during which it is unready. Does nothing
/// unless the pod's behavior sets `startup_memory` or `startup_cpu`.
pub(crate) fn begin(state: &mut SandboxState, uid: &str) {
    let Some((_, behavior)) = find_pod(state, uid) else { return };
    if behavior.startup_memory.or(behavior.startup_cpu).is_some()
        && let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid)
        && let Some(container) = kubelet_pod.containers.iter_mut().find(|container| !container.sidecar)
    {
        container.ready = false;
        container.starting = true;
        schedule_action(state, uid, STARTUP_TIME, PodAction::FinishStartup);
    }
}

/// Tries to end startup. If a memory limit is too low the container is OOM-killed, and if the CPU limit is too low it
/// keeps starting.
pub(crate) fn finish(state: &mut SandboxState, uid: &str) {
    let Some((_, behavior)) = find_pod(state, uid) else { return };
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let Some(container) = kubelet_pod.containers.iter_mut().find(|c| c.starting && c.is_running()) else { return };
    let limit = |resource| resources::amount(&container.actual, "limits", resource);
    let is_below =
        |limit: Option<i64>, needed: Option<i64>| limit.zip(needed).is_some_and(|(limit, needed)| limit < needed);
    let pod_lacks_memory = is_below(kubelet_pod.stale_memory_limit, behavior.startup_memory);
    if pod_lacks_memory || is_below(limit("memory"), behavior.startup_memory) {
        let oom = true;
        faults::crash(state, uid, oom);
    } else if is_below(limit("cpu"), behavior.startup_cpu) {
        schedule_action(state, uid, STARTUP_TIME, PodAction::FinishStartup);
    } else {
        (container.starting, container.ready) = (false, !behavior.never_ready);
        status::write(state, uid);
    }
}

pub(crate) fn deadline_exceeded(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid).filter(|pod| pod.failure_reason.is_none()) else {
        return;
    };
    kubelet_pod.failure_reason = Some("DeadlineExceeded");
    faults::terminate_all(state, uid);
}
