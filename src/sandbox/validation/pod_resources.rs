//! Defaulting and validation of pod-level resources (`spec.resources`), as observed on 1.37.

use serde_json::Value;

use crate::sandbox::apiserver::error::Cause;
use crate::sandbox::object::items_of;
use crate::sandbox::resources::{self, amount, format_amount};

const RESOURCES: [&str; 2] = ["cpu", "memory"];

pub(crate) fn is_set(spec: &Value) -> bool {
    let has_section = |section: &str| spec["resources"][section].as_object().is_some_and(|map| !map.is_empty());
    has_section("requests") || has_section("limits")
}

/// Fills in missing pod-level values, if any is set. A request defaults to the containers' aggregate request, or to the
/// pod-level limit if no container has a request. A limit defaults only if every container has one: to the larger of
/// their aggregate limit and the pod-level request.
pub(crate) fn apply_defaults(spec: &mut Value) {
    if !is_set(spec) {
        return;
    }
    for resource in RESOURCES {
        let pod_level = |spec: &Value, section: &str| amount(&spec["resources"], section, resource);
        let has_amount =
            |section: &str, container: &Value| amount(&container["resources"], section, resource).is_some();
        let any_requests = resources::all_containers(spec).any(|container| has_amount("requests", container));
        let all_limited = resources::all_containers(spec).all(|container| has_amount("limits", container));
        let aggregate = |section: &str| resources::aggregate(spec, section).get(resource);
        let default_request = if any_requests { Some(aggregate("requests")) } else { pod_level(spec, "limits") };
        let request = pod_level(spec, "requests").or(default_request);
        let default_limit = all_limited.then(|| aggregate("limits").max(request.unwrap_or(0)));
        let limit = pod_level(spec, "limits").or(default_limit);
        for (section, value) in [("requests", request), ("limits", limit)] {
            if let Some(value) = value.filter(|_| pod_level(spec, section).is_none()) {
                spec["resources"][section][resource] = format_amount(resource, value).into();
            }
        }
    }
}

/// Validates pod-level resources against the containers'.
pub(crate) fn check(spec: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    for resource in RESOURCES {
        let pod_level = |section: &str| amount(&spec["resources"], section, resource);
        let sum = resources::aggregate(spec, "requests").get(resource);
        if let Some(request) = pod_level("requests").filter(|request| *request < sum) {
            let detail = format!(
                "must be greater than or equal to aggregate container requests of {}",
                format_amount(resource, sum)
            );
            let field = format!("spec.resources.requests[{resource}]");
            causes.push(Cause::invalid(field, &format_amount(resource, request), &detail));
        }
        let Some(limit) = pod_level("limits") else { continue };
        if let Some(request) = pod_level("requests").filter(|request| *request > limit) {
            let detail =
                format!("must be less than or equal to {resource} limit of {}", format_amount(resource, limit));
            causes.push(Cause::invalid("spec.resources.requests", &format_amount(resource, request), &detail));
        }
        for (index, container) in items_of(&spec["containers"]).iter().enumerate() {
            if let Some(value) = amount(&container["resources"], "limits", resource).filter(|value| *value > limit) {
                let field = format!("spec.resources.containers[{index}][{resource}].limits");
                let detail = format!("must be less than or equal to pod limits of {}", format_amount(resource, limit));
                causes.push(Cause::invalid(field, &format_amount(resource, value), &detail));
            }
        }
    }
    causes
}

/// Rejects a resize that removes pod-level resources.
pub(crate) fn check_removals(old: &Value, new: &Value) -> Vec<Cause> {
    let forbidden = |section: &str| {
        let detail = format!("pod-level resource {section} cannot be removed");
        Cause::forbidden(format!("spec.resources.{section}"), &detail)
    };
    resources::sections_with_removals(&old["resources"], &new["resources"]).map(forbidden).collect()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    /// The expected values come from a 1.37.2 API server.
    #[rstest]
    #[case(json!({"requests": {"cpu": "300m"}}), json!([{"limits": {"cpu": "200m"}}, {}]), json!({"requests": {"cpu": "300m"}}))]
    #[case(
        json!({"requests": {"cpu": "500m"}}),
        json!([{"limits": {"cpu": "200m"}}, {"limits": {"cpu": "100m"}}]),
        json!({"limits": {"cpu": "500m"}, "requests": {"cpu": "500m"}})
    )]
    #[case(json!({}), json!([{"limits": {"cpu": "200m"}}]), json!({}))]
    #[case(json!({"limits": {"cpu": "1"}}), json!([{}]), json!({"limits": {"cpu": "1"}, "requests": {"cpu": "1"}}))]
    #[case(
        json!({"limits": {"cpu": "1"}}),
        json!([{"requests": {"memory": "1Gi"}}, {"requests": {"cpu": "100m"}}]),
        json!({"limits": {"cpu": "1"}, "requests": {"cpu": "100m", "memory": "1Gi"}})
    )]
    fn missing_values_default_from_the_containers(
        #[case] pod_level: Value,
        #[case] containers: Value,
        #[case] expected: Value,
    ) {
        let containers = containers.as_array().unwrap().iter().map(|resources| json!({"resources": resources}));
        let mut spec = json!({"resources": pod_level, "containers": containers.collect::<Vec<_>>()});
        resources::normalize(&mut spec).unwrap();
        apply_defaults(&mut spec);
        assert_eq!(spec["resources"], expected);
    }
}
