//! The order of the search: the live owner, a declaration, the helmfiles, and then whatever else has the workload.

use crate::repository::discovery::lookup::Lookup;
use crate::repository::discovery::owner::{application_sources, repository_name};
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::doubt::Doubt;
use crate::repository::error::{Absence, PlacementError};
use crate::repository::identify::Source;
use crate::repository::json::string;
use crate::repository::live::GitOpsOwner;
use crate::repository::render::build::Build;
use crate::repository::{DeclaredRelease, PlacementOptions};

impl Lookup<'_> {
    /// An owner that leads to a source comes before a declaration, which must then agree with it.
    pub(in crate::repository::identify) fn select(&self) -> Result<Source, PlacementError> {
        let Some(declared) = self.options.declared_release() else { return self.discover() };
        let undeclared = PlacementOptions { declaration: None, ..self.options.clone() };
        let last_file = declared.values_files.iter().rfind(|file| self.snapshot.files.has(file));
        let naming = PlacementOptions { file: last_file.cloned(), ..undeclared.clone() };

        let by_file = Lookup { options: &naming, ..*self };
        let is_owned = !matches!(
            by_file.select_among(self.subject.chain().pipelines(self.snapshot)),
            Err(PlacementError::Absent { .. } | PlacementError::Unrenderable { .. })
        );
        let is_saved = declared.name.is_some();
        let selected = if is_owned { by_file.discover() } else { self.select_declared(declared) };
        let selected = match selected {
            // An Application may have further sources, and an entry may be out of date.
            Err(error @ (PlacementError::Absent { .. } | PlacementError::NotRead { .. })) if is_saved => {
                Lookup { options: &undeclared, ..*self }.discover().map_err(|_| error)
            }
            selected => selected,
        };
        Ok(selected?.chosen_with(self.options))
    }

    fn select_declared(&self, declared: &DeclaredRelease) -> Result<Source, PlacementError> {
        let helm = self.declared_build(declared);
        let build = Build::Helm(helm.clone());
        let mut selected = self.select_among(vec![Pipeline::of(build.clone())]);
        if let Err(PlacementError::Absent { cause: Absence::NotRendered { origin }, .. }) = &mut selected
            && let Some(file) = self.untracked_files(&build).first()
        {
            *origin = format!("{file} is not in git, and the rest of its declaration");
        }

        let selected = selected?;
        let doubt = self.check_declared_release(&helm)?;
        Ok(Source { is_named_by_owner: self.subject.live.owner().is_some(), ..selected }.doubted(doubt))
    }

    /// Selects among the pipelines of the live owner or, failing that, among those that need no owner.
    fn discover(&self) -> Result<Source, PlacementError> {
        let owner = self.subject.live.owner();
        let owned = owner.as_ref().map(|owner| self.subject.chain().owned_by(owner, self.snapshot)).unwrap_or_default();
        let is_owner_known =
            !owned.is_empty() || owner.as_ref().is_some_and(|owner| self.subject.live.object(owner).is_some());
        let has_explicit_path = self.options.names_source();
        let about_owner = match self.select_among(owned) {
            Ok(selected) => {
                let doubts = self.other_repository().into_iter().chain(self.missing_parent());
                return Ok(selected.named_by_owner().doubted(doubts));
            }
            // With --file or --values-file, continue even if the source cannot be traced from the owner.
            Err(PlacementError::Unrenderable { reason, .. }) if has_explicit_path => {
                Some(Doubt::NotRendered { reason })
            }
            Err(PlacementError::Absent { .. }) if has_explicit_path || !is_owner_known => {
                owner.map(|owner| Doubt::OwnerSourceNotFound { owner: owner.to_string() })
            }
            Err(error) => return Err(error),
        };
        let unowned = || {
            let selected = self.select_among(self.unowned_pipelines()).map_err(|error| match error {
                PlacementError::Absent { .. } => self.split_values_error().unwrap_or(error),
                error => error,
            });
            let selected = selected?;

            // Like a declaration, `--file` stands in for an owner that cannot be read, unless that seems to set resources.
            let is_vouched_for = !is_owner_known && self.options.file.is_some() && self.had_live_resources(&selected);
            self.confirm(selected.doubted(about_owner.clone().filter(|_| !is_vouched_for)))
        };
        match self.select_in_helmfiles() {
            Some(declared) if self.options.declared_environment().is_some() => declared,
            Some(Ok(selected)) => self.confirm(selected.doubted(about_owner.clone())),
            Some(Err(error @ (PlacementError::Ambiguous { .. } | PlacementError::NotRead { .. }))) => Err(error),
            // The release may also have been installed without the helmfile.
            Some(Err(error)) => unowned().map(|selected| self.with_helmfile_doubt(selected)).map_err(|_| error),
            None => unowned(),
        }
    }

    /// Why the result is unverified if Argo CD syncs from another repository.
    fn other_repository(&self) -> Option<Doubt> {
        let sources = application_sources(self.subject.live.owners.first()?).iter();
        let of_git = sources.filter(|source| self.subject.catalog.source_resolver.pulled_chart(source).is_none());
        let mut urls = of_git.map(|source| string(&source["repoURL"]));
        let url = urls.clone().next()?;
        urls.all(|url| self.subject.catalog.source_resolver.is_other_repository(url))
            .then(|| Doubt::OtherRepository { repository: repository_name(url) })
    }

    /// Why the result is unverified if the owner of the live `HelmRelease` has no source here: a `HelmRelease` of the
    /// same name in this repository may belong to another cluster.
    fn missing_parent(&self) -> Option<Doubt> {
        let parent = GitOpsOwner::from_object(self.subject.live.owners.get(1)?)?;
        self.subject
            .chain()
            .owned_by(&parent, self.snapshot)
            .is_empty()
            .then(|| Doubt::OwnerSourceNotFound { owner: parent.to_string() })
    }
}
