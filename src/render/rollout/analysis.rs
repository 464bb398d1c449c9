//! The analysis in the live view: a table with a row per evaluator, and each pod's value in its row.

use jiff::Timestamp;

use super::state_style;
use super::view_model::RunViewModel;
use crate::core::analysis::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, http_requests, memory_headroom, memory_pressure,
};
use crate::core::analysis::measurement::figure::DisplayedFigure;
use crate::core::analysis::measurement::unit::Unit;
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::verdict::Verdict;
use crate::core::analysis::verdict::compare::Fails;
use crate::core::rollout::wait_reason::WaitingOn;
use crate::render::analysis::measurement;
use crate::render::rollout::waits;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

impl RunViewModel {
    /// The figures stay, because the same pods are still being measured.
    pub(crate) fn start_analysis(&mut self) {
        self.analysis.retain(|row| row.judged.is_none());
        for row in &mut self.rows {
            row.clear_measurement();
        }
    }

    /// A verdict stays until the next one.
    pub(crate) fn apply_figures(&mut self, figures: &[DisplayedFigure], until: Option<Timestamp>) {
        self.measuring_until = until;
        for figure in figures {
            if !self.analysis.iter().any(|row| row.figure.evaluator == figure.evaluator && row.judged.is_some()) {
                self.set_analysis_row(AnalysisRow { figure: figure.clone(), judged: None });
            }
        }
    }

    fn set_analysis_row(&mut self, new: AnalysisRow) {
        match self.analysis.iter_mut().find(|row| row.figure.evaluator == new.figure.evaluator) {
            Some(row) => *row = new,
            None => self.analysis.push(new),
        }
    }

    pub(crate) fn apply_measurement(&mut self, measurement: &Measurement) {
        let name = text::sanitize(&measurement.evaluator).into_owned();
        for pod in &measurement.pods {
            let Some(row) = self.by_name.get(&pod.sample.name).and_then(|index| self.rows.get_mut(*index)) else {
                continue;
            };
            let cutoff = pod.cutoff.map_or(String::new(), |cutoff| {
                format!(" ({} {})", measurement.cutoff_label(), measurement.unit().format(cutoff))
            });
            let marker = match pod.fails {
                Fails::Yes => format!("{} ", state_style::BAD),
                Fails::Perhaps if measurement.shows_harm() => format!("{} ", state_style::WARNING),
                Fails::Perhaps | Fails::No => String::new(),
            };
            let value = pod
                .oom_kills
                .as_ref()
                .map_or_else(|| measurement.unit().format_state(&pod.sample.state) + &cutoff, ToString::to_string);
            // The row has space for one evaluator, and a failing one takes precedence.
            let has_other_mark = row.marked_by.as_ref().is_some_and(|evaluator| *evaluator != name);
            if pod.fails == Fails::Yes || !has_other_mark {
                row.marked_by = (!marker.is_empty()).then(|| name.clone());
                row.measurement_text = format!("{marker}{name} {}", text::sanitize(&value));
            }
        }
        self.set_analysis_row(AnalysisRow { figure: measurement.into(), judged: Some(Box::new(measurement.clone())) });
    }

    pub(crate) fn analysis_lines(&self, now: Timestamp) -> Vec<Line> {
        let figures = self.analysis.iter().map(|row| &row.figure);
        let Some(resized) = figures.clone().map(|figure| figure.decisive.pods).max() else { return Vec::new() };
        let others = figures.clone().map(|figure| figure.control_pods).max().unwrap_or(0);
        let label_width = figures.map(|figure| text::width(&figure_label(figure))).max().unwrap_or(0);

        let reference = if others > 0 { format!("OTHERS ({others})") } else { "BEFORE".to_owned() };
        let titles = [" ".repeat(label_width), format!("RESIZED ({resized})"), reference, "ALLOWED".to_owned()];

        let mut lines = Vec::from_iter(self.analysis_heading(now));
        lines.push(Line::new().with(TextStyle::Faint, format!("  {}", titles.join("  "))));
        lines.extend(self.analysis.iter().map(|row| row.line(&titles, others > 0)));
        lines
    }

    fn analysis_heading(&self, now: Timestamp) -> Option<Line> {
        let (step, _) = self.current_step().filter(|_| self.rollback.is_none())?;
        let until = self.measuring_until.max(self.waiting.as_ref().and_then(WaitingOn::expected_end));
        let left = until.filter(|until| *until > now).map(|until| format!(", {} left", waits::time_until(until, now)));
        let heading = format!("Step {}: measuring{}", self.shown.position(step), left.unwrap_or_default());
        Some(Line::new().with(TextStyle::Strong, heading))
    }
}

#[derive(Debug)]
pub(crate) struct AnalysisRow {
    figure: DisplayedFigure,
    /// The measurement behind it, if that counts toward the verdict.
    judged: Option<Box<Measurement>>,
}

impl AnalysisRow {
    pub(super) fn shows_harm(&self) -> bool {
        self.judged.as_ref().map_or(self.figure.decisive.is_suspect, |measurement| measurement.shows_harm())
    }

    fn line(&self, titles: &[String; 4], has_control: bool) -> Line {
        let Self { figure, judged } = self;
        let unit = Unit::of(&figure.evaluator);
        let reference = if has_control { figure.control } else { figure.decisive.before };
        let no_value = if figure.lacks_load { "little load" } else { "no data" };
        let resized = figure.decisive.value.map_or_else(|| no_value.to_owned(), |value| unit.format(value));
        let [reference, allowed] = [reference, figure.decisive.allowed]
            .map(|value| value.map_or_else(|| "-".to_owned(), |value| unit.format(value)));

        let (symbol, style) = match judged {
            Some(measurement) => verdict_style(measurement),
            None if figure.decisive.is_suspect => (state_style::WARNING, TextStyle::Attention),
            None => (" ", TextStyle::Plain),
        };
        let mut line = Line::new().with(style, symbol);
        for (cell, title) in [figure_label(figure), resized, reference, allowed].iter().zip(titles) {
            line.add(TextStyle::Plain, format!(" {} ", text::pad(cell, title.len())));
        }

        if figure.decisive.pods < figure.canary_pods {
            line.add(TextStyle::Faint, format!(" {} of {} pods", figure.decisive.pods, figure.canary_pods));
        }
        if let Some(judged) = judged {
            let why = measurement::verdict_reason(judged).map_or(String::new(), |why| format!(": {why}"));
            line.add(style, format!(" {}{why}", measurement::verdict(judged)));
        }
        line
    }
}

fn figure_label(figure: &DisplayedFigure) -> String {
    let label = match figure.evaluator.as_str() {
        cpu_throttling::NAME => "throttled",
        cpu_pressure::NAME => "CPU pressure",
        cpu_starvation::NAME => "CPU starvation",
        memory_headroom::NAME => "memory used",
        memory_pressure::NAME => "memory pressure",
        http_requests::LATENCY => "p95 latency",
        other => other,
    };
    text::sanitize(label).into_owned()
}

/// `throttled 43% (others 0%, allowed 4%)`. `None` without a value.
pub(super) fn figure_text(figure: &DisplayedFigure) -> Option<String> {
    let unit = Unit::of(&figure.evaluator);
    let others = figure.control.map(|value| format!("others {}, ", unit.format(value)));
    let before = figure.decisive.before.map(|value| format!("before {}, ", unit.format(value)));
    let reference = others.or(before).unwrap_or_default();
    Some(format!(
        "{} {} ({reference}allowed {})",
        figure_label(figure),
        unit.format(figure.decisive.value?),
        unit.format(figure.decisive.allowed?)
    ))
}

const fn verdict_style(measurement: &Measurement) -> (&'static str, TextStyle) {
    match &measurement.outcome {
        MeasurementOutcome::Judged(Verdict::Pass | Verdict::Skipped) => (state_style::GOOD, TextStyle::Good),
        MeasurementOutcome::Judged(Verdict::Fail) => (state_style::BAD, TextStyle::Bad),
        MeasurementOutcome::Judged(Verdict::Inconclusive { .. }) | MeasurementOutcome::Error { .. } => {
            (state_style::WARNING, TextStyle::Attention)
        }
    }
}
