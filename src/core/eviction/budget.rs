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
    /// Its `maxUnavailable` is 0, or its `minAvailable` is 100%.
    #[serde(skip)]
    pub blocks_at_any_size: bool,
}

impl BudgetView {
    /// Whether the sync failed because the pods' owner has no scale subresource. The disruption controller needs one
    /// unless `minAvailable` is an integer.
    pub(crate) fn lacks_scale_subresource(&self) -> bool {
        self.sync_error.ends_with("does not implement the scale subresource")
    }

    /// Whether it currently blocks the eviction of running pods that are not ready. The API server exempts them from
    /// a budget that is met, unless `desiredHealthy` is zero.
    pub(crate) const fn blocks_unhealthy(&self) -> bool {
        let is_exempt = self.always_allows_unhealthy || (self.needed > 0 && self.healthy >= self.needed);
        !is_exempt && self.allowed <= 0
    }

    /// Whether it allows no disruption even with all pods ready.
    pub(crate) const fn always_blocks(&self) -> bool {
        self.allowed <= 0 && self.expected > 0 && self.needed >= self.expected
    }
}

/// Why PDBs block a pod's eviction now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BudgetBlock<'a> {
    /// The API server refuses to evict a pod that several budgets select.
    MultipleBudgets(&'a [BudgetView]),
    /// The pod is running but not ready, and the budget protects such pods too.
    UnhealthyPod(&'a BudgetView),
    /// The disruption controller cannot compute the budget's status.
    SyncFailed(&'a BudgetView),
    /// The budget allows no disruption even with all pods ready.
    AlwaysBlocks(&'a BudgetView),
    /// The budget allows no disruption now, but may once more pods are ready.
    Exhausted(&'a BudgetView),
}

/// Checks a pod against the budgets that select it. Budgets do not apply to pending, finished or terminating pods.
pub(crate) fn budget_block<'a>(pod: &TargetPod, budgets: &'a [BudgetView]) -> Option<BudgetBlock<'a>> {
    if pod.is_pending || !pod.is_active() {
        return None;
    }
    match budgets {
        [] => None,
        [budget] if budget.allowed > 0 || (!pod.ready && !budget.blocks_unhealthy()) => None,
        [budget] if !budget.sync_error.is_empty() => Some(BudgetBlock::SyncFailed(budget)),
        [budget] if !pod.ready => Some(BudgetBlock::UnhealthyPod(budget)),
        [budget] if budget.always_blocks() => Some(BudgetBlock::AlwaysBlocks(budget)),
        [budget] => Some(BudgetBlock::Exhausted(budget)),
        _ => Some(BudgetBlock::MultipleBudgets(budgets)),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use rstest::rstest;

    use super::*;
    use crate::core::eviction::tests::harness;

    /// A budget that selects three pods.
    fn budget(healthy: i64, needed: i64) -> BudgetView {
        BudgetView { healthy, needed, allowed: (healthy - needed).max(0), expected: 3, ..BudgetView::default() }
    }

    fn unready_pod() -> TargetPod {
        TargetPod { ready: false, ..harness::pod(&[]) }
    }

    #[test]
    fn multiple_budgets_block_an_unready_pod() {
        let lenient = BudgetView { always_allows_unhealthy: true, ..budget(2, 1) };
        let budgets = [lenient.clone(), lenient];
        assert_eq!(budget_block(&unready_pod(), &budgets), Some(BudgetBlock::MultipleBudgets(&budgets)));
    }

    #[rstest]
    #[case::too_few_healthy(1, 2, true)]
    #[case::enough_healthy(2, 2, false)]
    #[case::none_needed_and_none_healthy(0, 0, true)]
    #[case::none_needed_and_one_healthy(1, 0, false)]
    fn one_budget_may_block_an_unready_pod(#[case] healthy: i64, #[case] needed: i64, #[case] blocks: bool) {
        let budgets = [budget(healthy, needed)];
        assert_eq!(budget_block(&unready_pod(), &budgets), blocks.then_some(BudgetBlock::UnhealthyPod(&budgets[0])));
    }

    #[rstest]
    #[case::pending(TargetPod { is_pending: true, ..unready_pod() })]
    #[case::terminating(TargetPod { deleting_at: Some(Timestamp::UNIX_EPOCH), ..harness::pod(&[]) })]
    fn budgets_do_not_apply(#[case] pod: TargetPod, #[values(1, 2)] budget_count: usize) {
        assert_eq!(budget_block(&pod, &vec![budget(1, 2); budget_count]), None);
    }
}
