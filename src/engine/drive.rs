//! The reconcile loop: observe, reconcile, write the record, perform the effects.
//!
//! It is a single task. Requests run concurrently as futures and return as inputs. Only record writes are awaited,
//! because no effect may precede its entry.

mod hear;
mod perform;
mod successor;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::successor::told_anew;
use super::allowance::Allowance;
use super::chore::Chore;
use super::displaced::Displaced;
use super::hold::{Hold, Renewed};
use super::journal::Journal;
use super::operate::{Intention, Operator};
use super::pulse::{Pulse, Silence, ask_for_life};
use super::rest::Rest;
use super::seen_time::SeenTime;
use super::sighting::Sighting;
use super::{EngineError, Report};
use crate::clock::Moment;
use crate::cluster::{Cluster, ClusterError, Listing, PodChange};
use crate::core::eviction::objects::Target;
use crate::core::persist::Kept;
use crate::core::pod::{PodUid, PodView};
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::{Budget, Command, Measured, Observation, ResizeAnswer};
use crate::core::rollout::outcome::{RunResult, Stop};
use crate::core::rollout::waiting::{WaitReason, WaitingOn};
use crate::core::rollout::{Rollout, Step, step, stopped, tell_preempted};
use crate::core::startup::trial;
use crate::core::time::elapsed;
use crate::core::workload::{WorkloadRef, WorkloadView};
use crate::store::{Store, StoreError, Stored, Version};

/// Maximum interval between reconciles, which is where timeouts are evaluated.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// This many responses, or the last pending one, end the debounce early, to keep a fast server busy.
const ENOUGH_ANSWERS: usize = 25;

/// A longer gap between reconciles means that the process was suspended (SIGSTOP, system sleep) or blocked on a write.
/// The pod cache is then stale and must not be used to time pods out.
const STOOD_STILL: Duration = Duration::from_secs(5);

/// A relist that takes longer is reported as a wait.
const LISTS_WITHIN: Duration = Duration::from_secs(2);

/// A wait is not reported again if its times moved by less than this.
const TOLD_WITHIN: Duration = Duration::from_secs(3);

/// The workload's polling interval. A pod with an unknown owner triggers an earlier read.
const WORKLOAD_EVERY: Duration = Duration::from_secs(10);

/// How often the record is polled for supersede requests.
const RECORD_EVERY: Duration = Duration::from_secs(5);

/// Evicts pods in the background. Completion is observed through the pod watch.
pub trait Evicts: Send + Sync {
    fn begin(&self, target: Target);

    /// Cancels pending evictions. Idempotent.
    fn withdraw(&self);
}

/// The result of a background request.
enum Input {
    Resized(PodUid, ResizeAnswer, Option<PodView>),
    /// The pod, read again after a lost response and before any retry.
    ReadAgain(PodUid, String, Result<Option<PodView>, ClusterError>),
    Renewed(Hold, Renewed),
    /// The workload and, if readable, the pods preempted for the run.
    Workload(Box<Result<Option<WorkloadView>, ClusterError>>, Option<BTreeMap<PodUid, String>>),
    /// The request time and the result; `None` if the read failed.
    Budget(Instant, Option<Budget>),
    /// The results of one batch of Prometheus queries.
    Measured(Vec<Measured>),
    /// The result of a persistence or adoption request.
    Kept(Kept),
    Startup(trial::Response),
    /// The result of an API server health probe.
    Pulse(Result<(), StoreError>),
    /// The record version at request time, and the record; `None` if unchanged.
    Record(Version, Box<Result<Option<Stored>, StoreError>>),
}

struct Loop<'a, C, S> {
    by: &'a Operator<'a, C, S>,
    reference: WorkloadRef,
    pods: BoxStream<'static, PodChange>,
    /// Signals.
    commands: mpsc::UnboundedReceiver<Command>,
    sighting: Sighting,
    inputs: FuturesUnordered<BoxFuture<'a, Input>>,
    answers: Vec<(PodUid, ResizeAnswer)>,
    measured: Option<Vec<Measured>>,
    kept: Option<Kept>,
    startup: Option<trial::Response>,
    command: Option<Command>,
    allowance: Allowance,
    /// `None` if resizes cannot preempt in this cluster, or before the first read.
    displaced: Option<Displaced>,
    hold: Hold,
    renewal: Chore,
    /// The last lease renewal failed: since when, and why. The watch may still be healthy.
    unanswered: Option<Silence>,
    /// Since when the lease may have expired.
    unsafe_hold: Option<Silence>,
    pulse: Pulse,
    /// The start of the last reconcile, in local and in cluster time.
    looked: (Moment, Timestamp),
    /// Until then, a relist in progress is not reported.
    listing_until: Option<Instant>,
    workload: Chore,
    record: Chore,
    deadline: Option<Instant>,
    wake_at: Option<Instant>,
    rest: Rest,
    /// The clock for timeouts.
    time: SeenTime,
    /// The record was deleted, and its workload has not been checked yet.
    record_missing: bool,
    /// The record was deleted with its workload. Nothing more is written or patched; the pods are watched until they
    /// are gone.
    record_gone: bool,
    /// The namespace is terminating, so the workload will be deleted too.
    namespace_ends: bool,
    /// This process must stop without writing.
    stop: Option<Stop>,
    waiting: Option<WaitingOn>,
}

/// Reconciles a run until it ends or this process must stop. Returns the lease for the caller to release. `listing` is
/// a fresh pod list.
pub(super) async fn drive<C: Cluster + Sync, S: Store + Sync, E>(
    by: &Operator<'_, C, S>,
    request: Intention<'_, E>,
    listing: Listing,
    mut rollout: Rollout,
    journal: &mut Journal,
    hold: Hold,
    report: Report<'_>,
) -> Result<(RunResult, Hold), EngineError> {
    let mut state = Loop::new(by, request, listing, hold);
    loop {
        state.wait(journal).await;
        if let Some(stop) = state.stop.take() {
            let stop = told_anew(stop, by.store, journal).await;
            let result = stopped(&rollout, stop, &state.observation(None, Vec::new()));
            report(by.clock.now(), &Event::Result(Box::new(result.clone())));
            return Ok((result, state.hold));
        }
        if !state.sighting.listed {
            state.tell_waiting(state.blindness(), report);
            continue;
        }
        if rollout.ends_others() && state.displaced.is_none() {
            let all = state.sighting.pods.keys().cloned().collect::<Vec<_>>();
            state.displaced = Some(Displaced::begin(by.cluster, &rollout, &all).await);
        }
        if std::mem::take(&mut state.record_missing) {
            state.restore(journal, Vec::new(), report).await?;
        }
        let (command, answers) = (state.command.take(), std::mem::take(&mut state.answers));
        // While disconnected, changes and results stay queued.
        let connected = state.silence().is_none();
        let changed = if connected { state.sighting.take_changed() } else { None };
        let (measured, kept) = if connected { (state.measured.take(), state.kept.take()) } else { (None, None) };
        let (changed, startup) = (changed.as_ref(), state.startup.take());
        let begun = Instant::now();
        let outcome =
            step(rollout, &Observation { changed, measured, kept, startup, ..state.observation(command, answers) });
        state.rest.begin(Instant::now(), begun.elapsed());
        let Step { rollout: next, mut effects, mut events, waiting, wake_after, conclusion } = outcome;
        rollout = next;
        if let Some(traffic) = by.traffic {
            traffic.note(&state.reference, rollout.flying());
        }
        // A pending eviction would delete a restored pod.
        if let Some(evicts) = by.evicts.filter(|_| rollout.run.is_rolling_back()) {
            evicts.withdraw();
        }
        if conclusion.is_some()
            && connected
            && let Some(displaced) = &mut state.displaced
        {
            let pods = displaced.count(by.cluster, &state.reference.namespace).await;
            tell_preempted(&mut effects, &mut events, &pods);
        }
        if !state.perform(effects, journal, report).await? {
            continue;
        }
        for event in &events {
            report(by.clock.now(), event);
        }
        if conclusion.is_some()
            && let Some(Event::Result(result)) = events.into_iter().next_back()
        {
            return Ok((*result, state.hold));
        }
        state.tell_waiting(waiting, report);
        state.wake_at = wake_after.map(|wait| Instant::now() + wait);
    }
}

impl<'a, C: Cluster + Sync, S: Store + Sync> Loop<'a, C, S> {
    fn new<E>(by: &'a Operator<'a, C, S>, request: Intention<'_, E>, listing: Listing, hold: Hold) -> Self {
        let Intention { workload, read_at, first, commands, deadline, .. } = request;
        let now = Instant::now();
        Self {
            by,
            reference: workload.reference.clone(),
            pods: by.cluster.watch(&workload, Some(listing)),
            commands,
            sighting: Sighting::new(workload),
            inputs: FuturesUnordered::new(),
            answers: Vec::new(),
            measured: None,
            kept: None,
            startup: None,
            command: first,
            allowance: Allowance::new(),
            displaced: None,
            renewal: Chore::at(hold.next_renewal()),
            unanswered: None,
            unsafe_hold: None,
            pulse: Pulse::new(),
            looked: (Moment::now(), by.clock.now()),
            listing_until: None,
            hold,
            workload: Chore::at(read_at.map_or(now, |at| at + WORKLOAD_EVERY)),
            record: Chore::at(now + RECORD_EVERY),
            deadline,
            wake_at: None,
            rest: Rest::over(now),
            time: SeenTime::new(),
            record_missing: false,
            record_gone: false,
            namespace_ends: false,
            stop: None,
            waiting: None,
        }
    }

    /// Waits for the next input, then drains all ready ones, so that one reconcile handles many changes.
    async fn wait(&mut self, journal: &mut Journal) {
        self.ask(journal);
        let until = self.next_look();
        tokio::select! {
            biased;
            Some(command) = self.commands.recv() => self.command = Some(command),
            Some(input) = self.inputs.next(), if !self.inputs.is_empty() => self.note(input, journal),
            Some(change) = self.pods.next() => self.note_change(change),
            () = tokio::time::sleep_until(until) => {}
        }
        self.note_gap();
        let debounced = tokio::time::sleep_until(self.rest.until);
        tokio::pin!(debounced);
        loop {
            tokio::select! {
                biased;
                Some(input) = self.inputs.next(), if !self.inputs.is_empty() => self.note(input, journal),
                Some(change) = self.pods.next() => self.note_change(change),
                () = &mut debounced => break,
                () = std::future::ready(()), if self.has_enough_answers() => break,
            }
        }
        self.allowance.shake(std::mem::take(&mut self.sighting.fallen));
        self.note_silence();
        if let Some((_, by)) = &journal.record.wish {
            self.command.get_or_insert(Command::Supersede { by: by.clone() });
        }
        if let Some(message) = self.sighting.refused.take() {
            self.note_refused(message);
        }
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.deadline = None;
            self.command = Some(Command::TimedOut);
        }
    }

    fn has_enough_answers(&self) -> bool {
        self.answers.len() >= ENOUGH_ANSWERS || !self.answers.is_empty() && self.inputs.is_empty()
    }

    fn next_look(&self) -> Instant {
        let look = Instant::now() + LOOK_EVERY;
        [self.wake_at, self.deadline, self.pulse.overdue_at()].into_iter().flatten().fold(look, Instant::min)
    }

    /// Starts the reads and renewals that are due.
    fn ask(&mut self, journal: &Journal) {
        let now = Instant::now();
        let (cluster, store) = (self.by.cluster, self.by.store);
        self.renew_when_due();
        if self.pulse.asks() {
            let subject = journal.subject.clone();
            self.inputs.push(async move { Input::Pulse(ask_for_life(store, &subject).await) }.boxed());
        }
        if self.sighting.new_stranger {
            self.workload.due = now;
        }
        if self.workload.begins(now) {
            let reference = self.reference.clone();
            // The shared cache may lag behind what this run has already observed.
            let bypass_cache = self.sighting.new_stranger || self.record_gone;
            let resized = self.displaced.as_ref().filter(|displaced| !displaced.by.is_empty());
            let resized = resized.map(|displaced| (displaced.by.clone(), displaced.since));
            self.inputs.push(
                async move {
                    let seen = if bypass_cache {
                        cluster.workload(&reference).await
                    } else {
                        cluster.glance(&reference).await
                    };
                    let displaced = match resized {
                        Some((by, since)) => cluster.preempted(&reference.namespace, &by, since).await.ok(),
                        None => None,
                    };
                    Input::Workload(Box::new(seen), displaced)
                }
                .boxed(),
            );
        }
        if !self.record_gone && self.record.begins(now) {
            let (subject, version) = (journal.subject.clone(), journal.version.clone());
            let read = async move {
                let changed = store.read_changed(&subject, &version).await;
                Input::Record(version, Box::new(changed))
            };
            self.inputs.push(read.boxed());
        }
    }

    /// The core's input. A possibly expired lease counts as a disconnection, so no new work starts.
    fn observation(&self, command: Option<Command>, answers: Vec<(PodUid, ResizeAnswer)>) -> Observation<'_> {
        Observation {
            now: self.by.clock.now(),
            steady: self.time.now(),
            pods: &self.sighting.pods,
            changed: None,
            workload: &self.sighting.workload,
            answers,
            measured: None,
            kept: None,
            startup: None,
            blind: self.silence().cloned(),
            budget: self.allowance.now(),
            displaced: self.displaced.as_ref().map(Displaced::pods).unwrap_or_default(),
            others: self.by.traffic.map(|traffic| traffic.others(&self.reference)).unwrap_or_default(),
            command,
        }
    }

    fn silence(&self) -> Option<&Silence> {
        let heard = self.sighting.blind.as_ref().or(self.pulse.silence.as_ref());
        // Once the record is deleted with its workload, the lease no longer matters.
        heard.or(self.unanswered.as_ref().or(self.unsafe_hold.as_ref()).filter(|_| !self.record_gone))
    }

    fn blindness(&self) -> Option<WaitingOn> {
        let (since, message) = self.silence().cloned()?;
        Some(WaitingOn { reason: WaitReason::Cluster { message }, since, until: None })
    }

    fn tell_waiting(&mut self, waiting: Option<WaitingOn>, report: Report<'_>) {
        let is_listing = self.listing_until.is_some_and(|until| Instant::now() < until);
        if is_listing && matches!(&waiting, Some(WaitingOn { reason: WaitReason::Cluster { .. }, .. })) {
            return;
        }
        if !is_same(waiting.as_ref(), self.waiting.as_ref()) {
            report(self.by.clock.now(), &Event::Waiting { on: waiting.clone() });
            self.waiting = waiting;
        }
    }
}

/// The new holder is in the record, which this process may be unable to read.
fn lost_to_somebody() -> Stop {
    Stop::LostLock { holder: "another operator".to_owned(), became: None }
}

/// Whether two waits are equal for reporting. Disconnected time shifts their wall-clock times slightly.
fn is_same(one: Option<&WaitingOn>, two: Option<&WaitingOn>) -> bool {
    let (Some(one), Some(two)) = (one, two) else { return one == two };
    let near = |one: Timestamp, two: Timestamp| elapsed(one, two).max(elapsed(two, one)) < TOLD_WITHIN;
    let ends_alike = one.until.zip(two.until).map_or(one.until == two.until, |(one, two)| near(one, two));
    one.reason == two.reason && near(one.since, two.since) && ends_alike
}
