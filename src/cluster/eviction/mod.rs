//! The interface to `lifecycle.k8s.io` and the eviction subresource. Decisions belong in `core::eviction`.

pub(crate) mod assignments;
pub(crate) mod client;
pub(crate) mod convert;
pub(crate) mod nodes;
pub(crate) mod owners;
pub(crate) mod partial_pod;
pub(crate) mod pending;
pub(crate) mod permissions;
pub(crate) mod places;
pub(crate) mod surge;

use std::collections::BTreeMap;

use futures::stream::BoxStream;

use super::error_class::ApiErrorClass;
use super::{ClusterError, WatchEvent};
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::evictor::EvictResponse;
use crate::core::eviction::objects::{EvictionView, OwnerRef, RequestView, TargetPod};
use crate::core::eviction::owner::OwnerView;
use crate::core::eviction::write::Write;

/// The API calls that eviction needs. A rejected write is returned as a value and never retried here.
pub(crate) trait Lifecycle {
    /// Whether the cluster serves the lifecycle API.
    fn is_served(&self) -> impl Future<Output = Result<bool, ClusterError>> + Send;

    /// Performs one write with the field manager of the requester, controller or evictor.
    fn write(&self, namespace: &str, write: &Write) -> impl Future<Output = LifecycleWriteResult> + Send;

    /// Lists the selected pods.
    fn targets(
        &self,
        namespace: &str,
        filter: &TargetPodFilter,
    ) -> impl Future<Output = Result<Vec<TargetPod>, ClusterError>> + Send;

    /// Watches the selected pods, starting with a full list. The stream never ends.
    fn watch_targets(&self, namespace: &str, filter: &TargetPodFilter) -> BoxStream<'static, WatchEvent<TargetPod>>;

    fn watch_requests(&self, namespace: &str) -> BoxStream<'static, WatchEvent<RequestView>>;

    fn watch_evictions(&self, namespace: &str) -> BoxStream<'static, WatchEvent<EvictionView>>;

    /// Lists the namespace's `EvictionRequest`s.
    fn requests(&self, namespace: &str) -> impl Future<Output = Result<Vec<RequestView>, ClusterError>> + Send;

    /// An owner of pods; `None` if it is deleted or being deleted.
    fn owner(
        &self,
        namespace: &str,
        owner: &OwnerRef,
    ) -> impl Future<Output = Result<Option<OwnerView>, ClusterError>> + Send;

    /// The PDBs that select a pod with these labels.
    fn budgets(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> impl Future<Output = Result<Vec<BudgetView>, ClusterError>> + Send;
}

/// A pod filter within a namespace.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct TargetPodFilter {
    /// A label selector; empty for all.
    pub labels: String,
    /// Restricts the selection to this pod name.
    pub name: Option<String>,
}

/// The response to a write.
#[derive(Debug)]
pub(crate) enum LifecycleWriteResult {
    /// The `EvictionRequest` after a successful write.
    Request(RequestView),
    /// The `Eviction` after a successful write.
    Eviction(EvictionView),
    /// The pod was patched. Its watch delivers the change.
    PodPatched,
    /// The object was deleted or not found.
    Gone,
    /// A resourceVersion conflict, or the object already exists.
    Stale { message: String },
    /// A field manager conflict.
    FieldConflict { message: String },
    /// A permanent rejection by RBAC, admission or validation.
    Refused { message: String, class: ApiErrorClass },
    /// The outcome is unknown, or the API server is busy.
    Unknown { message: String },
    /// The response to `Write::Evict`, which may be a rejection.
    EvictResponse(EvictResponse),
}
