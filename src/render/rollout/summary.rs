//! The final summary of a run: context, namespace, workload, run, pod counts, outcome and next commands.
//!
//! The summary goes to stdout. It is self-contained, because the progress output may have scrolled away. A run of a
//! sequence gets only its headline, unless something has gone wrong.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use jiff::Timestamp;

use super::caveats::{Detail, ONE_REPLICA};
use super::state_style::{self, DisplayPriority, StateCounts, StateStyle};
use super::view_model::Position;
use super::{change, checks, wording};
use crate::core::analysis::evaluators::promql;
use crate::core::model::resources::restrict_to_keys;
use crate::core::model::suggestion::{Purpose, Suggestion, Verb};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::{Event, Started};
use crate::core::rollout::outcome::Outcome;
use crate::core::rollout::run_result::{PodResult, RunResult};
use crate::render::Reporter;
use crate::render::analysis::measurement;
use crate::render::command_label::command_label;
use crate::render::connection_flags::{ConnectionFlags, WITHOUT_GIT};
use crate::render::decreases;
use crate::render::term::diagnostic::{Diagnostic, Said};
use crate::render::term::sink::Sink;
use crate::render::term::style::{Line, TextStyle, wrap_lines};
use crate::render::term::text;

/// A reporter that prints only on the result event.
pub(crate) struct Summary {
    sink: Sink,
    colored: bool,
    flags: ConnectionFlags,
    detail: Detail,
    place: Place,
    /// The start event and its time, for the data that the result lacks.
    started: Option<(Timestamp, Box<Started>)>,
    /// The last values of each evaluator in the current step.
    measured: BTreeMap<String, String>,
}

/// Where the summary is printed.
pub(crate) struct Place {
    pub columns: usize,
    pub said: Said,
    /// Set in a sequence, whose result follows with the details.
    pub position: Option<Position>,
}

impl Default for Place {
    fn default() -> Self {
        Self { columns: usize::MAX, said: Said::default(), position: None }
    }
}

/// The usual limit of the pod list. The remaining pods are only counted.
const POD_LIMIT: usize = 12;
/// The list grows up to this limit to show more pods with problems.
const PROBLEM_POD_LIMIT: usize = 20;
const LABEL_WIDTH: usize = 16;
/// A success that would take more rows omits the workload, which its commands name too.
const BRIEF_ROWS: usize = 8;

impl Summary {
    pub(crate) fn new(sink: Sink, colored: bool, flags: ConnectionFlags, detail: Detail) -> Self {
        Self { sink, colored, flags, detail, place: Place::default(), started: None, measured: BTreeMap::new() }
    }

    pub(crate) fn at(self, place: Place) -> Self {
        Self { place, ..self }
    }

    fn render(&self, at: Timestamp, result: &RunResult) -> String {
        let is_stopped = matches!(result.conclusion, Conclusion::Stopped(_));
        let is_uneventful = (result.outcome.is_success() || is_stopped) && result.preempted.is_empty();
        let lines = match self.detail {
            Detail::Brief(_) if self.place.position.is_some() && is_uneventful => vec![self.outcome_line(result)],
            Detail::Brief(columns) if result.outcome.is_success() && result.conclusion.is_validated() => {
                self.brief_lines(result, columns)
            }
            Detail::Brief(_) | Detail::Full => self.full_lines(at, result),
        };
        wrap_lines(lines, self.place.columns, self.colored)
    }

    /// A success has one next step, and the follow-up check. `status` has the others, and the run.
    fn brief_lines(&self, result: &RunResult, columns: usize) -> Vec<Line> {
        let mut lines = self.headline_and_notes(result);
        lines.extend(pod_lines(result, self.detail));

        let mut checks = self.checks(result);
        if text::width(&checks.join("; ")) + LABEL_WIDTH <= columns && !checks.is_empty() {
            checks = vec![checks.join("; ")];
        }
        lines.extend(fields("checks", checks));
        lines.extend(fields("preempted", preempted_line(result)));

        let step = result.next.iter().take_while(|next| next.measures()).count();
        let next = result.next.iter().enumerate().filter(|(index, next)| *index <= step || next.is_follow_up());
        let next = self.command_lines(next.map(|(_, command)| command));
        let rows: usize = lines.iter().chain(&next).map(|line| line.width().div_ceil(columns.max(1))).sum();
        if rows < BRIEF_ROWS {
            lines.push(self.workload_line(result));
        }
        lines.extend(next);
        lines
    }

    fn full_lines(&self, at: Timestamp, result: &RunResult) -> Vec<Line> {
        let mut lines = self.headline_and_notes(result);
        lines.extend(checks::startup_warning(result).map(|warning| Self::note(&Diagnostic::warning(warning))));
        lines.push(Line::new());

        let is_in_headline = self.detail != Detail::Full
            && result.conclusion.cause().is_some()
            && result.pods.iter().all(|pod| pod.state == PodState::Restored);
        if !is_in_headline && !matches!(result.conclusion, Conclusion::Stopped(StopReason::LostLease { .. })) {
            lines.push(field("pods", pod_counts(result)));
        }
        lines.extend(pod_lines(result, self.detail));
        lines.extend(fields("checks", self.checks(result)));
        if is_held(result) {
            lines.extend(fields("measured", self.measured.values().cloned()));
        }
        lines.extend(fields("preempted", preempted_line(result)));

        lines.push(self.workload_line(result));
        lines.push(field("run", self.run_summary(at, result)));
        let decreases = decreases::fields(&result.other_decreases, "", &self.flags);
        lines.extend(decreases.into_iter().map(|line| field(line.label, line.text)));
        // The follow-up check takes the place of the alternative.
        let has_follow_up = result.next.iter().any(Suggestion::is_follow_up);
        let is_shown = |next: &&Suggestion| match next.verb {
            Verb::History => next.purpose == Purpose::Explain,
            Verb::Rollback => !has_follow_up,
            _ => true,
        };
        lines.extend(self.command_lines(result.next.iter().filter(is_shown)));
        lines
    }

    fn headline_and_notes(&self, result: &RunResult) -> Vec<Line> {
        let operator = self.started.as_ref().map(|(_, started)| &started.operator);
        let is_own_request = matches!(result.conclusion.cause(), Some(Cause::Requested { by }) if Some(by) == operator);
        let notes = wording::cause(result)
            .filter(|_| !is_own_request)
            .into_iter()
            .chain(denial_note(result))
            .chain(skip_note(result))
            .chain(new_pods_note(result));
        let notes =
            notes.map(Diagnostic::info).chain(checks::unchecked_harm_note(result)).chain(wording::final_notes(result));
        std::iter::once(self.outcome_line(result)).chain(notes.map(|note| Self::note(&note))).collect()
    }

    fn note(note: &Diagnostic) -> Line {
        Line::from("  ").then(note.line())
    }

    fn checks(&self, result: &RunResult) -> Vec<String> {
        let was_single = self.started.as_ref().is_some_and(|(_, started)| started.eligible == 1);
        let is_single = was_single && result.pods.iter().filter(|pod| pod.state != PodState::Gone).count() <= 1;
        let detail = match self.detail {
            Detail::Brief(columns) => Detail::Brief(columns.saturating_sub(LABEL_WIDTH)),
            Detail::Full => Detail::Full,
        };
        let lines = checks::of_result(result, is_single, detail);
        lines.into_iter().filter(|line| line != ONE_REPLICA || !self.place.said.includes(ONE_REPLICA)).collect()
    }

    fn workload_line(&self, result: &RunResult) -> Line {
        field("workload", text::sanitize(&self.location(result)).into_owned())
    }

    fn location(&self, result: &RunResult) -> String {
        let context = self.started.as_ref().and_then(|(_, started)| started.context.as_deref());
        let context = context.map_or(String::new(), |context| format!(", context {context}"));
        format!("{} in namespace {}{context}", result.workload, result.workload.namespace)
    }

    fn command_lines<'a>(&self, commands: impl Iterator<Item = &'a Suggestion>) -> Vec<Line> {
        let mut lines = Vec::new();
        for command in commands.filter(|command| self.flags.is_useful(command)) {
            lines.push(field(command_label(command), self.flags.hint_line(command.clone())));
            let stand_in = self.flags.without_git(command);
            let placeholders = stand_in.as_ref().unwrap_or(command).placeholders();
            lines.extend(stand_in.map(|stand_in| field(WITHOUT_GIT, self.flags.hint_line(stand_in))));
            lines.extend(placeholders.map(|note| field("", note.to_owned())));
        }
        lines
    }

    fn outcome_line(&self, result: &RunResult) -> Line {
        let (symbol, style, mut message) = wording::outcome(result);
        if let Some((_, started)) = &self.started {
            message.push_str(&wording::uncovered_suffix(result, &started.steps, started.eligible));
        }
        let name = match self.place.position {
            Some(Position { has_namesake: true, .. }) => format!("{}: ", self.location(result)),
            Some(_) => format!("{}: ", result.workload),
            None => String::new(),
        };
        Line::new().with(style, symbol).then(format!(" {}", text::sanitize(&name))).with(TextStyle::Strong, message)
    }

    fn run_summary(&self, at: Timestamp, result: &RunResult) -> String {
        let mut out = format!("{}, revision {}", result.run, result.revision);
        // This process knows only its own user and time.
        if let Some((since, started)) = self.started.as_ref().filter(|(_, one)| !one.resumed && !one.is_rollback) {
            let _ = write!(out, ", by {}, {}", text::sanitize(&started.operator), text::age_at(*since, at));
        }
        out
    }
}

fn field(name: &'static str, value: impl Into<Line>) -> Line {
    Line::new().with(TextStyle::Faint, text::pad(&format!("  {name}  "), LABEL_WIDTH)).then(value)
}

/// Only the first line has the label.
fn fields(name: &'static str, values: impl IntoIterator<Item = String>) -> impl Iterator<Item = Line> {
    let labels = std::iter::once(name).chain(std::iter::repeat(""));
    labels.zip(values).map(|(label, value)| field(label, value))
}

fn is_held(result: &RunResult) -> bool {
    matches!(result.conclusion, Conclusion::Stopped(StopReason::Inconclusive { .. }))
}

fn skip_note(result: &RunResult) -> Option<String> {
    let Conclusion::Stopped(StopReason::Inconclusive { evaluator, .. }) = &result.conclusion else { return None };
    let correction = if promql::is_custom(evaluator) {
        " To correct the query, repeat the rollout with a new one of the same name."
    } else {
        ""
    };
    Some(format!("With --skip-analysis, the run resumes without this verdict.{correction}"))
}

fn denial_note(result: &RunResult) -> Option<String> {
    let is_denied = result.conclusion.cause().is_some_and(Cause::denies_revision);
    is_denied.then(|| "These values are denied for this workload until you allow them.".to_owned())
}

/// The values that new pods will get.
fn new_pods_note(result: &RunResult) -> Option<String> {
    if !result.restored_persistence.is_empty() {
        let restored = wording::values_in_result(result, &result.restored_persistence);
        return Some(format!("The next template change applies {restored}, as before this run."));
    }
    let is_on_pods_only = result.conclusion == Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence);
    if is_on_pods_only && result.outcome.is_success() && result.is_in_template {
        return Some("New pods get the same from the template.".to_owned());
    }
    let still = if result.conclusion.is_validated() { " still" } else { "" };
    (!result.new_pod_values.is_empty() && !wording::warns_about_template(result))
        .then(|| format!("New pods{still} get {}.", wording::values_in_result(result, &result.new_pod_values)))
}

/// The preempted pods, unless the cause already lists them.
fn preempted_line(result: &RunResult) -> Option<String> {
    let is_cause = matches!(result.conclusion.cause(), Some(Cause::Preempted { .. }));
    let pods = Some(&result.preempted).filter(|pods| !pods.is_empty() && !is_cause)?;
    Some(wording::preempted_summary(pods))
}

fn pod_counts(result: &RunResult) -> String {
    let counts = result.pods.iter().map(|pod| pod.state).collect::<StateCounts>();
    match result.pods.len() {
        0 => "none was changed".to_owned(),
        count if counts.get(result.pods[0].state) == count => counts.summary(),
        count => format!("{count}: {}", counts.summary()),
    }
}

fn differs_from_outcome(pod: &PodResult, result: &RunResult) -> bool {
    match pod.state {
        PodState::Ready => !result.conclusion.is_validated(),
        PodState::Restored => result.conclusion.cause().is_none(),
        PodState::Unhealthy => result.outcome != Outcome::Outgrown,
        _ => true,
    }
}

/// The pods with their old and new values. Pods with problems come first, with their full message.
fn pod_lines(result: &RunResult, detail: Detail) -> Vec<Line> {
    // A result does not say whether a pod is being restored.
    let restoring = false;
    let priority = |pod: &PodResult| StateStyle::of(pod.state, restoring).priority;
    let mut pods = result.pods.iter().filter(|pod| priority(pod) != DisplayPriority::Gone).collect::<Vec<_>>();
    if detail != Detail::Full {
        pods.retain(|pod| differs_from_outcome(pod, result));
    }
    pods.sort_by_key(|pod| priority(pod));
    let problems = pods.iter().filter(|pod| priority(pod) != DisplayPriority::Ok).count();
    let shown = problems.clamp(POD_LIMIT, PROBLEM_POD_LIMIT).min(pods.len());
    let name_width = pods.iter().take(shown).map(|pod| text::width(&text::sanitize(&pod.name))).max().unwrap_or(0);
    let row = |pod: &&PodResult| {
        let style = StateStyle::of(pod.state, restoring);
        let message = match pod.state {
            PodState::Ready if !pod.baseline.is_empty() => change::of_pod(&pod.baseline, &result.target),
            // Show no arrow: if the API server rejected the patch, the pod never had the target values.
            PodState::Restored if !pod.baseline.is_empty() => {
                match &*change::cell(&restrict_to_keys(&pod.baseline, &result.target), &[]) {
                    "" => wording::state_and_message(pod.state, restoring, &pod.message),
                    values => format!("{values}, as before"),
                }
            }
            state => wording::state_and_message(state, restoring, &pod.message),
        };
        // A check mark would vouch for values that the analysis did not pass.
        let (symbol_style, symbol) = match pod.state {
            PodState::Ready if is_held(result) => (TextStyle::Attention, state_style::WARNING),
            _ => (style.text_style, style.symbol),
        };
        Line::new()
            .with(TextStyle::Plain, "    ")
            .with(symbol_style, symbol)
            .with(TextStyle::Plain, format!(" {}  {message}", text::pad(&text::sanitize(&pod.name), name_width)))
    };
    let mut lines = pods.iter().take(shown).map(row).collect::<Vec<_>>();
    if pods.len() > shown {
        let more = format!("    {} {} more: -o json lists all", text::ELLIPSIS, pods.len() - shown);
        lines.push(Line::new().with(TextStyle::Plain, more));
    }
    lines
}

impl Reporter for Summary {
    fn event(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => self.started = Some((at, started.clone())),
            Event::AnalysisStarted { .. } => self.measured.clear(),
            Event::Measured { measurement, .. } => {
                self.measured.extend(measurement::brief(measurement).map(|text| (measurement.evaluator.clone(), text)));
            }
            Event::Result(result) => {
                let summary = self.render(at, result);
                self.sink.write(&summary);
            }
            _ => {}
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
