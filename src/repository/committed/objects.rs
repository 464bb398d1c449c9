//! The objects whose containers, requests or limits change from one commit to another, whoever deploys them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Committed, Rendition, resource_changes};
use crate::core::model::workload::WorkloadRef;
use crate::core::review::ResourceChange;
use crate::manifest::path::Segment;
use crate::repository::discovery::application_set::is_application_set;
use crate::repository::files::is_yaml;
use crate::repository::json::{self, JsonPath, string};
use crate::repository::live::OwnerKind;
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
}

pub(crate) type Objects = BTreeMap<RenderedObject, Value>;

/// The YAML documents of some files. A missing file has none.
pub(crate) type Documents = BTreeMap<String, Vec<Value>>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ObjectChange {
    Added,
    Removed,
    /// With the changes of its requests and limits, if any.
    Changed(Vec<ResourceChange>),
}

/// An object that has only moved to another file has not changed.
pub(crate) fn changes(mut before: Objects, after: &Objects) -> BTreeMap<RenderedObject, ObjectChange> {
    let mut changes = BTreeMap::new();
    for (object, new) in after {
        let moved_from = before.keys().find(|old| old.has_name_of(object) && !after.contains_key(old)).cloned();
        let Some(old) = before.remove(object).or_else(|| before.remove(&moved_from?)) else {
            changes.extend(has_pods(new).then(|| (object.clone(), ObjectChange::Added)));
            continue;
        };
        let resources = resource_changes::between(&old["spec"], &new["spec"], "spec");
        let is_of_pods = |path: &JsonPath| path.contains(&json::key("template")) || is_in_container(path);
        if !resources.is_empty() || has_pods(new) && json::differences(&old, new).iter().any(is_of_pods) {
            changes.insert(object.clone(), ObjectChange::Changed(resources));
        }
    }
    before.retain(|_, old| has_pods(old));
    changes.extend(before.into_keys().map(|object| (object, ObjectChange::Removed)));
    changes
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

impl Committed {
    /// The files of the whole build that has rendered a workload.
    pub(crate) fn inputs_of(&self, rendition: &Rendition) -> BTreeSet<String> {
        let whole = rendition.pipeline.resolve(&self.catalog, self.snapshot()).map(|resolved| resolved.leaf);
        self.catalog.inputs(whole.as_ref().unwrap_or(&rendition.leaf)).files.clone()
    }

    pub(crate) fn documents(&self, files: &BTreeSet<String>) -> Documents {
        let read = |file: &String| if is_yaml(file) { self.snapshot().documents(file) } else { Vec::new() };
        files.iter().map(|file| (file.clone(), read(file))).collect()
    }

    /// What the manifests, kustomizations and local charts render that read one of the files, except for owners.
    pub(crate) fn objects_reading(&self, files: &BTreeSet<String>) -> Objects {
        let mut builds = Vec::new();
        for file in files.iter().filter(|file| self.snapshot().has(file)) {
            if is_yaml(file) && !self.catalog.files.is_chart_template(file) {
                builds.extend(self.catalog.roots(file).iter().map(|root| Build::of_file(root)));
            }
            builds.extend(self.local_charts_reading(file));
        }
        let mut objects = Objects::new();
        for build in builds {
            for object in &self.catalog.renderer.render(self.snapshot(), &build, None).objects {
                if OwnerKind::of(object).is_some() || is_application_set(object) {
                    continue;
                }
                let key = RenderedObject {
                    kind: string(&object["kind"]).to_owned(),
                    namespace: json::namespace(object).map(str::to_owned),
                    name: json::name(object).to_owned(),
                    source: build.label(),
                };
                objects.insert(key, object.clone());
            }
        }
        objects
    }

    /// The builds of local charts that the declared owners deploy, and that read a file.
    pub(super) fn local_charts_reading(&self, file: &str) -> Vec<Build> {
        let leaves = self.catalog.owners.iter().filter(|owner| owner.leaf_reads(file)).map(|owner| &owner.leaf);
        let is_local = |leaf: &&Build| matches!(leaf, Build::Helm(helm) if matches!(helm.chart, ChartSource::Local(_)));
        leaves.filter(is_local).cloned().collect()
    }
}
