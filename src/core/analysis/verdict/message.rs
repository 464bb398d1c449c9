//! The measured values in the recorded reason of a failed or inconclusive analysis.

use std::fmt::Write as _;

use crate::core::analysis::measurement::{Measurement, PodMeasurement};
use crate::core::analysis::state::AnalysisState;
use crate::core::analysis::verdict::compare::Fails;

/// Maximum pods listed in a message.
const MAX_LISTED_PODS: usize = 3;

/// The failing pods with their values and cutoffs.
pub(crate) fn failure_message(measurement: &Measurement) -> String {
    let failing = measurement.pods.iter().filter(|pod| pod.fails == Fails::Yes);
    let (count, total) = (measurement.canary.failing, measurement.canary.pods);
    let mut message = format!("{count} of {total} pods failed");
    message.extend(values(measurement, failing).map(|values| format!(": {values}")));
    if measurement.severe {
        let _ = write!(message, "; severe, in a window of {}s", measurement.lookback.as_secs());
    }
    message
}

/// For each evaluator without a result, the last values that were above their cutoff.
pub(crate) fn evidence(state: &AnalysisState) -> impl Iterator<Item = String> {
    let pending = state.evaluators.iter().filter(|(_, progress)| progress.result.is_none());
    pending.filter_map(|(name, _)| {
        let is_suspect = |pod: &&PodMeasurement| {
            pod.fails != Fails::No && (pod.sample.state.measured().is_some() || pod.sample.at_least > pod.cutoff)
        };
        let mut measurements = state.measurements.iter().rev().filter(|measurement| measurement.evaluator == *name);
        let values =
            measurements.find_map(|measurement| values(measurement, measurement.pods.iter().filter(is_suspect)));
        Some(format!("{name} of {}", values?))
    })
}

/// `web-1 0.40 (allowed 0.04); others 0.00`. `None` without pods.
fn values<'a>(measurement: &Measurement, pods: impl Iterator<Item = &'a PodMeasurement>) -> Option<String> {
    let unit = measurement.unit();
    let describe = |pod: &PodMeasurement| {
        let (name, value) = (&pod.sample.name, unit.format_state(&pod.sample.state));
        match (&pod.oom_kills, pod.cutoff) {
            (Some(kills), _) => format!("{name} ({kills})"),
            _ if pod.capped => format!("{name} {value} (uses all of its new limit)"),
            (None, Some(cutoff)) => format!("{name} {value} ({} {})", measurement.cutoff_label(), unit.format(cutoff)),
            (None, None) => format!("{name} {value}"),
        }
    };
    let mut listed = pods.take(MAX_LISTED_PODS + 1).map(describe).collect::<Vec<_>>();
    if let Some(surplus) = listed.get_mut(MAX_LISTED_PODS) {
        "…".clone_into(surplus);
    }
    let control = measurement.control.mean.map(|mean| format!("; others {}", unit.format(mean)));
    let baseline = measurement.canary.baseline.map(|mean| format!("; before {}", unit.format(mean)));
    (!listed.is_empty()).then(|| listed.join(", ") + &control.or(baseline).unwrap_or_default())
}
