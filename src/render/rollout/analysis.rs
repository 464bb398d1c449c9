//! The analysis in the live view: a line per evaluator, and each pod's value in its row.

use super::state_style;
use super::view_model::RunViewModel;
use crate::core::analysis::measurement::{Measurement, MeasurementOutcome};
use crate::core::analysis::verdict::Verdict;
use crate::core::analysis::verdict::compare::Fails;
use crate::render::analysis::measurement;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

impl RunViewModel {
    pub(crate) fn start_analysis(&mut self, evaluators: &[String]) {
        self.analysis = evaluators.iter().map(|name| (text::sanitize(name).into_owned(), None)).collect();
        for row in &mut self.rows {
            row.measurement_text.clear();
        }
    }

    pub(crate) fn apply_measurement(&mut self, measurement: &Measurement) {
        let name = text::sanitize(&measurement.evaluator).into_owned();
        for pod in &measurement.pods {
            let Some(row) = self.by_name.get(&pod.sample.name).and_then(|index| self.rows.get_mut(*index)) else {
                continue;
            };
            let cutoff =
                pod.cutoff.map_or(String::new(), |cutoff| format!(" (cutoff {})", measurement.unit().format(cutoff)));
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
            let shows_this_evaluator = row.measurement_text.contains(&format!(" {name} "));
            let is_marked =
                [state_style::BAD, state_style::WARNING].iter().any(|mark| row.measurement_text.starts_with(mark));
            if pod.fails == Fails::Yes || shows_this_evaluator || !is_marked {
                row.measurement_text = format!("{marker}{name} {}", text::sanitize(&value));
            }
        }
        let measurement = Box::new(measurement.clone());
        match self.analysis.iter_mut().find(|(known, _)| *known == name) {
            Some((_, latest)) => *latest = Some(measurement),
            None => self.analysis.push((name, Some(measurement))),
        }
    }

    /// One line per evaluator, even before its first measurement, so that the layout does not shift later.
    pub(crate) fn analysis_lines(&self) -> Vec<Line> {
        let name_width = self.analysis.iter().map(|(name, _)| text::width(name)).max().unwrap_or(0);
        self.analysis
            .iter()
            .map(|(name, latest)| {
                let name = text::pad(name, name_width);
                let Some(latest) = latest else {
                    return Line::new()
                        .with(TextStyle::Faint, format!("{} {name}  not measured yet", state_style::CLOCK));
                };
                let (symbol, style) = verdict_style(latest);
                let why = measurement::verdict_reason(latest).map_or(String::new(), |why| format!(": {why}"));
                // A narrow terminal cuts the line, and harm is best explained by its numbers.
                let why = if latest.shows_harm() { String::new() } else { why };
                let values = match latest.outcome {
                    MeasurementOutcome::Judged(_) => format!("  {}", measurement::values(latest)),
                    MeasurementOutcome::Error { .. } => String::new(),
                };
                Line::new()
                    .with(style, symbol)
                    .with(TextStyle::Plain, format!(" {name}  "))
                    .with(style, measurement::verdict(latest))
                    .with(TextStyle::Plain, format!("{why}{values}"))
            })
            .collect()
    }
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
