//! The other installed Helm releases that read an edited values file. For example, the charts `web` and `worker` are both
//! installed with `production.yaml`, and both read `resources`.
//!
//! Helm records neither a release's files nor their order, so only its values can tell. Unless something gives it other
//! files, they mean this:
//!
//! | the release has | an edit that changes it is |
//! |---|---|
//! | all values of the file, or of a recent revision | refused |
//! | the same, but its own amounts for the edited keys, which may come from a later file | not verified |
//! | the same and more, but the file is named after our release, which has another chart | not verified |
//! | the same, but another chart that the repository lacks, in another namespace | not verified |
//! | all keys of the file, or of a recent revision, but other values, as after `--set` or a later file | not verified |
//!
//! A release that lacks a key of the file was not installed with it, because Helm keeps every key that it is given.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::changes::Changes;
use super::environments::{Affected, InUse};
use super::verify::Verifier;
use crate::manifest::path::Segment;
use crate::repository::config::RepositoryConfig;
use crate::repository::discovery::helmfile::fits;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::lookup::Lookup;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::json::{self, JsonPath, string};
use crate::repository::live::{OtherRelease, ReleaseValues};
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::saved::is_cluster;

/// What a release may have got from a file.
struct Reading {
    /// The values of the file, in the revision that the release has.
    given: Value,
    /// The keys of those for which the release has another value.
    overridden: Vec<JsonPath>,
}

impl Lookup<'_> {
    pub(crate) fn may_read(&self, release: &ReleaseValues, file: &str) -> bool {
        self.reading(release, file).is_some()
    }

    fn reading(&self, release: &ReleaseValues, file: &str) -> Option<Reading> {
        let is_own =
            release.name == self.subject.release_name() && release.namespace == self.subject.release_namespace();
        if is_own || release.has_owner {
            return None;
        }

        let values = DeployHistory::of(self.subject).tip().values(file);
        let current =
            [values.clone(), self.checked_out_values(file)].into_iter().find(|now| contains(&release.values, now));
        let reading = match current.or_else(|| self.earlier_revision(release, file, &values)) {
            Some(_) if self.equals_other_file(release, file, &values) => return None,
            Some(given) => Reading { given, overridden: Vec::new() },
            None => self.with_overrides(release, file, &values)?,
        };
        (!self.is_given_other_files(release, file)).then_some(reading)
    }

    fn checked_out_values(&self, file: &str) -> Value {
        Snapshot { edits: &Edits::new(), ..self.snapshot }.values(file)
    }

    /// What another release may have got from its own file, which may have changed since it was deployed.
    fn possible_values(&self, release: &ReleaseValues, file: &str) -> Vec<Value> {
        let mut values = DeployHistory::of(self.subject).values_since(file, release.deployed_at);
        values.push(self.checked_out_values(file));
        values
    }

    /// The one that a release has which awaits its upgrade. A file often starts as a copy of another environment's.
    fn earlier_revision(&self, release: &ReleaseValues, file: &str, values: &Value) -> Option<Value> {
        if !release.has_a_key_of(values) {
            return None;
        }

        let earlier = DeployHistory::of(self.subject)
            .values_since(file, None)
            .iter()
            .find(|earlier| contains(&release.values, earlier))
            .cloned()?;
        let mut named_after = self.other_values_files(file).filter(|other| release.names(other));
        (!named_after.any(|other| release.has_a_key_of(&DeployHistory::of(self.subject).tip().values(other))))
            .then_some(earlier)
    }

    /// For a release that has other values for some keys of the file, or of a recent revision.
    fn with_overrides(&self, release: &ReleaseValues, file: &str, values: &Value) -> Option<Reading> {
        if !whole_keys(&release.values, values).iter().any(|path| has_key(&release.values, path)) {
            return None;
        }

        let earlier = DeployHistory::of(self.subject).values_since(file, None);
        let given = std::iter::once(values).chain(earlier.iter()).find(|given| release.has_all_keys_of(given))?;
        let overridden = release.differing_keys(&whole_keys(&release.values, given), given);
        let reading = Reading { given: given.clone(), overridden };

        // Beside our release, the file of another environment may fit by chance.
        let is_beside_us = release.namespace == self.subject.release_namespace();
        let mut others = self.other_values_files(file).filter(|other| !is_beside_us || release.hints_at(other, file));
        let has_better_file = others.any(|other| {
            self.possible_values(release, other).iter().any(|values| release.fits_better(values, &reading))
        });
        (!reading.overridden.is_empty() && !has_better_file).then_some(reading)
    }

    fn other_values_files(&self, file: &str) -> impl Iterator<Item = &str> {
        let others = self.subject.catalog.files.texts().map(|(other, _)| other).filter(move |other| *other != file);
        others.filter(|other| {
            self.subject.catalog.may_be_values(other) && !self.subject.catalog.files.is_default_values(other)
        })
    }

    fn is_given_other_files(&self, release: &ReleaseValues, file: &str) -> bool {
        let is_of_helmfile = self.subject.catalog.helmfiles.releases.iter().any(|one| {
            fits(one.name(), &release.name) && one.namespace().is_none_or(|own| fits(own, &release.namespace))
        });
        let is_declared = RepositoryConfig::of(self.snapshot).unwrap_or_default().releases.iter().any(|entry| {
            let is_in_namespace = entry.namespace.as_ref().is_none_or(|own| *own == release.namespace);
            let is_its_entry =
                entry.name == release.name && is_in_namespace && is_cluster(self.subject, entry.cluster.as_ref());
            is_its_entry && (entry.chart.is_some() || entry.values_files != [file])
        });
        is_of_helmfile || is_declared
    }

    fn equals_other_file(&self, release: &ReleaseValues, file: &str, values: &Value) -> bool {
        let catalog = self.subject.catalog;
        // Two files may be equal, and then only the name tells which is meant.
        let is_only_a_part = !json::differences(values, &release.values).is_empty();
        let mut others = catalog.files.texts().map(|(other, _)| other).filter(|other| *other != file);
        others.any(|other| {
            (is_only_a_part || release.names(other))
                && catalog.may_be_values(other)
                && self.possible_values(release, other).iter().any(|values| release.equals(values))
        })
    }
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

impl Verifier<'_> {
    /// Those that an edit of `file` changes or may change.
    pub(super) fn affected_installed(&self, file: &str, new_tree: Snapshot<'_>) -> Vec<Affected> {
        let releases = self.lookup.subject.live.other_releases.iter();
        releases.filter_map(|other| self.affected_release(other, file, new_tree)).collect()
    }

    fn affected_release(&self, other: &OtherRelease, file: &str, new_tree: Snapshot<'_>) -> Option<Affected> {
        let installed = &other.values;
        let reading = self.lookup.reading(installed, file)?;
        if self.is_of_other_repository(other, &reading) {
            return None;
        }

        let Reading { given, overridden } = reading;
        let new = new_tree.values(file);
        let mut changed = json::differences(&Snapshot { edits: &Edits::new(), ..new_tree }.values(file), &new);
        // `--set` can change a single item of a list, so this compares the items too.
        let overridden_leaves = installed.differing_keys(&expected_keys(&installed.values, &given), &given);
        changed.retain(|path| !overridden_leaves.contains(path));
        let comparison = self.release_differs(installed, &other.release, &values_at(&new, &changed));
        if changed.is_empty() || comparison == Ok(false) {
            return None;
        }

        let has_own_amounts = changed
            .iter()
            .all(|path| json::get(&given, path).is_null() && !json::get(&installed.values, path).is_null());
        let may_be_chance = !installed.equals(&given) && self.is_named_only_after_us(other, file);
        let is_likely = overridden.is_empty() && !has_own_amounts && !may_be_chance && !self.is_stranger(other);
        let label = format!("Helm release {}/{}", installed.namespace, installed.name);
        Some(Affected {
            unrendered_reason: comparison.err(),
            usage: if is_likely { InUse::Yes } else { InUse::IfInstalledWithFile },
            ..Affected::certainly(file, label)
        })
    }

    /// Unrelated services often have values of the same shape. Such a release runs other software, from a chart that
    /// this repository lacks. In our namespace, it must also have none of the file's values.
    fn is_of_other_repository(&self, other: &OtherRelease, Reading { given, overridden }: &Reading) -> bool {
        let shares_no_value = overridden.len() == whole_keys(&other.values.values, given).len();
        let is_elsewhere = other.values.namespace != self.lookup.subject.release_namespace();
        let only_has_the_shape = shares_no_value || (is_elsewhere && overridden.len() > 1);

        let is_other_software = !self.has_our_chart(other) || overridden.iter().any(|path| is_image_name(path));
        only_has_the_shape && is_other_software && self.local_chart(&other.release).is_none()
    }

    /// Whether it runs in another namespace, from another chart that this repository lacks. Such charts share files too.
    fn is_stranger(&self, other: &OtherRelease) -> bool {
        let is_elsewhere = other.values.namespace != self.lookup.subject.release_namespace();
        is_elsewhere && !self.has_our_chart(other) && self.local_chart(&other.release).is_none()
    }

    fn has_our_chart(&self, other: &OtherRelease) -> bool {
        self.lookup.subject.live.release.as_ref().map(chart_name) == Some(chart_name(&other.release))
    }

    fn is_named_only_after_us(&self, other: &OtherRelease, file: &str) -> bool {
        let has_only_our_name =
            is_named_after(file, self.lookup.subject.release_name()) && !is_named_after(file, &other.values.name);
        has_only_our_name && !self.has_our_chart(other)
    }

    fn local_chart(&self, release: &Value) -> Option<String> {
        match self.lookup.subject.catalog.charts(|chart| chart["name"] == chart_name(release))[..] {
            [directory] => Some(directory.to_owned()),
            _ => None,
        }
    }

    /// The error is why it cannot be rendered.
    fn release_differs(&self, installed: &ReleaseValues, release: &Value, changed: &Value) -> Result<bool, String> {
        let Lookup { subject: Subject { catalog, .. }, snapshot, .. } = self.lookup;
        // The release's own copy of its chart lacks the subcharts.
        let chart = self.local_chart(release).map_or(ChartSource::Unknown, ChartSource::Local);

        let before = HelmBuild {
            chart,
            release_name: installed.name.clone(),
            namespace: installed.namespace.clone(),
            uses_release_values: true,
            ..HelmBuild::default()
        };
        let after = Build::Helm(HelmBuild { values: changed.clone(), ..before.clone() });
        let before = Build::Helm(before);

        let [old, new] = [&before, &after].map(|build| catalog.renderer.render(snapshot, build, Some(release)));
        if let Some(reason) = old.incomplete_reason.as_ref().or(new.incomplete_reason.as_ref()) {
            return Err(reason.clone());
        }
        let rerender = || catalog.renderer.render_again(snapshot, &before, Some(release), &old).objects;
        Ok(Changes::between(&old.objects, &new.objects, |_, _| false, rerender).first().is_some())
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
