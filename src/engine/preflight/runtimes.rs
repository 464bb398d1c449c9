//! Preflight reads for heap settings and memory-backed volumes, for containers whose memory limit changes.

use std::collections::BTreeSet;

use futures::stream::{StreamExt as _, TryStreamExt as _, iter};

use super::PreflightRunner;
use crate::cluster::resources::pod_config;
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::plan::Plan;
use crate::core::preflight::runtime::{
    HeapCheck, OversizedVolumes, config_map_names, detect_heaps, oversized_volumes, pod_groups,
};
use crate::core::record::journal::Record;

/// The maximum number of concurrent requests.
const CONCURRENCY: usize = 8;

/// The maximum number of pod groups to read. Pods in a group have the same template, values and changes, so one pod
/// represents them all.
const MAX_GROUPS: usize = 32;

impl PreflightRunner<'_> {
    /// Reads one pod of each group and the `ConfigMap`s that it references. A failed pod read becomes a warning.
    pub(super) async fn runtimes(
        &self,
        workload: &WorkloadView,
        plan: &Plan,
        pods: &[PodView],
        record: &Record,
        warnings: &mut Vec<String>,
    ) -> (Vec<HeapCheck>, BTreeSet<OversizedVolumes>) {
        let (read, namespace) = (&self.connection.read, &workload.reference.namespace);
        let groups = pod_groups(plan, pods);
        if groups.len() > MAX_GROUPS {
            let total = groups.len();
            warnings.push(format!(
                "heap settings and volumes were checked for only {MAX_GROUPS} of {total} distinct pod configurations"
            ));
        }
        let pod_names = groups.iter().take(MAX_GROUPS).map(|group| group.pod.name.clone()).collect::<Vec<_>>();
        let reads = iter(pod_names).map(|name| async move { pod_config::pod(read, namespace, &name).await });
        let manifests = reads.buffered(CONCURRENCY).try_collect::<Vec<_>>().await;
        let manifests = manifests.unwrap_or_else(|error| {
            warnings.push(format!("cannot check heap settings and memory-backed volumes: {error}"));
            Vec::new()
        });
        let samples = groups.iter().zip(&manifests).filter_map(|(group, manifest)| Some((group, manifest.as_ref()?)));
        let samples = samples.collect::<Vec<_>>();
        let containers = samples.iter().flat_map(|(group, manifest)| group.containers(manifest));
        let map_names = containers.flat_map(|(container, _)| config_map_names(container)).collect();
        let maps = pod_config::config_maps(&self.connection.read, namespace, map_names).await;
        let runs = record.summaries(self.clock.now());
        let heaps = samples.iter().flat_map(|(group, manifest)| detect_heaps(group, manifest, &maps, workload, &runs));
        let volumes = samples.iter().flat_map(|(group, manifest)| oversized_volumes(group, manifest));
        (heaps.collect(), volumes.collect())
    }
}
