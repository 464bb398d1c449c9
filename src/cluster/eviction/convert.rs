//! Conversion of pods and lifecycle API objects to core views, and of core writes to JSON patches.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::lifecycle::v1alpha1::{Eviction, EvictionRequest, ResponderStatus, TargetResponder};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    Condition as KubeCondition, ManagedFieldsEntry, ObjectMeta, OwnerReference, Time,
};
use serde_json::{Map, Value, json};

use super::partial_pod::Pod;
use crate::cluster::api_time::from_api;
use crate::cluster::wire::annotations::{MIRROR, boosted, protections};
use crate::cluster::wire::partial_pod::{ContainerStatus, PartialResources};
use crate::core::eviction::conditions::{Condition, Conditions};
use crate::core::eviction::objects::{
    ControllerRef, DriverWrite, EvictionView, Intent, Owner, OwnerRef, PodTermination, RequestView, Requester,
    ResponderState, ResponderView, TargetPod,
};
use crate::core::eviction::order::{EVICTOR, Responder};
use crate::core::eviction::requester::REQUESTER;
use crate::core::eviction::surge::detachment::{DETACHED, Detachment};
use crate::core::eviction::write::{EvictionMetadata, EvictionObjectRef, EvictionStatusPatch, ResponderReport};
use crate::core::model::pod::{PodUid, Target};
use crate::core::model::recommendation::is_valid_name;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::rollout::adopt::argo;

const API_VERSION: &str = "lifecycle.k8s.io/v1alpha1";

fn or_empty(text: Option<&String>) -> Box<str> {
    text.map_or_default(String::as_str).into()
}

fn created_at(meta: &ObjectMeta) -> Timestamp {
    meta.creation_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| from_api(time.0))
}

/// `None` if the pod has no name or UID, which never happens with a real API server.
pub(crate) fn target_pod(pod: &Pod) -> Option<TargetPod> {
    let (meta, spec, status) = (&pod.metadata, &pod.spec, pod.status.as_ref());
    let phase = status.and_then(|status| status.phase.as_deref());
    let terminal_phase = ["Succeeded", "Failed"].into_iter().find(|terminal| phase == Some(terminal));
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let responders = spec.eviction_responders.iter().flatten();
    let empty_dirs = spec.volumes.iter().flatten().filter(|volume| volume.empty_dir.is_some());
    let mut scheduled = conditions.iter().filter(|condition| &*condition.kind == "PodScheduled");
    let is_nominated = status.is_some_and(|status| status.nominated_node_name.is_some());
    let unschedulable =
        scheduled.find(|condition| !is_nominated && condition.reason.as_deref() == Some("Unschedulable"));
    let started_at = status.and_then(|status| status.start_time);
    let owner = meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let ready = conditions.iter().find(|condition| &*condition.kind == "Ready" && &*condition.status == "True");
    let is_mirror = meta.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MIRROR));
    let owner_ref = |owner: &OwnerReference| OwnerRef {
        api_version: owner.api_version.as_str().into(),
        kind: owner.kind.as_str().into(),
        name: owner.name.as_str().into(),
    };
    let claims = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let detachment = if owner.is_none() { detachment(meta) } else { None };
    let detached_from = detachment.as_ref().map(|detachment| deployment_of(meta, detachment));
    Some(TargetPod {
        target: Target { name: meta.name.as_deref()?.into(), uid: PodUid::new(meta.uid.as_deref()?) },
        version: or_empty(meta.resource_version.as_ref()),
        node: spec.node_name.as_deref().map(Into::into),
        direct_controller_uid: owner.map(|owner| owner.uid.as_str().into()),
        direct_controller: owner.map(owner_ref),
        controller: owner.filter(|_| !is_mirror).and_then(|owner| controller_ref(meta, owner)).or(detached_from),
        job: owner.filter(|owner| runs_to_completion(owner)).map(|owner| owner.name.as_str().into()),
        index_failures: index_failures(meta).unwrap_or_default(),
        empty_dirs: empty_dirs.map(|volume| volume.name.as_str().into()).collect(),
        unschedulable: unschedulable.map(|condition| condition.message.clone().unwrap_or_default()),
        labels: meta.labels.clone().unwrap_or_default(),
        ready: ready.is_some(),
        ready_since: ready.and_then(|condition| condition.last_transition_time),
        is_mirror,
        is_pending: phase == Some("Pending"),
        terminated: terminal_phase.map(|phase| PodTermination { phase, at: last_termination_time(pod) }),
        deleting_at: meta.deletion_timestamp.as_ref().map(|time| from_api(time.0)),
        has_finalizers: meta.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty()),
        responders: responders
            .map(|responder| Responder { name: responder.name.as_str().into(), priority: responder.priority })
            .collect(),
        has_scheduling_group: spec.scheduling_group.is_some(),
        resources: container_resources(pod),
        boosted: meta.annotations.as_ref().map_or_default(boosted),
        protections: meta.annotations.as_ref().map_or_default(|annotations| protections(annotations, started_at)),
        created_at: meta.creation_timestamp.as_ref().map(|time| from_api(time.0)),
        owners: meta.owner_references.iter().flatten().map(|owner| json!(owner)).collect(),
        claims: claims.map(|claim| claim.claim_name.clone()).collect(),
        constraints: Box::new(spec.constraints()),
        detachment,
    })
}

fn index_failures(meta: &ObjectMeta) -> Option<i64> {
    meta.annotations.as_ref()?.get("batch.kubernetes.io/job-index-failure-count")?.parse().ok()
}

/// The names end up in a request's path, and anyone who may patch the pod can write them.
fn detachment(meta: &ObjectMeta) -> Option<Box<Detachment>> {
    let detachment: Box<Detachment> = serde_json::from_str(meta.annotations.as_ref()?.get(DETACHED)?).ok()?;
    (is_valid_name(&detachment.deployment.name, 253) && is_valid_name(detachment.replica_set(), 253))
        .then_some(detachment)
}

fn deployment_of(meta: &ObjectMeta, detachment: &Detachment) -> ControllerRef {
    let (namespace, name) = (meta.namespace.clone().unwrap_or_default(), detachment.deployment.name.clone());
    ControllerRef::Workload(WorkloadRef { kind: WorkloadKind::Deployment, namespace, name })
}

fn container_resources(pod: &Pod) -> ContainerResources {
    let mut values = ContainerResources::new();
    for container in pod.spec.containers.iter().chain(&pod.spec.init_containers).flatten() {
        let resources = container.resources.as_ref().map(PartialResources::resources);
        values.insert(container.name.to_string(), resources.unwrap_or_default());
    }
    values
}

fn runs_to_completion(owner: &OwnerReference) -> bool {
    WorkloadKind::from_kind(&owner.kind).is_some_and(WorkloadKind::runs_to_completion)
}

/// The controller that replaces the pod. `None` for a Job, whose pods run to completion.
fn controller_ref(meta: &ObjectMeta, owner: &OwnerReference) -> Option<ControllerRef> {
    let namespace = meta.namespace.as_deref().unwrap_or_default().into();
    // Check the API version too, because other API groups use the same kind names.
    let kind = WorkloadKind::parse(&owner.kind).filter(|_| owner.api_version == WorkloadKind::APPS_API_VERSION);
    // A workload's ReplicaSet is named `WORKLOAD-HASH`.
    let hash_labels = [(WorkloadKind::Deployment, "pod-template-hash"), (WorkloadKind::Rollout, argo::HASH)];
    let workload = hash_labels.into_iter().find_map(|(kind, label)| {
        let hash = meta.labels.as_ref()?.get(label)?;
        Some((kind, owner.name.strip_suffix(hash.as_str())?.strip_suffix('-')?))
    });
    let (kind, name) = match (kind, workload) {
        _ if runs_to_completion(owner) => return None,
        (None, _) => return Some(ControllerRef::Other(owner.uid.as_str().into())),
        (Some(WorkloadKind::ReplicaSet), Some(workload)) => workload,
        (Some(kind), _) => (kind, owner.name.as_str()),
    };
    Some(ControllerRef::Workload(WorkloadRef { kind, namespace, name: name.into() }))
}

/// When the last container or sidecar terminated; `None` unless all of them report it.
fn last_termination_time(pod: &Pod) -> Option<Timestamp> {
    let (spec, status) = (&pod.spec, pod.status.as_ref()?);
    let sidecars = spec.init_containers.iter().flatten().filter(|container| container.is_sidecar());
    let names = spec.containers.iter().flatten().chain(sidecars).map(|container| &container.name);
    let finished_at = |status: &ContainerStatus| status.state.as_ref()?.terminated.as_ref()?.finished_at;
    let statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let statuses = statuses.collect::<Vec<_>>();
    let terminations =
        names.map(|name| statuses.iter().find(|status| status.name == *name).and_then(|status| finished_at(status)));
    terminations.collect::<Option<Vec<_>>>()?.into_iter().max()
}

fn conditions(list: Option<&Vec<KubeCondition>>) -> Conditions {
    let find = |kind: &str| {
        let condition = list.into_iter().flatten().find(|condition| condition.type_ == kind)?;
        Some(Condition {
            is_true: condition.status == "True",
            reason: condition.reason.as_str().into(),
            message: condition.message.as_str().into(),
            since: from_api(condition.last_transition_time.0),
        })
    };
    Conditions { failed: find("Failed"), evicted: find("TargetEvicted") }
}

fn intent(text: &str) -> Intent {
    if text == "Eviction" { Intent::Eviction } else { Intent::Withdrawn }
}

/// `None` if the target is not a pod.
pub(crate) fn request_view(request: &EvictionRequest) -> Option<RequestView> {
    let (meta, spec, status) = (&request.metadata, &request.spec, request.status.as_ref());
    let pod = spec.target.pod.as_ref()?;
    Some(RequestView {
        name: or_empty(meta.name.as_ref()),
        uid: or_empty(meta.uid.as_ref()),
        version: or_empty(meta.resource_version.as_ref()),
        generation: meta.generation.unwrap_or(1),
        created_at: created_at(meta),
        deleting: meta.deletion_timestamp.is_some(),
        target: Target { name: pod.name.as_str().into(), uid: PodUid::new(&pod.uid) },
        requester: spec.requester.as_str().into(),
        intent: intent(&spec.intent),
        observed_generation: status.and_then(|status| status.observed_generation),
        conditions: conditions(status.and_then(|status| status.conditions.as_ref())),
    })
}

/// `None` if the target is not a pod.
pub(crate) fn eviction_view(eviction: &Eviction) -> Option<EvictionView> {
    let (meta, status) = (&eviction.metadata, eviction.status.as_ref());
    let pod = eviction.spec.target.pod.as_ref()?;
    let uid = or_empty(meta.uid.as_ref());
    let owners = meta.owner_references.iter().flatten().filter(|owner| owner.kind == "EvictionRequest");
    let requesters = status.and_then(|status| status.requesters.as_deref()).unwrap_or_default();
    Some(EvictionView {
        name: or_empty(meta.name.as_ref()),
        version: or_empty(meta.resource_version.as_ref()),
        created_at: created_at(meta),
        target: Target { name: pod.name.as_str().into(), uid: PodUid::new(&pod.uid) },
        labels: meta.labels.clone().unwrap_or_default(),
        owners: owners
            .map(|owner| Owner { name: owner.name.as_str().into(), uid: owner.uid.as_str().into() })
            .collect(),
        observed_generation: status.and_then(|status| status.observed_generation),
        conditions: conditions(status.and_then(|status| status.conditions.as_ref())),
        requesters: requesters
            .iter()
            .map(|requester| Requester { name: requester.name.as_str().into(), intent: intent(&requester.intent) })
            .collect(),
        responders: responders(eviction),
        driver_writes: driver_writes(&uid, meta.managed_fields.as_deref().unwrap_or_default()),
        uid,
    })
}

/// Joins `status.targetResponders`, which has the priorities and states, with the reports in `status.responders`.
fn responders(eviction: &Eviction) -> Vec<ResponderView> {
    let Some(status) = &eviction.status else { return Vec::new() };
    let reports = status.responders.as_deref().unwrap_or_default();
    let convert = |responder: &TargetResponder| {
        let report = reports.iter().find(|report| report.name == responder.name);
        let time = |pick: fn(&ResponderStatus) -> Option<&Time>| report.and_then(pick).map(|time| from_api(time.0));
        ResponderView {
            name: responder.name.as_str().into(),
            priority: responder.priority,
            state: match responder.state.as_str() {
                "Active" => ResponderState::Active,
                "Interrupted" => ResponderState::Interrupted,
                "Canceled" => ResponderState::Canceled,
                "Completed" => ResponderState::Completed,
                _ => ResponderState::Inactive,
            },
            started_at: time(|report| report.start_time.as_ref()),
            heartbeat_at: time(|report| report.heartbeat_time.as_ref()),
            expected_at: time(|report| report.expected_completion_time.as_ref()),
            completed_at: time(|report| report.completion_time.as_ref()),
            message: or_empty(report.and_then(|report| report.message.as_ref())),
        }
    };
    status.target_responders.iter().flatten().map(convert).collect()
}

/// The field managers that own the responder states or the evictor's message.
fn driver_writes(eviction_uid: &str, fields: &[ManagedFieldsEntry]) -> BTreeSet<DriverWrite> {
    let evictor_key = format!("k:{{\"name\":\"{EVICTOR}\"}}");
    let is_driver = |entry: &ManagedFieldsEntry| {
        let status = entry.fields_v1.as_ref().and_then(|fields| fields.0.get("f:status"));
        let Some(status) = status else { return false };
        status.get("f:targetResponders").is_some()
            || status.get("f:responders").and_then(|entries| entries.get(&evictor_key)?.get("f:message")).is_some()
    };
    let driver = |entry: &ManagedFieldsEntry| DriverWrite {
        eviction: eviction_uid.into(),
        manager: or_empty(entry.manager.as_ref()),
        wrote_at: entry.time.as_ref().map(|time| from_api(time.0)),
    };
    fields.iter().filter(|entry| is_driver(entry)).map(driver).collect()
}

/// Formats a time, truncated to seconds as the server does, so that a stored time compares equal.
fn time_json(at: Timestamp) -> Value {
    json!(at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string())
}

fn spec_json(target: &Target) -> Value {
    json!({"target": {"pod": {"name": &*target.name, "uid": &*target.uid.0}}})
}

/// Metadata with the UID and resourceVersion preconditions.
fn preconditions(object: &EvictionObjectRef) -> Value {
    let mut metadata = json!({"name": &*object.name, "uid": &*object.uid});
    if let Some(version) = &object.version {
        metadata["resourceVersion"] = json!(&**version);
    }
    metadata
}

pub(crate) fn request_json(name: &str, target: &Target) -> Value {
    let mut spec = spec_json(target);
    spec["requester"] = json!(REQUESTER);
    spec["intent"] = json!(Intent::Eviction);
    json!({"apiVersion": API_VERSION, "kind": "EvictionRequest", "metadata": {"name": name}, "spec": spec})
}

pub(crate) fn intent_json(request: &EvictionObjectRef, intent: Intent) -> Value {
    json!({"metadata": preconditions(request), "spec": {"intent": intent}})
}

/// An apply patch with an Eviction's labels, owners and target. `existing` adds preconditions.
pub(crate) fn eviction_json(desired: &EvictionMetadata, existing: Option<&EvictionObjectRef>) -> Value {
    let mut metadata = existing.map_or_else(|| json!({"name": &*desired.name}), preconditions);
    let owner = |Owner { name, uid }: &Owner| json!({"apiVersion": API_VERSION, "kind": "EvictionRequest", "name": name, "uid": uid});
    metadata["labels"] = json!(desired.labels);
    metadata["ownerReferences"] = desired.owners.iter().map(owner).collect();
    json!({"apiVersion": API_VERSION, "kind": "Eviction", "metadata": metadata, "spec": spec_json(&desired.target)})
}

fn conditions_json(conditions: &Conditions) -> Value {
    let condition_json = |kind: &str, condition: &Option<Condition>| {
        let condition = condition.as_ref()?;
        Some(json!({
            "type": kind,
            "status": if condition.is_true { "True" } else { "False" },
            "reason": &*condition.reason,
            "message": &*condition.message,
            "lastTransitionTime": time_json(condition.since),
        }))
    };
    let entries = [condition_json("Failed", &conditions.failed), condition_json("TargetEvicted", &conditions.evicted)];
    entries.into_iter().flatten().collect()
}

/// The controller's part of an Eviction's status.
pub(crate) fn eviction_status_json(eviction: &EvictionObjectRef, desired: &EvictionStatusPatch) -> Value {
    let mut status = json!({
        "observedGeneration": desired.observed_generation,
        "conditions": conditions_json(&desired.conditions),
    });
    if !desired.requesters.is_empty() {
        status["requesters"] = json!(desired.requesters);
    }
    if !desired.responders.is_empty() {
        let state = |view: &ResponderView| json!({"name": view.name, "priority": view.priority, "state": view.state});
        let report = |view: &ResponderView| match view.started_at {
            Some(at) => json!({"name": view.name, "startTime": time_json(at)}),
            None => json!({"name": view.name}),
        };
        status["targetResponders"] = desired.responders.iter().map(state).collect();
        status["responders"] = desired.responders.iter().map(report).collect();
    }
    json!({"apiVersion": API_VERSION, "kind": "Eviction", "metadata": preconditions(eviction), "status": status})
}

pub(crate) fn request_status_json(
    request: &EvictionObjectRef,
    observed_generation: i64,
    conditions: &Conditions,
) -> Value {
    let status = json!({"observedGeneration": observed_generation, "conditions": conditions_json(conditions)});
    json!({"apiVersion": API_VERSION, "kind": "EvictionRequest", "metadata": preconditions(request), "status": status})
}

/// Maximum length of a responder message.
const MAX_MESSAGE_LEN: usize = 4000;

/// An apply patch with only the responder's own status entry.
pub(crate) fn report_json(eviction: &EvictionObjectRef, report: &ResponderReport) -> Value {
    let mut entry = Map::from_iter([("name".to_owned(), json!(&*report.name))]);
    let times = [
        ("startTime", report.started_at),
        ("heartbeatTime", report.heartbeat_at),
        ("expectedCompletionTime", report.expected_at),
        ("completionTime", report.completed_at),
    ];
    entry.extend(times.into_iter().filter_map(|(name, at)| Some((name.to_owned(), time_json(at?)))));
    if !report.message.is_empty() {
        let message = report.message.chars().take(MAX_MESSAGE_LEN).collect::<String>();
        entry.insert("message".to_owned(), json!(message));
    }
    let status = json!({"responders": [entry]});
    json!({"apiVersion": API_VERSION, "kind": "Eviction", "metadata": preconditions(eviction), "status": status})
}
