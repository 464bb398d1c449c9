//! Which declared owner deploys the declaration of another.
//!
//! One declaration can stand for several environments. Say that the parents of the clusters east and west both have the
//! path `apps`, in which `web` is declared. That declaration then has two **forks**: a pipeline through each parent.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{Catalog, DeclaredOwner};
use super::chain::deploys;
use super::pipeline::Pipeline;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::render::build::Build;

/// Owners can deploy each other in a cycle.
const MAX_DEPTH: usize = 4;

impl Catalog {
    /// Each declared owner, once for each of its forks.
    pub(crate) fn environments(&self) -> impl Iterator<Item = &DeclaredOwner> {
        self.owners
            .iter()
            .flat_map(|owner| if owner.forks.is_empty() { std::slice::from_ref(owner) } else { &owner.forks })
    }

    /// The owners that deploy a manifest or kustomization.
    pub(crate) fn deployers(&self, root: &Build) -> Vec<&DeclaredOwner> {
        let is_manifest = matches!(root, Build::Manifests(_));
        self.owners.iter().filter(|owner| is_manifest && deploys(&owner.leaf, root)).collect()
    }

    /// The declared owners that deploy one of the files, and the outermost kustomizations that none deploys.
    pub(crate) fn pipelines_deploying(&self, files: &BTreeSet<&str>) -> Vec<Pipeline> {
        let owners =
            self.owners.iter().filter(|owner| files.iter().any(|file| owner.leaf_reads(file))).collect::<Vec<_>>();
        let roots = files.iter().flat_map(|file| self.roots(file)).collect::<BTreeSet<_>>();
        let roots = roots.iter().filter(|root| !owners.iter().any(|owner| owner.leaf_reads(root)));
        let bare = roots.map(|root| Pipeline::of(Build::of_file(root)));
        owners.iter().map(|owner| owner.pipeline.clone()).chain(bare).collect()
    }

    /// The owners that deploy the last owner of a pipeline.
    pub(super) fn parents(&self, pipeline: &Pipeline) -> Vec<&DeclaredOwner> {
        if pipeline.hops.len() == 1 {
            return self.deployers(&pipeline.root);
        }
        let above = self.owners.iter().filter(|owner| pipeline.starts_with(&owner.pipeline));
        above.filter(|owner| owner.pipeline.hops.len() + 1 == pipeline.hops.len()).collect()
    }

    /// The builds from which the deployers of a pipeline start, or its own first build if nothing deploys that.
    pub(super) fn outermost_roots(&self, pipeline: &Pipeline, depth: usize) -> BTreeSet<String> {
        let mut parents = self.deployers(&pipeline.root);
        parents.retain(|parent| parent.pipeline.root != pipeline.root && depth < MAX_DEPTH);
        if parents.is_empty() {
            return [pipeline.root.label()].into();
        }
        parents.iter().flat_map(|parent| self.outermost_roots(&parent.pipeline, depth + 1)).collect()
    }

    /// The kustomizations with an owner's `manifest` that one cluster deploys, and on which another cluster builds.
    pub(super) fn inner_roots(&self, manifest: &str) -> BTreeSet<String> {
        let outermost = self.roots(manifest);
        let outer = outermost.iter().flat_map(|root| self.deployers(&Build::of_file(root))).collect::<Vec<_>>();

        let mut inner = self.readers(manifest).map(str::to_owned).collect::<BTreeSet<_>>();
        inner.retain(|reader| {
            let deployers = self.deployers(&Build::of_file(reader));
            let is_of_other_cluster =
                deployers.iter().any(|one| !outer.iter().any(|other| self.is_below(one, other, 0)));
            !outermost.contains(reader) && !outer.is_empty() && is_of_other_cluster
        });
        inner
    }

    pub(super) fn add_forks(&mut self) {
        // Most owners have the same deployers.
        let mut known = BTreeMap::<Vec<String>, Vec<DeclaredOwner>>::new();
        for index in 0..self.owners.len() {
            let owner = &self.owners[index];
            if owner.deploys_itself() {
                continue;
            }
            let root = &owner.pipeline.root;
            let deployers = self.deployers(root).iter().map(|deployer| deployer.pipeline.label()).collect();
            let parents = known.entry(deployers).or_insert_with(|| self.parents_of_forks(root, 0));
            self.owners[index].forks = parents.iter().map(|parent| owner.below(parent)).collect();
        }
    }

    /// The deployers of `root`, once for each cluster. Empty unless there are several.
    fn parents_of_forks(&self, root: &Build, depth: usize) -> Vec<DeclaredOwner> {
        let mut parents = Vec::new();
        for deployer in self.independent_deployers(root) {
            let is_root = depth == MAX_DEPTH || deployer.deploys_itself();
            let above = if is_root { Vec::new() } else { self.parents_of_forks(&deployer.pipeline.root, depth + 1) };
            parents.extend(above.iter().map(|parent| deployer.below(parent)));
            parents.extend(above.is_empty().then(|| deployer.clone()));
        }
        if parents.len() > 1 { parents } else { Vec::new() }
    }

    /// One deployer for each cluster. A root often reads what its children read, or has a copy for the first install.
    fn independent_deployers(&self, root: &Build) -> Vec<&DeclaredOwner> {
        let mut independent = Vec::<&DeclaredOwner>::new();
        for deployer in self.deployers(root) {
            if !independent.iter().any(|known| self.is_same_cluster(known, deployer)) {
                independent.push(deployer);
            }
        }
        independent
    }

    fn is_same_cluster(&self, one: &DeclaredOwner, other: &DeclaredOwner) -> bool {
        let snapshot = Snapshot { files: &self.files, edits: &Edits::new() };
        [[one, other], [other, one]].iter().any(|[first, second]| {
            self.is_below(first, second, 0) || self.is_parked_copy(&first.pipeline, &second.pipeline, snapshot)
        })
    }

    /// Whether `ancestor` deploys the declaration of `owner`, directly or through others.
    fn is_below(&self, owner: &DeclaredOwner, ancestor: &DeclaredOwner, depth: usize) -> bool {
        let mut parents = self.deployers(&owner.pipeline.root).into_iter().filter(|_| depth < MAX_DEPTH);
        parents.any(|parent| std::ptr::eq(parent, ancestor) || self.is_below(parent, ancestor, depth + 1))
    }
}

impl DeclaredOwner {
    fn deploys_itself(&self) -> bool {
        deploys(&self.leaf, &self.pipeline.root)
    }

    /// This owner as `parent` renders it.
    fn below(&self, parent: &Self) -> Self {
        let hops = [&parent.pipeline.hops[..], &self.pipeline.hops].concat();
        Self {
            pipeline: Pipeline { root: parent.pipeline.root.clone(), hops },
            leaf: self.leaf.clone(),
            inputs: [&parent.inputs[..], &self.inputs[1..]].concat(),
            forks: Vec::new(),
        }
    }
}
