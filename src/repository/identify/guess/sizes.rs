//! What the replicas and resources of an installed release say about a source. Together they are its **sizes**.
//!
//! They are volatile, so they never choose a source. But git may not show why the real source has a setting that the
//! release lacks, as after `helm rollback` or in a shallow clone. That setting would then choose another environment. So
//! a source that never had the installed sizes does not rule out one that has them. If one fact contradicts the latter,
//! the facts still decide. The edit is then verified only if that fact names the environment, like `REGION=eu`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::facts::{Mismatch, Rivalry, SizeFit, facts, is_size};
use super::release::{InstalledValues, drop_files_of_other_releases, installed_values};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::json::{self, differences, leaves};

pub(super) struct SizeRival<'a> {
    pub file: &'a str,
    pub rivalry: Rivalry,
}

/// Whether `values` have the replicas and resources of `config`.
pub(super) fn has_sizes(values: &Value, config: &Value) -> bool {
    let mut sizes = differences(values, config).into_iter().filter(|path| is_size(path));
    sizes.all(|path| json::is_same(json::get(values, &path), json::get(config, &path)))
}

pub(super) fn has_sizes_of_a_revision(installed: InstalledValues<'_>, values: &Value) -> bool {
    installed.revisions().any(|config| has_sizes(values, config))
}

/// `values_in` is also asked for the recent revisions of the source's `files`.
pub(super) fn size_fit(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    files: &[String],
    values_in: impl Fn(Snapshot<'_>) -> Value,
) -> SizeFit {
    let Some(installed) = installed_values(subject, snapshot) else { return SizeFit::Unknown };
    let revisions = DeployHistory::of(subject).deployable(files);
    let former = revisions.iter().map(|edits| Snapshot { edits, ..snapshot });

    let mut fit = SizeFit::Never;
    for values in std::iter::once(snapshot).chain(former).map(values_in) {
        let has_any_size = leaves(&values).keys().any(|path| is_size(path));
        if has_any_size && has_sizes(&values, installed.config) {
            return SizeFit::Installed { contradicted: always_contradicted(installed, &values) };
        }
        if has_sizes_of_a_revision(installed, &values) {
            fit = SizeFit::Unknown;
        }
    }
    fit
}

/// The fields of `values` that every revision of the release contradicts.
fn always_contradicted(installed: InstalledValues<'_>, values: &Value) -> BTreeSet<String> {
    let each = installed.revisions().map(|config| Mismatch::between(values, config).contradicted().cloned().collect());
    each.reduce(|all: BTreeSet<_>, one| &all & &one).unwrap_or_default()
}

/// For the `layers` of a plain Helm release that never had its sizes: another last file, with which they have them.
pub(super) fn size_rival<'a>(
    subject: Subject<'a>,
    installed: InstalledValues<'a>,
    layers: &'a [String],
) -> Option<SizeRival<'a>> {
    let (last, below) = layers.split_last()?;
    let own = Some(compare(subject, installed, layers)).filter(|own| own.sizes == SizeFit::Never)?;

    let sizes = leaves(installed.config).into_keys().filter(|path| is_size(path)).collect::<Vec<_>>();
    let mut files = installed.files_with_values_at(&sizes);
    files.push(last);
    drop_files_of_other_releases(&mut files, subject.release_name(), &subject.live.release_names);
    files.retain(|file| layers.iter().all(|layer| layer != file));

    // A file that lacks most of what `layers` supply belongs to another application.
    let supplied = facts(installed.config).len().saturating_sub(own.live.len());
    let rivals = files.into_iter().filter_map(|file| {
        let other = compare(subject, installed, &[below, &[file.to_owned()]].concat());
        let lacking =
            other.live.keys().filter(|field| !own.live.contains_key(*field) && !other.source.contains_key(*field));
        let rivalry = own.size_rivalry(&other).filter(|_| 2 * lacking.count() <= supplied)?;
        (!is_settled_by_name(&rivalry, last, file)).then_some(SizeRival { file, rivalry })
    });
    rivals.min_by(|one, other| one.rivalry.cmp(&other.rivalry))
}

/// Whether the one fact against a rival has a word that only the name of the chosen source has. `prod` also matches
/// `production`.
pub(super) fn is_settled_by_name(rivalry: &Rivalry, chosen: &str, rival: &str) -> bool {
    let Rivalry::ContradictedOnce { live } = rivalry else { return false };
    let own_words = &words(chosen) - &words(rival);
    words(live).iter().any(|word| own_words.iter().any(|own| word.starts_with(own) || own.starts_with(word)))
}

fn words(text: &str) -> BTreeSet<String> {
    let all = text.split(|next: char| !next.is_alphanumeric());
    all.filter(|word| word.len() > 1).map(str::to_lowercase).collect()
}

fn compare(subject: Subject<'_>, installed: InstalledValues<'_>, layers: &[String]) -> Mismatch {
    let sizes = size_fit(subject, installed.snapshot, layers, |snapshot| {
        InstalledValues { snapshot, ..installed }.merged(layers)
    });
    Mismatch { sizes, ..Mismatch::between(&installed.merged(layers), installed.config) }
}
