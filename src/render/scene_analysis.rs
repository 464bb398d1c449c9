//! The analysis in the live view: a line per evaluator, and each pod's value in its row.

use super::look;
use super::look_line;
use super::paint::{Line, Paint};
use super::scene::Scene;
use super::text;
use crate::core::analysis::compare::Fails;
use crate::core::analysis::look::{Look, Outcome};
use crate::core::analysis::verdict::Verdict;

impl Scene {
    pub(super) fn expect_looks(&mut self, evaluators: &[String]) {
        self.analysis = evaluators.iter().map(|name| (text::clean(name).into_owned(), None)).collect();
        for row in &mut self.rows {
            row.measured.clear();
        }
    }

    pub(super) fn look(&mut self, look: &Look) {
        let name = text::clean(&look.evaluator).into_owned();
        for pod in &look.pods {
            let Some(row) = self.by_name.get(&pod.sample.name).and_then(|index| self.rows.get_mut(*index)) else {
                continue;
            };
            let line = pod.line.map_or(String::new(), |line| format!(" (cutoff {line:.2})"));
            let sign = if pod.fails == Fails::Yes { format!("{} ", look::BAD) } else { String::new() };
            row.measured = format!("{sign}{name} {}{line}", text::clean(&pod.sample.state.to_string()));
        }
        let look = Box::new(look.clone());
        match self.analysis.iter_mut().find(|(known, _)| *known == name) {
            Some((_, last)) => *last = Some(look),
            None => self.analysis.push((name, Some(look))),
        }
    }

    /// One line per evaluator from the start, so that the layout does not shift when results arrive.
    pub(super) fn analysis_lines(&self) -> Vec<Line> {
        let wide = self.analysis.iter().map(|(name, _)| text::width(name)).max().unwrap_or(0);
        self.analysis
            .iter()
            .map(|(name, last)| {
                let name = text::pad(name, wide);
                let Some(last) = last else {
                    return Line::new().with(Paint::Faint, format!("{} {name}  not measured yet", look::CLOCK));
                };
                let (symbol, paint) = sign(last);
                let why = look_line::why(last).map_or(String::new(), |why| format!(": {why}"));
                let values = match last.outcome {
                    Outcome::Judged(_) => format!("  {}", look_line::values(last)),
                    Outcome::Error { .. } => String::new(),
                };
                Line::new()
                    .with(paint, symbol)
                    .with(Paint::Plain, format!(" {name}  "))
                    .with(paint, look_line::verdict(last))
                    .with(Paint::Plain, format!("{why}{values}"))
            })
            .collect()
    }
}

const fn sign(look: &Look) -> (&'static str, Paint) {
    match &look.outcome {
        Outcome::Judged(Verdict::Pass | Verdict::Skipped) => (look::GOOD, Paint::Good),
        Outcome::Judged(Verdict::Fail) => (look::BAD, Paint::Bad),
        Outcome::Judged(Verdict::Inconclusive { .. }) | Outcome::Error { .. } => (look::WARNING, Paint::Attention),
    }
}
