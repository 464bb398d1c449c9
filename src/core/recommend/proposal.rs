//! A proposed value with the reason for it. The bound that decides the value also supplies the reason.

use super::Rule;
use crate::core::model::resources::ResourceKey;

pub(super) const MIB: u64 = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Proposal {
    pub value: u64,
    /// The value before rounding and the minimum change.
    pub unrounded: u64,
    pub reason: String,
    /// Set if a rule has decided it, and not usage.
    pub rule: Option<Rule>,
}

impl Proposal {
    pub(super) fn new(value: u64, reason: impl Into<String>) -> Self {
        Self { value, unrounded: value, reason: reason.into(), rule: None }
    }

    pub(super) fn by(self, rule: Rule) -> Self {
        Self { rule: Some(rule), ..self }
    }

    pub(super) fn rounded(key: ResourceKey, unrounded: u64, reason: impl Into<String>) -> Self {
        Self { value: round_up(key, unrounded), ..Self::new(unrounded, reason) }
    }

    /// `base` plus `margin` percent, rounded up, with a reason such as `peak usage 100Mi + 25%`.
    pub(super) fn with_margin(key: ResourceKey, label: &str, base: u64, margin: u32) -> Self {
        let value = base.saturating_add(base.saturating_mul(margin.into()).div_ceil(100).max(1));
        // Show memory in whole Mi, because a measured value is rarely a whole number of any unit.
        let shown = if key.is_cpu() { base } else { base.div_ceil(MIB).saturating_mul(MIB) };
        Self::rounded(key, value, format!("{label} {} + {margin}%", key.display(shown)))
    }

    pub(super) fn at_least(self, bound: impl Into<Option<Self>>) -> Self {
        let Some(bound) = bound.into() else { return self };
        Self { unrounded: self.unrounded.max(bound.unrounded), ..if bound.value > self.value { bound } else { self } }
    }

    pub(super) fn at_most(self, bound: impl Into<Option<Self>>) -> Self {
        let Some(bound) = bound.into() else { return self };
        // A maximum holds nothing, so the rule remains the one that has lifted the value.
        Self {
            rule: self.rule,
            unrounded: self.unrounded.min(bound.unrounded),
            ..if bound.value < self.value { bound } else { self }
        }
    }

    /// Like [`Self::at_most`], but it keeps its reason.
    pub(super) fn capped(self, max: u64) -> Self {
        Self { value: self.value.min(max), unrounded: self.unrounded.min(max), ..self }
    }

    /// For a bound above `current`, whose reason would otherwise suggest an increase.
    pub(super) fn explaining_stop(self, current: u64) -> Self {
        if self.value > current { Self { reason: format!("not lowered: {}", self.reason), ..self } } else { self }
    }

    /// Like [`Self::at_least`], for a bound that only stops a decrease of `current` and never causes an increase.
    pub(super) fn not_lowered_below(self, bound: impl Into<Option<Self>>, current: u64) -> Self {
        self.at_least(bound.into().map(|bound| bound.capped(current)))
    }
}

/// Rounds up to a value that a person would write, such as `120m` or `384Mi`. The step for memory is 1/16 of the power
/// of two below the value, and at least 4Mi.
pub(super) fn round_up(key: ResourceKey, value: u64) -> u64 {
    let step = match value {
        _ if !key.is_cpu() => ((1 << value.max(1).ilog2()) / 16).max(4 * MIB),
        0..=100 => 5,
        101..=500 => 10,
        501..=2000 => 50,
        _ => 100,
    };
    value.div_ceil(step).saturating_mul(step)
}
