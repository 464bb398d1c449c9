//! The eviction reconcile loop.

mod questions;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use jiff::Timestamp;
use tokio::time::Instant;

use self::questions::{Answer, Workloads};
use super::lane::{Lane, object};
use super::watches::Watches;
use super::{Intention, Operator, PATIENCE, Report};
use crate::cluster::answer::Meaning;
use crate::cluster::lifecycle::{Change, Lifecycle, Written};
use crate::core::eviction::case::{Case, Wish};
use crate::core::eviction::controller;
use crate::core::eviction::crowd::Crowd;
use crate::core::eviction::event::{Event, Mode, Started};
use crate::core::eviction::objects::{Target, TargetPod};
use crate::core::eviction::outcome::{EvictResult, Stop, conclude};
use crate::core::eviction::seen::World;
use crate::core::eviction::standing::picture;
use crate::core::eviction::unstored;
use crate::core::eviction::write::Write;
use crate::core::pod::PodUid;
use crate::core::rollout::event::Level;
use crate::core::time::{after, elapsed};
use crate::engine::until;

/// How long a 403 must persist to count. A freshly started API server rejects every request.
const REFUSAL_HOLDS: Duration = Duration::from_secs(5);

/// Overall timeout for a withdrawal.
const LAST_WORDS: Duration = Duration::from_secs(20);

struct Loop<'a, L> {
    by: &'a Operator<'a, L>,
    report: Report<'a>,
    intention: Intention,
    world: World,
    lanes: BTreeMap<PodUid, Lane>,
    crowd: Crowd,
    answers: FuturesUnordered<BoxFuture<'a, Answer>>,
    /// When to refresh PDBs next.
    budgets_due: Option<Timestamp>,
    workloads: Workloads,
    forbidden_since: Option<Timestamp>,
    is_blind: bool,
    stopped: Option<(Stop, Timestamp)>,
}

impl<L: Lifecycle + Sync> Operator<'_, L> {
    /// Runs until every pod is evicted or its eviction is withdrawn.
    pub async fn evict(&self, intention: Intention, report: Report<'_>) -> EvictResult {
        let Intention { targets, mode, max_unavailable, .. } = &intention;
        let mut watches = Watches::open(self.lifecycle, &self.namespace, &intention);
        let lane = |target: &Target| (target.uid.clone(), Lane::new(Case::new(target.clone(), &self.operator)));
        let lanes = targets.iter().map(lane).collect();
        let started = Started {
            context: self.context.clone(),
            namespace: self.namespace.clone(),
            operator: self.operator.clone(),
            mode: *mode,
            pods: targets.iter().map(|target| target.name.clone()).collect(),
            max_unavailable: max_unavailable.unwrap_or(targets.len()),
        };
        report(self.clock.now(), &Event::Started(started));
        let mut work = Loop {
            by: self,
            report,
            intention,
            world: World::default(),
            lanes,
            crowd: Crowd::default(),
            answers: FuturesUnordered::new(),
            budgets_due: None,
            workloads: Workloads::default(),
            forbidden_since: None,
            is_blind: false,
            stopped: None,
        };
        work.run(&mut watches).await;
        work.see_successors(&mut watches).await;
        work.conclude()
    }
}

impl<L: Lifecycle + Sync> Loop<'_, L> {
    async fn run(&mut self, watches: &mut Watches) {
        loop {
            let now = self.by.clock.now();
            let synced = watches.missing.iter().all(|missing| !missing);
            if synced {
                self.look(now);
            }
            if self.is_done(now, synced) {
                return;
            }
            let wake = self.next_look(now).map(|wait| Instant::now() + wait);
            tokio::select! {
                biased;
                Some(stop) = self.intention.stops.recv(), if self.stopped.is_none() => self.stop(stop),
                () = until(self.intention.deadline), if self.stopped.is_none() => self.stop(Stop::TimedOut),
                Some(answer) = self.answers.next() => self.told(answer),
                Some(change) = watches.pods.next() => {
                    watches.missing[0] &= !matches!(change, Change::Listed(_));
                    self.see_pods(change);
                }
                Some(change) = watches.requests.next() => {
                    watches.missing[1] &= !matches!(change, Change::Listed(_));
                    self.see_objects(change, World::list_requests, World::see_request, |request| &request.target.uid);
                }
                Some(change) = watches.evictions.next() => {
                    watches.missing[2] &= !matches!(change, Change::Listed(_));
                    self.see_objects(change, World::list_evictions, World::see_eviction, |eviction| &eviction.target.uid);
                }
                () = until(wake) => {}
            }
        }
    }

    fn tell(&mut self, event: &Event) {
        (self.report)(self.by.clock.now(), event);
    }

    fn notice(&mut self, level: Level, message: String) {
        self.tell(&Event::Notice { level, message });
    }

    fn is_done(&self, now: Timestamp, synced: bool) -> bool {
        let all_over = self.lanes.values().all(Lane::is_finished);
        // Nothing is written before the caches sync, so there is nothing to withdraw.
        let not_started = self.stopped.is_some() && !synced;
        let gave_up = self.stopped.as_ref().is_some_and(|(_, since)| elapsed(*since, now) >= LAST_WORDS);
        (synced && all_over) || not_started || gave_up
    }

    /// The delay until the next timer fires.
    fn next_look(&self, now: Timestamp) -> Option<Duration> {
        let lanes = self.lanes.values().filter_map(Lane::next_look);
        let stopped = self.stopped.as_ref().map(|(_, since)| after(*since, LAST_WORDS));
        // After a stop, only the withdrawal's timers matter.
        let is_running = self.stopped.is_none();
        let forbidden = self.forbidden_since.filter(|_| is_running).map(|since| after(since, REFUSAL_HOLDS));
        let neglected = self.lanes.values().filter(|_| is_running).filter_map(|lane| lane.neglected_since);
        let neglected = neglected.map(|since| after(since, PATIENCE));
        let next = neglected
            .chain(lanes)
            .chain(self.budgets_due)
            .chain(self.workloads.next_look())
            .chain(forbidden)
            .chain(stopped)
            .min()?;
        // Anything due now was just reconciled, so do not spin.
        Some(elapsed(now, next).max(Duration::from_millis(10)))
    }

    fn stop(&mut self, stop: Stop) {
        let now = self.by.clock.now();
        let why = match &stop {
            Stop::Interrupted { .. } => "the eviction was withdrawn",
            Stop::TimedOut => "--timeout passed, and the eviction was withdrawn",
            Stop::Refused { message } => message,
        };
        for lane in self.lanes.values_mut() {
            lane.case = lane.case.clone().withdraw(why, now);
            lane.stale = true;
        }
        self.stopped = Some((stop, now));
    }

    /// Reconciles every pod that is due.
    fn look(&mut self, now: Timestamp) {
        if let Some(since) = self.forbidden_since
            && elapsed(since, now) >= REFUSAL_HOLDS
            && self.stopped.is_none()
        {
            self.ask_to_read(now);
        }
        self.check_controllers(now);
        self.begin_next();
        self.step_due(now);
        // A pod that finished without a write frees a slot, and no event would start the next one.
        while self.begin_next() {
            self.step_due(now);
        }
        self.ask_budgets(now);
        self.ask_workloads(now);
    }

    /// The pods in eviction order.
    fn order(&self) -> impl Iterator<Item = &PodUid> {
        self.intention.targets.iter().map(|target| &target.uid)
    }

    fn step_due(&mut self, now: Timestamp) {
        let due = self.order().filter(|uid| self.lanes.get(uid).is_some_and(|lane| lane.is_due(now))).cloned();
        for uid in due.collect::<Vec<_>>() {
            self.step(&uid, now);
        }
    }

    /// Starts as many evictions as `--max-unavailable` allows. Returns whether any started.
    fn begin_next(&mut self) -> bool {
        if self.stopped.is_some() || !self.knows_workloads() {
            return false;
        }
        // An evicted pod counts as unavailable even if the availability tracker has not seen that yet.
        let is_unavailable =
            |uid: &PodUid, lane: &Lane| lane.case.is_leaving() || lane.has_left() && self.crowd.is_ready(uid);
        let leaving = self.lanes.iter().filter(|(uid, lane)| is_unavailable(uid, lane)).map(|(uid, _)| uid);
        let (mut away, mut has_begun, now) = (self.crowd.away(leaving), false, self.by.clock.now());
        let is_queued = |uid: &&PodUid| self.lanes.get(uid).is_some_and(|lane| lane.case.wish == Wish::Queued);
        let queued = self.order().filter(is_queued).map(|uid| (self.was_asked(uid, now), uid.clone()));
        let mut queued = queued.collect::<Vec<_>>();
        // Resume the evictions of an earlier process first.
        queued.sort_by_key(|(was_asked, _)| !was_asked);
        for (was_asked, uid) in queued {
            let Some(lane) = self.lanes.get_mut(&uid) else { continue };
            let seen = self.world.of(&lane.case.target, now);
            // A terminated pod needs no slot, nor does one that the controllers are already evicting.
            let is_placed = seen.pod.is_over() || was_asked && self.intention.mode == Mode::Request;
            let takes_place = self.crowd.takes_place(&uid);
            if !is_placed && !self.intention.max_unavailable.is_none_or(|most| away.allows(takes_place, most)) {
                continue;
            }
            away.add(takes_place);
            let mut case = lane.case.clone().begin();
            if self.intention.mode != Mode::Request {
                case = case.drive(&seen);
            }
            (lane.case, lane.stale, has_begun) = (case, true, true);
        }
        has_begun
    }

    /// Whether our request for this pod already exists.
    fn was_asked(&self, uid: &PodUid, now: Timestamp) -> bool {
        let Some(Lane { case, .. }) = self.lanes.get(uid) else { return false };
        let mut requests = self.world.of(&case.target, now).requests.iter();
        requests.any(|request| request.name == case.request && request.wants_eviction())
    }

    /// Reconciles one pod and emits its status.
    fn step(&mut self, uid: &PodUid, now: Timestamp) {
        loop {
            let Some(lane) = self.lanes.get_mut(uid) else { return };
            let seen = self.world.of(&lane.case.target, now);
            let step = lane.case.clone().step(&seen);
            lane.case = step.case;
            (lane.stale, lane.wake_at) = (false, step.next.wake_at);
            let neglected =
                self.intention.mode == Mode::Request && lane.case.is_leaving() && controller::is_neglected(&seen);
            lane.note_neglect(neglected, &seen);
            let picture = picture(&lane.case, &seen, &lane.budgets, lane.last.as_ref());
            if lane.last.as_ref() != Some(&picture) {
                lane.last = Some(picture.clone());
                (self.report)(now, &Event::Pod(Box::new(picture)));
            }
            if let Some(other) = step.yielded_to {
                self.yield_to(&other);
                return;
            }
            let Some(write) = step.next.write else { return };
            if self.intention.mode == Mode::Api && unstored::apply(&mut self.world, &write, now) {
                continue;
            }
            self.send(uid, write);
            return;
        }
    }

    fn send(&mut self, uid: &PodUid, write: Write) {
        if let Some(lane) = self.lanes.get_mut(uid) {
            lane.busy = true;
        }
        let (by, uid) = (self.by, uid.clone());
        self.answers.push(Box::pin(async move {
            let written = by.lifecycle.write(&by.namespace, &write).await;
            Answer::Written(uid, Box::new((write, written)))
        }));
    }

    fn written(&mut self, uid: &PodUid, write: &Write, written: Written) {
        let now = self.by.clock.now();
        let Some(lane) = self.lanes.get_mut(uid) else { return };
        (lane.busy, lane.stale) = (false, true);
        let same = |version: &str| object(write).is_some_and(|base| base.version.as_deref() == Some(version));
        match written {
            // Back off after a no-op write, which would otherwise repeat at once.
            Written::Request(request) if same(&request.version) => lane.rest(now),
            Written::Eviction(eviction) if same(&eviction.version) => lane.rest(now),
            Written::Request(request) => {
                lane.got_through();
                self.world.wrote_request(request);
            }
            Written::Eviction(eviction) => {
                lane.got_through();
                self.world.wrote_eviction(eviction);
            }
            Written::Gone => {
                lane.got_through();
                if let Some(object) = object(write) {
                    self.world.lose_object(&object.uid);
                }
            }
            // The watch will deliver the conflicting write.
            Written::Stale { .. } | Written::Taken { .. } => lane.rest(now),
            Written::Evicted(answer) => {
                let seen = self.world.of(&lane.case.target, now);
                lane.case = lane.case.clone().answered(&answer, &seen);
            }
            Written::Refused { message, meaning: Meaning::Denied } => {
                lane.case = lane.case.clone().denied(&message, now);
            }
            Written::Refused { message, meaning: Meaning::NoRight } => {
                lane.rest(now);
                // A freshly started API server rejects every request.
                let lasts = elapsed(*lane.forbidden_since.get_or_insert(now), now) >= REFUSAL_HOLDS;
                if lasts && self.stopped.is_none() {
                    self.stop(Stop::Refused { message });
                }
            }
            // With two concurrent drivers, the slower one's write is rejected as invalid.
            Written::Lost { message } | Written::Refused { message, .. } => {
                lane.rest(now);
                self.notice(Level::Warning, message);
            }
        }
    }

    fn see_pods(&mut self, change: Change<TargetPod>) {
        let now = self.by.clock.now();
        match change {
            Change::Listed(pods) => {
                self.sees_again();
                self.crowd.list(&pods, |uid| self.lanes.contains_key(uid));
                let gone = self.lanes.keys().filter(|uid| !pods.iter().any(|pod| pod.target.uid == **uid)).cloned();
                gone.collect::<Vec<_>>().iter().for_each(|uid| self.world.lose_pod(uid, now));
                for pod in pods {
                    self.see_pod(pod, now);
                }
                self.lanes.values_mut().for_each(|lane| lane.stale = true);
            }
            Change::Seen(pod) => {
                self.crowd.see(&pod);
                self.see_pod(pod, now);
            }
            Change::Deleted(uid) => {
                let uid = PodUid::new(&uid);
                self.crowd.lose(&uid);
                if let Some(lane) = self.lanes.get_mut(&uid) {
                    self.world.lose_pod(&uid, now);
                    lane.stale = true;
                }
            }
            Change::Blind { reason, is_forbidden } => self.sees_nothing(&reason, is_forbidden),
        }
    }

    fn see_pod(&mut self, mut pod: TargetPod, now: Timestamp) {
        let Some(lane) = self.lanes.get_mut(&pod.target.uid) else { return };
        if self.intention.mode == Mode::Api {
            // Responders are not invoked in this mode.
            pod.responders.clear();
        }
        self.world.see_pod(pod, now);
        lane.stale = true;
    }

    fn see_objects<T>(
        &mut self,
        change: Change<T>,
        list: fn(&mut World, Vec<T>),
        see: fn(&mut World, T),
        about: fn(&T) -> &PodUid,
    ) {
        match change {
            Change::Listed(all) => {
                self.sees_again();
                list(&mut self.world, all);
                self.lanes.values_mut().for_each(|lane| lane.stale = true);
            }
            Change::Seen(object) => {
                let uid = about(&object).clone();
                see(&mut self.world, object);
                self.lanes.get_mut(&uid).into_iter().for_each(|lane| lane.stale = true);
            }
            Change::Deleted(uid) => {
                let pod = self.world.lose_object(&uid);
                pod.and_then(|pod| self.lanes.get_mut(&pod)).into_iter().for_each(|lane| lane.stale = true);
            }
            Change::Blind { reason, is_forbidden } => self.sees_nothing(&reason, is_forbidden),
        }
    }

    fn sees_again(&mut self) {
        (self.is_blind, self.forbidden_since) = (false, None);
    }

    fn sees_nothing(&mut self, reason: &str, is_forbidden: bool) {
        if is_forbidden {
            self.forbidden_since.get_or_insert(self.by.clock.now());
        }
        if !std::mem::replace(&mut self.is_blind, true) {
            self.notice(Level::Warning, format!("watch failed: {reason}"));
        }
    }

    /// Switches to request mode because the cluster's controllers or another driver took over.
    fn yield_to(&mut self, other: &str) {
        self.intention.mode = Mode::Request;
        for lane in self.lanes.values_mut() {
            lane.case = lane.case.clone().follow();
            lane.stale = true;
        }
        let message = format!("{other} is now driving the evictions");
        self.tell(&Event::Mode { mode: Mode::Request, message });
    }

    /// Falls back to drive mode, or stops, if no controller responds.
    fn check_controllers(&mut self, now: Timestamp) {
        let neglected = self.lanes.values().filter_map(|lane| lane.neglected_since).min();
        if self.intention.mode != Mode::Request || neglected.is_none_or(|since| elapsed(since, now) < PATIENCE) {
            return;
        }
        let silence = "no eviction controller responds";
        match self.intention.fallback.clone() {
            Ok(()) => {
                self.intention.mode = Mode::Drive;
                for lane in self.lanes.values_mut() {
                    let seen = self.world.of(&lane.case.target, now);
                    // No controller started these evictions, so requeue them under `--max-unavailable`.
                    lane.case = lane.case.clone().wait_again(&seen).drive(&seen);
                    (lane.stale, lane.neglected_since) = (true, None);
                }
                let message = format!("{silence}: switching to drive mode");
                self.tell(&Event::Mode { mode: Mode::Drive, message });
            }
            Err(reason) if self.stopped.is_none() => {
                self.stop(Stop::Refused { message: format!("{silence}, and {reason}") });
            }
            Err(_) => {}
        }
    }

    fn conclude(mut self) -> EvictResult {
        let lanes = self.order().filter_map(|uid| self.lanes.get(uid));
        let pods = lanes.map(|lane| lane.result(&self.by.namespace, self.intention.mode)).collect::<Vec<_>>();
        let stopped = self.stopped.take().map(|(stop, _)| stop);
        let (outcome, exit) = conclude(&pods, stopped.as_ref());
        let namespace = self.by.namespace.clone();
        let result =
            EvictResult { outcome, exit_code: exit.code(), namespace, mode: self.intention.mode, stopped, pods };
        self.tell(&Event::Result(Box::new(result.clone())));
        result
    }
}
