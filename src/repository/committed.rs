//! Reads the requests and limits that a commit gives a workload, with the discovery of `commit`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::PlacementOptions;
use super::config::{CONFIG_FILE, ChartEntry, RepositoryConfig};
use super::discovery::catalog::Catalog;
pub(crate) use super::discovery::footprint::Footprint;
use super::discovery::pipeline::{Pipeline, narrow};
use super::discovery::select::{CandidateSource, Lookup};
use super::edit::target::Target;
use super::error::PlacementError;
use super::files::{Edits, Files, Snapshot};
use super::json::{self, JsonPath, string};
use super::live::LiveSource;
use super::render::Renderer;
use super::render::build::{Build, ChartSource};
use super::render::helm::effective_values;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::WorkloadRef;
use crate::manifest::path::{Segment, dotted};

/// The files of one commit. Its methods block while renderers run.
#[derive(Debug)]
pub(crate) struct Committed {
    catalog: Catalog,
    no_edits: Edits,
}

/// A live workload, and where the user has said that its source is.
#[derive(Clone)]
pub(crate) struct SourceQuery {
    pub workload: WorkloadRef,
    pub live: LiveSource,
    pub options: PlacementOptions,
}

/// What a commit gives a workload.
#[derive(Clone)]
pub(crate) struct Rendition {
    /// Those of all containers, including init containers.
    pub values: ContainerResources,
    /// Why the values were not found by a complete render.
    pub unverified: Option<String>,
    pipeline: Pipeline,
    content: Content,
}

#[derive(Clone)]
enum Content {
    /// The pod template.
    Rendered(Value),
    /// The values of a chart that cannot be rendered, and where they have the resources of each container.
    ChartValues { chart: ChartSource, values: Value, targets: BTreeMap<String, Target> },
}

impl SourceQuery {
    /// The requests and limits of the live template.
    pub(crate) fn live_values(&self) -> ContainerResources {
        container_values(&self.live.workload)
    }
}

fn container_values(workload: &Value) -> ContainerResources {
    let entry = |(_, container): (JsonPath, &Value)| {
        (string(&container["name"]).to_owned(), json::resources(&container["resources"]))
    };
    json::containers(workload).map(entry).collect()
}

impl Committed {
    /// `remotes`: the URLs of the git remotes.
    pub(crate) fn new(files: Files, renderer: Renderer, remotes: &[String]) -> Self {
        Self { catalog: Catalog::new(files, renderer, remotes), no_edits: Edits::new() }
    }

    fn snapshot(&self) -> Snapshot<'_> {
        Snapshot { files: &self.catalog.files, edits: &self.no_edits }
    }

    fn lookup<'a>(&'a self, query: &'a SourceQuery, desired: &'a ContainerResources) -> Lookup<'a> {
        let SourceQuery { workload, live, options } = query;
        Lookup { catalog: &self.catalog, snapshot: self.snapshot(), workload, live, desired, options }
    }

    /// The values file that `.kapr.yaml` names for the workload in its cluster.
    pub(crate) fn saved_options(&self, query: &SourceQuery) -> Result<PlacementOptions, PlacementError> {
        let text = self.snapshot().text(CONFIG_FILE).unwrap_or_default();
        let config = RepositoryConfig::read(&text).map_err(|error| PlacementError::uneditable(error, CONFIG_FILE))?;
        let Some(entry) = config.find_entry(&ChartEntry::key(&query.workload, &query.live)) else {
            return Ok(PlacementOptions::default());
        };
        // An entry without a cluster may be that of another environment.
        if entry.cluster.is_none() && super::is_environment_known(&query.live) {
            return Ok(PlacementOptions::default());
        }
        let values_file = Some(entry.values_file.clone());
        Ok(PlacementOptions { values_file, values_paths: entry.values_paths.clone(), ..PlacementOptions::default() })
    }

    /// The revisions of this repository that the workload's owner syncs; empty if no owner says.
    pub(crate) fn synced_revisions(&self, live: &LiveSource) -> BTreeSet<String> {
        let mut revisions = live.owners.iter().map(|owner| self.catalog.source_resolver.synced_revisions(owner));
        revisions.find(|found| !found.is_empty()).unwrap_or_default()
    }

    pub(crate) fn footprint(&self, query: &SourceQuery) -> Footprint {
        self.lookup(query, &query.live_values()).footprint()
    }

    /// `earlier` is the rendition of the commit that the cluster most resembles. The same source is then read again.
    pub(crate) fn read(&self, query: &SourceQuery, earlier: Option<&Rendition>) -> Result<Rendition, PlacementError> {
        self.catalog.renderer.trim_cache();
        let live_values = query.live_values();
        let lookup = self.lookup(query, &live_values);
        let selected = earlier.map_or_else(|| lookup.select(), |earlier| lookup.select_again(&earlier.pipeline))?;
        self.catalog.renderer.take_transient_failure();
        let leaf = narrow(&self.catalog, &selected.resolved.leaf, &lookup.definitions());
        let output = self.catalog.renderer.render(lookup.snapshot, &leaf, query.live.release.as_ref());
        let unverified = output.incomplete_reason.as_deref().or(selected.resolved.incomplete_reason());
        let unverified = unverified.map(str::to_owned);
        let unreadable = |reason| PlacementError::Unrenderable { workload: query.workload.clone(), reason };
        if let Some(reason) = self.catalog.renderer.take_transient_failure() {
            return Err(unreadable(reason));
        }
        // Approximations can only be compared with each other.
        if let Some(earlier) = earlier.filter(|earlier| earlier.unverified.is_some() != unverified.is_some()) {
            return Err(unreadable(unverified.or(earlier.unverified.clone()).unwrap_or_default()));
        }
        let pipeline = selected.pipeline.clone();
        match (&selected.rendered, &leaf) {
            (Some(workload), _) => {
                if let Some(reason) = invalid_quantity(workload) {
                    return Err(unreadable(reason));
                }
                let content = Content::Rendered(workload["spec"]["template"].clone());
                Ok(Rendition { values: container_values(workload), unverified, pipeline, content })
            }
            (None, Build::Helm(helm)) => {
                let values = effective_values(lookup.snapshot, helm, query.live.release.as_ref());
                let chart = UnrenderedChart { lookup, selected: &selected, chart: &helm.chart, values: &values };
                let targets = chart.targets(earlier).map_err(|problem| {
                    unreadable(format!("{}, and {problem}", unverified.as_deref().unwrap_or_default()))
                })?;
                let mut read = live_values.clone();
                for (name, target) in &targets {
                    read.insert(name.clone(), live_values[name].overlaid(&target.read(&values)));
                }
                let content = Content::ChartValues { chart: helm.chart.clone(), values, targets };
                Ok(Rendition { values: read, unverified, pipeline, content })
            }
            (None, _) => Err(unreadable(unverified.unwrap_or_default())),
        }
    }
}

/// Names a request or limit that is no quantity, such as a variable that only the cluster defines.
fn invalid_quantity(workload: &Value) -> Option<String> {
    json::containers(workload).find_map(|(_, container)| {
        let is_invalid = |key: &ResourceKey| {
            let value = json::get(&container["resources"], &json::key_path(*key));
            !value.is_null() && json::quantity(*key, value).is_none()
        };
        let key = ResourceKey::ALL.into_iter().find(is_invalid)?;
        Some(format!("{key} of container {} is not a quantity", string(&container["name"])))
    })
}

/// A chart of which only the values are known. They show a change only where it is clear whose resources they set.
struct UnrenderedChart<'a> {
    lookup: Lookup<'a>,
    selected: &'a CandidateSource,
    chart: &'a ChartSource,
    values: &'a Value,
}

impl UnrenderedChart<'_> {
    /// The error says what cannot be told from the values.
    fn targets(&self, earlier: Option<&Rendition>) -> Result<BTreeMap<String, Target>, String> {
        let names = self.lookup.desired.keys();
        let Some(Content::ChartValues { chart, values: before, targets }) = earlier.map(|earlier| &earlier.content)
        else {
            return Ok(names.filter_map(|name| Some((name.clone(), self.find(name, self.lookup.desired)?))).collect());
        };
        if chart != self.chart {
            return Err("another version of the chart may have other defaults".to_owned());
        }
        let mut changed = json::differences(before, self.values);
        changed.retain(|path| is_about_resources(path));
        let mut targets = targets.clone();
        for name in names.filter(|name| !targets.contains_key(*name)).collect::<Vec<_>>() {
            targets.extend(changed.iter().find_map(|path| self.new_block(name, path)).map(|new| (name.clone(), new)));
        }
        for path in &changed {
            let is_own = targets.values().any(|target| target.key_at(path).is_some());
            if is_own && json::get(self.values, path).is_null() {
                return Err(format!("the chart's default for {} is unknown", dotted(path)));
            }
            if !is_own && targets.len() < self.lookup.desired.len() {
                return Err(format!("{} may belong to any container", dotted(path)));
            }
        }
        Ok(targets)
    }

    fn find(&self, container: &str, desired: &ContainerResources) -> Option<Target> {
        Target::find(&Lookup { desired, ..self.lookup }, self.selected, self.values, container, None).ok()
    }

    /// The block around a changed quantity, if `commit` would choose it for the workload's only container.
    fn new_block(&self, container: &str, quantity: &[Segment]) -> Option<Target> {
        if self.lookup.desired.len() != 1 {
            return None;
        }
        let block = json::get(self.values, quantity.get(..quantity.len().checked_sub(2)?)?);
        let target = self.find(container, &[(container.to_owned(), json::resources(block))].into())?;
        target.key_at(quantity).is_some().then_some(target)
    }
}

fn is_about_resources(path: &[Segment]) -> bool {
    let path = dotted(path).to_lowercase();
    ["cpu", "memory", "resources"].iter().any(|word| path.contains(word))
}

impl Rendition {
    /// The fields that differ besides the containers' CPU and memory. A change of any of them replaces the pods.
    pub(crate) fn other_changes(&self, other: &Self) -> Vec<String> {
        let changed = match (&self.content, &other.content) {
            (Content::Rendered(one), Content::Rendered(other)) => {
                let mut changed = json::differences(one, other);
                changed.retain(|path| !is_container_quantity(path));
                changed
            }
            (Content::ChartValues { values: one, .. }, Content::ChartValues { values: other, .. }) => {
                let mut changed = json::differences(one, other);
                changed.retain(|path| !is_about_resources(path));
                changed
            }
            _ => BTreeSet::new(),
        };
        changed.iter().map(|path| dotted(path)).collect()
    }
}

/// Whether a path of a pod template is like `spec.containers[0].resources.requests.cpu`.
fn is_container_quantity(path: &[Segment]) -> bool {
    let [_, _, Segment::Index(_), resources, quantity @ ..] = path else { return false };
    *resources == json::key("resources") && ResourceKey::ALL.into_iter().any(|key| json::key_path(key) == quantity)
}
