//! The command that brings manifests while their workloads are held, as `adopt … -- COMMAND` is told.

use std::time::Duration;

use futures::future::{Either, select};
use tokio::process::Command as Process;
use tokio::sync::watch;

use super::session::{Session, tell, warn};
use super::signals::{Signals, leave};
use crate::core::exit::Exit;
use crate::core::resources::{ContainerResources, common};
use crate::core::workload::WorkloadRef;
use crate::engine::Door;
use crate::error::{CommandError, CommandResult};
use crate::render::wording::changes;

/// A manifest that a command has brought is seen within this time.
const SOON: Duration = Duration::from_secs(10);

/// A workload that did not have to be held, with the values of its pods.
pub type Unchanged<'a> = (&'a Session, WorkloadRef, ContainerResources);

pub struct Bringer<'a> {
    /// Empty where somebody else brings them, or nobody.
    command: &'a [String],
    words: String,
    runs: watch::Sender<bool>,
    /// The signal that lets everybody go.
    stop: watch::Sender<Option<i32>>,
}

impl<'a> Bringer<'a> {
    pub fn new(command: &'a [String]) -> Self {
        let words = command.join(" ");
        Self { command, words, runs: watch::Sender::new(false), stop: watch::Sender::new(None) }
    }

    pub fn stopped(&self) -> watch::Receiver<Option<i32>> {
        self.stop.subscribe()
    }

    /// Goes on with the work on the workloads, and runs the command when all are held. With what each ended, and whether the
    /// command was run.
    pub async fn beside(
        &self,
        work: impl Future<Output = Vec<CommandResult>> + Unpin,
        doors: &[Door],
    ) -> (Vec<CommandResult>, CommandResult<bool>) {
        let signals = tokio::spawn(heed(self.stop.clone(), self.runs.subscribe(), self.words.clone()));
        let ended = match select(work, Box::pin(self.bring(doors))).await {
            Either::Left((ends, brings)) => {
                let is_adopted = ends.iter().all(|end| matches!(end, Ok(Exit::Done)));
                if *self.runs.borrow() && !is_adopted {
                    let words = &self.words;
                    warn(&[format!(
                        "nobody is held any more, and `{words}` still runs: what it brings now replaces the pods"
                    )]);
                }
                (ends, brings.await)
            }
            Either::Right((brought, work)) => (self.patiently(work).await, brought),
        };
        signals.abort();
        ended
    }

    /// Some commands only start something. After a moment it is said what is still waited for.
    async fn patiently(&self, work: impl Future<Output = Vec<CommandResult>> + Unpin) -> Vec<CommandResult> {
        match select(work, Box::pin(tokio::time::sleep(SOON))).await {
            Either::Left((ends, _)) => ends,
            Either::Right(((), work)) => {
                if !self.words.is_empty() && self.stop.borrow().is_none() {
                    tell(&format!(
                        "`{}` has ended; manifests with the values of the pods are still waited for. Ctrl-C lets go\n",
                        self.words
                    ));
                }
                work.await
            }
        }
    }

    /// Runs the command. It may wait for the pods, so it runs beside. `false`: it was not run.
    async fn bring(&self, doors: &[Door]) -> CommandResult<bool> {
        let Some((program, arguments)) = self.command.split_first() else { return Ok(true) };
        let are_shut = !futures::future::join_all(doors.iter().map(Door::is_shut)).await.contains(&false);
        // The first of them may have been let go while the last one was not held yet.
        if !are_shut || doors.iter().any(Door::is_let_go) || self.stop.borrow().is_some() {
            doors.iter().for_each(Door::let_go);
            return Ok(false);
        }
        // Whoever interrupts in a terminal reaches it, too; killed in the middle, it would leave a release half upgraded.
        self.runs.send_replace(true);
        let ended = Process::new(program).args(arguments).status().await;
        self.runs.send_replace(false);
        let failed = match ended {
            Ok(status) if status.success() => return Ok(true),
            Ok(status) => format!("{program} failed: {status}"),
            Err(error) => format!("cannot run {program}: {error}"),
        };
        doors.iter().for_each(Door::let_go);
        Err(CommandError::say(Exit::Unexpected, failed)
            .hint("the workloads are let go; their pods were not replaced for it")
            .hint("repair the command, and type the same again"))
    }

    /// What the command adds to the end of the workloads. `settled`: those that nobody had to hold, with what their pods have.
    pub async fn result(&self, brought: CommandResult<bool>, settled: &[Unchanged<'_>]) -> CommandResult {
        // A command that was interrupted with us has not failed.
        if let Some(signal) = *self.stop.borrow() {
            return Ok(if signal == 2 { Exit::Interrupted } else { Exit::Terminated });
        }
        let words = &self.words;
        if !brought? {
            warn(&[format!(
                "`{words}` was not run: not every workload was held, and its pods would have been replaced"
            )]);
            return Ok(Exit::Done);
        }
        let mut exit = Exit::Done;
        for (session, reference, had) in settled.iter().filter(|_| !self.command.is_empty()) {
            let workload = session.find(reference).await?.filter(|now| !now.new_pods_have(had));
            let Some(workload) = workload else { continue };
            let now = common(&workload.template, had);
            let changes = changes(&now, std::slice::from_ref(had), "→").join("; ");
            warn(&[format!(
                "`{words}` has brought {reference} other values than its pods have ({changes}): this is an ordinary rollout, \
                 which replaces the pods"
            )]);
            exit = Exit::DoneExcept;
        }
        Ok(exit)
    }
}

/// The first signal lets everybody go, as soon as nothing is being brought: what comes then replaces the pods. The second
/// one ends this process.
async fn heed(stop: watch::Sender<Option<i32>>, mut runs: watch::Receiver<bool>, words: String) {
    let Ok(mut signals) = Signals::listen() else { return };
    let first = signals.next().await;
    if *runs.borrow() {
        tell(&format!("stopping when `{words}` has ended; a second signal stops at once\n"));
    }
    let ended = async { drop(runs.wait_for(|runs| !runs).await) };
    let second = match select(Box::pin(ended), Box::pin(signals.next())).await {
        Either::Left(((), second)) => {
            stop.send_replace(Some(first));
            second.await
        }
        Either::Right((second, _)) => second,
    };
    leave(second, "stopped at once; `kubectl kapr status` names the workloads that are held")
}
