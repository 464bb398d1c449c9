//! Server-side tables for `kubectl get`. Resources without specific columns show name and age.

use serde_json::{Value, json};

use super::encode::metadata_of;
use super::registry::Kind;
use crate::sandbox::object::{entries_of, find_condition, is_deleting, is_ready, items_of, str_of, time_of};

/// A `Table` of objects. Each row embeds the full object if `with_object` is set, and otherwise only its metadata.
pub(crate) fn of<'a>(
    kind: &Kind,
    items: impl Iterator<Item = &'a Value>,
    metadata: &Value,
    with_object: bool,
    now: i64,
) -> Value {
    let columns = columns(kind);
    let definition = |(name, _): &(&str, Cell)| {
        let format = if *name == "Name" { "name" } else { "" };
        let is_integer = matches!(*name, "Desired" | "Current" | "Allowed Disruptions");
        let column_type = if is_integer { "integer" } else { "string" };
        json!({"name": name, "type": column_type, "format": format, "description": "", "priority": 0})
    };
    let row = |object: &Value| {
        let cells = columns.iter().map(|(name, cell)| match *name {
            "Age" | "Last Seen" => age(&cell(object), now),
            _ => cell(object),
        });
        let row_object = if with_object { object.clone() } else { metadata_of(object) };
        json!({"cells": cells.collect::<Value>(), "object": row_object})
    };
    let (definitions, rows): (Value, Value) = (columns.iter().map(definition).collect(), items.map(row).collect());
    json!({"kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata, "columnDefinitions": definitions,
        "rows": rows})
}

/// Computes a column's cell from an object. For `Age` and `Last Seen` it returns a timestamp, which `of` formats.
type Cell = fn(&Value) -> Value;

fn columns(kind: &Kind) -> Vec<(&'static str, Cell)> {
    let specific: Vec<(&'static str, Cell)> = match kind.plural {
        "pods" => vec![("Ready", pod_ready), ("Status", pod_status), ("Restarts", pod_restarts)],
        "deployments" => vec![
            ("Ready", replicas_ready),
            ("Up-to-date", |o| or_zero(&o["status"]["updatedReplicas"])),
            ("Available", |o| or_zero(&o["status"]["availableReplicas"])),
        ],
        "statefulsets" => vec![("Ready", replicas_ready)],
        "replicasets" => vec![
            ("Desired", |o| or_zero(&o["spec"]["replicas"])),
            ("Current", |o| or_zero(&o["status"]["replicas"])),
            ("Ready", |o| or_zero(&o["status"]["readyReplicas"])),
        ],
        "daemonsets" => vec![
            ("Desired", |o| or_zero(&o["status"]["desiredNumberScheduled"])),
            ("Current", |o| or_zero(&o["status"]["currentNumberScheduled"])),
            ("Ready", |o| or_zero(&o["status"]["numberReady"])),
            ("Up-to-date", |o| or_zero(&o["status"]["updatedNumberScheduled"])),
            ("Available", |o| or_zero(&o["status"]["numberAvailable"])),
        ],
        "poddisruptionbudgets" => vec![
            ("Min Available", |o| or_not_applicable(&o["spec"]["minAvailable"])),
            ("Max Unavailable", |o| or_not_applicable(&o["spec"]["maxUnavailable"])),
            ("Allowed Disruptions", |o| or_zero(&o["status"]["disruptionsAllowed"])),
        ],
        "evictionrequests" => vec![
            ("Target", |o| o["spec"]["target"]["pod"]["name"].clone()),
            ("Status", eviction_status),
            ("Requester", |o| o["spec"]["requester"].clone()),
            ("Intent", |o| o["spec"]["intent"].clone()),
        ],
        "evictions" => vec![
            ("Target", |o| o["spec"]["target"]["pod"]["name"].clone()),
            ("Status", eviction_status),
            ("Active Responder", active_responder),
        ],
        "nodes" => vec![
            ("Status", node_status),
            ("Roles", |_| "<none>".into()),
            ("Version", |o| o["status"]["nodeInfo"]["kubeletVersion"].clone()),
        ],
        "namespaces" => vec![("Status", |o| o["status"]["phase"].clone())],
        "configmaps" => vec![("Data", |o| entries_of(&o["data"]).count().into())],
        "leases" => vec![("Holder", |o| o["spec"]["holderIdentity"].clone())],
        "events" => {
            return vec![
                ("Last Seen", |o| o["lastTimestamp"].clone()),
                ("Type", |o| o["type"].clone()),
                ("Reason", |o| o["reason"].clone()),
                ("Object", involved_object),
                ("Message", |o| o["message"].clone()),
            ];
        }
        _ => Vec::new(),
    };
    let mut columns: Vec<(&'static str, Cell)> = vec![("Name", |o| o["metadata"]["name"].clone())];
    columns.extend(specific);
    columns.push(("Age", |o| o["metadata"]["creationTimestamp"].clone()));
    columns
}

fn eviction_status(object: &Value) -> Value {
    let ended = ["Failed", "TargetEvicted"].into_iter().find_map(|kind| {
        let condition = find_condition(object, kind).filter(|c| c["status"] == "True")?;
        Some(format!("{kind} ({})", str_of(&condition["reason"])))
    });
    // A `Failed` condition that is present but not true means that the eviction is in progress.
    let phase = if find_condition(object, "Failed").is_some() { "Progressing" } else { "Pending" };
    ended.unwrap_or_else(|| phase.to_owned()).into()
}

/// The most recently activated responder and its position among all responders, as in `NAME (2/3)`.
fn active_responder(eviction: &Value) -> Value {
    let responders = items_of(&eviction["status"]["targetResponders"]);
    let last = responders.iter().rposition(|responder| responder["state"] != "Inactive");
    let name = last.and_then(|at| responders[at]["name"].as_str()).unwrap_or("<unset>");
    format!("{name} ({}/{})", last.map_or(0, |at| at + 1), responders.len()).into()
}

fn or_zero(value: &Value) -> Value {
    if value.is_null() { 0.into() } else { value.clone() }
}

fn or_not_applicable(value: &Value) -> Value {
    match value {
        Value::Null => "N/A".into(),
        Value::String(_) => value.clone(),
        other => other.to_string().into(),
    }
}

fn involved_object(event: &Value) -> Value {
    let object = &event["involvedObject"];
    format!("{}/{}", str_of(&object["kind"]).to_lowercase(), str_of(&object["name"])).into()
}

fn replicas_ready(object: &Value) -> Value {
    format!("{}/{}", or_zero(&object["status"]["readyReplicas"]), or_zero(&object["spec"]["replicas"])).into()
}

fn node_status(node: &Value) -> Value {
    let text = if is_ready(node) { "Ready" } else { "NotReady" };
    if node["spec"]["unschedulable"] == true { format!("{text},SchedulingDisabled").into() } else { text.into() }
}

fn container_statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    items_of(&pod["status"]["containerStatuses"]).iter()
}

fn pod_ready(pod: &Value) -> Value {
    let total = items_of(&pod["spec"]["containers"]).len();
    format!("{}/{total}", container_statuses(pod).filter(|c| c["ready"] == true).count()).into()
}

fn pod_status(pod: &Value) -> Value {
    if is_deleting(pod) {
        return "Terminating".into();
    }
    let reason = |c: &Value| {
        let state = &c["state"];
        state["waiting"]["reason"].as_str().or(state["terminated"]["reason"].as_str()).map(str::to_owned)
    };
    container_statuses(pod).find_map(reason).map_or_else(|| pod["status"]["phase"].clone(), Value::from)
}

fn pod_restarts(pod: &Value) -> Value {
    container_statuses(pod).filter_map(|c| c["restartCount"].as_u64()).sum::<u64>().to_string().into()
}

/// The age of a time as kubectl prints it. `now` is the cluster's time in seconds.
fn age(since: &Value, now: i64) -> Value {
    let Some(at) = time_of(since) else { return "<unknown>".into() };
    let seconds = (now - at.as_second()).max(0);
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86400);
    match (days, hours, minutes) {
        (0, 0, 0..=1) => format!("{seconds}s"),
        (0, 0, 2..=9) if seconds % 60 > 0 => format!("{minutes}m{}s", seconds % 60),
        (0, 0..=2, _) => format!("{minutes}m"),
        (0..=1, _, _) => format!("{hours}h"),
        _ => format!("{days}d"),
    }
    .into()
}
