//! The pod fields that kapr decodes from JSON or protobuf. Decoding only these keeps a page of 500 pods small.
//! `convert.rs` converts them to core types, with the [`StringInterner`] defined here.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use jiff::Timestamp;
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

use super::annotations::Annotations;
use crate::cluster::FIELD_MANAGER;
use crate::cluster::wire::field_set::FieldSet;
use crate::core::model::pod::{ContainerRole, FractionalBytes};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{Amounts, Resources, Slot};

/// A partially decoded pod.
#[derive(Clone, Debug, Deserialize)]
pub struct PartialPod {
    #[serde(default)]
    pub(crate) metadata: Meta,
    pub(crate) spec: Option<Spec>,
    pub(crate) status: Option<Status>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Meta {
    pub name: Option<Box<str>>,
    pub namespace: Option<Box<str>>,
    pub uid: Option<Box<str>>,
    pub resource_version: Option<Box<str>>,
    pub generation: Option<i64>,
    #[serde(default, deserialize_with = "time")]
    pub creation_timestamp: Option<Timestamp>,
    pub deletion_timestamp: Option<IgnoredAny>,
    pub labels: Option<BTreeMap<String, String>>,
    pub annotations: Option<Annotations>,
    pub owner_references: Option<Vec<Owner>>,
    pub managed_fields: Option<Vec<ManagedFieldsEntry>>,
}

impl Meta {
    pub(crate) fn resized_at(&self) -> Option<Timestamp> {
        self.resizes().filter_map(|entry| entry.time).max()
    }

    fn resizes(&self) -> impl Iterator<Item = &ManagedFieldsEntry> {
        self.managed_fields.iter().flatten().filter(|entry| entry.subresource.as_deref() == Some("resize"))
    }

    /// The resizes by clients other than kapr and a VPA.
    fn hand_resizes(&self) -> impl Iterator<Item = &ManagedFieldsEntry> {
        self.resizes().filter(|entry| {
            entry.manager.as_deref().is_some_and(|manager| {
                manager != FIELD_MANAGER && !manager.contains("vpa") && !manager.contains("updater")
            })
        })
    }

    pub(crate) fn is_resized_by_hand(&self) -> bool {
        self.hand_resizes().next().is_some()
    }

    pub(crate) fn slots_resized_by_hand(&self) -> Box<[Slot]> {
        self.hand_resizes().flat_map(|entry| &entry.fields).flat_map(FieldSet::slots).collect()
    }

    /// The field manager of the latest resize. Timestamps are whole seconds. In a tie with kapr, the other client is
    /// assumed to have written later, in reaction to kapr's resize.
    pub(crate) fn resized_by(&self) -> Option<&str> {
        self.resizes()
            .max_by_key(|entry| (entry.time, entry.manager.as_deref() != Some(FIELD_MANAGER)))?
            .manager
            .as_deref()
    }
}

/// An entry of `managedFields`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ManagedFieldsEntry {
    manager: Option<Box<str>>,
    #[serde(default, deserialize_with = "time")]
    time: Option<Timestamp>,
    subresource: Option<Box<str>>,
    #[serde(rename = "fieldsV1")]
    fields: Option<FieldSet>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Owner {
    #[serde(default)]
    pub kind: Box<str>,
    #[serde(default)]
    pub name: Box<str>,
    #[serde(default)]
    pub uid: Box<str>,
    pub controller: Option<bool>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    pub node_name: Option<Box<str>>,
    pub os: Option<Os>,
    pub resources: Option<PartialResources>,
    pub priority: Option<i32>,
    pub preemption_policy: Option<Box<str>>,
    pub containers: Option<Vec<Container>>,
    pub init_containers: Option<Vec<Container>>,
    pub overhead: Option<Quantities>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Os {
    #[serde(default)]
    pub name: Box<str>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Container {
    pub name: Box<str>,
    pub restart_policy: Option<Box<str>>,
    pub resize_policy: Option<Vec<ResizePolicy>>,
    pub resources: Option<PartialResources>,
    pub ports: Option<Vec<Port>>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Port {
    #[serde(rename = "hostPort")]
    pub number: Option<i32>,
    #[serde(rename = "hostIP")]
    pub address: Option<Box<str>>,
    pub protocol: Option<Box<str>>,
}

impl Container {
    /// Whether this init container is a native sidecar.
    pub(crate) fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }

    /// The role of an init container.
    pub(crate) fn init_role(&self) -> ContainerRole {
        if self.is_sidecar() { ContainerRole::Sidecar } else { ContainerRole::Init }
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResizePolicy {
    #[serde(default)]
    pub resource_name: Box<str>,
    #[serde(default)]
    pub restart_policy: Box<str>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status {
    pub phase: Option<Box<str>>,
    /// Why the pod has failed, such as `Evicted`.
    pub reason: Option<Box<str>>,
    pub message: Option<Box<str>>,
    pub observed_generation: Option<i64>,
    pub qos_class: Option<Box<str>>,
    /// Set while the scheduler preempts other pods for it.
    pub nominated_node_name: Option<IgnoredAny>,
    #[serde(default, deserialize_with = "time")]
    pub start_time: Option<Timestamp>,
    pub conditions: Option<Vec<Condition>>,
    pub container_statuses: Option<Vec<ContainerStatus>>,
    pub init_container_statuses: Option<Vec<ContainerStatus>>,
    /// CPU and memory from DRA claims, up to Kubernetes 1.37.
    pub node_allocatable_resource_claim_statuses: Option<Vec<IgnoredAny>>,
    /// The same, from Kubernetes 1.38.
    pub extra_node_allocatable_resources: Option<Vec<IgnoredAny>>,
}

impl Status {
    /// Whether DRA claims give the pod CPU or memory beyond its spec.
    pub(crate) fn has_claimed_resources(&self) -> bool {
        let lists = [&self.node_allocatable_resource_claim_statuses, &self.extra_node_allocatable_resources];
        lists.into_iter().flatten().any(|list| !list.is_empty())
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Condition {
    #[serde(rename = "type", default)]
    pub kind: Box<str>,
    #[serde(default)]
    pub status: Box<str>,
    pub reason: Option<Box<str>>,
    pub message: Option<Box<str>>,
    pub observed_generation: Option<i64>,
    #[serde(default, deserialize_with = "time")]
    pub last_transition_time: Option<Timestamp>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerStatus {
    pub name: Box<str>,
    #[serde(default)]
    pub ready: bool,
    #[serde(default)]
    pub restart_count: i32,
    pub state: Option<State>,
    pub last_state: Option<State>,
    pub allocated_resources: Option<Quantities>,
    pub resources: Option<PartialResources>,
}

/// A container's state. At most one field is set.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct State {
    pub running: Option<Running>,
    pub waiting: Option<Waiting>,
    pub terminated: Option<Terminated>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Running {
    #[serde(default, deserialize_with = "time")]
    pub started_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Waiting {
    pub reason: Option<Box<str>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Terminated {
    pub reason: Option<Box<str>>,
    #[serde(default)]
    pub exit_code: i32,
    #[serde(default, deserialize_with = "time")]
    pub started_at: Option<Timestamp>,
    #[serde(default, deserialize_with = "time")]
    pub finished_at: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct PartialResources {
    requests: Option<Quantities>,
    limits: Option<Quantities>,
}

/// CPU and memory quantities. An API server never sends an unparsable one, so such a value is treated as absent.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Quantities {
    #[serde(default, deserialize_with = "cpu")]
    cpu: Option<Millicores>,
    /// The value, and whether a fractional byte was dropped.
    #[serde(default, deserialize_with = "memory")]
    memory: Option<(Bytes, bool)>,
}

fn cpu<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Millicores>, D::Error> {
    let text = Option::<Cow<'de, str>>::deserialize(deserializer)?;
    Ok(text.and_then(|text| Millicores::parse(&text).ok()))
}

fn memory<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<(Bytes, bool)>, D::Error> {
    let text = Option::<Cow<'de, str>>::deserialize(deserializer)?;
    Ok(text.and_then(|text| Bytes::parse_floor(&text).ok()))
}

/// Decodes a timestamp: a string in JSON, seconds in protobuf.
fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    if deserializer.is_human_readable() {
        return Option::deserialize(deserializer);
    }
    let seconds = Option::<i64>::deserialize(deserializer)?;
    seconds.map(Timestamp::from_second).transpose().map_err(D::Error::custom)
}

impl Quantities {
    pub(crate) fn amounts(&self) -> Amounts {
        Amounts { cpu: self.cpu, memory: self.memory.map(|(memory, _)| memory) }
    }
}

impl PartialResources {
    /// The CPU and memory requests and limits. Other resources are ignored.
    pub(crate) fn resources(&self) -> Resources {
        let amounts = |quantities: &Option<Quantities>| quantities.as_ref().map_or_default(Quantities::amounts);
        Resources { requests: amounts(&self.requests), limits: amounts(&self.limits) }
    }

    /// Whether the memory request and limit had a fractional byte, which [`Self::resources`] rounds down.
    pub(crate) fn fractions(&self) -> FractionalBytes {
        let has_fraction = |quantities: &Option<Quantities>| {
            quantities.as_ref().and_then(|quantities| quantities.memory).is_some_and(|(_, is_fractional)| is_fractional)
        };
        FractionalBytes { requests: has_fraction(&self.requests), limits: has_fraction(&self.limits) }
    }
}

/// Interns strings that thousands of pods share: node names, owners, hashes and container names.
#[derive(Clone, Debug, Default)]
pub struct StringInterner(Arc<Mutex<BTreeSet<Arc<str>>>>);

impl StringInterner {
    pub(crate) fn intern(&self, text: &str) -> Arc<str> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(interned) = known.get(text) {
            return Arc::clone(interned);
        }
        let new = Arc::<str>::from(text);
        known.insert(Arc::clone(&new));
        new
    }
}
