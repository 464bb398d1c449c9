//! Chart geometry for the report, in integers. Horizontal positions are percentages, so that charts fit a phone without
//! scaling their text. Vertical positions are pixels.

use jiff::Timestamp;

use super::figures::{evaluator_description, format_value};
use super::wording::{Format, format_minute};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::{GroupStats, Measurement};
use crate::core::status::report::{EvaluatorMeasurements, RunReport};
use crate::render::analysis::measurement;
use crate::render::term::text::{age_at, plural};

/// Side margin in tenths of a percent, wide enough for the axis labels on a phone.
const MARGIN: i64 = 90;
/// The space that a step label needs, in tenths of a percent.
const STEP_LABEL_WIDTH: i64 = 120;

/// The minimum width of the resize part of a timeline bar, in tenths of a percent, so that it stays visible.
const MIN_RESIZE_WIDTH: i64 = 4;

/// Vertical bounds of the plot area.
const TOP: i64 = 26;
const BOTTOM: i64 = 186;

/// A data point.
#[derive(Clone)]
pub(crate) struct Dot {
    pub x: String,
    pub y: i64,
}

/// One evaluator's canary and control values over the run.
pub(crate) struct Chart {
    pub title: String,
    pub description: String,
    /// Alternative text for screen readers.
    pub alt_text: String,
    /// The y position and label of each grid line.
    pub grid: Vec<(i64, String)>,
    /// The y position and label of the threshold line.
    pub threshold: (i64, String),
    pub canary: Vec<Dot>,
    pub control: Vec<Dot>,
    /// Segments between adjacent measurements that both have a value.
    pub canary_lines: Vec<[Dot; 2]>,
    pub control_lines: Vec<[Dot; 2]>,
    /// The values of individual pods.
    pub pod_values: Vec<Dot>,
    /// The x positions of measurements without a canary value.
    pub missing: Vec<String>,
    pub has_control: bool,
    /// The x position and label of each step marker.
    pub steps: Vec<(String, String)>,
    /// The labels at the start and the end of the time axis.
    pub from: String,
    pub to: String,
    pub rows: Vec<MeasurementRow>,
}

/// One measurement as a table row.
pub(crate) struct MeasurementRow {
    pub time: String,
    pub step: String,
    pub verdict: &'static str,
    pub reason: String,
    pub canary: String,
    pub control: String,
}

/// The range of the y axis, in millionths.
struct Scale {
    low: i64,
    high: i64,
}

impl Scale {
    fn y(&self, value: Decimal) -> i64 {
        let scaled = i128::from(value.get_millionths() - self.low) * i128::from(BOTTOM - TOP);
        let height = scaled / i128::from((self.high - self.low).max(1));
        // A value above the range may extend 8 pixels beyond the plot area.
        (BOTTOM - i64::try_from(height).unwrap_or(0)).clamp(TOP - 8, BOTTOM)
    }

    /// The values of the grid lines: at most five round numbers.
    fn grid(&self) -> Vec<i64> {
        // 1, 2, 5, 10, 20, 50, …
        let mut intervals = (0..=18).flat_map(|exponent| [1, 2, 5].map(|factor| factor * 10_i64.pow(exponent)));
        let interval = intervals.find(|interval| (self.high - self.low) / interval <= 4).unwrap_or(i64::MAX);
        let first = self.low.div_euclid(interval) * interval;
        (0..=5).map(|n| first + n * interval).filter(|value| (self.low..=self.high).contains(value)).collect()
    }
}

/// The x position in tenths of a percent. If the time range is empty, it is the center.
pub(super) fn x_position(at: Timestamp, [from, to]: [Timestamp; 2], margin: i64) -> i64 {
    let span = to.as_second() - from.as_second();
    if span <= 0 {
        return 500;
    }
    margin + (at.as_second() - from.as_second()).clamp(0, span) * (1000 - 2 * margin) / span
}

pub(super) fn percent(tenths: i64) -> String {
    format!("{}.{}%", tenths / 10, tenths % 10)
}

impl Chart {
    pub(crate) fn of(series: &EvaluatorMeasurements, run: &RunReport, format: Format) -> Option<Self> {
        let measurements = &series.measurements;
        let (from, to) = (measurements.first()?.1.at, measurements.last()?.1.at);
        let threshold = measurements.last()?.1.threshold;
        let x = |at: Timestamp| percent(x_position(at, [from, to], MARGIN));
        let means =
            measurements.iter().flat_map(|(_, measurement)| [measurement.canary.mean, measurement.control.mean]);
        let pod_values = measurements.iter().flat_map(|(_, measurement)| {
            measurement.pods.iter().filter_map(move |pod| Some((measurement.at, pod.sample.state.measured()?.value)))
        });
        let values = means
            .flatten()
            .chain(pod_values.clone().map(|(_, value)| value))
            .chain([threshold])
            .map(Decimal::get_millionths);
        let (low, high) = values.fold((0, 0), |(low, high), value| (value.min(low), value.max(high)));
        // Add an eighth as headroom, and span at least 0.01.
        let scale = Scale { low, high: high.saturating_add((high - low) / 8).max(low + 10_000) };
        let dot = |at: Timestamp, value: Decimal| Dot { x: x(at), y: scale.y(value) };
        let (mut canary, mut control, mut missing, mut rows) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (step, measurement) in measurements {
            canary.push(measurement.canary.mean.map(|mean| dot(measurement.at, mean)));
            control.push(measurement.control.mean.map(|mean| dot(measurement.at, mean)));
            missing.extend(measurement.canary.mean.is_none().then(|| x(measurement.at)));
            rows.push(row(series, measurement, step_label(run, *step), format));
        }
        let name = &series.evaluator;
        let (title, description) = evaluator_description(name).map_or_else(
            || (format.quote(name), "The result of your custom query.".to_owned()),
            |(title, description)| (title.to_owned(), description.to_owned()),
        );
        let grid = scale.grid().into_iter().map(Decimal::millionths);
        Some(Self {
            alt_text: alt_text(series, &title),
            title,
            description,
            grid: grid.map(|value| (scale.y(value), format_value(name, value))).collect(),
            threshold: (scale.y(threshold), format!("allowed {}", format_value(name, threshold))),
            has_control: control.iter().any(Option::is_some),
            canary_lines: segments(&canary),
            control_lines: segments(&control),
            missing,
            canary: canary.into_iter().flatten().collect(),
            control: control.into_iter().flatten().collect(),
            pod_values: pod_values.map(|(at, value)| dot(at, value)).collect(),
            steps: step_markers(series, run, from, to),
            from: format_minute(from),
            to: end_label(from, to),
            rows,
        })
    }
}

/// The label for the end of the time axis; omits the date if it is the same day.
fn end_label(from: Timestamp, to: Timestamp) -> String {
    let day = |at: Timestamp| at.strftime("%Y-%m-%d").to_string();
    match to {
        _ if to == from => String::new(),
        _ if day(from) == day(to) => to.strftime("%H:%M UTC").to_string(),
        _ => format_minute(to),
    }
}

/// Labels at each step's first measurement, skipping those that would overlap.
fn step_markers(
    series: &EvaluatorMeasurements,
    run: &RunReport,
    from: Timestamp,
    to: Timestamp,
) -> Vec<(String, String)> {
    let (mut labels, mut last_step, mut next_free_x) = (Vec::new(), None, i64::MIN);
    for (step, measurement) in &series.measurements {
        let x = x_position(measurement.at, [from, to], MARGIN);
        if last_step != Some(*step) && x >= next_free_x {
            labels.push((percent(x), step_label(run, *step)));
            next_free_x = x + STEP_LABEL_WIDTH;
        }
        last_step = Some(*step);
    }
    labels
}

fn segments(dots: &[Option<Dot>]) -> Vec<[Dot; 2]> {
    dots.windows(2).filter_map(|pair| Some([pair[0].clone()?, pair[1].clone()?])).collect()
}

/// The step's share of pods, such as `25%`, or its number if the policy has no such step.
pub(crate) fn step_label(run: &RunReport, step: usize) -> String {
    let shares = run.history_entry.summary.started.policy.steps.shares();
    shares.get(step).map_or_else(|| (step + 1).to_string(), ToString::to_string)
}

fn group_value(series: &EvaluatorMeasurements, stats: &GroupStats) -> String {
    match stats.mean {
        _ if stats.is_empty() => "not compared".to_owned(),
        Some(mean) => format!("{} ({})", format_value(&series.evaluator, mean), plural(stats.measured().max(1), "pod")),
        None if stats.states.contains_key("Idle") => "idle".to_owned(),
        None => "unknown".to_owned(),
    }
}

fn row(series: &EvaluatorMeasurements, measurement: &Measurement, step: String, format: Format) -> MeasurementRow {
    // They fail a pod whatever its value is.
    let kills = measurement.pods.iter().find_map(|pod| pod.oom_kills.as_ref()).map(ToString::to_string);
    MeasurementRow {
        time: measurement.at.strftime("%H:%M:%S").to_string(),
        step,
        verdict: measurement::verdict(measurement),
        reason: measurement::verdict_reason(measurement).or(kills).map_or_default(|why| format.quote(&why)),
        canary: group_value(series, &measurement.canary),
        control: group_value(series, &measurement.control),
    }
}

fn alt_text(series: &EvaluatorMeasurements, title: &str) -> String {
    let Some((_, last)) = series.measurements.last() else { return String::new() };
    let failed =
        series.measurements.iter().filter(|(_, measurement)| measurement::verdict(measurement) == "Fail").count();
    format!(
        "{title} in {}, {failed} failed. Last measurement: resized: {}; others: {}; allowed: {}. The table below lists every measurement.",
        plural(series.measurements.len(), "measurement"),
        group_value(series, &last.canary),
        group_value(series, &last.control),
        format_value(&series.evaluator, last.threshold),
    )
}

/// One step as a timeline bar: resizing, then observing.
pub(crate) struct Bar {
    pub label: String,
    pub y: i64,
    pub x: String,
    pub resize_width: String,
    pub observe_x: String,
    pub observe_width: String,
    pub started_at: String,
    /// `after 12s`, counted from the start of the step, or `no`. The same applies to `passed`.
    pub at_target: String,
    pub passed: String,
}

/// Height of a bar including its label. `Section::chart_height` must use the same value.
const BAR_HEIGHT: i64 = 40;

/// The timeline of the run's steps.
pub(crate) fn bars(run_report: &RunReport) -> Vec<Bar> {
    let run = &run_report.history_entry.summary;
    let (from, to) = (run.at, run_report.until);
    let mut bars = Vec::new();
    let mut y = 0;
    for step in run.nonempty_steps() {
        // The timeline has no margin, and a phase that never ended extends to its end.
        let x = |at: Option<Timestamp>| x_position(at.unwrap_or(to), [from, to], 0);
        let (start_x, at_target_x) = (x(Some(step.started)), x(step.at_target));
        let end_x = if step.at_target.is_some() { x(step.passed) } else { at_target_x };
        let elapsed_text = |at: Option<Timestamp>| {
            at.map_or_else(|| "no".to_owned(), |at| format!("after {}", age_at(step.started, at)))
        };
        bars.push(Bar {
            label: format!("{}: {}", step_label(run_report, step.step), plural(step.pods, "pod")),
            y,
            x: percent(start_x),
            resize_width: percent((at_target_x - start_x).max(MIN_RESIZE_WIDTH)),
            observe_x: percent(at_target_x),
            observe_width: percent((end_x - at_target_x).max(0)),
            started_at: step.started.strftime("%H:%M:%S").to_string(),
            at_target: elapsed_text(step.at_target),
            passed: elapsed_text(step.passed),
        });
        y += BAR_HEIGHT;
    }
    bars
}
