//! The recent throttling that `status --verify` asks Prometheus for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use crate::core::analysis::series::pod_names::PodNames;
use crate::core::analysis::usage::{Figure, UsageTarget, WorkloadUsage};
use crate::core::base::time::elapsed;
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadRef;

/// The windows, of which there are few so that workloads share their queries.
const WINDOW_MINUTES: [u64; 5] = [60, 30, 15, 5, 2];

/// A workload whose running containers have CPU limits.
pub(crate) struct Limited {
    containers: BTreeSet<String>,
    /// It covers the last hour, or the time for which the pods have had their limits. `None` if that is too short.
    pub target: Option<UsageTarget>,
}

impl Limited {
    /// `None` if nothing can throttle these pods.
    pub(crate) fn of(workload: &WorkloadRef, pods: &[&PodView], now: Timestamp) -> Option<Self> {
        let running = pods.iter().copied().filter(|pod| pod.is_running()).collect::<Vec<_>>();
        let limited = running.iter().flat_map(|pod| &pod.containers).filter(|(_, view)| {
            let limit = applied_resources(view).without_zero_limits().get(ResourceKey::LimitsCpu);
            limit.is_some() && view.role != ContainerRole::Init
        });
        let containers = limited.map(|(name, _)| name.to_string()).collect::<BTreeSet<_>>();

        let oldest = running.iter().filter_map(|pod| pod.created_at).min();
        let since = running.iter().map(|pod| pod.resized_at).chain([oldest]).max().flatten();
        let unchanged_for = since.map_or(Duration::MAX, |since| elapsed(since, now));
        let window = WINDOW_MINUTES.into_iter().map(Duration::from_mins).find(|window| *window <= unchanged_for);
        let target = window.map(|window| {
            UsageTarget::new(&workload.namespace, PodNames::of(workload), window, [Figure::ThrottlingNow].into())
        });
        (!containers.is_empty()).then_some(Self { containers, target })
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
