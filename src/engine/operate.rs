//! One operator at work: hold the workload, read the record under the lock, write the first entries, drive, give back.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::adopt::Door;
use super::drive::{Evicts, drive};
use super::hold::{Hold, HoldError, Holder, Waits, acquire};
use super::journal::{Appended, Journal};
use super::keep::{clear_waiting, expect_sight};
use super::traffic::Traffic;
use super::{EngineError, Report, until};
use crate::clock::Clock;
use crate::cluster::Cluster;
use crate::core::journal::{Entry, Record, Run, Stage, StepRecord};
use crate::core::lock::readable;
use crate::core::plan::{Plan, plan};
use crate::core::resources::ContainerResources;
use crate::core::revision::Revision;
use crate::core::rollout::Rollout;
use crate::core::rollout::event::{BegunStep, Event, Level, RefusedPod, Started};
use crate::core::rollout::observation::Command;
use crate::core::rollout::outcome::RunResult;
use crate::core::rollout::waiting::{WaitReason, WaitingOn};
use crate::core::time::after;
use crate::core::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::metrics::Metrics;
use crate::store::{Claim, Store, StoreError, Stored, Subject, Version};

/// Who acts, on what, through which ports.
pub struct Operator<'a, C, S> {
    pub cluster: &'a C,
    pub store: &'a S,
    pub clock: &'a dyn Clock,
    /// Where the analysis asks; `None` where there is none.
    pub metrics: Option<&'a dyn Metrics>,
    /// Between this process and who brings the manifest, where the workload is held for that.
    pub door: &'a Door,
    /// Shared with the other runs of this process, where there are any.
    pub traffic: Option<&'a Traffic>,
    /// Who evicts pods that cannot be resized where they run.
    pub evicts: Option<&'a dyn Evicts>,
    pub holder: &'a Holder,
    /// The API server's minor version.
    pub server_minor: u32,
    /// The kubeconfig context, for people.
    pub context: Option<String>,
}

/// Looks at the record and says what to write first, or declines. Asked under the lock, and before that when somebody is
/// at work who would have to stop: then with the holder's name, so that nobody is stopped for nothing.
pub type Decide<'a, E> = Box<dyn Fn(&Record, Option<&str>) -> Result<Vec<Entry>, E> + Send + Sync + 'a>;

/// What is to be done once the workload is held.
pub struct Intention<'a, E> {
    pub workload: WorkloadView,
    /// When it was looked at; `None`: it may have changed since.
    pub read_at: Option<Instant>,
    /// The record as it was read before, if it was. Nothing is written that does not build on the present one.
    pub known: Option<Stored>,
    pub decide: Decide<'a, E>,
    /// What the machine is told at once: roll back, abort.
    pub first: Option<Command>,
    /// For the running process: signals.
    pub commands: mpsc::UnboundedReceiver<Command>,
    pub deadline: Option<Instant>,
    /// Take over from an operator who is at work, for this revision.
    pub supersede: Option<Revision>,
}

/// Why there is no result.
#[derive(Debug)]
pub enum Failed<E> {
    /// Nothing was held, nothing was changed.
    Hold(HoldError),
    /// `decide` said no.
    Declined(E),
    /// The cluster or the record did not answer, or refused.
    Engine(EngineError),
    /// A workload that has the same pods has a run that is not over.
    Shared { workload: WorkloadRef, with: WorkloadRef, run: u32, by: String },
    /// Somebody wrote to the record in the moment of beginning.
    Overtaken { workload: WorkloadRef },
    /// There is no run to go on with.
    NoRun,
    /// A signal came before the workload was held.
    Interrupted { signal: i32 },
    /// `--timeout` passed before the workload was held.
    TimedOut,
}

impl<E, F: Into<EngineError>> From<F> for Failed<E> {
    fn from(error: F) -> Self {
        Self::Engine(error.into())
    }
}

/// Comes back when a signal or `--timeout` ends this process before the run is in its hands.
async fn given_up<E>(commands: &mut mpsc::UnboundedReceiver<Command>, deadline: Option<Instant>) -> Failed<E> {
    loop {
        tokio::select! {
            biased;
            Some(command) = commands.recv() => {
                if let Command::Interrupt { signal } = command {
                    return Failed::Interrupted { signal };
                }
            }
            () = until(deadline) => return Failed::TimedOut,
        }
    }
}

/// How long a wish to supersede waits for the working operator to stop: it looks at the record every 5 s and then only
/// has to let its requests be answered.
const SUPERSEDE_PATIENCE: Duration = Duration::from_mins(2);

/// The first minor version that has admission policies which change objects.
const PERSISTS_FROM: u32 = 36;

impl<C: Cluster + Sync, S: Store + Sync> Operator<'_, C, S> {
    /// Works until the run ends or this process has to stop, and gives the workload back in every case.
    pub async fn operate<E>(
        &self,
        mut intention: Intention<'_, E>,
        report: Report<'_>,
    ) -> Result<RunResult, Failed<E>> {
        let subject = Subject::of(&intention.workload);
        // Nearly everybody who held the lease has left a record, and has given it back.
        let is_first = |stored: &Stored| stored.version == Version::Absent;
        let guess = intention.known.as_ref().map(|known| if is_first(known) { Claim::New } else { Claim::Free });
        let hold = tokio::select! {
            biased;
            failed = given_up(&mut intention.commands, intention.deadline) => return Err(failed),
            hold = self.take_hold(&subject, guess, intention.supersede.as_ref(), &intention.decide, report) => hold?,
        };
        let last = hold.clone();
        let (outcome, hold) = match self.with_hold(subject, intention, hold, report).await {
            Ok((result, hold)) => (Ok(result), hold),
            Err(failed) => (Err(failed), last),
        };
        hold.release(self.store).await;
        outcome
    }

    async fn with_hold<E>(
        &self,
        subject: Subject,
        mut intention: Intention<'_, E>,
        hold: Hold,
        report: Report<'_>,
    ) -> Result<(RunResult, Hold), Failed<E>> {
        let by = &self.holder.operator;
        let journal = match intention.known.take() {
            Some(stored) => Journal::known(subject.clone(), stored, by),
            None => Journal::open(self.store, subject.clone(), by).await?,
        };
        let begun = match self.begin(journal, &mut intention, report).await? {
            None => {
                let journal = Journal::open(self.store, subject.clone(), by).await?;
                self.begin(journal, &mut intention, report).await?
            }
            begun => begun,
        };
        let (mut journal, resumed) = begun.ok_or(Failed::Overtaken { workload: subject.workload })?;
        let Intention { workload, first, .. } = &mut intention;
        // It may have ended while this process waited for the workload.
        let Some(run) = journal.record.active().cloned() else { return Err(Failed::NoRun) };
        let undoes = matches!(run.stage, Stage::RollingBack { keeps: false, .. })
            || matches!(first, Some(Command::RollBack { .. }));
        // Who asked before a run knows them.
        if resumed {
            workload.rivals.extend(self.cluster.rivals(&workload.reference).await);
        }
        let listing = self.cluster.pods(workload).await?;
        let owned = listing.pods.iter().filter(|pod| workload.owns(pod));
        let plan = plan(workload, owned, &run.started.target, &run.started.policy, self.server_minor);
        let started = self.started(&run, workload, &plan, resumed, undoes);
        // It has a line for each pod, and would stay for the whole run.
        drop(plan);
        report(self.clock.now(), &Event::Started(Box::new(started)));
        let rollout = Rollout::new(workload.reference.clone(), run, self.server_minor).after_runs_of(&journal.record);
        Ok(drive(self, intention, listing, rollout, &mut journal, hold, report).await?)
    }

    /// Writes down that the run begins, or that this process goes on with it: with that, whether it goes on. `None`: the record was
    /// another one by now.
    async fn begin<E>(
        &self,
        mut journal: Journal,
        intention: &mut Intention<'_, E>,
        report: Report<'_>,
    ) -> Result<Option<(Journal, bool)>, Failed<E>> {
        let Intention { workload, decide, first, commands, deadline, .. } = intention;
        let entries = decide(&journal.record, None).map_err(Failed::Declined)?;
        let turns = |entry: &Entry| matches!(entry, Entry::RunStarted(_) | Entry::RollbackStarted { .. });
        let has_turned = entries.iter().any(turns);
        let (mut guard, mut may_wait) = (None, false);
        if has_turned {
            may_wait = self.expect_sight(&journal).await?;
            guard = tokio::select! {
                biased;
                guard = self.expect_alone(workload) => guard?,
                failed = given_up(commands, *deadline) => return Err(failed),
            };
        }
        let resumed = !entries.iter().any(|entry| matches!(entry, Entry::RunStarted(_)));
        let entries = match journal.record.active() {
            Some(_) if resumed => [vec![Entry::Resumed], entries].concat(),
            // A wish that came after the end of the run is our own, and would stop the rollback that it was for.
            None if resumed && journal.record.wish.is_some() && !entries.is_empty() => {
                [entries, vec![Entry::Resumed]].concat()
            }
            Some(_) | None => entries,
        };
        if !entries.is_empty() {
            let written = tokio::select! {
                biased;
                written = self.write(&mut journal, entries, report) => written.map_err(Failed::from),
                // Nobody knows whether it was written; nothing was patched.
                failed = given_up(commands, *deadline) => Err(failed),
            };
            if let Some(guard) = guard {
                guard.release(self.store).await;
            }
            if written? != Appended::Done {
                return Ok(None);
            }
        }
        if may_wait || journal.record.has_to_clear(first.is_some()) {
            self.clear_eligibility(&mut journal, report).await?;
        }
        if let Some(message) = journal.removed() {
            report(self.clock.now(), &Event::Notice { level: Level::Warning, message });
        }
        Ok(Some((journal, resumed)))
    }

    /// Says what it waits for where the API server does not answer.
    async fn write(
        &self,
        journal: &mut Journal,
        entries: Vec<Entry>,
        report: Report<'_>,
    ) -> Result<Appended, StoreError> {
        let (now, mut told) = (self.clock.now(), false);
        let mut say = |error: &StoreError| {
            if !std::mem::replace(&mut told, true) {
                report(now, &Event::Waiting { on: Some(server(error, now)) });
            }
        };
        let written = journal.append(self.store, entries, now, &mut say).await;
        if told {
            report(self.clock.now(), &Event::Waiting { on: None });
        }
        written
    }

    /// A Deployment and its ReplicaSet have the same pods: only one of them may have a run that is not over. The run of a ReplicaSet
    /// is written down while its Deployment is held too, so that of two who begin at the same time the later one sees the other.
    async fn expect_alone<E>(&self, workload: &WorkloadView) -> Result<Option<Hold>, Failed<E>> {
        let mut guard = None;
        for relative in &workload.relatives {
            let subject = Subject { workload: relative.reference.clone(), uid: relative.uid.clone() };
            if workload.reference.kind == WorkloadKind::ReplicaSet {
                guard = Some(acquire(self.store, &subject, self.holder, None, |_| {}).await.map_err(Failed::Hold)?);
            }
            let found = match self.store.read(&subject).await {
                Ok(stored) => stored.record.active().map(|run| Failed::Shared {
                    workload: workload.reference.clone(),
                    with: subject.workload.clone(),
                    run: run.started.run,
                    by: run.by.clone(),
                }),
                Err(error) => Some(error.into()),
            };
            if let Some(failed) = found {
                if let Some(guard) = guard {
                    guard.release(self.store).await;
                }
                return Err(failed);
            }
        }
        Ok(guard)
    }

    /// Whether something may wait for the template. Who may not take it away learns that before anything is written.
    async fn expect_sight<E>(&self, journal: &Journal) -> Result<bool, Failed<E>> {
        if self.server_minor < PERSISTS_FROM {
            return Ok(false);
        }
        let (workload, recorded) = (&journal.subject.workload, waiting(&journal.record));
        // Whoever has put one in force since has written it down.
        if recorded.is_none() && self.cluster.had_none(workload).await {
            return Ok(false);
        }
        let installed = expect_sight(self.cluster, workload, recorded.as_deref()).await?;
        Ok(recorded.is_some() || !installed.is_empty())
    }

    /// Values that wait for the next change of the template must not get there while others are tried, or these are undone.
    async fn clear_eligibility<E>(&self, journal: &mut Journal, report: Report<'_>) -> Result<(), Failed<E>> {
        if self.server_minor < PERSISTS_FROM {
            return Ok(());
        }
        let workload = journal.subject.workload.clone();
        let recorded = waiting(&journal.record);
        let cleared = clear_waiting(self.cluster, &workload, recorded.as_deref()).await?;
        let now = self.clock.now();
        if recorded.is_some()
            && journal.append(self.store, vec![Entry::PersistenceCleared], now, |_| {}).await? != Appended::Done
        {
            return Err(Failed::Overtaken { workload });
        }
        if let Some(revision) = cleared {
            let message = format!("revision {revision} does not wait for the template of {workload} any more");
            report(now, &Event::Notice { level: Level::Info, message });
        }
        Ok(())
    }

    fn started(&self, run: &Run, workload: &WorkloadView, plan: &Plan, resumed: bool, undoes: bool) -> Started {
        let refused = plan.refused().map(|(pod, refusal)| RefusedPod {
            name: pod.name.clone(),
            code: refusal.code(),
            message: refusal.to_string(),
        });
        Started {
            workload: workload.reference.clone(),
            run: run.started.run,
            revision: run.started.revision.clone(),
            context: self.context.clone(),
            operator: self.holder.operator.clone(),
            resumed,
            undoes,
            supersedes: run.started.supersedes,
            steps: run.started.policy.steps.shares().to_vec(),
            step_takes: run.started.policy.step_takes(),
            begun: run.steps.iter().map(|step| begun(run, step)).collect(),
            eligible: plan.eligible().count(),
            refused: refused.collect(),
            target: run.started.target.clone(),
            // Only who was touched goes back.
            before: if undoes && !run.intents.is_empty() { run.baseline_blocks() } else { before(run, plan) },
            template: workload.template.clone(),
        }
    }

    async fn take_hold<E>(
        &self,
        subject: &Subject,
        mut guess: Option<Claim<'static>>,
        supersede: Option<&Revision>,
        decide: &Decide<'_, E>,
        report: Report<'_>,
    ) -> Result<Hold, Failed<E>> {
        let mut asked = Instant::now();
        // Asked at once: a working operator stops sooner, and a dead one does not mind.
        if let Some(revision) = supersede {
            self.wish(subject, revision, decide, report).await?;
        }
        let mut told = None::<WaitReason>;
        loop {
            let waiting = |on: Waits<'_>| {
                let now = self.clock.now();
                let on = match on {
                    Waits::Server(error) => server(error, now),
                    Waits::Holder(lease, left) => {
                        let holder = readable(lease.holder.as_deref().unwrap_or_default());
                        let reason = WaitReason::Holder { workload: subject.workload.to_string(), holder };
                        WaitingOn { reason, since: now, until: Some(after(now, left)) }
                    }
                };
                // Once for each: whoever shows it counts down.
                if told.as_ref() != Some(&on.reason) {
                    told = Some(on.reason.clone());
                    report(now, &Event::Waiting { on: Some(on) });
                }
            };
            match acquire(self.store, subject, self.holder, guess.take(), waiting).await {
                Ok(hold) => {
                    if told.is_some() {
                        report(self.clock.now(), &Event::Waiting { on: None });
                    }
                    return Ok(hold);
                }
                Err(error @ HoldError::Held { .. }) => {
                    let Some(revision) = supersede else { return Err(Failed::Hold(error)) };
                    // Another one who asked was faster. Whoever goes on with a run takes back every wish, also ours.
                    if self.store.read(subject).await?.record.wish.is_none() {
                        self.wish(subject, revision, decide, report).await?;
                        asked = Instant::now();
                    } else if asked.elapsed() >= SUPERSEDE_PATIENCE {
                        return Err(Failed::Hold(error));
                    }
                }
                Err(error @ HoldError::Store(_)) => return Err(Failed::Hold(error)),
            }
        }
    }

    /// Writes the wish to take over into the record, if anybody is at work; the working operator reads it there.
    async fn wish<E>(
        &self,
        subject: &Subject,
        revision: &Revision,
        decide: &Decide<'_, E>,
        report: Report<'_>,
    ) -> Result<(), Failed<E>> {
        loop {
            let mut journal = Journal::open(self.store, subject.clone(), &self.holder.operator).await?;
            // After the record: whoever takes the lease later begins with a write, which takes the wish back.
            let Some(lease) = self.store.read_lease(subject).await? else { return Ok(()) };
            let Some(holder) = &lease.holder else { return Ok(()) };
            decide(&journal.record, Some(holder)).map_err(Failed::Declined)?;
            let entry = Entry::Wish { revision: revision.clone() };
            let now = self.clock.now();
            // A working operator writes too: read again until the wish lies between two of its writes.
            if journal.append(self.store, vec![entry], now, |_| {}).await? == Appended::Done {
                let message = match lease.last_heard(now) {
                    None => "asked the working operator to stop; waiting until it has".to_owned(),
                    Some(heard) => format!("{} was {heard}: it may have died", readable(holder)),
                };
                report(now, &Event::Notice { level: Level::Info, message });
                return Ok(());
            }
        }
    }
}

/// The revision that waits for the template, as the record knows it.
fn waiting(record: &Record) -> Option<String> {
    let known = record.folded.persistence.as_ref().filter(|known| known.is_waiting());
    known.map(|known| known.revision.short().to_owned())
}

/// The API server does not answer, in words.
fn server(error: &StoreError, since: Timestamp) -> WaitingOn {
    WaitingOn { reason: WaitReason::Cluster { message: error.to_string() }, since, until: None }
}

fn begun(run: &Run, step: &StepRecord) -> BegunStep {
    // A step whose pods went away was at target and is worked on again.
    let again = matches!(run.stage, Stage::Stepping { step: now } if now == step.step);
    let pods = if again { 0 } else { step.at_target.map_or(0, |_| step.pods) };
    BegunStep { pods, passed: step.passed.is_some() }
}

/// What the pods had before the run: what is recorded of those that it touched, what the others have now.
fn before(run: &Run, plan: &Plan) -> Vec<ContainerResources> {
    let mut counts = BTreeMap::<ContainerResources, usize>::new();
    for (pod, _) in plan.eligible() {
        let mut block = (*pod.before).clone();
        if let Some(intent) = run.intents.get(&pod.uid) {
            block.extend(intent.baseline.iter().map(|(name, had)| (name.clone(), *had)));
        }
        *counts.entry(block).or_default() += 1;
    }
    let mut blocks = counts.into_iter().collect::<Vec<_>>();
    blocks.sort_by_key(|(_, pods)| std::cmp::Reverse(*pods));
    blocks.into_iter().map(|(block, _)| block).collect()
}
