//! Canary analysis: judges resized pods from raw counters against a control group, and reports inconclusive when the
//! data is insufficient.
//!
//! [`measurement::gate`] decides when to measure, [`evaluator`] defines the queries, and [`measurement::window`] gives each expected container a
//! state. `compare` and [`verdict`] reduce the states to a verdict, and [`AnalysisState`](state::AnalysisState) turns
//! verdicts into a decision. `engine` sends the queries through `metrics`.
//!
//! Start with [`evaluator`]. [`usage`] reads days of history instead of minutes, and [`caveat`] says what a check left open.

pub(crate) mod auto;
pub(crate) mod caveat;
pub(crate) mod choice;
pub(crate) mod cpu_limit;
pub mod evaluator;
pub(crate) mod evaluators;
pub(crate) mod http;
pub mod measurement;
pub mod policy;
pub(crate) mod preflight;
pub(crate) mod query_trial;
pub mod series;
pub mod source;
pub mod state;
pub mod usage;
pub mod verdict;

#[cfg(test)]
mod tests;
