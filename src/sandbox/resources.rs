//! Calculations on a pod spec's containers and their `resources`: lookup, amounts, sums, `QoS` class and canonical
//! form. A section is `requests` or `limits`.

use serde_json::{Map, Value, json};

use super::object::{entries_of, items_of};
use super::quantity;
use super::validation::pod_resources;

/// CPU in millicores and memory in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub cpu: i64,
    pub memory: i64,
}

impl Amounts {
    pub(super) fn plus(self, other: Self) -> Self {
        Self { cpu: self.cpu + other.cpu, memory: self.memory + other.memory }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self { cpu: self.cpu - other.cpu, memory: self.memory - other.memory }
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { cpu: self.cpu.max(other.cpu), memory: self.memory.max(other.memory) }
    }

    pub(super) fn get(self, resource: &str) -> i64 {
        if resource == "cpu" { self.cpu } else { self.memory }
    }

    pub(super) fn fits(self, capacity: Self) -> bool {
        self.cpu <= capacity.cpu && self.memory <= capacity.memory
    }
}

/// One amount of a `resources` block, in millicores or whole units; `None` when absent.
pub(super) fn amount(resources: &Value, section: &str, resource: &str) -> Option<i64> {
    quantity::amount(resource, &quantity::text_of(&resources[section][resource])?)
}

/// Requests of one `resources` block.
pub(super) fn requests(resources: &Value) -> Amounts {
    amounts(resources, "requests")
}

fn amounts(resources: &Value, section: &str) -> Amounts {
    let of = |resource| amount(resources, section, resource).unwrap_or(0);
    Amounts { cpu: of("cpu"), memory: of("memory") }
}

/// Formats an amount as a canonical quantity.
pub(super) fn format_amount(resource: &str, amount: i64) -> String {
    let text = match resource {
        "cpu" => format!("{amount}m"),
        _ if amount % 1024 == 0 => format!("{}Ki", amount / 1024),
        _ => amount.to_string(),
    };
    quantity::canonical(&text).unwrap_or(text)
}

/// Whether two `resources` blocks are numerically equal.
pub(super) fn are_equal(a: &Value, b: &Value) -> bool {
    ["requests", "limits"].iter().all(|section| {
        let key_count = |v: &Value| v[section].as_object().map_or(0, Map::len);
        let mut keys = entries_of(&a[section]).map(|(key, _)| key);
        key_count(a) == key_count(b) && keys.all(|key| amount(a, section, key) == amount(b, section, key))
    })
}

/// The sections of a `resources` block from which `new` removes a resource.
pub(super) fn sections_with_removals(old: &Value, new: &Value) -> impl Iterator<Item = &'static str> {
    let has_removal = |section: &&str| entries_of(&old[section]).any(|(key, _)| new[section].get(key).is_none());
    ["requests", "limits"].into_iter().filter(has_removal)
}

pub(super) fn all_containers(spec: &Value) -> impl Iterator<Item = &Value> {
    items_of(&spec["containers"]).iter().chain(items_of(&spec["initContainers"]))
}

/// The sidecars, then the regular containers. The flag is `true` for a sidecar.
pub(super) fn long_running(spec: &Value) -> impl Iterator<Item = (&Value, bool)> {
    let list = |field: &str| items_of(&spec[field]).iter();
    let sidecars = list("initContainers").filter(|c| c["restartPolicy"] == "Always").map(|c| (c, true));
    sidecars.chain(list("containers").map(|c| (c, false)))
}

/// The long-running container with this name, or null.
pub(super) fn container<'a>(spec: &'a Value, name: &str) -> &'a Value {
    long_running(spec).map(|(container, _)| container).find(|c| c["name"] == name).unwrap_or(&Value::Null)
}

/// Whether the container's resize policy for `resource` is `RestartContainer`.
pub(super) fn restarts_on_resize(container: &Value, resource: &str) -> bool {
    let mut policies = items_of(&container["resizePolicy"]).iter();
    policies.any(|policy| policy["resourceName"] == resource && policy["restartPolicy"] == "RestartContainer")
}

/// The aggregate container requests or limits: the sum over the long-running containers, or the peak during
/// initialization (an init container plus the sidecars before it) if that is larger.
pub(super) fn aggregate(spec: &Value, section: &str) -> Amounts {
    let (mut sidecars, mut init_peak) = (Amounts::default(), Amounts::default());
    for container in items_of(&spec["initContainers"]) {
        let with_sidecars = sidecars.plus(amounts(&container["resources"], section));
        if container["restartPolicy"] == "Always" {
            sidecars = with_sidecars;
        }
        init_peak = init_peak.max(with_sidecars);
    }
    let containers = items_of(&spec["containers"]).iter();
    let running = containers.map(|c| amounts(&c["resources"], section)).fold(sidecars, Amounts::plus);
    running.max(init_peak)
}

/// The requests in a pod's `spec.resources`, with `fallback` for each resource that it does not set.
pub(super) fn pod_level_requests(pod_level: &Value, fallback: Amounts) -> Amounts {
    let of = |resource| amount(pod_level, "requests", resource).unwrap_or_else(|| fallback.get(resource));
    Amounts { cpu: of("cpu"), memory: of("memory") }
}

/// A pod's effective requests: pod-level or aggregate container requests, plus overhead.
pub(super) fn pod_requests(spec: &Value) -> Amounts {
    let overhead = |resource| amount(spec, "overhead", resource).unwrap_or(0);
    pod_level_requests(&spec["resources"], aggregate(spec, "requests"))
        .plus(Amounts { cpu: overhead("cpu"), memory: overhead("memory") })
}

/// The `QoS` class, from pod-level resources if set, else from all containers and init containers.
pub(super) fn qos(spec: &Value) -> &'static str {
    let (mut has_resources, mut guaranteed) = (false, true);
    let holders: Vec<&Value> = if pod_resources::is_set(spec) { vec![spec] } else { all_containers(spec).collect() };
    for pod_or_container in holders {
        for resource in ["cpu", "memory"] {
            let request = amount(&pod_or_container["resources"], "requests", resource).filter(|a| *a > 0);
            let limit = amount(&pod_or_container["resources"], "limits", resource).filter(|a| *a > 0);
            has_resources |= request.is_some() || limit.is_some();
            guaranteed &= limit.is_some() && request == limit;
        }
    }
    match (has_resources, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

/// Canonicalizes quantities and sets each missing container request to its limit. Applies to pods, not templates.
pub(super) fn normalize(spec: &mut Value) -> Result<(), String> {
    canonicalize(spec)?;
    for field in ["containers", "initContainers"] {
        for container in spec[field].as_array_mut().into_iter().flatten() {
            let resources = &mut container["resources"];
            for (key, value) in resources["limits"].as_object().cloned().unwrap_or_default() {
                if resources["requests"].get(&key).is_none() {
                    resources["requests"][key] = value;
                }
            }
            remove_empty_sections(resources);
        }
    }
    Ok(())
}

/// Canonicalizes every quantity in a pod spec. The error is the invalid text.
pub(super) fn canonicalize(spec: &mut Value) -> Result<(), String> {
    if spec["resources"].is_object() {
        canonicalize_resources(&mut spec["resources"])?;
    }
    for field in ["containers", "initContainers"] {
        for container in spec[field].as_array_mut().into_iter().flatten() {
            if container.get("resources").is_none_or(Value::is_null) {
                container["resources"] = json!({});
            }
            canonicalize_resources(&mut container["resources"])?;
        }
    }
    Ok(())
}

fn canonicalize_resources(resources: &mut Value) -> Result<(), String> {
    for section in ["requests", "limits"] {
        let Some(map) = resources.get_mut(section).and_then(Value::as_object_mut) else { continue };
        for value in map.values_mut() {
            let text = quantity::text_of(value).ok_or_else(|| value.to_string())?;
            *value = quantity::canonical(&text).ok_or(text)?.into();
        }
    }
    remove_empty_sections(resources);
    Ok(())
}

fn remove_empty_sections(resources: &mut Value) {
    if let Some(map) = resources.as_object_mut() {
        map.retain(|_, v| !v.is_null() && v.as_object().is_none_or(|m| !m.is_empty()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "called with json!")]
    fn spec(resources: Value) -> Value {
        json!({"containers": [{"name": "a", "resources": resources}]})
    }

    #[test]
    fn qos_classes() {
        let all = json!({"cpu": "1", "memory": "1Gi"});
        assert_eq!(qos(&spec(json!({}))), "BestEffort");
        assert_eq!(qos(&spec(json!({"requests": {"cpu": "1"}}))), "Burstable");
        assert_eq!(qos(&spec(json!({"requests": all, "limits": {"cpu": "1000m", "memory": "1024Mi"}}))), "Guaranteed");
    }

    #[test]
    fn normalize_canonicalizes_quantities_and_defaults_requests_to_limits() {
        let mut pod = spec(json!({"limits": {"cpu": "1000m"}, "requests": {"memory": 1024}}));
        assert_eq!(normalize(&mut pod), Ok(()));
        assert_eq!(
            pod["containers"][0]["resources"],
            json!({"limits": {"cpu": "1"}, "requests": {"memory": "1024", "cpu": "1"}})
        );
        assert_eq!(normalize(&mut spec(json!({"requests": {"cpu": "abc"}}))), Err("abc".to_owned()));
    }

    #[test]
    fn a_larger_init_container_determines_pod_requests_without_later_sidecars() {
        let cpu = |n: &str| json!({"requests": {"cpu": n}});
        let pod = json!({"containers": [{"resources": cpu("1")}], "initContainers": [
            {"resources": cpu("1500m")}, {"restartPolicy": "Always", "resources": cpu("100m")}]});
        assert_eq!(pod_requests(&pod).cpu, 1500);
    }
}
