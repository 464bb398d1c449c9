//! The JSON report. Amounts are integers in millicores and bytes, so that they can be summed.

use serde_json::{Value, json};

use super::wording::{ReportWording, plain, reason};
use crate::core::model::quantity::{Bytes, Millicores};
use crate::core::report::{
    CurrentPod, NewPodValues, Report, ReportPods, RequestsChange, RollbackOption, RunEffect, RunReport,
};

pub fn json(report: &Report) -> Value {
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
            "change": change(&totals.change, report),
            "changed": totals.changed,
            "unchanged": totals.unchanged,
            "unknown": totals.unknown,
        },
        "workloads": report.runs.iter().map(|one| account(one, report)).collect::<Vec<_>>(),
        "unread": report.unread.iter().map(|(workload, why)| json!({"workload": workload, "reason": why})).collect::<Vec<_>>(),
    })
}

fn change(change: &RequestsChange, report: &Report) -> Value {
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

fn account(account: &RunReport, report: &Report) -> Value {
    let words = ReportWording { quote: plain };
    let run = &account.chapter.summary;
    json!({
        "workload": account.workload,
        "run": run.started.run,
        "revision": run.started.revision,
        "state": account.chapter.state,
        "summary": words.outcome(account),
        "cause": account.chapter.cause(),
        "startedAt": run.at,
        "endedAt": account.chapter.ended,
        "by": run.by,
        "takeovers": run.takeovers,
        "reason": run.started.reason,
        "origin": run.started.origin,
        "change": account.effect.change().map(|one| change(one, report)),
        "noChange": match &account.effect {
            RunEffect::Changed(_) => None,
            RunEffect::Unchanged => Some("unchanged".to_owned()),
            RunEffect::Unknown(why) => Some(reason(*why)),
        },
        "target": run.started.target,
        "steps": run.steps,
        "checks": account.checks,
        "unhealthy": account.unhealthy,
        "pods": pods(account),
        "preempted": run.preempted,
        "notObserved": account.gaps.iter().map(|gap| words.gap(gap, account)).collect::<Vec<_>>(),
        "keep": match &account.new_pods {
            NewPodValues::OnThesePodsOnly { keep, .. } => Some(keep),
            NewPodValues::NotApplicable | NewPodValues::NotKnown | NewPodValues::InTemplate | NewPodValues::WithNextDeploy => None,
        },
    "resume": account.resume,
        "undo": match &account.undo {
            RollbackOption::Command(command) => Some(command),
            RollbackOption::Nothing | RollbackOption::LaterRun(_) | RollbackOption::WorkloadGone | RollbackOption::InTemplate => None,
        },
    })
}

/// `null` if the record has no per-pod data.
fn pods(account: &RunReport) -> Value {
    let ReportPods::Listed(rows) = &account.pods else { return Value::Null };
    let values = |of: &[Option<u64>]| {
        let named = account.targets.iter().zip(of).map(|(wanted, value)| {
            json!({"container": wanted.container, "key": wanted.key, "value": value.map(|value| wanted.key.display(value))})
        });
        named.collect::<Vec<_>>()
    };
    let rows = rows.iter().map(|row| {
        let (state, now, restarts) = match &row.now {
            CurrentPod::Seen { values: now, restarts } => ("seen", Some(values(now)), Some(*restarts)),
            CurrentPod::Gone => ("gone", None, None),
            CurrentPod::Unread => ("unread", None, None),
        };
        json!({
            "name": row.name,
            "fate": row.fate,
            "before": values(&row.before),
            "state": state,
            "now": now,
            "restartsSince": restarts,
        })
    });
    rows.collect()
}
