//! Harm that needs no full window: a lowered limit holds the canary pods back, while neither the control group nor the
//! same pods before the run show that. It must show in two short windows that do not overlap, and not end between them.
//!
//! Without a control group, as for a single replica or in the last step, the pods' own past is enough for throttling: if
//! they were not throttled before, the lower limit is the cause, whatever their load does. No recording shows the same
//! for memory pressure. A user who has told kapr to hold or to continue without a control group keeps that choice.
//!
//! CPU pressure after a lower request is left to the full windows, because a busy neighbor on the canary's node causes
//! it too. A limit acts on its own container alone.

use std::collections::BTreeMap;

use super::Verdict;
use super::compare::Fails;
use crate::core::analysis::evaluators::{cpu_throttling, memory_pressure};
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::policy::{AnalysisPolicy, OnInconclusive};
use crate::core::base::time::elapsed;

/// By evaluator, the first early check that has shown the present harm.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClearHarm(BTreeMap<String, Measurement>);

pub(crate) struct Confirmed {
    pub first: Measurement,
    pub last: Measurement,
}

impl ClearHarm {
    /// Takes the measurements of one early check.
    pub(crate) fn observe(&mut self, policy: &AnalysisPolicy, check: &[Measurement]) -> Option<Confirmed> {
        let further_windows = u32::from(policy.looks.max(2) - 1);
        let mut earlier = std::mem::take(&mut self.0);

        for last in check.iter().filter(|measurement| lingers(measurement)) {
            let is_clear = is_clear(policy, last);
            let Some(first) = earlier.remove(&last.evaluator).or_else(|| is_clear.then(|| last.clone())) else {
                continue;
            };
            if is_clear && elapsed(first.at, last.at) >= last.lookback.saturating_mul(further_windows) {
                return Some(Confirmed { first: as_failure(first), last: as_failure(last.clone()) });
            }
            self.0.insert(last.evaluator.clone(), first);
        }
        None
    }
}

/// `auto` chooses these evaluators only for a lowered limit. One that the user has named keeps its rule.
fn is_clear(policy: &AnalysisPolicy, measurement: &Measurement) -> bool {
    let Measurement { evaluator, canary, control, threshold, .. } = measurement;
    let measures_limit = matches!(evaluator.as_str(), cpu_throttling::NAME | memory_pressure::NAME);
    let is_sooner = measurement.lookback < policy.lookback;
    let is_new = control.mean.max(canary.baseline) <= Some(*threshold);
    let has_failed = !control.is_empty() && measurement.verdict() == Some(&Verdict::Fail);
    let has_past = canary.baseline.is_some() || canary.was_idle;
    let is_newly_throttled = evaluator == cpu_throttling::NAME && has_past && measurement.shows_harm();
    let wants_rollback = policy.explicit_on_inconclusive().is_none_or(|action| action == OnInconclusive::Rollback);
    let is_proven = has_failed || (is_newly_throttled && wants_rollback);

    measures_limit && policy.has_chosen(evaluator) && is_sooner && is_new && is_proven
}

/// The second window has settled what the lack of a control group left open.
fn as_failure(mut measurement: Measurement) -> Measurement {
    for pod in &mut measurement.pods {
        if pod.fails == Fails::Perhaps && pod.cutoff.is_some() && pod.sample.state.value() > pod.cutoff {
            pod.fails = Fails::Yes;
        }
    }

    measurement.canary.failing = measurement.pods.iter().filter(|pod| pod.fails == Fails::Yes).count();
    Measurement { outcome: MeasurementOutcome::Judged(Verdict::Fail), ..measurement }
}

/// Harm near the threshold dips below it now and then, without having ended.
fn lingers(measurement: &Measurement) -> bool {
    let mut values = measurement.pods.iter().filter_map(|pod| pod.sample.state.value());
    values.any(|value| value.plus(value) > measurement.threshold)
}
