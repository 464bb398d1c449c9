//! In-place resize in the simulated kubelet: admission, actuation, retries of deferred resizes, and resize events. Like
//! a real kubelet, it first reports the new generation with the old resources, then the new resources.

use std::time::Duration;

use serde_json::{Value, json};

use super::{ContainerState, InProgressResizeCondition, KubeletContainer, KubeletPod, PendingResizeCondition, Timer};
use super::{PodAction, faults, find_pod, schedule_action, status};
use crate::sandbox::apiserver::registry::PODS;
use crate::sandbox::behavior::Behavior;
use crate::sandbox::controllers::preemption;
use crate::sandbox::object::generation_of;
use crate::sandbox::resources;
use crate::sandbox::state::SandboxState;

/// Delay before deferred resizes are retried after capacity is freed. A real kubelet took 0.15 s.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long preempted pods have to terminate before the resize is reported as deferred.
const PREEMPTION_WAIT: Duration = Duration::from_secs(1);

enum ResizeAdmission {
    Unchanged,
    Fits,
    /// The reason and message of `PodResizePending`.
    Pending(&'static str, String),
}

/// Compares desired with allocated resources, and admits, defers or rejects the resize.
pub(crate) fn admit_resize(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid).filter(|pod| pod.started && !pod.stopping) else { return };
    let Some((pod, behavior)) = find_pod(state, uid) else { return };
    let admission = check_fit(state, kubelet_pod, &pod, &behavior);
    let (now, generation, node) = (state.clock.timestamp(), generation_of(&pod), kubelet_pod.node.clone());
    let deferred = matches!(&admission, ResizeAdmission::Pending("Deferred", _));
    if deferred && preemption::preempt_for_resize(state, uid) {
        set_deferred(state, &node, uid, true);
        return schedule_action(state, uid, PREEMPTION_WAIT, PodAction::AdmitResize);
    }
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    kubelet_pod.observed_generation = generation;
    match admission {
        ResizeAdmission::Unchanged => {
            kubelet_pod.pending_resize = None;
            status::write(state, uid);
        }
        ResizeAdmission::Pending(reason, message) => {
            let changed =
                kubelet_pod.pending_resize.as_ref().is_none_or(|p| (p.reason, &p.message) != (reason, &message));
            let since = kubelet_pod.pending_resize.take().filter(|p| p.reason == reason).map_or(now, |p| p.since);
            kubelet_pod.pending_resize =
                Some(PendingResizeCondition { reason, message: message.clone(), generation, since });
            status::write(state, uid);
            // A 1.34 kubelet records no event for a pending resize.
            if changed && state.minor() != 34 {
                record_resize_event(state, &pod, reason, generation, Some(&message));
            }
        }
        ResizeAdmission::Fits => allocate(state, uid, &pod, generation, &behavior),
    }
    set_deferred(state, &node, uid, deferred);
}

fn set_deferred(state: &mut SandboxState, node: &str, uid: &str, deferred: bool) {
    if let Some(node) = state.kubelets.nodes.get_mut(node) {
        if deferred {
            node.deferred.insert(uid.to_owned());
        } else {
            node.deferred.remove(uid);
        }
    }
}

fn check_fit(state: &SandboxState, kubelet_pod: &KubeletPod, pod: &Value, behavior: &Behavior) -> ResizeAdmission {
    let desired = resources::long_running(&pod["spec"]).map(|(c, _)| &c["resources"]);
    if kubelet_pod.containers.iter().zip(desired).all(|(c, desired)| resources::are_equal(&c.allocated, desired))
        && resources::are_equal(&kubelet_pod.pod_resources, &pod["spec"]["resources"])
    {
        return ResizeAdmission::Unchanged;
    }
    let cpu_changes = (kubelet_pod.containers.iter().zip(resources::long_running(&pod["spec"])))
        .any(|(c, (spec, _))| resources::requests(&c.allocated).cpu != resources::requests(&spec["resources"]).cpu);
    if behavior.static_cpu && cpu_changes && resources::qos(&pod["spec"]) == "Guaranteed" {
        let message = "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"";
        return ResizeAdmission::Pending("Infeasible", message.to_owned());
    }
    let Some(node) = state.kubelets.nodes.get(&kubelet_pod.node) else { return ResizeAdmission::Fits };
    let requested = resources::pod_requests(&pod["spec"]);
    let used_by_others = node.used.minus(kubelet_pod.used);
    let by_resource = [
        ("cpu", requested.cpu, used_by_others.cpu, node.allocatable.cpu),
        ("memory", requested.memory, used_by_others.memory, node.allocatable.memory),
    ];
    for (name, requested, _, capacity) in by_resource {
        if requested > capacity {
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
            return ResizeAdmission::Pending("Infeasible", message);
        }
    }
    for (name, requested, used, capacity) in by_resource {
        if used + requested > capacity {
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {requested}, used: {used}, capacity: {capacity}"
            );
            return ResizeAdmission::Pending("Deferred", message);
        }
    }
    ResizeAdmission::Fits
}

fn allocate(state: &mut SandboxState, uid: &str, pod: &Value, generation: i64, behavior: &Behavior) {
    let now = state.clock.timestamp();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let desired = resources::long_running(&pod["spec"]).map(|(c, _)| c["resources"].clone());
    for (container, requested) in kubelet_pod.containers.iter_mut().zip(desired) {
        container.allocated = requested;
    }
    kubelet_pod.pod_resources = pod["spec"]["resources"].clone();
    kubelet_pod.pending_resize = None;
    kubelet_pod.resize_epoch += 1;
    kubelet_pod.resize_in_progress = Some(InProgressResizeCondition { generation, error: None, since: now });
    if state.minor() >= 35 {
        record_resize_event(state, pod, "Started", generation, None);
    }
    if !behavior.coalesces {
        status::write(state, uid);
    }
    schedule_action(state, uid, behavior.actuation_delay, PodAction::Actuate);
}

/// Applies the allocated resources to the containers.
pub(crate) fn actuate(state: &mut SandboxState, uid: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get(uid) else { return };
    let Some((pod, behavior)) = find_pod(state, uid) else { return };
    if behavior.never_actuates {
        return;
    }
    if let Some(message) = memory_limit_error(kubelet_pod, &pod, behavior.memory_usage, state.minor()) {
        let is_reported = kubelet_pod.resize_in_progress.as_ref().is_some_and(|p| p.error.is_some());
        if !is_reported {
            schedule_action(state, uid, behavior.error_delay, PodAction::ReportResizeError(message));
        }
        schedule_action(state, uid, behavior.retry_period, PodAction::Actuate);
        return;
    }
    let containers = kubelet_pod.containers.iter().enumerate();
    let restarting: Vec<usize> = containers.filter(|(_, c)| needs_restart(c, &pod)).map(|(index, _)| index).collect();
    if restarting.is_empty() {
        complete_resize(state, uid, &pod, &behavior);
    } else {
        for index in restarting {
            let exit_code = 0;
            faults::terminate(state, uid, index, "Completed", exit_code);
        }
        status::write(state, uid);
        schedule_action(state, uid, behavior.restart_delay, PodAction::RestartAfterResize);
    }
}

fn needs_restart(container: &KubeletContainer, pod: &Value) -> bool {
    let spec = resources::container(&pod["spec"], &container.name);
    ["cpu", "memory"].iter().any(|resource| {
        let is_changed = ["requests", "limits"].iter().any(|section| {
            let amount_of = |values| resources::amount(values, section, resource);
            amount_of(&container.allocated) != amount_of(&container.actual)
        });
        is_changed && resources::restarts_on_resize(spec, resource)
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
        let spec = resources::container(&pod["spec"], &container.name);
        if is_decrease && new <= usage && !resources::restarts_on_resize(spec, "memory") {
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

/// The part of the error about the pod's total limit, which exists only if every container has a limit. Real 1.34 and
/// 1.37 kubelets sometimes omit this part. The sandbox includes it only before 1.36, so that both forms are tested.
fn pod_memory_limit_error(kubelet_pod: &KubeletPod, container_usage: i64) -> Option<String> {
    let total = |of: fn(&KubeletContainer) -> &Value| -> Option<i64> {
        kubelet_pod.containers.iter().map(|c| resources::amount(of(c), "limits", "memory")).sum()
    };
    let (new, old) = (total(|c| &c.allocated)?, total(|c| &c.actual));
    let usage = container_usage * i64::try_from(kubelet_pod.containers.len()).ok()?;
    let rejected = new <= usage && old.is_none_or(|old| new < old);
    rejected.then(|| format!("attempting to set pod memory limit ({new}) below current usage ({usage})"))
}

/// Reports an actuation error in the status.
pub(crate) fn report_error(state: &mut SandboxState, uid: &str, message: &str) {
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    let generation = kubelet_pod.observed_generation;
    let Some(progress) = kubelet_pod.resize_in_progress.as_mut() else { return };
    progress.error = Some(message.to_owned());
    status::write(state, uid);
    if let Some((pod, _)) = find_pod(state, uid).filter(|_| state.minor() >= 35) {
        record_resize_event(state, &pod, "Error", generation, Some(message));
    }
}

/// Restarts the containers that were stopped for a resize.
pub(crate) fn restart_containers(state: &mut SandboxState, uid: &str) {
    let now = state.clock.timestamp();
    let Some((pod, behavior)) = find_pod(state, uid) else { return };
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    for container in &mut kubelet_pod.containers {
        if let ContainerState::Terminated(last) = &container.state {
            container.last_termination = Some(last.clone());
            container.restart(state.ids.container_id(), &now);
            container.actual = container.allocated.clone();
        }
    }
    super::startup::begin(state, uid);
    complete_resize(state, uid, &pod, &behavior);
    if !behavior.never_ready {
        schedule_action(state, uid, behavior.ready_delay, PodAction::BecomeReady);
    }
}

fn complete_resize(state: &mut SandboxState, uid: &str, pod: &Value, behavior: &Behavior) {
    let minor = state.minor();
    let Some(kubelet_pod) = state.kubelets.pods.get_mut(uid) else { return };
    // Before 1.37, the pod-level cgroup keeps its old memory limit if all containers are waiting during the resize.
    let all_waiting = kubelet_pod.containers.iter().all(|c| matches!(c.state, ContainerState::Waiting { .. }));
    let old_limits = kubelet_pod.containers.iter().map(|c| resources::amount(&c.actual, "limits", "memory"));
    kubelet_pod.stale_memory_limit =
        kubelet_pod.stale_memory_limit.or_else(|| old_limits.sum()).filter(|_| all_waiting && minor < 37);
    for container in &mut kubelet_pod.containers {
        container.actual = container.allocated.clone();
        if behavior.diverges && !resources::are_equal(&container.allocated, &container.initial) {
            diverge(&mut container.actual);
        }
    }
    let generation = kubelet_pod.resize_in_progress.take().map_or(kubelet_pod.observed_generation, |p| p.generation);
    if minor >= 34 {
        record_resize_event(state, pod, "Completed", generation, None);
    }
    faults::after_resize(state, uid, behavior);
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
        state.schedule_timer(RETRY_DELAY, Timer::RetryDeferred(node.to_owned()));
    }
}

/// Retries a node's deferred resizes in the kubelet's order: those that raise no request first, then highest priority,
/// then Guaranteed before Burstable, then longest waiting.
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
            let since = kubelet_pod.pending_resize.as_ref().map(|p| p.since.clone());
            let priority = pod["spec"]["priority"].as_i64().unwrap_or(0);
            Some((grows, -priority, !guaranteed, since, uid.clone()))
        })
        .collect();
    waiting.sort();
    for (.., uid) in waiting {
        admit_resize(state, &uid);
    }
}

/// Records the event `Resize{stage}`, which is a warning if there is an `error`.
fn record_resize_event(state: &mut SandboxState, pod: &Value, stage: &str, generation: i64, error: Option<&str>) {
    let (mut containers, mut sidecars) = (Vec::new(), Vec::new());
    for (container, is_sidecar) in resources::long_running(&pod["spec"]) {
        let list = if is_sidecar { &mut sidecars } else { &mut containers };
        list.push(json!({"name": container["name"], "resources": container["resources"]}));
    }
    let mut details = json!({"containers": containers});
    if !sidecars.is_empty() {
        details["initContainers"] = sidecars.into();
    }
    if state.minor() >= 35 {
        details["generation"] = generation.into();
    }
    if let Some(error) = error {
        details["error"] = error.into();
    }
    let event_type = if error.is_some() { "Warning" } else { "Normal" };
    // In the message, the kubelet capitalizes only the stages of a pending resize.
    let word = if matches!(stage, "Deferred" | "Infeasible") { stage.to_owned() } else { stage.to_lowercase() };
    let message = format!("Pod resize {word}: {details}");
    super::record_event(state, "kubelet", pod, event_type, &format!("Resize{stage}"), &message);
}
