//! The port to Kubernetes and what stands behind it. `kube::Error` does not leave this folder.
//! May not: decide anything about a rollout.

use std::collections::BTreeMap;
use std::future::Future;

use futures::stream::BoxStream;
use jiff::Timestamp;

use crate::core::pod::{PodUid, PodView};
use crate::core::rollout::effect::Resize;
use crate::core::rollout::observation::{Budget, ResizeAnswer};
use crate::core::workload::{Rival, WorkloadRef, WorkloadView};

pub mod adoptions;
mod altered;
mod annotations;
pub mod answer;
mod argo;
mod comeback;
mod identity;
mod mutators;
mod plugin;
mod pods_api;
mod preempted;
mod transport;
mod turns;

pub mod assignments;
pub mod budgets;
pub mod connect;
pub mod entries;
pub mod environment;
pub mod evict_rights;
mod evicted_pod;
pub mod explain;
pub mod jobs;
pub mod kube_cluster;
pub mod kubeconfig;
pub mod lifecycle;
pub mod lifecycle_kube;
mod lifecycle_views;
mod limit_ranges;
pub mod link;
pub mod names;
pub mod node_scalers;
pub mod nodes;
mod pod_events;
mod pod_fields;
pub mod pod_watch;
pub mod policies;
mod protobuf;
pub mod proxy;
pub mod quotas;
pub mod reach;
pub mod recent;
pub mod rights;
pub mod scalers;
pub mod seen_pod;
mod seen_workload;
mod shared;
mod shared_nodes;
mod shared_pods;
mod shared_workloads;
pub mod started;
pub mod startup;
pub mod target;
pub mod translate;
pub mod trust;
pub mod version;
pub mod warnings;
pub mod watched;
pub mod workloads;

pub use kube_cluster::KubeCluster;
pub use lifecycle_kube::KubeLifecycle;

/// The owner of the fields that kapr changes, unless `--field-manager` says otherwise.
pub const FIELD_MANAGER: &str = "kubectl-kapr";

/// The same for workloads: Flux takes back what a manager wrote whose name begins with `kubectl`.
pub const WORKLOAD_MANAGER: &str = "kapr";

/// What the engine needs of a cluster. A refusal is an answer; an error means that nobody knows.
pub trait Cluster: policies::Policies + adoptions::Adoptions + startup::StartupPods {
    /// The workload as it is; `None` when there is none of that name.
    fn workload(
        &self,
        reference: &WorkloadRef,
    ) -> impl Future<Output = Result<Option<WorkloadView>, ClusterError>> + Send;

    /// The same as it was seen last, where it is watched with others.
    fn glance(
        &self,
        reference: &WorkloadRef,
    ) -> impl Future<Output = Result<Option<WorkloadView>, ClusterError>> + Send;

    /// Other controllers that act on the same resources. What may not be read is not there.
    fn rivals(&self, reference: &WorkloadRef) -> impl Future<Output = Vec<Rival>> + Send;

    /// Every pod that the workload's selector matches, listed in pages.
    fn pods(&self, workload: &WorkloadView) -> impl Future<Output = Result<Listing, ClusterError>> + Send;

    /// The same pods, from now on: beginning with `from` if there is a list that is only just old, else with a list of
    /// its own. Never ends by itself, except with `Refused`.
    fn watch(&self, workload: &WorkloadView, from: Option<Listing>) -> BoxStream<'static, PodChange>;

    /// One pod, read from the server (never from a cache).
    fn pod(&self, namespace: &str, name: &str) -> impl Future<Output = Result<Option<PodView>, ClusterError>> + Send;

    /// Patches `pods/resize` with the changed keys and the UID, once: no retry here.
    fn resize(&self, namespace: &str, resize: &Resize, mode: WriteMode) -> impl Future<Output = Resized> + Send;

    /// Pods that the scheduler sent away since then to make room for these, as `namespace/name`: events say so for an hour. Who may not
    /// list events everywhere sees those of the namespace.
    fn preempted(
        &self,
        namespace: &str,
        by: &[PodUid],
        since: Timestamp,
    ) -> impl Future<Output = Result<BTreeMap<PodUid, String>, ClusterError>> + Send;

    /// What the `PodDisruptionBudget`s of these pods allow at the moment.
    fn budget(&self, workload: &WorkloadView) -> impl Future<Output = Result<Budget, ClusterError>> + Send;
}

/// Pods as they were at one version of the cluster's state.
#[derive(Debug)]
pub struct Listing<P = PodView> {
    pub pods: Vec<P>,
    /// The resourceVersion of the list: what a watch goes on from.
    pub version: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    Real,
    /// `dryRun=All`: admission decides, nothing is stored.
    DryRun,
}

/// The answer to a resize, with the pod as the server returned it.
#[derive(Debug)]
pub struct Resized {
    pub answer: ResizeAnswer,
    pub pod: Option<PodView>,
}

/// What the pod watch has to tell.
#[derive(Debug)]
pub enum PodChange<P = PodView> {
    /// A complete list: pods that are not in it are gone.
    Listed(Vec<P>),
    Seen(P),
    Deleted(PodUid),
    /// The API server does not answer; the watch goes on trying.
    Blind(String),
    /// The watch is connected (again).
    Connected,
    /// The right to read pods is not there (any more): final.
    Refused(String),
}

/// A read that has no answer, in one sentence without the client's repetitions.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("{operation}: {reason}")]
    Unknown { operation: String, reason: String },
    /// 403, or 401 with credentials that were read again: trying again does not help.
    #[error("{operation}: {reason}")]
    Forbidden { operation: String, reason: String },
}

impl ClusterError {
    /// Names what was tried; the reason is the server's own sentence where it gave one.
    pub fn of(operation: impl Into<String>, error: &::kube::Error) -> Self {
        let (operation, reason) = (operation.into(), explain::explain(error));
        match error {
            ::kube::Error::Api(status) if status.is_forbidden() || status.code == 401 => {
                Self::Forbidden { operation, reason }
            }
            _ => Self::Unknown { operation, reason },
        }
    }
}
