//! A measurement as text: the verdict, canary and control values, cutoffs and pods without data.

use std::fmt::Write as _;

use crate::core::analysis::measurement::figure::DisplayedFigure;
use crate::core::analysis::measurement::unit::Unit;
use crate::core::analysis::measurement::{GroupStats, Measurement, MeasurementOutcome, PodMeasurement};
use crate::core::analysis::verdict::Verdict;
use crate::core::analysis::verdict::compare::Fails;
use crate::render::term::text;

/// Maximum pods listed individually in a log.
const MAX_PODS: usize = 5;

/// `Pass`, `Fail`, `Inconclusive`, `Skipped`, `Error`.
pub(crate) const fn verdict(measurement: &Measurement) -> &'static str {
    match &measurement.outcome {
        MeasurementOutcome::Judged(Verdict::Pass) => "Pass",
        MeasurementOutcome::Judged(Verdict::Fail) => "Fail",
        MeasurementOutcome::Judged(Verdict::Inconclusive { .. }) => "Inconclusive",
        MeasurementOutcome::Judged(Verdict::Skipped) => "Skipped",
        MeasurementOutcome::Error { .. } => "Error",
    }
}

/// The reason for a verdict other than Pass or Fail.
pub(crate) fn verdict_reason(measurement: &Measurement) -> Option<String> {
    match &measurement.outcome {
        MeasurementOutcome::Judged(Verdict::Inconclusive { why }) => Some(why.to_string()),
        MeasurementOutcome::Judged(Verdict::Skipped) => Some("it does not apply to any of these pods".to_owned()),
        MeasurementOutcome::Judged(Verdict::Pass | Verdict::Fail) => None,
        MeasurementOutcome::Error { message, .. } => Some(text::sanitize(message).into_owned()),
    }
}

/// `resized 0.81 (2 pods, 2 fail), others 0.02 (9 pods), allowed 0.25, unknown: 1 NoSeries`.
pub(crate) fn values(measurement: &Measurement) -> String {
    let (mut parts, unit) = (Vec::new(), measurement.unit());
    for (name, stats) in [("resized", &measurement.canary), ("others", &measurement.control)] {
        if !stats.is_empty() {
            let failing = if stats.failing > 0 { format!(", {} fail", stats.failing) } else { String::new() };
            // The mean leaves out the pods without a value.
            let pods = text::plural(stats.pods, "pod");
            let measured = stats.measured();
            let pods = if (1..stats.pods).contains(&measured) { format!("{measured} of {pods}") } else { pods };
            parts.push(format!("{name} {} ({pods}{failing})", mean(stats, unit)));
        }
    }
    parts.push(format!(
        "{} {}",
        measurement.cutoff_label(),
        unit.format(DisplayedFigure::from(measurement).decisive.allowed.unwrap_or(measurement.threshold))
    ));
    let unknown = measurement.canary.unknown().map(|(state, n)| format!("{n} {state}")).collect::<Vec<_>>();
    if !unknown.is_empty() {
        parts.push(format!("unknown: {}", unknown.join(", ")));
    }
    parts.join(", ")
}

/// `latency: resized 495ms, others 25ms, before 24ms`. `None` if no canary pod was measured or idle.
pub(crate) fn brief(measurement: &Measurement) -> Option<String> {
    let (unit, canary) = (measurement.unit(), &measurement.canary);
    let others = [("others", measurement.control.mean), ("before", canary.baseline)];
    let others = others.into_iter().filter_map(|(name, value)| Some(format!(", {name} {}", unit.format(value?))));
    let evaluator = text::sanitize(&measurement.evaluator);
    (canary.mean.is_some() || canary.states.contains_key("Idle"))
        .then(|| format!("{evaluator}: resized {}{}", mean(canary, unit), others.collect::<String>()))
}

fn mean(stats: &GroupStats, unit: Unit) -> String {
    let measured = stats.mean.map(|mean| unit.format(mean));
    measured.unwrap_or_else(|| if stats.states.contains_key("Idle") { "idle".to_owned() } else { "-".to_owned() })
}

/// `web-abc 0.81, allowed 0.25, before 0.02`.
pub(crate) fn pod(pod: &PodMeasurement, measurement: &Measurement) -> String {
    let unit = measurement.unit();
    let mut out =
        format!("{} {}", text::sanitize(&pod.sample.name), text::sanitize(&unit.format_state(&pod.sample.state)));
    if let Some(cutoff) = pod.cutoff {
        let _ = write!(out, ", {} {}", measurement.cutoff_label(), unit.format(cutoff));
    }
    if let Some(baseline) = pod.baseline {
        let _ = write!(out, ", before {}", unit.format(baseline));
    }
    if pod.capped {
        out.push_str(", uses all of its new limit");
    }
    if let Some(kills) = &pod.oom_kills {
        let _ = write!(out, ", {}", text::sanitize(&kills.to_string()));
    }
    out
}

/// The verdict with its reason, and the values.
pub(super) fn summary(measurement: &Measurement) -> String {
    let why = verdict_reason(measurement).map_or(String::new(), |why| format!(": {why}"));
    format!("{}{why}; {}", verdict(measurement), values(measurement))
}

/// The log lines for a measurement.
pub(crate) fn log_lines(measurement: &Measurement) -> Vec<String> {
    let evaluator = text::sanitize(&measurement.evaluator);
    let mut out = vec![match &measurement.outcome {
        MeasurementOutcome::Error { message, .. } => format!("{evaluator} Error: {}", text::sanitize(message)),
        MeasurementOutcome::Judged(_) => format!("{evaluator} {}", summary(measurement)),
    }];
    // List the pods that fail or may fail, each with its cutoff.
    let suspects = measurement.pods.iter().filter(|pod| pod.fails != Fails::No);
    out.extend(suspects.take(MAX_PODS).map(|suspect| pod(suspect, measurement)));
    out.extend(measurement.remarks.iter().map(|remark| text::sanitize(&remark.to_string()).into_owned()));
    out
}
