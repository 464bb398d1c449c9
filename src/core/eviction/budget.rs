//! `PodDisruptionBudget`s, and when they block an eviction.

use serde::Serialize;

use super::objects::TargetPod;

/// A `PodDisruptionBudget`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BudgetView {
    pub name: String,
    /// `status.currentHealthy`.
    pub healthy: i64,
    /// `status.desiredHealthy`.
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
    /// Whether the sync failed because the pods' owner has no scale subresource. The disruption controller needs one
    /// unless `minAvailable` is an integer.
    pub(crate) fn lacks_scale_subresource(&self) -> bool {
        self.sync_error.ends_with("does not implement the scale subresource")
    }

    /// Whether it currently blocks the eviction of running pods that are not ready.
    pub(crate) const fn blocks_unhealthy(&self) -> bool {
        !self.always_allows_unhealthy && self.healthy < self.needed
    }

    /// Whether it allows no disruption even with all pods ready.
    pub(crate) const fn always_blocks(&self) -> bool {
        self.allowed <= 0 && self.expected > 0 && self.needed >= self.expected
    }
}

/// Why PDBs block a pod's eviction now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BudgetBlock<'a> {
    /// The API server refuses to evict a pod that several budgets select.
    MultipleBudgets(&'a [BudgetView]),
    /// The pod is running but not ready, and the budget protects such pods too.
    UnhealthyPod(&'a BudgetView),
    SyncFailed(&'a BudgetView),
    NeverAllows(&'a BudgetView),
    /// Waiting may help.
    Exhausted(&'a BudgetView),
}

/// Checks a pod against the budgets that select it. Budgets do not apply to pending, finished or terminating pods.
pub(crate) fn budget_block<'a>(pod: &TargetPod, budgets: &'a [BudgetView]) -> Option<BudgetBlock<'a>> {
    let may_be_running = pod.node.is_some() && pod.is_active();
    match budgets {
        [] => None,
        [budget] if !pod.ready => {
            (may_be_running && budget.blocks_unhealthy()).then_some(BudgetBlock::UnhealthyPod(budget))
        }
        [budget] if budget.allowed > 0 => None,
        [budget] if !budget.sync_error.is_empty() => Some(BudgetBlock::SyncFailed(budget)),
        [budget] if budget.always_blocks() => Some(BudgetBlock::NeverAllows(budget)),
        [budget] => Some(BudgetBlock::Exhausted(budget)),
        _ => pod.ready.then_some(BudgetBlock::MultipleBudgets(budgets)),
    }
}
