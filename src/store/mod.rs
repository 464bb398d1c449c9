//! Storage of a workload's record and lease. This layer does not interpret entries.
//!
//! An update is conditional on a resource version, except that a free Lease is acquired with JSON Patch `test`
//! operations.

use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::{Append, CompactedHistory, Record};
use crate::core::record::lease::LeaseView;

mod configmap;
mod encoding;
mod lease;
#[cfg(test)]
mod size_tests;

pub use configmap::KubeStore;

/// A record and its stored version.
#[derive(Clone, Debug)]
pub struct StoredRecord {
    pub record: Record,
    /// The precondition for the next write.
    pub version: Version,
}

/// The state of the stored object, which a write must match.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Version {
    /// The object does not exist. The write creates it.
    Absent,
    /// The object belongs to a deleted workload of the same name. The write replaces it.
    Foreign { resource_version: String },
    Present {
        resource_version: String,
        /// Keys of the entries, in order.
        keys: Vec<String>,
    },
}

/// The precondition for a lease write. A mismatch is a conflict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseClaim<'a> {
    /// The lease does not exist.
    New,
    /// The lease has no holder and belongs to this workload.
    Free,
    /// Acquires the lease at this resourceVersion, whether or not it has a holder.
    Acquire(&'a str),
    /// Renews this process's lease at this resourceVersion.
    Renew(&'a str),
}

/// A listed record, or the error from decoding it.
pub type ListedRecord = (RecordOwner, Result<StoredRecord, StoreError>);

/// The workload that a record belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordOwner {
    pub workload: WorkloadRef,
    pub uid: String,
}

impl RecordOwner {
    pub fn of(workload: &WorkloadView) -> Self {
        Self { workload: workload.reference.clone(), uid: workload.uid.clone() }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// Another client modified or deleted the object.
    #[error("{reason}")]
    Conflict { reason: String },
    /// A permission is missing.
    #[error("{operation}: {reason}")]
    Forbidden { operation: String, reason: String },
    /// Denied by a webhook, an admission policy or a quota. Not retryable.
    #[error("{operation}: {reason}")]
    Denied { operation: String, reason: String },
    /// An admission webhook did not respond. Nothing was written, and a retry may succeed.
    #[error("{operation}: {reason}")]
    WebhookUnavailable { operation: String, reason: String },
    /// The namespace is terminating.
    #[error("{operation}: {reason}")]
    NamespaceTerminating { operation: String, reason: String },
    /// The outcome is unknown. Retryable.
    #[error("{operation}: {reason}")]
    Unknown { operation: String, reason: String },
    /// The record cannot be decoded. Not retryable.
    #[error("{what} cannot be read: {reason}")]
    Unreadable { what: String, reason: String },
    #[error("{operation}, because it is too large: {reason}")]
    TooLarge { operation: String, reason: String },
}

/// The engine's interface to durable state.
pub trait Store {
    fn read(&self, owner: &RecordOwner) -> impl Future<Output = Result<StoredRecord, StoreError>> + Send;

    /// Reads the record unless it is still at `known`, which avoids decoding a large record that has not changed.
    fn read_changed(
        &self,
        owner: &RecordOwner,
        known: &Version,
    ) -> impl Future<Output = Result<Option<StoredRecord>, StoreError>> + Send
    where
        Self: Sync,
    {
        async move {
            let stored = self.read(owner).await?;
            Ok((stored.version != *known).then_some(stored))
        }
    }

    /// Appends to the record if it is still at `version`. If `compacted` is given, it replaces all earlier entries in
    /// the same write.
    fn append(
        &self,
        owner: &RecordOwner,
        version: &Version,
        append: &Append,
        compacted: Option<&CompactedHistory>,
    ) -> impl Future<Output = Result<Version, StoreError>> + Send;

    fn read_lease(&self, owner: &RecordOwner) -> impl Future<Output = Result<Option<LeaseView>, StoreError>> + Send;

    /// Probes the storage by reading the lease, which is small and readable by every runner.
    fn probe(&self, owner: &RecordOwner) -> impl Future<Output = Result<(), StoreError>> + Send {
        let lease = self.read_lease(owner);
        async { lease.await.map(drop) }
    }

    /// Acquires or renews the lease. Returns its new resourceVersion.
    fn acquire_lease(
        &self,
        owner: &RecordOwner,
        claim: LeaseClaim<'_>,
        holder: &str,
    ) -> impl Future<Output = Result<String, StoreError>> + Send;

    /// Releases the lease if it is still at `resource_version`.
    fn release_lease(
        &self,
        owner: &RecordOwner,
        resource_version: &str,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Lists the records in a namespace, or in all if `None`, for `status -A` and `history`.
    fn list(&self, namespace: Option<&str>) -> impl Future<Output = Result<Vec<ListedRecord>, StoreError>> + Send;
}
