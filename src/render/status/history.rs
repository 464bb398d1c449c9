//! The runs of a workload and its deny-list, as tables and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::withdrawn::{self, Liftable};
use crate::core::model::recommendation::revision::SHORT_LENGTH;
use crate::core::model::resources::restrict_to_keys;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{Approval, Denial, Record, RunSummary, StepRecord};
use crate::core::status::history::HistoryEntry;
use crate::render::analysis::timeline;
use crate::render::rollout::{change, wording};
use crate::render::term::page::Page;
use crate::render::term::table::{Column, DETAIL_INDENT, Spare, Table};
use crate::render::term::text;

const COLUMNS: &[Column] = &history_columns(Column::non_empty("WORKLOAD"), Column::new("REASON"));

/// The columns for several workloads. With a WORKLOAD column, REASON fits only in `-o wide`.
const MULTI_WORKLOAD_COLUMNS: &[Column] = &history_columns(Column::new("WORKLOAD"), Column::wide("REASON"));

const fn history_columns(workload: Column, reason: Column) -> [Column; 13] {
    [
        Column::non_empty("NAMESPACE"),
        workload,
        Column::new("RUN"),
        Column::wide("REVISION"),
        Column::new("OUTCOME"),
        Column::non_empty("CHANGE"),
        Column::new("PODS"),
        Column::new("STARTED"),
        Column::wide("DURATION"),
        Column::new("BY"),
        reason,
        Column::wide("VALUES-FROM"),
        Column::wide("WHY-IT-ENDED"),
    ]
}

const CHANGE: usize = 5;

/// Maximum pods listed as not restored.
const MAX_NAMES: usize = 20;

/// A row for each run, newest last.
pub(crate) fn table(entries: &[HistoryEntry], wide: bool, line_width: usize, now: Timestamp) -> String {
    let table = Table::new(COLUMNS, wide);
    render_rows(table, entries.iter().map(|entry| (None, entry)), false, wide, line_width, now)
}

/// The runs of several workloads, in the given order.
pub(crate) fn table_of_all(
    runs: &[(WorkloadRef, HistoryEntry)],
    with_namespace: bool,
    wide: bool,
    line_width: usize,
    now: Timestamp,
) -> String {
    let table = Table::new(MULTI_WORKLOAD_COLUMNS, wide);
    render_rows(
        table,
        runs.iter().map(|(workload, entry)| (Some(workload), entry)),
        with_namespace,
        wide,
        line_width,
        now,
    )
}

fn render_rows<'a>(
    mut table: Table,
    runs: impl Iterator<Item = (Option<&'a WorkloadRef>, &'a HistoryEntry)>,
    with_namespace: bool,
    wide: bool,
    line_width: usize,
    now: Timestamp,
) -> String {
    for (workload, entry) in runs {
        let RunSummary { started, at, by, baselines, .. } = &entry.summary;
        table.row([
            workload.filter(|_| with_namespace).map_or_else(|| "-".to_owned(), |workload| workload.namespace.clone()),
            workload.map_or_else(|| "-".to_owned(), ToString::to_string),
            started.run.to_string(),
            started.revision.to_string(),
            if wide { entry.state } else { wording::state_label(entry) }.to_owned(),
            match started.task.returns_to().and(started.task.before()) {
                Some(restored) => {
                    change::cell(&restrict_to_keys(restored, &started.target), &[(started.target.clone(), 0)])
                }
                None => change::cell(&started.target, baselines),
            },
            entry.pods().to_string(),
            if wide { text::time(*at) } else { format!("{} ago", text::age_at(*at, now)) },
            text::age(entry.duration(now)),
            entry
                .undone_author()
                .filter(|_| started.task.returns_to().is_none())
                .map_or_else(|| by.clone(), |author| author.to_string()),
            reason(entry).unwrap_or_default(),
            started.origin.clone(),
            entry.cause().map_or_default(ToString::to_string),
        ]);
    }
    if wide {
        return table.to_string();
    }

    // A change is never cut off. If it does not fit beside the whole name of its workload, it goes below its row.
    let mut beside = table.clone();
    beside.fit(line_width, Spare { columns: &[], prose: &["REASON", "BY"] });
    if beside.width() <= line_width {
        return beside.to_string();
    }
    let room = line_width.saturating_sub(DETAIL_INDENT.len());
    let changes = table.take_column(CHANGE);
    table.fit(line_width, Spare { columns: &[], prose: &["REASON", "BY"] });
    table.with_details(
        changes.iter().map(|change| text::wrap(change, room, usize::MAX).into_iter().map(String::from).collect()),
    )
}

fn reason(entry: &HistoryEntry) -> Option<String> {
    let of_rollback = entry.undone_author().map(|_| format!("undone by {}", entry.summary.by));
    let of_adoption = entry.finishes_undo_of.map(|author| format!("undoes {author}"));
    let of_return = entry.summary.started.task.returns_to().map(|run| format!("back to run {run}"));
    let reason = of_return.or(of_rollback).or(of_adoption).or_else(|| entry.summary.started.reason.clone());

    let force = (!entry.summary.started.judgement.overrides.is_empty()).then(|| "--force".to_owned());
    force.into_iter().chain(reason).reduce(|force, reason| format!("{force}: {reason}"))
}

/// The details of one run, beginning with why it has ended. Only `wide` output has its revision and its queries.
pub(crate) fn detail(
    workload: &WorkloadRef,
    entry: &HistoryEntry,
    record: &Record,
    wide: bool,
    line_width: usize,
    now: Timestamp,
) -> String {
    let RunSummary { started, at, by, takeovers, not_restored, steps, baselines, .. } = &entry.summary;
    let mut page = Page::new(line_width);
    let validated = if entry.is_rolled_back_after_validation() { ", after every step had passed" } else { "" };
    page.field("outcome", &format!("{}{validated}", wording::outcome_label(entry)));
    if let Some(cause) = entry.cause() {
        page.field("cause", &text::sanitize(&cause.to_string()));
    }
    if !not_restored.is_empty() {
        let names = text::list(not_restored.iter().map(AsRef::as_ref), MAX_NAMES);
        page.field("stuck", &format!("not restored: {names}"));
    }
    page.field("denied", &denied_label(record.denial(&started.revision), started.run));
    page.gap();
    page.field("namespace", &text::sanitize(&workload.namespace));
    page.field("workload", &text::sanitize(&workload.to_string()));
    page.field("run", &started.run.to_string());
    page.messages("revision", wide.then(|| started.revision.full()));
    if let Some(author) = entry.undone_author() {
        page.field("changed by", &author.to_string());
    }
    page.field(if entry.undone_author().is_some() { "undone by" } else { "by" }, &text::sanitize(by));
    let takeovers =
        takeovers.iter().map(|takeover| format!("{}, {}", text::sanitize(&takeover.by), text::time(takeover.at)));
    page.fields("taken over", &takeovers.collect::<Vec<_>>());
    page.messages("reason", reason(entry));
    page.messages("forced", started.judgement.overrides.iter().map(|one| &one.message));
    page.field("origin", &text::sanitize(started.shown_origin()));
    page.field("started", &text::time(*at));
    let duration = text::age(entry.duration(now));
    let ended = entry.first_ended().map(|at| format!("{}, after {duration}", text::time(at)));
    page.field("ended", ended.as_deref().unwrap_or("not yet"));
    // A later `adopt` or `rollback` reopens the run and ends it a second time.
    let ended_again = entry.ended.filter(|_| entry.summary.first_ended.is_some());
    page.fields("updated", ended_again.map(text::time).as_slice());
    page.fields("supersedes", started.supersedes.map(|run| format!("run {run}")).as_slice());
    page.field("program", &text::sanitize(&started.version));
    page.field("steps", &started.policy.steps.to_string());
    page.gap();
    let changes = baselines.iter().flat_map(|(baseline, pods)| {
        let changes = wording::changes(&started.target, std::slice::from_ref(baseline));
        changes.into_iter().map(|change| format!("{change} ({})", text::plural(*pods, "pod")))
    });
    page.fields("change", &changes.collect::<Vec<_>>());
    if baselines.is_empty() {
        page.field("change", &format!("no pod was selected; target {}", wording::values(&started.target)));
    }
    page.gap();
    page.fields("took", &entry.summary.nonempty_steps().map(|step| step_summary(entry, step)).collect::<Vec<_>>());
    let samples = timeline::lines(started, steps, wide);
    if !samples.is_empty() {
        page.gap();
        page.fields("analysis", &samples);
    }
    page.into_text()
}

fn denied_label(denial: Option<&Denial>, run: u32) -> String {
    match denial {
        None => "no".to_owned(),
        Some(denial) if denial.run == run => "yes, by this run".to_owned(),
        Some(denial) => format!("yes, by run {}", denial.run),
    }
}

/// `10%: 2 pods at 10:00:00Z, at target after 12s, passed after 72s`.
fn step_summary(entry: &HistoryEntry, step: &StepRecord) -> String {
    let shares = entry.summary.started.policy.steps.shares();
    let share = shares.get(step.step).map_or_else(|| step.step.to_string(), ToString::to_string);
    let mut out = format!("{share}: {} at {}", text::plural(step.pods, "pod"), step.started.strftime("%H:%M:%SZ"));
    for (milestone, at) in [("at target", step.at_target), ("passed", step.passed)] {
        let Some(at) = at else {
            let _ = write!(out, ", not {milestone}");
            break;
        };
        let _ = write!(out, ", {milestone} after {}", text::age_at(step.started, at));
    }
    if let Some(Approval::Granted { by }) = &step.approval {
        let _ = write!(out, ", approved by {}", text::sanitize(by));
    }
    out
}

/// The full history of the given runs.
pub(crate) fn json(context: Option<&str>, workload: &WorkloadRef, entries: &[HistoryEntry], record: &Record) -> Value {
    json!({
        "kind": "History",
        "context": context,
        "workload": workload,
        "runs": entries.iter().map(|entry| run_json(entry, record)).collect::<Vec<_>>(),
        "denied": record.compacted.denied.keys().collect::<Vec<_>>(),
    })
}

/// The runs of several workloads, in the given order.
pub(crate) fn json_of_all(
    context: Option<&str>,
    runs: &[(WorkloadRef, HistoryEntry)],
    records: &BTreeMap<WorkloadRef, Record>,
) -> Value {
    let items = runs.iter().filter_map(|(workload, entry)| {
        let mut item = run_json(entry, records.get(workload)?);
        item["workload"] = json!(workload);
        Some(item)
    });
    json!({"kind": "HistoryList", "context": context, "items": items.collect::<Vec<_>>()})
}

fn run_json(entry: &HistoryEntry, record: &Record) -> Value {
    let RunSummary { started, at, by, takeovers, not_restored, steps, baselines, outcome, .. } = &entry.summary;
    let baselines = baselines.iter().map(|(values, pods)| json!({"values": values, "pods": pods}));
    json!({
        "run": started.run,
        "revision": started.revision,
        "state": entry.state,
        "ending": entry.ended.map(|_| outcome),
        "startedAt": at,
        "endedAt": entry.ended,
        "by": by,
        "undoes": entry.undone_author().or(entry.finishes_undo_of).map(|author| json!({"run": author.run()})),
        "takeovers": takeovers,
        "reason": started.reason,
        "forced": started.judgement.overrides,
        "origin": started.origin,
        "supersedes": started.supersedes,
        "program": started.version,
        "policy": started.policy,
        "eligible": started.eligible,
        "pods": entry.pods(),
        "before": baselines.collect::<Vec<_>>(),
        "target": started.target,
        "steps": steps,
        "notRestored": not_restored,
        "denied": record.denial(&started.revision).is_some(),
    })
}

/// The maximum width of the CHANGE column. The revision already identifies the change, so CAUSE gets the space.
const DENIED_CHANGE_WIDTH: usize = 20;

const DENIED_COLUMNS: &[Column] = &[
    Column::new("REVISION"),
    Column::non_empty("CHANGE"),
    Column::new("DENIED"),
    Column::new("BY"),
    Column::new("RUN"),
    Column::non_empty("CAUSE"),
];

const CAUSE: usize = 5;

/// The deny-list, oldest first.
pub(crate) fn denied_table(record: &Record, wide: bool, line_width: usize, now: Timestamp) -> String {
    let mut table = Table::new(DENIED_COLUMNS, wide);
    let change_width = if wide || line_width == usize::MAX { usize::MAX } else { DENIED_CHANGE_WIDTH };
    let current_run = record.run.as_ref().map(|run| run.summary(record.next_run_number(), now));
    for (revision, denial) in denials(record) {
        // The baselines are known only while the run is retained.
        let run = record.compacted.runs.iter().chain(&current_run).find(|run| run.started.run == denial.run);
        let baselines = run.map_or_default(|run| run.baselines.as_slice());
        table.row([
            if wide { revision.to_owned() } else { revision[..SHORT_LENGTH.min(revision.len())].to_owned() },
            text::truncate(&change::cell(&denial.target, baselines), change_width).into_owned(),
            format!("{} ago", text::age_at(denial.at, now)),
            denial.by.clone(),
            denial.run.to_string(),
            denial.cause.to_string(),
        ]);
    }
    if wide || table.width() <= line_width {
        return table.to_string();
    }

    // A cause starts with its pod, so it would be cut off before its reason.
    let causes = table.take_column(CAUSE);
    let room = line_width.saturating_sub(DETAIL_INDENT.len());
    table.fit(line_width, Spare { columns: &[], prose: &["BY", "CHANGE"] });
    table.with_details(
        causes.iter().map(|cause| text::wrap(cause, room, usize::MAX).into_iter().map(String::from).collect()),
    )
}

fn denials(record: &Record) -> Vec<(&str, &Denial)> {
    let mut denials =
        record.compacted.denied.iter().map(|(revision, denial)| (revision.as_str(), denial)).collect::<Vec<_>>();
    denials.sort_by_key(|(_, denial)| denial.at);
    denials
}

pub(crate) fn denied_json(workload: &WorkloadRef, record: &Record, liftable: &Liftable<'_>) -> Value {
    let items = denials(record).into_iter().map(|(revision, denial)| {
        json!({
            "revision": revision,
            "deniedAt": denial.at,
            "by": denial.by,
            "run": denial.run,
            "cause": denial.cause,
            "message": denial.cause.to_string(),
            "values": denial.target,
        })
    });
    json!({
        "kind": "DeniedList",
        "workload": workload,
        "items": items.collect::<Vec<_>>(),
        "withdrawn": liftable.withdrawn.iter().copied().map(withdrawn::json).collect::<Vec<_>>(),
        "held": liftable.held.iter().map(|(slot, hold)| withdrawn::held_json(slot, hold)).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests;
