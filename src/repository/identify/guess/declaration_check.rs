//! Checks that a declared release is this cluster's, and not another environment's.
//!
//! A difference from the cluster proves little, because it may wait for a deploy or come from outside git. So kapr
//! looks for a **rival**: the declaration with another values file, or without one of its own. If the facts rule the
//! declaration out in favor of a rival, it is refused. Say that `staging.yaml` sets `SITE=test`, and the live workload
//! has `SITE=www`. With `prod.yaml` on top, the chart renders `www`, so a declaration of `staging.yaml` is refused.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::deployed::lasting_mismatch;
use super::facts::{Mismatch, facts};
use super::past::Past;
use super::release::installed_values;
use crate::core::model::workload::WorkloadRef;
use crate::repository::Naming;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::error::{PlacementError, list};
use crate::repository::files::{Snapshot, folder};
use crate::repository::memo::Memo;
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::render::helm::user_values;
use crate::repository::revisions::coverage::{Coverage, MissingHistory};

/// The most other values files that are tried. Each may take a render.
const MAX_RIVAL_FILES: usize = 4;

/// What a workload shows about its declaration.
#[derive(Clone, Debug)]
pub(crate) enum Finding {
    /// Nothing tells the environments apart.
    Neutral,
    /// It differs, for this reason, but nothing else fits better.
    Doubted(Doubt),
    Contradicted(PlacementError),
    /// It rules out all other environments.
    Confirmed,
}

/// Many workloads look the same in all environments, so they rely on the findings of the others.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    by_workload: Memo<(String, WorkloadRef), Finding>,
    /// Only [`Self::pool`] changes this, so no verdict depends on which workload was placed first.
    refuted: BTreeMap<String, PlacementError>,
}

impl Findings {
    /// Returns why an edit is not verified. `examine` is called once for each workload.
    pub(super) fn check(
        &self,
        declaration: &str,
        workload: &WorkloadRef,
        examine: impl FnOnce() -> Finding,
    ) -> Result<Option<Doubt>, PlacementError> {
        let own = self.by_workload.get_or_compute((declaration.to_owned(), workload.clone()), examine);
        match (own, self.refuted.get(declaration).cloned()) {
            (Finding::Contradicted(error), _) | (_, Some(error)) => Err(error),
            (Finding::Doubted(reason), None) => Ok(Some(reason)),
            (Finding::Neutral | Finding::Confirmed, None) => Ok(None),
        }
    }

    /// A declaration is refuted for all workloads if one contradicts it, and none confirms it.
    pub(crate) fn pool(&mut self) {
        let all = self.by_workload.entries();
        for ((declaration, _), finding) in &all {
            if let Finding::Contradicted(error) = finding {
                self.refuted.entry(declaration.clone()).or_insert_with(|| error.clone());
            }
        }
        for ((declaration, _), _) in all.iter().filter(|(_, finding)| matches!(finding, Finding::Confirmed)) {
            self.refuted.remove(declaration);
        }
    }
}

struct Rival {
    files: Vec<String>,
    /// Such as `with prod.yaml`.
    description: String,
}

/// Returns why an edit is not verified.
pub(super) fn check_declared_release(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    helm: &HelmBuild,
) -> Result<Option<Doubt>, PlacementError> {
    let is_checkout = snapshot.edits.is_empty();
    let declaration = format!("{:?} {:?} {:?} {is_checkout}", subject.live.release_key(), helm.namespace, helm.files);
    subject.catalog.findings.check(&declaration, subject.workload, || examine(subject, snapshot, naming, helm))
}

fn examine(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming, helm: &HelmBuild) -> Finding {
    let own = lasting_mismatch(subject, snapshot, &helm.files, |then| mismatch_of(subject, then, helm));
    let Some(own) = own.filter(|own| !own.fields().is_empty()) else { return Finding::Neutral };
    let of_last_file = contradicted_by_last_file(snapshot, helm, &own);
    // One `--values-file` may be one of several layers, so only what it sets itself can speak against it.
    let is_whole = naming.declares(helm) || helm.files.is_empty() && !naming.names_source();
    if !is_whole && of_last_file.is_empty() {
        return Finding::Neutral;
    }

    let own = with_past(subject, snapshot, helm, own);
    let mut doubt = None;
    for Rival { files, description } in rivals(subject, snapshot, helm, &own, is_whole) {
        let rival = HelmBuild { files, ..helm.clone() };
        let Some(other) = mismatch_of(subject, snapshot, &rival) else { continue };
        let other = with_past(subject, snapshot, &rival, other);
        let adds_nothing_wrong = other.source.keys().all(|field| own.source.contains_key(field));
        let concerns_file = is_whole || of_last_file.iter().any(|field| !other.live.contains_key(field));
        if other.refutes(&own) && (adds_nothing_wrong || other.corrects(&own)) && concerns_file {
            let origin = Build::Helm(helm.clone()).label();
            return Finding::Contradicted(contradiction(subject, origin, &own, &other, description));
        }
        doubt = doubt.or_else(|| lacks_settings_of(&own, &other).filter(|_| concerns_file));
    }

    if of_last_file.is_empty() {
        return doubt.map_or(Finding::Neutral, Finding::Doubted);
    }
    Finding::Doubted(Doubt::DeclarationDiffers { fields: field_list(&of_last_file) })
}

/// For a `declared` source that lacks live values of the `other`, and that only the release's history keeps from a refusal.
pub(super) fn lacks_settings_of(declared: &Mismatch, other: &Mismatch) -> Option<Doubt> {
    let lacking = declared.live.keys().filter(|field| !other.live.contains_key(*field)).collect::<Vec<_>>();
    let is_doubted = !lacking.is_empty() && other.allows_declaring(declared);
    is_doubted.then(|| Doubt::DeclarationDiffers { fields: field_list(lacking) })
}

fn with_past(subject: Subject<'_>, snapshot: Snapshot<'_>, helm: &HelmBuild, mismatch: Mismatch) -> Mismatch {
    let past = Past::of_files(subject, snapshot, &helm.files, |then| user_values(then, helm));
    Mismatch { past, ..mismatch }
}

/// Names only fields, because their values may be secret.
pub(super) fn contradiction(
    subject: Subject<'_>,
    origin: String,
    own: &Mismatch,
    other: &Mismatch,
    rival: String,
) -> PlacementError {
    let fields = field_list(&own.fields() - &other.fields());
    let is_clone_cut_off = DeployHistory::of(subject).coverage() == Coverage::Missing(MissingHistory::OldCommits);
    PlacementError::OtherEnvironment { workload: subject.workload.to_string(), origin, fields, rival, is_clone_cut_off }
}

/// Compares a build with the installed values, or else its render with the workload. `None` if neither is possible.
pub(super) fn mismatch_of(subject: Subject<'_>, snapshot: Snapshot<'_>, helm: &HelmBuild) -> Option<Mismatch> {
    if let Some(installed) = installed_values(subject, snapshot) {
        return Some(Mismatch::between(&user_values(snapshot, helm), installed.config));
    }
    subject.live.workload.get("spec")?;
    let output = subject.catalog.renderer.render(snapshot, &Build::Helm(helm.clone()), None);
    Some(Mismatch::of_workload(&output.objects[subject.workload_index(&output.objects)?], &subject.live.workload))
}

/// The fields that have a value of the last tracked file in git, and another one in the cluster.
fn contradicted_by_last_file(snapshot: Snapshot<'_>, helm: &HelmBuild, own: &Mismatch) -> Vec<String> {
    let last = helm.files.iter().rfind(|file| snapshot.has(file));
    let values = last.map_or_default(|file| facts_of(snapshot, file));
    let of_file = own.contradicted().filter(|field| {
        values.values().any(|value| has_value(&own.source[*field], value) && !has_value(&own.live[*field], value))
    });
    of_file.cloned().collect()
}

fn facts_of(snapshot: Snapshot<'_>, file: &str) -> BTreeMap<String, String> {
    snapshot.cached_documents(file).iter().flat_map(facts).collect()
}

fn rivals(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    helm: &HelmBuild,
    own: &Mismatch,
    is_whole: bool,
) -> Vec<Rival> {
    let below = if is_whole { &helm.files[..] } else { &[] };
    let mut rivals = Vec::new();
    for file in rival_files(subject, snapshot, helm, own) {
        rivals.push(Rival { files: [below, &[file.to_owned()]].concat(), description: format!("with {file}") });
    }
    for file in below.iter().rev().filter(|file| snapshot.has(file) && !own.source.is_empty()) {
        let files = below.iter().filter(|other| *other != file).cloned().collect();
        rivals.push(Rival { files, description: format!("without {file}") });
    }
    rivals
}

/// The values files near the declared ones. Those that have most of the missing live values come first.
fn rival_files<'a>(subject: Subject<'a>, snapshot: Snapshot<'a>, helm: &HelmBuild, own: &Mismatch) -> Vec<&'a str> {
    let files = snapshot.files;
    let label = Build::Helm(helm.clone()).label();
    let near = helm.files.iter().chain([&label]).flat_map(|file| files.under(folder(folder(folder(file)))));
    let mut near = near.collect::<BTreeSet<_>>();
    near.retain(|file| !helm.files.iter().any(|declared| declared == file) && subject.catalog.may_be_values(file));
    near.retain(|file| !files.is_default_values(file) && !file.ends_with("Chart.yaml"));

    let mut near = Vec::from_iter(near);
    near.sort_by_cached_key(|file| {
        let values = facts_of(snapshot, file);
        let supplied = own.live.values().filter(|live| values.values().any(|value| has_value(live, value)));
        let common_names = file.split('/').filter(|name| label.split('/').any(|declared| declared == *name));
        Reverse([supplied.count(), common_names.count()])
    });
    near.truncate(MAX_RIVAL_FILES);
    near
}

/// Whether a rendered text is a Helm value, or was made from it.
fn has_value(text: &str, value: &str) -> bool {
    !value.is_empty() && text == value || value.len() > 2 && text.contains(value)
}

pub(super) fn field_list<'a>(fields: impl IntoIterator<Item = &'a String>) -> String {
    let short = fields.into_iter().map(|field| {
        let in_pod = field.trim_start_matches("spec.template.spec.");
        let item = in_pod.rsplit_once('.').filter(|(item, key)| item.ends_with(']') && ["name", "value"].contains(key));
        item.map_or(in_pod, |(item, _)| item).to_owned()
    });
    list(&Vec::from_iter(short.collect::<BTreeSet<_>>()))
}
