//! The API writes of an eviction, as data.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::conditions::Conditions;
use super::objects::{EvictionView, Intent, Owner, RequestView, Requester, ResponderView};
use crate::core::model::pod::Target;

/// One request to the API server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Write {
    /// As requester: create an `EvictionRequest` with intent `Eviction`.
    CreateRequest { name: Box<str>, target: Target },
    /// As requester: set the intent.
    SetIntent { request: EvictionObjectRef, intent: Intent },
    /// As requester: delete the `EvictionRequest`. The `Eviction` is garbage collected with its last owner.
    DeleteRequest { request: EvictionObjectRef },
    /// As evictionrequest-controller: create an `Eviction`.
    CreateEviction(EvictionMetadata),
    /// As evictionrequest-controller: update an `Eviction`'s labels and owners.
    UpdateMetadata { eviction: EvictionObjectRef, metadata: EvictionMetadata },
    /// As evictionrequest-controller: update an `Eviction`'s responder states and conditions.
    UpdateStatus { eviction: EvictionObjectRef, status: EvictionStatusPatch },
    /// As evictionrequest-controller: update a request's status.
    UpdateRequestStatus { request: EvictionObjectRef, observed_generation: i64, conditions: Conditions },
    /// As imperative evictor: call the eviction subresource.
    Evict(Target),
    /// A merge patch of a pod's metadata: detach it, put it back, or set its deletion cost.
    PatchPod { name: Box<str>, metadata: serde_json::Value },
    /// As responder: update its own status entry.
    Report { eviction: EvictionObjectRef, report: ResponderReport },
}

impl Write {
    /// Sets the intent without a resourceVersion precondition, since only the requester writes it.
    pub(crate) fn set_intent(request: &RequestView, intent: Intent) -> Self {
        Self::SetIntent { request: EvictionObjectRef { version: None, ..request.into() }, intent }
    }

    pub(crate) fn delete_request(request: &RequestView) -> Self {
        Self::DeleteRequest { request: EvictionObjectRef { version: None, ..request.into() } }
    }

    /// The existing object that the write modifies.
    pub(crate) const fn object(&self) -> Option<&EvictionObjectRef> {
        match self {
            Self::SetIntent { request: object, .. }
            | Self::UpdateRequestStatus { request: object, .. }
            | Self::DeleteRequest { request: object }
            | Self::UpdateMetadata { eviction: object, .. }
            | Self::UpdateStatus { eviction: object, .. }
            | Self::Report { eviction: object, .. } => Some(object),
            Self::CreateRequest { .. } | Self::CreateEviction(_) | Self::Evict(_) | Self::PatchPod { .. } => None,
        }
    }
}

/// A reference to an existing object. The UID prevents a write to another object with the same name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EvictionObjectRef {
    pub name: Box<str>,
    pub uid: Box<str>,
    /// The resourceVersion precondition. Only with one does a server-side apply take over other managers' fields.
    pub version: Option<Box<str>>,
}

impl From<&EvictionView> for EvictionObjectRef {
    fn from(eviction: &EvictionView) -> Self {
        Self { name: eviction.name.clone(), uid: eviction.uid.clone(), version: Some(eviction.version.clone()) }
    }
}

impl From<&RequestView> for EvictionObjectRef {
    fn from(request: &RequestView) -> Self {
        Self { name: request.name.clone(), uid: request.uid.clone(), version: Some(request.version.clone()) }
    }
}

/// The metadata and target of an `Eviction`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EvictionMetadata {
    pub name: Box<str>,
    pub target: Target,
    /// Only the labels that the controller owns.
    pub labels: BTreeMap<String, String>,
    pub owners: Vec<Owner>,
}

/// All status fields of an `Eviction` that the controller owns. Server-side apply removes omitted fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EvictionStatusPatch {
    pub observed_generation: i64,
    pub conditions: Conditions,
    pub requesters: Vec<Requester>,
    /// In activation order; empty if the pod was gone before any responder started. Only the name, priority, state
    /// and start time are written: each responder owns its other fields.
    pub responders: Vec<ResponderView>,
}

/// A responder's complete status entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResponderReport {
    /// The responder's name.
    pub name: Box<str>,
    /// The controller owns this field. The imperative evictor repeats the controller's value; other responders omit it.
    pub started_at: Option<Timestamp>,
    pub heartbeat_at: Option<Timestamp>,
    pub expected_at: Option<Timestamp>,
    pub completed_at: Option<Timestamp>,
    /// At most 4000 characters.
    pub message: String,
}

/// The next write of a state machine, and when to requeue it if no event arrives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EvictionAction {
    pub write: Option<Write>,
    pub requeue_at: Option<Timestamp>,
}

impl EvictionAction {
    pub(crate) const fn write(write: Write) -> Self {
        Self { write: Some(write), requeue_at: None }
    }

    pub(crate) const fn wait_until(at: Timestamp) -> Self {
        Self { write: None, requeue_at: Some(at) }
    }

    pub(crate) const fn nothing() -> Self {
        Self { write: None, requeue_at: None }
    }

    /// This action if it has a write. Otherwise `other`'s write, with the earlier of the two requeue times.
    pub(crate) fn or(self, other: impl FnOnce() -> Self) -> Self {
        if self.write.is_some() {
            return self;
        }
        let other = other();
        Self { write: other.write, requeue_at: self.requeue_at.into_iter().chain(other.requeue_at).min() }
    }
}
