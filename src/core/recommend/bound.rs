//! The bounds of a value, and the one place where they are applied.
//!
//! A limit is 2Gi, and usage suggests 512Mi:
//!
//! | bounds | value | its reason is that of |
//! |---|---|---|
//! | `stops_cut` at 1Gi | 1Gi | the bound |
//! | `stops_cut` at 3Gi | 2Gi | the bound |
//! | `minimum` 3Gi | 3Gi | the bound |
//! | `minimum` 3Gi, `maximum` 2560Mi | 2560Mi | the later bound |
//!
//! # When bounds conflict
//!
//! | conflict | result |
//! |---|---|
//! | `kapr.dev/min`, a symptom or an OOM kill asks for more than `kapr.dev/max` | `kapr.dev/max` wins |
//! | a LimitRange's minimum or ratio asks for a request above `kapr.dev/max` | the LimitRange wins |
//! | `kapr.dev/min` is above a LimitRange's maximum | the LimitRange wins |
//! | a request's minimum is above its limit | the limit is raised to make room |
//! | a limit must rise above its request's maximum | the limit rises alone, except in a Guaranteed pod, where the maximum bounds both |

use super::proposal::Proposal;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Bound {
    effect: Effect,
    /// With its reason.
    amount: Proposal,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Effect {
    StopsCut,
    Minimum,
    Maximum,
}

impl Bound {
    /// The value is not lowered below `amount`, but is not raised to it either.
    pub(super) const fn stops_cut(amount: Proposal) -> Self {
        Self { effect: Effect::StopsCut, amount }
    }

    pub(super) const fn minimum(amount: Proposal) -> Self {
        Self { effect: Effect::Minimum, amount }
    }

    pub(super) const fn maximum(amount: Proposal) -> Self {
        Self { effect: Effect::Maximum, amount }
    }
}

/// Where bounds conflict, the later one wins. The bound that decides the value supplies its reason.
pub(super) fn apply(from_usage: Proposal, current: u64, bounds: Vec<Bound>) -> Proposal {
    bounds.into_iter().fold(from_usage, |proposal, bound| match bound.effect {
        Effect::StopsCut => proposal.not_lowered_below(bound.amount, current),
        Effect::Minimum => proposal.at_least(bound.amount),
        Effect::Maximum => proposal.at_most(bound.amount),
    })
}
