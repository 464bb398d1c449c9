//! The observed state of a workload during an adoption, and the digests by which its templates are compared.
//!
//! A parameter named `adopted` selects the containers whose resources are adopted; only its keys are read.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::argo;
use super::canonical::canonical;
use super::preparation::DaemonSetFacts;
use crate::core::base::digest::hex_digest;
use crate::core::model::pod::{CurrentTemplate, GENERATION_ANNOTATION, POD_TEMPLATE_HASH, PodView};
use crate::core::model::workload::{HoldMethod, WorkloadKind};
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::{ResourceBlocks, TemplateResources};

/// A partition above every possible ordinal.
pub(super) const HOLD_PARTITION: i64 = i32::MAX as i64;

/// The annotation in which client-side apply stores the manifest.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A workload and everything that determines whether its pods are replaced.
#[derive(Clone, Debug)]
pub struct WorkloadSnapshot {
    pub kind: WorkloadKind,
    /// The object as the API server returns it.
    pub workload: Value,
    /// Empty unless the workload is a Deployment or a Rollout.
    pub replica_sets: Vec<ReplicaSet>,
    /// The `controller-revision-hash` of the current template of a StatefulSet or DaemonSet.
    pub update_revision: Option<String>,
    /// The pods of a StatefulSet or DaemonSet that are not terminating.
    pub pods: Vec<PodView>,
    pub daemon_set: DaemonSetFacts,
}

/// A ReplicaSet of a Deployment or a Rollout.
#[derive(Clone, Debug)]
pub struct ReplicaSet(pub Value);

impl WorkloadSnapshot {
    /// Without the objects that the workload owns.
    pub(crate) fn new(kind: WorkloadKind, workload: Value) -> Self {
        Self {
            kind,
            workload,
            replica_sets: Vec::new(),
            update_revision: None,
            pods: Vec::new(),
            daemon_set: DaemonSetFacts::default(),
        }
    }

    pub fn uid(&self) -> &str {
        self.workload["metadata"]["uid"].as_str().unwrap_or_default()
    }

    pub fn generation(&self) -> Option<i64> {
        self.workload["metadata"]["generation"].as_i64()
    }

    pub(super) fn template_generation(&self) -> Option<u32> {
        self.workload["metadata"]["annotations"][GENERATION_ANNOTATION].as_str()?.parse().ok()
    }

    pub(super) fn current_template(&self) -> CurrentTemplate<'_> {
        CurrentTemplate { hash: self.update_revision.as_deref(), generation: self.template_generation() }
    }

    pub(super) fn resource_version(&self) -> &Value {
        &self.workload["metadata"]["resourceVersion"]
    }

    /// Whether the controller has observed the current generation.
    pub(super) fn is_observed(&self) -> bool {
        let status = &self.workload["status"];
        let observed_generation = status["observedGeneration"].as_i64().or_else(|| argo::observed_generation(status));
        observed_generation.is_some() && observed_generation >= self.generation()
    }

    /// Whether the controller counts every pod as updated. Its cache may lag, so releasing the workload before then
    /// would replace the pods.
    pub(super) fn are_pods_updated(&self) -> bool {
        self.are_pods_updated_except(0)
    }

    /// `replaced`: the number of pods that keep their old revision on purpose.
    pub(super) fn are_pods_updated_except(&self, replaced: usize) -> bool {
        let status_count = |field: &str| self.workload["status"][field].as_i64().unwrap_or(0);
        let (updated, total) = self.kind.pod_count_fields();
        // A terminating pod counts in the total of a StatefulSet or DaemonSet, but never as updated.
        let covers_live_pods = !self.kind.has_replica_sets()
            && usize::try_from(status_count(updated)).is_ok_and(|count| count + replaced >= self.pods.len());
        self.is_observed() && (status_count(updated) == status_count(total) || covers_live_pods)
    }

    /// Whether a StatefulSet has exactly its desired pods, all ready. Only then does its `currentRevision` advance.
    pub(super) fn has_all_pods_ready(&self) -> bool {
        let desired = self.workload["spec"]["replicas"].as_u64().unwrap_or(1);
        self.workload["status"]["replicas"].as_u64().unwrap_or(0) == desired
            && self.pods.len() as u64 == desired
            && self.pods.iter().all(PodView::is_ready)
    }

    pub(super) fn strategy(&self) -> &Value {
        &self.workload["spec"]["updateStrategy"]
    }

    pub(super) fn partition(&self) -> Option<i64> {
        self.strategy()["rollingUpdate"]["partition"].as_i64()
    }

    /// Whether a template change would replace no pod.
    pub fn is_held(&self) -> bool {
        match self.kind.hold_method() {
            Some(HoldMethod::Pause) => self.workload["spec"]["paused"] == true,
            Some(HoldMethod::Partition) => {
                self.strategy()["type"] == "OnDelete" || self.partition() == Some(HOLD_PARTITION)
            }
            Some(HoldMethod::OnDelete) => self.strategy()["type"] == "OnDelete",
            None => true,
        }
    }

    /// Whether this adoption holds the workload. `OnDelete` may be the user's own strategy.
    pub(crate) fn is_held_for(&self, adoption: &Adoption) -> bool {
        match self.kind.hold_method() {
            Some(HoldMethod::Pause) => self.is_held(),
            Some(HoldMethod::Partition) => self.partition() == Some(HOLD_PARTITION),
            Some(HoldMethod::OnDelete) => {
                self.is_held() && adoption.strategy["type"] != "OnDelete" && adoption.preparation.is_none()
            }
            None => false,
        }
    }

    /// The current strategy without the hold. Other changes made to it in the meantime are kept.
    pub(super) fn strategy_without_hold(&self, adoption: &Adoption) -> Value {
        let (mut strategy, original) = (self.strategy().clone(), &adoption.strategy);
        if self.kind.hold_method() == Some(HoldMethod::OnDelete) {
            strategy["type"] = original["type"].clone();
            if strategy["rollingUpdate"].is_null() {
                strategy["rollingUpdate"] = original["rollingUpdate"].clone();
            }
        } else {
            strategy["rollingUpdate"]["partition"] = original["rollingUpdate"]["partition"].clone();
        }
        without_empty_fields(strategy)
    }

    /// The field that holds the workload, if its manifest sets it too. Applying that manifest would release the
    /// workload.
    pub(crate) fn hold_field_in_manifest(&self) -> Option<&'static str> {
        let field = self.kind.hold_method()?.field();
        let meta = &self.workload["metadata"];
        let last_applied = meta["annotations"][LAST_APPLIED].as_str();
        let last_applied = last_applied.and_then(|text| serde_json::from_str::<Value>(text).ok());
        let is_set_client_side = last_applied.is_some_and(|manifest| has_field(&manifest, field, ""));
        let managers = meta["managedFields"].as_array().into_iter().flatten();
        let mut appliers = managers.filter(|manager| manager["operation"] == "Apply");
        let is_set_server_side = appliers.any(|manager| has_field(&manager["fieldsV1"], field, "f:"));
        (is_set_client_side || is_set_server_side).then_some(field)
    }

    /// The resources in the pod template; `None` if it cannot be read.
    pub fn template(&self) -> Option<TemplateResources> {
        TemplateResources::of(&self.workload)
    }

    pub(super) fn template_digest(&self, adopted: &ResourceBlocks) -> String {
        template_digest(&self.workload["spec"]["template"], adopted)
    }

    /// ReplicaSets with desired or existing pods.
    pub(super) fn active_replica_sets(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.replica_sets.iter().filter(|set| set.has_pods())
    }

    /// The ReplicaSet that has the pods, or else the newest one.
    pub(super) fn current_replica_set(&self) -> Option<&ReplicaSet> {
        self.active_replica_sets().next().or_else(|| self.replica_sets.iter().max_by_key(|set| set.revision()))
    }

    /// Pods that are labeled with an older revision.
    pub(super) fn outdated_pods(&self) -> impl Iterator<Item = &PodView> {
        self.pods.iter().filter(|pod| !self.current_template().matches(pod))
    }
}

impl ReplicaSet {
    pub(super) fn name(&self) -> &str {
        self.0["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub(super) fn meta(&self, field: &str) -> &Value {
        &self.0["metadata"][field]
    }

    fn has_pods(&self) -> bool {
        self.0["spec"]["replicas"].as_i64() != Some(0) || self.0["status"]["replicas"].as_i64().unwrap_or(0) > 0
    }

    fn revision(&self) -> u64 {
        let text = self.meta("annotations")["deployment.kubernetes.io/revision"].as_str();
        text.and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    /// Whether it has this template, which makes it the Deployment's current ReplicaSet.
    pub(super) fn has_template(
        &self,
        template: &TemplateResources,
        expected_digest: &str,
        adopted: &ResourceBlocks,
    ) -> bool {
        self.differs_only_in_resources(expected_digest, adopted) && self.has_resources_of(template, adopted)
    }

    pub(super) fn differs_only_in_resources(&self, expected_digest: &str, adopted: &ResourceBlocks) -> bool {
        template_digest(&self.0["spec"]["template"], adopted) == expected_digest
    }

    pub(super) fn has_resources_of(&self, template: &TemplateResources, adopted: &ResourceBlocks) -> bool {
        let current = TemplateResources::of(&self.0);
        adopted.keys().all(|name| {
            let blocks = current.as_ref().and_then(|current| current.get(name)).zip(template.get(name));
            blocks.is_some_and(|(current, block)| current.is_equivalent(block))
        })
    }
}

/// Whether `object` has the dotted path `field`, with `prefix` before each key (`f:` in `managedFields`).
pub(super) fn has_field(object: &Value, field: &str, prefix: &str) -> bool {
    let value = field.split('.').try_fold(object, |object, key| object.get(format!("{prefix}{key}")));
    value.is_some_and(|value| !value.is_null())
}

/// A template without the resources of these containers, and without the label that the Deployment controller adds.
pub(super) fn without_resources(template: &Value, adopted: &ResourceBlocks) -> Value {
    let mut rest = template.clone();
    if let Some(labels) = rest.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(POD_TEMPLATE_HASH);
    }
    for list in ["/spec/containers", "/spec/initContainers"] {
        for container in rest.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if container["name"].as_str().is_some_and(|name| adopted.contains_key(name)) {
                container["resources"] = json!({});
            }
        }
    }
    rest
}

/// A digest of [`without_resources`] that ignores empty fields.
pub(super) fn template_digest(template: &Value, adopted: &ResourceBlocks) -> String {
    digest(without_empty_fields(without_resources(template, adopted)))
}

/// A digest of [`without_resources`] that changes whenever the workload's controller would see a change.
pub(super) fn exact_template_digest(kind: WorkloadKind, template: &Value, adopted: &ResourceBlocks) -> String {
    let mut rest = without_resources(template, adopted);
    // Some API server versions write `creationTimestamp: null`.
    if let Some(metadata) = rest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("creationTimestamp");
    }
    digest(if kind.is_built_in() { rest } else { canonical(rest) })
}

fn digest(mut value: Value) -> String {
    value.sort_all_objects();
    hex_digest(value.to_string(), 32)
}

/// Removes null and empty fields.
fn without_empty_fields(value: Value) -> Value {
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    };
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, value)| (key, without_empty_fields(value)));
            // Sorted, so that the digest does not depend on the server's key order.
            let fields = fields.filter(|(_, value)| is_set(value)).collect::<BTreeMap<_, _>>();
            Value::Object(fields.into_iter().collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_empty_fields).collect()),
        value @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => value,
    }
}
