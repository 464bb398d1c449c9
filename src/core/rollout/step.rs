//! One reconcile of a run.
//!
//! The order is fixed: API responses, commands, pods, stage, patches. Decisions are derived from the pod states
//! (`pod.rs`, `sum.rs`) and returned as record entries, effects and events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

use super::adopt::Adopting;
use super::analyze::Progress;
use super::cause::Cause;
use super::choose;
use super::effect::{Effect, Resize};
use super::event::{Event, Level, PodEvent, PodState};
use super::look::{self, Scene};
use super::observation::{Command, Observation, ResizeAnswer};
use super::outcome::{Conclusion, Stop};
use super::pace::Pace;
use super::persist::{Displaced, Stands};
use super::pod::{Pod, Stand};
use super::replace;
use super::result::result;
use super::send::{self, HeldBack};
use super::startup::StartupState;
use super::sum::Sum;
use super::wait::waiting;
use super::waiting::WaitingOn;
use crate::core::adopt;
use crate::core::analysis::evaluator::Question;
use crate::core::eviction::objects::Target;
use crate::core::journal::RunSummary;
use crate::core::journal::{Entry, Fate, LeftAlone, Record, Run, Stage};
use crate::core::persist::{Kept, Order};
use crate::core::pod::PodUid;
use crate::core::preemption;
use crate::core::resources::ContainerResources;
use crate::core::startup::trial;
use crate::core::time::{Limits, Steady, elapsed};
use crate::core::workload::WorkloadRef;

/// A run driven by this process: its recorded state plus the state of each pod.
#[derive(Clone, Debug)]
pub struct Rollout {
    pub workload: WorkloadRef,
    pub run: Run,
    pub(super) server_minor: u32,
    pub(super) pods: BTreeMap<PodUid, Pod>,
    /// Recomputed from `pods` after each change.
    pub(super) sum: Sum,
    /// The start of the current stage, as recorded and in connected time.
    pub(super) stage: (Timestamp, Steady),
    /// Since when no pod has been eligible.
    pub(super) empty: Option<Steady>,
    pub(super) work: Work,
    pub(super) pace: Pace,
    /// Analysis state that is not recorded.
    pub(super) analysis: Option<Progress>,
    pub(super) adopting: Adopting,
    pub(super) startup: StartupState,
    /// The earlier runs, for the health recheck.
    pub(super) history: Vec<RunSummary>,
    /// Values that earlier runs may have left on pods, with their run numbers, newest first.
    pub(super) earlier: Vec<(u32, ContainerResources)>,
    /// An earlier run's admission policy, to reinstall on rollback.
    pub(super) displaced: Option<Displaced>,
}

/// The lifecycle of this process within the run.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Work {
    On,
    /// Waiting for the response to a persistence or adoption request.
    Ordered,
    /// Sends nothing new, and stops once no request is in flight.
    Stopping {
        why: Stop,
        since: Steady,
    },
    Over(Conclusion),
}

/// The outcome of one reconcile.
#[must_use = "the run stalls unless the effects are performed"]
#[derive(Debug)]
pub struct Step {
    pub rollout: Rollout,
    /// In order. `Record` comes first and must succeed before any other effect runs.
    pub effects: Vec<Effect>,
    pub events: Vec<Event>,
    pub waiting: Option<WaitingOn>,
    /// The time until the next deadline.
    pub wake_after: Option<std::time::Duration>,
    /// The run is over, or this process stops here.
    pub conclusion: Option<Conclusion>,
}

/// The output accumulated during a reconcile.
#[derive(Debug)]
pub(super) struct Out {
    pub entries: Vec<Entry>,
    pub resizes: Vec<Resize>,
    pub evictions: Vec<Target>,
    pub events: Vec<Event>,
    /// Prometheus queries.
    pub questions: Option<Vec<Question>>,
    /// The persistence request, after validation.
    pub order: Option<Order>,
    /// The adoption request, followed by the response to the previous one.
    pub template: Option<adopt::Order>,
    pub adopted: Option<adopt::Answer>,
    pub lets_go: bool,
    pub startup: Option<trial::Request>,
    /// Run-level deadlines. Each pod tracks its own.
    pub limits: Limits,
}

/// Reconciles once: returns the next rollout and the effects to perform.
pub fn step(mut rollout: Rollout, observation: &Observation<'_>) -> Step {
    let mut out = Out {
        entries: Vec::new(),
        resizes: Vec::new(),
        evictions: Vec::new(),
        events: Vec::new(),
        questions: None,
        order: None,
        template: None,
        adopted: match &observation.kept {
            Some(Kept::Template(answer)) => Some(answer.clone()),
            _ => None,
        },
        lets_go: false,
        startup: None,
        limits: Limits::at(observation.steady),
    };
    let mut blockers = HeldBack::default();
    if !rollout.is_over() {
        rollout.startup.receive(observation);
        let responded = rollout.hear(observation, &mut out);
        rollout.obey(observation, &mut out);
        if observation.blind.is_none() && !rollout.is_over() {
            rollout.see(responded, observation, &mut out);
            rollout.check_stability(observation, &mut out);
            rollout.proceed(observation, &mut out);
            blockers = rollout.send(observation, &mut out);
        }
        rollout.stop_when_quiet(observation, &mut out);
    }
    let waiting = waiting(&rollout, observation, &blockers);
    let until =
        rollout.sum.until.into_iter().chain(out.limits.next()).filter(|until| *until > observation.steady).min();
    let mut effects = Vec::new();
    if !out.entries.is_empty() {
        effects.push(Effect::Record(out.entries));
    }
    effects.extend(out.resizes.into_iter().map(Effect::Resize));
    effects.extend(blockers.by_budget.then_some(Effect::ReadBudgets));
    effects.extend(out.evictions.into_iter().map(Effect::Evict));
    effects.extend(out.questions.map(Effect::Ask));
    effects.extend(out.order.map(|order| Effect::Keep(Box::new(order))));
    effects.extend(out.template.map(|order| Effect::Adopt(Box::new(order))));
    effects.extend(out.startup.map(|request| Effect::Startup(Box::new(request))));
    effects.extend(out.lets_go.then_some(Effect::LetGo));
    let conclusion = match &rollout.work {
        Work::Over(conclusion) => Some(conclusion.clone()),
        Work::On | Work::Ordered | Work::Stopping { .. } => None,
    };
    if let Some(conclusion) = &conclusion {
        out.events.push(Event::Result(Box::new(result(&rollout, conclusion, observation))));
    }
    let wake_after = until
        .filter(|_| conclusion.is_none() && observation.blind.is_none())
        .map(|until| until.since(observation.steady));
    Step { rollout, effects, events: out.events, waiting, wake_after, conclusion }
}

impl Rollout {
    /// Starts from the recorded state of a new or resumed run.
    pub fn new(workload: WorkloadRef, run: Run, server_minor: u32) -> Self {
        Self {
            workload,
            run,
            server_minor,
            pods: BTreeMap::new(),
            sum: Sum::default(),
            stage: (Timestamp::MIN, Steady::default()),
            empty: None,
            work: Work::On,
            pace: Pace::Full,
            analysis: None,
            adopting: Adopting::default(),
            startup: StartupState::default(),
            history: Vec::new(),
            earlier: Vec::new(),
            displaced: None,
        }
    }

    /// Adds the history of earlier runs: the values they left and the policy that persisted them.
    #[must_use]
    pub fn after_runs_of(mut self, record: &Record) -> Self {
        self.earlier = record.left_on_pods();
        self.history.clone_from(&record.folded.runs);
        self.displaced = record.kept_before(&self.workload).map(|order| Displaced { order, stands: Stands::Away });
        self
    }

    /// Whether the scheduler can preempt other pods for a resize.
    pub const fn ends_others(&self) -> bool {
        self.server_minor >= preemption::SINCE
    }

    /// Whether preemption is possible but not allowed.
    pub const fn spares_others(&self) -> bool {
        self.ends_others() && !self.run.started.policy.allow_preemption
    }

    /// Resizes in flight, by node.
    pub fn flying(&self) -> BTreeMap<Arc<str>, usize> {
        send::flying(&self.pods, BTreeMap::new())
    }

    const fn is_over(&self) -> bool {
        matches!(self.work, Work::Over(_))
    }

    pub(super) const fn is_working(&self) -> bool {
        matches!(self.work, Work::On | Work::Ordered)
    }

    /// Emits an entry and applies it exactly as a resume would replay it.
    pub(super) fn record(&mut self, out: &mut Out, entry: Entry, now: Timestamp) {
        self.run.apply(entry.clone(), now).expect("the state machine emits only valid entries");
        out.entries.push(entry);
    }

    pub(super) fn stop(&mut self, why: Stop, observation: &Observation<'_>) {
        let since = if let Work::Stopping { since, .. } = self.work { since } else { observation.steady };
        self.work = Work::Stopping { why, since };
    }

    /// The stage's recorded start in connected time. Time before this process started counts as elapsed.
    pub(super) fn stage_since(&mut self, recorded: Timestamp, observation: &Observation<'_>) -> Steady {
        if self.stage.0 != recorded {
            self.stage = (recorded, observation.steady.before(elapsed(recorded, observation.now)));
        }
        self.stage.1
    }

    /// Handles the resize responses and returns the affected pods.
    fn hear(&mut self, observation: &Observation<'_>, out: &mut Out) -> BTreeSet<PodUid> {
        let mut responded = BTreeSet::new();
        for (uid, answer) in &observation.answers {
            if let ResizeAnswer::Forbidden { message } = answer {
                self.stop(Stop::Refused { message: message.clone() }, observation);
            }
            if let ResizeAnswer::TooMany { wait, .. } = answer {
                if self.pace == Pace::Full {
                    let message = "the API server is throttling requests: sending patches more slowly".to_owned();
                    out.events.push(Event::Notice { level: Level::Info, message });
                }
                self.pace = self.pace.slowed(self.sum.sending, observation.steady, observation.steady + *wait);
            }
            let (Some(mut pod), Some(intent)) = (self.pods.get(uid).cloned(), self.run.intents.get(uid)) else {
                continue;
            };
            let before = pod.shown();
            pod.answered(&intent.name, answer, observation.steady);
            pod.until = Some(observation.steady);
            out.events.extend(self.told(uid, &pod, before.as_ref(), observation));
            self.pods.insert(uid.clone(), pod);
            responded.insert(uid.clone());
        }
        if observation.blind.is_some() && !responded.is_empty() {
            // Reconcile them as soon as the connection is back.
            self.sum.until = Some(observation.steady);
        }
        responded
    }

    /// The event for a pod whose user-visible state changed.
    fn told(
        &self,
        uid: &PodUid,
        pod: &Pod,
        before: Option<&(PodState, String)>,
        observation: &Observation<'_>,
    ) -> Option<Event> {
        let (state, message) = pod.shown().filter(|shown| before != Some(shown))?;
        let intent = self.run.intents.get(uid)?;
        let step = if let Fate::Taken { step } = intent.fate { step } else { 0 };
        let node = observation.pods.get(uid).and_then(|view| view.node.clone());
        let restoring = pod.is_restoring();
        Some(Event::Pod(PodEvent { name: intent.name.clone(), node, step, state, message, restoring }))
    }

    fn obey(&mut self, observation: &Observation<'_>, out: &mut Out) {
        let stop = match &observation.command {
            None => return,
            Some(Command::Interrupt { signal }) => Stop::Interrupted { signal: *signal },
            Some(Command::TimedOut) => Stop::TimedOut,
            Some(Command::Refused { message }) => Stop::Refused { message: message.clone() },
            Some(Command::Supersede { by }) => Stop::SupersedeWished { by: by.clone() },
            Some(Command::RollBack { by }) => {
                if !matches!(self.run.stage, Stage::RollingBack { keeps: false, .. }) {
                    self.roll_back(Cause::Asked { by: by.clone() }, observation, out);
                }
                return;
            }
            Some(Command::Abort { by }) => return self.abort(by, observation, out),
        };
        // Do not stop while the workload may be paused for adoption.
        if self.work == Work::Ordered && self.run.adoption.is_some() {
            self.adopting.stop = Some(stop);
            out.lets_go = true;
            return;
        }
        self.stop(stop, observation);
    }

    /// Reconciles the pods that changed, reached a deadline or are in `responded`, and records the pods that the run
    /// excludes.
    fn see(&mut self, responded: BTreeSet<PodUid>, observation: &Observation<'_>, out: &mut Out) {
        let due = |(uid, pod): (&PodUid, &Pod)| {
            let is_due = pod.until.is_some_and(|until| until <= observation.steady);
            is_due.then(|| uid.clone())
        };
        let mut uids = match observation.changed.filter(|_| !self.pods.is_empty()) {
            None => self.run.intents.keys().chain(observation.pods.keys()).chain(self.pods.keys()).cloned().collect(),
            Some(changed) if self.sum.until.is_some_and(|until| until <= observation.steady) => {
                changed.iter().cloned().chain(self.pods.iter().filter_map(due)).collect()
            }
            Some(changed) => changed.clone(),
        };
        uids.extend(responded);
        self.look_at(uids, observation, out);
    }

    pub(super) fn look_at(&mut self, uids: BTreeSet<PodUid>, observation: &Observation<'_>, out: &mut Out) {
        if uids.is_empty() {
            return;
        }
        let reconciler = Scene {
            run: &self.run,
            workload: observation.workload,
            now: observation.steady,
            server_minor: self.server_minor,
        };
        let mut excluded =
            [(LeftAlone::Foreign, Vec::new()), (LeftAlone::Skipped, Vec::new()), (LeftAlone::Evicted, Vec::new())];
        for uid in uids {
            let view = observation.pods.get(&uid);
            let before = self.pods.get(&uid);
            let Some(pod) = look::look(reconciler, &uid, view, before) else {
                self.pods.remove(&uid);
                continue;
            };
            out.events.extend(self.told(&uid, &pod, before.and_then(Pod::shown).as_ref(), observation));
            match (&pod.stand, pod.fate) {
                (Stand::Foreign(_), Some(Fate::Foreign)) => {}
                (Stand::Foreign(_), _) => excluded[0].1.push(uid.clone()),
                (Stand::Misfit { leaves: true, .. }, _) => excluded[2].1.push(uid.clone()),
                (Stand::Misfit { .. }, _) => excluded[1].1.push(uid.clone()),
                _ => {}
            }
            self.pods.insert(uid, pod);
        }
        let mut again = BTreeSet::new();
        for (why, pods) in excluded.into_iter().filter(|(_, pods)| !pods.is_empty()) {
            again.extend(pods.iter().cloned());
            self.record(out, Entry::LeftAlone { why, pods }, observation.now);
        }
        self.sum = Sum::of(&self.pods, &self.run);
        self.look_at(again, observation, out);
    }

    fn send(&mut self, observation: &Observation<'_>, out: &mut Out) -> HeldBack {
        if !matches!(self.work, Work::On) {
            return HeldBack::default();
        }
        let now = observation.steady;
        let concurrency = self.pace.at_once(now, &mut out.limits);
        let sending = send::next(&self.run, &self.pods, &self.sum, concurrency, observation);
        if let Some(why) = &sending.held.for_good {
            let message = format!("a pod would restart, and {why}");
            self.stop(Stop::Refused { message }, observation);
        }
        for resize in &sending.resizes {
            let Some(pod) = self.pods.get_mut(&resize.uid) else { continue };
            let tries = if let Stand::Due { tries, .. } = pod.stand { tries } else { 0 };
            (pod.stand, pod.until) = (Stand::Sent { tries, turned: false }, None);
            pod.away |= resize.restarts;
            pod.began.get_or_insert(now);
        }
        // Record the restart counts again, so that restarts from before the resize are not attributed to it.
        let candidates = if self.sum.restarted > 0 { Some(&self.pods) } else { None };
        let restarted = candidates.into_iter().flatten();
        let restarted = restarted.filter(|(_, pod)| pod.seen.restarted && !matches!(pod.stand, Stand::Due { .. }));
        let restarted = restarted.map(|(uid, _)| uid.clone()).collect::<Vec<_>>();
        if let Stage::Stepping { step } = self.run.stage
            && !restarted.is_empty()
        {
            let (entry, _) = choose::taken(&self.run, step, self.sum.touched(), &restarted, observation.pods);
            self.record(out, entry, observation.now);
            for uid in &restarted {
                self.pods.entry(uid.clone()).and_modify(|pod| pod.seen.restarted = false);
            }
        }
        let to_evict = replace::next(&self.run, &self.pods, observation);
        for target in &to_evict {
            if let Some(pod) = self.pods.get_mut(&target.uid) {
                pod.asked = Some(now);
            }
        }
        if !sending.resizes.is_empty() || !to_evict.is_empty() {
            self.sum = Sum::of(&self.pods, &self.run);
        }
        out.resizes.extend(sending.resizes);
        out.evictions.extend(to_evict);
        sending.held
    }

    /// Records a requested stop once no request is in flight.
    fn stop_when_quiet(&mut self, observation: &Observation<'_>, out: &mut Out) {
        let Work::Stopping { why, since } = self.work.clone() else { return };
        let sending = self.pods.values().any(|pod| matches!(pod.stand, Stand::Sent { .. }));
        if self.delete_trial_on_stop(since, observation, out) && !sending {
            self.record(out, Entry::Stopped(why.clone()), observation.now);
            self.work = Work::Over(Conclusion::Stopped(why));
        }
    }
}

pub(super) fn warning(message: String) -> Event {
    Event::Notice { level: Level::Warning, message }
}
