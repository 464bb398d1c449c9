//! `--analyze auto`: selects evaluators from the values that a run lowers and from the series that exist.
//!
//! The throttling threshold of `auto` was chosen on the detection benchmark's workloads: over 30 s, generous limits
//! were throttled in at most 0.03 of the periods, and limits that raised the client's p99 to 260 ms or more in 0.03 to
//! 1.00, often below 0.25.

use std::collections::BTreeSet;

use super::evaluator::Evaluator;
use super::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, http_requests, memory_headroom, memory_pressure, restarts,
};
use super::http::HttpSource;
use super::policy::{AnalysisPolicy, Chosen, ControlMode, EvaluatorSpec};
use crate::core::analysis::caveat::{CPU_CONTENTION, Gap, GapReason, GapSubject, OptionalCheck};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::source::coverage::Coverage;
use crate::core::model::resources::ResourceKey;

pub(crate) const NAME: &str = "auto";

/// The `cpu-throttling` threshold that `auto` sets. A request that arrives in a throttled period waits for up to 100
/// ms, so tail latency suffers long before the ratio reaches the default threshold of 0.25.
pub(crate) const THROTTLING_THRESHOLD_PERCENT: u32 = 4;

/// `auto` has no evaluator of its own: preflight replaces it.
pub(crate) fn make(_policy: &AnalysisPolicy, _spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    Vec::new()
}

/// An evaluator that `auto` selects if its metrics exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub spec: EvaluatorSpec,
    /// What it checks, for messages.
    pub subject: &'static str,
    /// The lowered value whose effect it measures.
    pub lowered_key: Option<ResourceKey>,
}

impl Candidate {
    /// Usage above a memory request harms a pod only under node pressure, so it is a warning of preflight and fails no
    /// step.
    pub(super) fn is_advisory(&self) -> bool {
        self.lowered_key == Some(ResourceKey::RequestsMemory)
    }
}

/// What preflight found for a candidate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Availability {
    Available,
    /// The evaluator applies to none of the current pods.
    NotApplicable,
    Unavailable(GapReason),
}

/// The result of `auto`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Selection {
    /// Replaces the policy's evaluators.
    pub evaluators: Vec<EvaluatorSpec>,
    pub chosen: Chosen,
    /// Names the selected evaluators.
    pub summary: String,
    /// What cannot be checked, and why.
    pub not_checked: Vec<Gap>,
    /// No selected evaluator reads a metric.
    pub has_no_metrics: bool,
    /// Nothing covers a lowered limit.
    pub has_unchecked_limit: bool,
}

impl Selection {
    /// Why there is no analysis, if no evaluator can tell more than pod status.
    pub(crate) fn gap_without_metrics(&self) -> Option<Gap> {
        let none_applies = || GapReason::Other("no metric applies to these pods".to_owned());
        let reason = self.not_checked.first().map_or_else(none_applies, |gap| gap.reason.clone());
        // Even without a control group, starvation can stop a run.
        let tells_more = judges_metrics(&self.evaluators, false);
        (!tells_more).then(|| Gap::whole(OptionalCheck::Metrics, reason))
    }

    /// The message to refuse `--analyze auto` with, if it would check too little.
    pub(crate) fn refusal(&self) -> Option<String> {
        let reasons = self.not_checked.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        (self.has_no_metrics || self.has_unchecked_limit).then(|| {
            format!("--analyze auto found no usable metrics for this change; {reasons}. To run only the checks that are possible, use --verify instead; to go on without metrics, use --analyze restarts")
        })
    }
}

/// The candidates for a run that lowers these values, except evaluators that the policy names itself.
pub(crate) fn candidates(policy: &AnalysisPolicy, lowered: &BTreeSet<ResourceKey>) -> Vec<Candidate> {
    let candidate = |name: &str, threshold, subject, lowered_key| Candidate {
        spec: EvaluatorSpec { name: name.to_owned(), threshold },
        subject,
        lowered_key,
    };
    let if_lowered =
        |key, name, threshold, subject| lowered.contains(&key).then(|| candidate(name, threshold, subject, Some(key)));
    let has_control = policy.control == ControlMode::Auto;
    let throttling_threshold = (has_control && policy.explicit_threshold().is_none())
        .then_some(Decimal::percent(THROTTLING_THRESHOLD_PERCENT));
    // A run that does not lower the memory limit does not cause high usage. With a threshold of 1, only OOM kills fail.
    let kills_only = candidate(memory_headroom::NAME, Some(Decimal::ONE), "OOM-killed child processes", None);
    let lowers_memory_limit = lowered.contains(&ResourceKey::LimitsMemory);
    let candidates = [
        if_lowered(ResourceKey::LimitsCpu, cpu_throttling::NAME, throttling_threshold, "CPU throttling"),
        if_lowered(ResourceKey::RequestsCpu, cpu_pressure::NAME, None, CPU_CONTENTION),
        if_lowered(ResourceKey::RequestsCpu, cpu_starvation::NAME, None, "CPU starvation").filter(|_| has_control),
        if_lowered(ResourceKey::LimitsMemory, memory_headroom::NAME, None, "memory headroom").or(Some(kills_only)),
        if_lowered(ResourceKey::RequestsMemory, memory_headroom::NAME, None, "usage against the memory request")
            .filter(|_| !lowers_memory_limit),
        // Headroom already covers the limit, so a store without PSI is no reason to refuse the run.
        lowers_memory_limit.then(|| candidate(memory_pressure::NAME, None, "memory thrashing", None)),
        // Latency needs a control group, because it has no meaningful default threshold.
        has_control.then(|| candidate(http_requests::LATENCY, None, "latency", None)),
        Some(candidate(http_requests::ERRORS, None, "errors", None)),
    ];
    candidates.into_iter().flatten().filter(|candidate| !policy.selects(&candidate.spec.name)).collect()
}

/// If the pods have no container metrics at all, the lack of a single one, such as PSI, is not the cause.
pub(crate) fn name_missing_series(
    results: &mut [(Candidate, Availability)],
    policy: &AnalysisPolicy,
    coverage: Coverage,
) {
    if coverage == Coverage::ThesePods {
        return;
    }

    let has_labels = !policy.prometheus.labels.is_empty();
    for (_, availability) in results {
        if let Availability::Unavailable(reason @ (GapReason::NoSeries(_) | GapReason::NoSeriesAtAll)) = availability {
            *reason = if has_labels { GapReason::NoSeriesWithLabels } else { GapReason::NoSeriesAtAll };
        }
    }
}

/// Without a control group and without PSI, `cpu-starvation` has nothing to compare with.
pub(crate) fn without_control_group(results: &mut [(Candidate, Availability)]) {
    let is = |name, (candidate, availability): &(Candidate, Availability)| {
        candidate.spec.name == name && *availability == Availability::Available
    };
    if !results.iter().any(|result| is(cpu_pressure::NAME, result)) {
        for result in results.iter_mut().filter(|result| is(cpu_starvation::NAME, result)) {
            result.1 = Availability::NotApplicable;
        }
    }
}

/// Whether an evaluator can find more than restarts and OOM kills.
pub(crate) fn judges_metrics(evaluators: &[EvaluatorSpec], lacks_control: bool) -> bool {
    evaluators
        .iter()
        .any(|spec| finds_more_than_crashes(&spec.name, spec.threshold == Some(Decimal::ONE), lacks_control))
}

/// The one rule for plans and results. `is_kills_only` describes `memory-headroom`.
pub(crate) fn finds_more_than_crashes(evaluator: &str, is_kills_only: bool, lacks_control: bool) -> bool {
    match evaluator {
        restarts::NAME => false,
        memory_headroom::NAME => !is_kills_only,
        // With PSI, `cpu-pressure` is selected too.
        cpu_starvation::NAME => !lacks_control,
        _ => true,
    }
}

/// Selects the available candidates.
pub(crate) fn select(policy: &AnalysisPolicy, results: Vec<(Candidate, Availability)>) -> Selection {
    let mut evaluators = policy.evaluators.iter().filter(|spec| spec.name != NAME).cloned().collect::<Vec<_>>();
    let mut names = evaluators.iter().map(ToString::to_string).collect::<Vec<_>>();
    let mut not_checked = Vec::<Gap>::new();
    let mut has_unchecked_limit = false;
    let mut has_advisory = false;
    let starvation_cannot_pass = results.iter().any(is_inapplicable_starvation);
    for (candidate, availability) in results {
        let is_advisory = candidate.is_advisory();
        let Candidate { spec, subject, lowered_key } = candidate;
        match availability {
            Availability::Available | Availability::NotApplicable if is_advisory => has_advisory = true,
            // Skipped, unless it measures a lowered value: a limit that the run adds applies once the pods are resized.
            Availability::NotApplicable if lowered_key.is_none() => {}
            Availability::Available | Availability::NotApplicable => {
                let is_kills_only = spec.threshold == Some(Decimal::ONE);
                let name = if is_kills_only { format!("{} (OOM kills only)", spec.name) } else { spec.to_string() };
                // It can stop the run, but not pass it, so the plan does not promise it.
                names.extend(
                    (availability == Availability::Available || spec.name != cpu_starvation::NAME).then_some(name),
                );
                evaluators.push(spec);
            }
            Availability::Unavailable(reason) => {
                has_unchecked_limit |= lowered_key.is_some_and(ResourceKey::is_limit);
                match not_checked.iter_mut().find(|gap| gap.reason == reason) {
                    Some(gap) => gap.subject.push(subject),
                    None => {
                        not_checked.push(Gap {
                            check: OptionalCheck::Metrics,
                            subject: GapSubject::one(subject),
                            reason,
                        });
                    }
                }
            }
        }
    }
    let selected = |name: &str| evaluators.iter().any(|spec| spec.name == name);
    let has_no_metrics = !has_advisory && evaluators.iter().all(|spec| spec.name == restarts::NAME);
    // Latency can substitute for the missing metric of a lowered limit.
    has_unchecked_limit &= !selected(http_requests::LATENCY);
    let advisory_note = (has_advisory && !selected(memory_headroom::NAME))
        .then_some("; memory usage was compared with the new request before the run");
    let source = policy.http_metrics.as_ref().and_then(HttpSource::from_stored);
    let source = source.filter(|_| selected(http_requests::LATENCY) || selected(http_requests::ERRORS));
    let source_note =
        source.map(|source| format!("; request metrics: {} ({})", source.preset.histogram, source.preset.name));
    if !selected(restarts::NAME) {
        names.push(restarts::NAME.to_owned());
        evaluators.push(EvaluatorSpec { name: restarts::NAME.to_owned(), threshold: None });
    }
    let summary = format!(
        "Analyzing {}{}{}",
        names.join(", "),
        advisory_note.unwrap_or_default(),
        source_note.unwrap_or_default()
    );
    let added = evaluators.iter().map(|spec| spec.name.clone()).filter(|name| !policy.selects(name)).collect();
    let chosen = Chosen { evaluators: added, starvation_cannot_pass, ..Chosen::default() };
    Selection { evaluators, chosen, summary, not_checked, has_no_metrics, has_unchecked_limit }
}

fn is_inapplicable_starvation((candidate, availability): &(Candidate, Availability)) -> bool {
    candidate.spec.name == cpu_starvation::NAME && *availability == Availability::NotApplicable
}
