//! Informers for the Deployments and ReplicaSets of a namespace, shared by a fleet.

use kube::Client;
use kube::runtime::watcher::Config;

use super::reflector::Reflector;
use crate::cluster::resources::workloads::{PAGE_SIZE, ReplicaSetInfo, deployment_view, with_replica_sets};
use crate::cluster::wire::partial_workload::api;
use crate::core::model::workload::{WorkloadKind, WorkloadView};

pub(crate) struct WorkloadInformer {
    deployments: Reflector<WorkloadView>,
    replica_sets: Reflector<ReplicaSetInfo>,
}

impl WorkloadInformer {
    pub(crate) fn new(client: &Client, namespace: &str) -> Self {
        let api = |kind| api(client, kind, namespace);
        let config = || Config::default().page_size(PAGE_SIZE);
        Self {
            deployments: Reflector::of(api(WorkloadKind::Deployment), config(), deployment_view),
            replica_sets: Reflector::of(api(WorkloadKind::ReplicaSet), config(), ReplicaSetInfo::of),
        }
    }

    /// A cached Deployment. `None` if it does not exist or the cache is not synced.
    pub(crate) async fn deployment(&self, name: &str) -> Option<WorkloadView> {
        let view = self.deployments.list(|view| view.reference.name == name).await?.pop()?;
        let replica_sets = self.replica_sets.list(|set| set.owner_uid == view.uid).await?;
        Some(with_replica_sets(view, replica_sets))
    }
}
