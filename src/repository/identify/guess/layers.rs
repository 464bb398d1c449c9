//! The values files to suggest for the declaration of a plain Helm release.
//!
//! A user who follows the suggestion declares those files for good. So the rules of `release.rs` apply here too: a
//! volatile field chooses among the files only if one of them is identical.

use std::collections::BTreeSet;

use serde_json::Value;

use super::facts::{Mismatch, is_volatile};
use super::release::{InstalledValues, former_versions, installed_values, prefer_identical};
use super::similar::{alternatives, strongest_rival};
use crate::repository::discovery::declaration::looks_shared;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, ancestors, folder};
use crate::repository::identify::Sought;
use crate::repository::json::{self, JsonPath, merge_maps};

/// The one file that gives the installed values on top of the common files, with those.
pub(crate) fn only_layers(sought: Sought<'_>, snapshot: Snapshot<'_>) -> Option<Vec<String>> {
    let subject = sought.subject;
    let installed = installed_values(subject, snapshot)?;
    let stable = installed.stable_paths();

    let mut own_files = installed.suppliers(&stable);
    own_files.retain(|file| !looks_shared(file));
    own_files.retain(|file| has_installed_facts(subject, installed, file, installed.values_of(file)));

    // A former version only prevents a suggestion.
    let mut former = former_versions(subject, installed);
    former.retain(|version| installed.is_supplier(&version.values, &stable));
    let rivals = former.iter().filter(|one| has_installed_facts(subject, installed, one.file, one.values.clone()));

    let files = rivals.map(|version| version.file).chain(own_files.iter().copied()).collect::<BTreeSet<_>>();
    let mut all = files.into_iter().map(|file| with_common_files(subject, file, installed)).collect::<Vec<_>>();
    prefer_identical(sought, snapshot, &mut all, Clone::clone, |layers, snapshot| {
        InstalledValues { snapshot, ..installed }.merged(layers)
    });

    let layers = all.pop().filter(|_| all.is_empty())?;
    let values = installed.merged(&layers);
    let missing = missing_facts(installed, &values);
    let lacks_layer = installed.other_layer(&values).is_some()
        || former.iter().any(|version| installed.is_supplier(&version.values, &missing));
    let fits_now = own_files.contains(&layers.last()?.as_str());

    let others = alternatives(subject, installed, &layers);
    let may_hide_rival = !others.is_empty() && DeployHistory::of(subject).coverage().is_missing();
    let has_rival = may_hide_rival || strongest_rival(subject, installed, &layers, &others).is_some();
    (fits_now && !lacks_layer && !has_rival).then_some(layers)
}

/// Whether, on top of the common files, no fact contradicts the `own` values of a file, and no other file has a fact that
/// they lack.
fn has_installed_facts(subject: Subject<'_>, installed: InstalledValues<'_>, file: &str, own: Value) -> bool {
    let mut values = installed.merged(&common_files(subject, file, installed));
    merge_maps(&mut values, &[own]);

    let is_contradicted = !Mismatch::between(&values, installed.config).source.is_empty();
    !is_contradicted && installed.suppliers(&missing_facts(installed, &values)).is_empty()
}

fn missing_facts(installed: InstalledValues<'_>, values: &Value) -> Vec<JsonPath> {
    installed.differing_paths(values).into_iter().filter(|path| !is_volatile(path)).collect()
}

fn with_common_files(subject: Subject<'_>, file: &str, installed: InstalledValues<'_>) -> Vec<String> {
    let mut layers = common_files(subject, file, installed);
    layers.push(file.to_owned());
    layers
}

/// The other files beside or above `file` that look shared and whose keys are all installed, in Helm's order.
fn common_files(subject: Subject<'_>, file: &str, installed: InstalledValues<'_>) -> Vec<String> {
    let files = &subject.catalog.files;
    let mut layers = Vec::new();
    for directory in ancestors(file).chain([""]) {
        let beside = files.under(directory).filter(|other| folder(other) == directory && *other != file);
        let shared = beside.filter(|other| looks_shared(other) && !files.is_default_values(other));
        for common in shared.filter(|other| subject.catalog.may_be_values(other)) {
            let values = installed.values_of(common);
            if json::leaves(&values).keys().all(|path| !json::get(installed.config, path).is_null()) {
                layers.insert(0, common.to_owned());
            }
        }
    }
    layers
}
