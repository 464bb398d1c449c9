//! The values of a manifest that the runs do not account for. A manifest may be ahead of the cluster.
//!
//! Run 1 has changed a request from 100m to 50m:
//!
//! | the manifest has | [`foreign_values`] | [`unseen_raises`] above 50m |
//! |---|---|---|
//! | 100m or 50m | no | no |
//! | 30m | yes | no |
//! | 300m | yes | yes |
//!
//! `inject --proven` keeps an unseen raise, because it is about to be released. A value that the manifest of the last
//! `kubectl apply` has is not new. Once the record has dropped a run, `inject` cannot tell what is new, and only the
//! live template counts.

use super::timeline::retained::{RetainedRuns, had_before};
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::record::journal::{Record, RunSummary};

/// The values of a manifest that no run has seen, and that are above those that would replace them. They may be a release
/// or an old difference from the cluster; in doubt, the higher value is the safe one. There are none once the record has
/// dropped a run, which may have seen them.
pub(crate) fn unseen_raises(
    record: &Record,
    manifest: &ContainerResources,
    values: &ContainerResources,
) -> ContainerResources {
    let runs = record.all_runs();
    let has_all_runs = runs.last().is_some_and(|run| run.started.run as usize == runs.len());
    if !has_all_runs {
        return ContainerResources::new();
    }
    let is_raise = |setting: &Setting| values.amount(&setting.slot).is_some_and(|own| own < setting.amount);
    manifest.settings().filter(|setting| is_raise(setting) && !RetainedRuns(&runs).have_seen(setting)).collect()
}

/// The values of a manifest that the run did not start from, and that no run has tried.
pub(crate) fn foreign_values(record: &Record, run: &RunSummary, manifest: &ContainerResources) -> ContainerResources {
    let runs = record.all_runs();
    manifest
        .settings()
        .filter(|setting| !had_before(run, setting) && !RetainedRuns(&runs).have_tried(setting))
        .collect()
}
