//! The deploy command of `adopt … -- COMMAND`, which applies the manifests while their workloads are held.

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

/// How long after the command has ended to report that the manifests are still awaited.
const SOON: Duration = Duration::from_secs(10);

/// A workload that did not have to be held, with the values of its pods.
pub type Unchanged<'a> = (&'a Session, WorkloadRef, ContainerResources);

pub struct Bringer<'a> {
    /// Empty with `--hold`, and when kapr patches the template itself.
    command: &'a [String],
    words: String,
    runs: watch::Sender<bool>,
    /// The signal that releases all workloads.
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

    /// Drives `work` and runs the command once all workloads are held. Returns each workload's result, and whether the
    /// command ran.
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
                        "the workloads are released, but `{words}` is still running: what it applies now replaces the pods"
                    )]);
                }
                (ends, brings.await)
            }
            Either::Right((brought, work)) => (self.patiently(work).await, brought),
        };
        signals.abort();
        ended
    }

    /// Finishes `work`. Some commands only trigger a sync, so a longer wait is explained.
    async fn patiently(&self, work: impl Future<Output = Vec<CommandResult>> + Unpin) -> Vec<CommandResult> {
        match select(work, Box::pin(tokio::time::sleep(SOON))).await {
            Either::Left((ends, _)) => ends,
            Either::Right(((), work)) => {
                if !self.words.is_empty() && self.stop.borrow().is_none() {
                    tell(&format!(
                        "`{}` has ended; still waiting for the manifests. Ctrl-C releases the workloads\n",
                        self.words
                    ));
                }
                work.await
            }
        }
    }

    /// Runs the command; `false` if it was skipped. It may wait for the rollout, so it runs concurrently with the
    /// adoptions.
    async fn bring(&self, doors: &[Door]) -> CommandResult<bool> {
        let Some((program, arguments)) = self.command.split_first() else { return Ok(true) };
        let are_shut = !futures::future::join_all(doors.iter().map(Door::is_shut)).await.contains(&false);
        // The first workload may have been released before the last one was held.
        if !are_shut || doors.iter().any(Door::is_let_go) || self.stop.borrow().is_some() {
            doors.iter().for_each(Door::let_go);
            return Ok(false);
        }
        // Never killed, which could leave a release half upgraded. Ctrl-C in a terminal reaches it directly.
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
            .hint("check with `kubectl kapr status` what the command applied before it failed")
            .hint("fix the command and run adopt again"))
    }

    /// The command's own exit code. `settled` are the workloads that were not held.
    pub async fn result(&self, brought: CommandResult<bool>, settled: &[Unchanged<'_>]) -> CommandResult {
        // A command that was interrupted together with kapr has not failed.
        if let Some(signal) = *self.stop.borrow() {
            return Ok(if signal == 2 { Exit::Interrupted } else { Exit::Terminated });
        }
        let words = &self.words;
        if !brought? {
            warn(&[format!(
                "`{words}` was not run: a workload could not be held, so its pods would have been replaced"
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
                "`{words}` changed the resources of {reference} ({changes}): a normal rollout replaces the pods"
            )]);
            exit = Exit::DoneExcept;
        }
        Ok(exit)
    }
}

/// The first signal releases all workloads, but only after the command has ended: a manifest applied later would
/// replace the pods. The second signal exits at once.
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
