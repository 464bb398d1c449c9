//! Which checks a run makes, from its flags, its file and its change.
//!
//! | the user gives | the run has | listed as not requested |
//! |---|---|---|
//! | `--verify`, or nothing for a change that the default checks | `auto`, as far as it is possible | |
//! | `--verify` and a custom query | both | |
//! | `--analyze LIST`, with or without `--verify` | the list | what `auto` would add to it |
//! | only a custom query | the query | what `auto` would choose |

use std::collections::BTreeSet;

use super::auto;
use super::caveat::{Gap, GapReason, GapSubject, OptionalCheck};
use super::evaluators::promql;
use super::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::model::resources::ResourceKey;

/// Who asked for `auto`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Strictness {
    /// `--analyze`, which must cover the change.
    Required,
    /// `--verify` or the default, which takes what is possible.
    BestEffort,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Choice {
    /// Empty without an analysis. Preflight replaces `auto` by what the metrics allow.
    pub evaluators: Vec<EvaluatorSpec>,
    pub strictness: Strictness,
    pub not_requested: Option<Gap>,
}

/// `lowered` are the values that the run lowers.
pub(crate) fn choose(policy: &AnalysisPolicy, verify: bool, lowered: &BTreeSet<ResourceKey>) -> Choice {
    let mut chosen = policy.clone();
    let is_left_to_verify = verify && !policy.has_explicit_list();
    if is_left_to_verify && !policy.promql.is_empty() && !policy.selects(promql::NAME) {
        chosen.evaluators.push(EvaluatorSpec::named(promql::NAME));
    }

    let adds_auto = is_left_to_verify && !lowered.is_empty();
    if adds_auto {
        chosen.evaluators.push(EvaluatorSpec::named(auto::NAME));
    }

    let strictness = if adds_auto { Strictness::BestEffort } else { Strictness::Required };
    Choice { not_requested: not_requested(&chosen, lowered), evaluators: chosen.evaluators, strictness }
}

/// A run without an analysis says as a whole that its metrics are not checked.
fn not_requested(chosen: &AnalysisPolicy, lowered: &BTreeSet<ResourceKey>) -> Option<Gap> {
    let mut names = Vec::new();
    if chosen.is_enabled() && !chosen.selects(auto::NAME) {
        names.extend(auto::candidates(chosen, lowered).into_iter().map(|candidate| candidate.spec.name));
        names.dedup();
    }
    if !chosen.selects(promql::NAME) {
        names.extend(chosen.promql.iter().map(|query| promql::evaluator_name(&query.name)));
    }

    let mut subject = GapSubject::default();
    for name in &names {
        subject.push(name);
    }
    (!names.is_empty()).then_some(Gap { check: OptionalCheck::Metrics, subject, reason: GapReason::NotRequested })
}

#[cfg(test)]
mod tests;
