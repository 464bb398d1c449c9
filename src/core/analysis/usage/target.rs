//! A workload whose usage history is to be read.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::UsageQuery;
use crate::core::analysis::pod_names::PodNames;
use crate::core::model::pod::{ContainerState, PodPhase, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::WorkloadRef;

#[derive(Clone, Debug)]
pub struct UsageTarget {
    pub(crate) namespace: String,
    pub(crate) names: PodNames,
    /// The running pods with their start times, oldest first. The history must have one of them.
    pub(crate) running: Vec<(Option<Timestamp>, Box<str>)>,
    /// The first queries. Their results may call for more.
    pub queries: Vec<UsageQuery>,
    /// The queries that are of no use without memory data.
    pub(crate) queries_if_measured: Vec<UsageQuery>,
    /// By container, the working set above which page cache must be told apart from other memory.
    pub(crate) cache_thresholds: BTreeMap<String, MemoryThreshold>,
    /// The values whose symptoms the follow-up check looks for.
    pub(crate) lowered: BTreeSet<ResourceKey>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryThreshold {
    pub steady: u64,
    pub peak: u64,
}

impl UsageTarget {
    pub(crate) fn new(namespace: &str, names: PodNames, queries: Vec<UsageQuery>) -> Self {
        Self {
            namespace: namespace.to_owned(),
            names,
            running: Vec::new(),
            queries,
            queries_if_measured: Vec::new(),
            cache_thresholds: BTreeMap::new(),
            lowered: BTreeSet::new(),
        }
    }

    /// With the queries that `WorkloadUsage::history` needs.
    pub fn for_history(workload: &WorkloadRef) -> Self {
        let queries = vec![UsageQuery::Memory, UsageQuery::CpuSamples, UsageQuery::Restarts, UsageQuery::OomReason];
        Self::new(&workload.namespace, PodNames::of(workload), queries)
    }

    /// Adds what the risks of these values need, so that a plan finds the same ones as `recommend`.
    pub(crate) fn add_risk_queries(&mut self, values: &ContainerResources) {
        self.queries_if_measured.extend([
            UsageQuery::MemoryByPod,
            UsageQuery::MemoryPercentile,
            UsageQuery::CpuPercentile,
            UsageQuery::CpuCounter,
            UsageQuery::CpuIntervalPeaks,
        ]);
        for request in values.settings().filter(|setting| setting.slot.key == ResourceKey::RequestsMemory) {
            self.cache_thresholds
                .insert(request.slot.container, MemoryThreshold { steady: request.amount, peak: u64::MAX });
        }
    }

    /// Sets the workload's pods, of which the running ones count.
    #[must_use]
    pub(crate) fn with_pods<'a>(mut self, pods: impl IntoIterator<Item = &'a PodView>) -> Self {
        let running = pods.into_iter().filter(|pod| pod.phase == PodPhase::Running);
        self.running = running.map(|pod| (started_at(pod), pod.name.clone())).collect();
        self.running.sort_unstable();
        self
    }
}

/// A pod that was Pending for long has no metrics from that time.
fn started_at(pod: &PodView) -> Option<Timestamp> {
    let starts = pod.containers.values().filter_map(|view| match view.state {
        _ if view.restart_count > 0 => pod.created_at,
        ContainerState::Running { since, .. } => since,
        ContainerState::Waiting { .. } | ContainerState::Terminated(_) | ContainerState::Unknown => None,
    });
    starts.min().or(pod.created_at)
}
