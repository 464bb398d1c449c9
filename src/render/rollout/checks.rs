//! The results of a run's checks and the startup warnings, as text that all output formats share.

use std::collections::BTreeMap;

use super::wording;
use crate::core::evidence::scope::{CheckScope, OptionalCheck};
use crate::core::evidence::{CheckResult, Checks};
use crate::core::fleet::FleetMember;
use crate::core::run::outcome::RunResult;
use crate::core::startup::preflight::NOT_TESTED;
use crate::render::term::text;

/// The maximum number of workloads named in a warning.
const MAX_NAMES: usize = 3;

/// `readiness: passed`, one line per check.
pub(crate) fn lines(checks: Checks, scope: &CheckScope) -> [String; 4] {
    quoted_lines(checks, scope, |text| text::sanitize(text).into_owned())
}

/// Like [`lines`]. Text from the record passes through `quote`.
pub(crate) fn quoted_lines(checks: Checks, scope: &CheckScope, quote: impl Fn(&str) -> String) -> [String; 4] {
    let line = |name: &str, result| match result {
        CheckResult::Passed => format!("{name}: passed"),
        CheckResult::Failed => format!("{name}: failed"),
        CheckResult::Inconclusive => format!("{name}: inconclusive"),
        CheckResult::NotChecked => format!("{name}: not checked"),
    };
    let gaps = |check, result| {
        let of_check = scope.not_checked.iter().filter(|gap| gap.check == check);
        let texts = of_check.filter_map(|gap| match (gap.subject.is_empty(), result) {
            (true, CheckResult::NotChecked) => Some(format!(" ({})", quote(&gap.reason))),
            (false, _) if result == CheckResult::Passed || checks.resize_applied == CheckResult::Passed => {
                Some(format!("; {}", quote(&gap.to_string())))
            }
            _ => None,
        });
        texts.collect::<String>()
    };
    let mut metrics = line("metrics", checks.metrics);
    let has_passed = checks.metrics == CheckResult::Passed && !scope.evaluators.is_empty();
    if has_passed {
        metrics = format!("{metrics} ({})", quote(&scope.evaluators.join(", ")));
    }
    metrics += &gaps(OptionalCheck::Metrics, checks.metrics);
    metrics.extend(scope.remarks.iter().filter(|_| has_passed).map(|remark| format!("; {}", quote(remark))));
    let startup = line("startup", checks.startup) + &gaps(OptionalCheck::Startup, checks.startup);
    [line("resize applied", checks.resize_applied), line("readiness", checks.readiness), metrics, startup]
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
    let warnings = members.filter_map(|member| Some((member, format!("{}.", member.startup_warning.as_ref()?))));
    grouped_by_text(warnings)
}

/// `api, web: TEXT` for each distinct text, the most common first.
pub(crate) fn grouped_by_text<'a>(notes: impl Iterator<Item = (&'a FleetMember, String)>) -> Vec<String> {
    let mut groups = BTreeMap::<String, Vec<&str>>::new();
    for (member, note) in notes {
        groups.entry(note).or_default().push(&member.workload.name);
    }
    let mut groups = groups.into_iter().collect::<Vec<_>>();
    groups.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
    groups.into_iter().map(|(note, names)| format!("{}: {note}", text::list(names, MAX_NAMES))).collect()
}
