//! The choice of the Helmfile release and environment that installed a workload.

use std::collections::BTreeSet;

use serde_json::Value;

use super::candidates::select_among;
use super::declaration_check::{Finding, contradiction, lacks_settings_of, mismatch_of};
use super::deployed::lasting_mismatch;
use super::past::{Compared, Past};
use super::release::{installed_values, prefer_identical};
use super::rival::Rivalry;
use crate::repository::Naming;
use crate::repository::discovery::helmfile::{Release, releases};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::identify::{Basis, Sought, Source};

use super::facts::{Mismatch, Remaining, rule_out};
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::doubt::{Doubt, Doubts};
use crate::repository::error::{PlacementError, list};

use crate::repository::prefer::prefer;
use crate::repository::render::build::Build;

/// A release that may be the workload's, compared with the installed values.
#[derive(Clone)]
pub(crate) struct Candidate<'a> {
    release: &'a Release,
    mismatch: Mismatch,
    /// It could be compared with the cluster.
    is_known: bool,
    /// Any difference may be due to a value from outside git.
    is_consistent: bool,
}

/// For a source that was found without the helmfile, because no environment has the installed values. A release
/// that reads the same values may be this one with newer values, or another one.
pub(crate) fn with_helmfile_doubt(subject: Subject<'_>, mut selected: Source) -> Source {
    let Build::Helm(helm) = &selected.resolved.leaf else { return selected };
    let shares_values =
        |release: &&Release| helm.files.last().map_or(release.chart == helm.chart, |file| release.reads(file));
    if let Some(release) = subject.helmfile_releases().into_iter().find(shares_values) {
        selected.doubts.add(Doubt::OtherHelmfileEnvironment { release: release.label() });
    }
    selected
}

/// `None` if no helmfile has the workload's release, or none of those releases reads the named file.
pub(crate) fn select_in_helmfiles(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
) -> Option<Result<Source, PlacementError>> {
    let subject = sought.subject;
    let all = helmfile_candidates(subject, snapshot, naming);
    let mut candidates = match check_environment(subject, snapshot, naming, all.clone()) {
        Ok(declared) => declared,
        Err(error) => return Some(Err(error)),
    };
    candidates.retain(|candidate| reads_named_file(subject, snapshot, naming, candidate.release));
    drop_unused(&mut candidates);
    (!candidates.is_empty()).then(|| select_environment(sought, snapshot, naming, candidates, all))
}

/// Keeps the candidates of the declared environment, if any. Refuses one that the facts rule out in favor of another.
pub(crate) fn check_environment<'a>(
    subject: Subject<'a>,
    snapshot: Snapshot<'a>,
    naming: &Naming,
    mut all: Vec<Candidate<'a>>,
) -> Result<Vec<Candidate<'a>>, PlacementError> {
    let Some(environment) = naming.declared_environment().filter(|_| !all.is_empty()) else { return Ok(all) };
    let mut declared = all.clone();
    declared.retain(|candidate| candidate.release.environment.name == environment);

    drop_unused(&mut all);
    let Some(first) = declared.first() else {
        let release = subject.release_name().to_owned();
        return Err(PlacementError::UnknownEnvironment {
            release,
            environment: environment.to_owned(),
            present: names(&all),
        });
    };

    all.retain(|other| other.release.environment.name != environment);
    let origin = format!("environment {environment}");
    let declaration = format!("{origin} {}", snapshot.edits.is_empty());
    let mut rivals = all.clone();
    rivals.retain(|other| other.is_known && declared.iter().all(|one| other.mismatch.refutes(&one.mismatch)));
    keep_possible(&mut rivals);
    let finding = match rivals.first() {
        Some(rival) => {
            let description = format!("in environment {}", names(&rivals).join(" or "));
            Finding::Contradicted(contradiction(subject, origin, &first.mismatch, &rival.mismatch, description))
        }
        None if !all.is_empty() && rival_of(&all, &declared).is_some() => Finding::Confirmed,
        None => Finding::Neutral,
    };
    subject.catalog.findings.check(&declaration, subject.workload, || finding).map(|_| declared)
}

/// The environments of the workload's release that no fact contradicts.
pub(crate) fn possible_environments(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<String> {
    let mut candidates = helmfile_candidates(subject, snapshot, naming);
    drop_unused(&mut candidates);
    let remaining = keep_possible(&mut candidates);
    candidates.retain(|one| remaining == Remaining::Possible && (one.is_consistent || one.mismatch.source.is_empty()));
    names(&candidates)
}

fn reads_named_file(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming, release: &Release) -> bool {
    let Some(path) = naming.named_file() else { return true };
    let inputs = subject.catalog.inputs(&pipeline(subject, snapshot, release).root);
    inputs.files.iter().any(|file| file == path || file.starts_with(&format!("{path}/")))
}

/// `candidates`: those of `all` that the user's flags allow.
fn select_environment<'a>(
    sought: Sought<'a>,
    snapshot: Snapshot<'a>,
    naming: &Naming,
    mut candidates: Vec<Candidate<'a>>,
    mut all: Vec<Candidate<'a>>,
) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    drop_unused(&mut all);
    if subject.live.release.is_none() {
        return select_among(
            sought,
            snapshot,
            naming,
            candidates.iter().map(|candidate| pipeline(subject, snapshot, candidate.release)).collect(),
        );
    }

    let workload = subject.workload.clone();
    let remaining = keep_possible(&mut candidates);
    prefer_identical(
        sought,
        snapshot,
        &mut candidates,
        |one| Vec::from_iter(one.release.inputs()),
        |one, snapshot| one.release.values(snapshot).merged,
    );
    if let Some((file, rival)) = naming.named_file().zip(rival_of(&candidates, &all)) {
        return Err(PlacementError::NotRead { workload, file: file.to_owned(), origin: rival.release.label() });
    }

    let first = candidates[0].release;
    let has_drifted = candidates.iter().all(|candidate| !candidate.is_consistent);
    let mut doubts = Doubts::default().with(has_drifted.then(|| drift(first)));
    if naming.names_source() {
        doubts = doubts.with(all.iter().find_map(|other| lacks_settings_of(&candidates[0].mismatch, &other.mismatch)));
    } else {
        weigh_rivals(&mut candidates, &all, &mut doubts);
    }
    doubts.check(Basis::of(naming, false), subject.workload, &first.label())?;

    let mut twins =
        candidates.iter().map(|candidate| pipeline(subject, snapshot, candidate.release)).collect::<Vec<_>>();
    if twins.len() > 1 && !sought.accepts_twins {
        let origins = twins.iter().map(Pipeline::label).collect();
        let possible = candidates.iter().filter(|_| remaining == Remaining::Possible);
        let files = possible.filter_map(|candidate| distinguishing_file(subject, candidate.release)).collect();
        return Err(PlacementError::Ambiguous { workload, origins, files });
    }
    let selected = select_among(sought, snapshot, naming, vec![twins.remove(0)])?;
    let selected = Source { doubts, twins, ..selected };

    let is_guess = all.len() > candidates.len() && !naming.names_source();
    Ok(if is_guess { selected.best_of_several().check_history(subject) } else { selected })
}

/// A file that `release` reads, and that the same release does not read in any other environment.
pub(crate) fn distinguishing_file(subject: Subject<'_>, release: &Release) -> Option<String> {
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

pub(crate) fn helmfile_candidates<'a>(
    subject: Subject<'a>,
    snapshot: Snapshot<'a>,
    naming: &Naming,
) -> Vec<Candidate<'a>> {
    let mut all = subject
        .helmfile_releases()
        .into_iter()
        .map(|release| compare(subject, snapshot, naming, release))
        .collect::<Vec<_>>();

    // To read the helmfile of an earlier commit is slow, and only an environment with a rival needs it.
    let has_rival =
        all.iter().any(|one| all.iter().any(|other| Rivalry::between(&one.mismatch, &other.mismatch).is_some()));
    for Candidate { release, mismatch, .. } in all.iter_mut().filter(|_| has_rival) {
        mismatch.past = past_of(subject, snapshot, release, |then| values_in_helmfile_of(then, release));
    }

    // A value from outside git may replace a placeholder that all environments have.
    let used = all.iter().filter(|one| !one.release.may_be_unused).map(|one| one.mismatch.clone()).collect::<Vec<_>>();
    for candidate in all.iter_mut().filter(|one| one.release.has_outside_values() && used.len() > 1) {
        let Mismatch { live, source, .. } = &candidate.mismatch;
        candidate.is_consistent |= source.iter().all(|(field, value)| {
            live.contains_key(field) && used.iter().all(|other| other.source.get(field) == Some(value))
        });
    }
    all
}

fn compare<'a>(subject: Subject<'a>, snapshot: Snapshot<'a>, naming: &Naming, release: &'a Release) -> Candidate<'a> {
    let files = Vec::from_iter(release.inputs());
    let Some(installed) = installed_values(subject, snapshot) else {
        let mismatch = lasting_mismatch(subject, snapshot, &files, |then| {
            mismatch_of(subject, then, &release.build(then, subject.release_name(), &subject.workload.namespace))
        });
        let is_known = mismatch.is_some();
        return Candidate { release, is_consistent: true, is_known, mismatch: mismatch.unwrap_or_default() };
    };

    let mismatch = lasting_mismatch(subject, snapshot, &files, |then| {
        Some(Mismatch::between(&release.values(then).merged, installed.config))
    });
    let past = past_of(subject, snapshot, release, |then| release.values(then).merged);
    let mismatch = Mismatch { past, ..mismatch.unwrap_or_default() };

    let is_declared = naming.declared_environment() == Some(&release.environment.name);
    let may_lack_values =
        is_declared || release.has_outside_values() || release.values(snapshot).unknown_reason.is_some();
    let is_consistent = mismatch.source.is_empty() && (mismatch.live.is_empty() || may_lack_values);
    Candidate { release, is_consistent, is_known: true, mismatch }
}

fn past_of(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    release: &Release,
    values_in: impl Fn(Snapshot<'_>) -> Value,
) -> Past {
    let files = Vec::from_iter(release.inputs());
    let source = Compared { name: &release.environment.name, files: &files, last_file: release.values_files().last() };
    Past::of(subject, snapshot, source, values_in)
}

/// The values of the release as the helmfile of that snapshot declares it.
fn values_in_helmfile_of(snapshot: Snapshot<'_>, release: &Release) -> Value {
    let all = releases(snapshot, &release.environment);
    let same = all.iter().find(|one| one.name() == release.name() && one.namespace() == release.namespace());
    same.unwrap_or(release).values(snapshot).merged
}

/// An environment that may be unused is this one only if no other fits.
fn drop_unused(candidates: &mut Vec<Candidate<'_>>) {
    let consistent = candidates.iter().filter(|candidate| candidate.is_consistent).collect::<Vec<_>>();
    if consistent.is_empty() || consistent.iter().any(|candidate| !candidate.release.may_be_unused) {
        prefer(candidates, |candidate| !candidate.release.may_be_unused);
    }
}

fn keep_possible(candidates: &mut Vec<Candidate<'_>>) -> Remaining {
    if candidates.iter().any(|candidate| !candidate.is_known) {
        return Remaining::Possible;
    }
    rule_out(candidates, |candidate| candidate.mismatch.clone())
}

fn names(candidates: &[Candidate<'_>]) -> Vec<String> {
    let names = candidates.iter().map(|candidate| candidate.release.environment.name.clone());
    Vec::from_iter(names.collect::<BTreeSet<_>>())
}

/// An environment that rules out all of the `chosen` ones.
fn rival_of<'c, 'a>(chosen: &[Candidate<'a>], all: &'c [Candidate<'a>]) -> Option<&'c Candidate<'a>> {
    let mut known = all.iter().filter(|other| other.is_known);
    known.find(|Candidate { mismatch: other, .. }| {
        chosen.iter().all(|one| other.rules_out(&one.mismatch) && !other.allows_declaring(&one.mismatch))
    })
}

/// An environment that rivals all of the `chosen` ones joins them, or else raises a doubt.
fn weigh_rivals<'a>(chosen: &mut Vec<Candidate<'a>>, all: &[Candidate<'a>], doubts: &mut Doubts) {
    let others = all.iter().filter(|other| !chosen.iter().any(|one| std::ptr::eq(one.release, other.release)));

    let mut undecided = Vec::new();
    for other in others {
        let each = chosen.iter().map(|one| Rivalry::between(&one.mismatch, &other.mismatch));
        let Some(weakest) = each.collect::<Option<Vec<_>>>().into_iter().flatten().max() else { continue };
        match weakest.doubt(other.release.label()) {
            Some(doubt) => doubts.add(doubt),
            None => undecided.push(other.clone()),
        }
    }
    chosen.extend(undecided);
}

fn drift(release: &Release) -> Doubt {
    let files = release.values_files().map(str::to_owned).collect::<Vec<_>>();
    let files = if files.is_empty() { release.label() } else { list(&files) };
    Doubt::ValuesDiffer { files }
}
