//! The results of a run's checks and the startup warnings, as text that all output formats share.

use std::collections::BTreeMap;

use super::wording;
use crate::core::evidence::{CheckResult, Checks};
use crate::core::fleet::FleetMember;
use crate::core::run::outcome::RunResult;
use crate::core::startup::preflight::NOT_TESTED;
use crate::render::term::text;

/// The maximum number of workloads named in a warning.
const MAX_NAMES: usize = 3;

/// `readiness: passed`, one line per check.
pub(crate) fn lines(checks: Checks) -> [String; 4] {
    let Checks { resize_applied, readiness, metrics, startup } = checks;
    [("resize applied", resize_applied), ("readiness", readiness), ("metrics", metrics), ("startup", startup)].map(
        |(name, result)| match result {
            CheckResult::Passed => format!("{name}: passed"),
            CheckResult::Failed => format!("{name}: failed"),
            CheckResult::NotChecked => format!("{name}: not checked"),
        },
    )
}

/// The warning that startup was not tested, or that it failed and the manifest must be reverted.
pub(crate) fn startup_warning(result: &RunResult) -> Option<String> {
    if result.revert_manifest_to.is_empty() {
        return result.startup_untested.then(|| NOT_TESTED.to_owned());
    }
    let old = wording::values(&result.revert_manifest_to);
    Some(format!("the template still has the new values, so new pods may not start; revert the manifest to {old}"))
}

/// One line per distinct startup warning of a fleet, with the workloads that it applies to.
pub(crate) fn fleet_warnings<'a>(members: impl Iterator<Item = &'a FleetMember>) -> Vec<String> {
    let mut groups = BTreeMap::<&str, Vec<&str>>::new();
    for member in members {
        if let Some(warning) = &member.startup_warning {
            groups.entry(warning).or_default().push(&member.workload.name);
        }
    }
    let lines = groups.into_iter().map(|(warning, names)| format!("{}: {warning}.", text::list(names, MAX_NAMES)));
    lines.collect()
}
