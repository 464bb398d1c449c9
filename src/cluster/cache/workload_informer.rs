//! Informers for the Deployments and ReplicaSets of a namespace, shared by a fleet.

use kube::Client;
use kube::runtime::watcher::Config;

use super::reflector::Reflector;
use crate::cluster::resources::workloads::{PAGE_SIZE, ReplicaSetInfo, deployment_view, with_replica_sets};
use crate::cluster::wire::partial_workload::{PartialWorkload, api};
use crate::core::model::workload::{WorkloadKind, WorkloadView};

pub(crate) struct WorkloadInformer {
    deployments: Reflector<Deployment>,
    replica_sets: Reflector<ReplicaSetInfo>,
}

#[derive(Clone)]
struct Deployment {
    view: WorkloadView,
    generation: Option<i64>,
}

impl Deployment {
    fn of(object: &PartialWorkload) -> Option<Self> {
        Some(Self { view: deployment_view(object)?, generation: object.metadata.generation })
    }
}

impl WorkloadInformer {
    pub(crate) fn new(client: &Client, namespace: &str) -> Self {
        let api = |kind| api(client, kind, namespace);
        let config = || Config::default().page_size(PAGE_SIZE);
        Self {
            deployments: Reflector::of(api(WorkloadKind::Deployment), config(), Deployment::of),
            replica_sets: Reflector::of(api(WorkloadKind::ReplicaSet), config(), ReplicaSetInfo::of),
        }
    }

    /// That of the Deployment with this UID. `None` if it does not exist or the cache is not synced.
    pub(crate) fn generation(&self, uid: &str) -> Option<i64> {
        self.deployments.if_synced(|by_uid| by_uid.get(uid)?.generation)?
    }

    /// A cached Deployment. `None` if it does not exist or the cache is not synced.
    pub(crate) async fn deployment(&self, name: &str) -> Option<WorkloadView> {
        let view = self.deployments.list(|one| one.view.reference.name == name).await?.pop()?.view;
        let replica_sets = self.replica_sets.list(|set| set.owner_uid == view.uid).await?;
        Some(with_replica_sets(view, replica_sets))
    }
}
