//! The `pods/NAME/resize` subresource: which fields of a write it keeps, and their validation (status 422). Admission
//! (status 403) runs afterwards.

use serde_json::Value;

use super::{pod_resources, workloads};
use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::object::{items_of, name_of, remove_field};
use crate::sandbox::resources;

/// The old pod with the written pod's resources and resize policies. Added, removed and renamed containers are copied
/// too, so that [`check`] rejects them.
pub(crate) fn prepare(old: &Value, written: &Value) -> Value {
    let mut pod = old.clone();
    for field in ["containers", "initContainers"] {
        let (Some(before), Some(requested)) = (old["spec"][field].as_array(), written["spec"][field].as_array()) else {
            continue;
        };
        if before.len() != requested.len() {
            pod["spec"][field] = requested.clone().into();
            continue;
        }
        for (container, requested) in pod["spec"][field].as_array_mut().into_iter().flatten().zip(requested) {
            container["name"] = requested["name"].clone();
            for key in ["resources", "resizePolicy"] {
                match requested.get(key).filter(|v| !v.is_null()) {
                    Some(value) => container[key] = value.clone(),
                    None => remove_field(container, key),
                }
            }
        }
    }
    if old["spec"]["resources"].is_object() {
        pod["spec"]["resources"] = written["spec"]["resources"].clone();
        pod_resources::apply_defaults(&mut pod["spec"]);
    }
    pod
}

/// Validates a resize and reports all causes together.
pub(crate) fn check(old: &Value, new: &Value, minor: u32) -> Result<(), StatusError> {
    let name = name_of(old);
    let reject = |causes: &[Cause]| Err(StatusError::invalid("", "Pod", name, causes));
    if old["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some() {
        return reject(&[Cause::forbidden("", "static pods cannot be resized")]);
    }
    if old["spec"]["os"]["name"] == "windows" {
        return reject(&[Cause::forbidden("spec", "windows pods cannot be resized")]);
    }
    if minor < 35 && old["spec"].get("resources").is_some_and(|r| !r.is_null()) {
        return reject(&[Cause::forbidden("spec", "pods with pod-level resources cannot be resized")]);
    }
    let mut causes = workloads::check_containers(&new["spec"], "spec");
    causes.extend(pod_resources::check(&new["spec"]));
    causes.extend(pod_resources::check_removals(&old["spec"], &new["spec"]));
    let mismatch_causes = check_same_containers(old, new);
    if !mismatch_causes.is_empty() {
        causes.extend(mismatch_causes);
        return reject(&causes);
    }
    if resources::qos(&old["spec"]) != resources::qos(&new["spec"]) {
        let class = resources::qos(&old["spec"]);
        causes.push(Cause::invalid("spec", class, "Pod QOS Class may not change as a result of resizing"));
    }
    check_removals(old, new, &mut causes);
    if minor == 33 {
        check_memory_limits_on_1_33(old, new, &mut causes);
    }
    check_immutable_resources(old, new, minor, &mut causes);
    if causes.is_empty() { Ok(()) } else { reject(&causes) }
}

fn check_same_containers(old: &Value, new: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    for field in ["containers", "initContainers"] {
        if items_of(&old["spec"][field]).len() != items_of(&new["spec"][field]).len() {
            let detail = "containers may not be added or removed on resize";
            causes.push(Cause::forbidden(format!("spec.{field}"), detail));
            continue;
        }
        for (index, ..) in container_pairs(old, new, field).filter(|(_, a, b)| a["name"] != b["name"]) {
            let detail = "containers may not be renamed or reordered on resize";
            causes.push(Cause::forbidden(format!("spec.{field}[{index}].name"), detail));
        }
    }
    causes
}

/// The index, old container and new container for each item of `spec.FIELD`.
fn container_pairs<'a>(
    old: &'a Value,
    new: &'a Value,
    field: &'a str,
) -> impl Iterator<Item = (usize, &'a Value, &'a Value)> {
    let list = |pod: &'a Value| items_of(&pod["spec"][field]).iter();
    list(old).zip(list(new)).enumerate().map(|(i, (a, b))| (i, a, b))
}

fn check_removals(old: &Value, new: &Value, causes: &mut Vec<Cause>) {
    for field in ["containers", "initContainers"] {
        for (index, before, after) in container_pairs(old, new, field) {
            for section in resources::sections_with_removals(&before["resources"], &after["resources"]) {
                let at = format!("spec.{field}[{index}].resources.{section}");
                causes.push(Cause::forbidden(at, &format!("resource {section} cannot be removed")));
            }
        }
    }
}

fn check_memory_limits_on_1_33(old: &Value, new: &Value, causes: &mut Vec<Cause>) {
    for (index, before, after) in container_pairs(old, new, "containers") {
        if resources::restarts_on_resize(before, "memory") {
            continue;
        }
        let limit = |c: &Value| resources::amount(&c["resources"], "limits", "memory");
        let at = format!("spec.containers[{index}].resources.limits[memory]");
        let change = match (limit(before), limit(after)) {
            (Some(old_limit), Some(new_limit)) if new_limit < old_limit => "decreased",
            (None, Some(_)) => "added",
            _ => continue,
        };
        let detail = format!("memory limits cannot be {change} unless resizePolicy is RestartContainer");
        causes.push(Cause::forbidden(at, &detail));
    }
}

fn check_immutable_resources(old: &Value, new: &Value, minor: u32, causes: &mut Vec<Cause>) {
    let immutable_part = |container: &Value| {
        let mut container = container.clone();
        for section in ["requests", "limits"] {
            if let Some(map) = container["resources"][section].as_object_mut() {
                map.retain(|key, _| key != "cpu" && key != "memory");
            }
        }
        if let Some(map) = container["resources"].as_object_mut() {
            map.retain(|_, v| v.as_object().is_some_and(|m| !m.is_empty()));
        }
        container
    };
    let immutable_part_changed = ["containers", "initContainers"]
        .into_iter()
        .any(|field| container_pairs(old, new, field).any(|(_, a, b)| immutable_part(a) != immutable_part(b)));
    if immutable_part_changed {
        causes.push(Cause::forbidden("spec", "only cpu and memory resources are mutable"));
    }
    let resizes_init_container = container_pairs(old, new, "initContainers")
        .any(|(_, a, b)| a["restartPolicy"] != "Always" && !resources::are_equal(&a["resources"], &b["resources"]));
    if resizes_init_container && minor < 36 {
        causes.push(Cause::forbidden("spec", "resources for non-sidecar init containers are immutable"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "called with json!")]
    fn pod(resources: Value) -> Value {
        json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "app", "image": "i", "resources": resources}]}})
    }

    fn burstable() -> Value {
        json!({"requests": {"cpu": "20m", "memory": "20Mi"}, "limits": {"memory": "64Mi"}})
    }

    /// The error message for a resize on Kubernetes `1.minor`, or an empty string if the resize is valid.
    fn rejection(old: &Value, new_resources: Value, minor: u32) -> String {
        let new = prepare(old, &pod(new_resources));
        check(old, &new, minor).err().map_or_default(|f| f.message)
    }

    #[test]
    fn validation_errors_match_the_api_server() {
        let old = pod(burstable());
        for (new, expected) in [
            (json!({"requests": {"cpu": "30m", "memory": "20Mi"}, "limits": {"memory": "64Mi"}}), ""),
            (
                json!({"requests": {"memory": "20Mi"}, "limits": {"memory": "64Mi"}}),
                "Pod \"a\" is invalid: spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed",
            ),
            (
                json!({"requests": {"cpu": "20m", "memory": "128Mi"}, "limits": {"memory": "64Mi"}}),
                "Pod \"a\" is invalid: spec.containers[0].resources.requests: Invalid value: \"128Mi\": must be less than or equal to memory limit of 64Mi",
            ),
            (
                json!({"requests": {"cpu": "30m", "memory": "64Mi"}, "limits": {"cpu": "30m", "memory": "64Mi"}}),
                "Pod \"a\" is invalid: spec: Invalid value: \"Burstable\": Pod QOS Class may not change as a result of resizing",
            ),
            (
                json!({"requests": {"cpu": "20m", "memory": "20Mi", "ephemeral-storage": "1Gi"}, "limits": {"memory": "64Mi"}}),
                "Pod \"a\" is invalid: spec: Forbidden: only cpu and memory resources are mutable",
            ),
        ] {
            assert_eq!(rejection(&old, new, 37), expected);
        }
    }

    #[test]
    fn only_1_33_refuses_a_lower_memory_limit() {
        let old = pod(burstable());
        let lower = json!({"requests": {"cpu": "20m", "memory": "20Mi"}, "limits": {"memory": "32Mi"}});
        assert!(rejection(&old, lower.clone(), 33).contains("memory limits cannot be decreased"));
        assert_eq!(rejection(&old, lower, 34), "");
    }

    #[test]
    fn unknown_containers_and_mirror_pods_are_rejected() {
        let old = pod(burstable());
        let mut new = old.clone();
        new["spec"]["containers"].as_array_mut().expect("a list").push(json!({"name": "nope"}));
        let message = check(&old, &prepare(&old, &new), 37).err().map_or_default(|f| f.message);
        assert!(message.contains("containers may not be added or removed on resize"), "{message}");
        let mut mirror = old.clone();
        mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
        assert!(check(&mirror, &mirror, 37).is_err());
    }
}
