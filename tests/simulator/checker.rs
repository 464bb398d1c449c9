//! Checks the invariants on every object change. It reads only stored objects, their field managers and the record,
//! never kapr's memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kapr::core::model::policy::OnDeferred;
use kapr::core::model::steps::Share;
use serde_json::Value;
use tokio::time::Instant;

use crate::invariants::{Invariant, Violation, contains};
use crate::persistence::Workload;
use crate::pod::{Pod, difference, is_preempted, parse_pod};
use crate::record::Run;
use crate::scenario::{Action, Scenario};
use crate::startup::{StartupState, is_trial_pod, memory_limit};

/// Prefix of the field managers of kapr processes.
pub const ACTOR_PREFIX: &str = "actor-";

/// kapr may still act on a state this old.
pub const OBSERVATION_LAG: Duration = Duration::from_secs(3);

/// Time for kapr to detect a preemption.
const DETECTION_TIME: Duration = Duration::from_secs(15);

pub struct Checker {
    pub scenario: Scenario,
    started: Instant,
    pub pods: BTreeMap<String, Pod>,
    pub run: Option<Run>,
    /// Keys of the record that have been processed.
    pub read: BTreeSet<String>,
    /// The operator that last advanced the record.
    pub last_writer: String,
    /// When each process first sent its pending record write.
    pub pending_writes: BTreeMap<String, Instant>,
    /// When the write that last advanced the record was first sent.
    pub last_decision: Instant,
    /// How many writes kapr has made.
    pub writes: usize,
    /// The value of `writes` at the first record entry of each kind.
    pub first_entries: BTreeMap<String, usize>,
    pub workload: Workload,
    pub startup: StartupState,
    /// The situations and outcomes that this scenario reached.
    pub coverage: BTreeSet<String>,
    pub desired: usize,
    /// Recent history of the number of eligible pods.
    eligible_history: VecDeque<(Instant, usize)>,
    /// Recent history of the disruptions that the PDB allows, not counting kapr's own.
    allowed_history: VecDeque<(Instant, i64)>,
    /// The PDB's status has `disruptionsAllowed: 0`. A change of the replica count alone does not update that status.
    pdb_allows_none: bool,
    evicted: BTreeSet<String>,
    /// Pods evicted by kapr that have no ready replacement yet.
    pub unreplaced: usize,
    /// An event since preflight may have filled a node.
    pub has_cluster_events: bool,
    /// A pod was OOM-killed at the new values.
    pub oom_killed_at_target: bool,
    /// When a resize preempted a pod of another workload.
    pub preempted_at: Option<Instant>,
    pub violations: Vec<Violation>,
    pub trace: Vec<(Duration, String)>,
}

impl Checker {
    pub fn new(scenario: &Scenario) -> Self {
        Self {
            scenario: scenario.clone(),
            started: Instant::now(),
            pods: BTreeMap::new(),
            run: None,
            read: BTreeSet::new(),
            last_writer: String::new(),
            pending_writes: BTreeMap::new(),
            last_decision: Instant::now(),
            writes: 0,
            first_entries: BTreeMap::new(),
            workload: Workload::new(),
            startup: StartupState::default(),
            coverage: BTreeSet::new(),
            desired: scenario.replicas,
            eligible_history: VecDeque::new(),
            allowed_history: VecDeque::new(),
            pdb_allows_none: false,
            evicted: BTreeSet::new(),
            unreplaced: 0,
            has_cluster_events: false,
            oom_killed_at_target: false,
            preempted_at: None,
            violations: Vec::new(),
            trace: Vec::new(),
        }
    }

    /// Ends the setup: clears the trace and starts its clock.
    pub fn start(&mut self) {
        (self.started, self.trace, self.violations) = (Instant::now(), Vec::new(), Vec::new());
        self.startup = StartupState::default();
    }

    pub fn log(&mut self, message: impl Into<String>) {
        self.trace.push((self.started.elapsed(), message.into()));
    }

    pub fn cover(&mut self, situation: impl Into<String>) {
        self.coverage.insert(situation.into());
    }

    /// Counts an ending for each feature that the run used.
    pub fn cover_ending(&mut self, ending: &str) {
        let Some(run) = &self.run else { return };
        let reached = |entry| self.first_entries.contains_key(entry);
        let features = [
            reached("adopting").then(|| format!("adopt {}", self.scenario.kind.name())),
            run.has_adopt_command.then(|| "adopt command".to_owned()),
            reached("persisting").then(|| format!("persist {:?}", self.scenario.policy.persist)),
            run.startup_mode
                .as_ref()
                .filter(|_| reached("trialPodRequested") || reached("replacing"))
                .map(|mode| format!("startup {mode}")),
        ];
        self.coverage.extend(features.into_iter().flatten().map(|feature| format!("{feature}: {ending}")));
    }

    /// Counts an event that hits an adoption or a startup check.
    pub fn cover_phase(&mut self, event: &str) {
        if self.workload.held_since.is_some() {
            self.cover(format!("{event} while the workload is held"));
        }
        if self.startup.trial_pod.is_some() {
            self.cover(format!("{event} while a trial pod exists"));
        }
        let is_replacing =
            self.run.as_ref().is_some_and(|run| !run.ended && run.startup_mode.as_deref() == Some("replace"));
        if is_replacing && self.first_entries.contains_key("replacing") {
            self.cover(format!("{event} during a replacement"));
        }
    }

    pub fn is_violated(&self, invariant: Invariant) -> bool {
        self.violations.iter().any(|violation| violation.invariant == invariant)
    }

    pub fn violate(&mut self, invariant: Invariant, message: impl Into<String>) {
        let message = message.into();
        self.log(format!("VIOLATED: {}: {message}", invariant.description()));
        self.violations.push(Violation { invariant, message });
    }

    /// The workload's live pods, sorted by name.
    pub fn owned(&self) -> Vec<(&String, &Pod)> {
        let mut owned = self.pods.iter().filter(|(_, pod)| pod.owned && pod.live).collect::<Vec<_>>();
        owned.sort_by(|a, b| a.1.name.cmp(&b.1.name));
        owned
    }

    pub fn on_change(&mut self, plural: &str, before: Option<&Value>, after: Option<&Value>) {
        match plural {
            "pods" if after.or(before).is_some_and(is_trial_pod) => self.on_trial_pod_change(before, after),
            "pods" => self.on_pod_change(before, after),
            "poddisruptionbudgets" => {
                self.pdb_allows_none = after.is_some_and(|pdb| pdb["status"]["disruptionsAllowed"] == 0);
            }
            "configmaps" => self.read_record(after),
            // kapr requested the eviction, whichever controller performs it.
            "evictionrequests" if before.is_none() => {
                let pod = after.and_then(|object| object["spec"]["target"]["pod"]["name"].as_str());
                if let Some(pod) = pod {
                    self.check_eviction(pod);
                    self.on_eviction(pod);
                }
            }
            "deployments" | "statefulsets" | "replicasets" | "daemonsets" => {
                let Some(workload) = after.filter(|object| object["metadata"]["name"] == "web") else { return };
                self.on_workload_change(before, workload);
                let replicas = workload["spec"]["replicas"].as_u64();
                self.desired = replicas.and_then(|n| usize::try_from(n).ok()).unwrap_or(self.desired);
                self.record_history();
            }
            _ => {}
        }
    }

    fn on_pod_change(&mut self, before: Option<&Value>, after: Option<&Value>) {
        let object = after.or(before).expect("a change has an object");
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let now = Instant::now();
        let seen = after.map(|object| parse_pod(object, self.pods.get(&uid), now));
        if self.pods.get(&uid).is_some_and(|known| known.owned && known.live)
            && seen.as_ref().is_none_or(|pod| !pod.live)
        {
            self.on_termination(&uid, is_preempted(object));
        }
        let Some(mut pod) = seen else {
            if let Some(pod) = self.pods.get_mut(&uid) {
                (pod.live, pod.ready, pod.changed) = (false, false, now);
            }
            self.record_history();
            return;
        };
        let known = self.pods.get(&uid).cloned();
        if known.is_none() && pod.owned {
            self.on_creation(&uid, &pod);
        }
        if is_preempted(object) && !before.is_some_and(is_preempted) {
            self.log(format!("{} is preempted by a resize", pod.name));
            // A run that changes no request cannot preempt, so another client's resize did.
            let can_preempt = |run: &Run| !run.rolls_back && !run.target["requests"].is_null();
            if !pod.owned && self.run.as_ref().is_some_and(can_preempt) {
                self.preempted_at.get_or_insert(now);
                // Preflight only covers the pods of the steps. It cannot foresee later events, or the substitutes for
                // skipped pods.
                let uses_substitutes = self.scenario.policy.on_deferred == OnDeferred::Skip;
                if !self.has_cluster_events && !uses_substitutes {
                    self.violate(Invariant::NoPreemption, format!("{} was preempted", pod.name));
                }
            }
        }
        if let Some(known) = known.filter(|known| known.spec != pod.spec) {
            let writer = object["metadata"]["managedFields"].as_array().and_then(|entries| entries.last());
            let writer = writer.and_then(|last| last["manager"].as_str()).unwrap_or_default().to_owned();
            pod.resized_by_kapr = writer.starts_with(ACTOR_PREFIX);
            self.log(format!("{writer}: {} {}", pod.name, difference(&known.spec, &pod.spec)));
            if pod.resized_by_kapr && pod.owned {
                self.on_resize(&uid, &known, &mut pod);
            } else {
                // Another client resized the pod, so its state can no longer be attributed to kapr alone.
                (pod.resized_externally, pod.restarting, pod.unavailable) = (Some(now), false, false);
            }
        }
        self.note_readiness(&uid, &mut pod);
        self.pods.insert(uid, pod);
        self.record_history();
        self.check_unavailable();
    }

    /// kapr changed the resources in a pod's spec.
    fn on_resize(&mut self, uid: &str, known: &Pod, pod: &mut Pod) {
        self.record_history();
        let Some(run) = self.run.clone() else {
            self.violate(Invariant::IntentRecorded, format!("{} was patched without a run", pod.name));
            return;
        };
        if !run.intents.contains(uid) {
            self.violate(Invariant::IntentRecorded, format!("{} was patched before the record listed it", pod.name));
        }
        if !run.before.contains_key(uid) {
            self.check_trial_comes_first(&pod.name);
        }
        // Restarting an unready pod costs no availability, even if its kubelet applies the patch only once it is ready.
        let was_patched_while_unready = known.resized_by_kapr && !known.restarting && self.restarts(known, known);
        if known.ready && self.restarts(known, pod) && !was_patched_while_unready {
            pod.restarting = true;
            self.check_pdb(uid, &pod.name, known.resize_pending);
        }
        let run = self.run.as_mut().expect("checked above");
        if !run.before.contains_key(uid) && known.resized_externally.is_some() {
            run.other_baselines.insert(uid.to_owned(), known.spec.clone());
        }
        if run.other_baselines.get(uid) == Some(&pod.spec) {
            run.before.insert(uid.to_owned(), pod.spec.clone());
        }
        let is_restored = run.before.get(uid).is_some_and(|before| *before == pod.spec);
        run.before.entry(uid.to_owned()).or_insert_with(|| known.effective());
        // Withdrawing a pending resize leaves the pod as it is.
        let is_withdrawn = known.resize_pending && pod.spec == known.status;
        if is_restored || is_withdrawn || !run.resized.insert(uid.to_owned()) {
            return;
        }
        self.check_share(uid, &pod.name);
    }

    /// Checks the step's share when a pod is resized for the first time.
    fn check_share(&mut self, uid: &str, name: &str) {
        if let Some(since) = self.preempted_at.filter(|at| at.elapsed() > DETECTION_TIME + self.scenario.blackout()) {
            let since = since.elapsed().as_secs();
            self.violate(Invariant::NoPreemption, format!("{name} is resized {since} s after a preemption"));
            return;
        }
        let run = self.run.as_ref().expect("checked above");
        let is_skipped = |uid: &String, pod: &Pod| run.before.get(uid).is_some_and(|before| *before == pod.spec);
        let live =
            |(other, pod): &(&String, &Pod)| run.resized.contains(*other) && (*other == uid || !is_skipped(other, pod));
        let resized = self.owned().into_iter().filter(live).count();
        let base = self.eligible_history.iter().map(|(_, base)| *base).max().unwrap_or(0);
        let share = run.steps.get(run.step).copied().unwrap_or(Share::Percent(100));
        let (allowed, step) = (share.of(base), run.step + 1);
        if resized > allowed {
            let message =
                format!("{name} makes {resized} resized pods, but step {step} ({share}) allows {allowed} of {base}");
            self.violate(Invariant::Share, message);
        }
    }

    /// Whether the resize restarts the container.
    fn restarts(&self, before: &Pod, after: &Pod) -> bool {
        ["cpu", "memory"].into_iter().any(|resource| {
            let of = |block: &Value| ["requests", "limits"].map(|section| block[section][resource].clone());
            of(&before.status) != of(&after.spec)
                && self.scenario.has(|action| matches!(action, Action::RestartOnResize(name) if *name == resource))
        })
    }

    fn note_readiness(&mut self, uid: &str, pod: &mut Pod) {
        let was_ready = self.pods.get(uid).is_some_and(|known| known.ready);
        if !pod.ready && pod.down && pod.restarting {
            pod.unavailable = true;
        }
        if pod.ready && (pod.unavailable || pod.spec == pod.status) {
            (pod.unavailable, pod.restarting) = (false, pod.restarting && pod.spec != pod.status);
        }
        if pod.ready && !was_ready && pod.owned && self.pods.contains_key(uid) {
            self.unreplaced = self.unreplaced.saturating_sub(1);
        }
        if !pod.live && self.evicted.remove(uid) && was_ready {
            self.unreplaced += 1;
        }
    }

    pub fn on_oom_kill(&mut self, name: &str) {
        self.log(format!("{name} is OOM-killed"));
        let target = self.run.as_ref().map(|run| &run.target);
        let has_values = |pod: &Pod| pod.resized_by_kapr || target.is_some_and(|target| contains(&pod.status, target));
        self.oom_killed_at_target |= self.pods.values().any(|pod| pod.live && pod.name == name && has_values(pod));
    }

    /// kapr requested the eviction of this pod.
    pub fn on_eviction(&mut self, name: &str) {
        let uid = self.pods.iter().find(|(_, pod)| pod.live && pod.name == name).map(|(uid, _)| uid.clone());
        self.log(format!("kapr evicts {name}"));
        self.evicted.extend(uid);
        // Its replacement may fill another node.
        self.has_cluster_events = true;
    }

    /// Whether the PDB currently allows no disruption.
    pub fn pdb_is_exhausted(&self) -> bool {
        let unavailable =
            i64::try_from(self.owned().iter().filter(|(_, pod)| pod.unavailable).count() + self.unreplaced)
                .unwrap_or(0);
        self.pdb_allows_none || self.allowed_history.back().is_some_and(|(_, allowed)| *allowed <= unavailable)
    }

    fn check_unavailable(&mut self) {
        let names = self.owned().into_iter().filter(|(_, pod)| pod.unavailable).map(|(_, pod)| pod.name.clone());
        let names = names.collect::<Vec<_>>();
        let unavailable = names.len() + self.unreplaced;
        // A rollback proceeds one pod at a time to free the capacity that replacements need.
        let rolls_back = self.run.as_ref().is_some_and(|run| run.rolls_back);
        let limit = self.scenario.policy.max_unavailable.max(if rolls_back { self.unreplaced + 1 } else { 0 });
        if unavailable > limit && !self.is_violated(Invariant::Unavailable) {
            let evicted = if self.unreplaced > 0 { format!(", {} evicted", self.unreplaced) } else { String::new() };
            let message = format!("restarting: [{}]{evicted}; --max-unavailable is {limit}", names.join(", "));
            self.violate(Invariant::Unavailable, message);
        }
    }

    /// Checks the PDB when a resize is about to restart a pod.
    fn check_pdb(&mut self, uid: &str, name: &str, was_pending: bool) {
        if self.scenario.budget().is_none() {
            return;
        }
        // Replacing one pending resize with another adds no restart to those that are already pending.
        let counts = |pod: &Pod| pod.unavailable || (pod.restarting && !(was_pending && pod.resize_pending));
        let others = self.owned().into_iter().filter(|(other, pod)| *other != uid && counts(pod));
        let others = others.map(|(_, pod)| pod.name.clone()).collect::<Vec<_>>();
        let allowed = self.allowed_history.iter().map(|(_, allowed)| *allowed).max().unwrap_or(0);
        if i64::try_from(others.len() + self.unreplaced).unwrap_or(0) >= allowed {
            let others = others.join(", ");
            self.violate(Invariant::Budget, format!("{name} restarts along with [{others}]; the PDB allows {allowed}"));
        }
    }

    fn record_history(&mut self) {
        let now = Instant::now();
        // A selected pod stays in the step if it becomes unready before its patch.
        let selected = |uid: &String| self.run.as_ref().is_some_and(|run| run.intents.contains(uid));
        let owned = self.owned();
        let raises_limit =
            |pod: &Pod| self.run.as_ref().is_some_and(|run| memory_limit(&run.target) > memory_limit(&pod.spec));
        let base = owned
            .iter()
            .filter(|(uid, pod)| pod.ready || selected(uid) || pod.was_oom_killed && raises_limit(pod))
            .count();
        let healthy = owned.iter().filter(|(_, pod)| pod.ready || pod.unavailable).count() + self.unreplaced;
        let healthy = i64::try_from(healthy).unwrap_or(0);
        let budget = self.scenario.budget().unwrap_or(0);
        let needed = i64::try_from(self.desired.saturating_sub(budget)).unwrap_or(0);
        self.eligible_history.push_back((now, base));
        self.allowed_history.push_back((now, healthy - needed));
        let keep = OBSERVATION_LAG + self.scenario.blackout();
        trim_history(&mut self.eligible_history, now, keep);
        trim_history(&mut self.allowed_history, now, keep);
    }
}

fn trim_history<T>(history: &mut VecDeque<(Instant, T)>, now: Instant, keep: Duration) {
    // Keeps the last value before the window, which was current when the window began.
    while history.len() > 1 && history[1].0 + keep < now {
        history.pop_front();
    }
}
