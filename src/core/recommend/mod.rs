//! Recommendations from usage history: selection of the workloads and containers, and the constraints on their values.
//!
//! Start with `sizing`, which has the rules for the values. Only the bound for a short history scales a current value,
//! so `recommend` is otherwise idempotent.
//!
//! `recommend` drafts values, runs the real preflight on each draft that a rollout can apply, and withdraws those that
//! it refuses. Each bound of a value names its `Rule`, by which `balance.rs` sums up what is not freed.
//! `alternatives.rs` drafts again to tell what a flag or another HPA target would free. `room.rs` fits the higher
//! requests of `--all-values` into quotas and nodes. `pools/` tells how many nodes could go.

mod alternatives;
mod autoscaler;
mod balance;
mod bound;
mod candidate;
mod demand;
mod draft;
mod findings;
mod node_fill;
mod note;
mod past_runs;
pub(crate) mod pools;
mod proposal;
mod replacement;
mod result;
mod room;
mod rule;
mod saturation;
mod sidecars;
mod sizing;
mod skip;
mod totals;
mod unused;
mod value_bounds;
mod worth;

pub(crate) use self::alternatives::{Alternatives, Flag, TargetReplacement};
pub(crate) use self::balance::{Balance, Capacity};
pub(crate) use self::candidate::{Candidate, Subject, is_short_lived};
pub(crate) use self::node_fill::NodeFill;
pub(crate) use self::note::{Note, NoteKind};
pub(crate) use self::replacement::Inclusion;
pub(crate) use self::result::{ContainerRecommendation, WorkloadRecommendation};
pub(crate) use self::room::{Fit, Growth, Room};
pub(crate) use self::rule::Rule;
pub(crate) use self::sidecars::SidecarRecommendation;
pub(crate) use self::sizing::Margins;
pub(crate) use self::skip::SkipReason;
pub(crate) use self::totals::{FlagAdvice, Holding, Totals, requests_of};
use super::preflight::limit_range::LimitRanges;
use super::preflight::runtime::Heap;
pub(crate) use crate::core::analysis::usage::MIN_HISTORY;
use crate::core::model::team_settings::percentiles::Percentiles;
use crate::core::record::journal::Record;
use crate::core::status::followup::CheckedCut;

/// The user's settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub margins: Margins,
    /// A throttled CPU limit rises by the margin too, and is not doubled.
    pub keeps_limit_margin: bool,
    pub percentiles: Percentiles,
    /// Also lower limits.
    pub lower_limits: bool,
    /// In a Burstable pod, a memory request need not stay equal to its limit.
    pub overcommit_memory: bool,
}

/// What constrains a workload's values, besides its pods.
#[derive(Clone, Copy, Debug)]
pub struct Constraints<'a> {
    pub options: Options,
    pub record: &'a Record,
    /// The lowered values that have regressed.
    pub regressed: &'a [CheckedCut],
    pub limit_ranges: LimitRanges,
    /// The heap settings, each with the name of its container.
    pub heaps: &'a [(String, Heap)],
    /// By container name, how much its memory-backed volumes can hold.
    pub memory_volumes: &'a [(String, u64)],
    pub server_minor: u32,
    pub now: jiff::Timestamp,
}

#[cfg(test)]
mod balance_tests;
#[cfg(test)]
mod kill_tests;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod proportion_tests;
#[cfg(test)]
mod raise_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod weekly_tests;
