//! Which changes are worth a review and a canary. The thresholds are judged by the back-test in
//! benches/README.md.

use super::Rule;
use super::proposal::{MIB, Proposal};
use crate::core::model::resources::ResourceKey;

/// A smaller cut is often raised again within weeks.
const MIN_CUT_PERCENT: u64 = 30;

/// A limit is raised before usage reaches it, but not by less than this.
const MIN_LIMIT_RAISE_PERCENT: u64 = 10;

/// What a cut must free over all pods.
const fn min_freed(key: ResourceKey) -> u64 {
    if key.is_cpu() { 50 } else { 64 * MIB }
}

/// A value as it is now.
pub(super) struct Existing {
    pub key: ResourceKey,
    pub amount: u64,
    /// Below this, it is raised however little.
    pub required: u64,
    /// The number of pods in which a cut frees capacity. `None` for a limit that no request follows.
    pub reserving_pods: Option<u64>,
}

impl Existing {
    /// The proposal, or the existing amount with the reason why the change is not made.
    pub(super) fn change_if_worthwhile(&self, proposal: Proposal) -> Proposal {
        let Some(objection) = self.objection(proposal.value) else { return proposal };
        // A rule that has stopped the cut just short of the amount holds the rest too.
        let rule = if self.key.is_limit() { proposal.rule } else { proposal.rule.or(Some(Rule::SmallCut)) };
        Proposal { value: self.amount, rule, reason: format!("{objection} ({})", proposal.reason), ..proposal }
    }

    fn objection(&self, proposed: u64) -> Option<String> {
        let shown = self.key.display(proposed);
        let difference = proposed.abs_diff(self.amount);
        let is_within = |percent: u64| difference.saturating_mul(100) < self.amount.saturating_mul(percent);
        if proposed < self.amount {
            if is_within(MIN_CUT_PERCENT) {
                return Some(format!("{shown} is less than {MIN_CUT_PERCENT}% lower"));
            }
            let freed = difference.saturating_mul(self.reserving_pods?);
            let min = min_freed(self.key);
            return (freed < min).then(|| format!("{shown} frees less than {}", self.key.display(min)));
        }
        if proposed == self.amount || self.amount < self.required {
            return None;
        }
        if !self.key.is_limit() {
            return Some(format!("not raised to {shown} until usage exceeds it"));
        }
        is_within(MIN_LIMIT_RAISE_PERCENT).then(|| format!("within {MIN_LIMIT_RAISE_PERCENT}% of {shown}"))
    }
}
