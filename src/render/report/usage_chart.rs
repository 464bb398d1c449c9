//! The geometry of a chart of usage over time. Its lines are in a `viewBox` that stretches, and its text is not.

use std::fmt::Write as _;

use jiff::Timestamp;

use super::chart::{percent, x_position};
use super::wording::Format;
use crate::core::analysis::usage::HOUR;
use crate::core::base::time::elapsed;
use crate::core::model::resources::ResourceKey;
use crate::core::status::report::{UsageChart, ValueStep};

/// Vertical bounds of the plot area, in pixels.
const TOP: u64 = 26;
const BOTTOM: u64 = 186;

/// The space that the label of a run needs, in tenths of a percent.
const LABEL_WIDTH: i64 = 110;

const MIB: u64 = 1 << 20;

pub(crate) struct UsagePlot {
    pub title: String,
    pub alt_text: String,
    pub grid: Vec<GridLine>,
    /// SVG paths. The request and limit are empty where none is set.
    pub usage: String,
    pub request: String,
    pub limit: String,
    pub runs: Vec<RunMark>,
    /// The x position of each time with a symptom.
    pub symptoms: Vec<String>,
    pub symptom_label: String,
    pub from: String,
    pub to: String,
}

pub(crate) struct GridLine {
    pub y: u64,
    pub label: String,
}

pub(crate) struct RunMark {
    pub x: String,
    /// Empty where it would overlap the next.
    pub label: String,
}

struct Axes {
    times: [Timestamp; 2],
    highest: u64,
}

impl Axes {
    fn x(&self, at: Timestamp) -> i64 {
        x_position(at, self.times, 0)
    }

    fn y(&self, value: u64) -> u64 {
        BOTTOM - value.min(self.highest).saturating_mul(BOTTOM - TOP) / self.highest
    }

    /// A line for each run of adjacent hours.
    fn usage_path(&self, chart: &UsageChart) -> String {
        let mut path = String::new();
        let mut previous = None;
        for (at, value) in &chart.usage {
            let is_adjacent = previous.is_some_and(|previous| elapsed(previous, *at) <= HOUR);
            let _ = write!(path, "{}{} {}", if is_adjacent { 'L' } else { 'M' }, self.x(*at), self.y(*value));
            previous = Some(*at);
        }
        path
    }

    fn step_path(&self, chart: &UsageChart, value: fn(&ValueStep) -> Option<u64>) -> String {
        let mut path = String::new();
        let mut is_drawing = false;
        for (index, step) in chart.values.iter().enumerate() {
            let end = chart.values.get(index + 1).map_or(chart.until, |next| next.since);
            if let Some(amount) = value(step) {
                let command = if is_drawing { 'L' } else { 'M' };
                let _ = write!(path, "{command}{} {}H{}", self.x(step.since), self.y(amount), self.x(end));
            }
            is_drawing = value(step).is_some();
        }
        path
    }

    /// At most five round amounts.
    fn grid(&self, key: ResourceKey) -> Vec<GridLine> {
        let intervals = if key.is_cpu() {
            (0..12).flat_map(|exponent| [1, 2, 5].map(|factor| factor * 10_u64.pow(exponent))).collect::<Vec<_>>()
        } else {
            (0..40).map(|exponent| MIB << exponent).collect()
        };
        let interval = intervals.into_iter().find(|interval| self.highest / interval <= 4).unwrap_or(u64::MAX);
        let amounts = (0..=self.highest / interval).map(|index| index * interval);
        amounts.map(|amount| GridLine { y: self.y(amount), label: key.display(amount) }).collect()
    }

    fn run_marks(&self, chart: &UsageChart) -> Vec<RunMark> {
        let mut next_x = i64::MAX;
        let marks = chart.values.iter().rev().filter_map(|step| {
            let x = self.x(step.since);
            let has_room = x + LABEL_WIDTH <= next_x;
            let run = step.run?;
            if has_room {
                next_x = x;
            }
            Some(RunMark { x: percent(x), label: if has_room { format!("run {run}") } else { String::new() } })
        });
        marks.collect()
    }
}

impl UsagePlot {
    pub(crate) fn of(chart: &UsageChart, format: Format) -> Option<Self> {
        let from = *chart.usage.keys().next()?;
        let peak = *chart.usage.values().max()?;
        let values = chart.values.iter().flat_map(|step| [step.request, step.limit]).flatten();
        let highest = values.fold(peak, u64::max).max(1);
        let axes = Axes { times: [from, chart.until], highest: highest.saturating_add(highest / 8) };
        let resource = if chart.key.is_cpu() { "CPU" } else { "Memory" };
        let title = format!("{resource} usage of {}", format.quote(&chart.container));
        let mut labels = chart.symptoms.iter().map(|(symptom, _)| symptom.label()).collect::<Vec<_>>();
        labels.dedup();
        let day = |at: Timestamp| at.strftime("%Y-%m-%d").to_string();
        Some(Self {
            alt_text: format!("{title} against its request and limit. The peak is {}.", chart.key.display(peak)),
            title,
            grid: axes.grid(chart.key),
            usage: axes.usage_path(chart),
            request: axes.step_path(chart, |step| step.request),
            limit: axes.step_path(chart, |step| step.limit),
            runs: axes.run_marks(chart),
            symptoms: chart.symptoms.iter().map(|(_, at)| percent(axes.x(*at))).collect(),
            symptom_label: labels.join(", "),
            from: day(from),
            to: day(chart.until),
        })
    }
}
