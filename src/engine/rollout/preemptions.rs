//! Tracking of the pods that the scheduler preempts for a run's resizes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use crate::cluster::KubeCluster;
use crate::core::model::pod::PodUid;
use crate::core::rollout::machine::Rollout;

/// Timeout for a read of preempted pods that blocks the reconcile loop.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct PreemptionTracker {
    /// Pods that were preempted before this process resized anything, and so do not count.
    ignored: BTreeSet<PodUid>,
    /// Preemption events before this time belong to other runs.
    pub since: Timestamp,
    /// The pods that the run has resized.
    pub resized: Vec<PodUid>,
    /// The `namespace/name` of each preempted pod that counts.
    preempted: BTreeMap<PodUid, String>,
}

impl PreemptionTracker {
    /// Starts tracking. If preemption is allowed, every preemption since the start of the run counts, even from before
    /// a resume. If it is forbidden, only those after this call count, unless the earlier ones cannot be read: a
    /// later read could not tell them from the preemptions that this process causes.
    pub(crate) async fn begin(cluster: &KubeCluster, rollout: &Rollout, workload_pods: &[PodUid]) -> Self {
        let earlier = if rollout.forbids_preemption() {
            cluster.preempted(&rollout.workload.namespace, workload_pods, Timestamp::MIN).await.ok()
        } else {
            None
        };
        Self::new(rollout.run.pods.keys().cloned().collect(), rollout.run.at, earlier)
    }

    /// `earlier` holds the preempted pods to ignore. Without it, every preemption since `run_start` counts.
    fn new(resized: Vec<PodUid>, run_start: Timestamp, earlier: Option<BTreeMap<PodUid, String>>) -> Self {
        // Round down, because event timestamps may have a resolution of one second.
        let run_start = Timestamp::from_second(run_start.as_second()).unwrap_or(run_start);
        let (since, ignored) =
            earlier.map_or((run_start, BTreeSet::new()), |pods| (Timestamp::MIN, pods.into_keys().collect()));
        Self { ignored, since, resized, preempted: BTreeMap::new() }
    }

    pub(crate) fn update(&mut self, preempted: BTreeMap<PodUid, String>) {
        self.preempted.extend(preempted.into_iter().filter(|(uid, _)| !self.ignored.contains(uid)));
    }

    /// The preempted pods, as `namespace/name`.
    pub(crate) fn pods(&self) -> Vec<String> {
        let mut pods = self.preempted.values().cloned().collect::<Vec<_>>();
        pods.sort();
        pods
    }

    /// Reads the preempted pods now, best effort, and returns them.
    pub(crate) async fn refresh(&mut self, cluster: &KubeCluster, namespace: &str) -> Vec<String> {
        let lookup = cluster.preempted(namespace, &self.resized, self.since);
        if !self.resized.is_empty()
            && let Ok(Ok(preempted)) = tokio::time::timeout(REFRESH_TIMEOUT, lookup).await
        {
            self.update(preempted);
        }
        self.pods()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn victims(names: &[&str]) -> BTreeMap<PodUid, String> {
        names.iter().copied().map(|name| (PodUid::new(name), format!("shop/{name}"))).collect()
    }

    #[test]
    fn earlier_preemptions_are_ignored() {
        let mut tracker = PreemptionTracker::new(Vec::new(), Timestamp::UNIX_EPOCH, Some(victims(&["old"])));
        tracker.update(victims(&["old", "new"]));
        assert_eq!(tracker.pods(), ["shop/new"]);
    }

    #[test]
    fn after_a_failed_first_read_every_preemption_of_the_run_counts() {
        let mut tracker = PreemptionTracker::new(Vec::new(), Timestamp::from_millisecond(7500).unwrap(), None);
        assert_eq!(tracker.since, Timestamp::from_second(7).unwrap());
        tracker.update(victims(&["new"]));
        assert_eq!(tracker.pods(), ["shop/new"]);
    }
}
