//! The kinds of usage queries, and the intervals that each covers.

use std::ops::Range;
use std::time::Duration;

use super::{Incident, Period, Signal};

/// What a query returns for each container of each workload. The busiest pod is the one with the highest usage at
/// each point in time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum UsageQuery {
    /// The highest raw working set sample in each interval, with its pod.
    Memory,
    /// Like `Memory`, for every pod.
    MemoryByPod,
    /// Each pod's percentile of its 5-minute peaks.
    MemoryPercentile,
    /// Like `MemoryPercentile`, without page cache, and only for the last week.
    UncachedPercentile,
    /// For a query of each pod's percentile, the number of all pods' samples by size.
    Histogram(Box<Self>),
    /// The `Histogram` of `MemoryPercentile`, where it is not to change a level.
    MemoryHistogram,
    /// For a query of each pod's percentile, each pod's median.
    Medians(Box<Self>),
    /// Like `Memory`, without the page cache and shared memory, for the pods that have an RSS series.
    UncachedMemory,
    /// Like `Memory`, for the pods and times that `UncachedMemory` lacks.
    MemoryOfUnknownKind,
    /// Like `Memory`, without the active file pages, so with shared memory. Only a recent cAdvisor has the series.
    UnreclaimableMemory,
    /// The raw memory samples of one container, for the exact time of its peak.
    MemoryPeakTime {
        pod: Box<str>,
        container: String,
    },
    /// The highest level that a pod had held for most of an hour, at each time of the recent hours and a week before.
    MemoryRecent,
    /// The highest such level of the whole period.
    MemoryLastingPeak,
    /// The highest sum over all pods.
    MemoryTotalPeak,
    /// The most page cache in the recent hours.
    PageCache,
    /// A series if the history has one of the oldest running pods.
    RunningPods,
    /// The working set of each container now, with all of its labels.
    CurrentSeries,
    /// Each pod's percentile of its 5-minute averages.
    CpuPercentile,
    /// Like `CpuPercentile`, without containers that have just started. Three times as expensive.
    CpuSteady,
    /// Like `CpuPercentile`, of the usage between two samples, for pods that may run for less than the rate window.
    CpuOfJobs,
    /// Like `MemoryRecent`, without containers that have just started.
    CpuRecent,
    /// Like `CpuRecent`, with them.
    CpuRecentWithStarts,
    /// The highest usage between two samples.
    CpuPeak,
    /// The busiest pod's highest 5-minute average in each interval.
    CpuIntervalPeaks,
    /// The highest sum over all pods, between two samples, without what starts use.
    CpuTotalPeak,
    /// The lowest CPU counter at the end of each interval with data. It rises unless a container started.
    CpuCounter,
    /// The share of the containers that ran well beyond their startup.
    LongLivedShare,
    /// The highest usage of a starting container, in the last interval with a start.
    CpuStartup,
    /// Every sample of the busiest pod, for charts and for comparison with any value.
    CpuSamples,
    /// Each pod's percentile of the share of CFS periods in which it was throttled, by interval.
    Throttling,
    /// Like `Throttling`, by rate window, and without containers that have just started.
    SteadyThrottling,
    /// The highest share of a pod in the last hour.
    ThrottlingNow,
    /// The highest CPU limit at which a pod was heavily throttled.
    ThrottledLimit,
    Restarts,
    /// 1 if a pod's last termination reason was ever an OOM kill, even one before the period, and 0 otherwise. Much
    /// cheaper than `OomKills`.
    OomReason,
    /// The number of pods that were OOM-killed within the period.
    OomKills,
    /// The highest memory limit at which a pod was OOM-killed.
    OomLimit,
    /// The number of pods in which a process was OOM-killed while its container kept running.
    ChildOomKills,
    /// The highest memory limit at which that happened.
    ChildOomLimit,
    /// The most throttled periods per second in an hour of the last week. Much cheaper than their timeline.
    ThrottlingPeak,
    /// The signal in each hour.
    Timeline(Signal),
    /// Pressure, throttling or peak usage in each minute of the last two hours.
    RecentTimeline(Signal),
    /// When each pod had one.
    Incidents(Incident),
}

/// One query for some workloads and intervals.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    pub query: UsageQuery,
    /// Indices of the reader's targets. Their pod names have the same suffix pattern.
    pub(super) targets: Vec<usize>,
    pub(super) intervals: Range<usize>,
    pub(super) scope: Scope,
}

/// Which pods of its workloads a batch reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    All,
    /// All, for a part of the intervals of the sliced batch with this index.
    SliceOf(usize),
    Pods(Vec<Box<str>>),
}

pub(super) const MILLICORES_PER_CORE: f64 = 1e3;

/// `VictoriaMetrics` replaces the points of a subquery that are this close to the present, or in the future.
pub(super) const LATENCY_OFFSET_SECONDS: u64 = 60;

/// Azure Monitor allows 32 days, and some queries look back a day before their range.
const MAX_RANGE: Duration = Duration::from_hours(30 * 24);

impl UsageQuery {
    /// Whether the result has the peak of each interval.
    pub(super) const fn has_interval_peaks(&self) -> bool {
        matches!(
            self,
            Self::Memory
                | Self::MemoryByPod
                | Self::UncachedMemory
                | Self::MemoryOfUnknownKind
                | Self::UnreclaimableMemory
        )
    }

    /// For a query of each pod's percentile, the factor from the server's unit to millicores, bytes or percent.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other queries have no percentile")]
    pub(super) fn scale(&self) -> f64 {
        match self {
            Self::Medians(query) => query.scale(),
            Self::CpuPercentile | Self::CpuSteady | Self::CpuOfJobs => MILLICORES_PER_CORE,
            Self::Throttling | Self::SteadyThrottling => 100.0,
            _ => 1.0,
        }
    }

    /// The ranges of intervals to read, each with its own request.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most queries read the period at once")]
    pub(super) fn ranges(&self, period: &Period) -> Vec<Range<usize>> {
        let (end, last_week) = (period.intervals, period.last_week());
        // For a query with its own window, which cannot be split.
        let at = |end: usize| (end.saturating_sub(1), end);
        let bounds = match self {
            _ if self.has_interval_peaks() => {
                // A subquery is evaluated up to one interval later than its data, so the last intervals are read alone.
                let is_close =
                    period.alignment().unsigned_abs().as_secs() + LATENCY_OFFSET_SECONDS > period.interval.as_secs();
                let first_alone = end.saturating_sub(if is_close { 2 } else { 1 });
                (first_alone + 1..=end).map(at).chain([(0, first_alone)]).collect()
            }
            Self::MemoryRecent | Self::CpuRecent | Self::CpuRecentWithStarts => vec![at(end), at(last_week)],
            Self::CurrentSeries
            | Self::PageCache
            | Self::CpuStartup
            | Self::ThrottlingNow
            | Self::RecentTimeline(_) => vec![at(end)],
            Self::Histogram(query) | Self::Medians(query) => return query.ranges(period),
            Self::MemoryPercentile
            | Self::MemoryHistogram
            | Self::CpuPercentile
            | Self::CpuSteady
            | Self::CpuOfJobs => {
                vec![(0, last_week), (last_week, end)]
            }
            // These have many steps, for which the server needs memory.
            Self::CpuPeak | Self::CpuTotalPeak | Self::MemoryLastingPeak => vec![(0, end / 2), (end / 2, end)],
            Self::UncachedPercentile | Self::ThrottlingPeak => vec![(last_week, end)],
            _ => vec![(0, end)],
        };
        let longest = usize::try_from(MAX_RANGE.as_secs() / period.interval.as_secs()).unwrap_or(usize::MAX).max(1);
        let parts = bounds.into_iter().flat_map(|(start, end)| {
            let count = end.saturating_sub(start).div_ceil(longest);
            let bound = move |part: usize| start + (end - start) * part / count;
            (0..count).map(move |part| bound(part)..bound(part + 1))
        });
        parts.collect()
    }
}

impl Batch {
    /// Whether the query is evaluated [`Period::alignment`] later than the data that it covers.
    pub(super) fn is_aligned(&self) -> bool {
        self.query.has_interval_peaks() && self.intervals.len() > 1
    }
}
