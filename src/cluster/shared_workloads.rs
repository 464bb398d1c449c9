//! Informers for the Deployments and ReplicaSets of a namespace, shared by a fleet.

use kube::Client;
use kube::runtime::watcher::Config;

use super::seen_workload::api;
use super::watched::Watched;
use super::workloads::{Set, deployment_view, with_sets};
use crate::core::workload::{WorkloadKind, WorkloadView};

pub(super) struct SharedWorkloads {
    deployments: Watched<WorkloadView>,
    sets: Watched<Set>,
}

impl SharedWorkloads {
    pub(super) fn new(client: &Client, namespace: &str) -> Self {
        let api = |kind| api(client, kind, namespace);
        Self {
            deployments: Watched::of(api(WorkloadKind::Deployment), Config::default(), deployment_view),
            sets: Watched::of(api(WorkloadKind::ReplicaSet), Config::default(), Set::of),
        }
    }

    /// A cached Deployment. `None` if it does not exist or the cache is not synced.
    pub(super) async fn deployment(&self, name: &str) -> Option<WorkloadView> {
        let view = self.deployments.all(|view| view.reference.name == name).await?.pop()?;
        let sets = self.sets.all(|set| set.owner == view.uid).await?;
        Some(with_sets(view, sets))
    }
}
