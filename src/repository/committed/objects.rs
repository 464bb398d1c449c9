//! The objects whose containers get other requests or limits from one commit to another, whoever deploys them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Committed, Rendition, SourceQuery};
use crate::core::model::workload::WorkloadRef;
use crate::manifest::path::{dotted, is_well_formed};
use crate::repository::files::is_yaml;
use crate::repository::json::{self, JsonPath, string};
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

/// The requests and limits of each object's containers, as they are written.
pub(crate) type ObjectResources = BTreeMap<RenderedObject, BTreeMap<JsonPath, Value>>;

impl RenderedObject {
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

    /// What the manifests, kustomizations and local charts render that read one of the files.
    pub(crate) fn objects_reading(&self, files: &BTreeSet<String>) -> ObjectResources {
        let mut builds = Vec::new();
        for file in files.iter().filter(|file| self.snapshot().has(file)) {
            if is_yaml(file) && !self.catalog.files.is_chart_template(file) {
                builds.extend(self.catalog.roots(file).iter().map(|root| Build::of_file(root)));
            }
            let leaves = self.catalog.owners.iter().filter(|owner| owner.leaf_reads(file)).map(|owner| &owner.leaf);
            let is_local =
                |leaf: &&Build| matches!(leaf, Build::Helm(helm) if matches!(helm.chart, ChartSource::Local(_)));
            builds.extend(leaves.filter(is_local).cloned());
        }
        let mut objects = ObjectResources::new();
        for build in builds {
            for object in &self.catalog.renderer.render(self.snapshot(), &build, None).objects {
                let is_in_container = |path: &JsonPath| dotted(path).to_lowercase().contains("containers");
                let mut fields = json::leaves(object);
                fields.retain(|path, _| is_in_container(path));
                // It has no containers, or only values for a chart.
                if fields.is_empty() || !object["spec"]["values"].is_null() {
                    continue;
                }
                fields.retain(|path, _| json::resource_key(path).is_some());
                let key = RenderedObject {
                    kind: string(&object["kind"]).to_owned(),
                    namespace: json::namespace(object).map(str::to_owned),
                    name: json::name(object).to_owned(),
                    source: build.label(),
                };
                objects.insert(key, fields.into_iter().map(|(path, value)| (path, value.clone())).collect());
            }
        }
        objects
    }

    /// Whether the source that had a workload still renders completely, so that the workload's absence is no accident.
    pub(crate) fn renders_without(&self, query: &SourceQuery, earlier: &Rendition, changed: &BTreeSet<String>) -> bool {
        let snapshot = self.snapshot();
        let is_malformed = |file: &String| {
            is_yaml(file) && !self.catalog.files.is_chart_template(file) && !is_well_formed(&snapshot.masked_text(file))
        };
        // Without its owner, another one may deploy it.
        let Ok(resolved) = earlier.pipeline.resolve(&self.catalog, snapshot) else { return false };
        if earlier.unverified.is_some() || resolved.incomplete_reason().is_some() || changed.iter().any(is_malformed) {
            return false;
        }
        let mut leaf = resolved.leaf;
        if let Build::Manifests(manifests) = &mut leaf {
            manifests.entries.retain(|entry| snapshot.has(entry));
        }
        self.catalog.renderer.render(snapshot, &leaf, query.live.release.as_ref()).incomplete_reason.is_none()
    }
}
