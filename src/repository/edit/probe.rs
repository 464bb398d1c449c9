//! Discovery of the Helm values keys behind a container's resources: each candidate key is set to a marker quantity, and
//! the render shows which marker reaches the container.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::core::model::resources::{ResourceKey, Resources};
use crate::manifest::path::{Segment, Shape, dotted};
use crate::repository::discovery::select::Lookup;
use crate::repository::json::{self, JsonPath, key, last_key};
use crate::repository::render::build::{Build, HelmBuild};

/// The first marker, in millicores or MiB. No real chart has such a default.
const FIRST_MARKER: usize = 70_001;

/// The most candidates that are rendered one by one if a chart rejects them together.
const MAX_SINGLE_PROBES: usize = 12;

/// A values path, and whether it holds a resources block or a single CPU or memory quantity.
type Candidate = (JsonPath, Shape);

/// The values paths that set the `desired` keys of a container. A chart may reject unknown keys, so this tries all
/// candidates, then only those that the chart declares, then those one by one.
pub(crate) fn probe(lookup: &Lookup<'_>, helm: &HelmBuild, container: &str, desired: &Resources) -> Vec<Candidate> {
    let release = lookup.live.release.as_ref();
    let renderer = &lookup.catalog.renderer;
    let Ok(unpacked) = renderer.chart(lookup.snapshot, &helm.chart, release) else { return Vec::new() };
    let values = renderer.effective_values(lookup.snapshot, helm, release);
    let mut declared = candidates_in_values(&values);
    declared.extend(unpacked.chart.references.iter().filter_map(|path| candidate_behind_reference(path)));
    declared.retain(|(path, shape)| *shape != Shape::Resources || is_map_or_absent(&values, path));
    let with_conventional = declared
        .iter()
        .cloned()
        .chain(conventional_candidates(&values, &lookup.workload.name))
        .collect::<BTreeSet<_>>();
    let singles = declared.iter().take(MAX_SINGLE_PROBES).map(|candidate| BTreeSet::from([candidate.clone()]));
    let mut attempts = [with_conventional, declared.clone()].into_iter().chain(singles);
    let consumed = attempts.find_map(|candidates| {
        let candidates = candidates.into_iter().collect::<Vec<_>>();
        let build = Build::Helm(with_markers(helm, &values, &candidates));
        let output = lookup.catalog.renderer.render(lookup.snapshot, &build, release);
        let rendered = json::container_resources(&output.objects[lookup.workload_index(&output.objects)?], container)?;
        let candidate_behind = |key: ResourceKey| {
            let index =
                (0..candidates.len()).find(|index| json::quantity(key, &marker(*index, key)) == rendered.get(key))?;
            let (path, shape) = candidates[index].clone();
            Some((path, if shape == Shape::Resources { shape } else { Shape::Quantity(key) }))
        };
        let consumed = desired.present().filter_map(|(key, _)| candidate_behind(key)).collect::<BTreeSet<_>>();
        // `Some` ends the search. If several candidates put no marker in the container, a subset will not either.
        (!consumed.is_empty() || candidates.len() > 1).then_some(consumed)
    });
    consumed.unwrap_or_default().into_iter().collect()
}

fn marker(index: usize, key: ResourceKey) -> Value {
    json!(format!("{}{}", FIRST_MARKER + index, if key.is_cpu() { "m" } else { "Mi" }))
}

fn with_markers(helm: &HelmBuild, values: &Value, candidates: &[Candidate]) -> HelmBuild {
    let mut helm =
        HelmBuild { values: helm.inline_values(), parameters: BTreeMap::new(), skips_schema: true, ..helm.clone() };
    for (path, _) in candidates {
        // Helm replaces lists instead of merging them, so a marker in one item needs a copy of the whole list.
        if let Some(list) = path.iter().position(|segment| matches!(segment, Segment::Index(_))).map(|at| &path[..at]) {
            json::set(&mut helm.values, list, json::get(values, list).clone());
        }
    }
    for (index, (path, shape)) in candidates.iter().enumerate() {
        if let Shape::Quantity(key) = shape {
            json::set(&mut helm.values, path, marker(index, *key));
            continue;
        }
        for key in ResourceKey::ALL {
            json::set(&mut helm.values, &[path.clone(), json::key_path(key)].concat(), marker(index, key));
        }
    }
    helm
}

/// Whether a value is a resources block.
pub(crate) fn is_block(value: &Value) -> bool {
    value["requests"].is_object() || value["limits"].is_object()
}

fn is_map_or_absent(values: &Value, path: &[Segment]) -> bool {
    let is_traversable =
        |depth| matches!(json::get(values, &path[..depth]), Value::Object(_) | Value::Array(_) | Value::Null);
    (0..path.len()).all(is_traversable) && matches!(json::get(values, path), Value::Object(_) | Value::Null)
}

fn is_block_name(key: &str) -> bool {
    key.to_lowercase().ends_with("resources")
}

/// The resource that a key such as `cpuRequests` is named after, represented by its request key.
fn named_resource(path: &[Segment]) -> Option<ResourceKey> {
    let name = dotted(&path[path.len().saturating_sub(2)..]).to_lowercase();
    [("cpu", ResourceKey::RequestsCpu), ("mem", ResourceKey::RequestsMemory)]
        .into_iter()
        .find(|(token, _)| name.contains(token))
        .map(|(_, key)| key)
}

fn mentions_request_or_limit(path: &[Segment]) -> bool {
    let name = dotted(path).to_lowercase();
    ["request", "limit", "resource"].iter().any(|token| name.contains(token))
}

fn candidates_in_values(values: &Value) -> BTreeSet<Candidate> {
    let mut candidates = BTreeSet::new();
    json::walk(values, &mut Vec::new(), &mut |path, value| {
        let is_in_block = path.len() > 2 && ["requests", "limits"].contains(&last_key(&path[..path.len() - 1]));
        if !path.is_empty() && (is_block(value) || is_block_name(last_key(path))) {
            candidates.insert((path.to_vec(), Shape::Resources));
        } else if let Some(key) = named_resource(path).filter(|_| !is_in_block) {
            let is_quantity = json::quantity(key, value).is_some();
            let is_unset = value.is_null() || value == "";
            // A bare number may be anything, such as a target utilization, so it needs more evidence than a string.
            let is_quantity_string = is_quantity && value.is_string();
            if is_quantity_string || mentions_request_or_limit(path) && (is_quantity || is_unset) {
                candidates.insert((path.to_vec(), Shape::Quantity(key)));
            }
        }
    });
    candidates
}

/// For a key that a template reads, which need not have a default.
fn candidate_behind_reference(path: &[Segment]) -> Option<Candidate> {
    let is_section = |depth: &usize| ["requests", "limits"].contains(&last_key(&path[..=*depth]));
    if let Some(depth) = (1..path.len()).find(is_section) {
        Some((path[..depth].to_vec(), Shape::Resources))
    } else if is_block_name(last_key(path)) {
        Some((path.to_vec(), Shape::Resources))
    } else if mentions_request_or_limit(path) {
        Some((path.to_vec(), Shape::Quantity(named_resource(path)?)))
    } else {
        None
    }
}

/// By convention, `resources` is at the top level, beside an `image`, or in the entry that the workload is named after.
fn conventional_candidates(values: &Value, workload: &str) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    json::walk(values, &mut Vec::new(), &mut |path, value| {
        let name = value["name"].as_str().unwrap_or_else(|| last_key(path));
        let is_entry = value.is_object() && workload.ends_with(&format!("-{name}"));
        if (path.is_empty() || is_entry || !value["image"].is_null()) && value["resources"].is_null() {
            candidates.push(([path, &[key("resources")]].concat(), Shape::Resources));
        }
    });
    candidates
}
