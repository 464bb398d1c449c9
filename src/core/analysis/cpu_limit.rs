//! Whether a CPU limit holds a container back. The findings of `status` and the guard of a run both ask this.
//!
//! It is no analysis: it has no control group, and it never passes anything.

use serde::{Deserialize, Serialize};

use super::usage::HEAVY_THROTTLING;
use crate::core::model::pod::current_usage::is_near_limit;
use crate::core::model::resources::quantity::Millicores;

/// One container of one pod.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct CpuSample {
    /// The share of its active periods.
    pub throttled_percent: Option<u64>,
    pub millicores: Option<u64>,
}

/// Pods that a run's CPU limit holds back. A record of 0.12.0 may have this for a step that has passed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Throttling {
    pub container: Box<str>,
    pub limit: Millicores,
    pub pods: usize,
    /// Their mean share of throttled periods. `None` if only their usage is known, which is at the limit.
    pub percent: Option<u64>,
    /// They had no limit before, and no resize can remove one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_added: bool,
}

impl CpuSample {
    pub(crate) fn heavy_throttling(self) -> Option<u64> {
        self.throttled_percent.filter(|percent| *percent >= HEAVY_THROTTLING)
    }

    pub(crate) fn is_at(self, limit: u64) -> bool {
        self.millicores.is_some_and(|used| is_near_limit(used, limit))
    }
}

impl std::fmt::Display for Throttling {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { container, limit, pods, percent, .. } = self;
        let state = percent
            .map_or_else(|| "at that CPU limit".to_owned(), |percent| format!("throttled {percent}% of the time"));
        let noun = if *pods == 1 { "pod" } else { "pods" };
        write!(f, "with a limit of {limit}, container {container} is {state} in {pods} {noun}")
    }
}
