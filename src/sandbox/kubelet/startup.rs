//! Containers that need more memory or CPU to start than to run, and `activeDeadlineSeconds`.

use std::time::Duration;

use super::{ContainerState, Timer};
use super::{faults, status};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

const STARTUP_TIME: Duration = Duration::from_secs(1);

/// The main container has started or restarted. With startup requirements, it is not ready yet.
pub(crate) fn begin(state: &mut SandboxState, uid: &str) {
    let Some(pod) = state.kubelets.pods.get(uid).and_then(|run| state.get(&PODS, &run.key)) else { return };
    let behaviour = state.rules.of(&pod);
    if behaviour.startup_memory.or(behaviour.startup_cpu).is_some()
        && let Some(run) = state.kubelets.pods.get_mut(uid)
        && let Some(container) = run.containers.iter_mut().find(|container| !container.sidecar)
    {
        container.ready = false;
        container.starting = true;
        state.after(STARTUP_TIME, Timer::Startup(uid.to_owned()));
    }
}

/// Too little memory is an OOM kill. With too little CPU, startup does not finish.
pub(crate) fn finish(state: &mut SandboxState, uid: &str) {
    let Some(pod) = state.kubelets.pods.get(uid).and_then(|run| state.get(&PODS, &run.key)) else { return };
    let behaviour = state.rules.of(&pod);
    let Some(run) = state.kubelets.pods.get_mut(uid) else { return };
    let epoch = run.epoch;
    let Some(container) =
        run.containers.iter_mut().find(|c| c.starting && matches!(c.state, ContainerState::Running { .. }))
    else {
        return;
    };
    let is_insufficient = |resource, needed: Option<i64>| {
        resources::amount(&container.actual, "limits", resource)
            .zip(needed)
            .is_some_and(|(limit, needed)| limit < needed)
    };
    let pod_lacks_memory =
        run.stale_memory_limit.zip(behaviour.startup_memory).is_some_and(|(limit, needed)| limit < needed);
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
    let Some(run) = state.kubelets.pods.get_mut(uid).filter(|run| run.failed.is_none()) else { return };
    run.failed = Some("DeadlineExceeded");
    faults::terminate_all(state, uid);
}
