//! A measurement as text: the verdict, canary and control values, cutoffs and pods without data.

use std::fmt::Write as _;

use crate::core::analysis::compare::Fails;
use crate::core::analysis::measurement::{GroupStats, Measurement, MeasurementOutcome, PodMeasurement};
use crate::core::analysis::verdict::Verdict;
use crate::render::term::text;

/// Maximum pods listed individually in a log.
const MAX_PODS: usize = 5;

/// `Pass`, `Fail`, `Inconclusive`, `Skipped`, `Error`.
pub const fn verdict(look: &Measurement) -> &'static str {
    match &look.outcome {
        MeasurementOutcome::Judged(Verdict::Pass) => "Pass",
        MeasurementOutcome::Judged(Verdict::Fail) => "Fail",
        MeasurementOutcome::Judged(Verdict::Inconclusive { .. }) => "Inconclusive",
        MeasurementOutcome::Judged(Verdict::Skipped) => "Skipped",
        MeasurementOutcome::Error { .. } => "Error",
    }
}

/// The reason for a verdict other than Pass or Fail.
pub fn why(look: &Measurement) -> Option<String> {
    match &look.outcome {
        MeasurementOutcome::Judged(Verdict::Inconclusive { why }) => Some(why.to_string()),
        MeasurementOutcome::Judged(Verdict::Skipped) => Some("it does not apply to any of these pods".to_owned()),
        MeasurementOutcome::Judged(Verdict::Pass | Verdict::Fail) => None,
        MeasurementOutcome::Error { message, .. } => Some(text::sanitize(message).into_owned()),
    }
}

/// `canary 0.81 (2 pods, 2 above), control 0.02 (9 pods), threshold 0.25, 1 unknown (NoSeries)`.
pub fn values(look: &Measurement) -> String {
    let mut parts = Vec::new();
    if look.canary.pods > 0 {
        let above = if look.canary.failing > 0 { format!(", {} fail", look.canary.failing) } else { String::new() };
        parts.push(format!("canary {} ({}{above})", mean(&look.canary), text::plural(look.canary.pods, "pod")));
    }
    if look.control.pods > 0 {
        parts.push(format!("control {} ({})", mean(&look.control), text::plural(look.control.pods, "pod")));
    }
    parts.push(format!("threshold {:.2}", look.threshold));
    let unknown = look.canary.unknown().map(|(state, n)| format!("{n} {state}")).collect::<Vec<_>>();
    if !unknown.is_empty() {
        parts.push(format!("unknown: {}", unknown.join(", ")));
    }
    parts.join(", ")
}

fn mean(tally: &GroupStats) -> String {
    let measured = tally.mean.map(|mean| format!("{mean:.2}"));
    measured.unwrap_or_else(|| if tally.states.contains_key("Idle") { "idle".to_owned() } else { "-".to_owned() })
}

/// `web-abc 0.81, cutoff 0.25, before 0.02`.
pub fn pod(pod: &PodMeasurement) -> String {
    let mut out = format!("{} {}", text::sanitize(&pod.sample.name), text::sanitize(&pod.sample.state.to_string()));
    if let Some(line) = pod.cutoff {
        let _ = write!(out, ", cutoff {line:.2}");
    }
    if let Some(past) = pod.baseline {
        let _ = write!(out, ", before {past:.2}");
    }
    if pod.capped {
        out.push_str(", uses all of its new limit");
    }
    out
}

/// The log lines for a measurement.
pub fn log_lines(look: &Measurement) -> Vec<String> {
    let why = why(look).map_or(String::new(), |why| format!(": {why}"));
    let evaluator = text::sanitize(&look.evaluator);
    let mut out = vec![match &look.outcome {
        MeasurementOutcome::Error { .. } => format!("{evaluator} Error{why}"),
        MeasurementOutcome::Judged(_) => format!("{evaluator} {}{why}; {}", verdict(look), values(look)),
    }];
    // Include undecided pods, with the cutoff that each must stay below.
    out.extend(look.pods.iter().filter(|pod| pod.fails != Fails::No).take(MAX_PODS).map(pod));
    out.extend(look.remarks.iter().map(|remark| text::sanitize(remark).into_owned()));
    out
}
