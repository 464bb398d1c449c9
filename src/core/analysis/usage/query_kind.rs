//! The kinds of usage queries.

use super::period::{STEP, TimeRange};
use super::{Incident, Signal};
use crate::core::analysis::series::metric_names::{
    CACHE, CFS_PERIODS, CPU, CPU_WAITING, LAST_TERMINATION, MEMORY, MEMORY_STALLED, OOM_EVENTS,
};

/// The step at which restarts are matched with their termination reason.
const RESTART_STEP: i64 = 120;

/// What each container has at each step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum PodSeries {
    /// The metric's last sample. The server reads no other for it.
    Value { metric: &'static str, step: i64 },
    /// Its highest sample.
    Peak(&'static str),
    /// Its increase per second.
    Rate { metric: &'static str, step: i64 },
    /// A point if the CPU counter has fallen in this step or the one before.
    CpuResets,
    /// The memory limit, once a process of the container has been OOM-killed.
    LimitSinceChildKill,
}

impl PodSeries {
    pub(super) const CPU: Self = Self::Rate { metric: CPU, step: STEP };
    pub(super) const WORKING_SET: Self = Self::Value { metric: MEMORY, step: STEP };

    const fn signal(self) -> &'static str {
        match self {
            Self::Value { metric, .. } | Self::Peak(metric) | Self::Rate { metric, .. } => metric,
            Self::CpuResets => CPU,
            Self::LimitSinceChildKill => OOM_EVENTS,
        }
    }

    /// Whether most steps have no point.
    pub(super) const fn is_sparse(self) -> bool {
        matches!(self, Self::CpuResets | Self::LimitSinceChildKill)
    }

    /// In seconds.
    pub(super) const fn step(self) -> i64 {
        match self {
            Self::Value { step, .. } | Self::Rate { step, .. } => step,
            Self::Peak(_) | Self::CpuResets | Self::LimitSinceChildKill => STEP,
        }
    }
}

/// What a query returns for its range, for each container of each workload.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum UsageQuery {
    Points(PodSeries),
    /// The point of the step that has not ended. `VictoriaMetrics` would replace one that lies in the future.
    OpenStep(PodSeries),
    /// The raw CPU samples, of which the peaks are kept.
    CpuBursts,
    /// The raw CPU samples, of which each pod's usage between them is kept.
    CpuOfShortRuns,
    /// The raw working set samples of one pod.
    MemorySamples {
        pod: Box<str>,
    },
    /// The working set of each container now, with all of its labels.
    CurrentSeries,
    /// The highest sample of a metric for each pod.
    Highest(&'static str),
    /// The usage of each pod in the last five minutes.
    CpuNow,
    /// The most page cache.
    PageCache,
    /// The highest working set without its file pages. Unlike the RSS, that includes `tmpfs` and shared memory.
    UncachedNow,
    /// The highest usage of a starting container, in each minute.
    CpuStartup,
    /// The highest pressure, throttling or usage of a pod, in each minute.
    Minutes(Signal),
    /// The highest share of CFS periods in which a pod was throttled.
    ThrottledShare,
    /// The highest CPU limit at which a pod was heavily throttled, in each interval of these seconds.
    ThrottledLimit {
        interval: i64,
    },
    /// A point if kube-state-metrics knows the container now.
    HasState,
    /// Of each pod.
    LowestRestartCount,
    HighestRestartCount,
    /// A point at each step at which a pod has had a restart, even one before the range.
    HasRestarted,
    /// The pods that count as evicted, even since before the range.
    WasEvicted,
    /// The pods whose termination reason is an OOM kill, even one before the range.
    OomReason,
    /// Those of them that were restarted after it.
    RestartedAfterOom,
    /// The pods that had no restart at some time.
    BeforeFirstRestart,
    /// The highest memory limit at which a pod was just OOM-killed.
    OomLimit,
    /// A point if a process was OOM-killed while its container kept running, even before the range.
    HasChildKills,
    /// The pods in which that happened within the range.
    ChildKills,
    /// The highest memory limit at which it has just happened.
    ChildOomLimit,
    /// When each pod had one.
    Incidents(Incident),
}

impl UsageQuery {
    /// The step of a range query, in seconds. The others are evaluated once, at the end of their range.
    pub(super) const fn step(&self) -> Option<i64> {
        match self {
            Self::Incidents(Incident::OomKill) | Self::OomLimit | Self::ChildOomLimit => Some(RESTART_STEP),
            Self::Points(series) => Some(series.step()),
            Self::HasRestarted | Self::Incidents(_) => Some(STEP),
            Self::CpuStartup | Self::Minutes(_) => Some(60),
            Self::ThrottledLimit { interval } => Some(*interval),
            Self::OpenStep(_)
            | Self::CpuBursts
            | Self::CpuOfShortRuns
            | Self::MemorySamples { .. }
            | Self::CurrentSeries
            | Self::Highest(_)
            | Self::CpuNow
            | Self::PageCache
            | Self::UncachedNow
            | Self::ThrottledShare
            | Self::HasState
            | Self::LowestRestartCount
            | Self::HighestRestartCount
            | Self::WasEvicted
            | Self::OomReason
            | Self::RestartedAfterOom
            | Self::BeforeFirstRestart
            | Self::HasChildKills
            | Self::ChildKills => None,
        }
    }

    /// The signal whose labels the query has.
    pub(super) const fn signal(&self) -> &'static str {
        match self {
            Self::Points(series) | Self::OpenStep(series) => series.signal(),
            Self::Highest(metric) => metric,
            Self::CpuBursts
            | Self::CpuOfShortRuns
            | Self::CpuNow
            | Self::CpuStartup
            | Self::Minutes(Signal::CpuMean | Signal::CpuPeak | Signal::SteadyCpuPeak) => CPU,
            Self::Minutes(Signal::CpuPressure) => CPU_WAITING,
            Self::Minutes(Signal::MemoryPressure) => MEMORY_STALLED,
            Self::Minutes(Signal::Throttling) | Self::ThrottledShare | Self::ThrottledLimit { .. } => CFS_PERIODS,
            Self::MemorySamples { .. } | Self::UncachedNow | Self::CurrentSeries | Self::Minutes(_) => MEMORY,
            Self::PageCache => CACHE,
            Self::HasChildKills | Self::ChildKills | Self::ChildOomLimit => OOM_EVENTS,
            Self::HasState
            | Self::LowestRestartCount
            | Self::HighestRestartCount
            | Self::HasRestarted
            | Self::WasEvicted
            | Self::OomReason
            | Self::RestartedAfterOom
            | Self::BeforeFirstRestart
            | Self::OomLimit
            | Self::Incidents(_) => LAST_TERMINATION,
        }
    }

    pub(super) const fn reads_raw_cpu(&self) -> bool {
        matches!(self, Self::CpuBursts | Self::CpuOfShortRuns)
    }
}

/// A query for a range of time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Need {
    pub query: UsageQuery,
    pub range: TimeRange,
}

impl Need {
    /// Parts of at most `longest` seconds, without those in which a range query has no step.
    pub(super) fn parts(&self, longest: i64) -> impl Iterator<Item = Self> {
        let ranges = self.range.parts(longest);
        let ranges = ranges.filter(|range| self.query.step().is_none_or(|step| !range.steps(step).is_empty()));
        ranges.map(|range| Self { query: self.query.clone(), range })
    }
}
