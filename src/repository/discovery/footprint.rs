//! Following a workload's source from one commit to another: which files it may read, and which pipeline is the same.

use std::collections::BTreeSet;

use serde_json::Value;

use super::owner::application_sources;
use super::pipeline::{Pipeline, narrow};
use super::select::{CandidateSource, Lookup};
use crate::repository::error::PlacementError;
use crate::repository::files::join;
use crate::repository::render::build::Build;

/// What the candidate sources of a workload depend on. Finding it renders no workload.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Footprint {
    /// The last build of each candidate.
    builds: Vec<Build>,
    /// The spec of each candidate's owner, which may have values of its own.
    owners: Vec<Value>,
    pub files: BTreeSet<String>,
}

impl Footprint {
    pub(crate) fn is_empty(&self) -> bool {
        self.builds.is_empty() && self.files.is_empty()
    }

    /// Whether the workload may render differently at another commit, from which the files `changed` differ.
    pub(crate) fn differs_from(&self, other: &Self, changed: &BTreeSet<String>) -> bool {
        self != other || !self.files.is_disjoint(changed)
    }
}

impl Lookup<'_> {
    fn owned_pipelines(&self) -> Vec<Pipeline> {
        self.live.owner().map(|owner| self.owned_by(&owner)).unwrap_or_default()
    }

    pub(crate) fn footprint(&self) -> Footprint {
        let mut footprint = Footprint::default();
        let mut pipelines = self.owned_pipelines();
        let is_owner_known = self.live.owner().is_some_and(|owner| self.live.object(&owner).is_some());
        if pipelines.is_empty() && (!is_owner_known || self.options.named_file().is_some()) {
            pipelines = self.unowned_pipelines();
            footprint.files.extend(self.catalog.helmfiles.inputs.iter().cloned());
        }
        let definitions = self.definitions();
        for pipeline in pipelines {
            let leaf = match pipeline.resolve(self.catalog, self.snapshot) {
                Ok(resolved) => {
                    footprint.files.extend(self.override_files(&resolved));
                    footprint.owners.extend(resolved.parents.last().map(|stage| stage.owner["spec"].clone()));
                    narrow(self.catalog, &resolved.leaf, &definitions)
                }
                // A parent cannot be rendered, so any of its files may matter.
                Err(Some(_)) => pipeline.root,
                Err(None) => continue,
            };
            if matches!(leaf, Build::Unsupported(_)) {
                footprint.files.extend(self.files_in_owner_paths());
            }
            let inputs = self.catalog.inputs(&leaf);
            let targets = inputs.files.iter().map(|file| self.snapshot.files.resolve(file).to_owned());
            footprint.files.extend(inputs.files.iter().cloned().chain(targets));
            footprint.builds.push(leaf);
        }
        footprint
    }

    /// The files in the directories that the live Application syncs.
    fn files_in_owner_paths(&self) -> Vec<String> {
        let sources = self.live.owners.iter().flat_map(application_sources);
        let paths = sources.filter_map(|source| join("", source["path"].as_str()?));
        paths.flat_map(|path| self.snapshot.files.under(&path).map(str::to_owned).collect::<Vec<_>>()).collect()
    }

    /// Selects the source that `earlier` was at another commit. A new search could choose another environment, because
    /// it prefers what resembles the cluster, and the branch has just changed that.
    pub(crate) fn select_again(&self, earlier: &Pipeline) -> Result<CandidateSource, PlacementError> {
        let mut owned = self.owned_pipelines();
        if owned.iter().any(|pipeline| pipeline.label() == earlier.label()) {
            owned.retain(|pipeline| pipeline.label() == earlier.label());
        }
        if !owned.is_empty() {
            return self.select_among(owned);
        }
        match self.select_among(vec![earlier.clone()]) {
            Err(error) if self.has_moved(earlier) => self.select().map_err(|_| error),
            selected => selected,
        }
    }

    fn has_moved(&self, pipeline: &Pipeline) -> bool {
        let Build::Manifests(manifests) = &pipeline.root else { return false };
        manifests.entries.iter().any(|entry| !self.snapshot.has(entry))
    }
}
