//! Values keys that hold one quantity each, such as `cpuRequests`, for a chart that cannot be rendered.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::core::model::resources::{ResourceKey, Resources};
use crate::manifest::path::{Segment, dotted};
use crate::repository::json::{self, JsonPath};

/// The path of the key behind each request and limit.
pub(crate) type FlatKeys = BTreeMap<ResourceKey, JsonPath>;

/// The groups of flat keys in `values`, by the path of the map that holds them.
pub(super) fn groups(values: &Value) -> BTreeMap<JsonPath, FlatKeys> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for (path, value) in json::leaves(values) {
        // One key names the value, as in `cpuRequest`, or two do, as in `cpu.request`.
        let mut starts = (path.len().saturating_sub(2)..path.len()).rev();
        let Some((start, key)) = starts.find_map(|start| Some((start, named_key(&path[start..])?))) else { continue };
        if json::quantity(key, value).is_some() && !path.ends_with(&json::key_path(key)) {
            keys.entry((path[..start].to_vec(), prefix(&path[start..]), key)).or_default().push(path);
        }
    }
    let mut groups = BTreeMap::<_, FlatKeys>::new();
    for ((mut parent, prefix, key), mut paths) in keys.into_iter().filter(|(_, paths)| paths.len() == 1) {
        // `webCpuRequest` and `dbCpuRequest` are in different groups.
        parent.extend((!prefix.is_empty()).then_some(Segment::Key(prefix)));
        groups.entry(parent).or_default().insert(key, paths.remove(0));
    }
    groups
}

const WORDS: [&str; 4] = ["cpu", "mem", "req", "lim"];

fn named_key(path: &[Segment]) -> Option<ResourceKey> {
    let name = dotted(path).to_lowercase();
    match WORDS.map(|word| name.contains(word)) {
        [true, false, true, false] => Some(ResourceKey::RequestsCpu),
        [true, false, false, true] => Some(ResourceKey::LimitsCpu),
        [false, true, true, false] => Some(ResourceKey::RequestsMemory),
        [false, true, false, true] => Some(ResourceKey::LimitsMemory),
        _ => None,
    }
}

/// The part of a name before the words that say which value it holds.
fn prefix(path: &[Segment]) -> String {
    let name = dotted(path).to_lowercase();
    let end = WORDS.iter().filter_map(|word| name.find(word)).min().unwrap_or_default();
    name[..end].trim_end_matches(['_', '-', '.']).to_owned()
}

/// The quantities of the keys.
pub(super) fn read(values: &Value, keys: &FlatKeys) -> Resources {
    let mut resources = Resources::default();
    for (key, path) in keys {
        resources.set(*key, json::quantity(*key, json::get(values, path)));
    }
    resources
}
