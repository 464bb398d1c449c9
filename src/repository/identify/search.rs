//! The order of the search: the live owner, a declaration, the helmfiles, and then whatever else has the workload.

use super::candidates::select_among;
use super::helmfile::select_in_helmfiles;
use super::unowned::select_unowned;
use crate::repository::discovery::declaration::declared_build;
use crate::repository::discovery::owner::{application_sources, repository_name};
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::error::{Absence, PlacementError};
use crate::repository::files::Snapshot;
use crate::repository::identify::installed::had_live_resources;
use crate::repository::identify::{Sought, Source};
use crate::repository::json::{self, string};
use crate::repository::live::GitOpsOwner;
use crate::repository::render::build::Build;
use crate::repository::{DeclaredRelease, Naming};

/// An owner that leads to a source comes before a declaration, which must then agree with it.
pub(crate) fn select(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Result<Source, PlacementError> {
    if let Some(assumed) = &naming.assumed {
        let selected = select_among(sought, snapshot, naming, vec![assumed.clone()])?;
        return Ok(Source { is_named_by_owner: !assumed.hops.is_empty(), ..selected });
    }

    let Some(declared) = naming.declared_release() else { return discover(sought, snapshot, naming) };
    let undeclared = Naming { declaration: None, ..naming.clone() };
    let last_file = declared.values_files.iter().rfind(|file| snapshot.files.has(file));
    let by_file = Naming { file: last_file.cloned(), ..undeclared.clone() };

    let is_owned = !matches!(
        select_among(sought, snapshot, &by_file, sought.subject.chain().pipelines(snapshot)),
        Err(PlacementError::Absent { .. } | PlacementError::Unrenderable { .. })
    );
    let is_saved = declared.name.is_some();
    let selected = if is_owned {
        discover(sought, snapshot, &by_file)
    } else {
        select_declared(sought, snapshot, naming, declared)
    };
    let selected = match selected {
        // An Application may have further sources, and an entry may be out of date.
        Err(error @ (PlacementError::Absent { .. } | PlacementError::NotRead { .. })) if is_saved => {
            return discover(sought, snapshot, &undeclared).map_err(|other| other.question_or(error));
        }
        selected => selected,
    };
    Ok(selected?.chosen_with(naming))
}

fn select_declared(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    declared: &DeclaredRelease,
) -> Result<Source, PlacementError> {
    let build = Build::Helm(declared_build(sought.subject, declared));
    let mut selected = select_among(sought, snapshot, naming, vec![Pipeline::of(build.clone())]);
    if let Err(PlacementError::Absent { cause: Absence::NotRendered { origin }, .. }) = &mut selected
        && let Some(file) = naming.untracked_files(snapshot.files, &build).first()
    {
        *origin = format!("{file} is not in git, and the rest of its declaration");
    }

    Ok(Source { is_named_by_owner: sought.subject.live.owner().is_some(), ..selected? })
}

/// Selects among the pipelines of the live owner or, failing that, among those that need no owner.
fn discover(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Result<Source, PlacementError> {
    let Sought { subject, desired, .. } = sought;
    let owner = subject.live.owner();
    let owned = owner.as_ref().map_or_default(|owner| subject.chain().owned_by(owner, snapshot));
    let is_owner_known = !owned.is_empty() || owner.as_ref().is_some_and(|owner| subject.live.object(owner).is_some());
    let has_explicit_path = naming.names_source();
    let about_owner = match select_among(sought, snapshot, naming, owned) {
        Ok(selected) => {
            let doubts = other_repository(subject).into_iter().chain(missing_parent(subject, snapshot));
            return Ok(selected.named_by_owner().doubted(doubts));
        }
        // With --file or --values-file, continue even if the source cannot be traced from the owner.
        Err(PlacementError::Unrenderable { reason, .. }) if has_explicit_path => Some(Doubt::NotRendered { reason }),
        Err(PlacementError::Absent { .. }) if has_explicit_path || !is_owner_known => {
            owner.map(|owner| Doubt::OwnerSourceNotFound { owner: owner.to_string() })
        }
        Err(error) => return Err(error),
    };
    let unowned = || {
        let selected = select_unowned(sought, snapshot, naming)?;

        // Like a declaration, `--file` stands in for an owner that cannot be read, unless that seems to set resources.
        let is_vouched_for =
            !is_owner_known && naming.file.is_some() && had_live_resources(subject, &selected, desired);
        confirm(subject, naming, selected.doubted(about_owner.clone().filter(|_| !is_vouched_for)))
    };
    match select_in_helmfiles(sought, snapshot, naming) {
        Some(declared) if naming.declared_environment().is_some() => declared,
        Some(Ok(selected)) => confirm(subject, naming, selected.doubted(about_owner.clone())),
        Some(Err(error @ (PlacementError::UnknownSource(_) | PlacementError::NotRead { .. }))) => Err(error),
        // The release may also have been installed without the helmfile.
        Some(Err(error)) => unowned().map_err(|_| error),
        None => unowned(),
    }
}

/// Refuses a source that no owner points to, if its doubts weigh too much.
fn confirm(subject: Subject<'_>, naming: &Naming, selected: Source) -> Result<Source, PlacementError> {
    let doubt = without_installed_values(subject, &selected).filter(|_| naming.named_file().is_none());
    let selected = selected.doubted(doubt);

    selected.doubts.check(selected.basis, subject.workload, &selected.pipeline.label())?;
    Ok(selected)
}

/// Without the installed values, only equal resources suggest that nothing overrides the chart's files.
fn without_installed_values(subject: Subject<'_>, selected: &Source) -> Option<Doubt> {
    let is_chart = matches!(selected.resolved.leaf, Build::Helm(_));
    let rendered = selected.rendered.as_ref().filter(|_| is_chart && subject.live.release.is_none())?;

    let [in_git, live] = [rendered, &subject.live.workload].map(|workload| {
        json::containers(workload).map(|(_, one)| json::resources(&one["resources"])).collect::<Vec<_>>()
    });
    Some(if in_git == live { Doubt::InstalledValuesUnreadable } else { Doubt::UnreadableValuesSetResources })
}

/// Why the result is unverified if Argo CD syncs from another repository.
fn other_repository(subject: Subject<'_>) -> Option<Doubt> {
    let sources = application_sources(subject.live.owners.first()?).iter();
    let of_git = sources.filter(|source| subject.catalog.source_resolver.pulled_chart(source).is_none());
    let mut urls = of_git.map(|source| string(&source["repoURL"]));
    let url = urls.clone().next()?;
    urls.all(|url| subject.catalog.source_resolver.is_other_repository(url))
        .then(|| Doubt::OtherRepository { repository: repository_name(url) })
}

/// Why the result is unverified if the owner of the live `HelmRelease` has no source here: a `HelmRelease` of the
/// same name in this repository may belong to another cluster.
fn missing_parent(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Option<Doubt> {
    let parent = GitOpsOwner::from_object(subject.live.owners.get(1)?)?;
    subject
        .chain()
        .owned_by(&parent, snapshot)
        .is_empty()
        .then(|| Doubt::OwnerSourceNotFound { owner: parent.to_string() })
}
