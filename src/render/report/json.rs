//! The JSON report. Amounts are integers in millicores and bytes, so that they can be summed.

use serde_json::{Value, json};

use super::wording::{Format, no_change_reason};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::status::report::{
    CurrentPod, NewPodValues, Report, ReportPods, RequestsChange, RollbackOption, RunReport,
};
use crate::render::followup;

pub(crate) fn json(report: &Report) -> Value {
    let totals = report.totals();
    json!({
        "kind": "Report",
        "madeAt": report.generated_at,
        "context": report.context,
        "prices": report.prices.as_ref().map(|prices| json!({
            "cpu": prices.cpu,
            "memory": prices.memory,
            "currency": prices.currency,
        })),
        "totals": {
            "change": change_json(&totals.change, report),
            "changed": totals.changed,
            "unchanged": totals.unchanged,
            "unknown": totals.unknown,
            "regressed": totals.regressed,
            "needingAttention": totals.needing_attention,
        },
        "workloads": report.runs.iter().map(|run| run_json(run, report)).collect::<Vec<_>>(),
        "releases": report.releases.iter().map(|release| json!({"workload": release.workload, "followUp": followup::json(&release.follow_up)})).collect::<Vec<_>>(),
        "unread": report.unread.iter().map(|(workload, why)| json!({"workload": workload, "reason": why})).collect::<Vec<_>>(),
    })
}

fn change_json(change: &RequestsChange, report: &Report) -> Value {
    let cpu = |amount: Option<Millicores>| amount.map(Millicores::get);
    let memory = |amount: Option<Bytes>| amount.map(Bytes::get);
    json!({
        "pods": change.pods,
        "cpuMillicores": {"before": cpu(change.before.cpu), "after": cpu(change.after.cpu), "difference": change.cpu()},
        "memoryBytes": {
            "before": memory(change.before.memory),
            "after": memory(change.after.memory),
            "difference": change.memory(),
        },
        "savedEachMonth": report.prices.as_ref().and_then(|prices| prices.saved(change)),
    })
}

fn run_json(run_report: &RunReport, report: &Report) -> Value {
    let run = &run_report.history_entry.summary;
    json!({
        "workload": run_report.workload,
        "run": run.started.run,
        "revision": run.started.revision,
        "state": run_report.history_entry.state,
        "summary": Format::Plain.outcome(run_report),
        "cause": run_report.history_entry.cause(),
        "startedAt": run.at,
        "endedAt": run_report.history_entry.ended,
        "by": run.by,
        "takeovers": run.takeovers,
        "reason": run.started.reason,
        "origin": run.started.origin,
        "change": run_report.effect.change().map(|requests| change_json(requests, report)),
        "noChange": no_change_reason(&run_report.effect),
        "target": run.started.target,
        "steps": run.steps,
        "checks": run_report.checks,
        "checkScope": run_report.check_scope,
        "unhealthy": run_report.unhealthy,
        "finalCheck": run_report.final_check,
        "followUp": run_report.follow_up.as_ref().map(followup::json),
        "pods": pods_json(run_report),
        "preempted": run.preempted,
        "notObserved": run_report.gaps.iter().map(|gap| Format::Plain.gap(gap, run_report)).collect::<Vec<_>>(),
        "keep": match &run_report.new_pods {
            NewPodValues::OnThesePodsOnly { .. } => run_report.keep_command(),
            NewPodValues::NotApplicable | NewPodValues::NotKnown
            | NewPodValues::InTemplate | NewPodValues::WithNextDeploy => None,
        },
        "next": run_report.next.commands(),
        "resume": run_report.resume,
        "undo": match &run_report.undo {
            RollbackOption::Command(command) => Some(command),
            RollbackOption::Nothing | RollbackOption::LaterRun(_)
            | RollbackOption::WorkloadGone | RollbackOption::InTemplate => None,
        },
    })
}

/// `null` if the record has no per-pod data.
fn pods_json(run: &RunReport) -> Value {
    let ReportPods::Listed(rows) = &run.pods else { return Value::Null };
    let values = |amounts: &[Option<u64>]| {
        let named = run.targets.iter().zip(amounts).map(|(target, value)| {
            json!({"container": target.container, "key": target.key, "value": value.map(|value| target.key.display(value))})
        });
        named.collect::<Vec<_>>()
    };
    let rows = rows.iter().map(|row| {
        let (state, now, restarts) = match &row.now {
            CurrentPod::Present { values: now, restarts } => ("seen", Some(values(now)), Some(*restarts)),
            CurrentPod::Gone => ("gone", None, None),
            CurrentPod::Unreadable => ("unread", None, None),
        };
        json!({
            "name": row.name,
            "fate": row.disposition,
            "before": values(&row.before),
            "state": state,
            "now": now,
            "restartsSince": restarts,
        })
    });
    rows.collect()
}
