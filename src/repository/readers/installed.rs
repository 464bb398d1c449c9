//! The other installed Helm releases that read an edited file. For example, the charts `web` and `worker` are both
//! installed with `production.yaml`, and both read `resources`.
//!
//! Helm records neither a release's files nor their order, so only its values can tell. If neither a helmfile nor
//! `.kapr.yaml` names the release's files, it is a reader if it has all keys of the file, or of a recent revision, and no
//! other file explains it better. Its values may differ, as after `--set` or a later file. If it has only some keys, and
//! the clone lacks the recent revisions, it is a possible reader.
//!
//! A release that lacks a key of each revision was not installed with it, because Helm keeps every key that it is given.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Reader, ReaderKind, Relation};
use crate::core::model::workload::WorkloadRef;
use crate::manifest::path::Segment;
use crate::repository::config::RepositoryConfig;
use crate::repository::discovery::helmfile::{Release, fits};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath, string};
use crate::repository::live::{LiveSource, OtherRelease, ReleaseValues};
use crate::repository::prefer::prefer;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::site::Sited as _;
use crate::repository::{Placement, Repository};

/// What a release may have got from a file.
pub(crate) struct Reading {
    /// The values of the file, in the revision that the release has.
    given: Value,
    /// The keys of those for which the release has another value.
    overridden: Vec<JsonPath>,
    /// The revision with the release's keys may be missing from the clone.
    is_assumed: bool,
}

impl Reading {
    /// The keys that an edit of `file` changes, and that the release does not override.
    fn changed_keys(&self, installed: &ReleaseValues, after: Snapshot<'_>, file: &str) -> BTreeSet<JsonPath> {
        // `--set` can change a single item of a list, so this compares the items too.
        let overridden = installed.differing_keys(&expected_keys(&installed.values, &self.given), &self.given);
        let mut changed = json::differences(&Snapshot::unedited(after.files).values(file), &after.values(file));
        changed.retain(|path| !overridden.contains(path));
        changed
    }
}

impl Repository {
    /// Those of the `installed` releases that may read a file of the placement.
    pub(crate) fn possible_readers<'a>(
        &self,
        workload: &WorkloadRef,
        live: &LiveSource,
        placement: &Placement,
        installed: &'a [ReleaseValues],
    ) -> Vec<&'a ReleaseValues> {
        let subject = self.subject(workload, live);
        let snapshot = self.snapshot();
        let resolved = placement.source.as_ref().and_then(|source| source.resolve(&self.catalog, snapshot).ok());
        let Some(Build::Helm(own)) = resolved.map(|resolved| resolved.leaf) else { return Vec::new() };

        let is_reader = |release: &&ReleaseValues| {
            placement.helm_inputs.iter().any(|file| route(subject, snapshot, &own, release, file).is_some())
        };
        installed.iter().filter(is_reader).collect()
    }
}

/// How another release gets a file of our release.
enum Route {
    HelmfileEntry,
    Chart,
    Values(Reading),
}

fn route(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    own: &HelmBuild,
    release: &ReleaseValues,
    file: &str,
) -> Option<Route> {
    let is_own = release.name == subject.release_name() && release.namespace == subject.release_namespace();
    if is_own || release.has_owner {
        return None;
    }

    let has_our_chart = subject.live.release.as_ref().map(chart_name) == Some(&release.chart);
    if has_our_chart && has_our_helmfile_entry(subject, snapshot, own, release) {
        return Some(Route::HelmfileEntry);
    }
    if own.files.iter().any(|layer| layer == file) {
        return reading(subject, snapshot, release, file).map(Route::Values);
    }
    let is_of_chart = subject.catalog.inputs(&Build::of_chart(own.chart.clone())).files.contains(file);
    (has_our_chart && is_of_chart && !is_given_other_files(subject, snapshot, release, file)).then_some(Route::Chart)
}

pub(super) fn releases<'a>(scope @ Scope { subject, snapshot, source }: Scope<'a>, file: &str) -> Vec<Reader<'a>> {
    let Build::Helm(own) = &source.resolved.leaf else { return Vec::new() };
    let readers = subject.live.other_releases.iter().filter_map(|other| {
        let installed = &other.values;
        let name = format!("Helm release {}/{}", installed.namespace, installed.name);
        let kind = match route(subject, snapshot, own, installed, file)? {
            Route::HelmfileEntry => ReaderKind::Undescribed,
            Route::Chart => ReaderKind::Installed(other, None),
            Route::Values(reading) if is_of_other_repository(subject, other, &reading) => return None,
            Route::Values(reading) if reading.is_assumed => {
                let kind = ReaderKind::Installed(other, Some(reading));
                return Some(Reader { name, relation: Relation::Possible, kind });
            }
            Route::Values(reading) => ReaderKind::Installed(other, Some(reading)),
        };
        Some(Reader::observed(scope, name, Some(&installed.namespace), kind))
    });
    readers.collect()
}

/// A release as it is installed, and once it has got the edit of a values file. `None` if it overrides that edit.
pub(super) fn builds(
    subject: Subject<'_>,
    OtherRelease { values: installed, release }: &OtherRelease,
    reading: Option<&Reading>,
    after: Snapshot<'_>,
    file: &str,
) -> Option<[Build; 2]> {
    let before = HelmBuild {
        // The release's own copy of its chart lacks the subcharts.
        chart: local_chart(subject, release).map_or(ChartSource::Unknown, ChartSource::Local),
        release_name: installed.name.clone(),
        namespace: installed.namespace.clone(),
        uses_release_values: true,
        ..HelmBuild::default()
    };
    let Some(reading) = reading else { return Some([before.clone(), before].map(Build::Helm)) };

    let changed = reading.changed_keys(installed, after, file);
    let edited = HelmBuild { values: values_at(&after.values(file), &changed), ..before.clone() };
    (!changed.is_empty()).then(|| [before, edited].map(Build::Helm))
}

/// Whether the helmfile has installed it from our entry, with other variables or flags.
fn has_our_helmfile_entry(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    own: &HelmBuild,
    release: &ReleaseValues,
) -> bool {
    let Some(id) = &own.helmfile else { return false };
    let entries = RepositoryConfig::of(snapshot).unwrap_or_default().helmfiles;
    let declared = entries
        .iter()
        .find(|entry| entry.namespace.as_ref() == Some(&release.namespace) && entry.site().is_here(subject.live));

    let mut fitting = helmfile_entries(subject, release).collect::<Vec<_>>();
    fitting.retain(|one| declared.is_none_or(|entry| entry.environment == one.environment.name));
    prefer(&mut fitting, |one| !one.may_be_unused);
    matches!(fitting[..], [only] if only.is(id))
}

fn helmfile_entries<'a>(subject: Subject<'a>, release: &ReleaseValues) -> impl Iterator<Item = &'a Release> {
    subject.catalog.helmfiles.releases.iter().filter(|one| {
        fits(one.name(), &release.name) && one.namespace().is_none_or(|own| fits(own, &release.namespace))
    })
}

/// `None` if the release was not installed with the file.
fn reading(subject: Subject<'_>, snapshot: Snapshot<'_>, release: &ReleaseValues, file: &str) -> Option<Reading> {
    let values = DeployHistory::of(subject).tip().values(file);
    let current = [values.clone(), Snapshot::unedited(&subject.catalog.files).values(file)]
        .into_iter()
        .find(|now| contains(&release.values, now));
    let reading = match current.or_else(|| earlier_revision(subject, release, file, &values)) {
        Some(_) if equals_other_file(subject, release, file, &values) => return None,
        Some(given) => Reading { given, overridden: Vec::new(), is_assumed: false },
        None => with_overrides(subject, release, file, &values)?,
    };
    (!is_given_other_files(subject, snapshot, release, file)).then_some(reading)
}

/// What another release may have got from its own file, which may have changed since it was deployed.
fn possible_values(subject: Subject<'_>, release: &ReleaseValues, file: &str) -> Vec<Value> {
    let mut values = DeployHistory::of(subject).values_since(file, release.deployed_at);
    values.push(Snapshot::unedited(&subject.catalog.files).values(file));
    values
}

/// The earlier values of the file that a release still has, because it awaits its upgrade. `None` if another file is
/// named after the release, because a file often starts as a copy of another environment's.
fn earlier_revision(subject: Subject<'_>, release: &ReleaseValues, file: &str, values: &Value) -> Option<Value> {
    if !release.has_a_key_of(values) {
        return None;
    }

    let earlier = DeployHistory::of(subject)
        .values_since(file, None)
        .iter()
        .find(|earlier| contains(&release.values, earlier))
        .cloned()?;
    let mut named_after = other_values_files(subject, file).filter(|other| release.names(other));
    (!named_after.any(|other| release.has_a_key_of(&DeployHistory::of(subject).tip().values(other)))).then_some(earlier)
}

/// For a release that has other values for some keys of the file, or of a recent revision.
fn with_overrides(subject: Subject<'_>, release: &ReleaseValues, file: &str, values: &Value) -> Option<Reading> {
    if !whole_keys(&release.values, values).iter().any(|path| has_key(&release.values, path)) {
        return None;
    }

    let history = DeployHistory::of(subject);
    let earlier = history.values_since(file, None);
    let with_its_keys = std::iter::once(values).chain(earlier.iter()).find(|given| release.has_all_keys_of(given));
    let given = with_its_keys.or_else(|| history.lacks_recent_commits().then_some(values))?;

    let overridden = release.differing_keys(&whole_keys(&release.values, given), given);
    let reading = Reading { given: given.clone(), overridden, is_assumed: with_its_keys.is_none() };

    // Beside our release, the file of another environment may fit by chance.
    let is_beside_us = release.namespace == subject.release_namespace();
    let mut others = other_values_files(subject, file).filter(|other| !is_beside_us || release.hints_at(other, file));
    let has_better_file = others.any(|other| {
        possible_values(subject, release, other).iter().any(|values| release.fits_better(values, &reading))
    });
    (!reading.overridden.is_empty() && !has_better_file).then_some(reading)
}

fn other_values_files<'a>(subject: Subject<'a>, file: &str) -> impl Iterator<Item = &'a str> {
    let others = subject.catalog.files.texts().map(|(other, _)| other).filter(move |other| *other != file);
    others.filter(|other| subject.catalog.may_be_values(other) && !subject.catalog.files.is_default_values(other))
}

fn is_given_other_files(subject: Subject<'_>, snapshot: Snapshot<'_>, release: &ReleaseValues, file: &str) -> bool {
    let is_of_helmfile = helmfile_entries(subject, release).next().is_some();
    let entries = RepositoryConfig::of(snapshot).unwrap_or_default().releases;
    let names = [release.name.clone(), release.namespace.clone()];
    let is_declared =
        entries.iter().filter_map(|entry| entry.expanded(snapshot.files, &release.name, &names)).any(|entry| {
            let is_in_namespace = entry.namespace.as_ref().is_none_or(|own| *own == release.namespace);
            let is_its_entry = entry.name == release.name && is_in_namespace && entry.site().is_here(subject.live);
            is_its_entry && (entry.chart.is_some() || entry.values_files != [file])
        });
    is_of_helmfile || is_declared
}

fn equals_other_file(subject: Subject<'_>, release: &ReleaseValues, file: &str, values: &Value) -> bool {
    let catalog = subject.catalog;
    // Two files may be equal, and then only the name tells which is meant.
    let is_only_a_part = !json::differences(values, &release.values).is_empty();
    let mut others = catalog.files.texts().map(|(other, _)| other).filter(|other| *other != file);
    others.any(|other| {
        (is_only_a_part || release.names(other))
            && catalog.may_be_values(other)
            && possible_values(subject, release, other).iter().any(|values| release.equals(values))
    })
}

impl ReleaseValues {
    /// Whether a file is named after the release or its namespace.
    fn names(&self, file: &str) -> bool {
        is_named_after(file, &self.name) || is_named_after(file, &self.namespace)
    }

    fn has_a_key_of(&self, values: &Value) -> bool {
        json::leaves(values).keys().any(|path| !json::get(&self.values, path).is_null())
    }

    /// Whether its name or namespace has a word that `other` has and `file` lacks.
    fn hints_at(&self, other: &str, file: &str) -> bool {
        let own = words(&self.name).chain(words(&self.namespace));
        own.filter(|word| words(file).all(|one| one != *word)).any(|word| words(other).any(|one| one == word))
    }

    fn has_all_keys_of(&self, values: &Value) -> bool {
        let keys = whole_keys(&self.values, values);
        !keys.is_empty() && keys.iter().all(|path| has_key(&self.values, path))
    }

    /// Whether another file explains more of its values, and lacks none that only the edited file explains. A file
    /// that lacks one may hold just the overrides.
    fn fits_better(&self, other: &Value, reading: &Reading) -> bool {
        let keys = whole_keys(&self.values, &reading.given);
        let mut shared = keys.iter().filter(|path| !reading.overridden.contains(path));
        let is_complete = shared.all(|path| !json::get(other, path).is_null());
        is_complete && self.differing_keys(&keys, other).len() < reading.overridden.len()
    }

    fn differing_keys(&self, keys: &[JsonPath], values: &Value) -> Vec<JsonPath> {
        let differing =
            keys.iter().filter(|path| !json::is_same(json::get(values, path), json::get(&self.values, path)));
        differing.cloned().collect()
    }

    fn equals(&self, values: &Value) -> bool {
        let mut paths = json::differences(values, &self.values).into_iter();
        paths.all(|path| json::is_same(json::get(values, &path), json::get(&self.values, &path)))
    }
}

/// Unrelated services often have values of the same shape. Such a release runs other software, from a chart that
/// this repository lacks. In our namespace, it must also have none of the file's values.
fn is_of_other_repository(
    subject: Subject<'_>,
    other: &OtherRelease,
    Reading { given, overridden, .. }: &Reading,
) -> bool {
    let shares_no_value = overridden.len() == whole_keys(&other.values.values, given).len();
    let is_elsewhere = other.values.namespace != subject.release_namespace();
    let only_has_the_shape = shares_no_value || (is_elsewhere && overridden.len() > 1);

    let is_other_software = !has_our_chart(subject, other) || overridden.iter().any(|path| is_image_name(path));
    only_has_the_shape && is_other_software && local_chart(subject, &other.release).is_none()
}

fn has_our_chart(subject: Subject<'_>, other: &OtherRelease) -> bool {
    subject.live.release.as_ref().map(chart_name) == Some(chart_name(&other.release))
}

fn local_chart(subject: Subject<'_>, release: &Value) -> Option<String> {
    match subject.catalog.charts(|chart| chart["name"] == chart_name(release))[..] {
        [directory] => Some(directory.to_owned()),
        _ => None,
    }
}

fn chart_name(release: &Value) -> &str {
    string(&release["chart"]["metadata"]["name"])
}

/// `image`, `image.repository` or `image.name`, at any depth.
fn is_image_name(path: &[Segment]) -> bool {
    let image = json::key("image");
    let names = [json::key("repository"), json::key("name")];
    path.last() == Some(&image) || matches!(path, [.., parent, last] if *parent == image && names.contains(last))
}

fn is_named_after(file: &str, name: &str) -> bool {
    let mut parts = file.split(['/', '.', '_']);
    parts.any(|part| part.trim_start_matches("values-").trim_end_matches("-values") == name)
}

/// The keys of a file that a release must have. A request or limit may have been added since its last upgrade.
fn expected_keys(installed: &Value, values: &Value) -> Vec<JsonPath> {
    let keys = json::leaves(values).into_keys();
    keys.filter(|path| json::resource_key(path).is_none() || !json::get(installed, path).is_null()).collect()
}

/// Like [`expected_keys`], with a list as one key.
fn whole_keys(installed: &Value, values: &Value) -> Vec<JsonPath> {
    let mut keys = expected_keys(installed, values).iter().map(|path| outside_lists(path).to_vec()).collect::<Vec<_>>();
    keys.dedup();
    keys
}

/// Helm replaces a list as a whole.
fn outside_lists(path: &[Segment]) -> &[Segment] {
    &path[..path.iter().take_while(|segment| matches!(segment, Segment::Key(_))).count()]
}

/// Also if the key, or one above it, was overridden with null.
fn has_key(values: &Value, path: &[Segment]) -> bool {
    match (values, path) {
        (Value::Object(map), [Segment::Key(key), rest @ ..]) => {
            map.get(key).is_some_and(|value| !value.is_object() || has_key(value, rest))
        }
        _ => path.is_empty(),
    }
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    name.split(['/', '.', '_', '-'])
}

fn contains(installed: &Value, values: &Value) -> bool {
    let keys = expected_keys(installed, values);
    !keys.is_empty() && keys.iter().all(|path| json::is_same(json::get(values, path), json::get(installed, path)))
}

fn values_at(values: &Value, paths: &BTreeSet<JsonPath>) -> Value {
    let mut part = json!({});
    for path in paths.iter().map(|path| outside_lists(path)) {
        json::set(&mut part, path, json::get(values, path).clone());
    }
    part
}
