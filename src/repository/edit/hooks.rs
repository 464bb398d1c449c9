//! Verification of what a git hook has made of an edit: everything must render as it does with the planned edit.
//!
//! | the hook | kapr |
//! |---|---|
//! | stages its changes and passes | keeps the commit, and updates the index |
//! | changes tracked files and fails, as under pre-commit | commits those changes too, once the hook has repeated them |
//! | passes without staging its changes | keeps the commit and warns; it stages the changes unless they change the render |
//! | bumps `version` in `Chart.yaml` | does not count the new labels as a change |
//! | changes the render of the commit, or keeps failing | makes no commit, and restores the files |

use std::collections::BTreeSet;

use super::verify::{EditVerdict, Verifier};
use crate::manifest::path::{is_well_formed, json_documents};
use crate::repository::PlacementOptions;
use crate::repository::files::{Edits, Snapshot, base_name, is_yaml};
use crate::repository::identify::Scope;
use crate::repository::readers::trial::TrialEdit;

/// Those of the `actual` contents after a hook that may render differently than the `planned` ones.
pub(crate) fn changed_files(planned: Snapshot<'_>, actual: &Edits) -> Edits {
    let mut changed = actual.clone();
    changed.retain(|file, text| {
        let planned = planned.text(file).unwrap_or_default();
        let is_version_bump = base_name(file) == "Chart.yaml" && without_version(&planned).eq(without_version(text));
        planned != *text && !is_version_bump && !(is_yaml(file) && has_same_documents(&planned, text))
    });
    changed
}

/// `scope` has the planned edit. The error says what the hook changes.
pub(crate) fn verify(scope: Scope<'_>, by_hook: &Edits) -> Result<(), String> {
    let changed = by_hook.keys().map(String::as_str).collect::<BTreeSet<_>>();
    let mut edits = scope.snapshot.edits.clone();
    edits.extend(by_hook.clone());

    match Verifier::new(scope, &PlacementOptions::default()).check(&edits, &changed) {
        EditVerdict::Broken | EditVerdict::Invalid => Err(format!("{} no longer renders", scope.subject.workload)),
        EditVerdict::SideEffect { field, .. } => Err(format!("that changes {field}")),
        EditVerdict::Clean { followers, .. } => {
            if let Some(follower) = followers.first() {
                return Err(format!("that changes {follower}"));
            }
            let affected = TrialEdit::new(scope, &edits, &changed).affected(false);
            // An environment that cannot be rendered reads every file of its chart, including the documentation.
            let changes = affected.iter().find(|other| other.unrendered_reason.is_none() || is_yaml(&other.file));
            changes.map_or(Ok(()), |other| Err(format!("that changes {}", other.name)))
        }
    }
}

/// A hook may bump a chart's version with each commit, which changes its labels.
fn without_version(chart: &str) -> impl Iterator<Item = &str> {
    chart.lines().filter(|line| !line.starts_with("version:"))
}

/// Whether two YAML texts differ only in comments and formatting.
fn has_same_documents(one: &str, other: &str) -> bool {
    let documents = |text| json_documents(text).into_iter().filter(|document| !document.is_null()).collect::<Vec<_>>();
    is_well_formed(one) && is_well_formed(other) && documents(one) == documents(other)
}
