//! The records of a namespace or of the cluster: a row for each workload.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::core::base::exit::Exit;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::spans_namespaces;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::{PodDisposition, Record, Run, Stage, outcome_name};
use crate::core::record::lease::{LeaseHolder, format_holder, operator_of};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::status::followup::FollowUp;
use crate::core::status::next_step::{Next, NextStep};
use crate::core::status::{scheduled_check_exit, state_name, state_since, step_of, stop_reason};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::followup;
use crate::render::rollout::wording;
use crate::render::term::page::Page;
use crate::render::term::table::{Column, Spare, Table};
use crate::render::term::text;

/// A workload with its record, or the reason why the record cannot be read.
pub(crate) struct StatusRow {
    /// Set when several contexts are listed.
    pub context: Option<String>,
    pub workload: WorkloadRef,
    pub record: Result<Record, String>,
    pub holder: LeaseHolder,
    /// The UID of the workload that the record belongs to.
    pub uid: String,
    /// `None` until the workload has been read.
    pub next: Option<Next>,
    /// `None` until the workload and its pods have been read.
    pub final_check: Option<FinalCheck>,
    /// With `--verify`, if a lowered value stands.
    pub follow_up: Option<FollowUp>,
}

impl StatusRow {
    pub(crate) fn needs_attention(&self) -> bool {
        self.follow_up.as_ref().is_some_and(FollowUp::needs_attention)
    }

    pub(crate) fn has_run(&self) -> bool {
        self.record.as_ref().is_ok_and(|record| record.run.is_some())
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        self.record.as_ref().is_ok_and(|record| record.active().is_some())
    }

    /// Its part in the result of `--exit-code`.
    pub(crate) fn exit(&self) -> Exit {
        match (&self.record, &self.final_check) {
            _ if self.needs_attention() => Exit::ChangesPending,
            (Ok(record), Some(check)) => scheduled_check_exit(record, check),
            (Ok(_), None) => Exit::Done,
            (Err(_), _) => Exit::Unexpected,
        }
    }

    /// Whether a command is working on its run, and has met no problem.
    pub(super) fn is_progressing(&self) -> bool {
        let Some(run) = self.record.as_ref().ok().and_then(Record::active) else { return false };
        let is_undoing = matches!(run.stage, Stage::RollingBack { .. });
        self.holder.may_be_alive() && !is_undoing && stop_reason(run, &self.holder).is_none()
    }

    /// Whether a person has something to do about its run or its cut.
    pub(crate) fn needs_action(&self) -> bool {
        let Ok(record) = &self.record else { return true };
        let is_unsettled =
            self.final_check.as_ref().is_some_and(|check| scheduled_check_exit(record, check) != Exit::Done);
        let has_next_step = record.run.as_ref().is_some_and(|run| self.next(run).step.is_due());
        is_unsettled || has_next_step || self.needs_attention()
    }

    pub(super) fn next(&self, run: &Run) -> Next {
        // No command acts on the record of a deleted workload. The follow-up check prints its own undo.
        if self.final_check == Some(FinalCheck::WorkloadGone) || (run.is_ended() && self.needs_attention()) {
            return Next::default();
        }
        self.next.clone().unwrap_or_else(|| Next::of_record(&self.workload, run, &self.holder))
    }
}

const COLUMNS: &[Column] = &[
    Column::non_empty("CONTEXT"),
    Column::non_empty("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("RUN"),
    Column::wide("REVISION"),
    Column::new("STATE"),
    Column::non_empty("STEP"),
    Column::new("PODS"),
    Column::new("LOCK"),
    Column::new("RUN-AGE"),
    Column::new("NEXT"),
];

/// Renders the table. `all_namespaces` adds the NAMESPACE column, like kubectl's `-A`.
pub(crate) fn table<'a>(
    rows: impl IntoIterator<Item = &'a StatusRow> + Clone,
    all_namespaces: bool,
    wide: bool,
    line_width: usize,
    now: Timestamp,
) -> String {
    let line_width = if wide { usize::MAX } else { line_width };
    let mut page = Page::new(line_width);
    // An error does not fit in a column, so it goes below the table when the width is limited.
    let errors_below = line_width != usize::MAX;
    let mut table = Table::new(COLUMNS, wide);
    for status in rows.clone() {
        let [workload, run, revision, state, step, pods, holder, age, next] = row(status, wide, errors_below, now);
        let dash = || "-".to_owned();
        let context = status.context.clone().unwrap_or_else(dash);
        let namespace = if all_namespaces { status.workload.namespace.clone() } else { dash() };
        // Omit STEP to make space for NAMESPACE.
        let step = if all_namespaces && !wide { dash() } else { step };
        table.row([context, namespace, workload, run, revision, state, step, pods, holder, age, next]);
    }
    table.fit(line_width, Spare { columns: &["STEP", "RUN-AGE", "RUN"], prose: &["LOCK", "STATE"] });
    page.table(&table);
    for status in rows.into_iter().filter(|_| errors_below) {
        if let Err(reason) = &status.record {
            let (namespace, workload) = (&status.workload.namespace, status.workload.to_string());
            page.line(&text::sanitize(&format!("{namespace}/{workload}: {}", unreadable(reason))));
        }
    }
    page.into_text()
}

/// The held workloads, with one command for those of each holder.
pub(crate) fn holds(rows: &[StatusRow], flags: &ConnectionFlags, line_width: usize) -> String {
    let unfinished = rows.iter().filter_map(|row| Some((row, row.record.as_ref().ok()?.active()?)));
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (row, run) in unfinished {
        if run.is_adopting() && !matches!(row.final_check, Some(FinalCheck::WorkloadGone)) {
            let holder = match &row.holder {
                LeaseHolder::Held { identity, .. } => operator_of(identity).to_owned(),
                LeaseHolder::Vacant | LeaseHolder::Unknown(_) => run.by.clone(),
            };
            groups.entry((row.context.as_deref(), holder)).or_default().push(row.workload.clone());
        }
    }

    let mut text = String::new();
    for ((context, _), workloads) in groups {
        let count = text::plural(workloads.len(), "workload");
        let namespace = if spans_namespaces(&workloads) { "several namespaces" } else { &workloads[0].namespace };
        let mut page = Page::new(line_width).with_flags(&flags.for_member(context));
        page.messages(
            "held",
            [format!(
                "adopt holds {count} in {namespace}. If its process has died, run the command below. It releases each \
                 workload when it has its manifest, or when its --hold-timeout is over."
            )],
        );
        page.hints("", Suggestion::kapr("resume").on_each(&workloads));
        text.push('\n');
        text.push_str(&page.into_text());
    }
    text
}

fn next_cell(step: &NextStep) -> String {
    match step {
        NextStep::Deploy(_) => "deploy".to_owned(),
        NextStep::Keep(commands) if commands.iter().any(Suggestion::measures) => "status --verify".to_owned(),
        step if step.is_due() => step.commands().first().map_or_else(|| "status".to_owned(), Suggestion::subcommand),
        _ => "-".to_owned(),
    }
}

fn unreadable(reason: &str) -> String {
    format!("<unreadable: {reason}>")
}

fn row(status: &StatusRow, wide: bool, errors_below: bool, now: Timestamp) -> [String; 9] {
    let dash = || "-".to_owned();
    let workload = status.workload.to_string();
    let holder = match &status.holder {
        LeaseHolder::Vacant => dash(),
        LeaseHolder::Held { identity, expired_age: None, .. } => operator_of(identity).to_owned(),
        // `?` marks an expired lease, whose holder may have died.
        LeaseHolder::Held { identity, expired_age: Some(_), .. } => format!("{}?", operator_of(identity)),
        LeaseHolder::Unknown(_) => "<unknown>".to_owned(),
    };
    let Ok(Record { run: Some(run), .. }) = &status.record else {
        let state = match &status.record {
            Ok(_) => status
                .follow_up
                .as_ref()
                .map_or("None", |checked| followup::state(checked).unwrap_or(checked.held().name()))
                .to_owned(),
            Err(_) if errors_below => "<unreadable>".to_owned(),
            Err(reason) => unreadable(reason),
        };
        return [workload, dash(), dash(), state, dash(), dash(), holder, dash(), dash()];
    };
    let state = state_name(run, &status.holder);
    let regressed = status.follow_up.as_ref().and_then(followup::state);
    let step = step_of(run).and_then(|step| run.started.policy.steps.shares().get(step));
    [
        workload,
        run.started.run.to_string(),
        run.started.revision.to_string(),
        match status.final_check.as_ref().and_then(|check| present_state(check, run)).or(regressed) {
            Some(present) if wide || !run.is_ended() => format!("{state},{present}"),
            Some(present) => present.to_owned(),
            None => if wide { state } else { wording::short_state(state) }.to_owned(),
        },
        step.map_or_else(dash, ToString::to_string),
        pods_cell(status.final_check.as_ref(), run),
        holder,
        text::age_at(run.at, now),
        next_cell(&status.next(run).step),
    ]
}

/// The pods that have what they should: the run's values, or after its rollback the old ones.
pub(super) struct PodCounts {
    pub done: usize,
    pub all: usize,
    is_from_record: bool,
}

/// `None` if the workload is gone.
pub(super) fn pod_counts(check: Option<&FinalCheck>, run: &Run) -> Option<PodCounts> {
    let eligible = run.started.eligible;
    let counts = match check {
        Some(FinalCheck::Read { pods, with_values, .. }) => {
            PodCounts { done: *with_values, all: *pods, is_from_record: false }
        }
        Some(FinalCheck::WorkloadGone) => return None,
        Some(FinalCheck::Unknown { .. }) | None => {
            PodCounts { done: changed_count(run).min(eligible), all: eligible, is_from_record: true }
        }
    };

    let is_rolled_back = run.outcome().is_some_and(|outcome| outcome.cause().is_some());
    Some(if is_rolled_back { PodCounts { done: counts.all.saturating_sub(counts.done), ..counts } } else { counts })
}

fn pods_cell(check: Option<&FinalCheck>, run: &Run) -> String {
    let Some(PodCounts { done, all, is_from_record }) = pod_counts(check, run) else { return "-".to_owned() };
    format!("{done}/{all}{}", if is_from_record { "?" } else { "" })
}

/// One word for what the cluster shows now, if that differs from the record.
pub(super) fn present_state(check: &FinalCheck, run: &Run) -> Option<&'static str> {
    if *check == FinalCheck::WorkloadGone {
        return Some("Deleted");
    }
    Some(match check.alarm()? {
        Problem::Crashed { pods } => pods.first()?.reason,
        Problem::Unready { .. } | Problem::NoneReady => "Unready",
        Problem::Evicted { .. } => "Evicted",
        Problem::TemplateLacksValues => "Overwritten",
        Problem::LacksValues { pods } if pods.iter().any(|pod| run.started.task.is_stuck(&pod.uid)) => "NotRestored",
        Problem::LacksValues { .. } if !matches!(check, FinalCheck::Read { with_values: 0, .. }) => "PartlyLost",
        Problem::LacksValues { .. } | Problem::EarlierValuesLost { .. } => "Lost",
        Problem::KeepsValues { .. } | Problem::TemplateKeepsValues { .. } => "NotRestored",
        Problem::ResizePending { .. } => "ResizePending",
        Problem::Held | Problem::HadValuesBefore { .. } | Problem::UpdateBringsValues => return None,
    })
}

/// Pods that the record shows at the new values or being resized. After a rollback, only those that were not restored.
fn changed_count(run: &Run) -> usize {
    match &run.stage {
        Stage::Ended {
            outcome: RunOutcome::RolledBack { .. } | RunOutcome::RollbackIncomplete { .. },
            not_restored,
            ..
        } => not_restored.len(),
        _ => selected_count(run),
    }
}

fn selected_count(run: &Run) -> usize {
    run.pods.values().filter(|pod| matches!(pod.disposition, PodDisposition::Selected { .. })).count()
}

pub(crate) fn json(rows: &[StatusRow]) -> Value {
    json!({"kind": "StatusList", "items": rows.iter().map(item).collect::<Vec<_>>()})
}

/// One record as JSON; also what `-w -o json` prints for each change.
pub(crate) fn item(status: &StatusRow) -> Value {
    let mut out = json!({"workload": status.workload});
    if let Some(context) = &status.context {
        out["context"] = context.as_str().into();
    }
    if let Some(check) = &status.final_check {
        out["finalCheck"] = json!(check);
    }
    if let Some(follow_up) = &status.follow_up {
        out["followUp"] = followup::json(follow_up);
    }
    out["holder"] = match &status.holder {
        LeaseHolder::Vacant => Value::Null,
        LeaseHolder::Unknown(reason) => json!({"unknown": reason}),
        LeaseHolder::Held { identity, since, expired_age, .. } => {
            json!({"name": format_holder(identity), "since": since, "atWork": expired_age.is_none()})
        }
    };
    match &status.record {
        Err(reason) => out["unreadable"] = reason.as_str().into(),
        Ok(record) => {
            out["run"] = record.run.as_ref().map_or(Value::Null, |run| {
                json!({
                    "run": run.started.run,
                    "revision": run.started.revision,
                    "state": state_name(run, &status.holder),
                    "since": state_since(run, &status.holder),
                    "step": step_of(run),
                    "taken": selected_count(run),
                    "eligible": run.started.eligible,
                    "next": status.next(run).commands().iter().map(Suggestion::subcommand).collect::<Vec<_>>(),
                })
            });
            out["lastFinished"] = record.compacted.runs.last().map_or(
                Value::Null,
                |run| json!({"run": run.started.run, "outcome": outcome_name(&run.outcome), "endedAt": run.ended}),
            );
            out["denied"] = record.compacted.denied.keys().cloned().collect();
        }
    }
    out
}

#[cfg(test)]
mod tests;
