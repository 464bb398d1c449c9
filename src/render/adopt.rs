//! The text output of `adopt`. Workloads are adopted concurrently, so each line starts with the workload's name.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;

use super::connection_flags::ConnectionFlags;
use super::rollout::caveats::{Caveats, Detail};
use super::rollout::state_style::{BAD, GOOD};
use super::rollout::{checks, wording};
use super::term::sink::Sink;
use super::term::text;
use super::{Reporter, Streams};
use crate::core::adopt::summary::label;
use crate::core::evidence::Checks;
use crate::core::evidence::scope::CheckScope;
use crate::core::model::managed_by::{Deployer, ManagedBy};
use crate::core::outcome::{Goal, Outcome};
use crate::core::run::event::{Event, Level};
use crate::core::run::outcome::{Conclusion, RunOutcome, RunResult};
use crate::core::run::wait_reason::WaitReason;
use crate::core::suggestion::{Suggestion, Verb, command, deploy_command};

const COMMIT_ADVICE: &str =
    "applying a manifest with the old values would replace the pods. If git does not have the new values yet:";

/// What the reporters of a command with several workloads say only once.
#[derive(Clone, Default)]
pub(crate) struct SharedNotes(Arc<Mutex<Notes>>);

#[derive(Default)]
struct Notes {
    /// Each with its sync command, which differs between contexts.
    deployers: BTreeSet<(String, Option<String>)>,
    caveats: BTreeSet<String>,
    checks: Vec<(Checks, CheckScope, bool)>,
    commits: Vec<(Suggestion, ConnectionFlags)>,
}

impl Notes {
    fn add_commit(&mut self, commit: &Suggestion, flags: &ConnectionFlags) {
        if !self.commits.iter_mut().any(|(known, own)| own == flags && known.merge(commit)) {
            self.commits.push((commit.clone(), flags.clone()));
        }
    }
}

impl SharedNotes {
    fn lock(&self) -> MutexGuard<'_, Notes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The caveats of the adopted workloads, and their next step.
    pub(crate) fn text(&self, columns: usize) -> String {
        let notes = self.lock();
        let runs =
            notes.checks.iter().map(|(checks, scope, is_single)| (*checks, scope, *is_single)).collect::<Vec<_>>();
        let lines = notes.caveats.iter().cloned().chain(Caveats::of_runs(&runs).brief(columns));
        let lines = lines.chain(notes.commits.first().map(|_| COMMIT_ADVICE.to_owned()));
        let commits = notes.commits.iter().map(|(commit, flags)| format!("    {}", flags.show(commit.clone())));
        lines.map(|line| text::wrap_hanging(&line, columns)).chain(commits).map(|line| line + "\n").collect()
    }
}

/// The reporter of one workload. Results go to stdout, everything else to stderr.
pub(crate) struct AdoptReporter {
    workload: String,
    stdout: Sink,
    stderr: Sink,
    /// The width of stderr.
    columns: usize,
    flags: ConnectionFlags,
    /// The hold is reported only once.
    has_reported_hold: bool,
    deployer: Option<Box<Deployer>>,
    is_single: bool,
    /// `None` for a command's only workload.
    shared: Option<SharedNotes>,
}

impl AdoptReporter {
    pub(crate) fn new(
        workload: String,
        deployer: Option<Box<Deployer>>,
        shared: Option<SharedNotes>,
        streams: Streams,
        columns: usize,
    ) -> Self {
        let (stdout, stderr) = (Sink::new(streams.stdout), Sink::new(streams.stderr));
        Self {
            workload,
            stdout,
            stderr,
            columns,
            flags: streams.flags,
            has_reported_hold: false,
            deployer,
            is_single: false,
            shared,
        }
    }

    fn log(&mut self, message: &str) {
        let line = format!("{}: {}\n", self.workload, text::sanitize(message));
        self.stderr.write(&text::wrap_paragraphs(&self.flags.add_to(&line), self.columns));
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
        if self.shared.as_ref().is_some_and(|shared| !shared.lock().deployers.insert((by.clone(), sync.clone()))) {
            return self.log("held until its manifest is applied");
        }
        let left = left.map_or_else(String::new, |left| format!(" ({left})"));
        self.log(&format!("held until its manifest is applied{by}{left}"));
        if let Some(sync) = sync {
            self.stderr.write(&format!("  to sync now: {sync}\n"));
        }
    }

    fn report_result(&mut self, result: &RunResult) {
        self.stdout.write(&format!("{} {}\n", self.workload, self.flags.add_to(&result_line(result))));
        let mut lines = wording::cause(result).into_iter().chain(wording::final_notes(result)).collect::<Vec<_>>();
        match &self.shared {
            // The checks are those of the run's own pods, and would contradict a failure on newer ones.
            _ if result.outcome == Outcome::Partial(Goal::Validated) => {}
            Some(shared) if result.outcome.is_success() => {
                shared.lock().checks.push((result.checks, result.check_scope.clone(), self.is_single));
            }
            _ => lines.extend(checks::of_result(result, self.is_single, Detail::Brief(self.columns))),
        }
        lines.extend(checks::startup_warning(result).map(|warning| format!("Warning: {warning}")));
        for line in lines {
            self.log(&line);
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
        } else if let Some(commit) = result.next.iter().find(|next| next.verb == Verb::Commit) {
            // `result.next` includes `commit` only if the values did not come from a manifest.
            if let Some(shared) = &self.shared {
                return shared.lock().add_commit(commit, &self.flags);
            }
            self.log(COMMIT_ADVICE);
            self.suggest(commit.clone());
        }
    }
}

impl Reporter for AdoptReporter {
    fn event(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Started(started) => self.is_single = started.eligible == 1,
            Event::Notice { level: Level::Warning, message } => self.log(&format!("Warning: {message}")),
            Event::Notice { level, message } => match &self.shared {
                Some(shared) if *level == Level::Caveat => shared.lock().caveats.extend([message.clone()]),
                _ => self.log(message),
            },
            Event::Waiting { on: Some(on) } if !self.has_reported_hold && matches!(on.reason, WaitReason::Deploy) => {
                self.report_hold(wording::time_left(on, at));
            }
            Event::Result(result) => self.report_result(result),
            _ => {}
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.stderr.finish().and(self.stdout.finish())
    }
}

/// The last lines of a command with several workloads: a count of each outcome, and the workloads that need attention.
pub(crate) fn summary(workloads: &[(String, Outcome)]) -> String {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for (name, outcome) in workloads {
        groups.entry((!outcome.is_success(), label(outcome))).or_default().push(name);
    }
    let counts = groups.iter().map(|((_, label), names)| format!("{} {label}", names.len())).collect::<Vec<_>>();
    let mark = if groups.keys().any(|(needs_attention, _)| *needs_attention) { BAD } else { GOOD };
    let headline = format!("{mark} {}: {}\n", text::plural(workloads.len(), "workload"), counts.join(", "));
    let failures = groups.iter().filter(|((needs_attention, _), _)| *needs_attention);
    let lines = failures.map(|((_, label), names)| format!("  {label}: {}\n", text::sanitize(&names.join(", "))));
    [headline].into_iter().chain(lines).collect()
}

fn result_line(result: &RunResult) -> String {
    if let Some(headline) = wording::final_check_headline(result) {
        return format!("not confirmed: {headline}");
    }
    match &result.conclusion {
        Conclusion::Ended(RunOutcome::Persisted) if !result.outcome.is_success() => {
            "adopted with warnings: the template has the validated values".to_owned()
        }
        Conclusion::Ended(RunOutcome::Persisted) => "adopted: the template has the validated values".to_owned(),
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
            AdoptReporter::new("web".into(), Some(deployer.into()), Some(shared.clone()), streams, 80)
                .report_hold(None);
        }
        let text = output.text();
        let syncs = text.lines().filter(|line| line.contains("to sync now")).collect::<Vec<_>>();
        assert!(matches!(syncs[..], [eu, us] if eu.contains("context eu") && us.contains("context us")), "{text}");
    }
}
