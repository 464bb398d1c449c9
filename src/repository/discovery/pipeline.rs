//! A chain of builds, in which each build renders the owner (an Argo CD or Flux object) that describes the next one.
//! For example: an app-of-apps chart, one of its Applications, and that Application's chart.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::application_set::{expand, is_application_set};
use super::catalog::Catalog;
use super::helmfile;
use super::values_from::{ValuesReference, with_resolved};
use crate::repository::files::{Files, Snapshot, is_kustomization};
use crate::repository::json;
use crate::repository::live::GitOpsOwner;
use crate::repository::render::Output;
use crate::repository::render::build::{Build, HelmBuild};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pipeline {
    pub root: Build,
    pub hops: Vec<Hop>,
}

/// A step from one build to the next: an owner that the build renders, and which of its sources to follow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hop {
    pub owner: GitOpsOwner,
    /// The index in an Application's `sources`; 0 for other owners.
    pub source_index: usize,
}

/// A build that renders an owner.
#[derive(Clone, Debug)]
pub(crate) struct ParentStage {
    pub build: Build,
    pub output: Arc<Output>,
    pub owner: Value,
}

/// A pipeline whose parent stages have been rendered.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedPipeline {
    pub parents: Vec<ParentStage>,
    /// The last build, which renders the workloads.
    pub leaf: Build,
}

impl Pipeline {
    pub(crate) const fn of(root: Build) -> Self {
        Self { root, hops: Vec::new() }
    }

    /// This pipeline with one more hop.
    pub(crate) fn then(&self, owner: GitOpsOwner, source_index: usize) -> Self {
        let hops = self.hops.iter().cloned().chain([Hop { owner, source_index }]).collect();
        Self { root: self.root.clone(), hops }
    }

    pub(crate) fn starts_with(&self, other: &Self) -> bool {
        self.hops.starts_with(&other.hops) && self.root == other.root
    }

    /// The index in the last owner's sources. An Application deploys all of its sources, so pipelines with different
    /// indexes are not alternatives to each other.
    pub(crate) fn source_index(&self) -> usize {
        self.hops.last().map_or(0, |hop| hop.source_index)
    }

    pub(crate) fn label(&self) -> String {
        match self.hops.last() {
            Some(hop) => format!("{} ({})", hop.owner, self.root.label()),
            None => self.root.label(),
        }
    }

    /// Renders the parent stages. Fails if a stage does not lead to the next build: with a reason if the owner is
    /// missing from an incomplete render, and with `None` if the pipeline does not exist.
    pub(crate) fn resolve(
        &self,
        catalog: &Catalog,
        snapshot: Snapshot<'_>,
    ) -> Result<ResolvedPipeline, Option<String>> {
        let (mut parents, mut build) = (Vec::new(), self.root.clone());
        // The values of a Helmfile release depend on the snapshot.
        if let Build::Helm(HelmBuild { helmfile: Some(id), release_name, namespace, .. }) = &self.root {
            build = Build::Helm(helmfile::release(snapshot, id).ok_or(None)?.build(snapshot, release_name, namespace));
        }
        for hop in &self.hops {
            let output = catalog.renderer.render(snapshot, &build, None);
            let generated = || generated_owners(snapshot.files, &output.objects).find(|object| hop.owner.is(object));
            let owner = output.objects.iter().find(|object| hop.owner.is(object)).cloned().or_else(generated);
            let mut owner = owner.ok_or_else(|| output.incomplete_reason.clone())?;
            // The manifest may omit the namespace, which the next build can depend on.
            if let Some(namespace) = &hop.owner.namespace {
                owner["metadata"]["namespace"] = namespace.as_str().into();
            }
            let builds = catalog.source_resolver.builds(snapshot.files, &owner, &output.objects);
            let next = builds.into_iter().nth(hop.source_index).flatten().ok_or(None)?;
            parents.push(ParentStage { build: std::mem::replace(&mut build, next), output, owner });
        }
        Ok(ResolvedPipeline { parents, leaf: build })
    }
}

/// The Applications that the `ApplicationSet` objects among `objects` generate.
pub(crate) fn generated_owners(files: &Files, objects: &[Value]) -> impl Iterator<Item = Value> {
    objects.iter().filter(|object| is_application_set(object)).flat_map(|set| expand(files, set))
}

impl ParentStage {
    /// Whether a declared owner deploys this build, perhaps to another cluster or namespace.
    pub(crate) fn has_owner(&self, catalog: &Catalog) -> bool {
        let file = self.build.label();
        let mut others = catalog.owners.iter().filter(|other| other.leaf_reads(&file));
        others.any(|other| other.pipeline.hops.last().is_none_or(|hop| !hop.owner.is(&self.owner)))
    }

    /// The rendered objects, except the pipeline's owners and the ConfigMaps that this owner takes values from. Another
    /// release that reads one of those has its own values in place of the reference.
    ///
    /// Unless the stage has an owner too, it also leaves out the objects of the last build, which are `deployed`: a
    /// kustomization may list an Application beside the directories that the Application deploys.
    pub(crate) fn siblings(&self, catalog: &Catalog, pipeline: &ResolvedPipeline, deployed: &[Value]) -> Vec<Value> {
        let deployed = if self.has_owner(catalog) { &[] } else { deployed };
        let objects = &self.output.objects;
        let (own_values, others): (Vec<_>, Vec<_>) =
            objects.iter().partition(|object| ValuesReference::all(&self.owner).any(|one| one.refers_to(object)));
        let own_values = own_values.into_iter().cloned().collect::<Vec<_>>();

        let rendered = others.into_iter().filter(|object| !pipeline.has_owner(object));
        let deployed = deployed.iter().map(object_key).collect::<BTreeSet<_>>();
        let rendered = rendered.filter(|object| !deployed.contains(&object_key(object)));
        let rendered = rendered.map(|object| with_resolved(object, &own_values));
        rendered.chain(generated_owners(&catalog.files, objects).filter(|object| !pipeline.has_owner(object))).collect()
    }
}

fn object_key(object: &Value) -> [&str; 3] {
    [json::string(&object["kind"]), json::written_namespace(object).unwrap_or_default(), json::name(object)]
}

impl ResolvedPipeline {
    pub(crate) fn builds(&self) -> impl Iterator<Item = &Build> {
        self.parents.iter().map(|stage| &stage.build).chain([&self.leaf])
    }

    /// Whether a rendered object is one of the owners. A root that deploys itself is among its own objects.
    pub(crate) fn has_owner(&self, object: &Value) -> bool {
        self.parents.iter().any(|stage| {
            stage.owner["kind"] == object["kind"]
                && GitOpsOwner::from_object(&stage.owner).is_some_and(|own| own.is(object))
        })
    }

    /// This pipeline with an empty list of patches wherever `patched` has some. A build with patches is rendered whole, and
    /// kustomize sorts its objects, so only then can the two be compared.
    pub(crate) fn comparable_with(&self, patched: &Self, catalog: &Catalog, snapshot: Snapshot<'_>) -> Self {
        let mut comparable = self.clone();
        for (stage, other) in comparable.parents.iter_mut().zip(&patched.parents) {
            if let Some(build) = with_empty_patches(&stage.build, &other.build) {
                stage.output = catalog.renderer.render(snapshot, &build, None);
                stage.build = build;
            }
        }
        comparable.leaf = with_empty_patches(&self.leaf, &patched.leaf).unwrap_or(comparable.leaf);
        comparable
    }

    /// Why the render of a parent stage is incomplete.
    pub(crate) fn incomplete_reason(&self) -> Option<&str> {
        self.parents.iter().find_map(|stage| stage.output.incomplete_reason.as_deref())
    }
}

fn with_empty_patches(build: &Build, patched: &Build) -> Option<Build> {
    let (Build::Manifests(own), Build::Manifests(other)) = (build, patched) else { return None };
    let is_one_kustomization = own.entries.len() == 1 && own.needs_kustomize();
    if !own.overlay.is_empty() || other.overlay.is_empty() || is_one_kustomization {
        return None;
    }

    let mut own = own.clone();
    own.overlay.insert("patches".to_owned(), Value::Array(Vec::new()));
    Some(Build::Manifests(own))
}

/// Reduces a directory of independent entries to those that read one of the `focus` files, a remote base or a chart. A build
/// whose owner adds kustomization fields or components is unchanged.
pub(crate) fn narrow(catalog: &Catalog, build: &Build, focus: &BTreeSet<&str>) -> Build {
    let mut build = build.clone();
    if let Build::Manifests(manifests) = &mut build
        && manifests.overlay.is_empty()
        && manifests.components.is_empty()
        && manifests.entries.len() > 1
    {
        manifests.entries.retain(|entry| {
            if !is_kustomization(entry) {
                return focus.contains(catalog.files.resolve(entry));
            }
            let inputs = catalog.inputs(&Build::of_file(entry));
            inputs.has_unlisted_objects || focus.iter().any(|file| inputs.files.contains(*file))
        });
    }
    build
}
