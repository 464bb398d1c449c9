//! Adoption for an Argo Rollouts `Rollout` (checked against controller 1.10.2).
//!
//! The controller finds the ReplicaSet of a template by its hash label, and only then by comparing templates. The
//! stable ReplicaSet keeps its label, because selectors are immutable and Services, traffic routers and analyses refer
//! to it. The old manifest would therefore select the edited ReplicaSet and change nothing. `status.collisionCount` is
//! an input of the hash, so incrementing it retires every existing label. The controller then compares templates, as it
//! does after an upgrade that changes its hash function.
//!
//! | refused | why |
//! |---|---|
//! | blue-green strategy | `paused` does not stop the new ReplicaSet |
//! | `antiAffinity` | the stable pods would repel each other; add it later only with a template change |
//! | a first canary step other than `setWeight`, `pause` or `setCanaryScale` | it runs even while paused |
//! | a stable ReplicaSet that differs from the template | the controller would not recognize it |
//! | `workloadRef` | the template belongs to a Deployment; change that |

use serde_json::{Value, json};

use super::TemplateResources;
use super::canonical::{canonical, difference};
use super::snapshot::{ReplicaSet, WorkloadSnapshot, without_resources};
use super::step::{
    AdoptionStep, AdoptionWait, AdoptionWrite, copy_resources, delete_replica_set, finish, give_up_hold,
    release_for_rollout, with_resource_version,
};
use crate::core::record::journal::adoption::Adoption;

/// The label that the controller puts on ReplicaSets and their pods.
pub(crate) const HASH: &str = "rollouts-pod-template-hash";

/// Annotation of an edited ReplicaSet: the lowest `status.collisionCount` at which its hash label no longer selects it.
pub(crate) const MIN_COLLISION_COUNT: &str = "kapr.dev/min-collision-count";

/// Annotation of a ReplicaSet: the labels and annotations that `stableMetadata` has added to its template.
const EPHEMERAL_METADATA: &str = "rollout.argoproj.io/ephemeral-metadata";

/// Canary steps that have no effect while the Rollout is paused.
const PASSIVE_STEPS: [&str; 3] = ["setWeight", "pause", "setCanaryScale"];

/// Whether the stable ReplicaSet is the current one, and no other has pods.
pub(super) fn is_fully_promoted(snapshot: &WorkloadSnapshot) -> bool {
    let status = &snapshot.workload["status"];
    status["stableRS"].is_string()
        && status["stableRS"] == status["currentPodHash"]
        && snapshot.active_replica_sets().count() <= 1
}

/// The ReplicaSet whose hash is in this field of the Rollout's status.
pub(super) fn replica_set_in_status<'a>(snapshot: &'a WorkloadSnapshot, field: &str) -> Option<&'a ReplicaSet> {
    let hash = snapshot.workload["status"].get(field).filter(|hash| hash.is_string())?;
    snapshot.replica_sets.iter().find(|set| set.meta("labels")[HASH] == *hash)
}

/// `status.observedGeneration`, which is a string in a Rollout.
pub(super) fn observed_generation(status: &Value) -> Option<i64> {
    status["observedGeneration"].as_str()?.parse().ok()
}

/// Why the Rollout's strategy rules out an adoption, worded to follow the workload's name.
pub(super) fn unsupported_strategy(snapshot: &WorkloadSnapshot) -> Option<String> {
    let strategy = &snapshot.workload["spec"]["strategy"];
    let canary = &strategy["canary"];
    if !canary.is_object() || strategy["blueGreen"].is_object() {
        return Some("is not a canary Rollout: pausing a blue-green Rollout does not stop its update".to_owned());
    }
    if canary["antiAffinity"].as_object().is_some_and(|rules| !rules.is_empty()) {
        return Some("sets antiAffinity, which Argo Rollouts would apply to the stable pods themselves".to_owned());
    }
    let action = canary["steps"][0].as_object()?.keys().find(|action| !PASSIVE_STEPS.contains(&action.as_str()))?;
    Some(format!("starts with a canary step ({action}) that Argo Rollouts runs even while paused"))
}

/// Why the controller would not recognize the stable ReplicaSet by its template, worded to follow the workload's name.
pub(super) fn template_mismatch(snapshot: &WorkloadSnapshot, adoption: &Adoption) -> Option<String> {
    let stable = replica_set_in_status(snapshot, "stableRS")?;
    let mut stable_template = without_resources(&stable.0["spec"]["template"], &adoption.desired);
    let ephemeral = stable.meta("annotations")[EPHEMERAL_METADATA].as_str();
    let ephemeral = ephemeral.and_then(|text| serde_json::from_str::<Value>(text).ok()).unwrap_or_default();
    for field in ["labels", "annotations"] {
        let metadata = stable_template.get_mut("metadata");
        if let Some(entries) = metadata.and_then(|metadata| metadata.get_mut(field)?.as_object_mut()) {
            entries.retain(|key, _| key != HASH && ephemeral[field].get(key).is_none());
        }
    }
    let rollout_template = without_resources(&snapshot.workload["spec"]["template"], &adoption.desired);
    let path = difference(&canonical(stable_template), &canonical(rollout_template))?;
    Some(format!(
        "differs from its ReplicaSet {} in .spec.template{path}, so Argo Rollouts would replace the pods",
        stable.name()
    ))
}

fn collision_count(snapshot: &WorkloadSnapshot) -> i64 {
    snapshot.workload["status"]["collisionCount"].as_i64().unwrap_or(0)
}

fn min_collision_count(set: &ReplicaSet) -> Option<i64> {
    set.meta("annotations")[MIN_COLLISION_COUNT].as_str()?.parse().ok()
}

/// The write that retires the hash label of an edited ReplicaSet, or `None` if it is already retired.
pub(super) fn retire_hash(snapshot: &WorkloadSnapshot) -> Option<AdoptionWrite> {
    let needed = snapshot.replica_sets.iter().filter_map(min_collision_count).max();
    let count = needed.filter(|count| *count > collision_count(snapshot))?;
    let operation = json!({"op": "add", "path": "/status/collisionCount", "value": count});
    Some(AdoptionWrite::Status(with_resource_version(snapshot.resource_version(), vec![operation])))
}

/// Copies the template's resources to the stable ReplicaSet and, in the same patch, marks its hash label as stale.
fn edit_stable_replica_set(
    adoption: &Adoption,
    snapshot: &WorkloadSnapshot,
    stable: &ReplicaSet,
    template: &TemplateResources,
) -> Option<AdoptionWrite> {
    let count = collision_count(snapshot);
    // Undoing an edit whose hash is not retired yet makes the label correct again.
    let keeps_hash = adoption.is_undo && min_collision_count(stable).is_some_and(|needed| needed > count);
    let min_count = if keeps_hash { count } else { count + 1 };
    let mut annotations = stable.meta("annotations").clone();
    annotations[MIN_COLLISION_COUNT] = min_count.to_string().into();
    let annotate = json!({"op": "add", "path": "/metadata/annotations", "value": annotations});
    copy_resources(stable, template, &adoption.desired, Some(annotate))
}

/// Makes the stable ReplicaSet the current one again, once the template has the values.
pub(super) fn settle(adoption: &Adoption, snapshot: &WorkloadSnapshot, template: &TemplateResources) -> AdoptionStep {
    if !snapshot.is_observed() {
        return AdoptionStep::Wait(AdoptionWait::Controller);
    }
    let Some(stable) = replica_set_in_status(snapshot, "stableRS") else { return finish(adoption, snapshot) };
    let has_values = stable.has_resources_of(template, &adoption.desired);
    let is_settled = has_values && is_fully_promoted(snapshot);
    if !snapshot.is_held() && !is_settled {
        return give_up_hold(adoption, snapshot);
    }
    if snapshot.active_replica_sets().any(|set| set.name() != stable.name()) {
        return release_for_rollout(adoption, snapshot, "its pods belong to another template".to_owned());
    }
    // One write at a time. The controller creates an empty ReplicaSet for the new template even while paused, and would
    // create it again if it saw the deletion before the edit.
    let duplicate = replica_set_in_status(snapshot, "currentPodHash").filter(|current| current.name() != stable.name());
    let write = if has_values {
        duplicate.map(delete_replica_set)
    } else {
        edit_stable_replica_set(adoption, snapshot, stable, template)
    };
    match write {
        Some(write) => AdoptionStep::Write(vec![write]),
        None if is_fully_promoted(snapshot) && snapshot.are_pods_updated() => finish(adoption, snapshot),
        None => AdoptionStep::Wait(AdoptionWait::Controller),
    }
}

#[cfg(test)]
mod tests;
