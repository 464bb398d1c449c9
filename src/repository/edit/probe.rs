//! Discovery of the Helm values keys behind a container's resources: each candidate key is set to a marker quantity, and
//! the render shows which marker reaches the container.
//!
//! The first candidates are the keys in the values, and those that templates read from `.Values`. If that leaves a
//! container without a key of its own, the other keys of the templates are tried in the entry of its workload.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::entries::{Entries, KeyGroup};
use super::target::Target;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::manifest::path::{Segment, Shape, dotted};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath, key, last_key, string};
use crate::repository::render::Output;
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::render::template_keys::TemplateKeys;

/// The first marker, in millicores or MiB. No real chart has such a default.
const FIRST_MARKER: usize = 70_001;

/// The most renders for a chart that rejects some of the candidates.
const MAX_TRIALS: usize = 24;

/// The same for the keys in entries.
const MAX_ENTRY_TRIALS: usize = 10;

/// A values path, and whether it holds a resources block or a single CPU or memory quantity.
pub(super) type Candidate = (JsonPath, Shape);

/// The renders of a release with markers. They are the same for all of its workloads, and so are made once.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    unmarked: Arc<Output>,
    trials: Vec<Trial>,
    /// The candidates of `trials` that set a single container, from the entry of its workload.
    own: BTreeSet<JsonPath>,
    /// The keys in entries that take effect, together with those of `trials`, so that the chart chooses among them.
    with_entries: Option<Trial>,
    /// The builds whose renders are incomplete.
    failures: Vec<Build>,
}

/// Renders one release with markers.
struct Prober<'a> {
    subject: Subject<'a>,
    helm: &'a HelmBuild,
    values: &'a Value,
    probe: Probe,
}

/// Identifies a container across renders.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ContainerId<'a> {
    kind: &'a str,
    namespace: Option<&'a str>,
    workload: &'a str,
    name: &'a str,
}

struct Container<'a> {
    workload: &'a Value,
    /// The path of its resources.
    block: JsonPath,
}

/// A marker that has reached a container.
struct Hit<'a> {
    container: ContainerId<'a>,
    key: ResourceKey,
    candidate: &'a Candidate,
}

/// A render that has succeeded with a marker in each of the candidates.
#[derive(Debug)]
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
    pub(crate) fn of(scope: Scope<'_>) -> Arc<Self> {
        let Scope { subject, snapshot, source } = scope;
        let renderer = &subject.catalog.renderer;
        let release = subject.live.release.as_ref();
        let unedited = Snapshot::unedited(snapshot.files);
        let Ok(resolved) = source.pipeline.resolve(subject.catalog, unedited) else {
            return Arc::default();
        };
        let Build::Helm(helm) = &resolved.leaf else { return Arc::default() };
        let Ok(unpacked) = renderer.chart(unedited, &helm.chart, release) else { return Arc::default() };

        let probe = unpacked.chart.probes.get_or_compute(renderer.key(unedited, &resolved.leaf, release), || {
            let values = &renderer.effective_values(unedited, helm, release);
            let mut prober = Prober { subject, helm, values, probe: Self::default() };
            prober.probe.unmarked = prober.render(helm.clone());
            prober.try_values(&unpacked.chart.references);
            prober.probe.with_entries = prober.try_entries(&unpacked.chart.template_keys);
            Arc::new(prober.probe)
        });

        // These are cached. Asking for them tells each search of a transient failure, which may have hidden a key.
        for build in &probe.failures {
            renderer.render(unedited, build, release);
        }
        probe
    }

    /// The values paths that set the `desired` keys of a container.
    pub(crate) fn keys(&self, subject: Subject<'_>, target: &Target, desired: &Resources) -> BTreeSet<Candidate> {
        let mut keys = BTreeSet::new();
        for (key, _) in desired.present() {
            let first = self.trials.iter().filter_map(|trial| trial.key_of(subject, target, key)).collect::<Vec<_>>();
            let has_own = first.iter().any(|(path, _)| self.own.contains(path));
            let in_entry = self.with_entries.as_ref().and_then(|trial| trial.key_of(subject, target, key));
            keys.extend(in_entry.filter(|_| !has_own).map_or(first, |candidate| vec![candidate]));
        }
        keys
    }

    /// Every request and limit of a container that a candidate sets.
    pub(super) fn links(&self) -> Vec<Link<'_>> {
        let mut hits = self.first_hits();
        if let Some(trial) = &self.with_entries {
            hits.retain(|hit| self.own.contains(&hit.candidate.0));
            let settled = hits.iter().map(|hit| (hit.container, hit.key)).collect::<BTreeSet<_>>();
            hits.extend(
                trial.hits(&self.unmarked).into_iter().filter(|hit| !settled.contains(&(hit.container, hit.key))),
            );
        }

        let containers = containers(&self.unmarked);
        let mut links = Vec::new();
        for Hit { container, key, candidate } in hits {
            let (mut values_path, shape) = candidate.clone();
            if shape == Shape::Resources {
                values_path.extend(json::key_path(key));
            }
            let container = &containers[&container];
            let path = [container.block.clone(), json::key_path(key)].concat();
            links.push(Link { values_path, object: container.workload, path });
        }
        links
    }

    fn first_hits(&self) -> Vec<Hit<'_>> {
        self.trials.iter().flat_map(|trial| trial.hits(&self.unmarked)).collect()
    }

    fn own_candidates(&self, entries: &Entries<'_>) -> BTreeSet<JsonPath> {
        let mut readers = BTreeMap::<_, BTreeSet<_>>::new();
        for hit in self.first_hits() {
            readers.entry(&hit.candidate.0).or_default().insert(hit.container);
        }

        readers.retain(|path, readers| {
            let mut own_entries = readers.iter().flat_map(|reader| entries.of_workload(reader.workload));
            readers.len() == 1 && own_entries.any(|entry| path.starts_with(entry))
        });
        readers.into_keys().cloned().collect()
    }

    /// The workloads with a request or limit that has no key of its own.
    fn unsettled_workloads(&self) -> Vec<&Value> {
        let own_hits = self.first_hits().into_iter().filter(|hit| self.own.contains(&hit.candidate.0));
        let settled = own_hits.map(|hit| (hit.container, hit.key)).collect::<BTreeSet<_>>();

        let mut containers = containers(&self.unmarked);
        containers.retain(|id, _| ResourceKey::ALL.into_iter().any(|key| !settled.contains(&(*id, key))));
        containers.into_values().map(|container| container.workload).collect()
    }
}

impl Prober<'_> {
    fn render(&mut self, helm: HelmBuild) -> Arc<Output> {
        let build = Build::Helm(helm);
        let output = self.subject.render(Snapshot::unedited(&self.subject.catalog.files), &build);
        self.probe.failures.extend(output.incomplete_reason.is_some().then_some(build));
        output
    }

    /// `None` if the markers break the render, or remove a workload from it.
    fn trial(&mut self, candidates: Vec<Candidate>) -> Option<Trial> {
        let output = self.render(with_markers(self.helm, self.values, &candidates));
        let has_all = workload_names(&output).is_superset(&workload_names(&self.probe.unmarked));
        (has_all && !output.objects.is_empty()).then_some(Trial { candidates, output })
    }

    /// A chart may reject a key, so a set of candidates that fails is tried again in two parts.
    fn try_values(&mut self, references: &BTreeSet<JsonPath>) {
        let mut declared = candidates_in_values(self.values);
        declared.extend(references.iter().filter_map(|path| candidate_behind_reference(path)));
        declared.retain(|(path, shape)| *shape != Shape::Resources || is_map_or_absent(self.values, path));
        let guessed = &conventional_candidates(self.values, &workload_names(&self.probe.unmarked)) - &declared;

        let mut pending = vec![declared.iter().chain(&guessed).cloned().collect::<Vec<_>>()];
        for attempt in 0..MAX_TRIALS {
            let Some(mut candidates) = pending.pop() else { break };
            if let Some(trial) = self.trial(candidates.clone()) {
                self.probe.trials.push(trial);
            } else if candidates.len() > 1 {
                let has_both = attempt == 0 && !declared.is_empty() && !guessed.is_empty();
                pending.push(candidates.split_off(if has_both { declared.len() } else { candidates.len() / 2 }));
                pending.push(candidates);
            }
        }
    }

    /// Adds the keys in entries to the candidates that take effect. `None` if that finds no further key.
    fn try_entries(&mut self, keys: &TemplateKeys) -> Option<Trial> {
        let entries = Entries::of(self.values);
        self.probe.own = self.probe.own_candidates(&entries);

        let tried = self.probe.trials.iter().flat_map(|trial| &trial.candidates).collect::<BTreeSet<_>>();
        let mut groups = entries.key_groups(&self.probe.unsettled_workloads(), keys);
        groups.retain_mut(|group| {
            group.candidates.retain(|candidate| !tried.contains(candidate));
            !group.candidates.is_empty()
        });

        let mut known = candidates_of(&self.probe.first_hits());
        let mut best = None;
        let mut pending = vec![groups];
        for _ in 0..MAX_ENTRY_TRIALS {
            let Some(mut groups) = pending.pop().filter(|groups| !groups.is_empty()) else { break };
            if let Some(trial) = self.entry_trial(&known, &groups) {
                let effective = candidates_of(&trial.hits(&self.probe.unmarked));
                if !effective.is_subset(&known) {
                    known.extend(effective);
                    best = Some(trial);
                }
            } else if groups.len() > 1 {
                let first_intrusive = groups.iter().position(|group| group.is_intrusive).filter(|at| *at > 0);
                pending.push(groups.split_off(first_intrusive.unwrap_or(groups.len() / 2)));
                pending.push(groups);
            }
        }
        best
    }

    /// A marker may switch a part of the chart on or off. So new keys count only if they take effect without the idle
    /// markers too, and leave the release with the same containers.
    fn entry_trial(&mut self, known: &BTreeSet<Candidate>, groups: &[KeyGroup]) -> Option<Trial> {
        let all = groups.iter().flat_map(|group| &group.candidates).chain(known).collect::<BTreeSet<_>>();
        let broad = self.trial(all.into_iter().cloned().collect())?;
        let effective = candidates_of(&broad.hits(&self.probe.unmarked));
        if effective.is_subset(known) {
            // An intrusive marker may have hidden one of the other keys.
            let is_mixed = groups.iter().any(|group| group.is_intrusive != groups[0].is_intrusive);
            return (!is_mixed || broad.has_containers_of(&self.probe.unmarked)).then_some(broad);
        }

        let narrow = self.trial(effective.union(known).cloned().collect())?;
        let has_same_containers = narrow.has_containers_of(&self.probe.unmarked);
        let has_same_keys = candidates_of(&narrow.hits(&self.probe.unmarked)).is_superset(&effective);
        (has_same_containers && has_same_keys).then_some(narrow)
    }
}

impl Trial {
    fn has_containers_of(&self, unmarked: &Output) -> bool {
        containers(&self.output).into_keys().eq(containers(unmarked).into_keys())
    }

    /// The candidate whose marker is this amount.
    fn candidate_behind(&self, key: ResourceKey, amount: u64) -> Option<&Candidate> {
        let first = json::quantity(key, &marker(0, key))?;
        let step = json::quantity(key, &marker(1, key))? - first;
        let index = amount.checked_sub(first)? / step;
        self.candidates.get(usize::try_from(index).ok()?).filter(|_| first + index * step == amount)
    }

    /// The candidate that sets one request or limit of the subject's workload.
    fn key_of(&self, subject: Subject<'_>, target: &Target, key: ResourceKey) -> Option<Candidate> {
        let workload = &self.output.objects[subject.workload_index(&self.output.objects)?];
        let (path, shape) = self.candidate_behind(key, target.read(workload).get(key)?)?.clone();
        Some((path, if shape == Shape::Resources { shape } else { Shape::Quantity(key) }))
    }

    /// Leaves out the containers that exist only because of a marker.
    fn hits(&self, unmarked: &Output) -> Vec<Hit<'_>> {
        let real = containers(unmarked);
        let mut hits = Vec::new();
        for (container, Container { workload, block }) in containers(&self.output) {
            if !real.contains_key(&container) {
                continue;
            }
            for (key, amount) in json::resources(json::get(workload, &block)).present() {
                hits.extend(self.candidate_behind(key, amount).map(|candidate| Hit { container, key, candidate }));
            }
        }
        hits
    }
}

fn candidates_of(hits: &[Hit<'_>]) -> BTreeSet<Candidate> {
    hits.iter().map(|hit| hit.candidate.clone()).collect()
}

fn containers(output: &Output) -> BTreeMap<ContainerId<'_>, Container<'_>> {
    let mut containers = BTreeMap::new();
    for workload in &output.objects {
        for (path, container) in json::containers(workload) {
            let id = ContainerId {
                kind: string(&workload["kind"]),
                namespace: json::written_namespace(workload),
                workload: json::name(workload),
                name: string(&container["name"]),
            };
            containers.insert(id, Container { workload, block: [path, vec![key("resources")]].concat() });
        }
    }
    containers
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
    // Helm replaces lists instead of merging them, so a marker in one item needs a copy of the whole list.
    let lists = candidates.iter().filter_map(|(path, _)| {
        path.iter().position(|segment| matches!(segment, Segment::Index(_))).map(|at| &path[..at])
    });
    for list in lists.collect::<BTreeSet<_>>() {
        json::set(&mut helm.values, list, json::get(values, list).clone());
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

pub(super) fn is_map_or_absent(values: &Value, path: &[Segment]) -> bool {
    let is_traversable =
        |depth| matches!(json::get(values, &path[..depth]), Value::Object(_) | Value::Array(_) | Value::Null);
    (0..path.len()).all(is_traversable) && matches!(json::get(values, path), Value::Object(_) | Value::Null)
}

fn is_block_name(key: &str) -> bool {
    key.to_lowercase().ends_with("resources")
}

/// The resource that a key such as `cpuRequests` is named after, represented by its request key.
pub(super) fn named_resource(path: &[Segment]) -> Option<ResourceKey> {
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
pub(super) fn candidate_behind_reference(path: &[Segment]) -> Option<Candidate> {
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
