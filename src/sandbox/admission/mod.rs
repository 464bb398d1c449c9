//! Pod admission: `LimitRange`, `ResourceQuota`, priority and node capacity, with the real plugins' 403 messages, and
//! a simulated mutating webhook.

mod concession;
pub(crate) mod policies;

use serde_json::{Value, json};

use super::apiserver::error::StatusError;
use super::apiserver::registry::{LIMIT_RANGES, NODES, PODS, PRIORITY_CLASSES, QUOTAS};
use super::apiserver::storage::Key;
use super::object::{entries_of, is_terminated, items_of, name_of, namespace_of, str_of};
use super::state::SandboxState;
use super::validation::pod_resources;
use super::{quantity, resources};

/// Mutating admission for a new pod: a sidecar, `LimitRange` defaults, canonical quantities, priority, then policies.
pub(super) fn mutate_pod(state: &SandboxState, pod: &mut Value) -> Result<(), StatusError> {
    let namespace = namespace_of(pod).to_owned();
    if state.rules.of(pod).injects_sidecar
        && let Some(containers) = pod["spec"]["containers"].as_array_mut()
    {
        containers.push(json!({"name": "istio-proxy", "image": "proxy", "resources": {"requests": {"cpu": "100m"}}}));
    }
    for rule in container_rules(state, &namespace) {
        for field in ["containers", "initContainers"] {
            for container in pod["spec"][field].as_array_mut().into_iter().flatten() {
                fill_defaults(container, "limits", &rule["default"]);
                fill_defaults(container, "requests", &rule["defaultRequest"]);
            }
        }
    }
    resources::normalize(&mut pod["spec"])
        .map_err(|text| StatusError::bad_request(format!("{text:?} is not a quantity")))?;
    if let Some(floor) = state.rules.of(pod).new_pod_cpu_floor {
        raise_cpu(pod, floor);
    }
    set_priority(state, pod)?;
    policies::on_new_pod(&state.policies, pod);
    Ok(())
}

/// The built-in priority classes.
const SYSTEM_PRIORITIES: [(&str, i64); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

/// Sets a new pod's priority from its class.
fn set_priority(state: &SandboxState, pod: &mut Value) -> Result<(), StatusError> {
    let Some(name) = pod["spec"]["priorityClassName"].as_str().filter(|name| !name.is_empty()) else { return Ok(()) };
    let class = state.get(&PRIORITY_CLASSES, &Key::new("", name));
    let system = SYSTEM_PRIORITIES.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    let Some(value) = class.as_ref().and_then(|class| class["value"].as_i64()).or(system) else {
        let reason = format!("no PriorityClass with name {name} was found");
        return Err(StatusError::forbidden(&PODS, name_of(pod), &reason));
    };
    let policy = class.map_or(Value::Null, |class| class["preemptionPolicy"].clone());
    pod["spec"]["priority"] = value.into();
    pod["spec"]["preemptionPolicy"] = if policy.is_null() { "PreemptLowerPriority".into() } else { policy };
    Ok(())
}

/// The entries of type `Container` in a namespace's `LimitRange`s.
fn container_rules<'a>(state: &'a SandboxState, namespace: &str) -> impl Iterator<Item = &'a Value> {
    let rules = state.list(&LIMIT_RANGES, namespace).flat_map(|range| items_of(&range["spec"]["limits"]));
    rules.filter(|rule| rule["type"] == "Container")
}

fn fill_defaults(container: &mut Value, section: &str, defaults: &Value) {
    for (key, value) in entries_of(defaults) {
        if container["resources"][section].get(key).is_none() {
            container["resources"][section][key] = value.clone();
        }
    }
}

/// Simulates a mutating webhook that raises a pod's CPU requests to `floor` millicores.
pub(super) fn raise_cpu(pod: &mut Value, floor: i64) {
    for container in pod["spec"]["containers"].as_array_mut().into_iter().flatten() {
        if resources::amount(&container["resources"], "requests", "cpu").is_some_and(|cpu| cpu < floor) {
            container["resources"]["requests"]["cpu"] = format!("{floor}m").into();
        }
    }
}

/// Validates a new pod's pod-level resources, `LimitRange`s and quotas.
pub(super) fn check_new_pod(state: &SandboxState, pod: &Value) -> Result<(), StatusError> {
    let causes = pod_resources::check(&pod["spec"]);
    if !causes.is_empty() {
        return Err(StatusError::invalid("", "Pod", name_of(pod), &causes));
    }
    check_limit_ranges(state, None, pod)?;
    check_quotas(state, None, pod)
}

/// Validates a resize against `LimitRange`s, quotas and, since 1.36, the node's allocatable resources.
pub(super) fn check_resize(state: &SandboxState, old: &Value, new: &Value) -> Result<(), StatusError> {
    // Since 1.38, only changed values are checked against a LimitRange.
    check_limit_ranges(state, (state.minor() >= 38).then_some(old), new)?;
    if state.minor() >= 36 {
        check_node_capacity(state, new)?;
    }
    check_quotas(state, Some(old), new)
}

fn check_node_capacity(state: &SandboxState, pod: &Value) -> Result<(), StatusError> {
    let Some(name) = pod["spec"]["nodeName"].as_str() else { return Ok(()) };
    let reject = |reason: &str| StatusError::forbidden(&PODS, name_of(pod), reason);
    let Some(node) = state.get(&NODES, &Key::new("", name)) else {
        return Err(reject(&format!("node {name:?} not found")));
    };
    let os = node["metadata"]["labels"]["kubernetes.io/os"].as_str().unwrap_or("linux");
    if os != "linux" {
        let reason = format!("pod resize is only supported on linux nodes, node {name:?} is {os:?}");
        return Err(reject(&reason).with_cause("UnsupportedPlatform", None));
    }
    let allocatable = state.kubelets.nodes.get(name).map_or_default(|n| n.allocatable);
    let requests = resources::pod_requests(&pod["spec"]);
    let mut shortages = Vec::new();
    for resource in ["cpu", "memory"] {
        let (requested, available) = (requests.get(resource), allocatable.get(resource));
        if requested > available {
            shortages.push(format!("{resource}, requested: {requested}, allocatable: {available}"));
        }
    }
    if shortages.is_empty() {
        return Ok(());
    }
    let reason = format!("node didn't have enough allocatable resources: {}", shortages.join("; "));
    Err(reject(&reason).with_cause("NodeCapacity", None))
}

/// Checks a pod against its namespace's `LimitRange`s, except for values that are unchanged from `old`.
fn check_limit_ranges(state: &SandboxState, old: Option<&Value>, pod: &Value) -> Result<(), StatusError> {
    let mut violations = Vec::new();
    for rule in container_rules(state, namespace_of(pod)) {
        for (container, _) in resources::long_running(&pod["spec"]) {
            let name = str_of(&container["name"]);
            let old_resources = old.map(|old| &resources::container(&old["spec"], name)["resources"]);
            check_container_rule(old_resources, &container["resources"], rule, &mut violations);
        }
    }
    match violations.as_slice() {
        [] => Ok(()),
        [violation] => Err(StatusError::forbidden(&PODS, name_of(pod), violation)),
        several => Err(StatusError::forbidden(&PODS, name_of(pod), &format!("[{}]", several.join(", ")))),
    }
}

fn check_container_rule(old: Option<&Value>, new: &Value, rule: &Value, violations: &mut Vec<String>) {
    let text = |section: &str, key: &str| new[section].get(key).and_then(quantity::text_of);
    let is_changed = |section: &str, key: &str| {
        old.is_none_or(|old| resources::amount(old, section, key) != resources::amount(new, section, key))
    };
    for (key, min) in entries_of(&rule["min"]).filter(|(key, _)| is_changed("requests", key)) {
        let Some(min) = quantity::text_of(min) else { continue };
        match text("requests", key) {
            None => violations.push(format!("minimum {key} usage per Container is {min}.  No request is specified")),
            Some(requested) if quantity::nanos(&requested) < quantity::nanos(&min) => {
                violations.push(format!("minimum {key} usage per Container is {min}, but request is {requested}"));
            }
            Some(_) => {}
        }
    }
    for (key, max) in entries_of(&rule["max"]).filter(|(key, _)| is_changed("limits", key)) {
        let Some(max) = quantity::text_of(max) else { continue };
        match text("limits", key) {
            None => violations.push(format!("maximum {key} usage per Container is {max}.  No limit is specified")),
            Some(limit) if quantity::nanos(&limit) > quantity::nanos(&max) => {
                violations.push(format!("maximum {key} usage per Container is {max}, but limit is {limit}"));
            }
            Some(_) => {}
        }
    }
    for (key, max) in entries_of(&rule["maxLimitRequestRatio"]) {
        let amounts = text("requests", key).zip(text("limits", key));
        let ratio = amounts.and_then(|(request, limit)| millionths(&limit, &request));
        if let Some((ratio, max)) = ratio.zip(quantity::text_of(max))
            && Some(ratio) > millionths(&max, "1")
        {
            let ratio = format!("{}.{:06}", ratio / 1_000_000, ratio % 1_000_000);
            violations.push(format!(
                "{key} max limit to request ratio per Container is {max}, but provided ratio is {ratio}"
            ));
        }
    }
}

/// The ratio of two quantities.
fn millionths(dividend: &str, divisor: &str) -> Option<i128> {
    (quantity::nanos(dividend)? * 1_000_000).checked_div(quantity::nanos(divisor)?)
}

/// A pod's usage of one quota resource, such as `limits.cpu`; `None` if the sandbox does not track it.
fn quota_usage(name: &str, pod: &Value) -> Option<i64> {
    if name == "pods" || name == "count/pods" {
        return Some(1);
    }
    let (section, resource) = match name.split_once('.') {
        Some((section @ ("requests" | "limits"), resource)) => (section, resource),
        None => ("requests", name),
        Some(_) => return None,
    };
    if !matches!(resource, "cpu" | "memory") {
        return None;
    }
    let containers = resources::long_running(&pod["spec"]);
    Some(containers.filter_map(|(c, _)| resources::amount(&c["resources"], section, resource)).sum())
}

fn check_quotas(state: &SandboxState, old: Option<&Value>, new: &Value) -> Result<(), StatusError> {
    let namespace = namespace_of(new);
    for quota in state.list(&QUOTAS, namespace) {
        let (mut requested, mut used, mut limited) = (Vec::new(), Vec::new(), Vec::new());
        for (name, hard) in entries_of(&quota["spec"]["hard"]) {
            let Some(pod_usage) = quota_usage(name, new) else { continue };
            let delta = pod_usage - old.and_then(|pod| quota_usage(name, pod)).unwrap_or(0);
            // Pod counts are parsed and formatted like memory.
            let resource = if name.ends_with("cpu") { "cpu" } else { "memory" };
            let text = quantity::text_of(hard).unwrap_or_default();
            let Some(hard) = quantity::amount(resource, &text) else { continue };
            let current_usage: i64 =
                state.list(&PODS, namespace).filter(|p| !is_terminated(p)).filter_map(|p| quota_usage(name, p)).sum();
            if delta > 0 && current_usage + delta > hard {
                requested.push(format!("{name}={}", resources::format_amount(resource, delta)));
                used.push(format!("{name}={}", resources::format_amount(resource, current_usage)));
                limited.push(format!("{name}={}", quantity::canonical(&text).unwrap_or(text)));
            }
        }
        if !requested.is_empty() {
            let reason = format!(
                "exceeded quota: {}, requested: {}, used: {}, limited: {}",
                name_of(quota),
                requested.join(","),
                used.join(","),
                limited.join(",")
            );
            return Err(StatusError::forbidden(&PODS, name_of(new), &reason));
        }
    }
    Ok(())
}
