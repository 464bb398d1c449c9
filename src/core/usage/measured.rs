//! A workload's measured usage, folded from query results.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::{HEAVY_THROTTLING, PERCENTILE, Peak, PeakSeries, Period, UsageHistory, UsageQuery};
use crate::core::analysis::series::{Point, Series, round_to_u64};
use crate::core::model::duration_text;
use crate::core::model::resources::{ResourceKey, Resources};

const MILLICORES_PER_CORE: f64 = 1e3;

#[derive(Clone, PartialEq, Debug)]
pub struct WorkloadUsage {
    pub period: Period,
    /// Why data may be missing, such as a server's warning about a partial result.
    pub incomplete: Option<String>,
    containers: BTreeMap<String, ContainerUsage>,
}

/// The figures that a recommendation is based on, in millicores and bytes. Unmeasured values are `None`, never zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageSummary {
    /// How much of the period has data.
    #[serde(with = "duration_text")]
    pub covered: Duration,
    pub cpu_p95: Option<u64>,
    pub cpu_peak: Option<u64>,
    /// The 95th percentile of the intervals' peaks.
    pub memory_steady: Option<u64>,
    pub memory_peak: Option<u64>,
    /// The share of CFS periods that were throttled: the 95th percentile over all intervals.
    pub throttled_percent: Option<u64>,
    /// The highest CPU limit at which a pod was heavily throttled.
    pub throttled_limit: Option<u64>,
    /// The number of pods with an OOM kill. `None` if none is known and kube-state-metrics is missing.
    pub oom_kills: Option<u64>,
    /// The highest memory limit at which a pod was OOM-killed.
    pub oom_limit: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default)]
struct ContainerUsage {
    /// The figures that the server computes. `WorkloadUsage::summary` fills in the rest.
    summary: UsageSummary,
    restarts: Option<u64>,
    /// See [`UsageQuery::ChildOomKills`].
    child_oom_kills: Option<u64>,
    /// The number of intervals with CPU data.
    cpu_intervals: Option<u64>,
    memory: IntervalPeaks,
    cpu: IntervalPeaks,
    /// The number of samples by usage in millicores.
    cpu_histogram: BTreeMap<u64, u64>,
}

#[derive(Clone, PartialEq, Debug, Default)]
struct IntervalPeaks {
    /// By interval. Empty if there is no data.
    values: Vec<Option<u64>>,
    /// The overall peak and its interval.
    overall: Option<(Peak, usize)>,
}

impl IntervalPeaks {
    fn add(&mut self, period: &Period, index: usize, value: u64, pod: &str) {
        self.values.resize(period.intervals, None);
        self.values[index] = self.values[index].max(Some(value));
        if self.peak().is_none_or(|peak| value > peak.value) {
            self.overall = Some((Peak { value, pod: pod.into(), at: None }, index));
        }
    }

    fn peak(&self) -> Option<&Peak> {
        self.overall.as_ref().map(|(peak, _)| peak)
    }

    /// The `PERCENTILE`th percentile of the peaks, by the nearest-rank method.
    fn percentile(&self) -> Option<u64> {
        let mut sorted = self.values.iter().flatten().copied().collect::<Vec<_>>();
        sorted.sort_unstable();
        sorted.get((sorted.len() * PERCENTILE).div_ceil(100).checked_sub(1)?).copied()
    }

    /// How much of the period has data. The first interval after a gap may have a single sample, so it does not count.
    fn covered(&self, period: &Period) -> Duration {
        let has_data = |index: usize| self.values[index].is_some();
        let full = (0..self.values.len()).filter(|index| has_data(*index) && has_data(index.saturating_sub(1)));
        period.length(full.count()).min(period.span)
    }

    fn chart(&self, period: &Period) -> PeakSeries {
        let columns = self.values.chunks(period.intervals_per_column);
        let mut highest = columns.map(|column| column.iter().copied().max().flatten()).collect::<Vec<_>>();
        highest.resize(period.intervals / period.intervals_per_column, None);
        PeakSeries { every: period.length(period.intervals_per_column), until: period.end, highest }
    }
}

impl UsageSummary {
    pub(crate) fn is_heavily_throttled(&self) -> bool {
        self.throttled_percent >= Some(HEAVY_THROTTLING)
    }

    pub fn was_oom_killed(&self) -> bool {
        self.oom_kills > Some(0)
    }
}

impl WorkloadUsage {
    pub const fn new(period: Period) -> Self {
        Self { period, incomplete: None, containers: BTreeMap::new() }
    }

    /// Adds one series of a result. If the period was split, counts are summed and other figures keep their maximum.
    /// For a percentile, the highest value of the parts is an upper bound.
    pub(super) fn add(&mut self, query: &UsageQuery, series: &Series, points: &[Point]) {
        let (period, pod) = (&self.period, &*series.labels.pod);
        let is_valid = |point: &Point| point.value.is_finite() && point.value >= 0.0;
        let usage = self.containers.entry(series.labels.container.to_string()).or_default();
        let scaled =
            |scale: f64| is_valid(&series.summary.last).then(|| round_to_u64(series.summary.last.value * scale));
        let keep_highest = |field: &mut Option<u64>, scale: f64| *field = (*field).max(scaled(scale));
        let add_count = |field: &mut Option<u64>| {
            *field = scaled(1.0).map(|count| count.saturating_add(field.unwrap_or(0))).or(*field);
        };
        let points = points.iter().filter(|point| is_valid(point));
        match query {
            UsageQuery::Memory => {
                // A running container always uses memory, so zero means that the exporter is broken.
                for point in points.filter(|point| point.value > 0.0) {
                    // The query is evaluated `alignment` later than the data that it covers.
                    let data_time = point.at.checked_sub(period.alignment()).ok();
                    if let Some(index) = data_time.and_then(|at| period.index_of(at)) {
                        usage.memory.add(period, index, round_to_u64(point.value), pod);
                    }
                }
            }
            UsageQuery::MemoryPeakTime { .. } => {
                let value = round_to_u64(series.summary.max);
                if let Some((peak, _)) = usage.memory.overall.as_mut().filter(|(peak, _)| peak.value == value) {
                    peak.at = Some(series.summary.max_at);
                }
            }
            UsageQuery::CpuSamples => {
                for (index, point) in points.filter_map(|point| Some((period.index_of(point.at)?, point))) {
                    let millicores = round_to_u64(point.value * MILLICORES_PER_CORE);
                    usage.cpu.add(period, index, millicores, pod);
                    *usage.cpu_histogram.entry(millicores).or_default() += 1;
                }
            }
            UsageQuery::CpuPercentile => keep_highest(&mut usage.summary.cpu_p95, MILLICORES_PER_CORE),
            UsageQuery::CpuPeak => keep_highest(&mut usage.summary.cpu_peak, MILLICORES_PER_CORE),
            UsageQuery::Throttling => keep_highest(&mut usage.summary.throttled_percent, 100.0),
            UsageQuery::ThrottledLimit => keep_highest(&mut usage.summary.throttled_limit, MILLICORES_PER_CORE),
            UsageQuery::OomLimit => keep_highest(&mut usage.summary.oom_limit, 1.0),
            UsageQuery::CpuCoverage => add_count(&mut usage.cpu_intervals),
            UsageQuery::ChildOomKills => add_count(&mut usage.child_oom_kills),
            UsageQuery::Restarts => add_count(&mut usage.restarts),
            // A series shows only that OOM kills are measurable; `OomKills` counts them.
            UsageQuery::OomReason => usage.summary.oom_kills = usage.summary.oom_kills.or(Some(0)),
            UsageQuery::OomKills => add_count(&mut usage.summary.oom_kills),
        }
    }

    /// The query for the time of each container's memory peak, with the interval to search.
    pub(super) fn peak_time_queries(&self) -> impl Iterator<Item = (UsageQuery, usize)> {
        self.containers.iter().filter_map(|(container, usage)| {
            let (peak, index) = usage.memory.overall.as_ref()?;
            Some((UsageQuery::MemoryPeakTime { pod: peak.pod.clone(), container: container.clone() }, *index))
        })
    }

    pub fn summary(&self, container: &str) -> UsageSummary {
        let Some(usage) = self.containers.get(container) else { return UsageSummary::default() };
        UsageSummary {
            covered: usage.memory.covered(&self.period),
            memory_steady: usage.memory.percentile(),
            memory_peak: usage.memory.peak().map(|peak| peak.value),
            // OOM kills of child processes count too, but zero of them does not prove that no container was killed.
            oom_kills: usage.summary.oom_kills.max(usage.child_oom_kills.filter(|pods| *pods > 0)),
            ..usage.summary
        }
    }

    /// How much of the period has CPU data. Requires [`UsageQuery::CpuCoverage`].
    pub fn cpu_covered(&self, container: &str) -> Duration {
        let intervals = self.containers.get(container).and_then(|usage| usage.cpu_intervals).unwrap_or(0);
        self.period.length(usize::try_from(intervals).unwrap_or(usize::MAX))
    }

    /// A container's usage compared with its new values.
    pub fn history(&self, container: &str, target: &Resources) -> UsageHistory {
        let (summary, unmeasured) = (self.summary(container), ContainerUsage::default());
        let usage = self.containers.get(container).unwrap_or(&unmeasured);
        let samples_at_least = |millicores: u64| {
            let count = usage.cpu_histogram.range(millicores..).map(|(_, count)| count).sum();
            (!usage.cpu_histogram.is_empty()).then_some(count)
        };
        let above = |key| samples_at_least(target.without_zero_limits().get(key)?.saturating_add(1));
        UsageHistory {
            container: container.to_owned(),
            span: self.period.span,
            covered: summary.covered,
            incomplete: self.incomplete.clone(),
            samples: samples_at_least(0),
            above_request: above(ResourceKey::RequestsCpu),
            above_limit: above(ResourceKey::LimitsCpu),
            cpu: usage.cpu.peak().cloned(),
            cpu_line: usage.cpu.chart(&self.period),
            memory: usage.memory.peak().cloned(),
            memory_line: usage.memory.chart(&self.period),
            restarts: usage.restarts,
            // Restart counts show that kube-state-metrics is present, so a missing OOM series means no OOM kills.
            oom_kills: summary.oom_kills.or(usage.restarts.map(|_| 0)),
            wanted: *target,
        }
    }
}
