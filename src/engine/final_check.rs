//! The reads for the final check.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::rollout::final_check::FinalCheck;
use crate::store::RecordOwner;

/// How long the end of a run retries failed reads.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The limit for all attempts together.
const READ_TIMEOUT: Duration = Duration::from_mins(2);

/// The workload and the pods that its selector matches, from the server. `None` if it was deleted, even if another one has its name.
pub(crate) async fn read_live(
    cluster: &KubeCluster,
    owner: &RecordOwner,
) -> Result<Option<(WorkloadView, Vec<PodView>)>, ClusterError> {
    let read = async || Ok(cluster.workload(&owner.workload).await?.filter(|workload| workload.uid == owner.uid));
    let Some(workload) = read().await? else { return Ok(None) };
    let pods = cluster.pods(&workload).await?.pods;
    // A ReplicaSet may have been created between the two reads.
    let workload = if pods.iter().all(|pod| workload.owns(pod)) { Some(workload) } else { read().await? };
    Ok(workload.map(|workload| (workload, pods)))
}

/// Like [`read_live`], but from the namespace's informers if they were started. For a command that changes nothing.
pub(crate) async fn read_cached(
    cluster: &KubeCluster,
    owner: &RecordOwner,
) -> Result<Option<(WorkloadView, Vec<PodView>)>, ClusterError> {
    let Some(workload) = cluster.get_cached(&owner.workload).await?.filter(|workload| workload.uid == owner.uid) else {
        return Ok(None);
    };
    let pods = cluster.cached_pods(&workload).await?;
    Ok(Some((workload, pods)))
}

/// The workload and its pods after a run. `Err` is the final check of one that is gone or cannot be read.
pub(super) async fn read_after_run(
    cluster: &KubeCluster,
    owner: &RecordOwner,
) -> Result<(WorkloadView, Vec<PodView>), FinalCheck> {
    let retry_until = Instant::now() + RETRY_PERIOD;
    let read = async {
        loop {
            match read_live(cluster, owner).await {
                Err(ClusterError::Unknown { .. }) if Instant::now() < retry_until => sleep(RETRY_INTERVAL).await,
                result => break result,
            }
        }
    };

    match timeout(READ_TIMEOUT, read).await {
        Err(_) => Err(FinalCheck::Unknown { reason: "the API server did not answer".to_owned() }),
        Ok(Err(error)) => Err(FinalCheck::Unknown { reason: error.to_string() }),
        Ok(Ok(live)) => live.ok_or(FinalCheck::WorkloadGone),
    }
}
