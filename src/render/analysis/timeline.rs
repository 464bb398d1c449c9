//! A run's measurements over time: each verdict, and a bar with its cutoff for each recorded pod.

use std::collections::BTreeSet;
use std::time::Duration;

use super::measurement;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::{Measurement, PodMeasurement};
use crate::core::analysis::verdict::compare::Fails;
use crate::core::record::journal::{RunStarted, StepRecord};
use crate::render::term::text;

/// In terminal cells.
const BAR_WIDTH: usize = 20;

/// Lines for every analyzed step; empty without an analysis. `wide` adds the queries.
pub(crate) fn lines(started: &RunStarted, steps: &[StepRecord], wide: bool) -> Vec<String> {
    let mut out = Vec::new();
    for step in steps.iter().filter(|step| !step.measurements.is_empty()) {
        let share = started.policy.steps.shares().get(step.step).map_or_default(ToString::to_string);
        // One section per evaluator, headed by the settings of its first measurement.
        let mut seen = BTreeSet::new();
        for first in step.measurements.iter().filter(|measurement| seen.insert(&measurement.evaluator)) {
            let Measurement { evaluator, query, .. } = first;
            let measurements = || step.measurements.iter().filter(|measurement| measurement.evaluator == *evaluator);
            // Use one scale per evaluator, so that bars are comparable over time.
            let pods = measurements().flat_map(|measurement| &measurement.pods);
            let max_value = pods.filter_map(|pod| pod.sample.state.value()).fold(Decimal::ONE, Decimal::max);
            let window = if wide { first.lookback } else { Duration::from_secs(first.lookback.as_secs()) };
            let window = humantime::format_duration(window);
            out.push(format!("{share}: {}, windows of {window}", text::sanitize(evaluator)));
            if wide && !query.is_empty() {
                out.push(format!("  {}", text::sanitize(query)));
            }
            out.extend(measurements().flat_map(|measurement| measurement_lines(measurement, max_value)));
        }
    }
    out
}

fn measurement_lines(measurement: &Measurement, max_value: Decimal) -> Vec<String> {
    let mut out = vec![format!("  {}  {}", measurement.at.strftime("%H:%M:%SZ"), measurement::summary(measurement))];
    out.extend(measurement.pods.iter().map(|pod| {
        let mark = if pod.fails == Fails::Yes { "✖" } else { " " };
        format!("  {} {mark} {}", bar(pod, max_value), measurement::pod(pod, measurement))
    }));
    let unrecorded = measurement.canary.pods.saturating_sub(measurement.pods.len());
    if unrecorded > 0 && !measurement.pods.is_empty() {
        let more = text::plural(unrecorded, "more pod");
        out.push(format!("  {:BAR_WIDTH$}   {more} measured but not recorded", ""));
    }
    out
}

/// `████████┃···········`: filled up to the value, with a mark at the cutoff. A full bar is `max_value`, which
/// must be positive.
fn bar(pod: &PodMeasurement, max_value: Decimal) -> String {
    let cells_for = |value: Decimal| {
        let cells = i128::from(value.get_millionths()) * BAR_WIDTH as i128 / i128::from(max_value.get_millionths());
        usize::try_from(cells.max(0)).unwrap_or(BAR_WIDTH).min(BAR_WIDTH)
    };
    let value = pod.sample.state.value();
    let (filled, cutoff) = (value.map_or(0, cells_for), pod.cutoff.map(cells_for));
    let glyph = |at: usize| match at {
        at if cutoff == Some(at) => '┃',
        at if at < filled => '█',
        _ if value.is_none() => '?',
        _ => '·',
    };
    (0..BAR_WIDTH).map(glyph).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::Timestamp;

    use super::*;
    use crate::core::analysis::measurement::expected::AnalysisGroup;
    use crate::core::analysis::measurement::figure::Basis;
    use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
    use crate::core::analysis::measurement::{GroupStats, MeasurementOutcome};
    use crate::core::analysis::verdict::Verdict;
    use crate::core::model::pod::PodUid;

    fn pod(name: &str, state: SampleState, fails: Fails) -> PodMeasurement {
        let sample = PodSample {
            uid: PodUid::new(name),
            name: name.into(),
            group: AnalysisGroup::Canary,
            container: "app".into(),
            state,
            at_least: None,
        };
        PodMeasurement {
            sample,
            baseline: None,
            cutoff: Some(Decimal::percent(25)),
            fails,
            capped: false,
            oom_kills: None,
        }
    }

    fn measured(percent: u32) -> SampleState {
        let samples = 20;
        SampleState::Measured(SampleValue::plain(Decimal::percent(percent), samples))
    }

    #[test]
    fn a_bar_shows_its_value_and_cutoff() {
        assert_eq!(bar(&pod("a", measured(40), Fails::Yes), Decimal::ONE), "█████┃██············");
        assert_eq!(bar(&pod("a", measured(0), Fails::No), Decimal::ONE), "·····┃··············");
        assert_eq!(bar(&pod("a", SampleState::NoSeries, Fails::Perhaps), Decimal::ONE), "?????┃??????????????");
        assert_eq!(bar(&pod("a", measured(200), Fails::Yes), Decimal::percent(200)), "██┃█████████████████");
    }

    #[test]
    fn a_measurement_lists_its_pods() {
        let measurement = Measurement {
            evaluator: "cpu-throttling".into(),
            at: Timestamp::UNIX_EPOCH,
            lookback: Duration::from_mins(5),
            outcome: MeasurementOutcome::Judged(Verdict::Fail),
            query: "q".into(),
            threshold: Decimal::percent(25),
            canary: GroupStats { pods: 3, failing: 1, mean: Some(Decimal::percent(40)), ..GroupStats::default() },
            control: GroupStats::default(),
            pods: vec![pod("web-a", measured(40), Fails::Yes), pod("web-b", SampleState::NoSeries, Fails::Perhaps)],
            remarks: Vec::new(),
            severe: false,
            basis: Basis::default(),
        };
        assert_eq!(
            measurement_lines(&measurement, Decimal::ONE),
            [
                "  00:00:00Z  Fail; resized 40% (3 pods, 1 fail), allowed 25%",
                "  █████┃██············ ✖ web-a 40%, allowed 25%",
                "  ?????┃??????????????   web-b no series in Prometheus, allowed 25%",
                "                         1 more pod measured but not recorded",
            ]
        );
    }
}
