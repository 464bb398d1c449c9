//! Canary analysis: judges resized pods from raw counters against a control group, and reports inconclusive when the
//! data is insufficient.
//!
//! [`gate`] decides when to measure, [`evaluator`] defines the queries, and [`window`] gives each expected container a
//! state. `compare` and [`verdict`] reduce the states to a verdict, and [`AnalysisState`](state::AnalysisState) turns
//! verdicts into a decision. `engine` sends the queries through `metrics`.
//!
//! Start with [`evaluator`]. [`usage`] reads days of history instead of minutes, and [`caveat`] says what a check left open.

pub(crate) mod auto;
mod baseline;
pub(crate) mod blame;
pub mod caveat;
pub(crate) mod clusters;
pub(crate) mod compare;
pub mod coverage;
pub mod decimal;
pub(crate) mod early;
pub mod evaluator;
pub(crate) mod evaluator_state;
pub(crate) mod evaluators;
pub mod expected;
pub mod gate;
pub(crate) mod histogram;
pub(crate) mod http;
pub mod measurement;
pub(crate) mod message;
pub mod metric_names;
pub(crate) mod oom;
pub(crate) mod pod_names;
pub mod policy;
pub(crate) mod preflight;
pub(crate) mod provider;
pub mod sample;
pub(crate) mod secrets;
pub mod selector;
pub mod series;
pub mod sigv4;
pub mod source;
pub mod state;
pub(crate) mod store_message;
pub(crate) mod traffic;
pub(crate) mod unit;
pub mod usage;
pub mod verdict;
pub mod window;

#[cfg(test)]
mod tests;
