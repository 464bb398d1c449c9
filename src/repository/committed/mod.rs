//! Reads the requests and limits that a commit gives a workload.
//!
//! A diff does not show which values take effect, because another layer may override the changed line. This module
//! finds the workload's source in the same way as `commit`, and renders it from the files of one commit. If a complete
//! render is impossible, the result is marked as not verified. If the values would be a guess, the source is
//! unreadable, so that an unknown change is not taken for no change.
//!
//! For example, a remote chart cannot be rendered with `--offline`, so kapr reads the Helm values instead. They show
//! that a branch lowers a request from 100m to 50m. If the branch removes the request, the source is unreadable,
//! because the chart's default is unknown.

mod applied;
mod autoscalers;
mod chart_values;
mod delivery;
mod doubts;
pub(crate) mod environments;
mod identity;
pub(crate) mod lineage;
pub(crate) mod objects;
mod only_candidate;
mod removal;
mod resource_changes;
pub(crate) mod settings;
mod template;
pub(super) mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use self::chart_values::{UnrenderedChart, is_about_resources};
pub(crate) use self::delivery::Delivery;
pub(crate) use self::doubts::Before;
use super::discovery::catalog::Catalog;
use super::discovery::owner::application_sources;
use super::discovery::pipeline::{Pipeline, narrow};
use super::edit::target::Target;
use super::error::PlacementError;
use super::files::{Edits, Files, Snapshot, is_gotmpl};
pub(crate) use super::identify::footprint::Footprint;
use super::identify::footprint::{declared_owners, footprint, ownerless_candidates};
use super::identify::unknown::Candidate;
use super::identify::{Scope, Sought};
use super::json::{self, JsonPath, string};
use super::live::{LiveSource, OwnerKind};
use super::render::build::Build;
use super::render::helm::user_values;
use super::render::{Output, Renderer};
use super::saved::named_source;
use super::{Answer, NamedBy, PlacementOptions, SourceQuestion, followers};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::resource_change::ResourceChange;
use crate::core::preflight::branch::values::OtherChange;
use crate::manifest::path::{Segment, dotted, is_well_formed};
use crate::repository::discovery::subject::Subject;
use crate::repository::identify::{Source, follow, identify, select_among};

/// The files of one commit. Its methods block while renderers run.
#[derive(Debug)]
pub(crate) struct CommitFiles {
    catalog: Catalog,
}

/// A live workload, and where the user has said that its source is.
#[derive(Clone)]
pub(crate) struct SourceQuery {
    pub workload: WorkloadRef,
    pub live: LiveSource,
    pub options: PlacementOptions,
}

/// What a workload's owner syncs; empty if no owner says.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Synced {
    /// Only those of this repository.
    pub revisions: BTreeSet<String>,
    /// They may contain credentials.
    pub urls: BTreeSet<String>,
}

/// What a commit gives a workload.
#[derive(Clone)]
pub(crate) struct Rendition {
    /// Those of all containers, including init containers.
    pub values: ContainerResources,
    /// The HPAs and `ScaledObject`s that scale it.
    pub autoscalers: Vec<Value>,
    /// Why the values were not found by a complete render.
    incomplete_reason: Option<String>,
    source: Arc<Source>,
    leaf: Build,
    output: Arc<Output>,
    /// The pipelines that were candidates, for a workload without an owner.
    candidates: Vec<Pipeline>,
    /// The Helm values that the commit's files set.
    supplied: Value,
    /// The files with Helm values that are not valid YAML.
    malformed: BTreeSet<String>,
    content: Content,
}

#[derive(Clone)]
enum Content {
    /// The workload.
    Rendered(Value),
    /// The values of a chart that cannot be rendered, and where they have the resources of each container.
    ChartValues { values: Value, targets: BTreeMap<String, Target> },
}

impl SourceQuery {
    /// The same workload, with this candidate as its source.
    pub(crate) fn assuming(&self, candidate: Pipeline) -> Self {
        let options = PlacementOptions { naming: self.options.naming.assuming(candidate), ..self.options.clone() };
        Self { options, ..self.clone() }
    }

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

impl CommitFiles {
    /// `remotes`: the URLs of the git remotes.
    pub(crate) fn new(files: Files, renderer: Renderer, remotes: &[String]) -> Self {
        Self { catalog: Catalog::new(files, renderer, remotes) }
    }

    fn snapshot(&self) -> Snapshot<'_> {
        Snapshot::unedited(&self.catalog.files)
    }

    const fn subject<'a>(&'a self, query: &'a SourceQuery) -> Subject<'a> {
        Subject { catalog: &self.catalog, workload: &query.workload, live: &query.live }
    }

    fn sought<'a>(&'a self, query: &'a SourceQuery, desired: &'a ContainerResources) -> Sought<'a> {
        Sought { subject: self.subject(query), desired, accepts_twins: query.options.allow_shared }
    }

    fn identify(&self, query: &SourceQuery) -> Result<Source, PlacementError> {
        identify(self.sought(query, &query.live_values()), self.snapshot(), &query.options.naming)
    }

    /// The source that flags or `.kapr.yaml` name for the workload in its cluster.
    pub(crate) fn named_options(&self, query: &SourceQuery) -> Result<PlacementOptions, PlacementError> {
        let naming = named_source(self.subject(query), self.snapshot(), &query.options.naming)?;
        let allow_shared = query.options.allow_shared && naming.named_by == Some(NamedBy::Flags);
        Ok(PlacementOptions { naming, allow_shared, ..PlacementOptions::default() })
    }

    /// An owner in another cluster is known only from its declaration.
    pub(crate) fn synced(&self, query: &SourceQuery) -> Synced {
        let revisions = |owner: &Value| self.catalog.source_resolver.synced_revisions(owner);
        let owners = match query.live.owners.iter().find(|owner| !revisions(owner).is_empty()) {
            Some(live) => vec![live.clone()],
            None => declared_owners(self.subject(query), self.snapshot()),
        };
        let urls = owners.iter().flat_map(application_sources).filter_map(|source| source["repoURL"].as_str());
        Synced { revisions: owners.iter().flat_map(revisions).collect(), urls: urls.map(str::to_owned).collect() }
    }

    pub(crate) fn footprint(&self, query: &SourceQuery) -> Footprint {
        footprint(self.sought(query, &query.live_values()), self.snapshot(), &query.options.naming)
    }

    /// `earlier` is the rendition of the commit that the cluster most resembles. The same source is then read again.
    pub(crate) fn read(&self, query: &SourceQuery, earlier: Option<&Rendition>) -> Result<Rendition, PlacementError> {
        self.catalog.renderer.trim_cache();
        let live_values = &query.live_values();
        let snapshot = self.snapshot();
        let Some(earlier) = earlier else {
            return self.render(self.sought(query, live_values), snapshot, self.identify(query)?, None);
        };

        let query = &self.without_earlier_files(query, earlier);
        let sought = self.sought(query, live_values);
        let rendition = self.render(sought, snapshot, follow(sought, snapshot, &earlier.source)?, Some(earlier))?;
        let workload = query.workload.clone();
        if let Some(file) = rendition.malformed.difference(&earlier.malformed).next() {
            return Err(PlacementError::Unrenderable { workload, reason: format!("{file} is not valid YAML") });
        }
        // Without an owner, nothing says whether a new overlay takes the place of the old source.
        let is_new =
            |pipeline: &&Pipeline| !earlier.candidates.contains(pipeline) && **pipeline != rendition.source.pipeline;
        for pipeline in rendition.candidates.iter().filter(is_new) {
            let rendered = select_among(sought, snapshot, &earlier.source.naming, vec![pipeline.clone()])
                .ok()
                .and_then(|other| other.rendered);
            if rendered.is_some_and(|other| container_values(&other) != rendition.values) {
                let both = [&rendition.source.pipeline, pipeline].map(|one| {
                    Candidate::uncompared(one.clone(), Some(Answer::of_path(snapshot.files, &one.root.label())))
                });
                return Err(SourceQuestion::new(sought.subject, both.into()).into());
            }
        }
        Ok(rendition)
    }

    /// Fails if the workload's source could not be read after a commit of these edits.
    pub(crate) fn check_readable(&self, query: &SourceQuery, edits: &Edits) -> Result<(), PlacementError> {
        let earlier = match self.read(query, None) {
            Err(PlacementError::Absent { .. }) => return Ok(()),
            earlier => earlier?,
        };

        let query = &self.without_earlier_files(query, &earlier);
        let live_values = query.live_values();
        let sought = self.sought(query, &live_values);
        let snapshot = Snapshot { edits, ..self.snapshot() };
        self.render(sought, snapshot, follow(sought, snapshot, &earlier.source)?, Some(&earlier)).map(drop)
    }

    /// Reads the source that this Application or Flux Kustomization syncs, whatever the commit itself declares.
    pub(crate) fn read_as(
        &self,
        query: &SourceQuery,
        owner: &Value,
        earlier: Option<&Rendition>,
    ) -> Result<Rendition, PlacementError> {
        let query = &earlier.map_or_else(|| query.clone(), |earlier| self.without_earlier_files(query, earlier));
        let live_values = query.live_values();
        let sought = self.sought(query, &live_values);
        let naming = earlier.map_or(&query.options.naming, |earlier| &earlier.source.naming);

        let pipeline = |build| match query.live.owner() {
            Some(release) if release.kind == OwnerKind::HelmRelease => Pipeline::of(build).then(release, 0),
            _ => Pipeline::of(build),
        };
        let builds = self.catalog.source_resolver.builds(&self.catalog.files, owner, &[]);
        let pipelines = builds.into_iter().flatten().map(pipeline).collect();
        self.render(sought, self.snapshot(), select_among(sought, self.snapshot(), naming, pipelines)?, earlier)
    }

    /// Whether a request or limit was taken from a default, although the live owner takes variables from the cluster.
    fn has_uncertain_default(&self, live: &LiveSource, selected: &Source) -> bool {
        let reads_cluster = |owner: &Value| !json::items(&owner["spec"]["postBuild"]["substituteFrom"]).is_empty();
        let has_default = |file: &String| {
            let text = self.catalog.files.text(file).unwrap_or_default();
            text.lines().any(|line| {
                line.contains("${") && (line.contains('=') || line.contains(":-")) && settings::mentions_resources(line)
            })
        };
        let uses_default = |build: &Build| {
            matches!(build, Build::Manifests(own) if own.uses_defaults)
                && self.catalog.inputs(build).files.iter().any(has_default)
        };
        live.owners.iter().any(reads_cluster) && selected.resolved.builds().any(uses_default)
    }

    /// The installed release stands in for what git lacks. It must not stand in for values that the branch has removed,
    /// or for another version of the chart.
    fn without_earlier_files(&self, query: &SourceQuery, earlier: &Rendition) -> SourceQuery {
        let mut query = query.clone();
        let (Some(release), Build::Helm(before)) = (&mut query.live.release, &earlier.leaf) else { return query };
        remove_keys(&mut release["config"], &earlier.supplied);
        let resolved = earlier.source.pipeline.resolve(&self.catalog, self.snapshot());
        if resolved.is_ok_and(|now| matches!(now.leaf, Build::Helm(helm) if !helm.has_chart_of(before))) {
            release["chart"] = Value::Null;
        }
        query
    }

    fn render(
        &self,
        sought @ Sought { subject, desired, .. }: Sought<'_>,
        snapshot: Snapshot<'_>,
        selected: Source,
        earlier: Option<&Rendition>,
    ) -> Result<Rendition, PlacementError> {
        let unreadable = |reason| PlacementError::Unrenderable { workload: subject.workload.clone(), reason };
        if self.has_uncertain_default(subject.live, &selected) {
            return Err(unreadable("the cluster may override the default of a variable in its resources".to_owned()));
        }
        self.catalog.renderer.take_transient_failure();
        let leaf = narrow(&self.catalog, &selected.resolved.leaf, &subject.definitions());
        let output = subject.render(snapshot, &leaf);
        if let Some(reason) = self.catalog.renderer.take_transient_failure() {
            return Err(unreadable(reason));
        }
        let incomplete_reason = output.incomplete_reason.as_deref().or(selected.resolved.incomplete_reason());
        let incomplete_reason = incomplete_reason.map(str::to_owned);
        // Approximations can only be compared with each other.
        if let Some(earlier) =
            earlier.filter(|earlier| earlier.incomplete_reason.is_some() != incomplete_reason.is_some())
        {
            return Err(unreadable(incomplete_reason.or(earlier.incomplete_reason.clone()).unwrap_or_default()));
        }
        let content = match (&selected.rendered, &leaf) {
            (Some(workload), _) => match invalid_quantity(workload) {
                Some(reason) => return Err(unreadable(reason)),
                None => Content::Rendered(workload.clone()),
            },
            (None, Build::Helm(helm)) => {
                let values = subject.effective_values(snapshot, helm);
                let chart = UnrenderedChart {
                    scope: Scope { subject, snapshot, source: &selected },
                    desired,
                    helm,
                    values: &values,
                };
                let explain = |problem| format!("{}, and {problem}", incomplete_reason.as_deref().unwrap_or_default());
                let targets = chart.targets(earlier).map_err(explain).map_err(unreadable)?;
                Content::ChartValues { values, targets }
            }
            (None, _) => return Err(unreadable(incomplete_reason.unwrap_or_default())),
        };
        Ok(Rendition {
            values: content.values(desired),
            autoscalers: self.autoscalers(subject.workload, &leaf, &output),
            incomplete_reason,
            candidates: ownerless_candidates(sought, snapshot, &selected.naming),
            source: Arc::new(selected),
            supplied: if let Build::Helm(helm) = &leaf { user_values(snapshot, helm) } else { Value::Null },
            malformed: self.malformed_values(&leaf),
            leaf,
            output,
            content,
        })
    }

    /// kapr merges these files itself, and would take one that does not parse for empty.
    fn malformed_values(&self, leaf: &Build) -> BTreeSet<String> {
        let Build::Helm(helm) = leaf else { return BTreeSet::new() };
        let files = helm.files.iter().chain(helm.helmfile.iter().flat_map(|release| &release.inputs));
        let is_malformed = |file: &&String| !is_gotmpl(file) && !is_well_formed(&self.snapshot().masked_text(file));
        files.filter(is_malformed).cloned().collect()
    }
}

impl Content {
    /// The `live` values stand in for the defaults of a chart that is not rendered.
    fn values(&self, live: &ContainerResources) -> ContainerResources {
        match self {
            Self::Rendered(workload) => container_values(workload),
            Self::ChartValues { values, targets } => {
                let mut read = live.clone();
                for (name, target) in targets {
                    read.insert(name.clone(), live[name].overlaid(&target.read(values)));
                }
                read
            }
        }
    }
}

/// Removes from nested maps every value that `keys` has too.
fn remove_keys(values: &mut Value, keys: &Value) {
    let (Some(values), Some(keys)) = (values.as_object_mut(), keys.as_object()) else { return };
    for (name, inner) in keys {
        match values.get_mut(name) {
            Some(nested) if nested.is_object() && inner.is_object() => remove_keys(nested, inner),
            _ => drop(values.remove(name)),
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

/// Equal for the workloads that are rendered from the same files.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceKey(String);

impl Rendition {
    pub(crate) fn source_key(&self) -> SourceKey {
        let builds = self.source.resolved.builds().chain([&self.leaf]).collect::<Vec<_>>();
        SourceKey(format!("{:?} {builds:?} {}", self.source.pipeline, self.is_approximate()))
    }

    pub(crate) const fn is_approximate(&self) -> bool {
        self.incomplete_reason.is_some()
    }

    /// `None` if the manifest leaves them to an autoscaler, or is not rendered.
    pub(crate) fn replicas(&self) -> Option<u64> {
        let Content::Rendered(workload) = &self.content else { return None };
        workload["spec"]["replicas"].as_u64()
    }

    /// The changes of resources that `values` does not show.
    pub(crate) fn changes_outside_containers(&self, later: &Self) -> Vec<ResourceChange> {
        let (Content::Rendered(before), Content::Rendered(after)) = (&self.content, &later.content) else {
            return Vec::new();
        };
        resource_changes::outside_containers(before, after)
    }

    /// The fields that differ besides the containers' CPU and memory. A change of any of them replaces the pods.
    pub(crate) fn other_changes(&self, other: &Self) -> Vec<OtherChange> {
        match (&self.content, &other.content) {
            (Content::Rendered(one), Content::Rendered(other)) => {
                let template = json::template_path(one);
                let mut changed = json::differences(json::get(one, &template), json::get(other, &template));
                changed.retain(|path| !is_container_quantity(path));
                let name = |path: &JsonPath| followers::name(one, other, &[&template[..], path].concat());
                changed.iter().map(|path| OtherChange { field: dotted(path), name: name(path) }).collect()
            }
            (Content::ChartValues { values: one, .. }, Content::ChartValues { values: other, .. }) => {
                let mut changed = json::differences(one, other);
                changed.retain(|path| !is_about_resources(path));
                changed.iter().map(|path| dotted(path).as_str().into()).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Whether a path of a pod template is like `spec.containers[0].resources.requests.cpu`.
fn is_container_quantity(path: &[Segment]) -> bool {
    let [_, _, Segment::Index(_), resources, quantity @ ..] = path else { return false };
    *resources == json::key("resources") && ResourceKey::ALL.into_iter().any(|key| json::key_path(key) == quantity)
}
