//! In-place resize in the simulated kubelet: admission, then actuation. Like a real kubelet, it first reports the new
//! generation with the old resources, then the new resources.

use std::time::Duration;

use serde_json::{Value, json};

use super::{ContainerState, InProgressResizeCondition, KubeletContainer, KubeletPod, PendingResizeCondition, Timer};
use super::{faults, status};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::behavior::Behaviour;
use crate::sandbox::controllers::preemption;
use crate::sandbox::resources::{self, Amounts};
use crate::sandbox::state::SandboxState;

/// Delay before deferred resizes are retried after capacity is freed. A real kubelet took 0.15 s.
const RETRY: Duration = Duration::from_millis(100);

/// How long preempted pods have to terminate before the resize is reported as deferred.
const PREEMPTION_WAIT: Duration = Duration::from_secs(1);

enum ResizeAdmission {
    Unchanged,
    Fits,
    Pending(&'static str, String),
}

/// Compares desired with allocated resources, and admits, defers or rejects the resize.
pub(crate) fn admit_resize(state: &mut SandboxState, uid: &str) {
    let Some(run) = state.kubelets.pods.get(uid) else { return };
    if run.stopping || !run.started {
        return;
    }
    let Some(pod) = state.get(&PODS, &run.key) else { return };
    let generation = pod["metadata"]["generation"].as_i64().unwrap_or(1);
    let behaviour = state.rules.of(&pod);
    let admission = check_fit(state, run, &pod, &behaviour);
    let (now, minor, node) = (state.clock.stamp(), state.minor(), run.node.clone());
    if matches!(&admission, ResizeAdmission::Pending("Deferred", _)) && preemption::preempt_for_resize(state, uid) {
        if let Some(node) = state.kubelets.nodes.get_mut(&node) {
            node.deferred.insert(uid.to_owned());
        }
        state.after(PREEMPTION_WAIT, Timer::AdmitResize(uid.to_owned()));
        return;
    }
    let Some(run) = state.kubelets.pods.get_mut(uid) else { return };
    run.observed = generation;
    let deferred = matches!(&admission, ResizeAdmission::Pending("Deferred", _));
    match admission {
        ResizeAdmission::Unchanged => {
            run.pending = None;
            status::write(state, uid);
        }
        ResizeAdmission::Pending(reason, message) => {
            let changed = run.pending.as_ref().is_none_or(|p| (p.reason, &p.message) != (reason, &message));
            let since = run.pending.take().filter(|p| p.reason == reason).map_or(now, |p| p.since);
            run.pending = Some(PendingResizeCondition { reason, message: message.clone(), generation, since });
            status::write(state, uid);
            if changed && minor != 34 {
                let tail = event_json(&pod, event_generation(state, generation), Some(&message));
                let name = format!("Resize{reason}");
                super::event(state, &pod, "Warning", &name, &format!("Pod resize {reason}: {tail}"));
            }
        }
        ResizeAdmission::Fits => allocate(state, uid, &pod, generation, &behaviour),
    }
    if let Some(node) = state.kubelets.nodes.get_mut(&node) {
        if deferred {
            node.deferred.insert(uid.to_owned());
        } else {
            node.deferred.remove(uid);
        }
    }
}

fn check_fit(state: &SandboxState, run: &KubeletPod, pod: &Value, behaviour: &Behaviour) -> ResizeAdmission {
    let desired: Vec<&Value> = resources::long_running(&pod["spec"]).map(|(c, _)| &c["resources"]).collect();
    let is_same = |(container, desired): (&KubeletContainer, &&Value)| resources::same(&container.allocated, desired);
    if run.containers.iter().zip(&desired).all(is_same)
        && resources::same(&run.pod_resources, &pod["spec"]["resources"])
    {
        return ResizeAdmission::Unchanged;
    }
    let cpu_changes = || {
        let pairs = run.containers.iter().zip(&desired);
        pairs.into_iter().any(|(c, w)| resources::requests(&c.allocated).cpu != resources::requests(w).cpu)
    };
    if behaviour.static_cpu && resources::qos(&pod["spec"]) == "Guaranteed" && cpu_changes() {
        let message = "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"";
        return ResizeAdmission::Pending("Infeasible", message.to_owned());
    }
    let Some(node) = state.kubelets.nodes.get(&run.node) else { return ResizeAdmission::Fits };
    let want = resources::pod_requests(&pod["spec"]);
    let others = node.used.minus(run.used);
    let allocated = run.containers.iter().map(|c| resources::requests(&c.allocated));
    let allocated = allocated.fold(Amounts::default(), Amounts::plus);
    let parts = [
        ("cpu", want.cpu, others.cpu, node.allocatable.cpu, want.cpu > allocated.cpu),
        ("memory", want.memory, others.memory, node.allocatable.memory, want.memory > allocated.memory),
    ];
    for (name, want, _, capacity, _) in parts {
        if want > capacity {
            let message = format!("Node didn't have enough capacity: {name}, requested: {want}, capacity: {capacity}");
            return ResizeAdmission::Pending("Infeasible", message);
        }
    }
    for (name, want, used, capacity, _) in parts {
        if used + want > capacity {
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {want}, used: {used}, capacity: {capacity}"
            );
            return ResizeAdmission::Pending("Deferred", message);
        }
    }
    ResizeAdmission::Fits
}

fn allocate(state: &mut SandboxState, uid: &str, pod: &Value, generation: i64, behaviour: &Behaviour) {
    let now = state.clock.stamp();
    let Some(run) = state.kubelets.pods.get_mut(uid) else { return };
    let desired = resources::long_running(&pod["spec"]).map(|(c, _)| c["resources"].clone());
    for (container, want) in run.containers.iter_mut().zip(desired) {
        container.allocated = want;
    }
    run.pod_resources = pod["spec"]["resources"].clone();
    run.pending = None;
    run.epoch += 1;
    run.progress = Some(InProgressResizeCondition { generation, error: None, since: now });
    let epoch = run.epoch;
    if state.minor() >= 35 {
        let tail = event_json(pod, event_generation(state, generation), None);
        super::event(state, pod, "Normal", "ResizeStarted", &format!("Pod resize started: {tail}"));
    }
    if !behaviour.coalesces {
        status::write(state, uid);
    }
    state.after(behaviour.actuation_delay, Timer::Actuate(uid.to_owned(), epoch));
}

/// Applies the allocated resources to the containers.
pub(crate) fn actuate(state: &mut SandboxState, uid: &str, epoch: u64) {
    let Some(run) = state.kubelets.pods.get(uid) else { return };
    if run.epoch != epoch || run.stopping {
        return;
    }
    let Some(pod) = state.get(&PODS, &run.key) else { return };
    let behaviour = state.rules.of(&pod);
    if behaviour.never_actuates {
        return;
    }
    if let Some(message) = memory_limit_error(run, &pod, behaviour.memory_usage, state.minor()) {
        let known = run.progress.as_ref().is_some_and(|p| p.error.is_some());
        if !known {
            state.after(behaviour.error_delay, Timer::ActuationFailed(uid.to_owned(), epoch, message));
        }
        state.after(behaviour.retry_period, Timer::Actuate(uid.to_owned(), epoch));
        return;
    }
    let restarting: Vec<usize> = (0..run.containers.len()).filter(|i| needs_restart(run, &pod, *i)).collect();
    if restarting.is_empty() {
        complete(state, uid);
    } else {
        for index in restarting {
            faults::terminate(state, uid, index, "Completed", 0);
        }
        status::write(state, uid);
        state.after(behaviour.restart_delay, Timer::Restart(uid.to_owned()));
    }
}

fn spec_of<'a>(pod: &'a Value, name: &str) -> &'a Value {
    resources::long_running(&pod["spec"]).map(|(c, _)| c).find(|c| c["name"] == name).unwrap_or(&Value::Null)
}

fn restarts_for(container: &Value, resource: &str) -> bool {
    let policies = container["resizePolicy"].as_array();
    policies.into_iter().flatten().any(|p| p["resourceName"] == resource && p["restartPolicy"] == "RestartContainer")
}

fn needs_restart(run: &KubeletPod, pod: &Value, index: usize) -> bool {
    let container = &run.containers[index];
    let spec = spec_of(pod, &container.name);
    ["cpu", "memory"].iter().any(|resource| {
        let is_changed = ["requests", "limits"].iter().any(|section| {
            let of = |block| resources::amount(block, section, resource);
            of(&container.allocated) != of(&container.actual)
        });
        is_changed && restarts_for(spec, resource)
    })
}

/// The kubelet's error for a memory limit below current usage.
fn memory_limit_error(run: &KubeletPod, pod: &Value, usage: i64, minor: u32) -> Option<String> {
    let mut parts = Vec::new();
    if minor < 36 {
        parts.extend(pod_memory_limit_error(run, usage));
    }
    for container in &run.containers {
        let of = |block| resources::amount(block, "limits", "memory");
        let (Some(new), old) = (of(&container.allocated), of(&container.actual)) else { continue };
        let lower = old.is_none_or(|old| new < old);
        if lower && new <= usage && !restarts_for(spec_of(pod, &container.name), "memory") {
            parts.push(format!(
                "attempting to set container {:?} memory limit ({new}) below current usage ({usage})",
                container.name
            ));
        }
    }
    match parts.as_slice() {
        [] => None,
        [error] => Some(format!("cannot decrease memory limits: {error}")),
        errors => Some(format!("cannot decrease memory limits: [{}]", errors.join(", "))),
    }
}

/// The pod-level variant of the error, possible if every container has a limit. Real 1.34 and 1.37 kubelets emit both
/// forms; the sandbox uses one per version so that both are tested.
fn pod_memory_limit_error(run: &KubeletPod, usage: i64) -> Option<String> {
    let total = |of: fn(&KubeletContainer) -> &Value| -> Option<i64> {
        run.containers.iter().map(|c| resources::amount(of(c), "limits", "memory")).sum()
    };
    let (new, old) = (total(|c| &c.allocated)?, total(|c| &c.actual));
    let usage = usage * i64::try_from(run.containers.len()).ok()?;
    let refused = new <= usage && old.is_none_or(|old| new < old);
    refused.then(|| format!("attempting to set pod memory limit ({new}) below current usage ({usage})"))
}

/// Reports an actuation error in the status.
pub(crate) fn report_error(state: &mut SandboxState, uid: &str, epoch: u64, message: &str) {
    let minor = state.minor();
    let Some(run) = state.kubelets.pods.get_mut(uid) else { return };
    if run.epoch != epoch || run.stopping {
        return;
    }
    let (key, generation) = (run.key.clone(), run.observed);
    let Some(progress) = run.progress.as_mut() else { return };
    progress.error = Some(message.to_owned());
    status::write(state, uid);
    if minor >= 35
        && let Some(pod) = state.get(&PODS, &key)
    {
        let tail = event_json(&pod, event_generation(state, generation), Some(message));
        super::event(state, &pod, "Warning", "ResizeError", &format!("Pod resize error: {tail}"));
    }
}

/// Restarts the containers that were stopped for a resize.
pub(crate) fn restarted(state: &mut SandboxState, uid: &str) {
    let now = state.clock.stamp();
    let Some(run) = state.kubelets.pods.get_mut(uid) else { return };
    if run.stopping {
        return;
    }
    let key = run.key.clone();
    for container in &mut run.containers {
        if let ContainerState::Terminated(last) = &container.state {
            container.last = Some(last.clone());
            container.restarts += 1;
            container.id = state.ids.container();
            container.state = ContainerState::Running { since: now.clone() };
            container.actual = container.allocated.clone();
        }
    }
    let Some(pod) = state.get(&PODS, &key) else { return };
    let behaviour = state.rules.of(&pod);
    super::startup::begin(state, uid);
    complete(state, uid);
    if !behaviour.never_ready {
        state.after(behaviour.ready_delay, Timer::Ready(uid.to_owned()));
    }
}

fn complete(state: &mut SandboxState, uid: &str) {
    let Some(run) = state.kubelets.pods.get(uid) else { return };
    let Some(pod) = state.get(&PODS, &run.key.clone()) else { return };
    let behaviour = state.rules.of(&pod);
    let minor = state.minor();
    let Some(run) = state.kubelets.pods.get_mut(uid) else { return };
    // Older kubelets update the pod-level cgroup only together with a running container.
    let is_stopped = run.containers.iter().all(|c| matches!(c.state, ContainerState::Waiting { .. }));
    let limits = run.containers.iter().map(|c| resources::amount(&c.actual, "limits", "memory"));
    run.stale_memory_limit = run.stale_memory_limit.or_else(|| limits.sum()).filter(|_| is_stopped && minor < 37);
    for container in &mut run.containers {
        container.actual = container.allocated.clone();
        if behaviour.diverges && !resources::same(&container.allocated, &container.initial) {
            diverge(&mut container.actual);
        }
    }
    let generation = run.progress.take().map_or(run.observed, |p| p.generation);
    if state.minor() >= 34 {
        let tail = event_json(&pod, event_generation(state, generation), None);
        super::event(state, &pod, "Normal", "ResizeCompleted", &format!("Pod resize completed: {tail}"));
    }
    faults::after_resize(state, uid, &behaviour);
    status::write(state, uid);
}

/// Simulates a runtime plugin that rounds values.
fn diverge(actual: &mut Value) {
    for section in ["requests", "limits"] {
        if let Some(cpu) = resources::amount(actual, section, "cpu") {
            actual[section]["cpu"] = format!("{}m", cpu + 1).into();
        }
        if let Some(memory) = resources::amount(actual, section, "memory") {
            actual[section]["memory"] = (memory + 4096).to_string().into();
        }
    }
}

/// Schedules a retry of a node's deferred resizes after capacity was freed.
pub(crate) fn capacity_freed(state: &mut SandboxState, node: &str) {
    if state.kubelets.nodes.get(node).is_some_and(|n| !n.deferred.is_empty()) {
        state.after(RETRY, Timer::RetryDeferred(node.to_owned()));
    }
}

/// Retries a node's deferred resizes in the kubelet's order: non-increasing first, then by priority, then Guaranteed
/// before Burstable, then longest waiting.
pub(crate) fn retry_deferred(state: &mut SandboxState, node: &str) {
    let Some(run) = state.kubelets.nodes.get(node) else { return };
    let mut waiting: Vec<_> = run
        .deferred
        .iter()
        .filter_map(|uid| {
            let run = state.kubelets.pods.get(uid)?;
            let pod = state.get(&PODS, &run.key)?;
            let grows = !resources::pod_requests(&pod["spec"]).fits(run.used);
            let guaranteed = resources::qos(&pod["spec"]) == "Guaranteed";
            let since = run.pending.as_ref().map(|p| p.since.clone());
            let priority = pod["spec"]["priority"].as_i64().unwrap_or(0);
            Some((grows, -priority, !guaranteed, since, uid.clone()))
        })
        .collect();
    waiting.sort();
    for (.., uid) in waiting {
        admit_resize(state, &uid);
    }
}

/// Events include the generation only since 1.35.
fn event_generation(state: &SandboxState, generation: i64) -> Option<i64> {
    (state.minor() >= 35).then_some(generation)
}

/// The JSON at the end of an event's message.
fn event_json(pod: &Value, generation: Option<i64>, error: Option<&str>) -> Value {
    let entries = |field: &str, only_sidecars: bool| -> Vec<Value> {
        let list = pod["spec"][field].as_array().into_iter().flatten();
        list.filter(|c| !only_sidecars || c["restartPolicy"] == "Always")
            .map(|c| json!({"name": c["name"], "resources": c["resources"]}))
            .collect()
    };
    let mut tail = json!({"containers": entries("containers", false)});
    if let Some(generation) = generation {
        tail["generation"] = generation.into();
    }
    let sidecars = entries("initContainers", true);
    if !sidecars.is_empty() {
        tail["initContainers"] = sidecars.into();
    }
    if let Some(text) = error {
        tail["error"] = text.into();
    }
    tail
}
