//! The CPU limit to try after heavy throttling. `status` and `recommend` both ask here.

/// Advice for throttling that has outlasted a raise, as a sentence without its period.
pub(crate) const REMOVAL_ADVICE: &str =
    "the last raise has not ended the throttling; the alternative is to remove the CPU limit, which needs new pods";

/// What is known about a throttled limit. All amounts are in millicores.
#[derive(Clone, Copy, Default)]
pub(crate) struct Throttling {
    pub limit: u64,
    /// The amount from before the decrease that has led to this limit.
    pub before_cut: Option<u64>,
    /// The amount to which the last run has raised the limit, in an incident that goes on.
    pub failed_raise: Option<u64>,
    /// In percent. Set if a small step is wanted.
    pub margin: Option<u32>,
}

/// Throttling does not show how much was missing, and a limit reserves nothing, so the step is large.
pub(crate) fn limit_after_throttling(throttling: Throttling) -> u64 {
    let Throttling { limit, before_cut, failed_raise, margin } = throttling;
    let after_failure = failed_raise.map(|tried| tried.saturating_mul(4));
    let step = margin.map_or(limit, |percent| limit.saturating_mul(percent.into()).div_ceil(100).max(1));
    before_cut.or(after_failure).unwrap_or(limit.saturating_add(step))
}
