//! Where a heap setting of a fixed size gets its value.

use serde_json::Value;

use super::Heap;
use super::environment::{ConfigMaps, Environment, text};
use crate::core::base::json::items;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// The variable that has the setting, also if the command line expands it.
    pub(super) variable: Option<String>,
    /// The one that supplies that variable.
    pub(super) config_map: Option<String>,
    /// The size is the memory limit, or a part of it, through `resourceFieldRef`.
    pub(super) is_from_limit: bool,
}

impl Origin {
    /// `at_other_limit` has the container's heaps as they would be after a start with another limit.
    pub(super) fn of(
        heap: &Heap,
        container: &Value,
        maps: &ConfigMaps,
        environment: &Environment,
        at_other_limit: &[Heap],
    ) -> Self {
        let variable = heap.variable.clone().or_else(|| expanded_variable(heap.setting, container, environment));
        let config_map = variable.as_deref().and_then(|name| config_map_of(name, container, maps));
        let other =
            at_other_limit.iter().find(|other| other.setting == heap.setting && other.variable == heap.variable);
        let is_from_limit = other.is_some_and(|other| other.max.bytes() != heap.max.bytes());
        Self { variable, config_map, is_from_limit }
    }
}

/// The variable that is the setting, or from which the command line takes it.
fn expanded_variable(setting: &str, container: &Value, environment: &Environment) -> Option<String> {
    let words = items(&container["command"]).chain(items(&container["args"])).map(text).collect::<Vec<_>>();
    if words.iter().any(|word| word.contains(setting)) {
        return None;
    }

    let mut variables = environment.values.iter();
    let (name, _) = variables.find(|(name, value)| {
        let is_expanded = value.contains(setting) && words.iter().any(|word| word.contains(name.as_str()));
        is_expanded || name.ends_with(setting)
    })?;
    Some(name.clone())
}

fn config_map_of(variable: &str, container: &Value, maps: &ConfigMaps) -> Option<String> {
    if let Some(entry) = items(&container["env"]).filter(|entry| entry["name"] == variable).last() {
        return entry["valueFrom"]["configMapKeyRef"]["name"].as_str().map(str::to_owned);
    }

    let suppliers = items(&container["envFrom"]).filter_map(|source| {
        let name = source["configMapRef"]["name"].as_str()?;
        let key = variable.strip_prefix(text(&source["prefix"]))?;
        maps.get(name)?.as_ref()?.contains_key(key).then(|| name.to_owned())
    });
    suppliers.last()
}
