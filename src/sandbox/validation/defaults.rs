//! Defaulting of decoded objects, including canonical quantities.

use serde_json::{Value, json};

use super::pod_resources;
use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::apiserver::registry::Kind;
use crate::sandbox::object::remove_field;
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
            rewrite_quantities(&mut object["spec"], resources::normalize)?;
            default_pod_spec(&mut object["spec"]);
        }
        "deployments" | "replicasets" | "statefulsets" | "daemonsets" | "jobs" => {
            rewrite_quantities(&mut object["spec"]["template"]["spec"], resources::canonicalize)?;
            default_pod_spec(&mut object["spec"]["template"]["spec"]);
            default_workload(kind.plural, &mut object["spec"]);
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
        let (group, kind, name) = ("", "", "");
        StatusError::invalid(group, kind, name, &[Cause::invalid("patch", &text, message)])
    })
}

fn default_workload(plural: &str, spec: &mut Value) {
    if plural == "jobs" {
        set_default(spec, "parallelism", 1);
        set_default(spec, "completions", 1);
        return set_default(spec, "backoffLimit", 6);
    }
    set_default(spec, "revisionHistoryLimit", 10);
    match plural {
        "deployments" => {
            set_default(spec, "replicas", 1);
            set_default(spec, "progressDeadlineSeconds", 600);
            default_strategy(&mut spec["strategy"], "25%", "25%");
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
        "daemonsets" => {
            let (max_surge, max_unavailable) = (0, 1);
            default_strategy(&mut spec["updateStrategy"], max_surge, max_unavailable);
        }
        _ => {}
    }
}

fn default_strategy(strategy: &mut Value, max_surge: impl Into<Value>, max_unavailable: impl Into<Value>) {
    set_default(strategy, "type", "RollingUpdate");
    if strategy["type"] == "RollingUpdate" {
        set_default(&mut strategy["rollingUpdate"], "maxSurge", max_surge);
        set_default(&mut strategy["rollingUpdate"], "maxUnavailable", max_unavailable);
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
        remove_field(spec, "initContainers");
    }
}

/// Prepares a new pod for storage: defaults, `QoS` class and phase `Pending`.
pub(crate) fn prepare_new_pod(pod: &mut Value) {
    default_pod_spec(&mut pod["spec"]);
    pod_resources::apply_defaults(&mut pod["spec"]);
    set_default(&mut pod["spec"], "priority", 0);
    set_default(&mut pod["spec"], "enableServiceLinks", true);
    set_default(&mut pod["spec"], "serviceAccountName", "default");
    pod["status"] = json!({"phase": "Pending", "qosClass": resources::qos(&pod["spec"])});
}
