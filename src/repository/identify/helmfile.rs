//! The Helmfile releases and environments that may have installed a workload.

use std::collections::BTreeSet;

use super::answer::Answer;
use super::candidates::select_among;
use super::unknown::{Candidate, Role, SourceQuestion};
use super::{Sought, Source};
use crate::repository::Naming;
use crate::repository::discovery::helmfile::Release;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::error::PlacementError;
use crate::repository::files::Snapshot;
use crate::repository::prefer::prefer;
use crate::repository::render::build::Build;

/// `None` if no helmfile has the workload's release, or none of those releases reads the named file.
pub(super) fn select_in_helmfiles(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
) -> Option<Result<Source, PlacementError>> {
    let subject = sought.subject;
    let mut releases = subject.helmfile_releases();
    if let Some(environment) = naming.declared_environment().filter(|_| !releases.is_empty()) {
        releases.retain(|release| release.environment.name == environment);
        if releases.is_empty() {
            let release = subject.release_name().to_owned();
            let (environment, present) = (environment.to_owned(), environments(subject));
            return Some(Err(PlacementError::UnknownEnvironment { release, environment, present }));
        }
    }

    releases.retain(|release| reads_named_file(subject, snapshot, naming, release));
    (!releases.is_empty()).then(|| select_release(sought, snapshot, naming, &releases))
}

fn select_release(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    releases: &[&Release],
) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    let mut used = releases.to_vec();
    prefer(&mut used, |release| !release.may_be_unused);

    // These would get the same edit, which changes all of them.
    let has_same_values = |release: &&Release| {
        release.inputs() == used[0].inputs() && release.values(snapshot).merged == used[0].values(snapshot).merged
    };
    let is_one_edit = sought.accepts_twins && (naming.named_file().is_some() || used.iter().all(has_same_values));
    if is_one_edit && used.len() > 1 || naming.names_source() && used.len() == 1 {
        let mut twins = used.iter().map(|release| pipeline(subject, snapshot, release)).collect::<Vec<_>>();
        let selected = select_among(sought, snapshot, naming, vec![twins.remove(0)])?;
        return Ok(Source { twins, ..selected });
    }

    let candidates = releases.iter().map(|&release| {
        let is_used = used.iter().any(|one| std::ptr::eq(*one, release));
        Candidate {
            role: if is_used { Role::Environment } else { Role::Spare },
            names_namespace: release.namespace() == Some(subject.release_namespace()),
            ..Candidate::compared(subject, snapshot, pipeline(subject, snapshot, release), answer(subject, release))
        }
    });
    let only = SourceQuestion::new(subject, candidates.collect()).into_only()?;
    select_among(sought, snapshot, naming, vec![only])
}

/// One environment may stand for several, through a variable in a path or a helmfile for each.
fn answer(subject: Subject<'_>, release: &Release) -> Option<Answer> {
    let name = &release.environment.name;
    let mut namesakes = subject.helmfile_releases();
    namesakes.retain(|other| other.environment.name == *name);

    if namesakes.len() == 1 {
        return Some(Answer::Environment(name.clone()));
    }
    distinguishing_file(subject, release).map(Answer::File)
}

/// Those that have the workload's release.
pub(super) fn environments(subject: Subject<'_>) -> Vec<String> {
    let mut releases = subject.helmfile_releases();
    prefer(&mut releases, |release| !release.may_be_unused);
    Vec::from_iter(releases.iter().map(|release| release.environment.name.clone()).collect::<BTreeSet<_>>())
}

fn reads_named_file(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming, release: &Release) -> bool {
    let Some(path) = naming.named_file() else { return true };
    let inputs = subject.catalog.inputs(&pipeline(subject, snapshot, release).root);
    inputs.files.iter().any(|file| file == path || file.starts_with(&format!("{path}/")))
}

/// A file that `release` reads, and that the same release does not read in any other environment.
pub(super) fn distinguishing_file(subject: Subject<'_>, release: &Release) -> Option<String> {
    let releases = subject.helmfile_releases();
    let is_own = |file: &String| {
        let mut others = releases.iter().filter(|other| !other.may_be_unused && !std::ptr::eq(**other, release));
        !others.any(|other| other.reads(file))
    };
    release.values_files().rev().map(str::to_owned).chain(release.inputs()).find(is_own)
}

fn pipeline(subject: Subject<'_>, snapshot: Snapshot<'_>, release: &Release) -> Pipeline {
    Pipeline::of(Build::Helm(release.build(snapshot, subject.release_name(), &subject.workload.namespace)))
}
