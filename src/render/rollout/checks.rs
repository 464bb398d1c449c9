//! The results of a run's checks and the startup warnings, as text that all output formats share.

use std::collections::BTreeSet;

use super::caveats::{Caveats, Detail, ONE_REPLICA};
use super::wording;
use crate::core::analysis::caveat::OptionalCheck;
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::spans_namespaces;
use crate::core::preflight::PreflightReport;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::evidence::{CheckResult, Checks};
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::standing::lowered;
use crate::core::record::startup::trial::TrialLog;
use crate::core::rollout::fleet::FleetMember;
use crate::core::rollout::run_result::RunResult;
use crate::render::term::diagnostic::{Diagnostic, Severity, most_common_first};
use crate::render::term::text;
use crate::render::term::text::join_with_and;

/// `readiness: passed`, one line per check.
pub(crate) fn lines(checks: Checks, scope: &CheckScope) -> [String; 4] {
    quoted_lines(checks, scope, |text| text::sanitize(text).into_owned())
}

/// Those of [`lines`] that have a result or a reason, for a run that may still make the other checks.
pub(crate) fn so_far(checks: Checks, scope: &CheckScope) -> Vec<String> {
    let unknown = lines(Checks::default(), &CheckScope::default());
    lines(checks, scope).into_iter().filter(|line| !unknown.contains(line)).collect()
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
            (true, CheckResult::NotChecked) => Some(format!(" ({})", quote(&gap.reason.to_string()))),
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
    if has_passed {
        metrics.extend(scope.other_remarks().map(|remark| format!("; {}", quote(&remark.to_string()))));
    }
    let startup = line("startup", checks.startup) + &gaps(OptionalCheck::Startup, checks.startup);
    [line("resize applied", checks.resize_applied), line("readiness", checks.readiness), metrics, startup]
}

/// The checks of a result and their caveats. A check that has passed vouches for nothing once the values are rejected, and
/// one that had no pod to judge is not worth a mention.
pub(crate) fn of_result(result: &RunResult, is_single: bool, detail: Detail) -> Vec<String> {
    let is_approval = matches!(result.conclusion, Conclusion::Stopped(StopReason::AwaitingApproval { .. }));
    let has_judged = !result.pods.is_empty() || result.checks != Checks::default();
    if has_judged && (result.conclusion.is_validated() || is_approval) {
        return of_run(result.checks, &result.check_scope, is_single, detail);
    }
    not_passed(result)
}

/// The checks that have failed or were inconclusive.
pub(crate) fn not_passed(result: &RunResult) -> Vec<String> {
    let all = results(result.checks).into_iter().zip(lines(result.checks, &CheckScope::default()));
    all.filter(|(result, _)| matches!(result, CheckResult::Failed | CheckResult::Inconclusive))
        .map(|(_, line)| line)
        .collect()
}

/// The checks of values that are kept, and then their caveats.
pub(crate) fn of_run(checks: Checks, scope: &CheckScope, is_single: bool, detail: Detail) -> Vec<String> {
    let caveats = Caveats::of_runs(&[(checks, scope, is_single)]);
    let Detail::Brief(columns) = detail else {
        return lines(checks, scope).into_iter().chain(caveats.single_replica_line()).collect();
    };
    let mut lines = lines(checks, &CheckScope::default());
    if checks.metrics == CheckResult::Passed && !scope.evaluators.is_empty() && !scope.has_judged_metrics(is_single) {
        lines[2] += " (crashes only)";
    }
    // Readiness implies the resize.
    let all = results(checks).into_iter().zip(lines).skip(1);
    let made = all.filter(|(result, _)| *result != CheckResult::NotChecked).map(|(_, line)| line).collect::<Vec<_>>();
    (!made.is_empty()).then(|| made.join(", ")).into_iter().chain(caveats.brief(columns)).collect()
}

/// In the order of [`lines`].
const fn results(checks: Checks) -> [CheckResult; 4] {
    [checks.resize_applied, checks.readiness, checks.metrics, checks.startup]
}

fn is_single(report: &PreflightReport) -> bool {
    report.plan.eligible().count() == 1 && report.plan.to_resize_count() == 1
}

/// [`of_plan`] for stderr.
pub(crate) fn notes_of_plan(report: &PreflightReport, detail: Detail) -> Vec<Diagnostic> {
    let severity = |line: &String| if line == ONE_REPLICA { Severity::Note } else { Severity::Info };
    of_plan(report, detail).into_iter().map(|line| Diagnostic::new(severity(&line), line)).collect()
}

/// What the run of a plan would not check.
pub(crate) fn of_plan(report: &PreflightReport, detail: Detail) -> Vec<String> {
    let gaps = report.not_checked.iter().collect();
    let single_replicas = is_single(report).into();
    let caveats = Caveats { gaps, single_replicas, workloads: 1, is_forecast: true, ..Caveats::default() };
    match detail {
        Detail::Brief(columns) => caveats.brief(columns),
        Detail::Full => {
            caveats.single_replica_line().into_iter().chain(caveats.gaps.iter().map(ToString::to_string)).collect()
        }
    }
}

/// The warning that startup has failed, and that the manifest must be reverted.
pub(crate) fn startup_warning(result: &RunResult) -> Option<String> {
    if result.revert_manifest_to.is_empty() {
        return None;
    }
    let old = wording::values(&result.revert_manifest_to);
    Some(format!("the template still has the new values, so new pods may not start; revert the manifest to {old}"))
}

/// One for each distinct text, with the workloads that it applies to. The most common come first.
pub(crate) fn about_members<'a>(notes: impl Iterator<Item = (&'a FleetMember, Diagnostic)>) -> Vec<Diagnostic> {
    let notes = notes.collect::<Vec<_>>();
    let has_namespaces = spans_namespaces(notes.iter().map(|(member, _)| &member.workload));
    let has_contexts = notes.windows(2).any(|pair| pair[0].0.context != pair[1].0.context);

    most_common_first(notes.into_iter().map(|(member, note)| {
        let label = member.workload.label(has_namespaces);
        let context = member.context.as_deref().filter(|_| has_contexts);
        note.about([context.map_or_else(|| label.clone(), |context| format!("{label} (context {context})"))])
    }))
}

/// The note about the workloads with one replica.
pub(crate) fn single_replicas<'a>(members: impl Iterator<Item = &'a FleetMember>) -> Vec<Diagnostic> {
    about_members(members.filter(|member| member.is_single).map(|member| (member, Diagnostic::note(ONE_REPLICA))))
}

pub(crate) const HIDDEN_TRIAL_LOG: &str = "The trial pod's log is shown only at a terminal, or with -v.\n";

/// Each line has a prefix, and GitHub's older markers are broken up, so that a CI runner takes none for a command.
pub(crate) fn trial_log(TrialLog { pod, container, text: log }: &TrialLog) -> String {
    const MAX_CHARACTERS: usize = 500;
    let heading = format!("The log of container {container} in trial pod {pod} ends with:");
    let lines = log
        .lines()
        .map(|line| format!("  | {}", line.chars().take(MAX_CHARACTERS).collect::<String>().replace("##[", "# #[")));
    std::iter::once(heading)
        .chain(lines)
        .map(|line| crate::render::term::text::sanitize(&line).into_owned() + "\n")
        .collect()
}

/// What lowering these values can do to pods that stay ready.
fn possible_harms(lowered: BTreeSet<ResourceKey>) -> String {
    let harms = lowered.into_iter().map(|key| match key {
        ResourceKey::RequestsCpu => "CPU contention",
        ResourceKey::RequestsMemory => "usage above the memory request",
        ResourceKey::LimitsCpu => "CPU throttling",
        ResourceKey::LimitsMemory => "a lack of memory",
    });
    join_with_and(&harms.map(str::to_owned).collect::<Vec<_>>())
}

/// For a run that could have had an analysis.
pub(super) fn unchecked_harm_note(result: &RunResult) -> Option<Diagnostic> {
    let lacks_metrics = result.checks.metrics == CheckResult::NotChecked && result.check_scope.is_empty();
    let is_kept_unchecked = lacks_metrics && result.conclusion.is_validated();
    let is_persisted = result.conclusion == Conclusion::Ended(RunOutcome::Persisted);
    let can_check = |command: &Suggestion| command.measures() || (is_kept_unchecked && command.is_follow_up());
    let is_in_template_unchecked = is_kept_unchecked && is_persisted;
    if !is_in_template_unchecked && !result.next.iter().any(can_check) {
        return None;
    }

    let cuts = lowered(&result.target, result.pods.iter().map(|pod| &*pod.baseline));
    let keys = cuts.settings().map(|cut| cut.slot.key).collect::<BTreeSet<_>>();
    (!keys.is_empty()).then(|| Diagnostic::warning(format!("the pods were not checked for {}", possible_harms(keys))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case("restarts", false, "metrics: passed (crashes only)")]
    #[case("cpu-starvation", true, "metrics: passed (crashes only)")]
    #[case("cpu-starvation", false, "metrics: passed")]
    fn a_pass_says_what_it_is_worth(#[case] evaluator: &str, #[case] is_single: bool, #[case] expected: &str) {
        let checks = Checks { metrics: CheckResult::Passed, ..Checks::default() };
        let scope = CheckScope { evaluators: vec![evaluator.to_owned()], ..CheckScope::default() };
        assert_eq!(of_run(checks, &scope, is_single, Detail::Brief(80))[0], expected);
    }
}
