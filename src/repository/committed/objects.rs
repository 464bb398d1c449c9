//! The objects whose containers, requests or limits change from one commit to another, whoever deploys them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde_json::Value;

use super::update::new_pods_of;
use super::{CommitFiles, Rendition, resource_changes};
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::resource_change::ResourceChange;
use crate::manifest::path::Segment;
use crate::repository::discovery::application_set::is_application_set;
use crate::repository::files::is_kustomization;
use crate::repository::json::{self, JsonPath, string};
use crate::repository::live::OwnerKind;
use crate::repository::render::Output;
use crate::repository::render::build::{Build, ChartSource};

/// An object as one build renders it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RenderedObject {
    pub kind: String,
    /// `None` if it is left to the command or owner that deploys it.
    pub namespace: Option<String>,
    pub name: String,
    /// The manifest, kustomization or values file.
    pub source: String,
    /// The Application or Flux Kustomization, if several deploy the source.
    pub owner: Option<String>,
}

/// Two versions of an object; `null` where it does not exist.
pub(crate) struct ObjectPair {
    pub object: RenderedObject,
    pub before: Value,
    pub after: Value,
}

pub(crate) type Objects = BTreeMap<RenderedObject, Value>;

/// The YAML documents of some files. A missing file has none.
pub(crate) type Documents = BTreeMap<String, Vec<Value>>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ObjectChange {
    Added,
    Removed,
    /// With the changes of its requests and limits, if any.
    Changed {
        resources: Vec<ResourceChange>,
        new_pods: NewPods,
    },
}

/// The objects that differ. One that has only moved to another file does not.
pub(crate) fn pairs(mut before: Objects, after: &Objects) -> Vec<ObjectPair> {
    let mut pairs = Vec::new();
    for (object, new) in after {
        let old = before.remove(object).or_else(|| {
            let moved_from = before.keys().find(|old| old.has_name_of(object) && !after.contains_key(old))?.clone();
            before.remove(&moved_from)
        });
        if old.as_ref() != Some(new) {
            pairs.push(ObjectPair { object: object.clone(), before: old.unwrap_or_default(), after: new.clone() });
        }
    }
    pairs.extend(before.into_iter().map(|(object, before)| ObjectPair { object, before, after: Value::Null }));
    pairs
}

/// The changes of pods and of resources, except for those in the values of owners.
pub(crate) fn changes(pairs: &[ObjectPair]) -> BTreeMap<RenderedObject, ObjectChange> {
    pairs.iter().filter_map(|pair| Some((pair.object.clone(), pair.change()?))).collect()
}

impl ObjectPair {
    fn change(&self) -> Option<ObjectChange> {
        let Self { before, after, .. } = self;
        if [before, after].into_iter().any(|object| OwnerKind::of(object).is_some() || is_application_set(object)) {
            return None;
        }
        if before.is_null() {
            return has_pods(after).then_some(ObjectChange::Added);
        }
        if after.is_null() {
            return has_pods(before).then_some(ObjectChange::Removed);
        }
        let resources = resource_changes::between(&before["spec"], &after["spec"], "spec");
        let is_of_pods = |path: &JsonPath| path.contains(&json::key("template")) || is_in_container(path);
        let changes_pods = has_pods(after) && json::differences(before, after).iter().any(is_of_pods);
        (changes_pods || !resources.is_empty())
            .then_some(ObjectChange::Changed { resources, new_pods: new_pods_of(after) })
    }
}

fn by_identity(objects: &[Value], build: &Build) -> Objects {
    let identity = |object: &Value| RenderedObject {
        kind: string(&object["kind"]).to_owned(),
        namespace: json::namespace(object).map(str::to_owned),
        name: json::name(object).to_owned(),
        source: build.label(),
        owner: None,
    };
    objects.iter().map(|object| (identity(object), object.clone())).collect()
}

/// What a branch changes in the build that renders a workload.
#[derive(Default)]
pub(crate) struct BuildChanges {
    pub objects: BTreeMap<RenderedObject, ObjectChange>,
    /// Only those of a chart.
    pub config_maps: BTreeSet<String>,
}

/// Lets the workloads of one build share its comparison.
#[derive(Default)]
pub(crate) struct ComparedBuilds(Mutex<Vec<ComparedBuild>>);

struct ComparedBuild {
    before: Weak<Output>,
    after: Weak<Output>,
    changes: Arc<BuildChanges>,
}

impl ComparedBuilds {
    pub(crate) fn changes(&self, earlier: &Rendition, later: &Rendition) -> Arc<BuildChanges> {
        let before = Arc::downgrade(&earlier.output);
        let after = Arc::downgrade(&later.output);
        let mut compared = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = compared.iter().find(|known| known.before.ptr_eq(&before) && known.after.ptr_eq(&after)) {
            return known.changes.clone();
        }

        let changes = Arc::new(BuildChanges {
            objects: earlier.object_changes(later),
            config_maps: earlier.changed_config_maps(later),
        });
        compared.push(ComparedBuild { before, after, changes: changes.clone() });
        changes
    }
}

impl Rendition {
    /// The ConfigMaps of a chart whose content differs. That of a Secret often differs in any two renders.
    fn changed_config_maps(&self, later: &Self) -> BTreeSet<String> {
        if !matches!(self.leaf, Build::Helm(_)) {
            return BTreeSet::new();
        }
        let maps = later.output.objects.iter().filter(|object| object["kind"] == "ConfigMap");
        let changed = maps.filter(|new| {
            let mut earlier = self.output.objects.iter();
            !earlier.any(|old| json::name(old) == json::name(new) && old["data"] == new["data"])
        });
        changed.map(|map| json::name(map).to_owned()).collect()
    }

    /// The changes of all objects that are rendered together with the workload.
    pub(crate) fn object_changes(&self, later: &Self) -> BTreeMap<RenderedObject, ObjectChange> {
        changes(&pairs(by_identity(&self.output.objects, &self.leaf), &by_identity(&later.output.objects, &later.leaf)))
    }
}

fn is_in_container(path: &JsonPath) -> bool {
    path.windows(2).any(|pair| pair[0] == json::key("containers") && matches!(pair[1], Segment::Index(_)))
}

fn has_pods(object: &Value) -> bool {
    json::leaves(object).keys().any(is_in_container)
}

impl RenderedObject {
    fn has_name_of(&self, other: &Self) -> bool {
        self.kind == other.kind && self.namespace == other.namespace && self.name == other.name
    }

    pub(crate) fn may_be(&self, workload: &WorkloadRef) -> bool {
        let is_in_namespace = self.namespace.as_ref().is_none_or(|namespace| *namespace == workload.namespace);
        self.kind == workload.kind.name() && self.name == workload.name && is_in_namespace
    }
}

impl CommitFiles {
    /// The files of the whole build that has rendered a workload, and the kustomizations that list its owners. Such a
    /// kustomization may list the workload too, which is no second workload.
    pub(crate) fn inputs_of(&self, rendition: &Rendition) -> BTreeSet<String> {
        let Ok(resolved) = rendition.source.pipeline.resolve(&self.catalog, self.snapshot()) else {
            return self.catalog.inputs(&rendition.leaf).files.clone();
        };

        let mut files = self.catalog.inputs(&resolved.leaf).files.clone();
        let listing = resolved.parents.iter().filter(|stage| !stage.has_owner(&self.catalog));
        files.extend(listing.map(|stage| stage.build.label()).filter(|file| is_kustomization(file)));
        files
    }

    /// The files of which the render of a workload has shown the effect: those of its build, and those of its owners.
    pub(crate) fn rendered_files(&self, rendition: &Rendition, changed: &BTreeSet<String>) -> BTreeSet<String> {
        if rendition.is_approximate() {
            return BTreeSet::new();
        }
        let mut files = &self.catalog.inputs(&rendition.leaf).files & changed;
        let is_own = |one: &Value| {
            json::name(one).is_empty() || rendition.source.pipeline.hops.iter().any(|hop| hop.owner.is(one))
        };
        for stage in
            rendition.source.pipeline.resolve(&self.catalog, self.snapshot()).iter().flat_map(|all| &all.parents)
        {
            let inputs = &self.catalog.inputs(&stage.build).files & changed;
            files.extend(inputs.into_iter().filter(|file| self.documents_of(file).iter().any(is_own)));
        }
        files
    }

    pub(crate) fn documents(&self, files: &BTreeSet<String>) -> Documents {
        files.iter().map(|file| (file.clone(), self.documents_of(file))).collect()
    }

    pub(super) fn documents_of(&self, file: &str) -> Vec<Value> {
        if self.catalog.files.is_manifest(file) { self.snapshot().cached_documents(file).to_vec() } else { Vec::new() }
    }

    /// What the manifests, kustomizations and local charts declare that read one of the files.
    pub(crate) fn objects_reading(&self, files: &BTreeSet<String>) -> Objects {
        self.builds_reading(files).iter().flat_map(|build| self.objects_of(build)).collect()
    }

    pub(super) fn objects_of(&self, build: &Build) -> Objects {
        by_identity(&self.catalog.renderer.render(self.snapshot(), build, None).objects, build)
    }

    pub(super) fn builds_reading(&self, files: &BTreeSet<String>) -> Vec<Build> {
        let mut builds = Vec::new();
        for file in files.iter().filter(|file| self.snapshot().has(file)) {
            if !self.catalog.files.is_chart_template(file) {
                builds.extend(
                    self.catalog
                        .roots(file)
                        .iter()
                        .filter(|root| self.catalog.files.is_manifest(root))
                        .map(|root| Build::of_file(root)),
                );
            }
            builds.extend(self.local_charts_reading(file));
            builds.extend(
                self.catalog
                    .app_of_apps_builds
                    .iter()
                    .filter(|build| self.catalog.inputs(build).files.contains(file))
                    .cloned(),
            );
        }

        // Of several builds with one label, the last counts.
        let mut distinct = Vec::new();
        for build in builds {
            distinct.retain(|known| *known != build);
            distinct.push(build);
        }
        distinct
    }

    /// The builds of local charts that the declared owners deploy, and that read a file.
    pub(super) fn local_charts_reading(&self, file: &str) -> Vec<Build> {
        let leaves = self.catalog.owners.iter().filter(|owner| owner.leaf_reads(file)).map(|owner| &owner.leaf);
        let is_local = |leaf: &&Build| matches!(leaf, Build::Helm(helm) if matches!(helm.chart, ChartSource::Local(_)));
        leaves.filter(is_local).cloned().collect()
    }
}
