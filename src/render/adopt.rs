//! The text output of `adopt`. Workloads are adopted concurrently, so each line starts with the workload's name.

use std::collections::BTreeMap;
use std::io;

use jiff::Timestamp;

use super::connection_flags::ConnectionFlags;
use super::rollout::caveats::Detail;
use super::rollout::state_style::{BAD, GOOD};
use super::rollout::{checks, wording};
use super::term::sink::Sink;
use super::term::text;
use super::{Reporter, Streams};
use crate::core::adopt::summary::label;
use crate::core::model::managed_by::{Deployer, ManagedBy};
use crate::core::outcome::{Goal, Outcome};
use crate::core::run::event::{Event, Level};
use crate::core::run::outcome::{Conclusion, RunOutcome, RunResult};
use crate::core::run::wait_reason::WaitReason;
use crate::core::suggestion::{Suggestion, command, deploy_command};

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
}

impl AdoptReporter {
    pub(crate) fn new(workload: String, deployer: Option<Box<Deployer>>, streams: Streams, columns: usize) -> Self {
        let (stdout, stderr) = (Sink::new(streams.stdout), Sink::new(streams.stderr));
        Self { workload, stdout, stderr, columns, flags: streams.flags, has_reported_hold: false, deployer }
    }

    fn log(&mut self, message: &str) {
        let line = format!("{}: {}\n", self.workload, text::sanitize(message));
        self.stderr.write(&text::wrap_paragraphs(&self.flags.add_to(&line), self.columns));
    }

    fn suggest(&mut self, command: Suggestion) {
        let command = self.flags.show(command);
        self.stderr.write(&format!("    {command}\n"));
    }
}

impl Reporter for AdoptReporter {
    fn event(&mut self, at: Timestamp, event: &Event) {
        match event {
            Event::Notice { level: Level::Warning, message } => self.log(&format!("Warning: {message}")),
            Event::Notice { level: Level::Info, message } => self.log(message),
            Event::Waiting { on: Some(on) } if !self.has_reported_hold && matches!(on.reason, WaitReason::Deploy) => {
                self.has_reported_hold = true;
                let left = wording::time_left(on, at).map_or_else(String::new, |left| format!(" ({left})"));
                let by = self.deployer.as_ref().map_or_else(String::new, |deployer| format!(" by {deployer}"));
                self.log(&format!("held until its manifest is applied{by}{left}"));
                // Helm syncs nothing by itself, so the deploy command is the one that applies the manifest.
                if let Some(deployer) = self.deployer.as_deref().filter(|deployer| deployer.tool != ManagedBy::Helm) {
                    let sync = self.flags.show(deploy_command(deployer));
                    self.stderr.write(&format!("  to sync now: {sync}\n"));
                }
            }
            Event::Result(result) => {
                self.stdout.write(&format!("{} {}\n", self.workload, self.flags.add_to(&result_line(result))));
                if let Some(cause) = wording::cause(result) {
                    self.log(&cause);
                }
                for note in wording::final_notes(result) {
                    self.log(&note);
                }
                // The checks are those of the run's own pods, and would contradict a failure on newer ones.
                if result.outcome != Outcome::Partial(Goal::Validated) {
                    for line in checks::of_result(result, false, Detail::Brief(self.columns)) {
                        self.log(&line);
                    }
                }
                if let Some(warning) = checks::startup_warning(result) {
                    self.log(&format!("Warning: {warning}"));
                }
                if matches!(result.conclusion, Conclusion::Stopped(_)) {
                    self.log("the template may already have the values. To finish or undo the adoption:");
                    for verb in ["resume", "rollback"] {
                        self.suggest(command(verb, &result.workload));
                    }
                }
                // `result.next` includes `commit` only if the values did not come from a manifest.
                if let Some(commit) = result.next.iter().find(|next| next.verb == "commit") {
                    self.log(
                        "applying a manifest with the old values would replace the pods. If git does not have the new values yet:",
                    );
                    self.suggest(commit.clone());
                }
            }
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
