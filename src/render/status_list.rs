//! The records of a namespace or of the cluster: a row for each workload.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::page::Page;
use super::table::{Column, Cut, Table};
use super::{text, wording};
use crate::core::journal::{Fate, Record, Run, Stage};
use crate::core::lock::readable;
use crate::core::rollout::outcome::Ending;
use crate::core::status::{Operator, ending_word, next_verbs, state_since, state_word, step_of};
use crate::core::workload::WorkloadRef;

/// A record, or why it cannot be read.
pub struct Listed {
    /// Set when several contexts are listed.
    pub context: Option<String>,
    pub workload: WorkloadRef,
    pub record: Result<Record, String>,
    pub operator: Operator,
}

/// NAMESPACE and STEP are shown where a row has one.
const COLUMNS: &[Column] = &[
    Column::filled("CONTEXT"),
    Column::filled("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("RUN"),
    Column::wide("REVISION"),
    Column::new("STATE"),
    Column::filled("STEP"),
    Column::new("PODS"),
    Column::new("HOLDER"),
    Column::new("AGE"),
    Column::new("NEXT"),
];

/// The columns to truncate on a narrow terminal, in order.
const CUTS: [(usize, Cut); 5] = [(8, Cut::End), (2, Cut::Middle), (1, Cut::Middle), (0, Cut::Middle), (5, Cut::End)];

/// Renders the table. `all` adds the namespace, like kubectl's `-A`.
pub fn table(listed: &[Listed], all: bool, wide: bool, columns: usize, now: Timestamp) -> String {
    let columns = if wide { usize::MAX } else { columns };
    let mut page = Page::new(columns);
    // An error does not fit in a column, so it goes below the table when the width is limited.
    let below = columns != usize::MAX;
    let mut table = Table::new(COLUMNS, wide);
    for one in listed {
        let [workload, run, revision, state, step, pods, holder, age, next] = row(one, wide, below, now);
        let dash = || "-".to_owned();
        let context = one.context.clone().unwrap_or_else(dash);
        let namespace = if all { one.workload.namespace.clone() } else { dash() };
        // STEP gives up its space to NAMESPACE.
        let step = if all && !wide { dash() } else { step };
        table.row([context, namespace, workload, run, revision, state, step, pods, holder, age, next]);
    }
    table.fit(columns, &CUTS);
    page.table(&table);
    for one in listed.iter().filter(|_| below) {
        if let Err(reason) = &one.record {
            let (namespace, workload) = (&one.workload.namespace, one.workload.to_string());
            page.line(&text::clean(&format!("{namespace}/{workload}: {}", unreadable(reason))));
        }
    }
    page.into_text()
}

fn unreadable(reason: &str) -> String {
    format!("<unreadable: {reason}>")
}

fn row(listed: &Listed, wide: bool, below: bool, now: Timestamp) -> [String; 9] {
    let dash = || "-".to_owned();
    let workload = listed.workload.to_string();
    let holder = match &listed.operator {
        Operator::Nobody => dash(),
        Operator::Held { identity, silent: None, .. } => who(identity),
        Operator::Held { identity, silent: Some(_), .. } => format!("{}?", who(identity)),
        Operator::Unknown(_) => "<unknown>".to_owned(),
    };
    let record = match &listed.record {
        Ok(record) => record,
        Err(reason) => {
            let state = if below { "<unreadable>".to_owned() } else { unreadable(reason) };
            return [workload, dash(), dash(), state, dash(), dash(), holder, dash(), dash()];
        }
    };
    let Some(run) = &record.run else {
        return [workload, dash(), dash(), "None".to_owned(), dash(), dash(), holder, dash(), dash()];
    };
    let state = state_word(run, &listed.operator);
    let step = step_of(run).and_then(|step| run.started.policy.steps.shares().get(step));
    [
        workload,
        run.started.run.to_string(),
        run.started.revision.to_string(),
        if wide { state } else { wording::short(state) }.to_owned(),
        step.map_or_else(dash, ToString::to_string),
        format!("{}/{}", changed(run), run.started.eligible),
        holder,
        text::age_at(state_since(run, &listed.operator), now),
        next_verbs(&listed.workload, None, run, &listed.operator).first().copied().unwrap_or("-").to_owned(),
    ]
}

/// `user@host` alone.
fn who(identity: &str) -> String {
    let readable = readable(identity);
    readable.split(" (pid").next().unwrap_or_default().to_owned()
}

/// Pods that have the new values or are being resized.
fn changed(run: &Run) -> usize {
    match &run.stage {
        Stage::Ended {
            ending: Ending::RolledBack { .. } | Ending::RollbackIncomplete { .. }, not_restored, ..
        } => not_restored.len(),
        Stage::Ended { .. }
        | Stage::Stepping { .. }
        | Stage::Pausing { .. }
        | Stage::Analyzing { .. }
        | Stage::Persisting { .. }
        | Stage::RollingBack { .. } => taken(run),
    }
}

fn taken(run: &Run) -> usize {
    run.intents.values().filter(|intent| matches!(intent.fate, Fate::Taken { .. })).count()
}

pub fn json(listed: &[Listed]) -> Value {
    json!({"kind": "StatusList", "items": listed.iter().map(item).collect::<Vec<_>>()})
}

/// One record as JSON; also what `-w -o json` prints for each change.
pub fn item(listed: &Listed) -> Value {
    let mut out = json!({"workload": listed.workload});
    if let Some(context) = &listed.context {
        out["context"] = context.as_str().into();
    }
    match &listed.operator {
        Operator::Nobody => out["holder"] = Value::Null,
        Operator::Unknown(reason) => out["holder"] = json!({"unknown": reason}),
        Operator::Held { identity, since, silent, .. } => {
            out["holder"] = json!({"name": readable(identity), "since": since, "atWork": silent.is_none()});
        }
    }
    match &listed.record {
        Err(reason) => out["unreadable"] = reason.as_str().into(),
        Ok(record) => {
            out["run"] = record.run.as_ref().map_or(Value::Null, |run| {
                json!({
                    "run": run.started.run,
                    "revision": run.started.revision,
                    "state": state_word(run, &listed.operator),
                    "since": state_since(run, &listed.operator),
                    "step": step_of(run),
                    "taken": taken(run),
                    "eligible": run.started.eligible,
                    "next": next_verbs(&listed.workload, None, run, &listed.operator),
                })
            });
            out["lastFinished"] = record.folded.runs.last().map_or(
                Value::Null,
                |run| json!({"run": run.started.run, "outcome": ending_word(&run.ending), "endedAt": run.ended}),
            );
            out["denied"] = record.folded.denied.keys().cloned().collect();
        }
    }
    out
}

#[cfg(test)]
#[path = "status_list_tests.rs"]
mod tests;
