//! A workload whose usage history is to be read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::Signal;
use crate::core::analysis::series::pod_names::PodNames;
use crate::core::base::time::elapsed;
use crate::core::model::pod::{ContainerState, PodPhase, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::team_settings::percentiles::Percentiles;
use crate::core::model::workload::WorkloadRef;

pub(crate) const MAX_INGESTION_DELAY: Duration = Duration::from_mins(15);

/// What is wanted of a history. `UsageSummary` and `UsageHistory` describe the results.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Figure {
    /// With the chart, and how much of the period has data.
    MemoryPeak,
    /// This takes a query for each container.
    MemoryPeakTime,
    /// The percentiles and patterns of CPU and memory usage.
    Levels,
    /// The pods may run for less than the rate window, so their CPU level is that of the usage between two samples.
    ShortRuns,
    RecentLevels,
    MemoryHistogram,
    MemoryTotalPeak,
    PageCache,
    /// Every point of the busiest pod, for a chart and for comparison with any value.
    CpuSamples,
    CpuPeak,
    CpuTotalPeak,
    CpuStartup,
    Throttling,
    ThrottlingNow,
    NeededMemoryNow,
    Restarts,
    OomKills,
    ChildOomKills,
    Timeline(Signal),
    /// This and the next three are those of `Extremes`.
    HighestMemory,
    HighestUncached,
    HighestKilledLimit,
    CpuNow,
}

#[derive(Clone, Debug)]
pub struct UsageTarget {
    pub(crate) namespace: String,
    pub(crate) names: PodNames,
    /// Oldest first. The history must have one of them.
    pub(crate) running: Vec<RunningPod>,
    /// The number of their containers, by which queries are sized.
    pub(crate) running_containers: usize,
    /// How far to look back.
    pub(crate) span: Duration,
    pub figures: BTreeSet<Figure>,
    pub(crate) percentiles: Percentiles,
    /// By container, the working set above which page cache must be told apart from other memory.
    pub(crate) cache_thresholds: BTreeMap<String, MemoryThreshold>,
    /// The values whose symptoms the follow-up check looks for.
    pub(crate) lowered: BTreeSet<ResourceKey>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RunningPod {
    pub started: Option<Timestamp>,
    pub name: Box<str>,
    pub node: Option<String>,
}

impl RunningPod {
    fn of(pod: &PodView) -> Self {
        Self { started: started_at(pod), name: pod.name.clone(), node: pod.node.as_ref().map(ToString::to_string) }
    }

    /// Whether it has run for so long that any store of its cluster has it.
    pub(super) fn must_have_data(&self, now: Timestamp) -> bool {
        self.started.is_some_and(|started| elapsed(started, now) > MAX_INGESTION_DELAY)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryThreshold {
    pub steady: u64,
    pub peak: u64,
}

impl UsageTarget {
    pub(crate) fn new(namespace: &str, names: PodNames, span: Duration, figures: BTreeSet<Figure>) -> Self {
        Self {
            namespace: namespace.to_owned(),
            names,
            running: Vec::new(),
            running_containers: 0,
            span,
            figures,
            percentiles: Percentiles::default(),
            cache_thresholds: BTreeMap::new(),
            lowered: BTreeSet::new(),
        }
    }

    /// With the figures that `WorkloadUsage::history` needs.
    pub fn for_history(workload: &WorkloadRef, span: Duration) -> Self {
        let figures = [Figure::MemoryPeak, Figure::CpuSamples, Figure::Restarts, Figure::OomKills];
        Self::new(&workload.namespace, PodNames::of(workload), span, figures.into())
    }

    /// Whether it is for the hazards of a decrease.
    pub(super) fn has_only_extremes(&self) -> bool {
        self.figures.iter().all(|figure| {
            matches!(
                figure,
                Figure::HighestMemory | Figure::HighestUncached | Figure::HighestKilledLimit | Figure::CpuNow
            )
        })
    }

    /// Whether it is for `status --verify`.
    pub(super) fn has_only_timelines(&self) -> bool {
        self.figures.iter().all(|figure| {
            matches!(
                figure,
                Figure::Timeline(_)
                    | Figure::OomKills
                    | Figure::ThrottlingNow
                    | Figure::ChildOomKills
                    | Figure::NeededMemoryNow
            )
        })
    }

    /// Adds what the risks of these values need, so that a plan finds the same ones as `recommend`.
    pub(crate) fn add_risk_figures(&mut self, values: &ContainerResources) {
        self.figures.insert(Figure::Levels);
        for request in values.settings().filter(|setting| setting.slot.key == ResourceKey::RequestsMemory) {
            self.cache_thresholds
                .insert(request.slot.container, MemoryThreshold { steady: request.amount, peak: u64::MAX });
        }
    }

    /// Sets the workload's pods, of which the running ones count.
    #[must_use]
    pub(crate) fn with_pods<'a>(mut self, pods: impl IntoIterator<Item = &'a PodView>) -> Self {
        let running = pods.into_iter().filter(|pod| pod.phase == PodPhase::Running).collect::<Vec<_>>();
        self.running_containers = running.iter().flat_map(|pod| pod.containers.values()).count();
        self.running = running.into_iter().map(RunningPod::of).collect();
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
