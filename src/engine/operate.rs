//! The lifecycle of a run in one process: acquire the lease, read the record, write the first entries, reconcile,
//! release.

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

/// The identity and clients that execute a run.
pub struct Operator<'a, C, S> {
    pub cluster: &'a C,
    pub store: &'a S,
    pub clock: &'a dyn Clock,
    /// `None` without an analysis.
    pub metrics: Option<&'a dyn Metrics>,
    /// Tells the deploy command when the workload is paused and applying is safe.
    pub door: &'a Door,
    /// Shared with the other runs of this process, if any.
    pub traffic: Option<&'a Traffic>,
    /// Evicts pods that do not fit on their node.
    pub evicts: Option<&'a dyn Evicts>,
    pub holder: &'a Holder,
    /// The API server's minor version.
    pub server_minor: u32,
    /// The kubeconfig context, for display.
    pub context: Option<String>,
}

/// Returns the first entries to write, or declines. Called with the lease held. Before a supersede request it is also
/// called with the current holder's name, so that no run is stopped needlessly.
pub type Decide<'a, E> = Box<dyn Fn(&Record, Option<&str>) -> Result<Vec<Entry>, E> + Send + Sync + 'a>;

/// A request to start or continue a run.
pub struct Intention<'a, E> {
    pub workload: WorkloadView,
    /// When the workload was read; `None` if it may be stale.
    pub read_at: Option<Instant>,
    /// An earlier read of the record, if any. Compare-and-swap protects against a stale one.
    pub known: Option<Stored>,
    pub decide: Decide<'a, E>,
    /// The initial command: roll back or abort.
    pub first: Option<Command>,
    /// Signals and other commands for the running process.
    pub commands: mpsc::UnboundedReceiver<Command>,
    pub deadline: Option<Instant>,
    /// Supersede an active run with this revision.
    pub supersede: Option<Revision>,
}

/// Why a run has no result.
#[derive(Debug)]
pub enum Failed<E> {
    /// The lease was not acquired, and nothing was changed.
    Hold(HoldError),
    /// `decide` declined.
    Declined(E),
    /// A cluster or store request failed.
    Engine(EngineError),
    /// A workload that shares the pods has an unfinished run.
    Shared { workload: WorkloadRef, with: WorkloadRef, run: u32, by: String },
    /// Another process wrote to the record while the run was starting.
    Overtaken { workload: WorkloadRef },
    /// There is no run to continue.
    NoRun,
    /// A signal arrived before the run started.
    Interrupted { signal: i32 },
    /// `--timeout` expired before the run started.
    TimedOut,
}

impl<E, F: Into<EngineError>> From<F> for Failed<E> {
    fn from(error: F) -> Self {
        Self::Engine(error.into())
    }
}

/// Resolves when a signal or `--timeout` cancels the process before the run has started.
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

/// How long a supersede request waits for the holder to stop. The holder polls the record every 5 s and then only
/// drains its requests.
const SUPERSEDE_PATIENCE: Duration = Duration::from_mins(2);

/// The first minor version with mutating admission policies.
const PERSISTS_FROM: u32 = 36;

impl<C: Cluster + Sync, S: Store + Sync> Operator<'_, C, S> {
    /// Runs until the run ends or this process must stop. Always releases the lease.
    pub async fn operate<E>(&self, mut request: Intention<'_, E>, report: Report<'_>) -> Result<RunResult, Failed<E>> {
        let subject = Subject::of(&request.workload);
        // Without a record there is usually no lease; with one, the lease is usually released.
        let is_first = |stored: &Stored| stored.version == Version::Absent;
        let guess = request.known.as_ref().map(|known| if is_first(known) { Claim::New } else { Claim::Free });
        let hold = tokio::select! {
            biased;
            failed = given_up(&mut request.commands, request.deadline) => return Err(failed),
            hold = self.take_hold(&subject, guess, request.supersede.as_ref(), &request.decide, report) => hold?,
        };
        let last = hold.clone();
        let (outcome, hold) = match self.with_hold(subject, request, hold, report).await {
            Ok((result, hold)) => (Ok(result), hold),
            Err(failed) => (Err(failed), last),
        };
        hold.release(self.store).await;
        outcome
    }

    async fn with_hold<E>(
        &self,
        subject: Subject,
        mut request: Intention<'_, E>,
        hold: Hold,
        report: Report<'_>,
    ) -> Result<(RunResult, Hold), Failed<E>> {
        let by = &self.holder.operator;
        let journal = match request.known.take() {
            Some(stored) => Journal::known(subject.clone(), stored, by),
            None => Journal::open(self.store, subject.clone(), by).await?,
        };
        let begun = match self.begin(journal, &mut request, report).await? {
            None => {
                let journal = Journal::open(self.store, subject.clone(), by).await?;
                self.begin(journal, &mut request, report).await?
            }
            begun => begun,
        };
        let (mut journal, resumed) = begun.ok_or(Failed::Overtaken { workload: subject.workload })?;
        let Intention { workload, first, .. } = &mut request;
        // The run may have ended while this process waited for the lease.
        let Some(run) = journal.record.active().cloned() else { return Err(Failed::NoRun) };
        let undoes = matches!(run.stage, Stage::RollingBack { keeps: false, .. })
            || matches!(first, Some(Command::RollBack { .. }));
        // Preflight loads conflicting controllers for a new run; a resumed run loads them here.
        if resumed {
            workload.rivals.extend(self.cluster.rivals(&workload.reference).await);
        }
        let listing = self.cluster.pods(workload).await?;
        let owned = listing.pods.iter().filter(|pod| workload.owns(pod));
        let plan = plan(workload, owned, &run.started.target, &run.started.policy, self.server_minor);
        let started = self.started(&run, workload, &plan, resumed, undoes);
        // The plan has an entry per pod, so free it before the long reconcile loop.
        drop(plan);
        report(self.clock.now(), &Event::Started(Box::new(started)));
        let rollout = Rollout::new(workload.reference.clone(), run, self.server_minor).after_runs_of(&journal.record);
        Ok(drive(self, request, listing, rollout, &mut journal, hold, report).await?)
    }

    /// Records the start or resume of the run. Returns the journal and whether the run was resumed, or `None` if the
    /// record changed concurrently.
    async fn begin<E>(
        &self,
        mut journal: Journal,
        request: &mut Intention<'_, E>,
        report: Report<'_>,
    ) -> Result<Option<(Journal, bool)>, Failed<E>> {
        let Intention { workload, decide, first, commands, deadline, .. } = request;
        let entries = decide(&journal.record, None).map_err(Failed::Declined)?;
        let changes_goal = |entry: &Entry| matches!(entry, Entry::RunStarted(_) | Entry::RollbackStarted { .. });
        let goal_changed = entries.iter().any(changes_goal);
        let (mut guard, mut may_be_pending) = (None, false);
        if goal_changed {
            may_be_pending = self.expect_sight(&journal).await?;
            guard = tokio::select! {
                biased;
                guard = self.expect_alone(workload) => guard?,
                failed = given_up(commands, *deadline) => return Err(failed),
            };
        }
        let resumed = !entries.iter().any(|entry| matches!(entry, Entry::RunStarted(_)));
        let entries = match journal.record.active() {
            Some(_) if resumed => [vec![Entry::Resumed], entries].concat(),
            // A supersede request on an ended run is our own. Clear it, or it would stop the rollback that it was made
            // for.
            None if resumed && journal.record.wish.is_some() && !entries.is_empty() => {
                [entries, vec![Entry::Resumed]].concat()
            }
            Some(_) | None => entries,
        };
        if !entries.is_empty() {
            let written = tokio::select! {
                biased;
                written = self.write(&mut journal, entries, report) => written.map_err(Failed::from),
                // The write's outcome is unknown, but no pod was patched.
                failed = given_up(commands, *deadline) => Err(failed),
            };
            if let Some(guard) = guard {
                guard.release(self.store).await;
            }
            if written? != Appended::Done {
                return Ok(None);
            }
        }
        if may_be_pending || journal.record.has_to_clear(first.is_some()) {
            self.clear_eligibility(&mut journal, report).await?;
        }
        if let Some(message) = journal.removed() {
            report(self.clock.now(), &Event::Notice { level: Level::Warning, message });
        }
        Ok(Some((journal, resumed)))
    }

    /// Appends entries, reporting a wait while the API server is unreachable.
    async fn write(
        &self,
        journal: &mut Journal,
        entries: Vec<Entry>,
        report: Report<'_>,
    ) -> Result<Appended, StoreError> {
        let (now, mut reported) = (self.clock.now(), false);
        let mut report_outage = |error: &StoreError| {
            if !std::mem::replace(&mut reported, true) {
                report(now, &Event::Waiting { on: Some(server(error, now)) });
            }
        };
        let written = journal.append(self.store, entries, now, &mut report_outage).await;
        if reported {
            report(self.clock.now(), &Event::Waiting { on: None });
        }
        written
    }

    /// A Deployment and its ReplicaSet share pods, so only one may have an unfinished run. A ReplicaSet's run is
    /// recorded while also holding the Deployment's lease, which serializes concurrent starts.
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

    /// Whether a persistence policy may be pending. Fails before any write if one is active and the user cannot read
    /// it.
    async fn expect_sight<E>(&self, journal: &Journal) -> Result<bool, Failed<E>> {
        if self.server_minor < PERSISTS_FROM {
            return Ok(false);
        }
        let (workload, recorded) = (&journal.subject.workload, waiting(&journal.record));
        // A policy installed since that check would be in the record.
        if recorded.is_none() && self.cluster.had_none(workload).await {
            return Ok(false);
        }
        let installed = expect_sight(self.cluster, workload, recorded.as_deref()).await?;
        Ok(recorded.is_some() || !installed.is_empty())
    }

    /// Removes pending persistence policies, so that their values cannot reach the template during a new run or a
    /// rollback.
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
            let message = format!("cancelled the pending persistence of revision {revision} for {workload}");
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
            // A rollback affects only touched pods.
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
        let mut requested_at = Instant::now();
        // Request it up front: a live holder stops sooner, and a dead one is unaffected.
        if let Some(revision) = supersede {
            self.wish(subject, revision, decide, report).await?;
        }
        let mut reported = None::<WaitReason>;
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
                // Report each reason once; the reporter counts down by itself.
                if reported.as_ref() != Some(&on.reason) {
                    reported = Some(on.reason.clone());
                    report(now, &Event::Waiting { on: Some(on) });
                }
            };
            match acquire(self.store, subject, self.holder, guess.take(), waiting).await {
                Ok(hold) => {
                    if reported.is_some() {
                        report(self.clock.now(), &Event::Waiting { on: None });
                    }
                    return Ok(hold);
                }
                Err(error @ HoldError::Held { .. }) => {
                    let Some(revision) = supersede else { return Err(Failed::Hold(error)) };
                    // Another requester won the lease and cleared all supersede requests, including ours.
                    if self.store.read(subject).await?.record.wish.is_none() {
                        self.wish(subject, revision, decide, report).await?;
                        requested_at = Instant::now();
                    } else if requested_at.elapsed() >= SUPERSEDE_PATIENCE {
                        return Err(Failed::Hold(error));
                    }
                }
                Err(error @ HoldError::Store(_)) => return Err(Failed::Hold(error)),
            }
        }
    }

    /// Records a supersede request if the lease is held. The holder polls the record for it.
    async fn wish<E>(
        &self,
        subject: &Subject,
        revision: &Revision,
        decide: &Decide<'_, E>,
        report: Report<'_>,
    ) -> Result<(), Failed<E>> {
        loop {
            let mut journal = Journal::open(self.store, subject.clone(), &self.holder.operator).await?;
            // Read the lease after the record: any later holder starts with a write that clears the request.
            let Some(lease) = self.store.read_lease(subject).await? else { return Ok(()) };
            let Some(holder) = &lease.holder else { return Ok(()) };
            decide(&journal.record, Some(holder)).map_err(Failed::Declined)?;
            let entry = Entry::Wish { revision: revision.clone() };
            let now = self.clock.now();
            // The holder writes too, so retry on a conflict.
            if journal.append(self.store, vec![entry], now, |_| {}).await? == Appended::Done {
                let message = match lease.last_heard(now) {
                    None => "requested a takeover; waiting for the lease holder to stop".to_owned(),
                    Some(heard) => format!("{} was {heard}: it may have died", readable(holder)),
                };
                report(now, &Event::Notice { level: Level::Info, message });
                return Ok(());
            }
        }
    }
}

/// The revision with pending persistence, according to the record.
fn waiting(record: &Record) -> Option<String> {
    let known = record.folded.persistence.as_ref().filter(|known| known.is_waiting());
    known.map(|known| known.revision.short().to_owned())
}

/// The wait for an unreachable API server.
fn server(error: &StoreError, since: Timestamp) -> WaitingOn {
    WaitingOn { reason: WaitReason::Cluster { message: error.to_string() }, since, until: None }
}

fn begun(run: &Run, step: &StepRecord) -> BegunStep {
    // A step that lost pods after reaching its target is in progress again.
    let again = matches!(run.stage, Stage::Stepping { step: now } if now == step.step);
    let pods = if again { 0 } else { step.at_target.map_or(0, |_| step.pods) };
    BegunStep { pods, passed: step.passed.is_some() }
}

/// The distinct baselines, most frequent first: recorded values for touched pods, current values for the rest.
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
