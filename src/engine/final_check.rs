//! The reads for the final check.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::clock::Clock;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::Record;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::undo::Undo;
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

/// What the workload shows after a run.
pub(super) struct AfterRun {
    pub check: FinalCheck,
    /// Only after a requested rollback.
    pub undo: Option<Undo>,
}

impl From<FinalCheck> for AfterRun {
    fn from(check: FinalCheck) -> Self {
        Self { check, undo: None }
    }
}

/// The final check of a run that has just ended. `was_held` is set if this process found its workload held.
pub(super) async fn after_run(
    cluster: &KubeCluster,
    clock: &dyn Clock,
    owner: &RecordOwner,
    record: &Record,
    was_held: bool,
) -> AfterRun {
    let retry_until = Instant::now() + RETRY_PERIOD;
    let read = async {
        loop {
            match read_live(cluster, owner).await {
                Err(ClusterError::Unknown { .. }) if Instant::now() < retry_until => sleep(RETRY_INTERVAL).await,
                result => break result,
            }
        }
    };
    let (workload, pods) = match timeout(READ_TIMEOUT, read).await {
        Err(_) => return FinalCheck::Unknown { reason: "the API server did not answer".to_owned() }.into(),
        Ok(Err(error)) => return FinalCheck::Unknown { reason: error.to_string() }.into(),
        Ok(Ok(None)) => return FinalCheck::WorkloadGone.into(),
        Ok(Ok(Some(live))) => live,
    };

    let now = clock.now();
    let check = FinalCheck::of(record, &workload, pods.iter(), now);
    let check = if was_held { check.expecting_release(&workload) } else { check };
    AfterRun { check, undo: Undo::after_rollback(record, &workload, &pods, now) }
}
