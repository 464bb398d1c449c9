//! Read-only status of a workload, as one snapshot or as a watch. Takes no lease and writes nothing.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::StreamExt;
use jiff::Timestamp;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::pod_cache::PodCache;
use super::{EngineError, next_step};
use crate::clock::Clock;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::Record;
use crate::core::record::lease::{LeaseHolder, LeaseView};
use crate::core::rollout::observation::{Observation, ObservedWorkload};
use crate::core::status::{Status, status};
use crate::store::{RecordOwner, Store, StoreError, StoredRecord, Version};

/// How often the record and the lease are read.
const RECORD_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the workload is read again.
const WORKLOAD_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Pod changes within this interval are batched into one snapshot.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);

/// The clients for reading status.
pub(crate) struct StatusReader<'a, S> {
    pub cluster: &'a KubeCluster,
    pub store: &'a S,
    pub clock: &'a dyn Clock,
    /// The API server's minor version.
    pub server_minor: u32,
}

/// The record and the lease, read together.
#[derive(Clone)]
struct RecordAndLease {
    record: Arc<Record>,
    version: Version,
    holder: LeaseHolder,
}

/// The watch callback: the snapshot, its time, and the workload if it still exists.
pub(crate) type StatusCallback<'a> =
    &'a mut (dyn FnMut(&Status, Timestamp, Option<&WorkloadView>) -> ControlFlow<()> + Send);

impl<S: Store + Sync> StatusReader<'_, S> {
    /// The status of an existing workload.
    pub(crate) async fn get(&self, workload: &WorkloadView) -> Result<Status, EngineError> {
        let mut status = self.read(workload).await?;
        Box::pin(self.diagnose(&mut status, workload)).await;
        Ok(status)
    }

    /// [`Self::diagnose`] must follow.
    pub(crate) async fn read(&self, workload: &WorkloadView) -> Result<Status, EngineError> {
        let owner = RecordOwner::of(workload);
        let (stored, pods, usage, reports) = tokio::join!(
            self.read_record_and_lease(&owner, None),
            self.cluster.pods(workload),
            Box::pin(self.cluster.usage(workload, super::hazards::READ_TIMEOUT)),
            Box::pin(self.cluster.reports(&workload.reference.namespace))
        );
        let (stored, mut pods) = (stored?, pods?.pods);
        pods.retain(|pod| workload.owns(pod));
        let named = pods.iter_mut().map(|pod| (workload.reference.namespace.as_str(), pod));
        let no_usage = usage.and_then(|usage| usage.apply_to(named, self.clock.now())).err();

        let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect();
        let observed = ObservedWorkload::Present(Box::new(workload.clone()));
        let mut status = self.build_status(&workload.reference, stored, &pods, &observed, None, &BTreeMap::new());
        status.no_usage = no_usage;
        status.reports = reports.of(&workload.reference);
        Ok(status)
    }

    /// Finds what is wrong, and reads what the next step depends on.
    pub(crate) async fn diagnose(&self, status: &mut Status, workload: &WorkloadView) {
        let mut state = status.state(workload, self.server_minor, self.clock.now());
        let mut facts = next_step::remedy_facts(self.cluster, &mut state).await;
        facts.adoption_refusal = next_step::adoption_refusal(self.cluster, &state, &facts).await;
        let next = state.next_step(&facts);
        let helm_upgrade = next_step::helm_upgrade(self.cluster, &state, &next).await;
        let remedy = state.remedy(&facts);

        status.troubles = state.troubles;
        status.remedy = remedy;
        status.next = next;
        status.helm_upgrade = helm_upgrade;
        status.adoption_refusal = facts.adoption_refusal;
    }

    /// The status of a deleted workload whose record has not been garbage-collected yet.
    pub(crate) async fn get_deleted(&self, reference: &WorkloadRef) -> Result<Option<Status>, EngineError> {
        let records = self.store.list(Some(&reference.namespace)).await?;
        let Some((_, stored)) = records.into_iter().find(|(owner, _)| owner.workload == *reference) else {
            return Ok(None);
        };
        let StoredRecord { record, version } = stored?;
        let stored = RecordAndLease { record: Arc::new(record), version, holder: LeaseHolder::Vacant };
        let observed = ObservedWorkload::Gone("the workload was deleted".to_owned());
        Ok(Some(self.build_status(reference, stored, &BTreeMap::new(), &observed, None, &BTreeMap::new())))
    }

    /// Calls `show` with a new snapshot after every change, until `show` returns `ControlFlow::Break`.
    pub(crate) async fn watch(&self, workload: WorkloadView, show: StatusCallback<'_>) -> Result<(), EngineError> {
        let (reference, owner) = (workload.reference.clone(), RecordOwner::of(&workload));
        let mut changes = self.cluster.watch(&workload, None);
        let mut cache = PodCache::new(workload);
        let mut stored = self.read_record_and_lease(&owner, None).await?;
        // When and why reads of the record began to fail. `cache.outage` tracks the pod watch separately.
        let mut record_outage = None;
        // When each pod was first seen ready at target. The record does not have it, so each snapshot passes it on.
        let mut ready_since = BTreeMap::new();
        let (mut record_due, mut workload_due) =
            (Instant::now() + RECORD_POLL_INTERVAL, Instant::now() + WORKLOAD_POLL_INTERVAL);
        loop {
            tokio::select! {
                biased;
                () = sleep_until(record_due) => {
                    match self.read_record_and_lease(&owner, Some(&stored)).await {
                        Ok(read) => (stored, record_outage) = (read, None),
                        Err(StoreError::Unknown { operation, reason }) => {
                            record_outage = record_outage.or_else(|| Some((self.clock.now(), format!("{operation}: {reason}"))));
                        }
                        Err(error) => return Err(error.into()),
                    }
                    record_due = Instant::now() + RECORD_POLL_INTERVAL;
                }
                Some(change) = changes.next() => {
                    cache.apply(change, self.clock.now());
                    let until = Instant::now() + BATCH_INTERVAL;
                    while let Ok(Some(change)) = timeout_at(until, changes.next()).await {
                        cache.apply(change, self.clock.now());
                    }
                }
            }
            while let Some(Some(change)) = changes.next().now_or_never() {
                cache.apply(change, self.clock.now());
            }
            if let Some(reason) = cache.forbidden.take() {
                return Err(ClusterError::Forbidden {
                    operation: "cannot watch pods".to_owned(),
                    reason: reason.into(),
                }
                .into());
            }
            if Instant::now() >= workload_due || cache.has_new_unowned {
                if let Ok(observed) = self.cluster.workload(&reference).await {
                    cache.update_workload(observed);
                }
                workload_due = Instant::now() + WORKLOAD_POLL_INTERVAL;
            }
            if !cache.listed {
                continue;
            }
            let (pods, observed) = (&cache.pods, &cache.workload);
            let outage = cache.outage.clone().or_else(|| record_outage.clone());
            let status = self.build_status(&reference, stored.clone(), pods, observed, outage, &ready_since);
            ready_since = status.inspection.as_ref().map_or_default(|inspection| inspection.ready_since.clone());
            let workload = cache.known_workload();
            if show(&status, self.clock.now(), workload.as_ref()).is_break() {
                return Ok(());
            }
        }
    }

    async fn read_record_and_lease(
        &self,
        owner: &RecordOwner,
        previous: Option<&RecordAndLease>,
    ) -> Result<RecordAndLease, StoreError> {
        let known_version = previous.map_or(&Version::Absent, |stored| &stored.version);
        let (changed, lease) =
            tokio::join!(self.store.read_changed(owner, known_version), self.store.read_lease(owner));
        let (record, version) = match (changed?, previous) {
            (Some(StoredRecord { record, version }), _) => (Arc::new(record), version),
            (None, Some(stored)) => (Arc::clone(&stored.record), stored.version.clone()),
            (None, None) => (Arc::default(), Version::Absent),
        };
        let holder = lease_holder(lease, self.clock.now());
        Ok(RecordAndLease { record, version, holder })
    }

    fn build_status(
        &self,
        reference: &WorkloadRef,
        stored: RecordAndLease,
        pods: &BTreeMap<PodUid, PodView>,
        workload: &ObservedWorkload,
        outage: Option<(Timestamp, String)>,
        ready_since: &BTreeMap<PodUid, Timestamp>,
    ) -> Status {
        let now = self.clock.now();
        let observation = Observation { outage, ..Observation::new(now, pods, workload) };
        let foreign_record = matches!(stored.version, Version::Foreign { .. });
        let snapshot =
            status(reference.clone(), stored.record, stored.holder, self.server_minor, &observation, ready_since);
        Status { foreign_record, ..snapshot }
    }
}

/// The lease holder. A reader may lack permission to read leases, which does not fail the status.
pub(crate) fn lease_holder(lease: Result<Option<LeaseView>, StoreError>, now: Timestamp) -> LeaseHolder {
    lease.map_or_else(|error| LeaseHolder::Unknown(error.to_string()), |lease| LeaseHolder::of(lease, now))
}
