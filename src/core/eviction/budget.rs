//! `PodDisruptionBudget`s, and when they block an eviction.

use serde::Serialize;

/// A `PodDisruptionBudget`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetView {
    pub name: String,
    pub healthy: i64,
    pub needed: i64,
    /// `status.disruptionsAllowed`.
    pub allowed: i64,
    /// `status.expectedPods`.
    pub expected: i64,
    /// The message of its condition if the disruption controller cannot compute the status.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(rename = "trouble")]
    pub sync_error: String,
    /// Its `minAvailable` is an integer, so adding replicas allows disruptions.
    #[serde(skip)]
    pub has_integer_min_available: bool,
    /// Its `unhealthyPodEvictionPolicy` is `AlwaysAllow`.
    #[serde(skip)]
    pub always_allows_unhealthy: bool,
}

impl BudgetView {
    /// Whether it currently blocks the eviction of running pods that are not ready.
    pub const fn blocks_unhealthy(&self) -> bool {
        !self.always_allows_unhealthy && self.healthy < self.needed
    }

    /// Whether it allows no disruption even with all pods ready.
    pub const fn always_blocks(&self) -> bool {
        self.allowed <= 0 && self.expected > 0 && self.needed >= self.expected
    }
}
