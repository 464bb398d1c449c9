//! Reads that only improve a suggested command or a message. One that fails or is slow yields nothing.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use tokio::time::timeout;

use super::gitops::installed_release;
use super::resources::pod_config;
use crate::cluster::KubeCluster;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::capacity::{NodeCapacity, NodeDetail, surge};
use crate::core::preflight::runtime::{Heap, config_map_names, configured_heaps, containers_of};
use crate::core::record::startup::trial::{self, TrialLog};
use crate::core::rollout::adopt::chart_keys;

const TIMEOUT: Duration = Duration::from_secs(5);
const LOG_LINES: i64 = 10;
const LOG_BYTES: i64 = 64 << 10;

impl KubeCluster {
    /// The upgrade that gives a plain Helm release these values.
    pub(crate) async fn helm_upgrade(
        &self,
        workload: &WorkloadView,
        values: &ContainerResources,
    ) -> Option<Suggestion> {
        let deployer = workload.deployer.as_deref()?;
        let namespace = deployer.namespace.as_deref().unwrap_or(&workload.reference.namespace);
        let read = Box::pin(installed_release(&self.read, namespace, deployer.name.as_deref().unwrap_or_default()));
        let release = timeout(TIMEOUT, read).await.ok().flatten();

        let mut values = values.clone();
        values.retain(|name, _| workload.template.contains_key(name));
        let keys = release.map_or_default(|release| release.keys(&workload.reference, &values));
        (!values.is_empty()).then(|| chart_keys::upgrade(deployer, &values, &keys))
    }

    /// The heap settings of a pod, by container.
    pub(crate) async fn heaps_of(&self, namespace: &str, pod: &str) -> Option<Vec<(String, Heap)>> {
        let read = async {
            let manifest = pod_config::pod(&self.read, namespace, pod).await.ok()??;
            let names = containers_of(&manifest).flat_map(config_map_names).collect();
            let maps = pod_config::config_maps(&self.read, namespace, names).await;
            Some(configured_heaps(&manifest, &maps))
        };
        timeout(TIMEOUT, Box::pin(read)).await.ok()?
    }

    /// The nodes on which a copy of the pod may run. `None` in a large cluster.
    pub(crate) async fn nodes_for(&self, namespace: &str, pod: &str) -> Option<Vec<NodeCapacity>> {
        let all_nodes = self.capacity.list(&self.read, surge::MAX_NODES).await?;
        let manifest = pod_config::pod(&self.read, namespace, pod).await.ok()??;
        let candidates = all_nodes.iter().filter(|node| surge::is_schedulable(&manifest, node));
        let names = candidates.filter_map(|node| node["metadata"]["name"].as_str().map(Into::into)).collect::<Vec<_>>();

        let count = names.len();
        let nodes = self.capacity.read(&self.read, namespace, names, NodeDetail::Pods).await;
        (nodes.len() == count).then_some(nodes)
    }

    /// The capacity of the nodes that can be read.
    pub(crate) async fn nodes_named(&self, namespace: &str, names: Vec<Arc<str>>) -> Vec<NodeCapacity> {
        let read = self.capacity.read(&self.read, namespace, names, NodeDetail::Pods);
        timeout(TIMEOUT, Box::pin(read)).await.unwrap_or_default()
    }

    /// The end of the log of the trial pod's container that has failed.
    pub(crate) async fn trial_log(&self, request: &trial::Request) -> Option<TrialLog> {
        let container = request.failed_container.clone()?;
        let pod = trial::pod_name(&request.workload, &request.workload_uid);
        let api = Api::<Pod>::namespaced(self.read.clone(), &request.workload.namespace);

        // The container may have been restarted since it failed.
        for previous in [true, false] {
            let params = LogParams {
                container: Some(container.clone()),
                previous,
                tail_lines: Some(LOG_LINES),
                limit_bytes: Some(LOG_BYTES),
                ..LogParams::default()
            };
            if let Ok(text) = timeout(TIMEOUT, api.logs(&pod, &params)).await.ok()?
                && !text.trim().is_empty()
                && !text.starts_with("unable to retrieve container logs")
            {
                return Some(TrialLog { pod, container, text });
            }
        }
        None
    }
}
