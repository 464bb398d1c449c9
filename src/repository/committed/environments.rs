//! What each owner makes of the files that a branch changes. Several owners may deploy one path, each with its own
//! namespace, patches and variables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::objects::{Objects, RenderedObject};
use super::{CommitFiles, Rendition, SourceQuery};
use crate::repository::discovery::application_set::OTHER_CLUSTER;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::discovery::pipeline::narrow;
use crate::repository::identify::Scope;
use crate::repository::live::OwnerKind;
use crate::repository::readers::{ReaderKind, Readers, Readership, Relation};
use crate::repository::render::Output;
use crate::repository::render::build::{Build, Manifests};

/// By their labels, the other environments that read a changed file of a workload's source, with what they deploy.
/// That is `None` if it is not known.
#[derive(Default)]
pub(crate) struct Environments(BTreeMap<String, Option<Arc<Output>>>);

/// The files of a source that a branch changes.
pub(crate) struct ChangedInputs {
    all: BTreeSet<String>,
    /// One for each set of readers. The files of a folder mostly have the same.
    samples: Vec<String>,
}

impl Environments {
    /// Those that may deploy something else than at an `earlier` commit.
    pub(crate) fn changed_since(self, earlier: &Self) -> BTreeSet<String> {
        let is_unchanged = |label: &String, now: Option<&Arc<Output>>| {
            let before = earlier.0.get(label).and_then(Option::as_ref);
            before.zip(now).is_some_and(|(before, now)| before.objects == now.objects)
        };
        self.0
            .iter()
            .filter(|(label, now)| !is_unchanged(label, now.as_ref()))
            .map(|(label, _)| label.clone())
            .collect()
    }
}

impl CommitFiles {
    /// Like [`Self::objects_reading`], as each declared owner deploys them.
    pub(crate) fn deployed_objects(&self, files: &BTreeSet<String>) -> Objects {
        let mut by_entry = BTreeMap::<&String, Vec<_>>::new();
        for owner in self.catalog.owners.iter().filter(|owner| files.iter().any(|file| owner.leaf_reads(file))) {
            let Build::Manifests(manifests) = &owner.leaf else { continue };
            let reads = |entry: &String| !self.catalog.inputs(&Build::of_file(entry)).files.is_disjoint(files);
            let has_component = manifests.components.iter().any(reads);
            for entry in manifests.entries.iter().filter(|entry| has_component || reads(entry)) {
                let build = Build::Manifests(Manifests { entries: vec![entry.clone()], ..manifests.clone() });
                let deployments = by_entry.entry(entry).or_default();
                let is_further_cluster = is_placeholder(owner) && deployments.iter().any(|(_, known)| *known == build);
                if !is_further_cluster {
                    deployments.push((owner.pipeline.label(), build));
                }
            }
        }

        let mut without_owner = self.builds_reading(files);
        without_owner.retain(|build| matches!(build, Build::Helm(_)) || !by_entry.contains_key(&build.label()));
        let mut objects: Objects = without_owner.iter().flat_map(|build| self.objects_of(build)).collect();
        for deployments in by_entry.values() {
            for (label, build) in deployments {
                let owner = (deployments.len() > 1).then(|| label.clone());
                let with_owner = |(object, value)| (RenderedObject { owner: owner.clone(), ..object }, value);
                objects.extend(self.objects_of(build).into_iter().map(with_owner));
            }
        }
        objects
    }

    pub(crate) fn changed_inputs(&self, source: &Rendition, changed: &BTreeSet<String>) -> ChangedInputs {
        let mut inputs = self.catalog.inputs(&source.leaf).files.clone();
        // A `HelmRelease` has its values in the manifests that declare it.
        let parent =
            source.source.pipeline.resolve(&self.catalog, self.snapshot()).ok().and_then(|mut all| all.parents.pop());
        if let Some(parent) = parent
            && OwnerKind::of(&parent.owner) == Some(OwnerKind::HelmRelease)
        {
            inputs.extend(self.catalog.inputs(&parent.build).files.iter().cloned());
        }

        let all = &inputs & changed;
        let mut known = BTreeSet::new();
        let samples = all.iter().filter(|file| known.insert(Readership::of(&self.catalog, file))).cloned().collect();
        ChangedInputs { all, samples }
    }

    pub(crate) fn other_environments(
        &self,
        query: &SourceQuery,
        source: &Rendition,
        changed: &ChangedInputs,
    ) -> Environments {
        let scope = Scope { subject: self.subject(query), snapshot: self.snapshot(), source: &source.source };
        let mut environments = Environments::default();
        for reader in changed.samples.iter().flat_map(|file| Readers::of(scope, file).others()) {
            match reader.kind {
                _ if reader.relation != Relation::Other => {}
                // Nothing shows that the set has a further cluster.
                ReaderKind::Owner(owner) if is_placeholder(owner) && owner.leaf.label() == source.leaf.label() => {}
                ReaderKind::Owner(owner) if changed.all.iter().any(|file| owner.leaf_reads(file)) => {
                    let shared = changed.all.iter().map(String::as_str).collect();
                    let output = self.catalog.renderer.render(
                        self.snapshot(),
                        &narrow(&self.catalog, &owner.leaf, &shared),
                        None,
                    );
                    environments.0.insert(reader.name, output.incomplete_reason.is_none().then_some(output));
                }
                ReaderKind::Unowned(Build::Manifests(_)) => environments.0.extend([(reader.name, None)]),
                _ => {}
            }
        }
        environments
    }
}

/// Whether an owner stands for the clusters of an `ApplicationSet` that kapr cannot list.
fn is_placeholder(owner: &DeclaredOwner) -> bool {
    owner.pipeline.label().contains(OTHER_CLUSTER)
}
