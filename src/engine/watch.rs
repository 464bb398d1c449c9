//! Read-only status of a workload, as one snapshot or as a watch. Takes no lease and writes nothing.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::StreamExt;
use jiff::Timestamp;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::EngineError;
use super::sighting::Sighting;
use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError};
use crate::core::journal::Record;
use crate::core::lock::LeaseView;
use crate::core::pod::{PodUid, PodView};
use crate::core::rollout::observation::{Observation, WorkloadSighting};
use crate::core::status::{Operator, Status, status};
use crate::core::workload::{WorkloadRef, WorkloadView};
use crate::store::{Store, StoreError, Stored, Subject, Version};

/// How often the record and the lease are read.
const RECORD_EVERY: Duration = Duration::from_secs(2);

/// How often the workload is read again.
const WORKLOAD_EVERY: Duration = Duration::from_secs(10);

/// Pod changes within this interval are batched into one snapshot.
const GATHER: Duration = Duration::from_millis(200);

/// The clients for reading status.
pub struct Reader<'a, C, S> {
    pub cluster: &'a C,
    pub store: &'a S,
    pub clock: &'a dyn Clock,
    /// The API server's minor version.
    pub server_minor: u32,
}

/// The record and the lease, read together.
#[derive(Clone)]
struct Kept {
    record: Arc<Record>,
    version: Version,
    operator: Operator,
}

/// The watch callback: the snapshot, its time, and the workload if it still exists.
pub type Show<'a> = &'a mut (dyn FnMut(&Status, Timestamp, Option<&WorkloadView>) -> ControlFlow<()> + Send);

impl<C: Cluster + Sync, S: Store + Sync> Reader<'_, C, S> {
    /// The status of an existing workload.
    pub async fn glance(&self, workload: &WorkloadView) -> Result<Status, EngineError> {
        let subject = Subject::of(workload);
        let (kept, pods) = tokio::join!(self.kept(&subject, None), self.cluster.pods(workload));
        let (kept, pods) = (kept?, pods?.pods);
        let pods = pods.into_iter().filter(|pod| workload.owns(pod)).map(|pod| (pod.uid.clone(), pod)).collect();
        let observed = WorkloadSighting::Present(Box::new(workload.clone()));
        Ok(self.picture(&workload.reference, kept, &pods, &observed, None, &BTreeMap::new()))
    }

    /// The status of a deleted workload whose record has not been garbage-collected yet.
    pub async fn left_behind(&self, reference: &WorkloadRef) -> Result<Option<Status>, EngineError> {
        let records = self.store.list(Some(&reference.namespace)).await?;
        let Some((_, stored)) = records.into_iter().find(|(subject, _)| subject.workload == *reference) else {
            return Ok(None);
        };
        let Stored { record, version } = stored?;
        let kept = Kept { record: Arc::new(record), version, operator: Operator::Nobody };
        let observed = WorkloadSighting::Gone("the workload was deleted".to_owned());
        Ok(Some(self.picture(reference, kept, &BTreeMap::new(), &observed, None, &BTreeMap::new())))
    }

    /// Calls `show` with a new snapshot after every change, until it breaks.
    pub async fn watch(&self, workload: WorkloadView, show: Show<'_>) -> Result<(), EngineError> {
        let (reference, subject) = (workload.reference.clone(), Subject::of(&workload));
        let mut changes = self.cluster.watch(&workload, None);
        let mut cache = Sighting::new(workload);
        let mut kept = self.kept(&subject, None).await?;
        // An outage of record reads. The pod watch tracks its own.
        let mut record_outage = None;
        let mut ready_since = BTreeMap::new();
        let (mut record_due, mut workload_due) = (Instant::now() + RECORD_EVERY, Instant::now() + WORKLOAD_EVERY);
        loop {
            tokio::select! {
                biased;
                () = sleep_until(record_due) => {
                    match self.kept(&subject, Some(&kept)).await {
                        Ok(read) => (kept, record_outage) = (read, None),
                        Err(StoreError::Unknown { operation, reason }) => {
                            record_outage = record_outage.or_else(|| Some((self.clock.now(), format!("{operation}: {reason}"))));
                        }
                        Err(error) => return Err(error.into()),
                    }
                    record_due = Instant::now() + RECORD_EVERY;
                }
                Some(change) = changes.next() => {
                    cache.note(change, self.clock.now());
                    let until = Instant::now() + GATHER;
                    while let Ok(Some(change)) = timeout_at(until, changes.next()).await {
                        cache.note(change, self.clock.now());
                    }
                }
            }
            while let Some(Some(change)) = changes.next().now_or_never() {
                cache.note(change, self.clock.now());
            }
            if let Some(reason) = cache.refused.take() {
                return Err(ClusterError::Forbidden { operation: "cannot watch pods".to_owned(), reason }.into());
            }
            if Instant::now() >= workload_due || cache.new_stranger {
                if let Ok(seen) = self.cluster.workload(&reference).await {
                    cache.see_workload(seen);
                }
                workload_due = Instant::now() + WORKLOAD_EVERY;
            }
            if !cache.listed {
                continue;
            }
            let (pods, seen, blind) =
                (&cache.pods, &cache.workload, cache.blind.clone().or_else(|| record_outage.clone()));
            let picture = self.picture(&reference, kept.clone(), pods, seen, blind, &ready_since);
            ready_since = picture.survey.as_ref().map(|survey| survey.ready_since.clone()).unwrap_or_default();
            let workload = cache.known_workload();
            if show(&picture, self.clock.now(), workload.as_ref()).is_break() {
                return Ok(());
            }
        }
    }

    async fn kept(&self, subject: &Subject, before: Option<&Kept>) -> Result<Kept, StoreError> {
        let known = before.map_or(&Version::Absent, |kept| &kept.version);
        let (changed, lease) = tokio::join!(self.store.read_changed(subject, known), self.store.read_lease(subject));
        let (record, version) = match (changed?, before) {
            (Some(Stored { record, version }), _) => (Arc::new(record), version),
            (None, Some(kept)) => (Arc::clone(&kept.record), kept.version.clone()),
            (None, None) => (Arc::default(), Version::Absent),
        };
        let operator = at_work(lease, self.clock.now());
        Ok(Kept { record, version, operator })
    }

    fn picture(
        &self,
        reference: &WorkloadRef,
        kept: Kept,
        pods: &BTreeMap<PodUid, PodView>,
        workload: &WorkloadSighting,
        blind: Option<(Timestamp, String)>,
        ready_since: &BTreeMap<PodUid, Timestamp>,
    ) -> Status {
        let now = self.clock.now();
        let observation = Observation { blind, ..Observation::new(now, pods, workload) };
        let foreign_record = matches!(kept.version, Version::Foreign { .. });
        let made = status(reference.clone(), kept.record, kept.operator, self.server_minor, &observation, ready_since);
        Status { foreign_record, ..made }
    }
}

/// The lease holder. A reader may lack permission to read leases, which does not fail the status.
pub fn at_work(lease: Result<Option<LeaseView>, StoreError>, now: Timestamp) -> Operator {
    lease.map_or_else(|error| Operator::Unknown(error.to_string()), |lease| Operator::of(lease, now))
}
