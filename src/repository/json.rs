//! Helpers to read, edit and compare Kubernetes objects and Helm values as JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::model::workload::WorkloadKind;
use crate::manifest::edit::parse_quantity;
use crate::manifest::export::merge;
use crate::manifest::path::Segment;

pub(crate) type JsonPath = Vec<Segment>;

/// A string, or `""` for anything else.
pub(crate) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A string without its quotes, or any other value as JSON.
pub(crate) fn scalar_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
}

pub(crate) fn name(object: &Value) -> &str {
    string(&object["metadata"]["name"])
}

/// `None` also for a variable, which the deploy may fill in with any namespace.
pub(crate) fn namespace(object: &Value) -> Option<&str> {
    written_namespace(object).filter(|namespace| !namespace.contains('$'))
}

/// What kustomize matches a patch with.
pub(crate) fn written_namespace(object: &Value) -> Option<&str> {
    object["metadata"]["namespace"].as_str().filter(|namespace| !namespace.is_empty())
}

pub(crate) fn key(name: &str) -> Segment {
    Segment::Key(name.to_owned())
}

/// The last segment of a path if it is a key, else `""`.
pub(crate) fn last_key(path: &[Segment]) -> &str {
    match path.last() {
        Some(Segment::Key(key)) => key,
        _ => "",
    }
}

/// The node at a path, or `null`.
pub(crate) fn get<'a>(value: &'a Value, path: &[Segment]) -> &'a Value {
    path.iter().fold(value, |value, segment| match segment {
        Segment::Key(key) => &value[key],
        Segment::Index(index) => &value[index],
        Segment::Document(_) => value,
    })
}

/// Sets the node at a path, creating maps and lists as needed.
pub(crate) fn set(value: &mut Value, path: &[Segment], new: Value) {
    match path.split_first() {
        None => *value = new,
        Some((Segment::Document(_), rest)) => set(value, rest, new),
        Some((Segment::Key(key), rest)) => {
            if !value.is_object() {
                *value = json!({});
            }
            set(&mut value[key], rest, new);
        }
        Some((Segment::Index(index), rest)) => {
            let mut list = value.as_array_mut().map_or_default(std::mem::take);
            list.resize(list.len().max(index + 1), Value::Null);
            set(&mut list[*index], rest, new);
            *value = Value::Array(list);
        }
    }
}

/// Merges the documents that are maps into Helm values, in order.
pub(crate) fn merge_maps(values: &mut Value, documents: &[Value]) {
    documents.iter().filter(|document| document.is_object()).for_each(|document| merge(values, document));
}

/// Replaces the placeholders between `delimiters` in every string, except those for which `resolve` returns `None`.
pub(crate) fn substitute(value: &mut Value, delimiters: [&str; 2], resolve: &impl Fn(&str) -> Option<String>) {
    let [open, close] = delimiters;
    match value {
        Value::String(text) if text.contains(open) => {
            let expand = |part: &str| {
                let (expression, rest) = part.split_once(close)?;
                Some(format!("{}{rest}", resolve(expression)?))
            };
            let mut parts = text.split(open);
            let start = parts.next().unwrap_or_default().to_owned();
            *text = parts.fold(start, |text, part| text + &expand(part).unwrap_or_else(|| [open, part].concat()));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| substitute(item, delimiters, resolve)),
        Value::Object(fields) => fields.values_mut().for_each(|field| substitute(field, delimiters, resolve)),
        _ => {}
    }
}

/// Visits every node, parents first.
pub(crate) fn walk<'a>(value: &'a Value, path: &mut JsonPath, visit: &mut impl FnMut(&[Segment], &'a Value)) {
    visit(path, value);
    let fields = value.as_object().into_iter().flatten().map(|(name, value)| (key(name), value));
    let elements = items(value).iter().enumerate().map(|(index, value)| (Segment::Index(index), value));
    for (segment, value) in fields.chain(elements) {
        path.push(segment);
        walk(value, path, visit);
        path.pop();
    }
}

/// The scalars other than `null`, by path.
pub(crate) fn leaves(value: &Value) -> BTreeMap<JsonPath, &Value> {
    let mut leaves = BTreeMap::new();
    walk(value, &mut Vec::new(), &mut |path, value| {
        if !matches!(value, Value::Object(_) | Value::Array(_) | Value::Null) {
            leaves.insert(path.to_vec(), value);
        }
    });
    leaves
}

/// Whether two scalars are equal. Helm stores every number as a float, so `1.0` comes back as `1`.
pub(crate) fn is_same(left: &Value, right: &Value) -> bool {
    left == right || left.is_f64() != right.is_f64() && left.is_number() && left.as_f64() == right.as_f64()
}

/// The paths of the scalars that differ or exist on one side only.
pub(crate) fn differences(left: &Value, right: &Value) -> BTreeSet<JsonPath> {
    if left == right {
        return BTreeSet::new();
    }
    let (left, right) = (leaves(left), leaves(right));
    left.keys().chain(right.keys()).filter(|path| left.get(*path) != right.get(*path)).cloned().collect()
}

pub(crate) fn quantity(key: ResourceKey, value: &Value) -> Option<u64> {
    parse_quantity(key, &scalar_text(value))
}

/// The path of a key within a resources block, such as `requests.cpu`.
pub(crate) fn key_path(key: ResourceKey) -> JsonPath {
    key.path().split('.').map(self::key).collect()
}

/// The request or limit that a path ends in.
pub(crate) fn resource_key(path: &[Segment]) -> Option<ResourceKey> {
    ResourceKey::ALL.into_iter().find(|key| path.ends_with(&key_path(*key)))
}

/// Reads a map of `requests` and `limits`.
pub(crate) fn resources(block: &Value) -> Resources {
    let mut resources = Resources::default();
    for key in ResourceKey::ALL {
        resources.set(key, quantity(key, get(block, &key_path(key))));
    }
    resources
}

/// Where an object of this kind has its pod template.
pub(crate) fn template_path(object: &Value) -> JsonPath {
    WorkloadKind::template_keys(string(&object["kind"])).iter().copied().map(key).collect()
}

pub(crate) fn template(object: &Value) -> &Value {
    get(object, &template_path(object))
}

/// The desired number of pods. A `DaemonSet` has it in its status, and the default is 1.
pub(crate) fn replicas(workload: &Value) -> u64 {
    let scheduled = workload["status"]["desiredNumberScheduled"].as_u64();
    workload["spec"]["replicas"].as_u64().or(scheduled).unwrap_or(1)
}

/// The containers and init containers of a workload, with their paths.
pub(crate) fn containers(workload: &Value) -> impl Iterator<Item = (JsonPath, &Value)> {
    ["containers", "initContainers"].into_iter().flat_map(move |list| {
        let path = [template_path(workload), vec![key("spec"), key(list)]].concat();
        let containers = items(get(workload, &path)).iter().enumerate();
        containers.map(move |(index, container)| ([&path[..], &[Segment::Index(index)]].concat(), container))
    })
}

/// The path of a container's resources; `None` if the workload has no such container.
pub(crate) fn resources_path(workload: &Value, name: &str) -> Option<JsonPath> {
    let (path, _) = containers(workload).find(|(_, container)| container["name"] == name)?;
    Some([path, vec![key("resources")]].concat())
}

pub(crate) fn container_resources(workload: &Value, name: &str) -> Option<Resources> {
    Some(resources(get(workload, &resources_path(workload, name)?)))
}
