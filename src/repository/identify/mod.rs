//! Which files deploy a workload. [`identify`] answers that for `commit`, `--from git`, the take-out and the undo.
//!
//! kapr knows the source if a declaration names it, if an owner leads to exactly one, or if there is exactly one candidate
//! and the cluster does not contradict it. Otherwise the result is a question. Resemblance only orders its answers.
//!
//! The candidates are those of the deployed branch. A branch under review and a planned edit are not deployed, so kapr
//! only follows the source into them.
//!
//! | step | files |
//! |---|---|
//! | list the candidates | `search.rs`, `candidates.rs`, `unowned.rs`, `bases.rs`, `values_files.rs`, `helmfile.rs` |
//! | compare them with the cluster | `fit.rs`, `facts.rs`, `release.rs`, `deployed.rs` |
//! | ask, and check the answer | `unknown.rs`, `offers.rs`, `answer.rs`, `verdict.rs` |
//! | choose for an undo | `undone.rs` |
//! | ask for a source that is no candidate | `question.rs` |

pub(crate) mod answer;
mod bases;
mod candidates;
mod deployed;
mod facts;
mod fit;
pub(crate) mod footprint;
mod helmfile;
pub(crate) mod installed;
pub(crate) mod offers;
pub(crate) mod question;
mod release;
mod search;
mod source;
pub(crate) mod undone;
pub(crate) mod unknown;
mod unowned;
mod values_files;
pub(crate) mod verdict;

use self::answer::Answer;
pub(crate) use self::candidates::{names_namespace, select_among};
use self::search::select;
pub(crate) use self::source::{Basis, Scope, Source};
use self::unknown::SourceQuestion;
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

/// The workload whose source is sought.
#[derive(Clone, Copy)]
pub(crate) struct Sought<'a> {
    pub subject: Subject<'a>,
    pub desired: &'a ContainerResources,
    /// One edit may change several candidates, as `--allow-shared` permits.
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
        Err(question @ PlacementError::UnknownSource(_)) => Err(question),
        // The deployed branch may lack the source, or a correction of it.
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
    chosen.note = unused_entry_note(sought.subject, naming, &chosen);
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
            Err(error) => search(sought, snapshot, &unnamed).map_err(|other| other.question_or(error)),
        };
    }

    // Such an entry may be another cluster's, so it counts only for the candidate that fits best.
    let is_environment_known = subject.live.owner().is_some() || subject.live.release.is_some();
    let entry = Naming { named_by: Some(NamedBy::Entry), ..naming.clone() };
    match search(sought, snapshot, &unnamed) {
        Err(PlacementError::UnknownSource(question)) if !fits_best(subject, naming, &question) => {
            Err(PlacementError::UnknownSource(question))
        }
        Ok(source) if is_environment_known => Ok(Source { alternative: Some(entry), ..source }),
        Ok(source) if naming.values_paths.is_empty() && reads_named_file_in(subject, naming, &source) => Ok(source),
        _ => {
            Ok(select(sought, snapshot, naming)?.doubted((!is_environment_known).then_some(Doubt::EntryWithoutCluster)))
        }
    }
}

fn fits_best(subject: Subject<'_>, naming: &Naming, question: &SourceQuestion) -> bool {
    let [first, others @ ..] = &question.candidates[..] else { return false };
    let resolved = first.pipeline.resolve(subject.catalog, Snapshot::unedited(&subject.catalog.files));
    let files = resolved.map_or_default(|resolved| deployed::files_of(subject, &resolved));

    let distance = |fit: &Option<fit::Fit>| fit.as_ref().map(fit::Fit::distance);
    let has_equal = others.iter().any(|other| distance(&other.fit) == distance(&first.fit));
    naming.named_file().is_some_and(|named| files.iter().any(|file| file == named)) && !has_equal
}

/// For the only candidate, if it has taken the place of a saved file, which may be mistyped or out of date.
fn unused_entry_note(subject: Subject<'_>, naming: &Naming, chosen: &Source) -> Option<String> {
    let is_unused = naming.named_by == Some(NamedBy::Entry) && chosen.naming.named_by != naming.named_by;
    let path = naming.named_file().filter(|_| is_unused && !reads_named_file_in(subject, naming, chosen))?;

    Some(format!("{}, so kapr has chosen {}", unusable_entry(path, subject.workload), chosen.pipeline.label()))
}

fn reads_named_file_in(subject: Subject<'_>, naming: &Naming, source: &Source) -> bool {
    let reads = |file| source.resolved.builds().any(|build| subject.catalog.inputs(build).files.contains(file));
    naming.named_file().is_some_and(reads)
}

/// An overlay that is saved for another workload of the namespace answers the question too, unless it is refuted.
fn search(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Result<Source, PlacementError> {
    let selected = select(sought, snapshot, naming);
    let Err(PlacementError::UnknownSource(question)) = &selected else { return selected };

    let saved = naming.saved_overlays.iter().map(|path| Answer::of_path(snapshot.files, path));
    let mut named = saved.filter_map(|answer| question.selected_by(&answer)).collect::<Vec<_>>();
    named.sort_by_cached_key(|candidate| candidate.pipeline.label());
    named.dedup();

    let [only] = named[..] else { return selected };
    let Some(answer) = only.answer.as_ref().filter(|_| !only.is_refuted) else { return selected };
    select(sought, snapshot, &Naming { file: answer.naming().file, ..naming.clone() })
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
