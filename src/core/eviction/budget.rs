//! `PodDisruptionBudget`s, and when they block an eviction.

use serde::Serialize;

use super::objects::TargetPod;
use crate::core::model::workload::disruption_budget::sync_remedy;

/// A `PodDisruptionBudget`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BudgetView {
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
    /// The `sync_error`, with its remedy if one is known.
    pub(crate) fn sync_failure(&self) -> String {
        let Self { name, sync_error, .. } = self;
        let remedy = sync_remedy(sync_error).map_or_else(String::new, |remedy| format!("; {remedy}"));
        format!("Kubernetes cannot compute PodDisruptionBudget {name} ({sync_error}{remedy})")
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
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum BudgetBlock {
    /// The API server refuses to evict a pod that several budgets select.
    MultipleBudgets(Vec<BudgetView>),
    /// The pod is running but not ready, and the budget protects such pods too.
    UnhealthyPod(BudgetView),
    /// The disruption controller cannot compute the budget's status.
    SyncFailed(BudgetView),
    /// The budget allows no disruption even with all pods ready.
    AlwaysBlocks(BudgetView),
    /// The budget allows no disruption now, but may once more pods are ready.
    Exhausted(BudgetView),
}

/// Checks a pod against the budgets that select it. Budgets do not apply to pending, finished or terminating pods.
pub(crate) fn budget_block(pod: &TargetPod, budgets: &[BudgetView]) -> Option<BudgetBlock> {
    if pod.is_pending || !pod.is_active() {
        return None;
    }
    match budgets {
        [] => None,
        // The status may be older than the spec.
        [budget] if budget.allowed > 0 && !budget.blocks_at_any_size => None,
        [budget] if !pod.ready && !budget.blocks_unhealthy() => None,
        [budget] if !budget.sync_error.is_empty() => Some(BudgetBlock::SyncFailed(budget.clone())),
        [budget] if !pod.ready => Some(BudgetBlock::UnhealthyPod(budget.clone())),
        [budget] if budget.always_blocks() => Some(BudgetBlock::AlwaysBlocks(budget.clone())),
        [budget] => Some(BudgetBlock::Exhausted(budget.clone())),
        _ => Some(BudgetBlock::MultipleBudgets(budgets.to_vec())),
    }
}

impl BudgetBlock {
    /// `None` if the pod can still leave after its replacement has started.
    pub(crate) fn reason_against_surge(&self) -> Option<String> {
        let budget = match self {
            Self::MultipleBudgets(_) => {
                return Some("it has several PodDisruptionBudgets, so it cannot be evicted".to_owned());
            }
            // It blocks a plain eviction too, and the replacement avoids a downtime once it is mended.
            Self::SyncFailed(_) => return None,
            Self::UnhealthyPod(budget) | Self::AlwaysBlocks(budget) | Self::Exhausted(budget) => budget,
        };

        let BudgetView { name, needed, expected, .. } = budget;
        if budget.blocks_at_any_size {
            // Detaching the pod would get around a budget that is meant to forbid every eviction.
            return Some(format!("PodDisruptionBudget {name} allows no eviction at any size"));
        }
        (needed > expected && *expected > 0)
            .then(|| format!("PodDisruptionBudget {name} needs {needed} pods of {expected}, so one more is not enough"))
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
        assert_eq!(budget_block(&unready_pod(), &budgets), Some(BudgetBlock::MultipleBudgets(budgets.to_vec())));
    }

    #[rstest]
    #[case::too_few_healthy(1, 2, true)]
    #[case::enough_healthy(2, 2, false)]
    #[case::none_needed_and_none_healthy(0, 0, true)]
    #[case::none_needed_and_one_healthy(1, 0, false)]
    fn one_budget_may_block_an_unready_pod(#[case] healthy: i64, #[case] needed: i64, #[case] blocks: bool) {
        let budgets = [budget(healthy, needed)];
        assert_eq!(
            budget_block(&unready_pod(), &budgets),
            blocks.then_some(BudgetBlock::UnhealthyPod(budgets[0].clone()))
        );
    }

    #[rstest]
    #[case::pending(TargetPod { is_pending: true, ..unready_pod() })]
    #[case::terminating(TargetPod { deleting_at: Some(Timestamp::UNIX_EPOCH), ..harness::pod(&[]) })]
    fn budgets_do_not_apply(#[case] pod: TargetPod, #[values(1, 2)] budget_count: usize) {
        assert_eq!(budget_block(&pod, &vec![budget(1, 2); budget_count]), None);
    }
}
