//! Reads what decides how the pods of one namespace move under `--surge`.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cluster::client::connection::Connection;
use crate::cluster::eviction::LifecycleWriteResult;
use crate::cluster::eviction::surge::{SurgeReader, creation_failure};
use crate::cluster::{ClusterError, KubeLifecycle, WriteMode};
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::creation::CreationFailure;
use crate::core::eviction::surge::detachment::{DeploymentId, Detachment};
use crate::core::eviction::surge::route::{Route, SurgeFacts, SurgePolicy};
use crate::core::eviction::write::Write;
use crate::engine::EngineError;
use crate::store::Store as _;
use crate::store::{KubeStore, RecordOwner};

/// Moves that start together share the lists of the namespace.
const MAX_LIST_AGE: Duration = Duration::from_secs(2);

pub(crate) struct Router {
    pub(crate) connection: Connection,
    pub(crate) store: KubeStore,
    pub(crate) namespace: String,
    pub(crate) policy: SurgePolicy,
    pub(crate) emptied_nodes: Vec<String>,
    pub(crate) lists: Mutex<Option<Lists>>,
}

pub(crate) struct Lists {
    reader: Arc<SurgeReader>,
    read_at: Instant,
}

impl Router {
    pub(crate) async fn reader(&self) -> Result<Arc<SurgeReader>, ClusterError> {
        let asked_at = Instant::now();
        let mut lists = self.lists.lock().await;
        if let Some(fresh) = lists.as_ref().filter(|lists| asked_at < lists.read_at + MAX_LIST_AGE) {
            return Ok(Arc::clone(&fresh.reader));
        }

        let reader = Arc::new(SurgeReader::new(&self.connection.read, &self.namespace).await?);
        *lists = Some(Lists { reader: Arc::clone(&reader), read_at: Instant::now() });
        Ok(reader)
    }

    /// With `admission`, the write that would detach the pod is sent to it as a dry run.
    pub(crate) async fn route(
        &self,
        reader: &SurgeReader,
        pod: &TargetPod,
        admission: Option<&KubeLifecycle>,
    ) -> Result<Route, EngineError> {
        let Some(workload) = pod.deployment() else {
            return Ok(self.policy.without_surge("no Deployment controls it".to_owned()));
        };
        let Some(deployment) = reader.deployment(workload).await? else {
            return Ok(self.policy.without_surge(format!("{workload} does not exist")));
        };
        let uid = deployment["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let stored = self.store.read(&RecordOwner { workload: workload.clone(), uid: uid.clone() }).await?;

        let id = DeploymentId { name: workload.name.clone(), uid };
        let mut facts = SurgeFacts {
            active_run: stored.record.active().map(|run| run.started.run),
            is_node_emptied: !self.emptied_nodes.is_empty(),
            closed_pins: reader.closed_pins(&deployment["spec"]["template"]["spec"], &self.emptied_nodes).await,
            ..reader.facts(workload, &deployment, pod).await?
        };
        if let Some(lifecycle) = admission {
            facts.rejection = self.rejection(lifecycle, pod, id.clone()).await;
        }
        Ok(facts.route(pod, id, self.policy))
    }

    async fn rejection(&self, lifecycle: &KubeLifecycle, pod: &TargetPod, deployment: DeploymentId) -> Option<String> {
        let write = Detachment::of(pod, deployment, None, 1, Timestamp::UNIX_EPOCH)?.detach(pod);
        let Write::PatchPod { name, mut metadata } = write else { return None };
        // A conflict would hide the answer.
        metadata.as_object_mut()?.remove("resourceVersion");

        let answer = lifecycle.patch_pod(&self.namespace, &name, &metadata, WriteMode::DryRun).await;
        if let LifecycleWriteResult::Refused { message, .. } = answer { Some(message) } else { None }
    }

    pub(super) async fn creation_failure(&self, replica_set: &str) -> Option<CreationFailure> {
        creation_failure(&self.connection.read, &self.namespace, replica_set).await
    }
}
