//! Execution of effects: record writes, patches and queries. Signals, the deadline and lease renewal are still handled
//! while a record write is pending. No effect runs unless its entry was written.

use std::time::Duration;

use futures::FutureExt;
use futures::stream::StreamExt;
use tokio::time::Instant;

use super::super::adopt::Hands;
use super::super::asking::measure;
use super::super::journal::{Appended, Journal};
use super::super::keep::keep;
use super::super::pulse::append_telling;
use super::super::{EngineError, Report};
use super::{Input, LOOK_EVERY, Loop, RECORD_EVERY, lost_to_somebody};
use crate::cluster::{Cluster, ClusterError, Resized, WriteMode};
use crate::core::journal::Entry;
use crate::core::persist::Kept;
use crate::core::rollout::effect::{Effect, Resize};
use crate::core::rollout::event::{Event, Level};
use crate::core::rollout::observation::{Command, ResizeAnswer};
use crate::core::rollout::outcome::Stop;
use crate::core::rollout::waiting::WaitingOn;
use crate::core::startup::trial;
use crate::store::{Store, StoreError};

/// How long a stopping process waits for its last write.
const LAST_ANSWER: Duration = Duration::from_secs(2);

/// The retry reason for a request that is held back.
const LEASE_FIRST: &str = "the lease must be renewed first";

impl<C: Cluster + Sync, S: Store + Sync> Loop<'_, C, S> {
    /// Performs effects in order. Returns `false` if the process must stop, skipping the remaining effects.
    pub(super) async fn perform(
        &mut self,
        effects: Vec<Effect>,
        journal: &mut Journal,
        report: Report<'_>,
    ) -> Result<bool, EngineError> {
        for effect in effects {
            match effect {
                Effect::Record(_) if self.record_gone => {}
                Effect::Resize(resize) if self.record_gone => self.answers.push((resize.uid, ResizeAnswer::Gone)),
                Effect::Record(entries) => {
                    if !self.record(entries, journal, report).await? {
                        return Ok(false);
                    }
                }
                // If the lease expired during the record write, another process may have acquired it.
                Effect::Resize(resize) if !self.hold.is_safe() => {
                    let message = LEASE_FIRST.to_owned();
                    self.answers.push((resize.uid, ResizeAnswer::Busy { message }));
                }
                Effect::Resize(resize) => self.send(resize),
                Effect::ReadBudgets => self.read_budgets(),
                Effect::Evict(target) => self.by.evicts.into_iter().for_each(|evicts| evicts.begin(target.clone())),
                Effect::Keep(order) => {
                    let cluster = self.by.cluster;
                    self.inputs.push(async move { Input::Kept(keep(cluster, &order).await) }.boxed());
                }
                Effect::Adopt(order) => {
                    let hands = Hands { cluster: self.by.cluster, clock: self.by.clock, door: self.by.door };
                    self.inputs.push(async move { Input::Kept(Kept::Template(hands.carry_out(&order).await)) }.boxed());
                }
                Effect::Startup(request) => self.send_startup_request(*request),
                Effect::LetGo => self.by.door.let_go(),
                Effect::Ask(questions) => {
                    let metrics = self.by.metrics;
                    self.inputs.push(async move { Input::Measured(measure(metrics, questions).await) }.boxed());
                }
            }
        }
        Ok(true)
    }

    async fn record(
        &mut self,
        entries: Vec<Entry>,
        journal: &mut Journal,
        report: Report<'_>,
    ) -> Result<bool, EngineError> {
        match self.write(entries.clone(), journal, report).await {
            None => return Ok(false),
            Some(Ok(Appended::Done)) => {}
            Some(Ok(Appended::Lost)) => self.stop = Some(lost_to_somebody()),
            Some(Ok(Appended::Vanished)) => self.restore(journal, entries, report).await?,
            Some(Err(error @ StoreError::Unreadable { .. })) => return Err(error.into()),
            // The earlier entries are intact, so the run can be resumed.
            Some(Err(error)) => self.stop = Some(Stop::Refused { message: error.to_string() }),
        }
        self.record.due = Instant::now() + RECORD_EVERY;
        Ok(self.stop.is_none())
    }

    /// Writes entries. Returns `None` if the process had to stop or lost its lease first; the next process finds out
    /// whether the write succeeded.
    async fn write(
        &mut self,
        entries: Vec<Entry>,
        journal: &mut Journal,
        report: Report<'_>,
    ) -> Option<Result<Appended, StoreError>> {
        let (now, store, mut reported) = (self.by.clock.now(), self.by.store, None);
        let report_wait = |on: WaitingOn| {
            report(now, &Event::Waiting { on: Some(on.clone()) });
            reported = Some(on);
        };
        let (mut others, mut requested) = (Vec::new(), None::<(Instant, Command)>);
        let written = {
            let append = append_telling(journal, store, entries, now, report_wait);
            tokio::pin!(append);
            loop {
                self.renew_when_due();
                tokio::select! {
                    biased;
                    written = &mut append => break Some(written),
                    Some(command) = self.commands.recv() => {
                        requested.get_or_insert((Instant::now(), command));
                    }
                    Some(input) = self.inputs.next(), if !self.inputs.is_empty() => match input {
                        Input::Renewed(hold, renewed) => self.note_renewed(hold, renewed),
                        other => others.push(other),
                    },
                    () = tokio::time::sleep(LOOK_EVERY) => {}
                }
                if let Some(passed) = self.deadline.take_if(|deadline| Instant::now() >= *deadline) {
                    requested.get_or_insert((passed, Command::TimedOut));
                }
                let late = requested.as_ref().filter(|(at, _)| at.elapsed() >= LAST_ANSWER);
                self.stop = self.stop.take().or_else(|| late.and_then(|(_, command)| stop_of(command)));
                if self.stop.is_some() {
                    break None;
                }
            }
        };
        if reported.is_some() {
            self.waiting = reported;
        }
        if let Some((_, command)) = requested {
            self.command = Some(command);
        }
        for input in others {
            self.note(input, journal);
        }
        written
    }

    /// Handles a deleted record: rewrites it from memory if the workload exists and the lease is still held. Otherwise
    /// it was deleted with its workload.
    pub(super) async fn restore(
        &mut self,
        journal: &mut Journal,
        entries: Vec<Entry>,
        report: Report<'_>,
    ) -> Result<(), EngineError> {
        let seen = loop {
            match self.by.cluster.workload(&self.reference).await {
                Err(ClusterError::Unknown { .. }) if self.hold.is_safe() => tokio::time::sleep(LOOK_EVERY).await,
                seen => break seen.ok().flatten(),
            }
        };
        let exists = seen.is_some_and(|workload| workload.uid == journal.subject.uid && !workload.terminating);
        if !exists {
            self.note_vanished();
            return Ok(());
        }
        if !self.hold.is_safe() {
            self.stop = Some(lost_to_somebody());
            return Ok(());
        }
        let now = self.by.clock.now();
        match journal.write_again(self.by.store, entries, now).await {
            Ok(Appended::Done) => {
                let message = "the record was deleted during the run and has been recreated".to_owned();
                report(now, &Event::Notice { level: Level::Warning, message });
            }
            Ok(Appended::Lost | Appended::Vanished) => self.stop = Some(lost_to_somebody()),
            Err(StoreError::NamespaceEnds { .. }) => {
                self.namespace_ends = true;
                self.note_vanished();
            }
            Err(error @ StoreError::Unreadable { .. }) => return Err(error.into()),
            Err(error) => self.stop = Some(Stop::Refused { message: error.to_string() }),
        }
        Ok(())
    }

    pub(super) fn renew_when_due(&mut self) {
        if self.renewal.begins(Instant::now()) {
            let (store, mut hold) = (self.by.store, self.hold.clone());
            let renew = async move {
                let renewed = hold.renew(store).await;
                Input::Renewed(hold, renewed)
            };
            self.inputs.push(renew.boxed());
        }
    }

    fn send_startup_request(&mut self, request: trial::Request) {
        let (cluster, hold) = (self.by.cluster, self.hold.clone());
        let send = async move {
            if hold.is_safe() {
                cluster.startup_request(&request).await
            } else {
                trial::Response::Retry(LEASE_FIRST.to_owned())
            }
        };
        self.inputs.push(send.map(Input::Startup).boxed());
    }

    fn read_budgets(&mut self) {
        if let Some(workload) = self.sighting.known_workload()
            && self.allowance.asks()
        {
            let (cluster, requested) = (self.by.cluster, Instant::now());
            self.inputs.push(async move { Input::Budget(requested, cluster.budget(&workload).await.ok()) }.boxed());
        }
    }

    fn send(&mut self, resize: Resize) {
        if resize.restarts {
            self.allowance.shake(1);
        }
        if let Some(displaced) = &mut self.displaced {
            displaced.by.push(resize.uid.clone());
        }
        let (cluster, namespace, hold) = (self.by.cluster, self.reference.namespace.clone(), self.hold.clone());
        self.inputs.push(
            async move {
                // Check again, since the process may have been suspended after the reconcile.
                if !hold.is_safe() {
                    let message = LEASE_FIRST.to_owned();
                    return Input::Resized(resize.uid, ResizeAnswer::Busy { message }, None);
                }
                let Resized { answer, pod } = cluster.resize(&namespace, &resize, WriteMode::Real).await;
                match answer {
                    ResizeAnswer::Lost { message } => loop {
                        match cluster.pod(&namespace, &resize.name).await {
                            // Never retry the patch before the pod has been read.
                            Err(ClusterError::Unknown { .. }) => tokio::time::sleep(LOOK_EVERY).await,
                            read => break Input::ReadAgain(resize.uid, message, read),
                        }
                    },
                    answer => Input::Resized(resize.uid, answer, pod),
                }
            }
            .boxed(),
        );
    }
}

/// The stop reason for a command that cannot be recorded.
fn stop_of(command: &Command) -> Option<Stop> {
    match command {
        Command::Interrupt { signal } => Some(Stop::Interrupted { signal: *signal }),
        Command::TimedOut => Some(Stop::TimedOut),
        Command::Refused { message } => Some(Stop::Refused { message: message.clone() }),
        Command::Supersede { by } => Some(Stop::SupersedeWished { by: by.clone() }),
        Command::RollBack { .. } | Command::Abort { .. } => None,
    }
}
