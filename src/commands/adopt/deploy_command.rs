//! The deploy command of `adopt … -- COMMAND`, which applies the manifests while their workloads are held.

use std::time::Duration;

use futures::future::{Either, select};
use tokio::sync::watch;

use crate::commands::environment::{self, Stream};
use crate::commands::session::{Session, inform};
use crate::commands::ui::signals::{self, exit_with_signal};
use crate::core::exit::Exit;
use crate::core::model::resources::{ContainerResources, restrict_to_keys};
use crate::core::model::workload::WorkloadRef;
use crate::core::outcome::Outcome;
use crate::core::run::outcome::StopReason;
use crate::core::suggestion::{Suggestion, hint};
use crate::engine::{DeployGate, Shutdown};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::rollout::wording::changes;
use crate::render::term::mode::OutputFlag;

/// Delay between the end of the command and the notice that the manifests have not arrived.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(10);

/// A workload that is not held because its template already has the values of its pods, and those values.
pub(crate) type Unchanged<'a> = (&'a Session, WorkloadRef, ContainerResources);

pub(crate) struct DeployCommand<'a> {
    /// Empty with `--hold`, and when kapr patches the template itself.
    command: &'a [String],
    command_line: String,
    flags: ConnectionFlags,
    /// Stderr with `-o json`, so that stdout has only events.
    stdout: Stream,
    is_running: watch::Sender<bool>,
    /// Releases all workloads. It follows the first signal once the command has ended.
    pub shutdown: Shutdown,
}

impl<'a> DeployCommand<'a> {
    pub(crate) fn new(command: &'a [String], flags: ConnectionFlags, output: OutputFlag) -> Self {
        let stdout = if output == OutputFlag::Json { Stream::Stderr } else { Stream::Stdout };
        let command_line = command.join(" ");
        Self {
            command,
            command_line,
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
            self.command_line.clone(),
            self.flags.clone(),
        ));
        let outcome = match select(adoptions, Box::pin(self.run_when_held(gates))).await {
            Either::Left((results, pending_command)) => {
                let is_adopted = results.iter().all(|result| result.as_ref().is_ok_and(Outcome::is_success));
                if *self.is_running.borrow() && !is_adopted {
                    let command_line = &self.command_line;
                    write_line(&format!(
                        "Warning: the workloads are released, but `{command_line}` is still running: any manifest that it applies now replaces the pods"
                    ));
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
                if !self.command_line.is_empty() && self.shutdown.reason().is_none() {
                    write_line(&format!(
                        "`{}` has ended; still waiting for the manifests. Ctrl-C releases the workloads",
                        self.command_line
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
        let all_held = !futures::future::join_all(gates.iter().map(DeployGate::ready)).await.contains(&false);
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
        let status = environment::current().run_program(program, arguments, self.stdout).await;
        self.is_running.send_replace(false);
        let message = match status {
            Ok(status) if status.success() => return Ok(true),
            Ok(status) => format!("{program} failed: {status}"),
            Err(error) => format!("cannot run {program}: {error}"),
        };
        gates.iter().for_each(DeployGate::cancel);
        Err(CommandError::from_message(ErrorKind::Unexpected, message)
            .hint(hint!["run `", status_of_all(), "` to see what the command applied before it failed"])
            .hint("fix the command and run adopt again"))
    }

    /// The exit code that the deploy command contributes. Warns if it changed the resources of an `unchanged` workload,
    /// which was not held.
    pub(crate) async fn exit_code(
        &self,
        command_result: CommandResult<bool>,
        unchanged: &[Unchanged<'_>],
    ) -> CommandResult {
        // A command that was interrupted together with kapr has not failed.
        if let Some(reason) = self.shutdown.reason() {
            return Ok(Outcome::Unfinished(reason).exit());
        }
        let command_line = &self.command_line;
        let was_skipped = !command_result?;
        if was_skipped {
            write_line(&format!(
                "Warning: `{command_line}` was not run: a workload could not be held, so its pods would have been replaced"
            ));
            return Ok(Exit::Done);
        }
        let mut exit = Exit::Done;
        for (session, reference, pod_values) in unchanged.iter().filter(|_| !self.command.is_empty()) {
            let workload = session.find_workload(reference).await?.filter(|live| !live.new_pods_have(pod_values));
            let Some(workload) = workload else { continue };
            let template_values = restrict_to_keys(&workload.template, pod_values);
            let changes = changes(&template_values, std::slice::from_ref(pod_values), "→").join("; ");
            write_line(&format!(
                "Warning: `{command_line}` changed the resources of {reference} ({changes}): a normal rollout replaces the pods"
            ));
            exit = Exit::PartiallyDone;
        }
        Ok(exit)
    }
}

fn status_of_all() -> Suggestion {
    Suggestion::kapr("status").with_flags(" -A")
}

fn write_line(message: &str) {
    inform(&[message.to_owned()]);
}

/// The first signal releases all workloads, but only after the command has ended: a manifest applied later would
/// replace the pods. The second signal exits at once.
async fn handle_signals(
    shutdown: Shutdown,
    mut is_running: watch::Receiver<bool>,
    command_line: String,
    flags: ConnectionFlags,
) {
    let Ok(signals) = signals::current() else { return };
    let first = signals.first().await;
    if *is_running.borrow() {
        write_line(&format!("stopping when `{command_line}` has ended; a second signal stops at once"));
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
