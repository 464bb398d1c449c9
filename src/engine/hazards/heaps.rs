//! Reads the heap settings of pods and templates, with the ConfigMaps that they refer to.

use std::collections::BTreeSet;

use futures::stream::{StreamExt as _, TryStreamExt as _, iter};
use serde_json::Value;
use tokio::time::timeout;

use super::{NO_ANSWER, READ_TIMEOUT};
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::{PodView, has_older_template};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::Write;
use crate::core::preflight::runtime::{
    ConfigMaps, HeapCheck, PodGroup, config_map_names, containers_of, detect_heaps, heaps_at_next_start, lowered_groups,
};
use crate::core::record::journal::RunSummary;

/// The maximum number of concurrent requests.
const CONCURRENCY: usize = 8;

/// The maximum number of pod groups to read. Pods in a group have the same template, values and changes, so one pod
/// represents them all.
pub(in crate::engine) const MAX_GROUPS: usize = 32;

/// The manifest of one pod of a group.
pub(in crate::engine) struct Sample<'a> {
    pub group: PodGroup<'a>,
    pub manifest: Value,
}

#[derive(Default)]
pub(in crate::engine) struct Samples<'a> {
    pub pods: Vec<Sample<'a>>,
    maps: ConfigMaps,
}

impl<'a> Samples<'a> {
    /// Leaves out a pod that is gone.
    pub(in crate::engine) async fn read(
        cluster: &KubeCluster,
        namespace: &str,
        groups: Vec<PodGroup<'a>>,
    ) -> Result<Self, ClusterError> {
        let names = groups.iter().take(MAX_GROUPS).map(|group| group.pod.name.clone()).collect::<Vec<_>>();
        let reads = iter(names).map(|name| async move { cluster.pod_manifest(namespace, &name).await });
        let manifests = reads.buffered(CONCURRENCY).try_collect::<Vec<_>>().await?;

        let mut pods = Vec::new();
        let mut map_names = BTreeSet::new();
        for (group, manifest) in groups.into_iter().zip(manifests) {
            let Some(manifest) = manifest else { continue };
            map_names.extend(group.containers(&manifest).flat_map(|(container, _)| config_map_names(container)));
            pods.push(Sample { group, manifest });
        }
        Ok(Self { pods, maps: cluster.config_maps(namespace, map_names).await })
    }

    pub(in crate::engine) fn heaps(&self, workload: &WorkloadView, runs: &[RunSummary]) -> Vec<HeapCheck> {
        self.pods.iter().flat_map(|pod| detect_heaps(&pod.group, &pod.manifest, &self.maps, workload, runs)).collect()
    }
}

/// The heaps of the pods whose limit goes down, and those of the template unless such a pod stands for it.
pub(super) async fn read(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    replicas: &[&PodView],
    runs: &[RunSummary],
    write: &Write,
) -> Result<Vec<HeapCheck>, String> {
    let is_in_place = !write.lowered_in_place.is_empty();
    let groups = if is_in_place { lowered_groups(&write.values, replicas) } else { Vec::new() };

    let has_current_pod = groups.iter().any(|group| !has_older_template(group.pod, workload.current_template()));
    let limits = write.lowered_memory_limits();
    let of_template: ContainerResources =
        limits.settings().filter(|limit| !has_current_pod || !write.lowered_in_place.has(limit)).collect();

    let read = async {
        tokio::try_join!(
            Samples::read(cluster, &workload.reference.namespace, groups),
            read_template(cluster, workload, &of_template)
        )
    };
    let reason = match timeout(READ_TIMEOUT, read).await {
        Ok(Ok((samples, of_template))) => return Ok([samples.heaps(workload, runs), of_template].concat()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => NO_ANSWER.to_owned(),
    };
    Err(format!("heap settings are not checked: {reason}"))
}

async fn read_template(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    limits: &ContainerResources,
) -> Result<Vec<HeapCheck>, ClusterError> {
    if limits.is_empty() {
        return Ok(Vec::new());
    }

    let template = cluster.template_manifest(&workload.reference).await?;
    Ok(of_template(cluster, workload, &template, limits).await)
}

pub(super) async fn of_template(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    template: &Value,
    limits: &ContainerResources,
) -> Vec<HeapCheck> {
    let containers =
        containers_of(template).filter(|one| one["name"].as_str().is_some_and(|name| limits.contains_key(name)));
    let names = containers.flat_map(config_map_names).collect();
    let maps = cluster.config_maps(&workload.reference.namespace, names).await;
    heaps_at_next_start(template, &maps, limits)
}
