//! The recent throttling and memory figures that `status --verify` asks Prometheus for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::trouble::pods::reached_limit;
use crate::core::analysis::series::pod_names::PodNames;
use crate::core::analysis::usage::{Figure, UsageTarget, WorkloadUsage};
use crate::core::base::time::elapsed;
use crate::core::model::pod::current_usage::is_near_limit;
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadRef;

/// The windows, of which there are few so that workloads share their queries.
const WINDOW_MINUTES: [u64; 5] = [60, 30, 15, 5, 2];

/// A workload whose running containers have limits.
pub(crate) struct Limited {
    /// Those with a CPU limit.
    containers: BTreeSet<String>,
    /// It covers the last hour, or the time for which the pods have had their limits. `None` if that is too short.
    pub target: Option<UsageTarget>,
}

impl Limited {
    /// `None` if these pods have no limit.
    pub(crate) fn of(workload: &WorkloadRef, pods: &[&PodView], now: Timestamp) -> Option<Self> {
        let running = pods.iter().copied().filter(|pod| pod.is_running()).collect::<Vec<_>>();
        let limited = running.iter().flat_map(|pod| &pod.containers).filter(|(_, view)| {
            let limit = applied_resources(view).without_zero_limits().get(ResourceKey::LimitsCpu);
            limit.is_some() && view.role != ContainerRole::Init
        });
        let containers = limited.map(|(name, _)| name.to_string()).collect::<BTreeSet<_>>();

        let views = running.iter().flat_map(|pod| pod.containers.values()).collect::<Vec<_>>();
        let has_memory_limit = views.iter().any(|view| applied_resources(view).limits.memory.is_some());
        let is_memory_high = views.iter().any(|view| reached_limit(view, ResourceKey::LimitsMemory).is_some());
        let mut figures = BTreeSet::new();
        figures.extend((!containers.is_empty()).then_some(Figure::ThrottlingNow));
        figures.extend(has_memory_limit.then_some(Figure::ChildOomKills));
        figures.extend(is_memory_high.then_some(Figure::NeededMemoryNow));

        let oldest = running.iter().filter_map(|pod| pod.created_at).min();
        let since = running.iter().map(|pod| pod.resized_at).chain([oldest]).max().flatten();
        let unchanged_for = since.map_or(Duration::MAX, |since| elapsed(since, now));
        let window = WINDOW_MINUTES.into_iter().map(Duration::from_mins).find(|window| *window <= unchanged_for);
        let target =
            window.map(|window| UsageTarget::new(&workload.namespace, PodNames::of(workload), window, figures.clone()));
        (!figures.is_empty()).then_some(Self { containers, target })
    }

    /// The percentage of each container that has data.
    pub(crate) fn throttled(&self, usage: &WorkloadUsage) -> BTreeMap<String, u64> {
        let known = self.containers.iter().filter(|_| usage.incomplete.is_none());
        known.filter_map(|name| Some((name.clone(), usage.summary(name).throttled_percent_now?))).collect()
    }

    pub(crate) fn is_covered_by(&self, throttled: &BTreeMap<String, u64>) -> bool {
        self.containers.iter().all(|name| throttled.contains_key(name))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct RecentMemory {
    pub has_worker_kills: bool,
    needed: Option<u64>,
}

impl RecentMemory {
    pub(crate) fn by_container(usage: &WorkloadUsage) -> BTreeMap<String, Self> {
        let mut containers = BTreeMap::new();
        for name in usage.container_names().filter(|_| !usage.may_be_foreign) {
            let summary = usage.summary(name);
            let needed = summary.needed_memory_now.filter(|_| usage.incomplete.is_none());
            containers.insert(name.clone(), Self { has_worker_kills: summary.oom_kills > Some(0), needed });
        }
        containers
    }

    /// Whether the usage without page cache is known.
    pub(crate) const fn is_measured(self) -> bool {
        self.needed.is_some()
    }

    /// Whether only page cache brings the container near this limit.
    pub(super) fn has_room_below(self, limit: u64) -> bool {
        self.needed.is_some_and(|needed| !is_near_limit(needed, limit))
    }
}
