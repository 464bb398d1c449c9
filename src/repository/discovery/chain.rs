//! From the live owners of a workload to their declarations in the repository.
//!
//! Clusters often give their owners the same names and paths. But each live owner names its parent, and some parent
//! has a path that only this cluster reads. For example, `clusters/east` and `clusters/west` both declare the Flux
//! Kustomization `web`. If the live parent of `web` has the path `clusters/east`, the declaration there is this cluster's.

use serde_json::Value;

use super::application_set::OTHER_CLUSTER;
use super::catalog::{Catalog, DeclaredOwner};
use super::pipeline::Pipeline;
use crate::repository::files::Snapshot;
use crate::repository::live::{GitOpsOwner, LiveSource, OwnerKind};
use crate::repository::prefer::prefer;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};

/// The source index of a `HelmRelease`, which has only one source.
pub(crate) const HELM_RELEASE_SOURCE: usize = 0;

/// The live owners of a workload, innermost first, beside the owners that the repository declares.
#[derive(Clone, Copy)]
pub(crate) struct OwnerChain<'a> {
    pub catalog: &'a Catalog,
    pub live: &'a LiveSource,
}

impl<'a> OwnerChain<'a> {
    /// The pipelines that end in the workload's own owner.
    pub(crate) fn pipelines(&self, snapshot: Snapshot<'_>) -> Vec<Pipeline> {
        self.live.owner().map_or_default(|owner| self.owned_by(&owner, snapshot))
    }

    /// The pipelines that end in this owner.
    pub(crate) fn owned_by(&self, owner: &GitOpsOwner, snapshot: Snapshot<'_>) -> Vec<Pipeline> {
        self.owned_by_ancestor(owner, &[], snapshot)
    }

    /// Like `owned_by`, for an owner that deploys the `HelmRelease`s in `descendants`. They are not visited again,
    /// because a release can deploy its own `HelmRelease`.
    fn owned_by_ancestor(
        &self,
        owner: &GitOpsOwner,
        descendants: &[&GitOpsOwner],
        snapshot: Snapshot<'_>,
    ) -> Vec<Pipeline> {
        let live = self.live.object_in_chain(owner);
        if owner.kind == OwnerKind::HelmRelease {
            let visited = [descendants, &[owner]].concat();
            let parent =
                live.and_then(GitOpsOwner::owner_of).filter(|parent| !visited.iter().any(|seen| seen.matches(parent)));
            let mut parents = parent.map_or_default(|parent| self.owned_by_ancestor(&parent, &visited, snapshot));
            if parents.is_empty() {
                parents = self.catalog.pipelines_deploying(&self.catalog.definitions(owner.kind.kind(), &owner.name));
            }
            return parents.iter().map(|parent| parent.then(owner.clone(), HELM_RELEASE_SOURCE)).collect();
        }

        let mut declared = self.catalog.owners.iter().filter(|declared| declared.is(owner)).collect::<Vec<_>>();
        let Some(live) = live else {
            return declared.into_iter().flat_map(|one| self.catalog.with_unrendered(one)).collect();
        };

        let live_builds = self.live_builds(live);
        declared.retain(|one| live_builds.iter().any(|build| reads_same_files(build, &one.leaf)));
        if prefer(&mut declared, |one| self.descends_from_live_root(&one.pipeline)) {
            return declared.into_iter().map(|one| self.as_this_cluster_deploys(one, snapshot)).collect();
        }

        declared.retain(|one| !self.has_another_parent(&one.pipeline));
        if declared.is_empty() {
            return live_builds.into_iter().map(Pipeline::of).collect();
        }
        // The parent may be unreadable, or be an app-of-apps chart. Its name is known anyway.
        if let Some(parent) = GitOpsOwner::owner_of(live) {
            prefer(&mut declared, |one| self.catalog.parents(&one.pipeline).iter().any(|found| found.is(&parent)));
        }
        let mut pipelines = declared.into_iter().flat_map(|one| self.catalog.with_unrendered(one)).collect();
        prefer(&mut pipelines, |pipeline| self.follows_live_chain(pipeline));
        pipelines
    }

    /// If the parents of several clusters deploy one declaration, the pipeline starts at the parent of this cluster.
    fn as_this_cluster_deploys(&self, declared: &DeclaredOwner, snapshot: Snapshot<'_>) -> Pipeline {
        let mut own = declared.forks.iter().filter(|fork| self.follows_live_chain(&fork.pipeline)).collect::<Vec<_>>();
        prefer(&mut own, |fork| self.descends_from_live_root(&fork.pipeline));
        match own[..] {
            [fork] if self.renders_completely(&fork.pipeline, snapshot) => fork.pipeline.clone(),
            _ => declared.pipeline.clone(),
        }
    }

    fn renders_completely(&self, pipeline: &Pipeline, snapshot: Snapshot<'_>) -> bool {
        pipeline.resolve(self.catalog, snapshot).is_ok_and(|resolved| resolved.incomplete_reason().is_none())
    }

    /// Whether the live parents lead to the first build of a pipeline.
    fn descends_from_live_root(&self, pipeline: &Pipeline) -> bool {
        let Some(parent) = self.live_parent(pipeline) else { return false };
        self.follows_live_chain(pipeline) && self.live_builds(parent).iter().any(|build| deploys(build, &pipeline.root))
    }

    /// Whether each owner of a pipeline is among the live ones, and reads the same files.
    fn follows_live_chain(&self, pipeline: &Pipeline) -> bool {
        let declared =
            self.catalog.owners.iter().filter(|owner| pipeline.starts_with(&owner.pipeline)).collect::<Vec<_>>();
        pipeline.hops.iter().all(|hop| {
            let Some(live) = self.live.object_in_chain(&hop.owner) else { return false };
            let builds = self.live_builds(live);
            let mut own = declared.iter().filter(|owner| owner.is(&hop.owner));
            own.all(|owner| builds.iter().any(|build| reads_same_files(build, &owner.leaf)))
        })
    }

    /// Whether the live parent takes the first owner of a pipeline from somewhere else than its declaration.
    pub(crate) fn is_declared_elsewhere(&self, pipeline: &Pipeline) -> bool {
        let root = pipeline.root.label();
        let builds = self.live_parent(pipeline).map(|parent| self.live_builds(parent));
        builds.is_some_and(|builds| builds.iter().all(|build| !self.catalog.inputs(build).files.contains(&root)))
    }

    /// The parents of other clusters that deploy a pipeline, if the repository does not declare the live parent.
    pub(crate) fn foreign_parents(&self, pipeline: &Pipeline) -> Vec<&'a DeclaredOwner> {
        let mut parents = self.catalog.deployers(&pipeline.root);
        let mut live = self.live.chain().filter_map(GitOpsOwner::from_object);
        if self.live_parent(pipeline).is_none() || live.any(|own| parents.iter().any(|parent| parent.is(&own))) {
            return Vec::new();
        }
        parents.retain(|parent| {
            !self.catalog.is_parked(&parent.pipeline) && !parent.pipeline.label().contains(OTHER_CLUSTER)
        });
        parents
    }

    /// Whether a declaration is deployed, but not by the live parent. It then belongs to another cluster.
    pub(crate) fn has_another_parent(&self, pipeline: &Pipeline) -> bool {
        let builds = self.live_parent(pipeline).map_or_default(|parent| self.live_builds(parent));
        let are_known = builds.iter().all(|build| matches!(build, Build::Manifests(own) if !own.has_plugin));

        are_known
            && !builds.is_empty()
            && !self.catalog.deployers(&pipeline.root).is_empty()
            && self.is_declared_elsewhere(pipeline)
    }

    /// Whether one root deploys the owners of both pipelines, so that the same controller runs them.
    pub(crate) fn share_root(&self, ours: &Pipeline, other: &Pipeline) -> bool {
        let is_below_live_root =
            self.live.chain().any(|live| self.live_builds(live).iter().any(|build| deploys(build, &other.root)));
        is_below_live_root || self.catalog.outermost_roots(ours, 0) == self.catalog.outermost_roots(other, 0)
    }

    /// The live object that deploys the first owner of a pipeline.
    pub(crate) fn live_parent(&self, pipeline: &Pipeline) -> Option<&'a Value> {
        let first = &pipeline.hops.first()?.owner;
        let mut chain = self.live.chain().skip_while(|object| !first.is(object));
        let own = chain.next()?;
        let deploys_itself = GitOpsOwner::owner_of(own).is_some_and(|parent| parent.is(own));
        if deploys_itself { Some(own) } else { chain.next() }
    }

    fn live_builds(&self, owner: &Value) -> Vec<Build> {
        self.catalog.source_resolver.builds(&self.catalog.files, owner, &[]).into_iter().flatten().collect()
    }
}

/// Whether `root`, which is one file, kustomization or chart, is part of an owner's `build`.
pub(super) fn deploys(build: &Build, root: &Build) -> bool {
    match (build, root) {
        (Build::Manifests(build), Build::Manifests(root)) => root.entries.iter().any(|one| build.entries.contains(one)),
        (Build::Helm(build), Build::Helm(root @ HelmBuild { chart: ChartSource::Local(_), .. })) => {
            build.chart == root.chart && build.files.last() == root.files.last()
        }
        _ => false,
    }
}

fn reads_same_files(left: &Build, right: &Build) -> bool {
    match (left, right) {
        (Build::Manifests(left), Build::Manifests(right)) => left.path == right.path,
        (Build::Helm(left), Build::Helm(right)) => left.files == right.files && left.namespace == right.namespace,
        _ => left == right,
    }
}
