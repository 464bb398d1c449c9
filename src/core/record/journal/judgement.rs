//! What a run records about the hazards of its values, so that its steps, `resume` and `adopt` do not ask again.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::model::resources::Slot;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Judgement {
    pub nature: Nature,
    /// What `--force` has overridden.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
    /// The containers whose usage exceeded their new memory limit only by page cache. A step cannot tell that.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub page_cache: BTreeSet<String>,
}

/// What a run does to the running pods.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Nature {
    /// Its preflight did not look for known harm, so its steps do not either.
    #[default]
    Unjudged,
    /// It lowers a value of the pods, or keeps their values.
    Decrease,
    /// It raises a value of the pods and lowers none, whatever the template or an unfinished run has.
    Increase,
    /// Its values come from the branch of a `commit --revert`.
    Revert,
}

/// One hazard that `--force` has overridden.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Override {
    pub slot: Slot,
    /// The value that was forced.
    pub amount: u64,
    pub harm: Harm,
    pub at: Timestamp,
    /// The hazard as it was printed.
    pub message: String,
}

/// What kapr knows against a value. Amounts are in millicores or bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum Harm {
    /// A pod uses more than the limit now.
    Usage { amount: u64 },
    /// A pod has used this much memory within the last week.
    Peak { bytes: u64 },
    /// A container was OOM-killed at this limit within the last week. Prometheus gives no time.
    Kill { limit: u64, at: Option<Timestamp> },
    /// The limit does not exceed a heap of this size.
    Heap { bytes: u64 },
    /// That of `kapr.dev/min`. `None` if the annotation is invalid.
    Minimum { amount: Option<u64> },
    /// A selector has chosen a workload with `kapr.dev/ignore`.
    Ignored,
    /// An HPA would run more pods.
    MorePods,
    /// The limit keeps an HPA from reaching its target.
    UnreachableTarget,
}

/// A peak may still be rising when it is overridden.
const PEAK_GROWTH_PERCENT: u64 = 10;

impl Judgement {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Harm {
    /// Whether `other` is this usage, which may double before a runaway pod has its limit.
    pub(crate) const fn includes(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::Usage { amount }, Self::Usage { amount: later } | Self::Peak { bytes: later }) if later <= amount.saturating_mul(2)
        )
    }
}

impl Override {
    /// Whether `harm` is the one that the user has accepted, and no later or worse one.
    pub(crate) fn covers(&self, harm: Harm) -> bool {
        match (self.harm, harm) {
            // A cap is meant to throttle, however far the demand rises.
            (Harm::Usage { .. }, Harm::Usage { .. }) if self.slot.key.is_cpu() => true,
            (usage @ Harm::Usage { .. }, _) => usage.includes(harm),
            (Harm::Peak { bytes: accepted } | Harm::Kill { limit: accepted, .. }, Harm::Peak { bytes }) => {
                bytes <= accepted.saturating_add(accepted / 100 * PEAK_GROWTH_PERCENT)
            }
            (Harm::Kill { limit: accepted, .. }, Harm::Kill { limit, at }) => limit <= accepted && at <= Some(self.at),
            (Harm::Heap { bytes: accepted }, Harm::Heap { bytes }) => bytes <= accepted,
            (Harm::Minimum { amount: accepted }, Harm::Minimum { amount }) => amount <= accepted,
            (accepted, harm) => accepted == harm,
        }
    }
}
