//! The search for a rival among the values files of a plain Helm release.

use std::cmp::Reverse;

use serde_json::Value;

use super::facts::{Mismatch, facts};
use super::past::Past;
use super::release::{InstalledValues, drop_files_of_other_releases, former_versions};
use super::rival::Rivalry;
use crate::repository::discovery::subject::Subject;
use crate::repository::json::{self, leaves};

/// The most values files whose history is read, besides those that were identical to the release.
const MAX_SIMILAR_FILES: usize = 8;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rival<'a> {
    pub rivalry: Rivalry,
    pub file: &'a str,
}

/// The files that the release may have in place of the last of these values files.
pub(super) fn alternatives<'a>(
    subject: Subject<'a>,
    installed: InstalledValues<'a>,
    layers: &'a [String],
) -> Vec<&'a str> {
    let Some(last) = layers.last() else { return Vec::new() };

    let mut files = similar_files(installed, layers);
    let former = former_versions(subject, installed).into_iter().filter(|one| installed.is_identical(&one.values));
    files.extend(former.map(|version| version.file));

    // The files of other releases are recognized by their likeness to this one's.
    files.push(last);
    drop_files_of_other_releases(&mut files, subject.release_name(), &subject.live.release_names);
    files.retain(|file| layers.iter().all(|layer| layer != file));
    files
}

/// The strongest rival of the last of the `layers` among `files`.
pub(super) fn strongest_rival<'a>(
    subject: Subject<'_>,
    installed: InstalledValues<'_>,
    layers: &[String],
    files: &[&'a str],
) -> Option<Rival<'a>> {
    if files.is_empty() {
        return None;
    }

    let (_, below) = layers.split_last()?;
    let own = compare(subject, installed, layers);
    let rivals = files.iter().copied().filter_map(|file| {
        let other = compare(subject, installed, &[below, &[file.to_owned()]].concat());
        Some(Rival { rivalry: Rivalry::between(&own, &other)?, file })
    });
    rivals.min()
}

/// The files that come closest to some revision in place of the last layer. One that lacks most of what the layers supply
/// belongs to another application, unless it has the facts of a revision.
fn similar_files<'a>(installed: InstalledValues<'a>, layers: &[String]) -> Vec<&'a str> {
    let Some((last, below)) = layers.split_last() else { return Vec::new() };
    let own = Mismatch::between(&installed.merged(layers), installed.config);
    let supplied = facts(installed.config).len().saturating_sub(own.live.len());

    let mut similar = Vec::new();
    for file in installed.files_with_its_keys().into_iter().filter(|file| file != last) {
        let values = installed.merged(&[below, &[file.to_owned()]].concat());
        let other = Mismatch::between(&values, installed.config);
        let lacking =
            other.live.keys().filter(|field| !own.live.contains_key(*field) && !other.source.contains_key(*field));
        let mut at_revisions = installed.revisions().map(|config| Mismatch::between(&values, config));
        if 2 * lacking.count() > supplied && !at_revisions.any(|then| then.fields().is_subset(&own.fields())) {
            continue;
        }

        let shared_names = file.split('/').filter(|name| last.split('/').any(|own| own == *name)).count();
        let distance = installed.revisions().map(|config| missing_values(&values, config)).min().unwrap_or_default();
        similar.push(Similar { distance, shared_names: Reverse(shared_names), file });
    }

    similar.sort();
    similar.into_iter().take(MAX_SIMILAR_FILES).map(|one| one.file).collect()
}

/// The most similar file comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Similar<'a> {
    distance: usize,
    shared_names: Reverse<usize>,
    file: &'a str,
}

/// The number of values in `config` that `values` lack or contradict.
fn missing_values(values: &Value, config: &Value) -> usize {
    leaves(config).iter().filter(|(path, value)| !json::is_same(json::get(values, path), value)).count()
}

fn compare(subject: Subject<'_>, installed: InstalledValues<'_>, layers: &[String]) -> Mismatch {
    let past = Past::of_files(subject, installed.snapshot, layers, |snapshot| {
        InstalledValues { snapshot, ..installed }.merged(layers)
    });
    Mismatch { past, ..Mismatch::between(&installed.merged(layers), installed.config) }
}
