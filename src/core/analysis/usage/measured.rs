//! A workload's measured usage, folded from query results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::levels::{Level, Pods};
use super::peaks::{IntervalPeaks, memory_points};
use super::query_kind::{LATENCY_OFFSET_SECONDS, MILLICORES_PER_CORE};
use super::recent::Recent;
use super::risks::UsageShape;
use super::timeline::{self, Timelines};
use super::{
    Batch, DailyThrottling, Incident, LastWeek, MIN_HISTORY, Patterns, Period, Signal, UsageHistory, UsageQuery,
    UsageSummary, UsageTarget,
};
use crate::core::analysis::series::{Point, Series, round_to_u64};
use crate::core::model::resources::{ResourceKey, Resources};

const THROTTLING: [UsageQuery; 2] = [UsageQuery::Throttling, UsageQuery::SteadyThrottling];

/// A pod that has run for this long is in any store that has its cluster.
const MAX_INGESTION_DELAY: Duration = Duration::from_mins(15);

#[derive(Clone, PartialEq, Debug)]
pub struct WorkloadUsage {
    pub period: Period,
    /// Why data may be missing, such as a server's warning about a partial result.
    pub incomplete: Option<String>,
    /// A doubt about the data that does not rule out its use.
    pub warning: Option<String>,
    /// The data is `incomplete` because some or all of it may be that of another cluster.
    pub(crate) may_be_foreign: bool,
    pub(super) has_running_pod: bool,
    /// See [`UsageQuery::CurrentSeries`].
    pub(crate) has_current_series: bool,
    pub(super) containers: BTreeMap<String, ContainerUsage>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct ContainerUsage {
    /// The figures that the server computes. `WorkloadUsage::summary` fills in the rest.
    pub summary: UsageSummary,
    pods: Pods,
    recent_cpu: Recent,
    recent_memory: Recent,
    /// See [`UsageQuery::CpuIntervalPeaks`].
    cpu_peaks: BTreeMap<Timestamp, u64>,
    /// See [`UsageQuery::LongLivedShare`].
    long_lived_percent: Option<u64>,
    /// The ends of the intervals in which the container started.
    pub starts: BTreeSet<Timestamp>,
    /// See [`UsageQuery::OomReason`].
    pub has_oom_reason: bool,
    pub restarts: Option<u64>,
    /// See [`UsageQuery::ChildOomKills`].
    pub child_oom_kills: Option<u64>,
    pub memory: IntervalPeaks,
    pub uncached_memory: IntervalPeaks,
    cpu: IntervalPeaks,
    /// The number of samples by usage in millicores.
    cpu_histogram: BTreeMap<u64, u64>,
    /// See [`UsageQuery::ThrottlingPeak`]. In thousandths.
    pub throttling_peak: Option<u64>,
    pub timelines: Timelines,
}

impl ContainerUsage {
    /// Otherwise the first minutes are the workload's work, as for workers that each take one task.
    pub(super) fn is_long_lived(&self) -> bool {
        self.long_lived_percent > Some(50)
    }

    /// The query that has the CPU percentile of its pods.
    fn cpu_query(&self) -> UsageQuery {
        let steady = self.is_long_lived().then_some(UsageQuery::CpuSteady);
        let mut queries = steady.into_iter().chain([UsageQuery::CpuOfJobs]);
        queries.find(|query| self.pods.has(query)).unwrap_or(UsageQuery::CpuPercentile)
    }

    /// The levels before the last week and in it. Less than a day before it says too little.
    fn weeks(&self, query: &UsageQuery, period: &Period) -> [Option<Level<'_>>; 2] {
        let first = self.memory.values.iter().position(Option::is_some).unwrap_or(0);
        let last_week = self.pods.level(query, &(period.last_week()..period.intervals));
        let counts = last_week.is_none() || period.length(period.last_week().saturating_sub(first)) >= MIN_HISTORY;
        [self.pods.level(query, &(0..period.last_week())).filter(|_| counts), last_week]
    }

    /// The higher of the two levels, and how the last week compares.
    fn levels(&self, query: &UsageQuery, period: &Period) -> (Option<u64>, LastWeek) {
        let [earlier, last_week] = self.weeks(query, period).map(|level| Some(level?.value));
        if last_week < earlier {
            (earlier, last_week.map_or(LastWeek::NoPods, LastWeek::Lower))
        } else {
            (last_week, LastWeek::Highest)
        }
    }

    /// The level of the median pod in the last week.
    fn typical(&self, query: &UsageQuery, period: &Period) -> Option<u64> {
        Some(self.pods.level(query, &(period.last_week()..period.intervals))?.typical)
    }

    /// The CPU peaks of the intervals without a start. A start's first minutes may fall into the next interval.
    fn cpu_peaks_without_starts(&self, period: &Period) -> impl Iterator<Item = (&Timestamp, &u64)> {
        let has_start = move |at: Timestamp| self.starts.range(at - period.interval..=at).next().is_some();
        self.cpu_peaks.iter().filter(move |(at, _)| !has_start(**at))
    }

    fn whole_level(&self, query: &UsageQuery, period: &Period) -> Option<Level<'_>> {
        self.pods.level(query, &(0..period.intervals))
    }

    pub(super) fn throttled_percent(&self, period: &Period) -> Option<u64> {
        let [all, steady] = THROTTLING.map(|query| Some(self.whole_level(&query, period)?.value));
        // The shorter windows of the steady figure may make it the higher one.
        steady.filter(|_| self.is_long_lived()).or(all).min(all)
    }

    /// The queries that could change one of its levels.
    pub(super) fn level_follow_ups(&self, period: &Period) -> impl Iterator<Item = UsageQuery> {
        let usage = [self.cpu_query(), UsageQuery::MemoryPercentile, UsageQuery::UncachedPercentile];
        let usage = usage.into_iter().flat_map(|query| self.weeks(&query, period)).flatten();
        let throttling = THROTTLING.into_iter().filter_map(|query| self.whole_level(&query, period));
        usage.chain(throttling).filter_map(|level| level.follow_up)
    }

    /// Adds the points of [`UsageQuery::CpuCounter`], oldest first.
    fn add_counter<'a>(&mut self, period: &Period, batch: &Batch, points: impl Iterator<Item = &'a Point>) {
        let interval = period.interval.as_secs().cast_signed();
        let (mut at, mut value) = (period.end_of(&(0..batch.intervals.start)).as_second(), f64::NEG_INFINITY);
        let is_reliable = |at: i64| period.end.as_second() - at >= LATENCY_OFFSET_SECONDS.cast_signed();
        for point in points {
            let follows_gap = point.at.as_second() - at > interval;
            if follows_gap || (point.value <= value && is_reliable(point.at.as_second())) {
                self.starts.insert(point.at);
            }
            (at, value) = (point.at.as_second(), point.value);
        }
    }
}

impl WorkloadUsage {
    pub const fn new(period: Period) -> Self {
        Self {
            period,
            incomplete: None,
            warning: None,
            may_be_foreign: false,
            has_running_pod: false,
            has_current_series: false,
            containers: BTreeMap::new(),
        }
    }

    /// Adds one series of a result. If the period was split, counts are summed and peaks keep their maximum.
    /// A percentile counts for the intervals of its part.
    #[expect(clippy::too_many_lines, reason = "one arm for each query")]
    pub(super) fn add(&mut self, batch: &Batch, series: &Series, points: &[Point]) {
        let (period, pod, query) = (&self.period, &*series.labels.pod, &batch.query);
        let is_valid = |point: &Point| point.value.is_finite() && point.value >= 0.0;
        let usage = self.containers.entry(series.labels.container.to_string()).or_default();
        let scaled =
            |scale: f64| is_valid(&series.summary.last).then(|| round_to_u64(series.summary.last.value * scale));
        let keep_highest = |field: &mut Option<u64>, scale: f64| *field = (*field).max(scaled(scale));
        let add_count = |field: &mut Option<u64>| {
            *field = scaled(1.0).map(|count| count.saturating_add(field.unwrap_or(0))).or(*field);
        };
        let (memory, points) = (|| memory_points(period, batch, points), points.iter().filter(|point| is_valid(point)));
        let levels = |scale: f64| points.clone().map(move |point| (point.at, round_to_u64(point.value * scale)));
        let (is_long_lived, summary) = (usage.is_long_lived(), &mut usage.summary);
        match query {
            UsageQuery::Memory | UsageQuery::MemoryByPod => {
                memory().for_each(|(index, bytes)| usage.memory.add(period, index, bytes, pod));
                if *query == UsageQuery::MemoryByPod {
                    usage.pods.add_memory(pod, memory());
                }
            }
            UsageQuery::UncachedMemory | UsageQuery::MemoryOfUnknownKind | UsageQuery::UnreclaimableMemory => {
                summary.knows_shared_memory |= *query == UsageQuery::UnreclaimableMemory;
                memory().for_each(|(index, bytes)| usage.uncached_memory.add(period, index, bytes, pod));
            }
            UsageQuery::RunningPods => {}
            UsageQuery::CurrentSeries => self.has_current_series = true,
            // A running container always uses memory.
            UsageQuery::MemoryPercentile | UsageQuery::UncachedPercentile if scaled(1.0) == Some(0) => {}
            UsageQuery::MemoryPercentile
            | UsageQuery::UncachedPercentile
            | UsageQuery::CpuPercentile
            | UsageQuery::CpuSteady
            | UsageQuery::CpuOfJobs
            | UsageQuery::Throttling
            | UsageQuery::SteadyThrottling
            | UsageQuery::Medians(_) => {
                if let Some(value) = scaled(query.scale()) {
                    usage.pods.add_value(query, pod, batch.intervals.clone(), value);
                }
            }
            UsageQuery::Histogram(_) | UsageQuery::MemoryHistogram => {
                if let Some((bucket, samples)) = series.labels.le.parse().ok().zip(scaled(1.0)) {
                    usage.pods.add_bucket(query, batch.intervals.start, bucket, samples);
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
            UsageQuery::CpuIntervalPeaks => usage.cpu_peaks.extend(levels(MILLICORES_PER_CORE)),
            UsageQuery::MemoryRecent => usage.recent_memory.0.extend(levels(1.0)),
            // Another container of the workload may have called for it.
            UsageQuery::CpuRecentWithStarts if is_long_lived => {}
            UsageQuery::CpuRecent | UsageQuery::CpuRecentWithStarts => {
                usage.recent_cpu.0.extend(levels(MILLICORES_PER_CORE));
            }
            UsageQuery::MemoryTotalPeak => keep_highest(&mut summary.memory_total_peak, 1.0),
            UsageQuery::MemoryLastingPeak => keep_highest(&mut summary.memory_lasting_peak, 1.0),
            UsageQuery::PageCache => keep_highest(&mut summary.page_cache, 1.0),
            UsageQuery::CpuTotalPeak => keep_highest(&mut summary.cpu_total_peak, MILLICORES_PER_CORE),
            UsageQuery::CpuCounter => usage.add_counter(period, batch, points),
            UsageQuery::LongLivedShare => keep_highest(&mut usage.long_lived_percent, 100.0),
            UsageQuery::CpuStartup => keep_highest(&mut summary.cpu_startup, MILLICORES_PER_CORE),
            UsageQuery::CpuPeak => keep_highest(&mut summary.cpu_peak, MILLICORES_PER_CORE),
            UsageQuery::ThrottlingNow => keep_highest(&mut summary.throttled_percent_now, 100.0),
            UsageQuery::ThrottledLimit => keep_highest(&mut summary.throttled_limit, MILLICORES_PER_CORE),
            UsageQuery::OomLimit | UsageQuery::ChildOomLimit => keep_highest(&mut summary.oom_limit, 1.0),
            UsageQuery::ChildOomKills => add_count(&mut usage.child_oom_kills),
            UsageQuery::Restarts => add_count(&mut usage.restarts),
            // A series shows only that OOM kills are measurable; `OomKills` counts them.
            UsageQuery::OomReason => {
                summary.oom_kills = summary.oom_kills.or(Some(0));
                usage.has_oom_reason |= scaled(1.0) > Some(0);
            }
            UsageQuery::OomKills => add_count(&mut summary.oom_kills),
            UsageQuery::ThrottlingPeak => keep_highest(&mut usage.throttling_peak, 1e3),
            UsageQuery::Timeline(signal) => timeline::add(&mut usage.timelines.hourly, *signal, points),
            UsageQuery::RecentTimeline(signal) => timeline::add(&mut usage.timelines.recent, *signal, points),
            UsageQuery::Incidents(Incident::Restart) => {
                usage.timelines.restarts.entry(pod.into()).or_default().extend(points.map(|point| point.at));
            }
            UsageQuery::Incidents(_) => {
                usage.timelines.incidents.entry(pod.into()).or_default().extend(points.map(|point| point.at));
            }
        }
    }

    /// The end of the last interval in which any container started.
    pub(super) fn last_start(&self) -> Option<Timestamp> {
        self.containers.values().filter_map(|usage| usage.starts.last().copied()).max()
    }

    pub(super) fn has_memory_data(&self) -> bool {
        let has_timeline = |usage: &ContainerUsage| !usage.timelines.hourly(Signal::Pods).is_empty();
        self.containers.values().any(|usage| usage.memory.peak().is_some() || has_timeline(usage))
    }

    /// Each eviction with its pod. Their series have no container label.
    pub(crate) fn evictions(&self) -> Vec<(&str, Timestamp)> {
        self.timelines("").distinct_incidents()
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
            (name.to_owned(), ContainerUsage { summary, timelines, ..ContainerUsage::default() })
        };
        Self { containers: containers.into_iter().map(usage).collect(), ..Self::new(period) }
    }

    /// Whether there is data, but none from the target's running pods.
    pub(super) fn lacks_pods_of(&self, target: &UsageTarget) -> bool {
        self.has_memory_data() && !self.has_running_pod && !target.running.is_empty()
    }

    /// Pods are matched by name, so a store may answer with the same workload of another cluster.
    pub(super) fn check_running_pods(&mut self, target: &UsageTarget) {
        if !self.lacks_pods_of(target) {
            return;
        }
        let message = "the history has none of the running pods, so it may be that of another cluster";
        let oldest = target.running.iter().find_map(|(started, _)| *started);
        let overdue = self.period.end.checked_sub(MAX_INGESTION_DELAY).ok();
        if oldest.is_some_and(|started| Some(started) < overdue) {
            self.may_be_foreign = true;
            self.incomplete
                .get_or_insert_with(|| format!("{message}: check the server, tenant and --prometheus-label"));
        } else {
            self.warning = Some(format!("{message}, unless they are too new"));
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
        let (cpu_p95, cpu_last_week) = usage.levels(&usage.cpu_query(), &self.period);
        let (memory_steady, memory_last_week) = usage.levels(&UsageQuery::MemoryPercentile, &self.period);
        let (cpu_recent, cpu_recurrence) = usage.recent_cpu.highest(&self.period);
        let (memory_recent, memory_recurrence) = usage.recent_memory.highest(&self.period);
        UsageSummary {
            covered: usage.memory.covered(&self.period),
            cpu_p95,
            cpu_last_week,
            cpu_typical: usage.typical(&usage.cpu_query(), &self.period),
            cpu_busiest: usage.cpu_peaks_without_starts(&self.period).map(|(_, peak)| *peak).max().max(cpu_p95),
            cpu_recent,
            cpu_recurrence,
            memory_recent,
            memory_recurrence,
            throttled_percent: usage.throttled_percent(&self.period),
            daily_throttling: DailyThrottling::of(usage.timelines.hourly(Signal::Throttling), self.period.end),
            memory_steady,
            memory_last_week,
            memory_typical: [UsageQuery::UncachedPercentile, UsageQuery::MemoryPercentile]
                .iter()
                .find_map(|query| usage.typical(query, &self.period)),
            uncached_steady: usage.levels(&UsageQuery::UncachedPercentile, &self.period).0,
            uncached_peak: usage.uncached_memory.peak().map(|peak| peak.value),
            memory_peak: usage.memory.peak().map(|peak| peak.value),
            // OOM kills of child processes count too, but zero of them does not prove that no container was killed.
            oom_kills: usage.summary.oom_kills.max(usage.child_oom_kills.filter(|pods| *pods > 0)),
            ..usage.summary
        }
    }

    /// The patterns of a container's CPU and memory usage. The CPU peak of a start has its own note, and is left out.
    pub(crate) fn patterns(&self, container: &str) -> [Patterns; 2] {
        let Some(usage) = self.containers.get(container) else { return Default::default() };
        let (period, mut cpu) = (&self.period, vec![None; self.period.intervals]);
        for (at, peak) in usage.cpu_peaks_without_starts(period) {
            if let Some(index) = period.index_of(*at) {
                cpu[index] = Some(*peak);
            }
        }
        let level = |query| usage.pods.level(&query, &(period.last_week()..period.intervals));
        [
            Patterns::of(period, &cpu, std::iter::empty(), level(usage.cpu_query())),
            Patterns::of(period, &usage.memory.values, usage.pods.memory(), level(UsageQuery::MemoryPercentile)),
        ]
    }

    /// The most thousandths of the pods' time in which the 5-minute peak of the working set was above `bytes`. Requires
    /// [`UsageQuery::MemoryHistogram`].
    pub(crate) fn memory_above(&self, container: &str, bytes: u64) -> Option<u64> {
        let usage = self.containers.get(container)?;
        if usage.memory.peak()?.value <= bytes {
            return Some(0);
        }
        // A peak after the histogram's last step counts too.
        Some(usage.pods.permille_above(&UsageQuery::MemoryHistogram, bytes)?.max(1))
    }

    /// The time from a container's first data to its last, which is what counts for pods that run on a schedule.
    pub(crate) fn extent(&self, container: &str) -> Duration {
        self.containers.get(container).map_or(Duration::ZERO, |usage| usage.memory.extent(&self.period))
    }

    /// How much of the period has CPU rates. Requires [`UsageQuery::CpuIntervalPeaks`].
    pub fn cpu_covered(&self, container: &str) -> Duration {
        self.period.length(self.containers.get(container).map_or(0, |usage| usage.cpu_peaks.len()))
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
        let shape = |steady, Patterns { recurring_peak, growth, .. }| UsageShape { steady, recurring_peak, growth };
        let [cpu_patterns, memory_patterns] = self.patterns(container);
        let working_set = summary.memory_steady.map(|highest| summary.memory_last_week.level(highest));
        UsageHistory {
            cpu_shape: shape(summary.cpu_p95.map(|highest| summary.cpu_last_week.level(highest)), cpu_patterns),
            memory_shape: shape(summary.uncached_steady.or(working_set), memory_patterns),
            container: container.to_owned(),
            span: self.period.span,
            covered: summary.covered,
            incomplete: self.incomplete.clone(),
            warning: self.warning.clone(),
            samples: samples_at_least(0),
            above_request: above(ResourceKey::RequestsCpu),
            above_limit: above(ResourceKey::LimitsCpu),
            cpu_p95: summary.cpu_p95,
            memory_p95: summary.memory_steady,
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
