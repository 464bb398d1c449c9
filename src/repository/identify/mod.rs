//! Which files deploy a workload. [`identify`] answers that for `commit`, `--from git`, the take-out and the undo.
//!
//! It applies the flags and `.kapr.yaml`, and leaves the rest to `guess/`, which compares the cluster with the deployed
//! branch. A branch under review and a planned edit are not deployed, so it then only follows the source into them.
//!
//! For example, `eu.yaml` and `us.yaml` differ only in resources, and the installed release has those of `eu.yaml`. That
//! file stays the source after a branch has given it the resources of `us.yaml`.
//!
//! The other files here answer what else needs `guess/`: which files a source may read (`footprint.rs`), what the
//! installed values say about an edit (`installed.rs`), what to ask after a refusal (`question.rs`), and what to say about
//! a guess (`best_fit.rs`).

pub(crate) mod best_fit;
pub(crate) mod footprint;
mod guess;
pub(crate) mod installed;
pub(crate) mod question;
mod source;

use std::path::Path;

pub(crate) use self::guess::candidates::select_among;
pub(crate) use self::guess::declaration_check::Findings;
use self::guess::helmfile::{check_environment, helmfile_candidates};
use self::guess::misnamed::better_source_note;
use self::guess::search::select;
use self::guess::unowned::unowned_pipelines;
use self::installed::lookalike_note;
pub(crate) use self::source::{Basis, Scope, Source};
use super::committed::SourceQuery;
use super::discovery::catalog::Catalog;
use super::discovery::pipeline::Pipeline;
use super::discovery::subject::Subject;
use super::doubt::Doubt;
use super::error::PlacementError;
use super::files::{Edits, Snapshot};
use super::render::build::Build;
use super::saved::{named_source, unusable_entry};
use super::{NamedBy, Naming};
use crate::core::model::resources::ContainerResources;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::error::Absence;
use crate::repository::live::GitOpsOwner;

/// The workload whose source is sought, and the two things that the search overlooks.
#[derive(Clone, Copy)]
pub(crate) struct Sought<'a> {
    pub subject: Subject<'a>,
    /// A file may have these in place of the installed resources, because an earlier `commit` has written them.
    pub desired: &'a ContainerResources,
    /// Several sources may fit equally well, as `--allow-shared` permits.
    pub accepts_twins: bool,
}

impl Sought<'_> {
    pub(crate) const fn without_twins(self) -> Self {
        Self { accepts_twins: false, ..self }
    }
}

/// The source of the workload, as this snapshot has it.
pub(crate) fn identify(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    let named = &named_source(subject, snapshot, naming)?;
    if let Some(repository) = unrelated_repository(subject, named) {
        let cause = Absence::SyncedElsewhere { repository: repository.to_owned() };
        return Err(PlacementError::Absent { workload: subject.workload.clone(), cause });
    }

    // Nothing is compared with the cluster if its owner leads to one source.
    if !named.names_source()
        && subject.chain().pipelines(snapshot).len() == 1
        && let Ok(source) = select(sought, snapshot, named)
        && source.is_named_by_owner
    {
        return Ok(source);
    }

    let history = DeployHistory::of(subject);
    let deployed = history.tip().edits;
    match choose_in(sought, snapshot, named, deployed) {
        // The deployed branch may lack the source, or a correction of it. Its revisions still count as rivals.
        Err(_) if !deployed.is_empty() => choose_in(sought, snapshot, named, &Edits::new()),
        chosen => chosen,
    }
}

/// The other repository that deploys the workload, unless the user names a source, or this one declares the owner.
pub(super) fn unrelated_repository<'a>(subject: Subject<'a>, naming: &Naming) -> Option<&'a str> {
    let mut owners = subject.live.owners.iter().filter_map(GitOpsOwner::from_object);
    let repository = subject.live.other_repository.as_deref().filter(|_| !naming.names_source())?;
    (!owners.any(|owner| subject.catalog.owners.iter().any(|declared| declared.is(&owner)))).then_some(repository)
}

/// Chooses the source in one revision, and follows it into this snapshot.
fn choose_in(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    revision: &Edits,
) -> Result<Source, PlacementError> {
    let then = Snapshot { edits: revision, ..snapshot };
    let mut chosen = choose(sought, then, naming)?;
    chosen.note = lookalike_note(sought, then, &chosen.naming, &chosen.resolved.leaf)
        .or_else(|| better_source_note(sought, then, &chosen))
        .or_else(|| unused_entry_note(sought.subject, naming, &chosen));
    if revision == snapshot.edits {
        return Ok(chosen);
    }

    let now = select_among(sought, snapshot, &chosen.naming, vec![chosen.pipeline.clone()])?;
    Ok(now.identified_as(&chosen))
}

fn choose(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    if !naming.has_saved_file() {
        return if naming.names_source() { select(sought, snapshot, naming) } else { search(sought, snapshot, naming) };
    }

    let unnamed = naming.without_source();
    if naming.named_by != Some(NamedBy::EntryWithoutCluster) {
        // The saved file may be out of date. Its error is reported unless the search leaves a choice.
        return match select(sought, snapshot, naming) {
            Ok(source) => Ok(Source { alternative: Some(unnamed), ..source }),
            Err(error) => search(sought, snapshot, &unnamed)
                .map_err(|other| if matches!(other, PlacementError::Ambiguous { .. }) { other } else { error }),
        };
    }

    // Such an entry may be another cluster's, so it never breaks a tie.
    let is_environment_known = subject.live.owner().is_some() || subject.live.release.is_some();
    let entry = Naming { named_by: Some(NamedBy::Entry), ..naming.clone() };
    match search(sought, snapshot, &unnamed) {
        Err(error @ PlacementError::Ambiguous { .. }) => Err(error),
        Ok(source) if is_environment_known => Ok(Source { alternative: Some(entry), ..source }),
        Ok(source) if naming.values_paths.is_empty() && reads_named_file_in(subject, naming, &source) => Ok(source),
        _ => {
            Ok(select(sought, snapshot, naming)?.doubted((!is_environment_known).then_some(Doubt::EntryWithoutCluster)))
        }
    }
}

/// For a guess that has taken the place of a saved file, which may be mistyped or out of date.
fn unused_entry_note(subject: Subject<'_>, naming: &Naming, chosen: &Source) -> Option<String> {
    let is_unused = naming.named_by == Some(NamedBy::Entry) && chosen.naming.named_by != naming.named_by;
    let path = naming.named_file().filter(|_| is_unused && !reads_named_file_in(subject, naming, chosen))?;

    Some(format!("{}, so kapr has chosen {}", unusable_entry(path, subject.workload), chosen.pipeline.label()))
}

fn reads_named_file_in(subject: Subject<'_>, naming: &Naming, source: &Source) -> bool {
    let reads = |file| source.resolved.builds().any(|build| subject.catalog.inputs(build).files.contains(file));
    naming.named_file().is_some_and(reads)
}

/// The overlays that are saved for the other workloads of the namespace break a tie, and confirm or contradict a guess.
fn search(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Result<Source, PlacementError> {
    let selected = select(sought, snapshot, naming);
    if naming.saved_overlays.is_empty() {
        return selected;
    }

    match selected {
        Err(PlacementError::Ambiguous { ref origins, .. }) => {
            let mut fitting = saved_sources(sought, snapshot, naming);
            fitting.retain(|source| origins.contains(&source.pipeline.label()));
            fitting.dedup_by(|one, other| one.pipeline == other.pipeline);

            fitting.pop().filter(|_| fitting.is_empty()).map_or(selected, Ok)
        }
        Ok(guess) if guess.is_best_of_several && sought.subject.live.is_unmanaged() => {
            Ok(compare_with_saved(sought, snapshot, naming, guess))
        }
        _ => selected,
    }
}

fn compare_with_saved(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming, guess: Source) -> Source {
    // Each application may have an entry, and few of them can have this workload.
    let candidates = unowned_pipelines(sought, snapshot, naming).iter().map(Pipeline::label).collect::<Vec<_>>();
    let mut related = naming.clone();
    related.saved_overlays.retain(|path| candidates.iter().any(|label| Path::new(label).starts_with(path)));

    let mut declared = saved_sources(sought, snapshot, &related);
    declared.retain(|source| !source.is_best_of_several);
    if declared.iter().any(|source| source.pipeline == guess.pipeline) {
        return Source { is_best_of_several: false, ..guess };
    }
    guess.doubted(declared.first().map(|source| Doubt::DeclaredForNeighbor { other: source.pipeline.label() }))
}

/// The workload's source in each overlay that is saved for its namespace.
fn saved_sources(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<Source> {
    let sources = naming.saved_overlays.iter().filter_map(|path| {
        let overlay = Naming { file: Some(path.clone()), ..naming.clone() };
        select(sought.without_twins(), snapshot, &overlay).ok()
    });
    sources.collect()
}

/// The source that `earlier` was at another commit, whose branch may have moved it or changed its owner.
pub(crate) fn follow(sought: Sought<'_>, snapshot: Snapshot<'_>, earlier: &Source) -> Result<Source, PlacementError> {
    Ok(select_again(sought, snapshot, &earlier.naming, &earlier.pipeline)?.identified_as(earlier))
}

fn select_again(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    earlier: &Pipeline,
) -> Result<Source, PlacementError> {
    let owned = sought.subject.chain().pipelines(snapshot);
    let same = owned.iter().filter(|pipeline| pipeline.label() == earlier.label()).cloned().collect::<Vec<_>>();
    if !same.is_empty() {
        return select_among(sought, snapshot, naming, same);
    }
    // If the repository declares the owner, the branch may have changed what it deploys.
    let is_declared = matches!(&earlier.root, Build::Helm(helm) if naming.declares(helm));
    if earlier.hops.is_empty() && !owned.is_empty() && !is_declared {
        return select_among(sought, snapshot, naming, owned);
    }
    match select_among(sought, snapshot, naming, vec![earlier.clone()]) {
        Err(error) if has_moved(snapshot, earlier) => select(sought, snapshot, naming).map_err(|_| error),
        selected => selected,
    }
}

fn has_moved(snapshot: Snapshot<'_>, pipeline: &Pipeline) -> bool {
    let Build::Manifests(manifests) = &pipeline.root else { return false };
    manifests.entries.iter().any(|entry| !snapshot.has(entry))
}

/// Tries an edit in the source, and then in its alternative.
pub(crate) fn with_source<T>(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    edit: impl Fn(&Source) -> Result<T, PlacementError>,
) -> Result<T, PlacementError> {
    let source = identify(sought, snapshot, naming)?;
    edit(&source).or_else(|error| {
        let Some(alternative) = &source.alternative else { return Err(error) };
        identify(sought, snapshot, alternative).and_then(|other| edit(&other)).map_err(|_| error)
    })
}

/// Compares each workload with its declaration, and lets all of them rely on the result. Call it before any is placed.
pub(crate) fn pool_findings(catalog: &mut Catalog, selected: &[SourceQuery]) {
    let checkout = Snapshot::unedited(&catalog.files);
    for query @ SourceQuery { workload, live, options } in selected {
        let subject = Subject { catalog, workload, live };
        let Ok(naming) = named_source(subject, checkout, &options.naming) else { continue };
        let sought = Sought { subject, desired: &query.live_values(), accepts_twins: options.allow_shared };

        // The placement reports a failure. Installed values are the same for all workloads of a release.
        for snapshot in [DeployHistory::of(subject).tip(), checkout] {
            if naming.declared_environment().is_some() {
                let _ = check_environment(subject, snapshot, &naming, helmfile_candidates(subject, snapshot, &naming));
            } else if naming.names_chart() && live.release.is_none() {
                let _ = select(sought, snapshot, &naming);
            }
        }
    }
    catalog.findings.pool();
}
