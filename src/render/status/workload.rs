//! The status of one workload as text: its lease and run, the suggested next commands, and tables of pods and drift.

use std::fmt::Write as _;

use jiff::Timestamp;

use super::drift::{LOST_MARKER, drift_tables, lost_amounts};
use super::list::present_state;
use super::{findings, pods};
use crate::core::model::recommendation::revision::SHORT_LENGTH;
use crate::core::model::suggestion::keeping::owner_advice;
use crate::core::model::suggestion::{Purpose, Suggestion, Verb, command, hint};
use crate::core::preflight::argo::repair_command;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::evidence::recheck;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::{Persistence, Run, RunSummary, Stage, outcome_name};
use crate::core::record::lease::{LeaseHolder, format_holder};
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::record::standing::Todo;
use crate::core::status::followup::FollowUp;
use crate::core::status::next_step::{NextStep, admission_objection};
use crate::core::status::{PodStatus, Status, state_name, state_since, step_of};
use crate::render::command_label::{DEPLOY_AS_USUAL, command_label};
use crate::render::connection_flags::{ConnectionFlags, WITHOUT_GIT};
use crate::render::followup;
use crate::render::rollout::shown_steps::ShownSteps;
use crate::render::rollout::state_style::{BAD, StateCounts, WARNING};
use crate::render::rollout::{checks, waits, wording};
use crate::render::term::page::Page;
use crate::render::term::text;

/// The inputs for rendering a workload's status.
pub(crate) struct StatusView<'a> {
    pub context: Option<&'a str>,
    pub status: &'a Status,
    pub follow_up: Option<&'a FollowUp>,
    pub now: Timestamp,
    pub flags: &'a ConnectionFlags,
}

const MAX_DENIED_REVISIONS: usize = 5;

/// The human-readable status, at most `line_width` wide.
pub(crate) fn table(view: &StatusView<'_>, wide: bool, line_width: usize) -> String {
    let mut page = Page::new(if wide { usize::MAX } else { line_width }).with_flags(view.flags);
    let status = view.status;
    findings::add(status, &mut page);
    page.gap();

    // The findings must stay on the screen.
    let is_brief = !wide && status.record.run.as_ref().is_some_and(Run::is_ended);
    header(view, &mut page);
    match &status.record.run {
        Some(run) if is_brief => {
            page.field("run", &format!("{}: {}", run.started.run, state(view, run)));
            page.fields("values", &lost_amounts(status, run));
        }
        Some(run) => run_fields(view, run, &mut page),
        None => {}
    }
    let throttled = status.reports.throttled.iter();
    page.messages(
        "throttled",
        throttled.map(|(name, percent)| format!("container {name} in {percent}% of its CPU periods")),
    );
    result_fields(status, &mut page);
    next_step_fields(view, &mut page);
    page.gap();

    pods::table(status, wide, view.now, &mut page);
    page.gap();
    if !is_brief {
        drift_tables(view, wide, &mut page);
        lost_values(status, &mut page);
    }
    footer(view, is_brief, &mut page);
    page.into_text()
}

fn header(view: &StatusView<'_>, page: &mut Page) {
    let status = view.status;
    if let Some(context) = view.context {
        page.field("context", &text::sanitize(context));
    }
    page.field("namespace", &text::sanitize(&status.workload.namespace));
    page.field("workload", &text::sanitize(&status.workload.to_string()));
    if let Some(gone) = &status.gone {
        page.field("gone", &text::sanitize(gone));
    }
    if let Some(parent) = &status.parent {
        page.hints("note", [hint![format!("controlled by {parent}: "), command("status", parent)]]);
    }
    if status.foreign_record {
        page.field("note", "ignoring the record of a deleted workload with the same name");
    }
    if let Some(collision_count) = status.required_collision_count {
        page.field("warning", "stale pod template hash: applying the old manifest would not restore the old values");
        page.hints("repair", [repair_command(&status.workload, collision_count)]);
    }
    if status.holder != LeaseHolder::Vacant {
        page.field("locked by", &holder(&status.holder, view.now));
    }
}

/// The lease holder, how long it has held the lease, and whether the lease has expired.
fn holder(holder: &LeaseHolder, now: Timestamp) -> String {
    match holder {
        LeaseHolder::Vacant => "no process".to_owned(),
        LeaseHolder::Unknown(reason) => format!("unknown: {}", text::sanitize(reason)),
        LeaseHolder::Held { identity, since, expired_age, .. } => {
            let mut line = text::sanitize(&format_holder(identity)).into_owned();
            if let Some(since) = since {
                let _ = write!(line, " for {}", text::age_at(*since, now));
            }
            if let Some(expired_age) = expired_age {
                let age = text::age(jiff::SignedDuration::try_from(*expired_age).unwrap_or_default());
                let _ =
                    write!(line, ", not renewed for {age}: its process may have died, so the lease can be taken over");
            }
            line
        }
    }
}

fn run_fields(view: &StatusView<'_>, run: &Run, page: &mut Page) {
    let status = view.status;
    let started = &run.started;
    let (by, age) = (text::sanitize(&run.by), text::age_at(run.at, view.now));
    page.field("run", &format!("{}, revision {}, by {by}, started {age} ago", started.run, started.revision));
    if let Some(reason) = &started.reason {
        page.field("reason", &text::sanitize(reason));
    }
    let label = match &run.stage {
        Stage::RollingBack { is_abort: false, .. } => "undoing",
        Stage::Ended { outcome: RunOutcome::RolledBack { .. }, .. } => "undone",
        _ => "values",
    };
    page.fields(label, &wording::changes(&started.target, &run.distinct_baselines()));
    page.field("state", &state(view, run));
    let (results, scope) = (status.checks(run), CheckScope::of_run(run));
    page.fields(
        "checks",
        &if run.is_ended() { checks::lines(results, &scope).into() } else { checks::so_far(results, &scope) },
    );
    if let Some(waiting) = status.inspection.as_ref().and_then(|inspection| inspection.waiting.as_ref()) {
        if status.holder.may_be_alive()
            && let Some(countdown) = waits::countdown(waiting, view.now)
        {
            page.field("waiting", &countdown);
        } else if status.holder.may_be_alive() {
            let age = text::age_at(waiting.since, view.now);
            let left = waits::time_left(waiting, view.now).map_or(String::new(), |left| format!(", {left}"));
            let (what, until) = (waits::waiting_for(waiting), waits::waiting_until(waiting));
            page.messages("waiting", [format!("{age} {what}, {until}{left}")]);
        } else if !run.is_ended() && run.awaited_approval().is_none() {
            // No process is waiting, so show only what the run would wait for.
            page.field("pending", &text::sanitize(&waiting.reason.to_string()));
        }
    }
    if is_paused_for_adoption(status, run) {
        let effect = match run.preparation() {
            Some(_) => "adopt has labeled pods, so that deploying the validated values keeps them",
            None => "pod replacement is paused until this run ends",
        };
        page.field("held", effect);
    }
    if let Stage::RollingBack { cause, .. } = &run.stage {
        page.messages("cause", [cause.to_string()]);
    }
}

/// Why the last run has ended, and what the final check has found.
fn result_fields(status: &Status, page: &mut Page) {
    if let Some(result) = status.result.as_ref() {
        page.messages("cause", wording::cause(result));
        // The state line has the crashes.
        let is_note = |problem: &&Problem| match problem {
            Problem::Crashed { .. } | Problem::LacksValues { .. } | Problem::TemplateLacksValues => false,
            Problem::Unready { .. } if status.fix().is_some() => false,
            _ => ![result.contradiction.as_ref(), findings::shown_alarm(status)].contains(&Some(problem)),
        };
        for problem in status.final_check.problems().iter().filter(is_note) {
            page.messages("warning", [problem.to_string()]);
        }
    }
}

/// What to do with the values, and what stands in the way.
fn next_step_fields(view: &StatusView<'_>, page: &mut Page) {
    let status = view.status;
    if let Some(objection) = admission_objection(&status.record, &status.standing) {
        page.messages("warning", [format!("when their run started, these values could not be kept: {objection}")]);
    }
    if let Some(refusal) = &status.adoption_refusal {
        page.messages("note", [hint!["cannot be adopted now: ", refusal]]);
    }
    if status.record.run.as_ref().and_then(Run::outcome).is_some_and(RunOutcome::is_validated) {
        page.messages("note", status.owner.as_deref().map(owner_advice));
    }
    let edit = status.next.edit.as_ref().filter(|_| status.fix().is_none());
    page.messages("note", edit.into_iter().chain(&status.next.check_time));
    let accepts = matches!(status.standing.todo, Todo::Accept(_));
    let label = |command: &Suggestion| {
        if accepts && command.verb == Verb::Rollout && command.purpose == Purpose::OfVerb {
            "to accept the template's values"
        } else {
            command_label(command)
        }
    };
    let mut commands = status.next_commands();
    let mut hints = Vec::new();
    if matches!(status.next.step, NextStep::Fix(_) | NextStep::Deploy(_)) {
        // The findings have the commands of a fix.
        commands.drain(..status.next.step.commands().len());
        hints.extend(status.fix().is_none().then(|| hint![DEPLOY_AS_USUAL]));
    } else if status.remedy.as_ref().is_some_and(|remedy| remedy.commands() == status.next.step.commands()) {
        // The findings have the step.
        commands.drain(..status.next.step.commands().len());
    } else if status.remedy.as_ref().is_some_and(|remedy| !remedy.is_fix()) {
        // The findings have the alternative.
        commands.truncate(status.next.step.commands().len());
    }

    for command in commands.into_iter().filter(|command| view.flags.is_useful(command)) {
        let export = view.flags.without_git(&command);
        let placeholders = export.as_ref().unwrap_or(&command).placeholders();
        hints.push(hint![label(&command), ": ", command]);
        hints.extend(export.map(|export| hint![WITHOUT_GIT, ": ", export]));
        hints.extend(placeholders.map(|note| hint![note]));
    }
    page.hints("next", hints);
}

/// Whether the workload is still paused for an adoption.
pub(crate) fn is_paused_for_adoption(status: &Status, run: &Run) -> bool {
    !status.is_unpaused && run.may_hold_workload()
}

/// The state line: the state and its age, the current step, and why the run stopped if no process is running it.
fn state(view: &StatusView<'_>, run: &Run) -> String {
    let of_run = state_of_run(view, run);
    let is_as_ended =
        matches!(run.outcome(), Some(RunOutcome::RollbackIncomplete { .. })) && view.status.final_check.keeps_values();
    let present = if run.is_ended() && !is_as_ended { present_state(&view.status.final_check, run) } else { None };
    let findings = present.into_iter().chain(view.follow_up.and_then(followup::state)).collect::<Vec<_>>();
    if findings.is_empty() {
        of_run
    } else {
        format!("{} now, although the run ended as {of_run}", findings.join(", "))
    }
}

fn state_of_run(view: &StatusView<'_>, run: &Run) -> String {
    let since = text::age_at(state_since(run, &view.status.holder), view.now);
    let label = wording::short_state(state_name(run, &view.status.holder));
    let result = view.status.result.as_ref();
    // The findings name the pods.
    if run.is_validated() && run.is_ended() && view.status.fix().is_some() && !view.status.unhealthy.is_empty() {
        let label = if run.started.is_outgrown() { wording::OUTGROWN } else { label };
        return format!("{label}, {since} ago");
    }
    if let Some(crashes) = recheck::describe(&view.status.unhealthy).filter(|_| run.is_ended()) {
        return format!("{label}, {since} ago: {BAD} {}", text::sanitize(&crashes));
    }
    if findings::shown_alarm(view.status) == Some(&Problem::TemplateLacksValues) {
        return format!("{label}, {since} ago");
    }
    if view.status.is_overwritten() {
        return format!("{label}, then overwritten: {WARNING} the template now has other values");
    }
    if result.is_some_and(|result| {
        result.contradiction.is_some() && result.contradiction.as_ref() == findings::shown_alarm(view.status)
    }) {
        return format!("{label}, {since} ago");
    }
    if let Some(result) = result {
        let (symbol, _, outcome) = wording::outcome(result);
        return format!("{label}, {since} ago: {symbol} {outcome}");
    }
    let mut line = format!("{label} for {since}");
    if let Some(step) = step_of(run) {
        let shares = run.started.policy.steps.shares();
        let share = shares.get(step).map_or_else(String::new, |share| format!("{share} "));
        let position = ShownSteps::planned(shares, run.started.eligible).position(step);
        let _ = write!(line, ": step {share}({position}), {}", pod_counts(view));
    }
    if !view.status.holder.may_be_alive() {
        let reason = run.stopped.as_ref().map_or("the last one has recorded no reason".to_owned(), describe_stop);
        let _ = write!(line, "; no process is running it: {reason}");
    }
    line
}

fn pod_counts(view: &StatusView<'_>) -> String {
    let counts = view.status.pods.iter().filter_map(PodStatus::state).collect::<StateCounts>();
    let summary = counts.summary();
    if summary.is_empty() { "no pod selected yet".to_owned() } else { summary }
}

fn describe_stop(stop: &StopReason) -> String {
    match stop {
        StopReason::Interrupted { signal } => format!("it was interrupted by {}", wording::signal_name(*signal)),
        StopReason::TimedOut => "--timeout expired".to_owned(),
        StopReason::AwaitingApproval { throttling: Some(finding), .. } => finding.to_string(),
        StopReason::AwaitingApproval { .. } => "the next step requires approval".to_owned(),
        StopReason::Inconclusive { evaluator, message, .. } => {
            format!("{} was inconclusive: {}", text::sanitize(evaluator), text::sanitize(message))
        }
        StopReason::SupersedeRequested { by } => format!("{} requested a takeover", text::sanitize(by)),
        StopReason::LostLease { holder, .. } => format!("{} took over", text::sanitize(holder)),
        StopReason::Refused { message } => format!("refused: {}", text::sanitize(message)),
    }
}

fn lost_values(status: &Status, page: &mut Page) {
    page.gap();
    let lost = status.pods.iter().filter(|pod| pod.is_lost_when_replaced()).count();
    // Otherwise, the footer explains the marker.
    if lost > 0 && status.new_pod_values.is_empty() {
        let (pods, differ) = (text::plural(lost, "pod"), if lost == 1 { "differs" } else { "differ" });
        page.line(&format!("{LOST_MARKER} lost when the pod is replaced: {pods} {differ} from the template"));
    }
}

fn footer(view: &StatusView<'_>, is_brief: bool, page: &mut Page) {
    let status = view.status;
    let has_amounts = is_brief && status.record.run.as_ref().is_some_and(|run| !lost_amounts(status, run).is_empty());
    let is_said = has_amounts && status.is_overwritten();
    if !status.new_pod_values.is_empty() && !is_said {
        let new_pod_values = wording::values(&status.new_pod_values);
        let is_pending = status.record.compacted.persistence.as_ref().is_some_and(Persistence::is_pending);
        let prefix = match (is_pending, status.is_overwritten()) {
            (true, _) => "until the next change of the template, new pods",
            (false, true) => "no longer persisted: new pods",
            (false, false) => "not persisted: new pods",
        };
        let has_marks = !is_brief && status.pods.iter().any(PodStatus::is_lost_when_replaced);
        let marker = if has_marks { format!("{LOST_MARKER} ") } else { String::new() };
        page.line(&format!("{marker}{prefix} get {new_pod_values}"));
    }
    if let Some(last) = last_finished(status).filter(|_| !is_brief) {
        let is_outgrown = last.is_validated() && last.started.is_outgrown();
        let label = if is_outgrown { wording::OUTGROWN } else { wording::short_state(outcome_name(&last.outcome)) };
        let run = last.started.run;
        let age = text::age_at(last.ended, view.now);
        page.line(&format!("previous run: {run}, revision {}, {label} {age} ago", last.started.revision));
    }
    let denied = &status.record.compacted.denied;
    if !denied.is_empty() {
        let short = denied.keys().map(|revision| &revision[..SHORT_LENGTH.min(revision.len())]);
        page.line(&format!("denied revisions: {}", text::list(short, MAX_DENIED_REVISIONS)));
    }
}

/// The finished run before the one that is shown.
pub(crate) fn last_finished(status: &Status) -> Option<&RunSummary> {
    status.record.compacted.runs.last()
}

#[cfg(test)]
mod tests;
