//! Discovery of the Helm values keys behind a container's resources: each candidate key is set to a marker quantity, and
//! the render shows which marker reaches the container.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::target::Target;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::manifest::path::{Segment, Shape, dotted};
use crate::repository::discovery::select::{CandidateSource, Lookup};
use crate::repository::files::{Edits, Snapshot};
use crate::repository::json::{self, JsonPath, key, last_key};
use crate::repository::render::Output;
use crate::repository::render::build::{Build, HelmBuild};

/// The first marker, in millicores or MiB. No real chart has such a default.
const FIRST_MARKER: usize = 70_001;

/// The most renders for a chart that rejects some of the candidates.
const MAX_TRIALS: usize = 24;

/// A values path, and whether it holds a resources block or a single CPU or memory quantity.
type Candidate = (JsonPath, Shape);

/// The renders of a release with markers. They are the same for all of its workloads, and so are made once.
#[derive(Default)]
pub(crate) struct Probe {
    trials: Vec<Trial>,
}

/// A render that has succeeded with a marker in each of the candidates.
struct Trial {
    candidates: Vec<Candidate>,
    output: Arc<Output>,
}

/// A request or limit of a rendered object, and the values key that sets it.
pub(super) struct Link<'a> {
    pub values_path: JsonPath,
    pub object: &'a Value,
    pub path: JsonPath,
}

impl Probe {
    /// Probes the source as it was before any edit, since an edit changes no key.
    pub(crate) fn of(lookup: &Lookup<'_>, selected: &CandidateSource) -> Self {
        let unedited = Snapshot { edits: &Edits::new(), ..lookup.snapshot };
        match selected.pipeline.resolve(lookup.catalog, unedited).map(|resolved| resolved.leaf) {
            Ok(Build::Helm(helm)) => Self::run(&Lookup { snapshot: unedited, ..*lookup }, &helm),
            Ok(_) | Err(_) => Self::default(),
        }
    }

    /// A chart may reject a key, so a set of candidates that fails is tried again in two parts.
    fn run(lookup: &Lookup<'_>, helm: &HelmBuild) -> Self {
        let renderer = &lookup.catalog.renderer;
        let release = lookup.live.release.as_ref();
        let Ok(unpacked) = renderer.chart(lookup.snapshot, &helm.chart, release) else { return Self::default() };
        let render = |helm: HelmBuild| renderer.render(lookup.snapshot, &Build::Helm(helm), release);
        let workloads = workload_names(&render(helm.clone()));

        let values = renderer.effective_values(lookup.snapshot, helm, release);
        let mut declared = candidates_in_values(&values);
        declared.extend(unpacked.chart.references.iter().filter_map(|path| candidate_behind_reference(path)));
        declared.retain(|(path, shape)| *shape != Shape::Resources || is_map_or_absent(&values, path));
        let guessed = &conventional_candidates(&values, &workloads) - &declared;

        let mut trials = Vec::new();
        let mut pending = vec![declared.iter().chain(&guessed).cloned().collect::<Vec<_>>()];
        for attempt in 0..MAX_TRIALS {
            let Some(mut candidates) = pending.pop() else { break };
            let output = render(with_markers(helm, &values, &candidates));
            if !output.objects.is_empty() && workload_names(&output).is_superset(&workloads) {
                trials.push(Trial { candidates, output });
            } else if candidates.len() > 1 {
                let has_both = attempt == 0 && !declared.is_empty() && !guessed.is_empty();
                pending.push(candidates.split_off(if has_both { declared.len() } else { candidates.len() / 2 }));
                pending.push(candidates);
            }
        }
        Self { trials }
    }

    /// The values paths that set the `desired` keys of a container.
    pub(crate) fn keys(&self, lookup: &Lookup<'_>, target: &Target, desired: &Resources) -> BTreeSet<Candidate> {
        let mut keys = BTreeSet::new();
        for trial in &self.trials {
            let workload = lookup.workload_index(&trial.output.objects).map(|index| &trial.output.objects[index]);
            let rendered = workload.map(|workload| target.read(workload));
            keys.extend(desired.present().filter_map(|(key, _)| trial.candidate_behind(key, rendered?.get(key)?)));
        }
        keys
    }

    /// Every request and limit of a container that a candidate sets.
    pub(super) fn links(&self) -> Vec<Link<'_>> {
        let mut links = Vec::new();
        for trial in &self.trials {
            for object in &trial.output.objects {
                for (container_path, container) in json::containers(object) {
                    for (key, amount) in json::resources(&container["resources"]).present() {
                        let Some((mut values_path, shape)) = trial.candidate_behind(key, amount) else { continue };
                        if shape == Shape::Resources {
                            values_path.extend(json::key_path(key));
                        }
                        let path = [container_path.clone(), vec![json::key("resources")], json::key_path(key)].concat();
                        links.push(Link { values_path, object, path });
                    }
                }
            }
        }
        links
    }
}

impl Trial {
    /// The candidate whose marker is this amount.
    fn candidate_behind(&self, key: ResourceKey, amount: u64) -> Option<Candidate> {
        let index =
            (0..self.candidates.len()).find(|index| json::quantity(key, &marker(*index, key)) == Some(amount))?;
        let (path, shape) = self.candidates[index].clone();
        Some((path, if shape == Shape::Resources { shape } else { Shape::Quantity(key) }))
    }
}

fn workload_names(output: &Output) -> BTreeSet<String> {
    let workloads = output.objects.iter().filter(|object| json::containers(object).next().is_some());
    workloads.map(|workload| json::name(workload).to_owned()).collect()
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

/// By convention, `resources` is at the top level, beside an `image`, or in the entry that a workload is named after.
fn conventional_candidates(values: &Value, workloads: &BTreeSet<String>) -> BTreeSet<Candidate> {
    let mut candidates = BTreeSet::new();
    json::walk(values, &mut Vec::new(), &mut |path, value| {
        let name = value["name"].as_str().unwrap_or_else(|| last_key(path));
        let is_entry = value.is_object() && workloads.iter().any(|workload| workload.ends_with(&format!("-{name}")));
        if (path.is_empty() || is_entry || !value["image"].is_null()) && value["resources"].is_null() {
            candidates.insert(([path, &[key("resources")]].concat(), Shape::Resources));
        }
    });
    candidates
}
