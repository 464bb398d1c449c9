//! The next write of an adoption, derived from the observed state.
//!
//! | kind | first, in one write | then | last |
//! |---|---|---|---|
//! | Deployment | pause and patch the template | patch its ReplicaSet | resume |
//! | Rollout | pause and patch the template | patch its ReplicaSet, delete the duplicate, retire the hash | resume |
//! | StatefulSet | set the maximum partition and patch the template | relabel the pods | restore the strategy |
//! | DaemonSet | set `OnDelete` and patch the template | relabel the pods | restore the strategy |
//!
//! A crash in between leaves a held workload with the validated template. If a user releases it, a normal rollout
//! applies those values.

use serde_json::{Value, json};

use super::adoptable::is_left_to_controller;
use super::snapshot::{HOLD_PARTITION, ReplicaSet, WorkloadSnapshot};
use super::{argo, preparation};
use crate::core::model::pod::{PodView, REVISION_HASH};
use crate::core::model::workload::{HoldMethod, WorkloadKind};
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::{ResourceBlocks, TemplateResources};

/// The next step of an adoption.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum AdoptionStep {
    /// Independent writes; read the state again afterwards.
    Write(Vec<AdoptionWrite>),
    /// Like `Write`, for writes that the controller must see before the next step. It acknowledges none of them.
    Prepare(Vec<AdoptionWrite>),
    /// The pod that a preparation labels first was replaced or resized.
    FirstPodLost,
    Wait(AdoptionWait),
    /// The template has the values, the pods are up to date, and the workload is released.
    Done,
    /// The workload is released and a normal rollout replaces its pods, for this reason.
    NormalRollout(String),
    /// The template has the values, but the hold ended before the pods counted as up to date, so they are replaced.
    HoldLost,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AdoptionWait {
    /// Waiting for the workload's controller to catch up.
    Controller,
    /// Waiting for another tool to apply the manifest.
    Manifest,
}

/// One JSON patch, a creation or a deletion.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum AdoptionWrite {
    Workload(Value),
    /// The status subresource of a Rollout or a StatefulSet.
    Status(Value),
    ReplicaSet {
        name: String,
        patch: Value,
    },
    /// Deletes an empty ReplicaSet with the new template, which the controller would prefer to the edited one.
    DeleteReplicaSet {
        name: String,
        uid: String,
        /// The `resourceVersion` precondition.
        version: String,
    },
    /// Creates a `ControllerRevision` from exactly this JSON text.
    CreateRevision {
        body: String,
    },
    DeleteRevision {
        name: String,
        uid: String,
        version: String,
    },
    Pod {
        name: String,
        patch: Value,
    },
}

pub(crate) fn next_step(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> AdoptionStep {
    if let Some(plan) = &adoption.preparation {
        return preparation::next_step(adoption, plan, snapshot);
    }
    let Some(template) = snapshot.template() else {
        return release_for_rollout(adoption, snapshot, "its template cannot be read".to_owned());
    };
    if let Some(reason) = unexpected_change(adoption, snapshot) {
        return release_for_rollout(adoption, snapshot, reason);
    }
    if adoption.has_reached(&template) {
        return settle(adoption, snapshot, &template);
    }
    match (adoption.manifest_deadline, snapshot.is_held()) {
        // An undo leaves the template as it is, because the tool that applied it would apply it again.
        (Some(_), _) if adoption.is_undo => settle(adoption, snapshot, &template),
        (Some(_), true) => AdoptionStep::Wait(AdoptionWait::Manifest),
        // A hold would overwrite a strategy that changed after the adoption was planned.
        (Some(_), false) if *snapshot.strategy() != adoption.strategy => {
            AdoptionStep::NormalRollout("its update strategy was changed".to_owned())
        }
        (Some(_), false) => AdoptionStep::Write(vec![patch_workload(snapshot, vec![hold_operation(snapshot)])]),
        (None, is_held) => {
            let hold = (!is_held).then(|| hold_operation(snapshot));
            let operations = hold.into_iter().chain(resource_operations(&template, &adoption.desired));
            AdoptionStep::Write(vec![patch_workload(snapshot, operations.collect())])
        }
    }
}

/// Why the template is neither the previous one nor the desired one.
pub(super) fn unexpected_change(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Option<String> {
    if !adoption.is_otherwise_unchanged(snapshot.kind, &snapshot.workload) {
        return Some("its manifest changes more than the validated values".to_owned());
    }
    let template = snapshot.template()?;
    let is_expected = adoption.has_reached(&template) || template.gives_blocks(&adoption.previous);
    (!is_expected).then(|| "its manifest changes the resources to other values".to_owned())
}

/// The writes to try as a dry run before anything changes: the first one, and the edit of the ReplicaSet that follows
/// it.
pub(crate) fn dry_run_writes(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Vec<AdoptionWrite> {
    if let Some(plan) = &adoption.preparation {
        return preparation::dry_run_writes(adoption, plan, snapshot);
    }
    let AdoptionStep::Write(mut writes) = next_step(adoption, snapshot) else { return Vec::new() };
    writes.retain(|write| matches!(write, AdoptionWrite::Workload(_)));
    let set = if snapshot.kind.is_argo_rollout() {
        argo::replica_set_in_status(snapshot, "stableRS")
    } else {
        snapshot.current_replica_set()
    };
    writes.extend(set.and_then(|set| patch_replica_set(set, &adoption.desired, None)));
    writes
}

/// The next write that releases the workload with its current template; `None` once it is released.
fn next_release_write(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Option<AdoptionWrite> {
    argo::retire_hash(snapshot).or_else(|| end_hold(adoption, snapshot))
}

/// The patch that unpauses the workload or restores its update strategy; `None` if this adoption does not hold it.
pub(crate) fn end_hold(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Option<AdoptionWrite> {
    snapshot.is_held_for(adoption).then(|| {
        let operation = if snapshot.kind.hold_method() == Some(HoldMethod::Pause) {
            json!({"op": "remove", "path": "/spec/paused"})
        } else {
            json!({"op": "add", "path": "/spec/updateStrategy", "value": snapshot.strategy_without_hold(adoption)})
        };
        patch_workload(snapshot, vec![operation])
    })
}

/// Gives up on keeping the pods: releases the workload, then reports a normal rollout.
pub(super) fn release_for_rollout(adoption: &Adoption, snapshot: &WorkloadSnapshot, reason: String) -> AdoptionStep {
    let write = next_release_write(adoption, snapshot);
    write.map_or(AdoptionStep::NormalRollout(reason), |write| AdoptionStep::Write(vec![write]))
}

/// Completes the release of a workload whose hold another client has ended.
pub(super) fn give_up_hold(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> AdoptionStep {
    next_release_write(adoption, snapshot).map_or(AdoptionStep::HoldLost, |write| AdoptionStep::Write(vec![write]))
}

pub(super) fn finish(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> AdoptionStep {
    match next_release_write(adoption, snapshot) {
        Some(write) => AdoptionStep::Write(vec![write]),
        // Not done until the controller has observed the release, as in `kubectl rollout status`.
        None if !snapshot.is_observed() => AdoptionStep::Wait(AdoptionWait::Controller),
        None => AdoptionStep::Done,
    }
}

/// Makes the controller count the pods as up to date, once the template has the values.
fn settle(adoption: &Adoption, snapshot: &WorkloadSnapshot, template: &TemplateResources) -> AdoptionStep {
    match snapshot.kind {
        WorkloadKind::Deployment => settle_replica_sets(adoption, snapshot, template),
        WorkloadKind::Rollout => argo::settle(adoption, snapshot, template),
        WorkloadKind::StatefulSet
        | WorkloadKind::DaemonSet
        | WorkloadKind::ReplicaSet
        | WorkloadKind::Job
        | WorkloadKind::CronJob
        | WorkloadKind::Custom(_) => settle_pods(adoption, snapshot),
    }
}

/// The Deployment controller finds its ReplicaSet by comparing templates.
fn settle_replica_sets(adoption: &Adoption, snapshot: &WorkloadSnapshot, template: &TemplateResources) -> AdoptionStep {
    let adopted = &adoption.desired;
    let digest = &adoption.template_digest;
    let Some(current) = snapshot.current_replica_set() else { return finish(adoption, snapshot) };
    if snapshot.active_replica_sets().count() > 1 && !snapshot.is_held() {
        return AdoptionStep::HoldLost;
    }
    if snapshot.active_replica_sets().count() > 1 || !current.differs_only_in_resources(digest, adopted) {
        return release_for_rollout(adoption, snapshot, "its pods belong to another template".to_owned());
    }
    let has_template = current.has_template(template, digest, adopted);
    if !snapshot.is_held() {
        return if has_template { finish(adoption, snapshot) } else { AdoptionStep::HoldLost };
    }
    let is_duplicate = |set: &&ReplicaSet| set.name() != current.name() && set.has_template(template, digest, adopted);
    let mut writes = snapshot.replica_sets.iter().filter(is_duplicate).map(delete_replica_set).collect::<Vec<_>>();
    if !has_template {
        let Some(write) = copy_resources(current, template, adopted, None) else { return finish(adoption, snapshot) };
        writes.push(write);
    }
    if !writes.is_empty() {
        return AdoptionStep::Write(writes);
    }
    if snapshot.are_pods_updated() { finish(adoption, snapshot) } else { AdoptionStep::Wait(AdoptionWait::Controller) }
}

/// Copies the template's resources to a ReplicaSet.
pub(super) fn copy_resources(
    set: &ReplicaSet,
    template: &TemplateResources,
    adopted: &ResourceBlocks,
    extra_operation: Option<Value>,
) -> Option<AdoptionWrite> {
    let resources = adopted.keys().filter_map(|name| Some((name.clone(), template.get(name)?.clone()))).collect();
    patch_replica_set(set, &resources, extra_operation)
}

fn patch_replica_set(
    set: &ReplicaSet,
    desired: &ResourceBlocks,
    extra_operation: Option<Value>,
) -> Option<AdoptionWrite> {
    let current = TemplateResources::of(&set.0)?;
    let operations = resource_operations(&current, desired).chain(extra_operation).collect();
    let patch = with_resource_version(set.meta("resourceVersion"), operations);
    Some(AdoptionWrite::ReplicaSet { name: set.name().to_owned(), patch })
}

pub(super) fn delete_replica_set(set: &ReplicaSet) -> AdoptionWrite {
    let text = |field| set.meta(field).as_str().unwrap_or_default().to_owned();
    AdoptionWrite::DeleteReplicaSet { name: text("name"), uid: text("uid"), version: text("resourceVersion") }
}

/// The StatefulSet and DaemonSet controllers decide from a pod's revision label whether it is up to date.
fn settle_pods(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> AdoptionStep {
    let Some(revision) = snapshot.update_revision.as_ref().filter(|_| snapshot.is_observed()) else {
        return AdoptionStep::Wait(AdoptionWait::Controller);
    };
    let is_deploy = adoption.manifest_deadline.is_some() && !adoption.is_undo;
    let (replaced, to_relabel) = snapshot.outdated_pods().partition::<Vec<_>, _>(|pod| {
        let has_values = preparation::has_values(adoption, pod);
        // A pod that was left out may have become ready since the hold has ended.
        let was_left_out = snapshot.kind == WorkloadKind::DaemonSet && !has_values && !snapshot.is_held();
        is_deploy && (is_left_to_controller(snapshot.kind, pod, has_values) || was_left_out)
    });
    if !to_relabel.is_empty() {
        if !snapshot.is_held() {
            return AdoptionStep::HoldLost;
        }
        return AdoptionStep::Write(to_relabel.iter().map(|pod| relabel(pod, &[(REVISION_HASH, revision)])).collect());
    }
    if let Some(write) = reset_current_revision(adoption, snapshot) {
        return AdoptionStep::Write(vec![write]);
    }
    // Until `currentRevision` advances, a recreated pod gets the old revision and is replaced later.
    let status = &snapshot.workload["status"];
    let uses_current_revision =
        snapshot.kind.hold_method() == Some(HoldMethod::Partition) && snapshot.strategy()["type"] != "OnDelete";
    let awaits_current_revision =
        uses_current_revision && status["currentRevision"] != status["updateRevision"] && snapshot.has_all_pods_ready();
    if snapshot.is_held() && (awaits_current_revision || !snapshot.are_pods_updated_except(replaced.len())) {
        return AdoptionStep::Wait(AdoptionWait::Controller);
    }
    finish(adoption, snapshot)
}

/// Points `currentRevision` of a StatefulSet at the restored template. Ordinals below a partition are created from that
/// revision, and the controller moves it only once all pods are ready, which a pod with failed values never is.
fn reset_current_revision(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Option<AdoptionWrite> {
    let has_partition = adoption.strategy["rollingUpdate"]["partition"].as_i64().is_some_and(|partition| partition > 0);
    let status = &snapshot.workload["status"];
    let is_stalled = status["currentRevision"] != status["updateRevision"] && !snapshot.has_all_pods_ready();
    (adoption.is_undo && has_partition && is_stalled).then(|| {
        let operation = json!({"op": "add", "path": "/status/currentRevision", "value": status["updateRevision"]});
        AdoptionWrite::Status(with_resource_version(snapshot.resource_version(), vec![operation]))
    })
}

pub(super) fn relabel(pod: &PodView, labels: &[(&str, &str)]) -> AdoptionWrite {
    let mut operations = vec![json!({"op": "test", "path": "/metadata/uid", "value": *pod.uid.0})];
    for (label, value) in labels {
        operations.push(json!({"op": "add", "path": format!("/metadata/labels/{label}"), "value": value}));
    }
    AdoptionWrite::Pod { name: pod.name.to_string(), patch: operations.into() }
}

fn hold_operation(snapshot: &WorkloadSnapshot) -> Value {
    let value = match snapshot.kind.hold_method() {
        Some(HoldMethod::Pause) => return json!({"op": "add", "path": "/spec/paused", "value": true}),
        Some(HoldMethod::Partition) => {
            let mut strategy = snapshot.strategy().clone();
            strategy["rollingUpdate"]["partition"] = HOLD_PARTITION.into();
            strategy
        }
        Some(HoldMethod::OnDelete) | None => json!({"type": "OnDelete"}),
    };
    json!({"op": "add", "path": "/spec/updateStrategy", "value": value})
}

/// JSON patch operations that replace the containers' `resources`.
fn resource_operations<'a>(
    template: &'a TemplateResources,
    desired: &'a ResourceBlocks,
) -> impl Iterator<Item = Value> + 'a {
    template.containers.iter().filter_map(|container| {
        let path = format!("/spec/template/spec/{}/{}/resources", container.list, container.position);
        Some(json!({"op": "add", "path": path, "value": desired.get(&container.name)?}))
    })
}

fn patch_workload(snapshot: &WorkloadSnapshot, operations: Vec<Value>) -> AdoptionWrite {
    AdoptionWrite::Workload(with_resource_version(snapshot.resource_version(), operations))
}

/// Adds a `resourceVersion` precondition: the API server returns 409 if the object has changed.
pub(super) fn with_resource_version(version: &Value, operations: Vec<Value>) -> Value {
    let precondition = json!({"op": "add", "path": "/metadata/resourceVersion", "value": version});
    Value::Array([vec![precondition], operations].concat())
}

#[cfg(test)]
mod tests;
