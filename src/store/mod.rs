//! The port to the record and the lease of a workload. May not: know what the entries mean.

use std::future::Future;

use crate::core::journal::{Append, Folded, Record};
use crate::core::lock::LeaseView;
use crate::core::workload::{WorkloadRef, WorkloadView};

mod configmap;
mod encoding;
mod lease;
#[cfg(test)]
mod size_tests;

pub use configmap::KubeStore;

/// A record as it was read.
#[derive(Clone, Debug)]
pub struct Stored {
    pub record: Record,
    /// What the next write has to name: somebody else's write changes it.
    pub version: Version,
}

/// The state of the stored object that a write builds on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Version {
    /// There is no object yet: the write creates it.
    Absent,
    /// The object belongs to a workload of the same name that is gone: the write replaces it.
    Foreign { resource_version: String },
    Present {
        resource_version: String,
        /// Keys of the entries, in order.
        keys: Vec<String>,
    },
}

/// What the lease has to be when it is written: anything else is a conflict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim<'a> {
    /// There is none yet.
    New,
    /// Held by nobody.
    Free,
    /// At this version; it had another holder, or none.
    Taken(&'a str),
    /// At this version, and ours.
    Renewed(&'a str),
}

/// One record of a list; what cannot be read is an error in its place.
pub type Listed = (Subject, Result<Stored, StoreError>);

/// The workload whose record it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subject {
    pub workload: WorkloadRef,
    pub uid: String,
}

impl Subject {
    pub fn of(workload: &WorkloadView) -> Self {
        Self { workload: workload.reference.clone(), uid: workload.uid.clone() }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// Somebody else wrote in between.
    #[error("{what} was changed by somebody else")]
    Conflict { what: String },
    /// A right is missing.
    #[error("{operation}: {reason}")]
    Forbidden { operation: String, reason: String },
    /// A webhook, a policy or a quota does not let our objects in: trying again does not help.
    #[error("{operation}: {reason}")]
    Denied { operation: String, reason: String },
    /// A webhook that has to be asked does not answer: nothing was written, and it may pass.
    #[error("{operation}: {reason}")]
    WebhookSilent { operation: String, reason: String },
    /// The namespace is being deleted, and lets nothing new in.
    #[error("{operation}: {reason}")]
    NamespaceEnds { operation: String, reason: String },
    /// Nothing is known; trying again is right.
    #[error("{operation}: {reason}")]
    Unknown { operation: String, reason: String },
    /// Trying again does not help.
    #[error("{what} cannot be read: {reason}")]
    Unreadable { what: String, reason: String },
    #[error("{operation}, because it is too large: {reason}")]
    TooLarge { operation: String, reason: String },
}

/// What the engine needs of durable state.
pub trait Store {
    fn read(&self, subject: &Subject) -> impl Future<Output = Result<Stored, StoreError>> + Send;

    /// The record, unless it is still at `known`: a record of thousands of pods is not unpacked to learn that nobody wrote.
    fn read_changed(
        &self,
        subject: &Subject,
        known: &Version,
    ) -> impl Future<Output = Result<Option<Stored>, StoreError>> + Send
    where
        Self: Sync,
    {
        async move {
            let stored = self.read(subject).await?;
            Ok((stored.version != *known).then_some(stored))
        }
    }

    /// Adds one write to the record if it is still at `version`. With `fold`, every earlier entry is replaced by it, in the
    /// same write.
    fn append(
        &self,
        subject: &Subject,
        version: &Version,
        append: &Append,
        fold: Option<&Folded>,
    ) -> impl Future<Output = Result<Version, StoreError>> + Send;

    fn read_lease(&self, subject: &Subject) -> impl Future<Output = Result<Option<LeaseView>, StoreError>> + Send;

    /// Whether the storage answers: asked with the lease, because it is small and every operator may read it.
    fn sign_of_life(&self, subject: &Subject) -> impl Future<Output = Result<(), StoreError>> + Send {
        let lease = self.read_lease(subject);
        async { lease.await.map(drop) }
    }

    /// Takes or renews the lease. Returns the new version.
    fn hold_lease(
        &self,
        subject: &Subject,
        claim: Claim<'_>,
        holder: &str,
    ) -> impl Future<Output = Result<String, StoreError>> + Send;

    /// Gives the lease back if it is still at `seen`.
    fn release_lease(&self, subject: &Subject, seen: &str) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Every record in a namespace (`None`: in all), for `status -A` and `history`; what cannot be read is an error in
    /// its place.
    fn list(&self, namespace: Option<&str>) -> impl Future<Output = Result<Vec<Listed>, StoreError>> + Send;
}
