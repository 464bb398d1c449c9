//! The Kubernetes client. `kube::Error` does not leave this module, and no rollout
//! decision is made here.
//!
//! A rejection by the server is a value; an error means that the outcome is unknown. The wire formats of different
//! Kubernetes versions are unified in `cluster/wire/convert.rs`; `core` gates behavior that differs by version on
//! `server_minor`. Other layers pass kube's client along but never name its types.

use std::sync::Arc;

use crate::core::model::pod::PodView;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::suggestion::{Hint, hint};

pub(crate) mod adopt;
mod advice;
pub(crate) mod api_time;
pub(crate) mod cache;
pub mod client;
pub(crate) mod error_class;
mod generations;
mod hazard_facts;
mod json_api;
mod next_pod;
mod resize_mutation;
pub(crate) mod resources;
pub mod wire;

pub mod discovery;
pub mod errors;
pub(crate) mod events;
pub(crate) mod eviction;
pub(crate) mod failure_log;
pub(crate) mod gitops;
pub(crate) mod kube_cluster;
pub(crate) mod persist;
mod port_forward;
pub mod rbac;
pub(crate) mod service_client;
pub(crate) mod startup;
mod trial_room;

pub use self::eviction::client::KubeLifecycle;
pub use kube_cluster::KubeCluster;

/// The default of `--field-manager`.
pub(crate) const FIELD_MANAGER: &str = crate::core::model::pod::FIELD_MANAGER;

/// The default field manager for workloads. Flux reverts fields owned by managers whose name starts with `kubectl`.
pub(crate) const WORKLOAD_MANAGER: &str = "kapr";

/// A consistent list of pods.
#[derive(Debug)]
pub struct PodListing<P = PodView> {
    pub pods: Vec<P>,
    /// The list's `resourceVersion`, from which a watch starts.
    pub version: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    Real,
    /// `dryRun=All`: admission runs, but nothing is persisted.
    DryRun,
}

/// The result of a resize request, with the pod that the server returned.
#[derive(Debug)]
pub struct ResizeResponse {
    pub result: ResizePatchResult,
    pub pod: Option<PodView>,
}

/// An event of a watch.
#[derive(Debug)]
pub enum WatchEvent<T = PodView> {
    /// A complete list. Objects that are not in it have been deleted.
    Listed(Vec<T>),
    Applied(T),
    /// The UID of a deleted object.
    Deleted(Arc<str>),
    /// The API server is unreachable. The watch keeps retrying.
    Disconnected(String),
    /// The pod watch has connected or reconnected. Other watches do not report this.
    Connected,
    /// The user may not read the objects. This ends the pod watch; other watches keep retrying.
    Forbidden(String),
}

/// A failed request, with a one-line reason.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClusterError {
    /// Any failure other than `Forbidden`. A write may or may not have taken effect.
    #[error("{operation}: {reason}")]
    Unknown { operation: String, reason: String },
    /// A 403, or a 401 after a credential refresh. Not retryable.
    #[error("{operation}: {}", .reason.to_data())]
    Forbidden { operation: String, reason: Hint },
}

impl ClusterError {
    /// Unlike `Display`, it keeps the command that the reason suggests.
    pub(crate) fn message(&self) -> Hint {
        match self {
            Self::Unknown { .. } => self.to_string().into(),
            Self::Forbidden { operation, reason } => hint![operation, ": ", reason],
        }
    }

    /// Wraps a client error with the operation that failed.
    pub fn of(operation: impl Into<String>, error: &kube::Error) -> Self {
        let (operation, reason) = (operation.into(), errors::format_error(error));
        if errors::is_auth_error(error) {
            Self::Forbidden { operation, reason: reason.into() }
        } else {
            Self::Unknown { operation, reason }
        }
    }
}
