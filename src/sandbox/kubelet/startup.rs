//! Containers that need more memory or CPU to start than to run, and `activeDeadlineSeconds`.

use std::time::Duration;

use super::{ContainerState, Timer};
use super::{faults, status};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

const STARTUP_TIME: Duration = Duration::from_secs(1);

/// Begins the main container's startup after a start or restart. If it has startup requirements, it becomes unready.
pub(crate) fn begin(state: &mut SandboxState, uid: &str) {
    let Some(pod) = state.kubelets.pods.get(uid).and_then(|kubelet_pod| state.get(&PODS, &kubelet_pod.key)) else {
        return;
    };
    let behaviour = state.rules.of(&pod);
    if behaviour.startup_memory.or(behaviour.startup_cpu).is_some()
        && let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid)
        && let Some(container) = kubelet_pod.containers.iter_mut().find(|container| !container.sidecar)
    {
        container.ready = false;
        container.starting = true;
        state.after(STARTUP_TIME, Timer::Startup(uid.to_owned()));
    }
}

/// Ends startup. With too little memory the container is OOM-killed, and with too little CPU it keeps starting.
pub(crate) fn finish(state: &mut SandboxState, uid: &str) {
    let Some(pod) = state.kubelets.pods.get(uid).and_then(|kubelet_pod| state.get(&PODS, &kubelet_pod.key)) else {
        return;
    };
    let behaviour = state.rules.of(&pod);
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let epoch = kubelet_pod.epoch;
    let Some(container) =
        kubelet_pod.containers.iter_mut().find(|c| c.starting && matches!(c.state, ContainerState::Running { .. }))
    else {
        return;
    };
    let is_insufficient = |resource, needed: Option<i64>| {
        resources::amount(&container.actual, "limits", resource)
            .zip(needed)
            .is_some_and(|(limit, needed)| limit < needed)
    };
    let pod_lacks_memory =
        kubelet_pod.stale_memory_limit.zip(behaviour.startup_memory).is_some_and(|(limit, needed)| limit < needed);
    if pod_lacks_memory || is_insufficient("memory", behaviour.startup_memory) {
        faults::crash(state, uid, epoch, true);
    } else if is_insufficient("cpu", behaviour.startup_cpu) {
        state.after(STARTUP_TIME, Timer::Startup(uid.to_owned()));
    } else {
        (container.starting, container.ready) = (false, !behaviour.never_ready);
        status::write(state, uid);
    }
}

pub(crate) fn deadline_exceeded(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid).filter(|kubelet_pod| kubelet_pod.failed.is_none()) else {
        return;
    };
    kubelet_pod.failed = Some("DeadlineExceeded");
    faults::terminate_all(state, uid);
}
