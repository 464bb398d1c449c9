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
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long preempted pods have to terminate before the resize is reported as deferred.
const PREEMPTION_WAIT: Duration = Duration::from_secs(1);

enum ResizeAdmission {
    Unchanged,
    Fits,
    Pending(&'static str, String),
}

/// Compares desired with allocated resources, and admits, defers or rejects the resize.
pub(crate) fn admit_resize(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    if kubelet_pod.stopping || !kubelet_pod.started {
        return;
    }
    let Some(pod) = state.get(&PODS, &kubelet_pod.key) else { return };
    let generation = pod["metadata"]["generation"].as_i64().unwrap_or(1);
    let behaviour = state.rules.of(&pod);
    let admission = check_fit(state, kubelet_pod, &pod, &behaviour);
    let (now, minor, node) = (state.clock.stamp(), state.minor(), kubelet_pod.node.clone());
    if matches!(&admission, ResizeAdmission::Pending("Deferred", _)) && preemption::preempt_for_resize(state, uid) {
        if let Some(node) = state.kubelets.nodes.get_mut(&node) {
            node.deferred.insert(uid.to_owned());
        }
        state.after(PREEMPTION_WAIT, Timer::AdmitResize(uid.to_owned()));
        return;
    }
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    kubelet_pod.observed = generation;
    let deferred = matches!(&admission, ResizeAdmission::Pending("Deferred", _));
    match admission {
        ResizeAdmission::Unchanged => {
            kubelet_pod.pending = None;
            status::write(state, uid);
        }
        ResizeAdmission::Pending(reason, message) => {
            let changed = kubelet_pod.pending.as_ref().is_none_or(|p| (p.reason, &p.message) != (reason, &message));
            let since = kubelet_pod.pending.take().filter(|p| p.reason == reason).map_or(now, |p| p.since);
            kubelet_pod.pending = Some(PendingResizeCondition { reason, message: message.clone(), generation, since });
            status::write(state, uid);
            if changed && minor != 34 {
                let details = event_json(&pod, event_generation(state, generation), Some(&message));
                let name = format!("Resize{reason}");
                super::event(state, &pod, "Warning", &name, &format!("Pod resize {reason}: {details}"));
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

fn check_fit(state: &SandboxState, kubelet_pod: &KubeletPod, pod: &Value, behaviour: &Behaviour) -> ResizeAdmission {
    let desired: Vec<&Value> = resources::long_running(&pod["spec"]).map(|(c, _)| &c["resources"]).collect();
    let is_same = |(container, desired): (&KubeletContainer, &&Value)| resources::same(&container.allocated, desired);
    if kubelet_pod.containers.iter().zip(&desired).all(is_same)
        && resources::same(&kubelet_pod.pod_resources, &pod["spec"]["resources"])
    {
        return ResizeAdmission::Unchanged;
    }
    let cpu_changes = || {
        let pairs = kubelet_pod.containers.iter().zip(&desired);
        pairs.into_iter().any(|(c, w)| resources::requests(&c.allocated).cpu != resources::requests(w).cpu)
    };
    if behaviour.static_cpu && resources::qos(&pod["spec"]) == "Guaranteed" && cpu_changes() {
        let message = "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"";
        return ResizeAdmission::Pending("Infeasible", message.to_owned());
    }
    let Some(node) = state.kubelets.nodes.get(&kubelet_pod.node) else { return ResizeAdmission::Fits };
    let requested = resources::pod_requests(&pod["spec"]);
    let others = node.used.minus(kubelet_pod.used);
    let allocated = kubelet_pod.containers.iter().map(|c| resources::requests(&c.allocated));
    let allocated = allocated.fold(Amounts::default(), Amounts::plus);
    let by_resource = [
        ("cpu", requested.cpu, others.cpu, node.allocatable.cpu, requested.cpu > allocated.cpu),
        ("memory", requested.memory, others.memory, node.allocatable.memory, requested.memory > allocated.memory),
    ];
    for (name, requested, _, capacity, _) in by_resource {
        if requested > capacity {
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
            return ResizeAdmission::Pending("Infeasible", message);
        }
    }
    for (name, requested, used, capacity, _) in by_resource {
        if used + requested > capacity {
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            );
            return ResizeAdmission::Pending("Deferred", message);
        }
    }
    ResizeAdmission::Fits
}

fn allocate(state: &mut SandboxState, uid: &str, pod: &Value, generation: i64, behaviour: &Behaviour) {
    let now = state.clock.stamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let desired = resources::long_running(&pod["spec"]).map(|(c, _)| c["resources"].clone());
    for (container, requested) in kubelet_pod.containers.iter_mut().zip(desired) {
        container.allocated = requested;
    }
    kubelet_pod.pod_resources = pod["spec"]["resources"].clone();
    kubelet_pod.pending = None;
    kubelet_pod.epoch += 1;
    kubelet_pod.progress = Some(InProgressResizeCondition { generation, error: None, since: now });
    let epoch = kubelet_pod.epoch;
    if state.minor() >= 35 {
        let details = event_json(pod, event_generation(state, generation), None);
        super::event(state, pod, "Normal", "ResizeStarted", &format!("Pod resize started: {details}"));
    }
    if !behaviour.coalesces {
        status::write(state, uid);
    }
    state.after(behaviour.actuation_delay, Timer::Actuate(uid.to_owned(), epoch));
}

/// Applies the allocated resources to the containers.
pub(crate) fn actuate(state: &mut SandboxState, uid: &str, epoch: u64) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    if kubelet_pod.epoch != epoch || kubelet_pod.stopping {
        return;
    }
    let Some(pod) = state.get(&PODS, &kubelet_pod.key) else { return };
    let behaviour = state.rules.of(&pod);
    if behaviour.never_actuates {
        return;
    }
    if let Some(message) = memory_limit_error(kubelet_pod, &pod, behaviour.memory_usage, state.minor()) {
        let is_reported = kubelet_pod.progress.as_ref().is_some_and(|p| p.error.is_some());
        if !is_reported {
            state.after(behaviour.error_delay, Timer::ActuationFailed(uid.to_owned(), epoch, message));
        }
        state.after(behaviour.retry_period, Timer::Actuate(uid.to_owned(), epoch));
        return;
    }
    let restarting: Vec<usize> =
        (0..kubelet_pod.containers.len()).filter(|i| needs_restart(kubelet_pod, &pod, *i)).collect();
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

fn needs_restart(kubelet_pod: &KubeletPod, pod: &Value, index: usize) -> bool {
    let container = &kubelet_pod.containers[index];
    let spec = spec_of(pod, &container.name);
    ["cpu", "memory"].iter().any(|resource| {
        let is_changed = ["requests", "limits"].iter().any(|section| {
            let amount_of = |values| resources::amount(values, section, resource);
            amount_of(&container.allocated) != amount_of(&container.actual)
        });
        is_changed && restarts_for(spec, resource)
    })
}

/// The kubelet's error for a memory limit below current usage.
fn memory_limit_error(kubelet_pod: &KubeletPod, pod: &Value, usage: i64, minor: u32) -> Option<String> {
    let mut messages = Vec::new();
    if minor < 36 {
        messages.extend(pod_memory_limit_error(kubelet_pod, usage));
    }
    for container in &kubelet_pod.containers {
        let amount_of = |values| resources::amount(values, "limits", "memory");
        let (Some(new), old) = (amount_of(&container.allocated), amount_of(&container.actual)) else { continue };
        let is_decrease = old.is_none_or(|old| new < old);
        if is_decrease && new <= usage && !restarts_for(spec_of(pod, &container.name), "memory") {
            messages.push(format!(
                "attempting to set container {:?} memory limit ({new}) below current usage ({usage})",
                container.name
            ));
        }
    }
    match messages.as_slice() {
        [] => None,
        [error] => Some(format!("cannot decrease memory limits: {error}")),
        errors => Some(format!("cannot decrease memory limits: [{}]", errors.join(", "))),
    }
}

/// The pod-level part of `memory_limit_error`, possible if every container has a limit. Real 1.34 and 1.37 kubelets
/// sometimes omit this part. The sandbox includes it only before 1.36, so that both forms are tested.
fn pod_memory_limit_error(kubelet_pod: &KubeletPod, usage: i64) -> Option<String> {
    let total = |of: fn(&KubeletContainer) -> &Value| -> Option<i64> {
        kubelet_pod.containers.iter().map(|c| resources::amount(of(c), "limits", "memory")).sum()
    };
    let (new, old) = (total(|c| &c.allocated)?, total(|c| &c.actual));
    let usage = usage * i64::try_from(kubelet_pod.containers.len()).ok()?;
    let refused = new <= usage && old.is_none_or(|old| new < old);
    refused.then(|| format!("attempting to set pod memory limit ({new}) below current usage ({usage})"))
}

/// Reports an actuation error in the status.
pub(crate) fn report_error(state: &mut SandboxState, uid: &str, epoch: u64, message: &str) {
    let minor = state.minor();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    if kubelet_pod.epoch != epoch || kubelet_pod.stopping {
        return;
    }
    let (key, generation) = (kubelet_pod.key.clone(), kubelet_pod.observed);
    let Some(progress) = kubelet_pod.progress.as_mut() else { return };
    progress.error = Some(message.to_owned());
    status::write(state, uid);
    if minor >= 35
        && let Some(pod) = state.get(&PODS, &key)
    {
        let details = event_json(&pod, event_generation(state, generation), Some(message));
        super::event(state, &pod, "Warning", "ResizeError", &format!("Pod resize error: {details}"));
    }
}

/// Restarts the containers that were stopped for a resize.
pub(crate) fn restarted(state: &mut SandboxState, uid: &str) {
    let now = state.clock.stamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    if kubelet_pod.stopping {
        return;
    }
    let key = kubelet_pod.key.clone();
    for container in &mut kubelet_pod.containers {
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
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    let Some(pod) = state.get(&PODS, &kubelet_pod.key.clone()) else { return };
    let behaviour = state.rules.of(&pod);
    let minor = state.minor();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    // Older kubelets update the pod-level cgroup only together with a running container.
    let is_stopped = kubelet_pod.containers.iter().all(|c| matches!(c.state, ContainerState::Waiting { .. }));
    let limits = kubelet_pod.containers.iter().map(|c| resources::amount(&c.actual, "limits", "memory"));
    kubelet_pod.stale_memory_limit =
        kubelet_pod.stale_memory_limit.or_else(|| limits.sum()).filter(|_| is_stopped && minor < 37);
    for container in &mut kubelet_pod.containers {
        container.actual = container.allocated.clone();
        if behaviour.diverges && !resources::same(&container.allocated, &container.initial) {
            diverge(&mut container.actual);
        }
    }
    let generation = kubelet_pod.progress.take().map_or(kubelet_pod.observed, |p| p.generation);
    if state.minor() >= 34 {
        let details = event_json(&pod, event_generation(state, generation), None);
        super::event(state, &pod, "Normal", "ResizeCompleted", &format!("Pod resize completed: {details}"));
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
        state.after(RETRY_DELAY, Timer::RetryDeferred(node.to_owned()));
    }
}

/// Retries a node's deferred resizes in the kubelet's order: non-increasing first, then by priority, then Guaranteed
/// before Burstable, then longest waiting.
pub(crate) fn retry_deferred(state: &mut SandboxState, node: &str) {
    let Some(kubelet_node) = state.kubelets.nodes.get(node) else { return };
    let mut waiting: Vec<_> = kubelet_node
        .deferred
        .iter()
        .filter_map(|uid| {
            let kubelet_pod = state.kubelets.pods.get(uid)?;
            let pod = state.get(&PODS, &kubelet_pod.key)?;
            let grows = !resources::pod_requests(&pod["spec"]).fits(kubelet_pod.used);
            let guaranteed = resources::qos(&pod["spec"]) == "Guaranteed";
            let since = kubelet_pod.pending.as_ref().map(|p| p.since.clone());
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
    let mut details = json!({"containers": entries("containers", false)});
    if let Some(generation) = generation {
        details["generation"] = generation.into();
    }
    let sidecars = entries("initContainers", true);
    if !sidecars.is_empty() {
        details["initContainers"] = sidecars.into();
    }
    if let Some(text) = error {
        details["error"] = text.into();
    }
    details
}
