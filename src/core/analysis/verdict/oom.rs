//! OOM kills of child processes. The container survives them, so they show in a metric but not in pod status.
//!
//! If a control pod or the pod's baseline has `n > 0` kills, a canary pod fails only above `2n + 2`. A kill fails the
//! step at the first measurement, with any aggregation. If the server never had the counter, usage is judged alone,
//! with a warning.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::analysis::measurement::sample::SampleValue;

/// The OOM kill counter of one container instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OomCounter {
    /// The value at the end of the window.
    pub total: u64,
    pub in_window: u64,
}

/// The counters above zero, by container.
pub(crate) type OomCounters = BTreeMap<Box<str>, OomCounter>;

/// The kills in one container during the run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OomKills {
    pub container: Box<str>,
    pub count: u64,
}

impl OomKills {
    /// The kills of the container with the most kills since the baseline, including kills between the resize and the
    /// window. Without a baseline, or after a counter reset, only the kills in the window count.
    pub fn since(baseline: Option<&SampleValue>, current: &SampleValue) -> Option<Self> {
        let kills = current.oom_counters.iter().map(|(container, counter)| {
            let earlier = baseline.map(|baseline| baseline.oom_counters.get(container).map_or(0, |old| old.total));
            let count = earlier.and_then(|earlier| counter.total.checked_sub(earlier)).unwrap_or(counter.in_window);
            Self { container: container.clone(), count }
        });
        kills.filter(|kills| kills.count > 0).max_by_key(|kills| kills.count)
    }

    /// The kills that began with the resize. `control_kills` is the highest count among the control pods.
    pub(crate) fn caused_by_resize(
        baseline: Option<&SampleValue>,
        current: &SampleValue,
        control_kills: u64,
    ) -> Option<Self> {
        let kills = Self::since(baseline, current)?;
        let in_window = |value: &SampleValue| value.oom_counters.get(&kills.container).map_or(0, |c| c.in_window);
        // If kills also occur without the resize, the count must more than double, with a margin for small counts.
        let exceeds = |count: u64, usual: u64| usual == 0 || count > usual.saturating_mul(2).saturating_add(2);
        let exceeds_baseline = exceeds(in_window(current), baseline.map_or(0, in_window));
        (exceeds_baseline && exceeds(kills.count, control_kills)).then_some(kills)
    }
}

impl fmt::Display for OomKills {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let processes = if self.count == 1 { "process was" } else { "processes were" };
        write!(f, "container {}: {} {processes} OOM-killed", self.container, self.count)
    }
}
