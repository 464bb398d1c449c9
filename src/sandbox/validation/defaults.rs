//! Defaulting and validation of decoded objects, including canonical quantities.

use serde_json::{Value, json};

use super::lifecycle;
use super::pod_resources;
use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::apiserver::registry::Kind;
use crate::sandbox::quantity;
use crate::sandbox::resources;

fn set_default(object: &mut Value, field: &str, value: impl Into<Value>) {
    if object.get(field).is_none_or(Value::is_null) {
        object[field] = value.into();
    }
}

/// Applies defaults and canonicalizes quantities.
pub(crate) fn apply(kind: &Kind, object: &mut Value) -> Result<(), StatusError> {
    match kind.plural {
        "pods" => {
            rewrite_quantities(&mut object["spec"], resources::normalise)?;
            default_pod_spec(&mut object["spec"]);
        }
        "deployments" | "replicasets" | "statefulsets" | "daemonsets" => {
            rewrite_quantities(&mut object["spec"]["template"]["spec"], resources::canonical)?;
            default_pod_spec(&mut object["spec"]["template"]["spec"]);
            default_workload(kind.plural, &mut object["spec"]);
        }
        "jobs" => {
            rewrite_quantities(&mut object["spec"]["template"]["spec"], resources::canonical)?;
            default_pod_spec(&mut object["spec"]["template"]["spec"]);
            for (field, value) in [("parallelism", 1), ("completions", 1), ("backoffLimit", 6)] {
                set_default(&mut object["spec"], field, value);
            }
        }
        "secrets" => set_default(object, "type", "Opaque"),
        "namespaces" => set_default(&mut object["spec"], "finalizers", json!(["kubernetes"])),
        _ => {}
    }
    Ok(())
}

fn rewrite_quantities(spec: &mut Value, rewrite: fn(&mut Value) -> Result<(), String>) -> Result<(), StatusError> {
    rewrite(spec).map_err(|text| {
        let message = "quantities must match the regular expression \
                       '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'";
        StatusError::invalid("", "", "", &[Cause::invalid("patch", &text, message)])
    })
}

fn default_workload(plural: &str, spec: &mut Value) {
    set_default(spec, "revisionHistoryLimit", 10);
    match plural {
        "deployments" => {
            set_default(spec, "replicas", 1);
            set_default(spec, "progressDeadlineSeconds", 600);
            set_default(spec, "strategy", json!({}));
            set_default(&mut spec["strategy"], "type", "RollingUpdate");
            if spec["strategy"]["type"] == "RollingUpdate" {
                set_default(&mut spec["strategy"], "rollingUpdate", json!({}));
                set_default(&mut spec["strategy"]["rollingUpdate"], "maxSurge", "25%");
                set_default(&mut spec["strategy"]["rollingUpdate"], "maxUnavailable", "25%");
            }
        }
        "replicasets" => set_default(spec, "replicas", 1),
        "statefulsets" => {
            set_default(spec, "replicas", 1);
            set_default(spec, "podManagementPolicy", "OrderedReady");
            set_default(spec, "updateStrategy", json!({"type": "RollingUpdate", "rollingUpdate": {}}));
            if spec["updateStrategy"]["rollingUpdate"].is_object() {
                set_default(&mut spec["updateStrategy"]["rollingUpdate"], "partition", 0);
            }
        }
        _ => {
            set_default(spec, "updateStrategy", json!({}));
            set_default(&mut spec["updateStrategy"], "type", "RollingUpdate");
            if spec["updateStrategy"]["type"] == "RollingUpdate" {
                set_default(&mut spec["updateStrategy"], "rollingUpdate", json!({}));
                set_default(&mut spec["updateStrategy"]["rollingUpdate"], "maxSurge", 0);
                set_default(&mut spec["updateStrategy"]["rollingUpdate"], "maxUnavailable", 1);
            }
        }
    }
}

fn default_pod_spec(spec: &mut Value) {
    set_default(spec, "restartPolicy", "Always");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    set_default(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "schedulerName", "default-scheduler");
    set_default(spec, "securityContext", json!({}));
    for field in ["containers", "initContainers"] {
        for container in spec[field].as_array_mut().into_iter().flatten() {
            set_default(container, "terminationMessagePath", "/dev/termination-log");
            set_default(container, "terminationMessagePolicy", "File");
            set_default(container, "imagePullPolicy", "IfNotPresent");
        }
    }
    if spec.get("initContainers").is_some_and(Value::is_null) {
        spec.as_object_mut().map(|s| s.remove("initContainers"));
    }
}

/// Prepares a new pod for storage: defaults, `QoS` class and phase `Pending`.
pub(crate) fn pod(pod: &mut Value) {
    default_pod_spec(&mut pod["spec"]);
    pod_resources::fill(&mut pod["spec"]);
    set_default(&mut pod["spec"], "priority", 0);
    set_default(&mut pod["spec"], "enableServiceLinks", true);
    set_default(&mut pod["spec"], "serviceAccountName", "default");
    pod["status"] = json!({"phase": "Pending", "qosClass": resources::qos(&pod["spec"])});
}

/// Validates the containers of a pod or template.
pub(crate) fn check_containers(spec: &Value, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if spec["containers"].as_array().is_none_or(Vec::is_empty) {
        causes.push(Cause::required(format!("{path}.containers"), ""));
    }
    for field in ["initContainers", "containers"] {
        for (index, container) in spec[field].as_array().into_iter().flatten().enumerate() {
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
        for (key, value) in resources[section].as_object().into_iter().flatten() {
            let text = quantity::text_of(value).unwrap_or_default();
            if quantity::nanos(&text).is_some_and(|n| n < 0) {
                let field = format!("{at}.resources.{section}[{key}]");
                causes.push(Cause::invalid(field, &text, "must be greater than or equal to 0"));
            }
        }
    }
    for (key, value) in resources["requests"].as_object().into_iter().flatten() {
        let limit = resources["limits"].get(key).and_then(quantity::text_of);
        let (Some(request), Some(limit)) = (quantity::text_of(value), limit) else { continue };
        if quantity::nanos(&request) > quantity::nanos(&limit) {
            let detail = format!("must be less than or equal to {key} limit of {limit}");
            causes.push(Cause::invalid(format!("{at}.resources.requests"), &request, &detail));
        }
    }
}

/// Validates an object.
pub(crate) fn check(kind: &Kind, object: &Value) -> Result<(), StatusError> {
    let causes = match kind.plural {
        "pods" => {
            let mut causes = check_containers(&object["spec"], "spec");
            causes.extend(lifecycle::check_pod_responders(&object["spec"], "spec"));
            causes
        }
        "deployments" | "replicasets" | "statefulsets" | "daemonsets" => {
            let template = &object["spec"]["template"]["spec"];
            let mut causes = check_containers(template, "spec.template.spec");
            causes.extend(lifecycle::check_pod_responders(template, "spec.template.spec"));
            let selector = crate::sandbox::apiserver::selectors::LabelSelector::of_object(&object["spec"]["selector"]);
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
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if causes.is_empty() { Ok(()) } else { Err(StatusError::invalid(kind.group, kind.kind, name, &causes)) }
}
