//! A workload's measured usage: what is left when its points have been reduced.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::levels::Histogram;
use super::peaks::IntervalPeaks;
use super::risks::UsageShape;
use super::target::RunningPod;
use super::timeline::Timelines;
use super::{Extremes, Patterns, Peak, PeakSeries, Period, UsageHistory, UsageSummary, UsageTarget};
use crate::core::analysis::source::coverage::Coverage;
use crate::core::base::name_list::name_list;
use crate::core::model::resources::{ResourceKey, Resources};

const MAX_NAMED_PODS: usize = 3;

#[derive(Clone, PartialEq, Debug)]
pub struct WorkloadUsage {
    pub period: Period,
    pub(crate) coverage: Coverage,
    /// Why data may be missing, such as a server's warning about a partial result.
    pub incomplete: Option<String>,
    /// A doubt about the data that does not rule out its use.
    pub warning: Option<String>,
    /// The data is `incomplete` because some or all of it may be that of another cluster.
    pub(crate) may_be_foreign: bool,
    /// The number of pods that have run for a while, and have no data although others do.
    pub(crate) unmeasured_pods: usize,
    /// A container has a working set now. Only the follow-up check asks for that.
    pub(crate) has_current_series: bool,
    pub(super) containers: BTreeMap<String, Box<ContainerUsage>>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct ContainerUsage {
    pub summary: UsageSummary,
    pub restarts: Option<u64>,
    pub memory_peak: Option<Peak>,
    pub memory_chart: Option<PeakSeries>,
    pub memory_patterns: Patterns,
    /// Of the 5-minute peaks of all pods.
    pub memory_histogram: Histogram,
    /// See [`WorkloadUsage::extent`].
    pub extent: Duration,
    pub cpu_peak: Option<Peak>,
    pub cpu_chart: Option<PeakSeries>,
    pub cpu_patterns: Patterns,
    /// The number of the busiest pod's points by usage in millicores.
    pub cpu_histogram: BTreeMap<u64, u64>,
    /// See [`WorkloadUsage::cpu_covered`].
    pub cpu_covered: Duration,
    pub timelines: Timelines,
    pub extremes: Extremes,
}

impl WorkloadUsage {
    pub const fn new(period: Period) -> Self {
        Self {
            period,
            coverage: Coverage::OtherPods,
            incomplete: None,
            warning: None,
            may_be_foreign: false,
            unmeasured_pods: 0,
            has_current_series: false,
            containers: BTreeMap::new(),
        }
    }

    /// Each eviction with its pod. Their series have no container label.
    pub(crate) fn evictions(&self) -> Vec<(&str, Timestamp)> {
        self.timelines("").distinct_incidents()
    }

    pub(crate) fn container_names(&self) -> impl Iterator<Item = &String> {
        self.containers.keys()
    }

    /// By container.
    pub(crate) fn into_extremes(self) -> BTreeMap<String, Extremes> {
        self.containers.into_iter().map(|(name, usage)| (name, usage.extremes)).collect()
    }

    pub(crate) fn timelines(&self, container: &str) -> &Timelines {
        static NONE: Timelines = Timelines {
            hourly: BTreeMap::new(),
            recent: BTreeMap::new(),
            incidents: BTreeMap::new(),
            restarts: BTreeMap::new(),
        };
        self.containers.get(container).map_or(&NONE, |usage| &usage.timelines)
    }

    /// The usage of containers that kube-state-metrics knows.
    #[cfg(test)]
    pub(crate) fn of_timelines<'a>(period: Period, containers: impl IntoIterator<Item = (&'a str, Timelines)>) -> Self {
        let summary = UsageSummary { oom_kills: Some(0), ..UsageSummary::default() };
        let usage = |(name, timelines): (&str, _)| {
            (name.to_owned(), Box::new(ContainerUsage { summary, timelines, ..ContainerUsage::default() }))
        };
        Self { containers: containers.into_iter().map(usage).collect(), ..Self::new(period) }
    }

    /// There is data, but none from the target's running pods. Pods are matched by name, so a store may answer with the
    /// same workload of another cluster.
    pub(super) fn mark_without_running_pods(&mut self, target: &UsageTarget) {
        let message = "the history has none of the running pods, so it may be that of another cluster";
        if target.running.iter().any(|pod| pod.must_have_data(self.period.end)) {
            self.may_be_foreign = true;
            self.incomplete
                .get_or_insert_with(|| format!("{message}: check the server, tenant and --prometheus-label"));
        } else {
            self.warning = Some(format!("{message}, unless they are too new"));
        }
    }

    /// A node may not be scraped, or a store may be missing without a warning.
    pub(super) fn mark_unmeasured(&mut self, pods: &[&RunningPod]) {
        let names = pods.iter().map(|pod| match &pod.node {
            Some(node) => format!("{} on node {node}", pod.name),
            None => pod.name.to_string(),
        });
        let noun = if pods.len() == 1 { "pod" } else { "pods" };
        let names = name_list(names, MAX_NAMED_PODS);
        self.unmeasured_pods = pods.len();
        self.warning = Some(format!(
            "Prometheus has no recent data of {noun} {names}, so the usage is that of the other pods: check that every node is scraped"
        ));
    }

    pub fn summary(&self, container: &str) -> UsageSummary {
        self.containers.get(container).map_or_default(|usage| usage.summary)
    }

    /// The patterns of a container's CPU and memory usage. The CPU peak of a start has its own note, and is left out.
    pub(crate) fn patterns(&self, container: &str) -> [Patterns; 2] {
        let Some(usage) = self.containers.get(container) else { return Default::default() };
        [usage.cpu_patterns.clone(), usage.memory_patterns.clone()]
    }

    /// The most thousandths of the pods' time in which the 5-minute peak of the working set was above `bytes`. Requires
    /// [`super::Figure::MemoryHistogram`].
    pub(crate) fn memory_above(&self, container: &str, bytes: u64) -> Option<u64> {
        let usage = self.containers.get(container)?;
        if usage.summary.memory_peak? <= bytes {
            return Some(0);
        }
        // A peak after the histogram's last step counts too.
        Some(usage.memory_histogram.permille_above(bytes)?.max(1))
    }

    /// The time from a container's first data to its last, which is what counts for pods that run on a schedule.
    pub(crate) fn extent(&self, container: &str) -> Duration {
        self.containers.get(container).map_or(Duration::ZERO, |usage| usage.extent)
    }

    /// How much of the period has CPU rates. Requires [`super::Figure::Levels`].
    pub fn cpu_covered(&self, container: &str) -> Duration {
        self.containers.get(container).map_or(Duration::ZERO, |usage| usage.cpu_covered)
    }

    /// A container's usage compared with its new values.
    pub fn history(&self, container: &str, target: &Resources) -> UsageHistory {
        let (summary, unmeasured) = (self.summary(container), Box::default());
        let usage = self.containers.get(container).unwrap_or(&unmeasured);
        let samples_at_least = |millicores: u64| {
            let count = usage.cpu_histogram.range(millicores..).map(|(_, count)| count).sum();
            (!usage.cpu_histogram.is_empty()).then_some(count)
        };
        let above = |key| samples_at_least(target.without_zero_limits().get(key)?.saturating_add(1));
        let [cpu_patterns, memory_patterns] = self.patterns(container);
        UsageHistory {
            cpu_shape: UsageShape::of(ResourceKey::RequestsCpu, &summary, &cpu_patterns),
            memory_shape: UsageShape::of(ResourceKey::RequestsMemory, &summary, &memory_patterns),
            percentiles: summary.percentiles,
            container: container.to_owned(),
            span: self.period.span,
            covered: summary.covered,
            incomplete: self.incomplete.clone(),
            warning: self.warning.clone(),
            samples: samples_at_least(0),
            above_request: above(ResourceKey::RequestsCpu),
            above_limit: above(ResourceKey::LimitsCpu),
            cpu_p95: summary.cpu_p95,
            memory_p95: summary.memory_p95.or(summary.memory_steady),
            cpu: usage.cpu_peak.clone(),
            cpu_line: self.or_empty(usage.cpu_chart.as_ref()),
            memory: usage.memory_peak.clone(),
            memory_line: self.or_empty(usage.memory_chart.as_ref()),
            restarts: usage.restarts,
            oom_kills: summary.oom_kills,
            wanted: *target,
        }
    }

    fn or_empty(&self, chart: Option<&PeakSeries>) -> PeakSeries {
        chart.cloned().unwrap_or_else(|| IntervalPeaks::default().chart(&self.period))
    }
}
