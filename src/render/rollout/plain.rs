//! The plain reporter, for logs: one line per change with a time, a keyword and a message. No color or cursor control.
//!
//! Pods with the same change within a second share a line, waits shorter than a second are omitted, and a status line
//! is printed every 30 seconds.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use jiff::{SignedDuration, Timestamp};

use super::analysis::figure_text;
use super::view_model::RunViewModel;
use super::wording;
use crate::core::analysis::measurement::figure::DisplayedFigure;
use crate::core::base::level::Level;
use crate::core::model::recommendation::steps::Share;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::{Event, PodEvent, Started};
use crate::core::rollout::run_result::RunResult;
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
use crate::render::Reporter;
use crate::render::analysis::measurement;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::waits;
use crate::render::term::sink::Sink;
use crate::render::term::text;
use crate::render::value_change::Arrow;

pub(crate) struct Plain {
    sink: Sink,
    flags: ConnectionFlags,
    view: RunViewModel,
    /// The latest state of the pods that changed since the last pod line.
    batch: BTreeMap<Box<str>, PodEvent>,
    /// When the oldest of those changes arrived.
    batch_since: Option<Timestamp>,
    /// The kind of the last reported wait, while it lasts.
    reported_wait: Option<std::mem::Discriminant<WaitReason>>,
    last_status_at: Option<Timestamp>,
    last_figures_at: Option<Timestamp>,
    /// The steps, and how many pods were eligible when the run began.
    steps_and_eligible: Option<(Vec<Share>, usize)>,
}

/// The batching interval, and the minimum duration of a reported wait.
const BATCH_INTERVAL: SignedDuration = SignedDuration::from_secs(1);
const STATUS_INTERVAL: SignedDuration = SignedDuration::from_secs(30);
const FIGURES_INTERVAL: SignedDuration = SignedDuration::from_mins(1);

/// Maximum pod names per line.
const MAX_NAMES: usize = 5;

impl Plain {
    pub(crate) fn new(sink: Sink, flags: ConnectionFlags) -> Self {
        Self {
            sink,
            flags,
            view: RunViewModel::default(),
            batch: BTreeMap::new(),
            batch_since: None,
            reported_wait: None,
            last_status_at: None,
            last_figures_at: None,
            steps_and_eligible: None,
        }
    }

    /// `message` must be sanitized.
    fn write_line(&mut self, at: Timestamp, label: &str, message: &str) {
        self.sink.write(&text::log_line(at, label, message));
    }

    fn write_started(&mut self, at: Timestamp, started: &Started) {
        self.steps_and_eligible = Some((started.steps.clone(), started.eligible));
        let context = started.context.as_deref().map_or(String::new(), |context| format!(", context {context}"));
        let mut message = format!(
            "{} in namespace {}{context}: {} by {}, {}, steps {}",
            started.workload,
            started.workload.namespace,
            wording::run_and_revision(started),
            started.operator,
            text::plural(started.eligible, "eligible pod"),
            self.view.shown_steps().map(|row| row.share.to_string()).collect::<Vec<_>>().join(","),
        );
        if started.resumed && !started.is_rollback {
            message.push_str("; resumed");
        }
        if let Some(run) = started.supersedes {
            let _ = write!(message, "; supersedes run {run}");
        }
        self.write_line(at, "run", &text::sanitize(&message));
        for change in wording::changes_of(started, Arrow::Ascii) {
            self.write_line(at, "change", &change);
        }
        for warning in wording::ineligible_lines(&started.ineligible) {
            self.write_line(at, "warning", &warning);
        }
    }

    fn batch_pod(&mut self, at: Timestamp, pod: &PodEvent) {
        // The step line already lists selected pods.
        if pod.state == PodState::Chosen {
            return;
        }
        self.batch_since.get_or_insert(at);
        // Only the pod's last state within the interval is reported.
        self.batch.insert(pod.name.clone(), pod.clone());
    }

    fn write_batch(&mut self, at: Timestamp) {
        self.batch_since = None;
        let batch = std::mem::take(&mut self.batch);
        let mut groups: BTreeMap<_, Vec<&PodEvent>> = BTreeMap::new();
        for pod in batch.values() {
            groups.entry((pod.state, pod.restoring, pod.message.as_str())).or_default().push(pod);
        }
        for ((state, restoring, message), pods) in groups {
            let status = wording::state_and_message(state, restoring, message);
            let subject = match pods.as_slice() {
                [PodEvent { name, node: Some(node), .. }] => {
                    format!("{} on {}", text::sanitize(name), text::sanitize(node))
                }
                [PodEvent { name, node: None, .. }] => text::sanitize(name).into_owned(),
                pods => {
                    let names = text::list(pods.iter().map(|pod| &*pod.name), MAX_NAMES);
                    format!("{} ({names})", text::plural(pods.len(), "pod"))
                }
            };
            self.write_line(at, "pod", &format!("{subject}: {status}"));
        }
    }

    /// Flushes a batch that is a second old, and reports a wait that has lasted a second.
    fn flush_due(&mut self, now: Timestamp) {
        if self.batch_since.is_some_and(|since| now.duration_since(since) >= BATCH_INTERVAL) {
            self.write_batch(now);
        }
        let unreported = self.view.waiting.as_ref().filter(|waiting| {
            self.reported_wait != Some(std::mem::discriminant(&waiting.reason))
                && now.duration_since(waiting.since) >= BATCH_INTERVAL
        });
        if let Some(waiting) = unreported {
            self.reported_wait = Some(std::mem::discriminant(&waiting.reason));
            let message = wait_sentence(waiting, now);
            self.write_batch(now);
            self.write_line(now, "wait", &message);
        }
    }

    fn write_status_if_due(&mut self, now: Timestamp) {
        let last = *self.last_status_at.get_or_insert(now);
        if now.duration_since(last) < STATUS_INTERVAL || self.view.is_finished {
            return;
        }
        self.last_status_at = Some(now);
        self.write_batch(now);
        let mut message = self.view.current_step().map_or(String::new(), |(step, row)| {
            let progress =
                row.desired.map_or(String::new(), |desired| format!(", {} of {desired}", self.view.done_count(row)));
            format!("step {}/{} ({}{progress}): ", self.view.shown.number(step), self.view.shown.count(), row.share)
        });
        message.push_str(&self.view.counts_summary());
        if let Some(waiting) = &self.view.waiting {
            // A countdown is a complete sentence; any other wait continues the word "waiting".
            let prefix = if waits::countdown(waiting, now).is_some() { "" } else { "waiting " };
            let separator = if message.is_empty() { "" } else { "; " };
            let _ = write!(message, "{separator}{prefix}{}", wait_sentence(waiting, now));
        }
        // There may be nothing to report before the run starts.
        if message.is_empty() {
            return;
        }
        self.write_line(now, "status", &message);
    }

    fn write_event(&mut self, at: Timestamp, event: &Event) {
        let step_count = self.view.shown.count();
        match event {
            Event::Started(started) => self.write_started(at, started),
            Event::StepAtTarget { step, .. } | Event::StepPassed { step, .. } if !self.view.shown.contains(*step) => {}
            Event::StepStarted { step, share, wanted: desired, eligible, pods } => {
                let new = match pods.len() {
                    0 => "no new pod".to_owned(),
                    _ => format!("new: {}", text::list(pods.iter().map(|name| &**name), MAX_NAMES)),
                };
                let line = format!(
                    "{}/{step_count} ({share}): {desired} of {eligible} pods; {new}",
                    self.view.shown.number(*step)
                );
                self.write_line(at, "step", &line);
            }
            Event::StepAtTarget { step, pods } => {
                let pods = text::plural(*pods, "pod");
                self.write_line(
                    at,
                    "step",
                    &format!("{}/{step_count}: {pods} at target and ready", self.view.shown.number(*step)),
                );
            }
            Event::AnalysisStarted { step, evaluators } => {
                let list = text::sanitize(&evaluators.join(", ")).into_owned();
                let line =
                    format!("step {}/{step_count}: {list}, once the pods have settled", self.view.shown.number(*step));
                self.write_line(at, "analysis", &line);
            }
            Event::Measured { measurement, .. } => {
                for line in measurement::log_lines(measurement) {
                    self.write_line(at, "measure", &line);
                }
            }
            Event::StepPassed { step, share, pods } => {
                let pods = text::plural(*pods, "pod");
                self.write_line(
                    at,
                    "step",
                    &format!("{}/{step_count} ({share}) passed with {pods}", self.view.shown.number(*step)),
                );
            }
            Event::RollbackStarted { cause, pods } => {
                let cause = cause.to_string();
                let line = format!("{} back to the old values: {}", text::plural(*pods, "pod"), text::sanitize(&cause));
                self.write_line(at, "rollback", &line);
            }
            Event::Notice { level, message } => {
                let label = match level {
                    Level::Info | Level::Caveat => "info",
                    Level::Warning => "warning",
                };
                self.write_line(at, label, &self.flags.message(message));
            }
            Event::Result(result) => self.write_result(at, result),
            Event::Figures { figures, .. } => self.write_figures(at, figures),
            Event::Pod(_) | Event::Waiting { .. } => {}
        }
    }

    fn write_figures(&mut self, at: Timestamp, figures: &[DisplayedFigure]) {
        let texts = figures.iter().filter_map(figure_text).collect::<Vec<_>>();
        let due = self.last_figures_at.map_or(at, |last| last + FIGURES_INTERVAL);
        if texts.is_empty() || at < due {
            return;
        }

        // The figures arrive at their own pace, which must not stretch the interval.
        self.last_figures_at = Some(due.max(at - FIGURES_INTERVAL / 2));
        self.write_line(at, "so far", &texts.join("; "));
    }

    fn write_result(&mut self, at: Timestamp, result: &RunResult) {
        let (_, _, mut message) = wording::outcome(result);
        if let Some((steps, eligible)) = &self.steps_and_eligible {
            message.push_str(&wording::uncovered_suffix(result, steps, *eligible));
        }
        // The rollback line already has the cause.
        let cause = wording::cause(result).filter(|_| self.view.rollback.is_none());
        let cause = cause.map_or(String::new(), |cause| format!("; {cause}"));
        self.write_line(at, "result", &format!("exit code {}: {message}{cause}", result.exit_code()));
    }
}

/// `for 1 pod …, 12s elapsed, until … (4m59s left)`, or the complete sentence of a countdown.
fn wait_sentence(waiting: &WaitingOn, now: Timestamp) -> String {
    if let Some(countdown) = waits::countdown(waiting, now) {
        return countdown;
    }
    let (elapsed, reason) = (text::age_at(waiting.since, now), waits::waiting_for(waiting));
    let left = waits::time_left(waiting, now).map_or(String::new(), |left| format!(" ({left})"));
    format!("{reason}, {elapsed} elapsed, {}{left}", waits::waiting_until(waiting))
}

impl Reporter for Plain {
    fn event(&mut self, at: Timestamp, event: &Event) {
        self.flush_due(at);
        self.write_status_if_due(at);
        match event {
            Event::Pod(pod) => self.batch_pod(at, pod),
            Event::Waiting { on } => {
                // `flush_due` reports a wait of another kind once it has lasted a second.
                let kind = on.as_ref().map(|on| std::mem::discriminant(&on.reason));
                if self.reported_wait != kind {
                    self.reported_wait = None;
                }
            }
            // Write the batched pod changes first, to keep the log in order.
            _ => self.write_batch(at),
        }
        self.view.apply(at, event);
        self.write_event(at, event);
    }

    fn tick(&mut self, now: Timestamp) {
        self.flush_due(now);
        self.write_status_if_due(now);
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
