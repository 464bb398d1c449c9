//! Messages shared by the reporters: changes, waits and outcomes.
//!
//! Every returned string is sanitized (`text::sanitize`).

use super::change;
use super::state_style::{self, StateStyle};
use crate::core::model::pod::resize_errors::shorten_capacity_error;
use crate::core::model::recommendation::steps::{Share, describe_uncovered};
use crate::core::model::resources::{ContainerResources, NO_ADDED_VALUES, ResourceKey, format_values};
use crate::core::model::suggestion::keeping::owner_advice;
use crate::core::record::journal::UnwellPods;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::{IneligiblePod, Started};
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::outcome::Outcome;
use crate::core::rollout::run_result::{OldValues, RunResult};
use crate::core::status::history::HistoryEntry;
use crate::render::term::diagnostic::Diagnostic;
use crate::render::term::style::TextStyle;
use crate::render::term::text;
use crate::render::value_change::{Arrow, ValueChange};

/// One line per container, such as `app: requests.cpu 100m → 250m, limits.memory 256Mi`. An unchanged value has no
/// arrow. `baselines` are the distinct values that the pods had before the run.
pub(crate) fn changes(target: &ContainerResources, baselines: &[ContainerResources]) -> Vec<String> {
    format_changes(target, baselines, |change| change.long(Arrow::Unicode))
}

/// Like `changes`, but from the target back to the baselines.
pub(crate) fn rollback_changes(target: &ContainerResources, baselines: &[ContainerResources]) -> Vec<String> {
    format_changes(target, baselines, |change| change.reversed().long(Arrow::Unicode))
}

/// The change that this process makes: forward, or in reverse for a rollback.
pub(crate) fn changes_of(started: &Started, arrow: Arrow) -> Vec<String> {
    format_changes(&started.target, &started.baselines, |change| {
        if started.is_rollback { change.reversed() } else { change }.long(arrow)
    })
}

fn format_changes(
    target: &ContainerResources,
    baselines: &[ContainerResources],
    format: impl Fn(ValueChange) -> String,
) -> Vec<String> {
    let lines = target.iter().map(|(name, resources)| {
        let values = change::of_container(name, resources, baselines).map(&format);
        format!("{}: {}", text::sanitize(name), values.collect::<Vec<_>>().join(", "))
    });
    lines.collect()
}

/// `app: requests.cpu 100m, limits.memory 128Mi; sidecar: …`.
pub(crate) fn values(resources: &ContainerResources) -> String {
    text::sanitize(&format_values(resources)).into_owned()
}

/// Maximum pods listed per ineligibility code.
const MAX_INELIGIBLE_NAMES: usize = 3;

/// One line per ineligibility code: `2 pods are not eligible (qos-class): web-1, web-2: …`.
pub(crate) fn ineligible_lines(ineligible: &[IneligiblePod]) -> Vec<String> {
    let mut codes = ineligible.iter().map(|pod| pod.code).collect::<Vec<_>>();
    codes.sort_unstable();
    codes.dedup();
    let line = |code: &str| {
        let pods = ineligible.iter().filter(|pod| pod.code == code).collect::<Vec<_>>();
        let verb = if pods.len() == 1 { "is" } else { "are" };
        let names = text::list(pods.iter().map(|pod| &*pod.name), MAX_INELIGIBLE_NAMES);
        let message = pods.first().map_or(String::new(), |pod| text::sanitize(&pod.message).into_owned());
        format!("{} {verb} not eligible ({code}): {names}: {message}", text::plural(pods.len(), "pod"))
    };
    codes.into_iter().map(line).collect()
}

/// `run 3, revision 3f9a2c01de`.
pub(crate) fn run_and_revision(started: &Started) -> String {
    format!("run {}, revision {}", started.run, started.revision)
}

/// The result of a rollback. It claims only what was observed, and lists the other pods as exceptions.
fn restored_summary(result: &RunResult) -> String {
    let has_restored = result.pods.iter().any(|pod| !matches!(pod.state, PodState::Gone | PodState::Foreign));
    match (result.pods.is_empty(), has_restored) {
        (true, _) => "no pod was changed".to_owned(),
        (false, false) => format!("no pod is left to restore{}", except_suffix(result, EXCLUDED)),
        (false, true) => {
            let old = old_values_suffix(result);
            let message = if result.template_restored {
                "every pod and the template are back at their old values"
            } else {
                "every pod is back at its old values"
            };
            format!("{message}{old}{}", except_suffix(result, &[EXCLUDED, GONE].concat()))
        }
    }
}

/// Whether a warning says that the template has rejected values, which no other line need repeat.
pub(super) fn warns_about_template(result: &RunResult) -> bool {
    result.final_check.as_ref().is_some_and(FinalCheck::template_keeps_values)
}

/// The restored values that differ from the template, in parentheses. Empty if there are none.
fn old_values_suffix(result: &RunResult) -> String {
    let restored = result.pods.iter().filter(|pod| pod.counts_as_restored()).count();
    let describe = |old: &OldValues| {
        let from = old.left_by.map_or("not those of the template".to_owned(), |run| format!("as run {run} left it"));
        let on = if old.pods == restored { String::new() } else { format!(" on {}", text::plural(old.pods, "pod")) };
        format!("{}{on}, {from}", values(&old.values))
    };
    let parts = result
        .old_values
        .iter()
        .filter(|old| old.left_by.is_some() || !warns_about_template(result))
        .map(describe)
        .collect::<Vec<_>>();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join("; ")) }
}

/// The states that "every pod" excludes, with their labels.
const EXCLUDED: &[(PodState, &str)] =
    &[(PodState::Foreign, "changed by another client"), (PodState::Skipped, "skipped")];

/// Deleted pods. A rollback lists them as exceptions, because it never saw them restored. A validated run does not,
/// because other pods took their place.
const GONE: &[(PodState, &str)] = &[(PodState::Gone, "gone")];

/// `, except 2 pods skipped`, or nothing if no pod is in one of `states`.
fn except_suffix(result: &RunResult, states: &[(PodState, &str)]) -> String {
    let count = |state: PodState| result.pods.iter().filter(|pod| pod.state == state).count();
    let parts = states
        .iter()
        .filter(|(state, _)| count(*state) > 0)
        .map(|(state, label)| format!("{} {label}", text::plural(count(*state), "pod")))
        .collect::<Vec<_>>();
    if parts.is_empty() { String::new() } else { format!(", except {}", parts.join(", ")) }
}

/// `11 pods now have a CPU request of 250m`.
fn validated_summary(result: &RunResult, suffix: &str) -> String {
    // Adopting the pods' existing values touches no pod.
    if result.pods.is_empty() {
        return format!("the pods have {}{suffix}", values_in_result(result, &result.target));
    }
    let pods = result.pods.iter().filter(|pod| matches!(pod.state, PodState::Ready | PodState::Unhealthy)).count();
    if pods == 0 && result.pods.iter().any(|pod| pod.state == PodState::Skipped) && result.is_in_template {
        return format!("the template has {}, but no pod does yet", values_in_result(result, &result.target));
    }
    if pods == 0
        && result.is_in_template
        && matches!(result.final_check, Some(FinalCheck::Read { with_values: 1.., .. }))
    {
        return format!(
            "the values are persisted: the template and the new pods have {}",
            values_in_result(result, &result.target)
        );
    }
    if pods == 0 && result.pods.iter().any(|pod| pod.state != PodState::Gone) {
        return "every step passed, but no resized pod has the values now".to_owned();
    }
    if pods == 0 {
        return "every step passed, but the resized pods no longer exist".to_owned();
    }
    let verb = if pods == 1 { "has" } else { "have" };
    let except = except_suffix(result, EXCLUDED);
    format!("{} now {verb} {}{suffix}{except}", text::plural(pods, "pod"), values_in_result(result, &result.target))
}

/// Like [`values_in_prose`], with the name of the container if the workload has others.
pub(super) fn values_in_result(result: &RunResult, resources: &ContainerResources) -> String {
    let prose = values_in_prose(resources);
    match resources.keys().next().filter(|_| resources.len() == 1 && result.has_several_containers) {
        Some(name) => format!("{prose} in container {}", text::sanitize(name)),
        None => prose,
    }
}

/// `a CPU request of 250m and a memory limit of 256Mi`. With several containers, values are listed by key.
fn values_in_prose(resources: &ContainerResources) -> String {
    let mut containers = resources.values();
    let (Some(container), None) = (containers.next(), containers.next()) else { return values(resources) };
    let parts = container.present().map(|(key, value)| {
        let value = key.display(value);
        match key {
            ResourceKey::RequestsCpu => format!("a CPU request of {value}"),
            ResourceKey::RequestsMemory => format!("a memory request of {value}"),
            ResourceKey::LimitsCpu => format!("a CPU limit of {value}"),
            ResourceKey::LimitsMemory => format!("a memory limit of {value}"),
        }
    });
    let parts = parts.collect::<Vec<_>>();
    if parts.is_empty() { NO_ADDED_VALUES.to_owned() } else { text::join_with_and(&parts) }
}

/// The symbol, style and message for a run's conclusion.
pub(crate) fn outcome(result: &RunResult) -> (&'static str, TextStyle, String) {
    let failure = |message: String| (state_style::BAD, TextStyle::Bad, message);
    let warning = |message: String| (state_style::WARNING, TextStyle::Attention, message);
    // The steps can pass although the command fails, for example if a signal ends the adoption.
    let success = |message: String| {
        if result.outcome.is_success() { (state_style::GOOD, TextStyle::Good, message) } else { warning(message) }
    };
    if result.outcome == Outcome::Outgrown {
        let (values, except) = (values_in_result(result, &result.target), except_suffix(result, EXCLUDED));
        return failure(format!("still out of memory; the pods keep {values}{except}"));
    }
    if let Some(message) = final_check_headline(result) {
        return if result.outcome.counts_as_failure() { failure(message) } else { warning(message) };
    }
    if !result.still_unwell.is_empty() {
        let pods = text::plural(result.still_unwell.len(), "pod");
        return warning(format!(
            "the increase has not helped {pods}; the pods keep {}{}",
            values_in_result(result, &result.target),
            except_suffix(result, EXCLUDED)
        ));
    }
    match &result.conclusion {
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence) => success(validated_summary(result, "")),
        Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence) => {
            success(validated_summary(result, "; new pods get the same after the next template change"))
        }
        Conclusion::Ended(RunOutcome::Persisted) => success(validated_summary(result, ", and so has the template")),
        Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Requested { .. } }) => {
            success(format!("rolled back: {}", restored_summary(result)))
        }
        Conclusion::Ended(RunOutcome::RolledBack { cause }) if result.pods.is_empty() => {
            if cause.denies_revision() {
                failure("failed before any pod was changed".to_owned())
            } else {
                warning("ended before any pod was changed".to_owned())
            }
        }
        Conclusion::Ended(RunOutcome::RolledBack { cause }) if !cause.denies_revision() => {
            warning(format!("rolled back: {}", restored_summary(result)))
        }
        Conclusion::Ended(RunOutcome::RolledBack { .. }) => {
            failure(format!("failed and rolled back: {}", restored_summary(result)))
        }
        Conclusion::Ended(RunOutcome::RollbackIncomplete { cause }) => {
            let not_restored = result.pods.iter().filter(|pod| pod.state == PodState::NotRestored).count();
            let failed = if matches!(cause, Cause::Requested { .. }) { "" } else { "failed, and " };
            if not_restored == 0 && matches!(result.final_check, Some(FinalCheck::Read { with_values: 0, .. })) {
                return warning(format!("{failed}rolled back: by now no pod has the run's values"));
            }
            let pods = text::plural(not_restored, "pod");
            failure(format!("{failed}the rollback is incomplete: {pods} not back at the old values"))
        }
        Conclusion::Ended(RunOutcome::Aborted { by }) => {
            warning(format!("aborted by {}: the pods keep their values", text::sanitize(by)))
        }
        Conclusion::Ended(RunOutcome::Superseded { by_run }) => warning(format!("superseded by run {by_run}")),
        Conclusion::Stopped(stop) => warning(stopped(stop, result.is_rolling_back)),
    }
}

/// The headline of a result that the final check does not confirm.
pub(crate) fn final_check_headline(result: &RunResult) -> Option<String> {
    let Conclusion::Ended(outcome) = &result.conclusion else { return None };
    let ended = match outcome {
        _ if outcome.is_validated() => "the values were rolled out",
        RunOutcome::Aborted { .. } => "the run was aborted",
        _ => "the rollback has ended",
    };
    let message = match (&result.outcome, &result.contradiction) {
        (Outcome::Unknown, _) => format!("the result is unknown: {ended}, but the pods could not be checked"),
        (_, Some(problem)) => format!("{ended}, but {problem}"),
        (Outcome::Unconfirmed, None) => format!("{ended}, but the workload was deleted"),
        (_, None) => return None,
    };
    Some(text::sanitize(&message).into_owned())
}

/// What the final check found besides, and a hold that may remain.
pub(crate) fn final_notes(result: &RunResult) -> Vec<Diagnostic> {
    let held = result
        .holds_workload
        .then(|| "the workload may still be held, until the run is resumed or rolled back".to_owned());
    let owner = result.owner.as_deref().filter(|_| result.conclusion.is_validated()).map(owner_advice);
    result
        .final_notes()
        .into_iter()
        .chain(held)
        .chain(owner)
        .map(Diagnostic::warning)
        .chain(result.check_time.clone().map(Diagnostic::note))
        .collect()
}

/// Maximum preempted pods listed. The rest are counted.
const MAX_PREEMPTED_NAMES: usize = 10;

/// `2 pods preempted by the scheduler: pay/low-0, pay/low-1`.
pub(crate) fn preempted_summary(pods: &[String]) -> String {
    let names = text::list(pods.iter().map(String::as_str), MAX_PREEMPTED_NAMES);
    format!("{} preempted by the scheduler: {names}", text::plural(pods.len(), "pod"))
}

/// The suffix for a validated run whose last step did not cover every pod: ` (1 of 4 pods; …)`.
pub(crate) fn uncovered_suffix(result: &RunResult, steps: &[Share], eligible: usize) -> String {
    let uncovered = describe_uncovered(steps, eligible).filter(|_| result.conclusion.is_validated());
    uncovered.map_or(String::new(), |uncovered| format!(" ({uncovered})"))
}

fn stopped(stop: &StopReason, is_rolling_back: bool) -> String {
    let unfinished = if is_rolling_back {
        "the rollback is not finished; pods may still have the run's values"
    } else {
        "the run is not finished; the pods keep their values"
    };
    match stop {
        StopReason::Interrupted { signal } => format!("interrupted by {}: {unfinished}", signal_name(*signal)),
        StopReason::TimedOut => format!("stopped by --timeout: {unfinished}"),
        StopReason::AwaitingApproval { .. } => "paused: the next step needs approval".to_owned(),
        StopReason::Inconclusive { evaluator, message, .. } => {
            let (evaluator, message) = (text::sanitize(evaluator), text::sanitize(message));
            format!("stopped: {evaluator} was inconclusive: {message}; {unfinished}")
        }
        StopReason::SupersedeRequested { by } => format!("stopped: {} is taking over", text::sanitize(by)),
        StopReason::LostLease { takeover: Some(takeover), .. } => format!("stopped: {}", text::sanitize(takeover)),
        StopReason::LostLease { holder, takeover: None } => {
            format!("stopped: {} now holds the workload's lease", text::sanitize(holder))
        }
        StopReason::Refused { message } => format!("stopped: {}; {unfinished}", text::sanitize(message)),
    }
}

pub(crate) fn signal_name(signal: i32) -> String {
    match signal {
        1 => "SIGHUP".to_owned(),
        2 => "SIGINT".to_owned(),
        15 => "SIGTERM".to_owned(),
        other => format!("signal {other}"),
    }
}

/// The label of a run whose pods keep a raised memory limit at which they were OOM-killed.
pub(crate) const OUTGROWN: &str = "Kept (OOMKilled)";

/// The short label of a state. JSON and `-o wide` use the full one.
pub(crate) fn short_state(state: &'static str) -> &'static str {
    match state {
        "ValidatedWithoutPersistence" | "ValidatedAwaitingPersistence" => "Validated",
        "RollbackIncomplete" => "Incomplete",
        other => other,
    }
}

pub(crate) fn state_label(entry: &HistoryEntry) -> &'static str {
    let run = &entry.summary;
    if run.outcome.is_validated() && run.started.unwell_pods == UnwellPods::NotCured {
        return "Kept (unhealthy)";
    }
    if run.outcome.is_validated() && run.started.is_outgrown() { OUTGROWN } else { short_state(entry.state) }
}

/// The state that `status` shows. A rollback also says if it was requested or has denied the values.
pub(crate) fn outcome_label(entry: &HistoryEntry) -> &'static str {
    match &entry.summary.outcome {
        _ if entry.ended.is_none() => short_state(entry.state),
        RunOutcome::RolledBack { cause: Cause::Requested { .. } } => "RolledBack (by hand)",
        RunOutcome::RolledBack { cause } if cause.denies_revision() => "RolledBack (denied)",
        _ => state_label(entry),
    }
}

/// The cause of a rollback, if the run ended with one.
pub(crate) fn cause(result: &RunResult) -> Option<String> {
    result.conclusion.cause().map(|cause| text::sanitize(&cause.to_string()).into_owned())
}

/// A kubelet or API server message, shortened and sanitized.
pub(crate) fn pod_message(message: &str) -> String {
    text::sanitize(&shorten_capacity_error(message)).into_owned()
}

/// `Infeasible: message`, or only the state.
pub(crate) fn state_and_message(state: PodState, restoring: bool, message: &str) -> String {
    let label = StateStyle::of(state, restoring).label;
    if message.is_empty() { label.to_owned() } else { format!("{label}: {}", pod_message(message)) }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::resources::{format_set_flags, template_differences};
    use crate::core::testing::containers;

    #[rstest]
    #[case(&[], "app: requests.cpu 250m, limits.memory 256Mi")]
    #[case(&["requests.cpu=100m,limits.memory=256Mi"], "app: requests.cpu 100m → 250m, limits.memory 256Mi")]
    #[case(&["requests.cpu=250m", "limits.memory=256Mi"], "app: requests.cpu 250m or none → 250m, limits.memory none or 256Mi → 256Mi")]
    #[case(&["requests.cpu=1", "requests.cpu=2", "requests.cpu=3", "requests.cpu=4"],
        "app: requests.cpu 1 or 2 or 3 or others → 250m, limits.memory none → 256Mi")]
    fn a_change_lists_the_distinct_old_values(#[case] before: &[&str], #[case] want: &str) {
        let before = before.iter().map(|values| containers(&[("app", values)])).collect::<Vec<_>>();
        let target = containers(&[("app", "requests.cpu=250m,limits.memory=256Mi")]);
        assert_eq!(changes(&target, &before), [want]);
    }

    #[test]
    fn a_rollback_is_shown_in_reverse() {
        let before = ["requests.cpu=100m", "requests.cpu=150m"].map(|values| containers(&[("app", values)]));
        let target = containers(&[("app", "requests.cpu=250m")]);
        assert_eq!(rollback_changes(&target, &before), ["app: requests.cpu 250m → 100m or 150m"]);
        assert_eq!(rollback_changes(&target, std::slice::from_ref(&target)), ["app: requests.cpu 250m"]);
    }

    #[test]
    fn a_template_without_an_added_limit_is_described() {
        let template = containers(&[("app", "requests.cpu=100m")]);
        let differences = template_differences(&containers(&[("app", "limits.cpu=1")]), &template);
        assert_eq!(values_in_prose(&differences), "none of the added values");
        assert_eq!(values(&differences), "app: none of the added values");
        assert_eq!(format_set_flags(&differences), "");
    }
}
