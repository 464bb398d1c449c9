//! Tracking of the pods that the scheduler preempts for a run's resizes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use crate::cluster::Cluster;
use crate::core::model::pod::PodUid;
use crate::core::rollout::Rollout;

/// Timeout for the last read of preempted pods, when the run ends.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct PreemptionTracker {
    /// Pods that were preempted before this process resized anything, and so do not count. `None` if that read failed:
    /// the first `update` then takes its place.
    ignored: Option<BTreeSet<PodUid>>,
    /// Preemption events before this time belong to other runs.
    pub since: Timestamp,
    /// The pods that the run has resized.
    pub resized: Vec<PodUid>,
    /// The `namespace/name` of each preempted pod that counts.
    preempted: BTreeMap<PodUid, String>,
}

impl PreemptionTracker {
    /// Starts tracking. If preemption is allowed, every preemption since the start of the run counts, even from before
    /// a resume. If it is forbidden, only those after this call count.
    pub(crate) async fn begin(cluster: &impl Cluster, rollout: &Rollout, workload_pods: &[PodUid]) -> Self {
        let resized = rollout.run.pods.keys().cloned().collect();
        // Round down, because event timestamps may have a resolution of one second.
        let started = Timestamp::from_second(rollout.run.at.as_second()).unwrap_or(rollout.run.at);
        let (since, ignored) = if rollout.forbids_preemption() {
            let earlier = cluster.preempted(&rollout.workload.namespace, workload_pods, Timestamp::MIN).await;
            (Timestamp::MIN, earlier.ok().map(|pods| pods.into_keys().collect()))
        } else {
            (started, Some(BTreeSet::new()))
        };
        Self { ignored, since, resized, preempted: BTreeMap::new() }
    }

    pub(crate) fn update(&mut self, preempted: BTreeMap<PodUid, String>) {
        let ignored = self.ignored.get_or_insert_with(|| preempted.keys().cloned().collect());
        self.preempted.extend(preempted.into_iter().filter(|(uid, _)| !ignored.contains(uid)));
    }

    /// The preempted pods, as `namespace/name`.
    pub(crate) fn pods(&self) -> Vec<String> {
        let mut pods = self.preempted.values().cloned().collect::<Vec<_>>();
        pods.sort();
        pods
    }

    /// Reads the preempted pods a last time, best effort, and returns them.
    pub(crate) async fn final_read(&mut self, cluster: &impl Cluster, namespace: &str) -> Vec<String> {
        let lookup = cluster.preempted(namespace, &self.resized, self.since);
        if !self.resized.is_empty()
            && let Ok(Ok(preempted)) = tokio::time::timeout(FINAL_READ_TIMEOUT, lookup).await
        {
            self.update(preempted);
        }
        self.pods()
    }
}
