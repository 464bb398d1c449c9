//! The note of a workload in the list: its worst finding with the cause, and its run in the user's words.

use super::list::{StatusRow, pod_counts};
use super::overview::label;
use crate::core::base::exit::Exit;
use crate::core::model::resources::ResourceKey;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::{Run, Stage};
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::status::next_step::NextStep;
use crate::core::status::overview::WorkloadOverview;
use crate::core::status::stop_reason;
use crate::core::status::trouble::{Trouble, TroubleKind};
use crate::render::term::text::{age, plural};

const RESIZED_BY_HAND: &str = "resized externally";

/// Empty for a quiet workload. A workload that is not listed has only its run.
pub(super) fn note(row: Option<&WorkloadOverview>, status: Option<&StatusRow>) -> String {
    let trouble = row.filter(|row| row.is_in_trouble()).map(problem);
    let run = status.and_then(|status| about_run(status, row));

    let parts = trouble.into_iter().chain(run).collect::<Vec<_>>();
    if parts.is_empty() { row.and_then(minor_note).unwrap_or_default() } else { parts.join("; ") }
}

fn minor_note(row: &WorkloadOverview) -> Option<String> {
    let by_hand = (!row.resized_by_hand.is_empty()).then_some(RESIZED_BY_HAND);
    let finding = by_hand.or(row.troubles.first().map(|trouble| label(&trouble.kind)));
    finding.map(str::to_owned).or_else(|| Some(format!("restarted {} ago", age(row.restarted_ago?))))
}

/// `None` if the run needs nothing.
fn about_run(status: &StatusRow, row: Option<&WorkloadOverview>) -> Option<String> {
    let run = match &status.record {
        Ok(record) => record.run.as_ref().filter(|_| status.needs_action())?,
        Err(reason) => return Some(format!("its record is unreadable: {reason}")),
    };
    if status.final_check == Some(FinalCheck::WorkloadGone) {
        return Some("deleted during its run".to_owned());
    }
    if !run.is_ended() {
        return Some(progress(status, run));
    }

    if matches!(status.final_check, Some(FinalCheck::Unknown { .. })) {
        return Some("its pods could not be read".to_owned());
    }

    let names_trouble = row.is_some_and(WorkloadOverview::is_in_trouble);
    let is_resized_by_hand = row.is_some_and(|row| !row.resized_by_hand.is_empty());
    let alarm = status.final_check.as_ref().and_then(FinalCheck::alarm);
    let text = match alarm.and_then(|problem| about_problem(problem, names_trouble)) {
        Some(problem) => problem,
        None if status.needs_attention() && !names_trouble => "not checked since its decrease",
        None => match status.next(run).step {
            NextStep::Keep(_) | NextStep::EditOwner(_) => "not in the template",
            NextStep::Deploy(_) => "awaits the next deploy",
            NextStep::Undo(_) => "rollback suggested",
            NextStep::Validate(_) if is_resized_by_hand => RESIZED_BY_HAND,
            NextStep::Validate(_) => "has untested values",
            NextStep::Resize(_) => "pods lack its values",
            NextStep::Finish(_) | NextStep::Watch(_) => "run unfinished",
            _ if !names_trouble && status.exit() != Exit::Done => "its run needs attention",
            _ => return None,
        },
    };
    Some(text.to_owned())
}

fn progress(status: &StatusRow, run: &Run) -> String {
    let activity = match (stop_reason(run, &status.holder), &run.stage) {
        (Some(StopReason::AwaitingApproval { .. }), _) => "awaits approval",
        (Some(StopReason::Inconclusive { .. }), _) => "check inconclusive",
        (None, _) if run.is_adopting() => return "held by adopt".to_owned(),
        (Some(_), _) => "run stopped",
        (None, Stage::RollingBack { .. }) if !status.holder.may_be_alive() => return "rollback stopped".to_owned(),
        (None, _) if !status.holder.may_be_alive() => "run stopped",
        (None, Stage::RollingBack { .. }) => return "rolling back".to_owned(),
        (None, Stage::Persisting { .. }) => return "saving its values".to_owned(),
        (None, _) => "resizing",
    };
    let counts = pod_counts(status.final_check.as_ref(), run);
    counts.map_or_else(|| activity.to_owned(), |counts| format!("{activity}, {} of {}", counts.done, counts.all))
}

const fn about_problem(problem: &Problem, names_trouble: bool) -> Option<&'static str> {
    Some(match problem {
        Problem::Crashed { .. } | Problem::Unready { .. } | Problem::NoneReady | Problem::Evicted { .. }
            if names_trouble =>
        {
            return None;
        }
        Problem::Crashed { .. } => "crashed after its resize",
        Problem::Unready { .. } | Problem::NoneReady => "not ready after its resize",
        Problem::Evicted { .. } => "evicted after its resize",
        Problem::TemplateLacksValues => "a deploy has overwritten its values",
        Problem::LacksValues { .. } | Problem::EarlierValuesLost { .. } => "pods lack its values",
        Problem::KeepsValues { .. } | Problem::TemplateKeepsValues { .. } => "not fully rolled back",
        Problem::ResizePending { .. } => "resize pending",
        Problem::Held | Problem::HadValuesBefore { .. } | Problem::UpdateBringsValues => return None,
    })
}

fn problem(row: &WorkloadOverview) -> String {
    let worst = row.troubles.first().filter(|trouble| trouble.kind.is_failure() || row.symptom.is_none());
    worst.map_or_else(|| format!("{} after a decrease", row.symptom.unwrap_or_default()), with_cause)
}

fn with_cause(Trouble { kind, cause, is_in_init_container, .. }: &Trouble) -> String {
    let label = label(kind);
    let limit = kind.reached_limit().map(|limit| limit.slot.key.display(limit.amount));
    let failed_probe = cause.probe.map(|probe| format!("{} probe fails", probe.name()));
    let restarts = cause.restarts.map(|count| plural(count as usize, "restart"));
    let detail = failed_probe.or_else(|| cause.message.clone()).or(restarts);

    let text = match (kind, limit, detail) {
        (TroubleKind::Throttled { percent, .. }, Some(limit), _) => format!("throttled {percent}% at {limit}"),
        (TroubleKind::CpuAtLimit { .. }, Some(limit), _) => format!("at its CPU limit of {limit}"),
        (_, Some(limit), _) => format!("{label} at {limit}"),
        (TroubleKind::MemoryNearLimit { limit, .. }, ..) => {
            format!("near its memory limit of {}", ResourceKey::LimitsMemory.display(*limit))
        }
        (TroubleKind::Unschedulable { reason }, ..) => format!("{label}: {}", after(reason, "available: ")),
        // The kubelet's message says more than its reason.
        (TroubleKind::NotRunning { .. }, _, Some(detail)) if detail.starts_with("Error: ") => {
            after(&detail, "Error: ").to_owned()
        }
        (_, _, Some(detail)) => format!("{label}: {}", after(&detail, "is forbidden: ")),
        (_, None, None) => label.to_owned(),
    };
    if *is_in_init_container { format!("init container {text}") } else { text }
}

/// Kubernetes puts the cause at the end of its messages.
fn after<'a>(message: &'a str, preamble: &str) -> &'a str {
    message.split_once(preamble).map_or(message, |(_, cause)| cause)
}
