//! Compares the `resources` of two versions of any object, without knowing its schema.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::core::preflight::branch::resource_change::ResourceChange;
use crate::repository::json::{self, items};

/// An item of a list that comes or goes is no change, unless it takes the place of another, or is an override.
pub(super) fn between(before: &Value, after: &Value, place: &str) -> Vec<ResourceChange> {
    let mut changes = Vec::new();
    if before == after {
        return changes;
    }
    let keys = [before, after].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
    for key in keys.collect::<BTreeSet<_>>() {
        let old = json::resources(&before[key]);
        let new = json::resources(&after[key]);
        if old == new {
            changes.extend(between(&before[key], &after[key], key));
        } else {
            changes.push(ResourceChange { place: place.to_owned(), before: old, after: new });
        }
    }
    let mut gone = items(before).iter().filter(|item| namesake(item, after).is_none());
    for item in items(after) {
        if let Some(old) = namesake(item, before).or_else(|| gone.next()) {
            changes.extend(between(old, item, item["name"].as_str().unwrap_or(place)));
        } else if is_override(item) && place == "containers" {
            changes.extend(between(&Value::Null, item, json::string(&item["name"])));
        }
    }
    changes
}

/// The changes of a workload's pod-level resources, and those of its renamed containers.
pub(super) fn outside_containers(before: &Value, after: &Value) -> Vec<ResourceChange> {
    let rest = |own: &Value, other: &Value| {
        let is_in_both = |container: &Value| json::resources_path(other, json::string(&container["name"])).is_some();
        let only_own = json::containers(own).map(|(_, container)| container).filter(|one| !is_in_both(one));
        json!({"resources": json::template(own)["spec"]["resources"], "renamed": only_own.collect::<Vec<_>>()})
    };
    between(&rest(before, after), &rest(after, before), "the pod")
}

/// Whether an item only sets the resources of a container that an operator adds.
fn is_override(item: &Value) -> bool {
    item.as_object().is_some_and(|fields| fields.keys().all(|key| key == "name" || key == "resources"))
}

fn namesake<'a>(item: &Value, list: &'a Value) -> Option<&'a Value> {
    let name = item["name"].as_str()?;
    items(list).iter().find(|other| other["name"] == name)
}
