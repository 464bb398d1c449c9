//! Preflight reads for heap settings and memory-backed volumes, for containers whose memory limit changes.

use std::collections::{BTreeMap, BTreeSet};

use super::PreflightRunner;
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::plan::Plan;
use crate::core::preflight::runtime::{HeapCheck, OversizedVolumes, certain_heap, oversized_volumes, pod_groups};
use crate::core::record::journal::Record;
use crate::engine::hazards::heaps::{MAX_GROUPS, Samples};

pub(super) struct Runtimes {
    pub heap_checks: Vec<HeapCheck>,
    /// What a run records of them.
    pub certain_heaps: BTreeMap<String, u64>,
    pub oversized_volumes: BTreeSet<OversizedVolumes>,
}

impl PreflightRunner<'_> {
    /// Reads one pod of each group and the `ConfigMap`s that it references. A failed pod read becomes a warning.
    pub(super) async fn runtimes(
        &self,
        workload: &WorkloadView,
        plan: &Plan,
        pods: &[PodView],
        record: &Record,
        warnings: &mut Vec<String>,
    ) -> Runtimes {
        let groups = pod_groups(plan, pods);
        if groups.len() > MAX_GROUPS {
            let total = groups.len();
            warnings.push(format!(
                "heap settings and volumes were checked for only {MAX_GROUPS} of {total} distinct pod configurations"
            ));
        }

        let samples = Samples::read(self.cluster, &workload.reference.namespace, groups).await;
        let samples = samples.unwrap_or_else(|error| {
            warnings.push(format!("cannot check heap settings and memory-backed volumes: {error}"));
            Samples::default()
        });

        let heap_checks = samples.heaps(workload, &record.summaries(self.clock.now()));
        let containers = samples.pods.iter().flat_map(|pod| pod.group.containers(&pod.manifest));
        let names = containers.filter_map(|(container, _)| container["name"].as_str());
        let mut certain_heaps = BTreeMap::new();
        certain_heaps.extend(names.filter_map(|name| Some((name.to_owned(), certain_heap(&heap_checks, name)?))));

        let volumes = samples.pods.iter().flat_map(|pod| oversized_volumes(&pod.group, &pod.manifest));
        Runtimes { heap_checks, certain_heaps, oversized_volumes: volumes.collect() }
    }
}
