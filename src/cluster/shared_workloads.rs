//! Informers for the Deployments and ReplicaSets of a namespace, shared by a fleet.

use kube::Client;
use kube::runtime::watcher::Config;

use super::seen_workload::api;
use super::watched::Reflector;
use super::workloads::{ReplicaSetInfo, deployment_view, with_replica_sets};
use crate::core::workload::{WorkloadKind, WorkloadView};

pub(super) struct WorkloadInformer {
    deployments: Reflector<WorkloadView>,
    sets: Reflector<ReplicaSetInfo>,
}

impl WorkloadInformer {
    pub(super) fn new(client: &Client, namespace: &str) -> Self {
        let api = |kind| api(client, kind, namespace);
        Self {
            deployments: Reflector::of(api(WorkloadKind::Deployment), Config::default(), deployment_view),
            sets: Reflector::of(api(WorkloadKind::ReplicaSet), Config::default(), ReplicaSetInfo::of),
        }
    }

    /// A cached Deployment. `None` if it does not exist or the cache is not synced.
    pub(super) async fn deployment(&self, name: &str) -> Option<WorkloadView> {
        let view = self.deployments.list(|view| view.reference.name == name).await?.pop()?;
        let sets = self.sets.list(|set| set.owner == view.uid).await?;
        Some(with_replica_sets(view, sets))
    }
}
