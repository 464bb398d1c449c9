//! Which files deploy a workload. [`Lookup::identify`] answers that for `commit`, `--from git`, the take-out and the undo.
//!
//! It applies the flags and `.kapr.yaml`, and leaves the rest to `guess/`, which compares the cluster with the deployed
//! branch. A branch under review and a planned edit are not deployed, so it then only follows the source into them.
//!
//! For example, `eu.yaml` and `us.yaml` differ only in resources, and the installed release has those of `eu.yaml`. That
//! file stays the source after a branch has given it the resources of `us.yaml`.
//!
//! The other files here answer what else needs `guess/`: which files a source may read (`footprint.rs`), what the
//! installed values say about an edit (`installed.rs`), and what to ask after a refusal (`question.rs`).

pub(crate) mod footprint;
mod guess;
mod installed;
pub(crate) mod question;
mod source;

pub(crate) use self::guess::declaration_check::Findings;
pub(crate) use self::source::{Basis, Source};
use super::discovery::lookup::Lookup;
use super::discovery::pipeline::Pipeline;
use super::doubt::Doubt;
use super::error::PlacementError;
use super::files::{Edits, Snapshot};
use super::render::build::Build;
use super::{NamedBy, PlacementOptions};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::error::Absence;
use crate::repository::live::GitOpsOwner;

impl Lookup<'_> {
    /// The source of the workload, as this snapshot has it.
    pub(crate) fn identify(&self) -> Result<Source, PlacementError> {
        let options = &self.named_source()?;
        let lookup = Lookup { options, ..*self };
        if let Some(repository) = lookup.unrelated_repository() {
            let cause = Absence::SyncedElsewhere { repository: repository.to_owned() };
            return Err(PlacementError::Absent { workload: self.subject.workload.clone(), cause });
        }

        // Nothing is compared with the cluster if its owner leads to one source.
        if !options.names_source()
            && self.subject.chain().pipelines(self.snapshot).len() == 1
            && let Ok(source) = lookup.select()
            && source.is_named_by_owner
        {
            return Ok(source);
        }

        let deployed = DeployHistory::of(self.subject).branch;
        match lookup.choose_in(&deployed.contents) {
            // The deployed branch may lack the source, or a correction of it. Its revisions still count as rivals.
            Err(_) if !deployed.contents.is_empty() => lookup.choose_in(&Edits::new()),
            chosen => chosen,
        }
    }

    /// The other repository that deploys the workload, unless the user names a source, or this one declares the owner.
    fn unrelated_repository(&self) -> Option<&str> {
        let mut owners = self.subject.live.owners.iter().filter_map(GitOpsOwner::from_object);
        let repository = self.subject.live.other_repository.as_deref().filter(|_| !self.options.names_source())?;
        (!owners.any(|owner| self.subject.catalog.owners.iter().any(|declared| declared.is(&owner))))
            .then_some(repository)
    }

    /// Chooses the source in one revision, and follows it into this snapshot.
    fn choose_in(&self, revision: &Edits) -> Result<Source, PlacementError> {
        let then = Lookup { snapshot: Snapshot { edits: revision, ..self.snapshot }, forecast: None, ..*self };
        let mut chosen = then.choose()?;
        chosen.note = Lookup { options: &chosen.options, ..then }.lookalike_note(&chosen.resolved.leaf);
        if revision == self.snapshot.edits {
            return Ok(chosen);
        }

        let now = Lookup { options: &chosen.options, ..*self }.select_among(vec![chosen.pipeline.clone()])?;
        Ok(now.identified_as(&chosen))
    }

    fn choose(&self) -> Result<Source, PlacementError> {
        let named = self.options;
        if !named.has_saved_file() {
            return if named.names_source() { self.select() } else { self.search() };
        }

        let unnamed = named.without_source();
        let search = || Lookup { options: &unnamed, ..*self }.search();
        if named.named_by != Some(NamedBy::EntryWithoutCluster) {
            // The saved file may be out of date. Its error is reported unless the search leaves a choice.
            return match self.select() {
                Ok(source) => Ok(Source { alternative: Some(unnamed), ..source }),
                Err(error) => search()
                    .map_err(|other| if matches!(other, PlacementError::Ambiguous { .. }) { other } else { error }),
            };
        }

        // Such an entry may be another cluster's, so it never breaks a tie.
        let is_environment_known = self.subject.live.owner().is_some() || self.subject.live.release.is_some();
        let entry = PlacementOptions { named_by: Some(NamedBy::Entry), ..named.clone() };
        match search() {
            Err(error @ PlacementError::Ambiguous { .. }) => Err(error),
            Ok(source) if is_environment_known => Ok(Source { alternative: Some(entry), ..source }),
            Ok(source) if named.values_paths.is_empty() && self.reads_named_file_in(&source) => Ok(source),
            _ => Ok(self.select()?.doubted((!is_environment_known).then_some(Doubt::EntryWithoutCluster))),
        }
    }

    fn reads_named_file_in(&self, source: &Source) -> bool {
        let reads =
            |file| source.resolved.builds().any(|build| self.subject.catalog.inputs(build).files.contains(file));
        self.options.named_file().is_some_and(reads)
    }

    /// If several sources fit, the overlay that is saved for the other workloads of the namespace decides.
    fn search(&self) -> Result<Source, PlacementError> {
        let origins = match self.select() {
            Err(PlacementError::Ambiguous { origins, .. }) if !self.options.saved_overlays.is_empty() => origins,
            selected => return selected,
        };

        let mut fitting = Vec::new();
        for path in &self.options.saved_overlays {
            let options = PlacementOptions { file: Some(path.clone()), allow_shared: false, ..self.options.clone() };
            let source = Lookup { options: &options, ..*self }.select().ok();
            fitting.extend(source.filter(|source| origins.contains(&source.pipeline.label())));
        }
        fitting.dedup_by(|one, other| one.pipeline == other.pipeline);

        let Some(mut source) = fitting.pop().filter(|_| fitting.is_empty()) else { return self.select() };
        source.options.allow_shared = self.options.allow_shared;
        Ok(source)
    }

    /// The source that `earlier` was at another commit, whose branch may have moved it or changed its owner.
    pub(crate) fn follow(&self, earlier: &Source) -> Result<Source, PlacementError> {
        let lookup = Lookup { options: &earlier.options, ..*self };
        Ok(lookup.select_again(&earlier.pipeline)?.identified_as(earlier))
    }

    /// Renders pipelines that are known to deploy the workload's environment, and returns the one that has the workload.
    pub(crate) fn source_among(&self, pipelines: Vec<Pipeline>) -> Result<Source, PlacementError> {
        self.select_among(pipelines)
    }

    fn select_again(&self, earlier: &Pipeline) -> Result<Source, PlacementError> {
        let owned = self.subject.chain().pipelines(self.snapshot);
        let same = owned.iter().filter(|pipeline| pipeline.label() == earlier.label()).cloned().collect::<Vec<_>>();
        if !same.is_empty() {
            return self.select_among(same);
        }
        // If the repository declares the owner, the branch may have changed what it deploys.
        let is_declared = matches!(&earlier.root, Build::Helm(helm) if self.declares(helm));
        if earlier.hops.is_empty() && !owned.is_empty() && !is_declared {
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
