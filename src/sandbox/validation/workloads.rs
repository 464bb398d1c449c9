//! Validation of pods and of workloads with a pod template.

use serde_json::Value;

use super::lifecycle;
use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::apiserver::registry::Kind;
use crate::sandbox::apiserver::selectors::LabelSelector;
use crate::sandbox::object::{entries_of, items_of, name_of};
use crate::sandbox::quantity;

/// Validates the containers of a pod or template.
pub(crate) fn check_containers(spec: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if spec["containers"].as_array().is_none_or(Vec::is_empty) {
        causes.push(Cause::required(format!("{path}.containers"), ""));
    }
    for field in ["initContainers", "containers"] {
        for (index, container) in items_of(&spec[field]).iter().enumerate() {
            let at = format!("{path}.{field}[{index}]");
            for required in ["name", "image"] {
                if container[required].as_str().is_none_or(str::is_empty) {
                    causes.push(Cause::required(format!("{at}.{required}"), ""));
                }
            }
            check_resources(&container["resources"], &at, &mut causes);
        }
    }
    causes
}

fn check_resources(resources: &Value, at: &str, causes: &mut Vec<Cause>) {
    for section in ["limits", "requests"] {
        for (key, value) in entries_of(&resources[section]) {
            let text = quantity::text_of(value).unwrap_or_default();
            if quantity::nanos(&text).is_some_and(|n| n < 0) {
                let field = format!("{at}.resources.{section}[{key}]");
                causes.push(Cause::invalid(field, &text, "must be greater than or equal to 0"));
            }
        }
    }
    for (key, value) in entries_of(&resources["requests"]) {
        let limit = resources["limits"].get(key).and_then(quantity::text_of);
        let (Some(request), Some(limit)) = (quantity::text_of(value), limit) else { continue };
        if quantity::nanos(&request) > quantity::nanos(&limit) {
            let detail = format!("must be less than or equal to {key} limit of {limit}");
            causes.push(Cause::invalid(format!("{at}.resources.requests"), &request, &detail));
        }
    }
}

fn check_pod_spec(spec: &Value, path: &str) -> Vec<Cause> {
    check_containers(spec, path).into_iter().chain(lifecycle::check_pod_responders(spec, path)).collect()
}

/// Validates a pod or an `apps/v1` workload. Other objects, including Jobs and Argo Rollouts, always pass.
pub(crate) fn check(kind: &Kind, object: &Value) -> Result<(), StatusError> {
    let causes = match kind.plural {
        "pods" => check_pod_spec(&object["spec"], "spec"),
        "deployments" | "replicasets" | "statefulsets" | "daemonsets" => {
            let mut causes = check_pod_spec(&object["spec"]["template"]["spec"], "spec.template.spec");
            let selector = LabelSelector::of_object(&object["spec"]["selector"]);
            if selector.is_everything() {
                causes.insert(0, Cause::required("spec.selector", ""));
            } else if !selector.matches(&object["spec"]["template"]) {
                let labels = object["spec"]["template"]["metadata"]["labels"].to_string();
                let detail = "`selector` does not match template `labels`";
                causes.push(Cause::invalid("spec.template.metadata.labels", &labels, detail));
            }
            causes
        }
        _ => Vec::new(),
    };
    let name = name_of(object);
    if causes.is_empty() { Ok(()) } else { Err(StatusError::invalid(kind.group, kind.kind, name, &causes)) }
}
