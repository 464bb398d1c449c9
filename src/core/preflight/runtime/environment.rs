//! A container's environment as the kubelet builds it: `envFrom`, then `env`, with `$(NAME)` references to earlier
//! variables. Also has the JSON accessors that the other modules use to read a manifest.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::UnknownSource;
use crate::core::base::json::items;
use crate::core::model::resources::quantity::Bytes;

/// The data of `ConfigMap`s by name. An unreadable one is `None`, and a missing one has no entry.
pub(crate) type ConfigMaps = BTreeMap<String, Option<BTreeMap<String, String>>>;

#[derive(Debug, Default)]
pub(super) struct Environment {
    pub values: BTreeMap<String, String>,
    /// Set if an `envFrom` source cannot be read.
    pub unreadable_source: Option<UnknownSource>,
}

impl Environment {
    /// `limit` is the memory limit at startup, if known.
    pub(crate) fn of(container: &Value, maps: &ConfigMaps, limit: Option<u64>) -> Self {
        let mut out = Self::default();
        for source in items(&container["envFrom"]) {
            let (prefix, reference) = (text(&source["prefix"]), &source["configMapRef"]);
            let map = maps.get(text(&reference["name"]));
            let is_optional_and_missing = reference["optional"] == true && map.is_none();
            if source["secretRef"].is_object() {
                out.unreadable_source = Some(UnknownSource::Secret);
            } else if let Some(Some(data)) = map {
                out.values.extend(data.iter().map(|(key, value)| (format!("{prefix}{key}"), value.clone())));
            } else if !is_optional_and_missing {
                out.unreadable_source = out.unreadable_source.or(Some(UnknownSource::ConfigMap));
            }
        }
        for entry in items(&container["env"]) {
            let value = match text(&entry["value"]) {
                "" => resolve_value_from(&entry["valueFrom"], container, maps, limit),
                value => Some(expand(value, &out.values)),
            };
            if let Some(value) = value {
                out.values.insert(text(&entry["name"]).to_owned(), value);
            }
        }
        out
    }
}

/// Resolves `valueFrom`. `None` if an optional key is missing.
fn resolve_value_from(from: &Value, container: &Value, maps: &ConfigMaps, limit: Option<u64>) -> Option<String> {
    let unknown = |source: UnknownSource| Some(source.marker().to_string());
    let (key_ref, resource_ref) = (&from["configMapKeyRef"], &from["resourceFieldRef"]);
    if from["secretKeyRef"].is_object() {
        return unknown(UnknownSource::Secret);
    }
    if key_ref.is_object() {
        let map = maps.get(text(&key_ref["name"]));
        let value = map.and_then(|map| map.as_ref()?.get(text(&key_ref["key"])).cloned());
        let is_unreadable = map.is_some_and(Option::is_none);
        let may_be_absent = key_ref["optional"] == true && !is_unreadable;
        return value.or_else(|| if may_be_absent { None } else { unknown(UnknownSource::ConfigMap) });
    }
    if resource_ref.is_object() {
        let container_name = &resource_ref["containerName"];
        let is_this_container = container_name.is_null() || *container_name == container["name"];
        let limit = limit.filter(|_| is_this_container && resource_ref["resource"] == "limits.memory");
        let divisor = Bytes::parse(text(&resource_ref["divisor"])).map_or(1, |unit| unit.get().max(1));
        return limit.map(|limit| limit.div_ceil(divisor).to_string()).or_else(|| unknown(UnknownSource::Start));
    }
    // Any other source, such as `fieldRef`, is unknown. Without `valueFrom`, the value is empty.
    if from.is_object() { unknown(UnknownSource::Start) } else { Some(String::new()) }
}

/// Expands `$(NAME)` and `$$`. Unknown references are left as they are.
pub(super) fn expand(template: &str, values: &BTreeMap<String, String>) -> String {
    let mut out = String::new();
    let mut rest = template;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some((value, after)) = rest.strip_prefix('(').and_then(|inner| {
            let (name, after) = inner.split_once(')')?;
            Some((values.get(name)?, after))
        }) {
            out.push_str(value);
            rest = after;
        } else {
            out.push('$');
        }
    }
    out + rest
}

/// The `ConfigMap`s that supply the container's variables, any of which may hold a heap option.
pub(crate) fn config_map_names(container: &Value) -> BTreeSet<String> {
    let key_refs = items(&container["env"]).map(|entry| &entry["valueFrom"]["configMapKeyRef"]["name"]);
    let env_from = items(&container["envFrom"]).map(|source| &source["configMapRef"]["name"]);
    key_refs.chain(env_from).filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The containers and init containers of a pod or a pod template.
pub(crate) fn containers_of(manifest: &Value) -> impl Iterator<Item = &Value> {
    items(&manifest["spec"]["containers"]).chain(items(&manifest["spec"]["initContainers"]))
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
