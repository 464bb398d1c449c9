//! The text output of `adopt`. Workloads are adopted concurrently, so each line starts with the workload's name.

mod summary;

use std::io;

use jiff::Timestamp;

use self::summary::Adopted;
pub(crate) use self::summary::{Row, SharedNotes};
use super::connection_flags::ConnectionFlags;
use super::rollout::caveats::Detail;
use super::rollout::{checks, wording};
use super::term::sink::Sink;
use super::term::text;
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
        let line = format!("{}: {}\n", self.workload, self.flags.message(message));
        self.stderr.write(&text::wrap_paragraphs(&line, self.columns));
    }

    fn suggest(&mut self, command: Suggestion) {
        let command = self.flags.show(command);
        self.stderr.write(&format!("    {command}\n"));
    }

    /// Helm syncs nothing by itself, so the deploy command is the one that applies the manifest.
    fn sync_command(&self) -> Option<Suggestion> {
        self.deployer.as_deref().filter(|deployer| deployer.tool != ManagedBy::Helm).map(deploy_command)
    }

    fn report_hold(&mut self, left: Option<String>) {
        self.has_reported_hold = true;
        let by = self.deployer.as_ref().map_or_else(String::new, |deployer| format!(" by {deployer}"));
        let sync = self.sync_command().map(|sync| self.flags.show(sync));
        if !self.shared.lock().deployers.insert((by.clone(), sync.clone())) {
            return self.log("held until its manifest is applied");
        }
        let left = left.map_or_else(String::new, |left| format!(" ({left})"));
        self.log(format!("held until its manifest is applied{by}{left}"));
        if let Some(sync) = sync {
            self.stderr.write(&format!("  to sync now: {sync}\n"));
        }
    }

    fn report_result(&mut self, result: &RunResult) {
        if result.outcome != Outcome::Done(Goal::Persisted) {
            self.shared.lock().reasons.insert(self.workload.clone(), result_line(result));
        }
        let mut lines = wording::cause(result).into_iter().chain(wording::final_notes(result)).collect::<Vec<_>>();
        // The checks are those of the run's own pods, and would contradict a failure on newer ones.
        let has_failed_on_new_pods = result.outcome == Outcome::Partial(Goal::Validated);
        if result.outcome.is_success() && self.is_wide {
            self.shared.lock().checks.push((result.checks, result.check_scope.clone(), self.is_single));
        } else if !result.outcome.is_success() && !has_failed_on_new_pods {
            lines.extend(checks::of_result(result, self.is_single, Detail::Brief(self.columns)));
        }
        if self.is_wide || !result.outcome.is_success() {
            self.shared
                .lock()
                .caveats
                .extend(checks::startup_warning(result).map(|warning| format!("Warning: {warning}")));
        }
        let undo = result.next.iter().find(|next| next.verb == Verb::Rollback);
        let adopted =
            Adopted { undo: undo.map(|undo| self.flags.show(undo.clone())), has_kept_pods: result.has_kept_pods };
        self.shared.lock().adopted.insert(self.workload.clone(), adopted);
        for line in lines {
            self.log(line);
        }
        let is_released = result.conclusion == Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence);
        if matches!(result.conclusion, Conclusion::Stopped(_)) {
            self.log("the template may already have the values. To finish or undo the adoption:");
            for verb in ["resume", "rollback"] {
                self.suggest(command(verb, &result.workload));
            }
        } else if self.has_reported_hold && is_released && !result.new_pod_values.is_empty() {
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
            Event::Notice { level: Level::Warning, message } => self.log(hint!["Warning: ", message]),
            Event::Notice { level: Level::Caveat, .. } if !self.is_wide => {}
            Event::Notice { level: Level::Caveat, message } => {
                self.shared.lock().caveats.insert(self.flags.message(message));
            }
            Event::Notice { message, .. } => self.log(message),
            Event::Waiting { on: Some(on) } if !self.has_reported_hold && matches!(on.reason, WaitReason::Deploy) => {
                self.report_hold(waits::time_left(on, at));
            }
            Event::Result(result) => self.report_result(result),
            _ => {}
        }
    }

    fn finish(&mut self) -> io::Result<()> {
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
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence) => {
            "not adopted; the workload is released".to_owned()
        }
        Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence) => {
            "not adopted; the workload is released, and its admission policy is pending".to_owned()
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

    #[test]
    fn the_sync_command_is_shown_once_for_each_context() {
        let (output, shared) = (SharedBuffer::default(), SharedNotes::default());
        for context in ["eu", "eu", "us"] {
            let streams = Streams {
                stdout: Box::new(io::sink()),
                stderr: Box::new(output.clone()),
                size: Box::new(|| None),
                watching: false,
                is_wide: false,
                flags: ConnectionFlags::default().with_context(Some(context)),
            };
            let deployer = Deployer { tool: ManagedBy::Flux, kind: "Kustomization", name: None, namespace: None };
            AdoptReporter::new("web".into(), Some(deployer.into()), shared.clone(), streams, 80).report_hold(None);
        }
        let text = output.text();
        let syncs = text.lines().filter(|line| line.contains("to sync now")).collect::<Vec<_>>();
        assert!(matches!(syncs[..], [eu, us] if eu.contains("context eu") && us.contains("context us")), "{text}");
    }
}
