//! The text output of `adopt`. Workloads are adopted concurrently, so each line starts with the workload's name.

mod messages;
mod summary;

use std::io;

use jiff::Timestamp;

use self::summary::Adopted;
pub(crate) use self::summary::{Row, SharedNotes};
use super::connection_flags::ConnectionFlags;
use super::rollout::{checks, wording};
use super::term::diagnostic::Diagnostic;
use super::term::sink::Sink;
use super::{Reporter, Streams};
use crate::core::base::level::Level;
use crate::core::model::suggestion::{Hint, Purpose, Suggestion, Verb, command, deploy_command, hint};
use crate::core::model::workload::managed_by::{Deployer, ManagedBy};
use crate::core::record::run::outcome::{Conclusion, RunOutcome};
use crate::core::rollout::event::Event;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::run_result::RunResult;
use crate::core::rollout::wait_reason::WaitReason;
use crate::render::rollout::waits;

/// The reporter of one workload. It prints progress and problems to stderr, and keeps its result for the summary.
pub(crate) struct AdoptReporter {
    workload: String,
    stderr: Sink,
    /// The width of stderr.
    columns: usize,
    flags: ConnectionFlags,
    /// The hold is reported only once.
    has_reported_hold: bool,
    deployer: Option<Box<Deployer>>,
    is_single: bool,
    is_wide: bool,
    shared: SharedNotes,
}

impl AdoptReporter {
    pub(crate) fn new(
        workload: String,
        deployer: Option<Box<Deployer>>,
        shared: SharedNotes,
        streams: Streams,
        columns: usize,
    ) -> Self {
        shared.lock().messages.start_reporter();
        Self {
            workload,
            stderr: Sink::new(streams.stderr),
            columns,
            flags: streams.flags,
            has_reported_hold: false,
            deployer,
            is_single: false,
            is_wide: streams.is_wide,
            shared,
        }
    }

    fn log(&mut self, message: impl Into<Hint>) {
        self.report(Diagnostic::info(self.flags.line(message)));
    }

    fn report(&mut self, diagnostic: Diagnostic) {
        let diagnostic = diagnostic.about([self.workload.clone()]);
        let notes = &mut *self.shared.lock();
        match &mut notes.refused_merge {
            Some(merge) => merge.withheld.push(diagnostic),
            None => notes.messages.add(diagnostic),
        }
    }

    fn write_due(&mut self, now: Timestamp) {
        let text = self.shared.lock().messages.take_due(now, self.columns);
        self.stderr.write(&text);
    }

    /// Helm syncs nothing by itself, so the deploy command is the one that applies the manifest.
    fn sync_command(&self) -> Option<Suggestion> {
        self.deployer.as_deref().filter(|deployer| deployer.tool != ManagedBy::Helm).map(deploy_command)
    }

    fn report_hold(&mut self, left: Option<String>) {
        self.has_reported_hold = true;
        let by = self.deployer.as_ref().map_or_else(String::new, |deployer| format!(" by {deployer}"));
        let left = left.map_or_else(String::new, |left| format!(" ({left})"));
        // The first workload's time stands for all, which are held within seconds.
        let held = self.shared.lock().holds.entry(by.clone()).or_insert_with(|| format!("{by}{left}")).clone();
        self.log(format!("held until its manifest is applied{held}"));

        if let Some(sync) = self.sync_command() {
            let line = self.flags.hint_line(hint!["  to sync now: ", sync]);
            self.shared.lock().messages.add(Diagnostic::info(line));
        }
    }

    fn report_result(&mut self, result: &RunResult) {
        if result.outcome != Outcome::Done(Goal::Persisted) {
            self.shared.lock().reasons.insert(self.workload.clone(), result_line(result));
        }
        let mut lines = Vec::from_iter(wording::cause(result).map(Diagnostic::info));
        lines.extend(wording::final_notes(result));
        if result.outcome.is_success() && self.is_wide {
            self.shared.lock().checks.push((result.checks, result.check_scope.clone(), self.is_single));
        } else if !result.outcome.is_success() {
            // The checks that have passed are those of the earlier run, and would contradict the failure.
            lines.extend(checks::not_passed(result).into_iter().map(Diagnostic::info));
        }
        lines.extend(checks::startup_warning(result).map(Diagnostic::warning));
        let undo = result.next.iter().find(|next| next.verb == Verb::Rollback);
        let adopted =
            Adopted { undo: undo.map(|undo| self.flags.show(undo.clone())), has_kept_pods: result.has_kept_pods };
        self.shared.lock().adopted.insert(self.workload.clone(), adopted);
        for line in lines {
            self.report(line);
        }
        let is_released = result.conclusion == Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence);
        if matches!(result.conclusion, Conclusion::Stopped(_)) {
            self.log("the template may already have the values");
            for (purpose, verb) in [("finish", "resume"), ("undo", "rollback")] {
                let hint = hint![format!("  to {purpose} the adoption: "), command(verb, &result.workload)];
                self.shared.lock().messages.add(Diagnostic::info(self.flags.hint_line(hint)));
            }
        } else if self.has_reported_hold && is_released && !result.new_pod_values.is_empty() {
            if let Some(merge) = &mut self.shared.lock().refused_merge {
                merge.released += 1;
            }
            self.log(
                "without a hold, a deploy of these values replaces the pods; if they are pushed, run adopt again now",
            );
        } else {
            // `result.next` includes `commit` only if the values did not come from a manifest.
            for step in result
                .next
                .iter()
                .filter(|next| matches!(next.verb, Verb::Commit | Verb::Evict) && next.purpose != Purpose::KeepEarlier)
            {
                self.shared.lock().add_step(step, &self.flags);
            }
        }
    }
}

impl Reporter for AdoptReporter {
    fn event(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => self.is_single = started.eligible == 1,
            Event::Notice { level: Level::Warning, message } => {
                self.report(Diagnostic::warning(self.flags.line(message)));
            }
            Event::Notice { level: Level::Caveat, .. } if !self.is_wide => {}
            Event::Notice { level: Level::Caveat, message } => {
                self.shared.lock().caveats.push(Diagnostic::info(self.flags.line(message)));
            }
            Event::Notice { message, .. } => self.log(message),
            Event::Waiting { on: Some(on) } if !self.has_reported_hold && matches!(on.reason, WaitReason::Deploy) => {
                self.report_hold(waits::time_left(on, at));
            }
            Event::Result(result) => self.report_result(result),
            _ => {}
        }
        self.write_due(at);
    }

    fn tick(&mut self, now: Timestamp) {
        self.write_due(now);
    }

    fn finish(&mut self) -> io::Result<()> {
        let text = self.shared.lock().messages.end_reporter(self.columns);
        self.stderr.write(&text);
        self.stderr.finish()
    }
}

/// Why the outcome is not a plain success.
fn result_line(result: &RunResult) -> String {
    if let Some(headline) = wording::final_check_headline(result) {
        return format!("not confirmed: {headline}");
    }
    match &result.conclusion {
        Conclusion::Ended(RunOutcome::Persisted) => {
            "the template has the values, but see the warnings above".to_owned()
        }
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence) => "the workload is released".to_owned(),
        Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence) => {
            "the workload is released, and its admission policy is pending".to_owned()
        }
        _ => {
            let (_, _, message) = wording::outcome(result);
            message
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::event_fixtures::SharedBuffer;
    use crate::render::format::json::FailureSource;
    use crate::render::term::diagnostic::Said;

    #[test]
    fn the_sync_command_is_shown_once_for_each_context() {
        let (output, shared) = (SharedBuffer::default(), SharedNotes::default());
        for context in ["eu", "eu", "us"] {
            let streams = Streams {
                failures: FailureSource::default(),
                stdout_columns: usize::MAX,
                said: Said::default(),
                stdout: Box::new(io::sink()),
                stderr: Box::new(output.clone()),
                size: Box::new(|| None),
                watching: false,
                is_wide: false,
                flags: ConnectionFlags::default().with_context(Some(context)),
            };
            let deployer = Deployer { tool: ManagedBy::Flux, kind: "Kustomization", name: None, namespace: None };
            let mut reporter = AdoptReporter::new("web".into(), Some(deployer.into()), shared.clone(), streams, 80);
            reporter.report_hold(None);
            reporter.finish().unwrap();
        }
        let text = output.text();
        let syncs = text.lines().filter(|line| line.contains("to sync now")).collect::<Vec<_>>();
        assert!(matches!(syncs[..], [eu, us] if eu.contains("context eu") && us.contains("context us")), "{text}");
    }
}
