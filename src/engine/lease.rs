//! The workload lease: acquire, renew and release.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::DualInstant;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::lease::{
    LEASE_DURATION, LeaseLiveness, LeaseView, LeaseWatch, RENEW_DEADLINE, RENEW_INTERVAL, format_holder,
};
use crate::store::{LeaseClaim, RecordOwner, Store, StoreError};

/// The identity of this process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProcessIdentity {
    /// `user@host`.
    pub operator: String,
    /// The lease's `holderIdentity`: `user@host:pid:uuid`.
    pub identity: String,
}

impl ProcessIdentity {
    pub fn new(user: &str, host: &str) -> Self {
        let random = || RandomState::new().build_hasher().finish();
        let operator = format!("{user}@{host}");
        let identity = format!("{operator}:{}:{:016x}{:016x}", std::process::id(), random(), random());
        Self { operator, identity }
    }
}

/// A lease held by this process. To renew it in the background, renew a clone and replace the original with it.
#[derive(Clone, Debug)]
pub(crate) struct HeldLease {
    owner: RecordOwner,
    identity: String,
    /// The lease's resourceVersion.
    version: String,
    /// Shared by all clones, so that a request in the background sees later renewals.
    renewed_at: Arc<Mutex<DualInstant>>,
}

#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// The holder was observed to be alive.
    #[error("{workload} is locked by {}{}", format_holder(holder), since.as_ref().map_or_default(|s| format!(" since {s}")))]
    Held { workload: WorkloadRef, holder: String, since: Option<String> },
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// How long to retry acquiring a free lease while its writes have unknown outcomes.
const ACQUIRE_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for releasing the lease, including retries.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(LEASE_DURATION.as_secs() / 10);

/// The delay between release attempts.
const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The polling interval for a lease held by another process.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The same once its holder has missed a renewal, and has probably died.
const OVERDUE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How often paused work checks whether the lease has been renewed.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What acquisition is waiting for.
pub(crate) enum AcquireWait<'a> {
    /// The current lease, and the time until it is stale.
    Holder(&'a LeaseView, Duration),
    /// The API server is unreachable.
    Server(&'a StoreError),
}

/// Acquires the lease. Waits for a held lease to go stale, and fails as soon as its holder renews it. `on_wait` reports
/// progress. `expected_claim` is the lease's likely state, which saves the first read.
pub(crate) async fn acquire(
    store: &impl Store,
    owner: &RecordOwner,
    process: &ProcessIdentity,
    mut expected_claim: Option<LeaseClaim<'static>>,
    mut on_wait: impl FnMut(AcquireWait<'_>),
) -> Result<HeldLease, LeaseError> {
    let started = DualInstant::now();
    let mut watch = LeaseWatch::default();
    let held = |version: String, renewed_at: DualInstant| HeldLease {
        owner: owner.clone(),
        identity: process.identity.clone(),
        version,
        renewed_at: Arc::new(Mutex::new(renewed_at)),
    };
    loop {
        // Only the first attempt skips the read.
        let expected_claim = expected_claim.take();
        let lease = if expected_claim.is_some() { None } else { store.read_lease(owner).await? };
        let claim = lease.as_ref().map_or(LeaseClaim::New, |lease| LeaseClaim::Acquire(&lease.version));
        match (watch.observe(lease.as_ref(), started.instant.elapsed()), &lease) {
            (LeaseLiveness::Free | LeaseLiveness::Stale, _) => {
                let sent_at = DualInstant::now();
                match store.acquire_lease(owner, expected_claim.unwrap_or(claim), &process.identity).await {
                    Ok(version) => return Ok(held(version, sent_at)),
                    // Another process won, or our own write succeeded and its response was lost. Read again.
                    Err(StoreError::Conflict { .. }) => watch = LeaseWatch::default(),
                    // The write may have succeeded; the next read will show it.
                    Err(error @ StoreError::Unknown { .. }) if started.instant.elapsed() < ACQUIRE_RETRY_TIMEOUT => {
                        on_wait(AcquireWait::Server(&error));
                        watch = LeaseWatch::default();
                        tokio::time::sleep(LEASE_POLL_INTERVAL).await;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            // Our own write succeeded and its response was lost.
            (LeaseLiveness::Watching { .. }, Some(lease)) if lease.holder.as_deref() == Some(&process.identity) => {
                return Ok(held(lease.version.clone(), started));
            }
            (LeaseLiveness::Watching { left }, Some(lease)) => {
                on_wait(AcquireWait::Holder(lease, left));
                let is_overdue = started.instant.elapsed() > RENEW_INTERVAL + LEASE_POLL_INTERVAL;
                let interval = if is_overdue { OVERDUE_POLL_INTERVAL } else { LEASE_POLL_INTERVAL };
                tokio::time::sleep(interval.min(left)).await;
            }
            (LeaseLiveness::Alive, Some(lease)) => {
                return Err(LeaseError::Held {
                    workload: owner.workload.clone(),
                    holder: lease.holder.clone().unwrap_or_default(),
                    since: lease.since(),
                });
            }
            (LeaseLiveness::Watching { .. } | LeaseLiveness::Alive, None) => {}
        }
    }
}

/// The result of a renewal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RenewResult {
    Renewed,
    /// Another process took the lease over, with its identity; `None` if it has released the lease since.
    Lost(Option<String>),
    /// Forbidden or denied, with the server's message. Not retryable.
    Refused(String),
    /// The namespace is terminating.
    NamespaceTerminating,
    /// The outcome is unknown, with the error.
    Unknown(String),
}

impl RenewResult {
    fn failed(error: &StoreError) -> Self {
        match error {
            StoreError::Forbidden { .. } | StoreError::Denied { .. } => Self::Refused(error.to_string()),
            StoreError::NamespaceTerminating { .. } => Self::NamespaceTerminating,
            _ => Self::Unknown(error.to_string()),
        }
    }
}

impl HeldLease {
    fn renewed_at(&self) -> MutexGuard<'_, DualInstant> {
        self.renewed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether new work may start: the last renewal is recent enough to rule out a takeover.
    pub(crate) fn is_valid(&self) -> bool {
        self.renewed_at().elapsed() < RENEW_DEADLINE
    }

    /// Runs `work` for as long as the lease is valid, so that a process that wakes from a suspension sends no further
    /// request. Returns `None` if the lease may have expired.
    pub(crate) async fn while_valid<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        std::future::poll_fn(|context| {
            if self.is_valid() { work.as_mut().poll(context).map(Some) } else { std::task::Poll::Ready(None) }
        })
        .await
    }

    /// Runs `work`, but pauses it while the lease may have expired, so that it cannot overwrite the changes of a process
    /// that has taken over. After `max_pause` without a renewal, it continues anyway.
    pub(crate) async fn pause_while_expired<T>(&self, max_pause: Duration, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            if let Some(output) = self.while_valid(&mut work).await {
                return output;
            }
            let renewal = async {
                while !self.is_valid() {
                    tokio::time::sleep(PAUSE_POLL_INTERVAL).await;
                }
            };
            if tokio::time::timeout(max_pause, renewal).await.is_err() {
                return work.await;
            }
        }
    }

    pub(crate) fn next_renewal(&self) -> Instant {
        self.renewed_at().instant + RENEW_INTERVAL
    }

    /// Renews the lease. Validity counts from before the request, so a slow response does not extend it.
    pub(crate) async fn renew(&mut self, store: &impl Store) -> RenewResult {
        let sent_at = DualInstant::now();
        let version = match store.acquire_lease(&self.owner, LeaseClaim::Renew(&self.version), &self.identity).await {
            Err(StoreError::Conflict { .. }) => self.resolve_conflict(store).await,
            result => result.map_err(|error| RenewResult::failed(&error)),
        };
        match version {
            Ok(version) => {
                self.version = version;
                *self.renewed_at() = sent_at;
                RenewResult::Renewed
            }
            Err(failed) => failed,
        }
    }

    /// Resolves a conflict, caused by a renewal with a lost response or by another holder. Returns the version if the
    /// lease is still ours.
    async fn resolve_conflict(&self, store: &impl Store) -> Result<String, RenewResult> {
        match store.read_lease(&self.owner).await {
            // The lost renewal may be old, so only a new write extends the lease.
            Ok(Some(lease)) if lease.holder.as_deref() == Some(&self.identity) => {
                let renewed = store.acquire_lease(&self.owner, LeaseClaim::Renew(&lease.version), &self.identity).await;
                renewed.map_err(|error| RenewResult::failed(&error))
            }
            Ok(Some(lease)) => Err(RenewResult::Lost(lease.holder)),
            // The lease was deleted with its workload or by hand, so recreate it. A 403 is not final here: it may
            // mean that the namespace and its RBAC are being deleted.
            Ok(None) => match store.acquire_lease(&self.owner, LeaseClaim::New, &self.identity).await {
                Err(error @ StoreError::Forbidden { .. }) => Err(RenewResult::Unknown(error.to_string())),
                result => result.map_err(|error| RenewResult::failed(&error)),
            },
            Err(error) => Err(RenewResult::failed(&error)),
        }
    }

    /// Releases the lease, best effort. If that fails, the lease expires.
    pub(crate) async fn release(self, store: &impl Store) {
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, self.release_with_retry(store)).await;
    }

    /// Retries conflicts, since an abandoned renewal may still change the version, and unknown outcomes, since an
    /// unreleased lease delays the next process.
    async fn release_with_retry(mut self, store: &impl Store) {
        loop {
            match store.release_lease(&self.owner, &self.version).await {
                Err(StoreError::Conflict { .. }) => {}
                Err(StoreError::Unknown { .. } | StoreError::WebhookUnavailable { .. }) => {
                    tokio::time::sleep(RELEASE_RETRY_DELAY).await;
                }
                Ok(()) | Err(_) => return,
            }
            match store.read_lease(&self.owner).await {
                Ok(Some(lease)) if lease.holder.as_deref() == Some(&self.identity) => self.version = lease.version,
                Err(StoreError::Unknown { .. }) => {}
                Ok(_) | Err(_) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::core::model::workload::WorkloadKind;
    use crate::core::record::journal::{Append, CompactedHistory};
    use crate::store::{StoredRecord, Version};

    /// A store with only a lease: its holder and version.
    #[derive(Default)]
    struct FakeLeaseStore(Mutex<(Option<String>, u32)>);

    impl FakeLeaseStore {
        /// Increments the version. Tests pass no precondition to simulate a write that `HeldLease` has not seen.
        fn set_holder(&self, precondition: Option<&str>, holder: Option<&str>) -> Result<String, StoreError> {
            let mut lease = self.0.lock().unwrap();
            if precondition.is_some_and(|version| version != lease.1.to_string()) {
                return Err(StoreError::Conflict { reason: "the lease was modified concurrently".to_owned() });
            }
            *lease = (holder.map(str::to_owned), lease.1 + 1);
            Ok(lease.1.to_string())
        }

        fn holder(&self) -> Option<String> {
            self.0.lock().unwrap().0.clone()
        }
    }

    #[expect(clippy::unused_async_trait_impl, reason = "the fake acts when it is polled, like the real store")]
    impl Store for FakeLeaseStore {
        async fn read(&self, _: &RecordOwner) -> Result<StoredRecord, StoreError> {
            unreachable!("no record is read")
        }

        async fn append(
            &self,
            _: &RecordOwner,
            _: &Version,
            _: &Append,
            _: Option<&CompactedHistory>,
        ) -> Result<Version, StoreError> {
            unreachable!("no record is written")
        }

        async fn read_lease(&self, _: &RecordOwner) -> Result<Option<LeaseView>, StoreError> {
            let (holder, version) = self.0.lock().unwrap().clone();
            Ok(Some(LeaseView {
                holder,
                version: version.to_string(),
                duration: LEASE_DURATION,
                acquired_at: None,
                renewed_at: None,
                idle_time: None,
            }))
        }

        async fn acquire_lease(
            &self,
            _: &RecordOwner,
            claim: LeaseClaim<'_>,
            holder: &str,
        ) -> Result<String, StoreError> {
            let (LeaseClaim::Acquire(version) | LeaseClaim::Renew(version)) = claim else {
                unreachable!("the lease always exists")
            };
            self.set_holder(Some(version), Some(holder))
        }

        async fn release_lease(&self, _: &RecordOwner, version: &str) -> Result<(), StoreError> {
            self.set_holder(Some(version), None).map(drop)
        }

        async fn list(
            &self,
            _: Option<&str>,
        ) -> Result<Vec<(RecordOwner, Result<StoredRecord, StoreError>)>, StoreError> {
            unreachable!("nothing is listed")
        }
    }

    async fn acquired_lease() -> (FakeLeaseStore, HeldLease, ProcessIdentity) {
        let workload =
            WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".to_owned(), name: "web".to_owned() };
        let (store, process) = (FakeLeaseStore::default(), ProcessIdentity::new("ann", "desk"));
        let lease =
            acquire(&store, &RecordOwner { workload, uid: "uid".to_owned() }, &process, None, |_| {}).await.unwrap();
        assert_eq!(store.holder().as_ref(), Some(&process.identity));
        (store, lease, process)
    }

    #[tokio::test]
    async fn release_retries_after_an_abandoned_renewal() {
        let (store, lease, process) = acquired_lease().await;
        store.set_holder(None, Some(&process.identity)).unwrap();
        lease.release(&store).await;
        assert_eq!(store.holder(), None);
    }

    #[tokio::test]
    async fn a_renewal_after_a_lost_response_writes_the_lease() {
        let (store, mut lease, process) = acquired_lease().await;
        store.set_holder(None, Some(&process.identity)).unwrap();
        let unseen_version = store.read_lease(&lease.owner).await.unwrap().unwrap().version;
        assert!(matches!(lease.renew(&store).await, RenewResult::Renewed));
        assert_ne!(lease.version, unseen_version);
    }

    #[tokio::test]
    async fn release_leaves_a_lease_held_by_another_process() {
        let (store, lease, _) = acquired_lease().await;
        store.set_holder(None, Some("bob@laptop:1:2")).unwrap();
        lease.release(&store).await;
        assert_eq!(store.holder().as_deref(), Some("bob@laptop:1:2"));
    }
}
