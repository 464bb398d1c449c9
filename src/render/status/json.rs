//! The status of one workload as JSON.

use serde_json::{Value, json};

use super::workload::{StatusView, is_paused_for_adoption, last_finished};
use crate::core::model::pod::ContainerView;
use crate::core::model::pod::resize::applied_resources;
use crate::core::preflight::argo::repair_command;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::{Run, Stage, outcome_name};
use crate::core::record::lease::{LeaseHolder, format_holder};
use crate::core::status::{PodStatus, Status, state_name, state_since, step_of};
use crate::render::format::document::Document;

/// The full status, including every pod.
pub(crate) fn json<'a>(view: &StatusView<'a>) -> Document<'a> {
    let status = view.status;
    let mut fields = json!({
        "kind": "Status",
        "context": view.context,
        "workload": status.workload,
        "gone": status.gone,
        "foreignRecord": status.foreign_record,
        "holder": holder_json(&status.holder),
        "run": status.record.run.as_ref().map(|run| run_json(status, run)),
        "persistence": persistence_json(status),
        "unhealthy": status.unhealthy,
        "finalCheck": status.final_check,
        "findings": status.troubles,
        "next": status.next_commands(),
        "lastFinished": last_finished(status).map(|run| json!({
            "run": run.started.run,
            "revision": run.started.revision,
            "outcome": outcome_name(&run.outcome),
            "endedAt": run.ended,
        })),
        "denied": status.record.compacted.denied.keys().collect::<Vec<_>>(),
    });
    if let Some(collision_count) = status.required_collision_count {
        fields["staleHash"] = json!({"repair": repair_command(&status.workload, collision_count)});
    }
    if let Some(reason) = &status.no_usage {
        fields["notes"] = json!([reason.to_string()]);
    }
    Document::with_pods(fields, &status.pods, |pod| pod_json(status, pod))
}

fn persistence_json(status: &Status) -> Value {
    let mut out = json!(status.record.compacted.persistence);
    if !out.is_object() {
        out = json!({"mode": "none"});
    }
    out["bornWith"] = json!(status.new_pod_values);
    out
}

fn holder_json(holder: &LeaseHolder) -> Value {
    match holder {
        LeaseHolder::Vacant => Value::Null,
        LeaseHolder::Unknown(reason) => json!({"unknown": reason}),
        LeaseHolder::Held { identity, since, renewed, expired_age } => json!({
            "name": format_holder(identity),
            "identity": identity,
            "since": since,
            "renewedAt": renewed,
            "atWork": expired_age.is_none(),
        }),
    }
}

fn run_json(status: &Status, run: &Run) -> Value {
    let inspection = status.inspection.as_ref();
    let mut out = json!({
        "run": run.started.run,
        "revision": run.started.revision,
        "by": run.by,
        "startedAt": run.at,
        "reason": run.started.reason,
        "origin": run.started.origin,
        "supersedes": run.started.supersedes,
        "target": run.started.target,
        "eligible": run.started.eligible,
        "shares": run.started.policy.steps,
        "state": state_name(run, &status.holder),
        "since": state_since(run, &status.holder),
        "step": step_of(run),
        "steps": run.steps,
        "checks": status.checks(run),
        "checkScope": CheckScope::of_run(run),
        "waiting": inspection.and_then(|inspection| inspection.waiting.as_ref()),
        "stopped": run.stopped,
        "ended": run.is_ended(),
        "result": inspection.and_then(|inspection| inspection.end.as_ref()).map(|end| &end.conclusion),
        "next": status.next_commands(),
    });
    if is_paused_for_adoption(status, run) {
        out["holdsWorkload"] = json!(true);
    }
    if let Stage::RollingBack { cause, .. } = &run.stage {
        out["cause"] = json!(cause);
    }
    out
}

fn pod_json(status: &Status, pod: &PodStatus) -> Value {
    let values = status.values.iter().zip(&pod.drift).map(|((container, key), drift)| {
        let exact = |value: Option<u64>| value.map(|value| key.exact(value));
        json!({
            "container": container,
            "value": key,
            "template": exact(drift.template),
            "policy": exact(drift.policy),
            "spec": exact(drift.spec),
            "allocated": exact(drift.allocated),
            "actual": exact(drift.actual),
        })
    });
    let mut out = json!({
        "name": pod.name,
        "uid": pod.uid,
        "node": pod.node,
        "createdAt": pod.created_at,
        "step": pod.in_run.as_ref().map(|event| event.step),
        "state": pod.in_run.as_ref().map(|event| event.state),
        "resize": pod.in_run.as_ref().and_then(|event| event.state.resize()),
        "restoring": pod.in_run.as_ref().is_some_and(|event| event.restoring),
        "message": pod.in_run.as_ref().map(|event| &event.message),
        "values": values.collect::<Vec<_>>(),
        "lostWhenReplaced": pod.is_lost_when_replaced(),
    });
    if let Some(view) = &pod.view {
        out["ready"] = json!(view.is_ready());
        out["containers"] = view.containers.iter().map(|(name, container)| container_json(name, container)).collect();
    }
    if !pod.pod_level.is_empty() {
        out["podResources"] = json!(pod.pod_level);
    }
    out
}

fn container_json(name: &str, container: &ContainerView) -> Value {
    json!({
        "name": name,
        "restarts": container.restart_count,
        "lastTermination": container.last_termination(),
        "resources": applied_resources(container),
        "usage": Some(container.usage).filter(|usage| !usage.is_empty()),
    })
}
