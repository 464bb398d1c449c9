//! The values files to suggest for the declaration of a plain Helm release.
//!
//! A user who follows the suggestion declares those files for good. So the rules of `release.rs` apply here too: a
//! volatile field chooses among the files only if one of them is identical.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::facts::{Mismatch, is_volatile};
use super::release::{FileVersion, InstalledValues, former_versions, installed_values, prefer_identical};
use crate::repository::discovery::declaration::looks_shared;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Snapshot, ancestors, folder};
use crate::repository::identify::Sought;
use crate::repository::json::{self, merge_maps};

/// The one file that gives the installed values on top of the common files, with those.
pub(crate) fn only_layers(sought: Sought<'_>, snapshot: Snapshot<'_>) -> Option<Vec<String>> {
    let subject = sought.subject;
    let installed = installed_values(subject, snapshot)?;
    let stable = installed.stable_paths();

    let own_files = installed.suppliers(&stable).into_iter().filter(|file| !looks_shared(file));
    let current = own_files.map(|file| FileVersion { file, values: installed.values_of(file) });
    let former = former_versions(subject, installed).into_iter();
    let versions = current.chain(former.filter(|version| installed.is_supplier(&version.values, &stable)));

    let fitting = versions.filter(|version| has_installed_facts(subject, installed, version));
    let files = fitting.map(|version| version.file).collect::<BTreeSet<_>>();
    let mut all = files.into_iter().map(|file| with_common_files(subject, file, installed)).collect::<Vec<_>>();
    prefer_identical(sought, snapshot, &mut all, Clone::clone, |layers, snapshot| {
        merged(InstalledValues { snapshot, ..installed }, layers)
    });

    let layers = all.pop().filter(|_| all.is_empty())?;
    installed.other_layer(&merged(installed, &layers)).is_none().then_some(layers)
}

/// Whether, on top of the common files, no fact contradicts this version, and no other file has a fact that it lacks.
fn has_installed_facts(subject: Subject<'_>, installed: InstalledValues<'_>, version: &FileVersion<'_>) -> bool {
    let mut values = merged(installed, &common_files(subject, version.file, installed));
    merge_maps(&mut values, std::slice::from_ref(&version.values));

    let mut missing = installed.differing_paths(&values);
    missing.retain(|path| !is_volatile(path));
    Mismatch::between(&values, installed.config).source.is_empty() && installed.suppliers(&missing).is_empty()
}

fn merged(installed: InstalledValues<'_>, layers: &[String]) -> Value {
    let mut values = json!({});
    merge_maps(&mut values, &layers.iter().map(|file| installed.values_of(file)).collect::<Vec<_>>());
    values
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
