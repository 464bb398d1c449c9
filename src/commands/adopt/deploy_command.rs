//! The deploy command of `adopt … -- COMMAND`, which applies the manifests while their workloads are held.
//!
//! Messages name only the program, because its arguments may hold a token. If the command fails, the error repeats the
//! last five lines of its stderr, and of its stdout unless that is a terminal. For this, those streams pass through
//! `tee`. On Windows, or without `tee`, nothing is repeated.

use std::time::Duration;

use futures::future::{Either, join_all, select};
use tokio::sync::watch;

use crate::cli::environment::{self, Stream};
use crate::cli::ui::signals::{self, exit_with_signal};
use crate::cli::ui::streams::{inform, warn};
use crate::core::model::suggestion::{Suggestion, hint, shell};
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::outcome::Outcome;
use crate::engine::{DeployGate, Shutdown};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::adopt::SharedNotes;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::mode::OutputFlag;
use crate::render::term::text::sanitize;
use crate::workflows::branch::remote_tip::PendingMerge;

/// How many lines of each stream the error of a failed command repeats.
const REPEATED_LINES: usize = 5;

/// What follows a word with one of these is a secret, however short.
const SECRET_NAMES: [&str; 6] = ["token", "pass", "secret", "key", "auth", "bearer"];

/// Any other argument that is shorter is a word such as `merge`.
const MIN_SECRET_LENGTH: usize = 12;

/// Delay between the end of the command and the notice that the manifests have not arrived.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct DeployCommand<'a> {
    merge: MergeFailure<'a>,
    /// Empty with `--hold`, and when kapr patches the template itself.
    command: &'a [String],
    /// All that messages say about the command, because its arguments may hold a token.
    name: String,
    flags: ConnectionFlags,
    /// Stderr with `-o json`, so that stdout has only events.
    stdout: Stream,
    is_running: watch::Sender<bool>,
    /// Releases all workloads. It follows the first signal once the command has ended.
    pub shutdown: Shutdown,
}

/// What decides the response to a failure of the command.
pub(crate) struct MergeFailure<'a> {
    /// Empty without `--from git`.
    pub merges: &'a [PendingMerge],
    /// An owner deploys the merge to every held workload.
    pub is_synced: bool,
    /// The command that holds the workloads without merging.
    pub hold: Suggestion,
    pub notes: &'a SharedNotes,
}

impl MergeFailure<'_> {
    async fn is_merged(&self) -> bool {
        !self.merges.is_empty() && !join_all(self.merges.iter().map(PendingMerge::is_merged)).await.contains(&false)
    }
}

impl<'a> DeployCommand<'a> {
    pub(crate) fn new(
        command: &'a [String],
        flags: ConnectionFlags,
        output: OutputFlag,
        merge: MergeFailure<'a>,
    ) -> Self {
        let stdout = if output == OutputFlag::Json { Stream::Stderr } else { Stream::Stdout };
        let name = command.first().map_or_default(|program| program_name(program));
        Self {
            merge,
            command,
            name,
            flags,
            stdout,
            is_running: watch::Sender::new(false),
            shutdown: Shutdown::default(),
        }
    }

    /// Drives `adoptions` and runs the command once all workloads are held. Returns each workload's result, and that of
    /// the command: `Ok(false)` if it had to be skipped.
    pub(crate) async fn run_alongside(
        &self,
        adoptions: impl Future<Output = Vec<CommandResult<Outcome>>> + Unpin,
        gates: &[DeployGate],
    ) -> (Vec<CommandResult<Outcome>>, CommandResult<bool>) {
        let signals = environment::spawn(handle_signals(
            self.shutdown.clone(),
            self.is_running.subscribe(),
            self.name.clone(),
            self.flags.clone(),
        ));
        let outcome = match select(adoptions, Box::pin(self.run_when_held(gates))).await {
            Either::Left((results, pending_command)) => {
                let is_adopted = results.iter().all(|result| result.as_ref().is_ok_and(Outcome::is_success));
                if *self.is_running.borrow() && !is_adopted {
                    let name = &self.name;
                    warn(&[format!(
                        "the workloads are released, but `{name}` is still running: any manifest that it applies now replaces the pods"
                    )]);
                }
                (results, pending_command.await)
            }
            Either::Right((command_result, adoptions)) => (self.finish_with_notice(adoptions).await, command_result),
        };
        signals.abort();
        outcome
    }

    /// Waits for `adoptions`, with a notice if that takes long: some commands only trigger a sync and return.
    async fn finish_with_notice(
        &self,
        adoptions: impl Future<Output = Vec<CommandResult<Outcome>>> + Unpin,
    ) -> Vec<CommandResult<Outcome>> {
        match select(adoptions, Box::pin(tokio::time::sleep(WAIT_NOTICE_DELAY))).await {
            Either::Left((results, _)) => results,
            Either::Right(((), adoptions)) => {
                if !self.name.is_empty() && self.shutdown.reason().is_none() {
                    write_line(&format!(
                        "`{}` has ended; still waiting for the manifests. Ctrl-C releases the workloads",
                        self.name
                    ));
                }
                adoptions.await
            }
        }
    }

    /// Runs the command, if any, once all workloads are held. Returns `false` if it had to be skipped. The command may
    /// itself wait for the rollout, so it runs concurrently with the adoptions.
    async fn run_when_held(&self, gates: &[DeployGate]) -> CommandResult<bool> {
        let Some((program, arguments)) = self.command.split_first() else { return Ok(true) };
        let all_held = !join_all(gates.iter().map(DeployGate::ready)).await.contains(&false);
        // The first workload may have been released before the last one was held.
        let any_released = gates.iter().any(DeployGate::is_cancelled);
        let is_interrupted = self.shutdown.reason().is_some();
        if !all_held || any_released || is_interrupted {
            gates.iter().for_each(DeployGate::cancel);
            return Ok(false);
        }
        // kapr never kills the command, because that could leave a release half upgraded. The command receives Ctrl-C
        // from the terminal.
        self.is_running.send_replace(true);
        let end = environment::current().run_recorded(program, arguments, self.stdout).await;
        self.is_running.send_replace(false);
        let name = &self.name;
        let (message, tails) = match end {
            Ok(end) if end.status.success() => return Ok(true),
            Ok(end) => (format!("{name} failed: {}", end.status), end.tails),
            Err(error) => (format!("cannot run {name}: {error}"), Vec::new()),
        };
        let is_merged = self.shutdown.reason().is_none() && self.merge.is_merged().await;
        if is_merged && self.merge.is_synced && !gates.is_empty() {
            warn(&[format!("{message}; the branch is merged, so the workloads stay held for the sync")]);
            return Ok(true);
        }

        let is_refused_merge = !is_merged && !self.merge.merges.is_empty() && self.shutdown.reason().is_none();
        if is_refused_merge {
            self.merge.notes.note_refused_merge();
        }
        gates.iter().for_each(DeployGate::cancel);
        let mut error = CommandError::from_message(ErrorKind::Unexpected, message);
        // The release of the workloads, and their summary, will have pushed the output off the screen.
        for line in tails.iter().flat_map(|tail| last_lines(tail, arguments)) {
            error = error.hint(format!("{name} printed: {line}"));
        }
        if is_merged {
            return Err(error.hint(hint![
                "the branch is merged; to keep the pods, deploy it while this waits: ",
                self.merge.hold.clone()
            ]));
        }
        if let Some(pull) = self.merge.merges.iter().find_map(|merge| merge.pull.clone()) {
            return Err(
                error.hint(hint!["the branch has new commits with the same values; repeat this command after: ", pull])
            );
        }
        if is_refused_merge {
            // The line is left out if it may hold a secret.
            let line = environment::Scope::current().command_line();
            return Err(error.hint(line.map_or_else(
                || hint!["once it can be merged, repeat this command"],
                |line| hint!["once it can be merged, repeat: ", shell(line)],
            )));
        }
        Err(error
            .hint(hint!["run `", status_of_all(), "` to see what the command applied before it failed"])
            .hint("fix the command and run adopt again"))
    }

    /// What the deploy command contributes to the outcome.
    pub(crate) fn outcome(&self, command_result: CommandResult<bool>) -> CommandResult<CommandOutcome> {
        // A command that was interrupted together with kapr has not failed.
        if let Some(reason) = self.shutdown.reason() {
            return Ok(CommandOutcome::Reported(Outcome::Unfinished(reason).exit()));
        }
        let name = &self.name;
        let was_skipped = !command_result?;
        if was_skipped {
            warn(&[format!(
                "`{name}` was not run: a workload could not be held, so its pods would have been replaced"
            )]);
        }
        Ok(CommandOutcome::Written)
    }
}

/// The program, for a message. By mistake, it may be a quoted command line or `TOKEN=…`.
pub(super) fn program_name(program: &str) -> String {
    let split = program.split_once(|c: char| c.is_whitespace() || c == '=');
    split.map_or_else(|| program.to_owned(), |(name, _)| format!("{name}…"))
}

/// The last lines of `output`, without the arguments that a usage error or a trace echoes.
fn last_lines(output: &str, arguments: &[String]) -> Vec<String> {
    let words = arguments.iter().flat_map(|argument| argument.split([' ', '=', '"', '\'']));
    let words = words.filter(|word| !word.is_empty()).collect::<Vec<_>>();
    let names_secret = |word: &str| SECRET_NAMES.iter().any(|name| word.to_lowercase().contains(name));
    let named = words.windows(2).filter(|pair| names_secret(pair[0])).map(|pair| &pair[1]);
    let secrets = words.iter().filter(|word| word.len() >= MIN_SECRET_LENGTH).chain(named);
    let output = secrets.fold(output.to_owned(), |output, secret| output.replace(secret, "…"));
    let lines = output.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>();
    lines[lines.len().saturating_sub(REPEATED_LINES)..].iter().map(|line| sanitize(line).into_owned()).collect()
}

fn status_of_all() -> Suggestion {
    Suggestion::kapr("status").in_all_namespaces()
}

fn write_line(message: &str) {
    inform(&[message.to_owned()]);
}

/// The first signal releases all workloads, but only after the command has ended: a manifest applied later would
/// replace the pods. The second signal exits at once.
async fn handle_signals(
    shutdown: Shutdown,
    mut is_running: watch::Receiver<bool>,
    name: String,
    flags: ConnectionFlags,
) {
    let Ok(signals) = signals::current() else { return };
    let first = signals.first().await;
    if *is_running.borrow() {
        write_line(&format!("stopping when `{name}` has ended; a second signal stops at once"));
    }
    let command_ended = async { drop(is_running.wait_for(|is_running| !is_running).await) };
    let second = match select(Box::pin(command_ended), Box::pin(signals.second())).await {
        Either::Left(((), second)) => {
            shutdown.request(StopReason::Interrupted { signal: first });
            second.await
        }
        Either::Right((second, _)) => second,
    };
    let hint = hint!["stopped at once; `", status_of_all(), "` lists the workloads that are still held"];
    exit_with_signal(second, &flags.show(hint))
}
