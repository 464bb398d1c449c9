//! A run's measurements over time: each verdict, and a bar with its cutoff for each recorded pod.

use super::measurement;
use crate::core::analysis::compare::Fails;
use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::measurement::{Measurement, PodMeasurement};
use crate::core::analysis::unit::Unit;
use crate::core::journal::{RunStarted, StepRecord};
use crate::render::term::text;

/// Width of a bar.
const CELLS: u64 = 20;
/// `CELLS` as a format width.
const CELL_COLUMNS: usize = 20;

/// Lines for every analyzed step; empty without an analysis.
pub(crate) fn lines(started: &RunStarted, steps: &[StepRecord]) -> Vec<String> {
    let mut out = Vec::new();
    for step in steps.iter().filter(|step| !step.measurements.is_empty()) {
        let share = started.policy.steps.shares().get(step.step).map(ToString::to_string).unwrap_or_default();
        // Use one scale per evaluator, so that bars are comparable over time.
        let evaluators = step.measurements.iter().map(|measurement| measurement.evaluator.as_str());
        for evaluator in unique(evaluators) {
            let measurements =
                step.measurements.iter().filter(|measurement| measurement.evaluator == evaluator).collect::<Vec<_>>();
            let max_value = measurements
                .iter()
                .flat_map(|measurement| &measurement.pods)
                .filter_map(value)
                .fold(Decimal::ONE, Decimal::max);
            let first = measurements
                .first()
                .map(|measurement| (measurement.lookback, measurement.threshold, measurement.query.clone()));
            let Some((lookback, threshold, query)) = first else { continue };
            let window = humantime::format_duration(lookback);
            let threshold = Unit::of(evaluator).format(threshold);
            out.push(format!("{share}: {}, windows of {window}, threshold {threshold}", text::sanitize(evaluator)));
            if !query.is_empty() {
                out.push(format!("  {}", text::sanitize(&query)));
            }
            out.extend(measurements.iter().flat_map(|measurement| measurement_lines(measurement, max_value)));
        }
    }
    out
}

fn unique<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    names.fold(Vec::new(), |mut known, name| {
        if !known.contains(&name) {
            known.push(name);
        }
        known
    })
}

fn measurement_lines(measurement: &Measurement, max_value: Decimal) -> Vec<String> {
    let why = measurement::why(measurement).map_or(String::new(), |why| format!(": {why}"));
    let mut out = vec![format!(
        "  {}  {}{why}; {}",
        text::time(measurement.at),
        measurement::verdict(measurement),
        measurement::values(measurement)
    )];
    out.extend(measurement.pods.iter().map(|pod| {
        let mark = if pod.fails == Fails::Yes { "✖" } else { " " };
        format!("  {} {mark} {}", bar(pod, max_value), measurement::pod(pod, measurement.unit()))
    }));
    let unrecorded = measurement.canary.pods.saturating_sub(measurement.pods.len());
    if unrecorded > 0 && !measurement.pods.is_empty() {
        let more = text::plural(unrecorded, "more pod");
        out.push(format!("  {:1$}   {more} measured but not recorded", "", CELL_COLUMNS));
    }
    out
}

fn value(pod: &PodMeasurement) -> Option<Decimal> {
    pod.sample.state.measured().map(|measured| measured.value)
}

/// `████████┃···········`: filled up to the value, with a mark at the cutoff.
fn bar(pod: &PodMeasurement, max_value: Decimal) -> String {
    let cell = |value: Decimal| {
        let (value, max_value) =
            (value.get_millionths().max(0).unsigned_abs(), max_value.get_millionths().unsigned_abs().max(1));
        let cells = (u128::from(value) * u128::from(CELLS) / u128::from(max_value)).min(u128::from(CELLS));
        u64::try_from(cells).unwrap_or(CELLS)
    };
    let (filled, cutoff) = (value(pod).map_or(0, cell), pod.cutoff.map(cell));
    let unknown = value(pod).is_none();
    let glyph = |at: u64| match at {
        at if cutoff == Some(at) => '┃',
        at if at < filled => '█',
        _ if unknown => '?',
        _ => '·',
    };
    (0..CELLS).map(glyph).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::Timestamp;

    use super::*;
    use crate::core::analysis::expected::AnalysisGroup;
    use crate::core::analysis::measurement::{GroupStats, MeasurementOutcome};
    use crate::core::analysis::sample::{PodSample, SampleState, SampleValue};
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
        SampleState::Measured(SampleValue::plain(Decimal::percent(percent), 20))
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
        };
        assert_eq!(
            measurement_lines(&measurement, Decimal::ONE),
            [
                "  1970-01-01T00:00:00Z  Fail; canary 0.40 (3 pods, 1 fail), threshold 0.25",
                "  █████┃██············ ✖ web-a 0.40, cutoff 0.25",
                "  ?????┃??????????????   web-b no series in Prometheus, cutoff 0.25",
                "                         1 more pod measured but not recorded",
            ]
        );
    }
}
