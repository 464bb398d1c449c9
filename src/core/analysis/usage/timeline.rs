//! Usage and its symptoms over time, for the follow-up check and its charts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::{CPU_RATE_WINDOW, MILLICORES_PER_CORE};
use crate::core::base::time::elapsed;

/// The step of a timeline.
pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// A query shows an incident up to this long after pod status does.
pub(crate) const INCIDENT_DELAY: Duration = Duration::from_mins(10);

/// A share of 1, or one pod, in a timeline.
pub(crate) const WHOLE: u64 = 1_000_000;

/// The smallest rise of CPU pressure or throttling that counts. A quiet node has up to 6% of pressure.
pub(crate) const CPU_MARGIN: u64 = WHOLE / 10;

/// A pod with enough memory does not stall at all.
pub(crate) const MEMORY_MARGIN: u64 = WHOLE / 100;

/// What a timeline has for a container in each hour.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Signal {
    /// The mean number of pods, in millionths.
    Pods,
    /// The same for those without PSI. An hour in which all have it has no value.
    PodsWithoutPsi,
    /// The mean usage of a pod in millicores, without pods that have just started.
    CpuMean,
    /// The busiest pod's highest 5-minute average.
    CpuPeak,
    /// The same, without containers that have just started.
    SteadyCpuPeak,
    /// The mean working set of a pod.
    MemoryMean,
    MemoryPeak,
    /// The share of time in which the worst pod waited for CPU in its worst quarter of an hour, in millionths. Pods that
    /// have just started do not count.
    CpuPressure,
    /// The same for the time in which any pod stalled on memory.
    MemoryPressure,
    /// Like `CpuPressure`, for throttled CFS periods.
    Throttling,
}

impl Signal {
    #[expect(clippy::cast_precision_loss, reason = "a million is exact")]
    pub(super) const fn scale(self) -> f64 {
        match self {
            Self::CpuMean | Self::CpuPeak | Self::SteadyCpuPeak => MILLICORES_PER_CORE,
            Self::MemoryMean | Self::MemoryPeak => 1.0,
            Self::Pods | Self::PodsWithoutPsi | Self::CpuPressure | Self::MemoryPressure | Self::Throttling => {
                WHOLE as f64
            }
        }
    }
}

/// Something that happens to one pod at one time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Incident {
    OomKill,
    /// The container kept running.
    ChildOomKill,
    /// For any reason.
    Restart,
    /// For any reason. It belongs to no container.
    Eviction,
}

/// Values by the end of the time that they cover.
pub(crate) type Timeline = BTreeMap<Timestamp, u64>;

/// The timelines of one container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Timelines {
    pub hourly: BTreeMap<Signal, Timeline>,
    /// 5-minute averages for each minute of the last two hours.
    pub recent: BTreeMap<Signal, Timeline>,
    /// By pod, the steps of the query at which an incident was recent.
    pub incidents: BTreeMap<Box<str>, BTreeSet<Timestamp>>,
    /// The same for restarts, which `incidents` does not have.
    pub restarts: BTreeMap<Box<str>, BTreeSet<Timestamp>>,
}

static EMPTY: Timeline = Timeline::new();

impl Timelines {
    pub(crate) fn hourly(&self, signal: Signal) -> &Timeline {
        self.hourly.get(&signal).unwrap_or(&EMPTY)
    }

    pub(crate) fn recent(&self, signal: Signal) -> &Timeline {
        self.recent.get(&signal).unwrap_or(&EMPTY)
    }

    /// Only the points that `is_kept` accepts. It gets their time, and how far back their cause can lie.
    pub(crate) fn filtered(&self, is_kept: impl Fn(Timestamp, Duration) -> bool) -> Self {
        let mut kept = self.clone();
        kept.hourly.values_mut().for_each(|points| points.retain(|at, _| is_kept(*at, HOUR + CPU_RATE_WINDOW)));
        kept.recent.values_mut().for_each(|points| points.retain(|at, _| is_kept(*at, CPU_RATE_WINDOW)));
        kept.incidents
            .values_mut()
            .chain(kept.restarts.values_mut())
            .for_each(|times| times.retain(|at| is_kept(*at, INCIDENT_DELAY)));
        kept
    }

    /// Each restart with its pod. Those within one step of the query are one.
    pub(crate) fn distinct_restarts(&self) -> Vec<(&str, Timestamp)> {
        self.restarts.iter().flat_map(|(pod, times)| times.iter().map(|at| (&**pod, *at))).collect()
    }

    /// Each OOM kill of a container, or each eviction of the pods, with its pod. A query sees one at several steps.
    pub(crate) fn distinct_incidents(&self) -> Vec<(&str, Timestamp)> {
        let mut distinct = Vec::new();
        for (pod, times) in &self.incidents {
            let mut last = None;
            for at in times {
                if last.is_none_or(|last| elapsed(last, *at) > CPU_RATE_WINDOW) {
                    distinct.push((&**pod, *at));
                    last = Some(*at);
                }
            }
        }
        distinct
    }
}
