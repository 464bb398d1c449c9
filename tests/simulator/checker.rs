//! Checks the invariants on every object change. It reads only stored objects, their field managers, the record and
//! kapr's write requests, never kapr's memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kapr::core::model::recommendation::steps::Share;
use kapr::core::record::run::policy::OnDeferred;
use kapr::sandbox::{LoggedRequest, Phase};
use serde_json::Value;
use tokio::time::Instant;

use crate::environment::initial_resources;
use crate::invariants::{Invariant, Violation, contains};
use crate::persistence::Workload;
use crate::pod::{Pod, difference, is_preempted, parse_pod};
use crate::record::Run;
use crate::scenario::{Action, PodFault, Scenario};
use crate::startup::{StartupState, is_trial_pod, memory_limit};
use crate::world::process::ACTOR_PREFIX;

/// kapr may still act on a state this old.
pub const OBSERVATION_LAG: Duration = Duration::from_secs(3);

/// Time for kapr to detect a preemption.
const DETECTION_TIME: Duration = Duration::from_secs(15);

pub struct Checker {
    pub scenario: Scenario,
    started: Instant,
    /// Every pod so far except trial pods, by UID.
    pub pods: BTreeMap<String, Pod>,
    pub run: Option<Run>,
    /// Keys of the record that have been processed.
    pub processed_keys: BTreeSet<String>,
    /// The operator that last advanced the record.
    pub last_writer: String,
    /// When each process first sent its pending record write.
    pub pending_writes: BTreeMap<String, Instant>,
    /// When kapr made its last recorded decision, which is when it first sent that write.
    pub last_decision: Instant,
    /// How many writes kapr has made.
    pub writes: usize,
    /// The value of `writes` at the first record entry of each kind.
    pub first_entries: BTreeMap<String, usize>,
    pub workload: Workload,
    pub startup: StartupState,
    /// The situations and outcomes that this scenario reached.
    pub coverage: BTreeSet<String>,
    pub desired_replicas: usize,
    /// Recent history of the number of eligible pods.
    eligible_history: VecDeque<(Instant, usize)>,
    /// Recent history of the disruptions that the PDB allows, not counting kapr's own.
    allowed_history: VecDeque<(Instant, i64)>,
    /// The PDB's status has `disruptionsAllowed: 0`. A change of the replica count alone does not update that status.
    pdb_allows_none: bool,
    /// UIDs of the pods that kapr has evicted and that have not begun to terminate.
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
            processed_keys: BTreeSet::new(),
            last_writer: String::new(),
            pending_writes: BTreeMap::new(),
            last_decision: Instant::now(),
            writes: 0,
            first_entries: BTreeMap::new(),
            workload: Workload::new(),
            startup: StartupState::default(),
            coverage: BTreeSet::new(),
            desired_replicas: scenario.replicas,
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

    /// Adds the run's ending to the coverage, once for each feature that the run used.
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

    /// Adds the event to the coverage if it happens during an adoption or a startup check.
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

    /// Called before and after the API server handles a write request of kapr.
    pub fn on_write_request(&mut self, phase: Phase, request: &LoggedRequest) {
        if request.path.ends_with("/eviction") {
            let pod = request.path.rsplit('/').nth(1).unwrap_or_default();
            match phase {
                Phase::Before => self.check_eviction(pod),
                Phase::After(200..300) => self.on_eviction(pod),
                Phase::After(_) => {}
            }
        }
        if phase == Phase::Before && request.path.contains("/configmaps") {
            self.pending_writes.entry(request.user_agent.clone()).or_insert_with(Instant::now);
        }
        if phase != Phase::Before {
            self.writes += 1;
        }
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
                self.desired_replicas = replicas.and_then(|n| usize::try_from(n).ok()).unwrap_or(self.desired_replicas);
                self.record_history();
            }
            _ => {}
        }
    }

    fn on_pod_change(&mut self, before: Option<&Value>, after: Option<&Value>) {
        let object = after.or(before).expect("a change has an object");
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let now = Instant::now();
        let current = after.map(|object| parse_pod(object, self.pods.get(&uid), now));
        let was_owned_and_live = self.pods.get(&uid).is_some_and(|previous| previous.owned && previous.live);
        if was_owned_and_live && current.as_ref().is_none_or(|pod| !pod.live) {
            self.on_termination(&uid, is_preempted(object));
        }
        let Some(mut pod) = current else {
            if let Some(pod) = self.pods.get_mut(&uid) {
                (pod.live, pod.ready, pod.changed_at) = (false, false, now);
            }
            self.record_history();
            return;
        };
        let previous = self.pods.get(&uid).cloned();
        if previous.is_none() && pod.owned {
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
        if let Some(previous) = previous.filter(|previous| previous.spec != pod.spec) {
            let writer = object["metadata"]["managedFields"].as_array().and_then(|entries| entries.last());
            let writer = writer.and_then(|last| last["manager"].as_str()).unwrap_or_default().to_owned();
            pod.resized_by_kapr = writer.starts_with(ACTOR_PREFIX);
            self.log(format!("{writer}: {} {}", pod.name, difference(&previous.spec, &pod.spec)));
            if pod.resized_by_kapr && pod.owned {
                self.on_resize(&uid, &previous, &mut pod);
            } else {
                // Another client resized the pod, so its state can no longer be attributed to kapr alone.
                (pod.resized_externally, pod.restarting, pod.unavailable) = (Some(now), false, false);
                if let Some(run) = self.run.as_mut().filter(|run| run.baselines.get(&uid) == Some(&previous.spec)) {
                    run.resized_from_baseline.insert(uid.clone());
                }
            }
        }
        self.note_readiness(&uid, &mut pod);
        self.pods.insert(uid, pod);
        self.record_history();
        self.check_unavailable();
    }

    /// kapr changed the resources in a pod's spec.
    fn on_resize(&mut self, uid: &str, previous: &Pod, pod: &mut Pod) {
        self.record_history();
        let Some(run) = self.run.clone() else {
            self.violate(Invariant::IntentRecorded, format!("{} was patched without a run", pod.name));
            return;
        };
        if !run.selected.contains(uid) {
            self.violate(Invariant::IntentRecorded, format!("{} was patched before the record listed it", pod.name));
        }
        if !run.baselines.contains_key(uid) {
            self.check_trial_comes_first(&pod.name);
        }
        if !run.rolls_back {
            self.check_usage_fits(previous, pod);
        }
        // Restarting an unready pod costs no availability, even if its kubelet applies the patch only once it is ready.
        let was_patched_while_unready =
            previous.resized_by_kapr && !previous.restarting && self.needs_restart(&previous.status, &previous.spec);
        if previous.ready && self.needs_restart(&previous.status, &pod.spec) && !was_patched_while_unready {
            pod.restarting = true;
            self.check_pdb(uid, &pod.name, previous.resize_pending);
        }
        let run = self.run.as_mut().expect("checked above");
        run.resized_from_baseline.remove(uid);
        if !run.baselines.contains_key(uid) && previous.resized_externally.is_some() {
            run.other_baselines.insert(uid.to_owned(), previous.spec.clone());
        }
        // A pod that was created with the run's values is rolled back to the old values of the others.
        let has_old_values = pod.spec == initial_resources() || run.baselines.values().any(|old| *old == pod.spec);
        if run.rolls_back && contains(&previous.spec, &run.target) && has_old_values {
            run.baselines.entry(uid.to_owned()).or_insert_with(|| pod.spec.clone());
        }
        // kapr has restored an alternative baseline, which becomes the pod's baseline.
        if run.other_baselines.get(uid) == Some(&pod.spec) {
            run.baselines.insert(uid.to_owned(), pod.spec.clone());
        }
        let is_restored = run.baselines.get(uid) == Some(&pod.spec);
        run.baselines.entry(uid.to_owned()).or_insert_with(|| previous.effective());
        // Withdrawing a pending resize leaves the pod as it is.
        let is_withdrawn = previous.resize_pending && pod.spec == previous.status;
        if is_restored || is_withdrawn || !run.resized.insert(uid.to_owned()) {
            return;
        }
        if !previous.ready {
            run.resized_unready.insert(uid.to_owned());
        }
        self.check_first_resize(uid, &pod.name);
    }

    fn check_usage_fits(&mut self, previous: &Pod, pod: &Pod) {
        let limit = memory_limit(&pod.spec);
        let exceeds = |action: &Action| matches!(action, Action::MemoryUsage(usage) if Some(*usage) > limit);
        if limit >= memory_limit(&previous.spec) || !self.scenario.has(exceeds) {
            return;
        }

        if self.scenario.has_safe_defaults {
            self.violate(Invariant::KnownHarm, format!("{} gets {}", pod.name, pod.spec));
        } else {
            self.cover("--force: a limit below the usage");
        }
    }

    /// The first resize of a pod must not follow a detectable preemption, or exceed the step's share.
    fn check_first_resize(&mut self, uid: &str, name: &str) {
        if let Some(since) = self.preempted_at.filter(|at| at.elapsed() > DETECTION_TIME + self.scenario.blackout()) {
            let since = since.elapsed().as_secs();
            self.violate(Invariant::NoPreemption, format!("{name} is resized {since} s after a preemption"));
            return;
        }
        let run = self.run.as_ref().expect("checked above");
        let is_undone = |uid: &String, pod: &Pod| {
            run.baselines.get(uid) == Some(&pod.spec) || run.resized_from_baseline.contains(uid)
        };
        let counts_as_resized =
            |(other, pod): &(&String, &Pod)| run.resized.contains(*other) && (*other == uid || !is_undone(other, pod));
        let resized = self.owned().into_iter().filter(counts_as_resized);
        // A pod that keeps crashing is ready between its exits.
        let crashes = self.scenario.has(|action| *action == Action::PodBehavior(PodFault::CrashesAfterResize));
        let resized = resized.filter(|(other, pod)| (pod.ready && !crashes) || !run.resized_unready.contains(*other));
        let resized = resized.count();
        let eligible = self.eligible_history.iter().map(|(_, eligible)| *eligible).max().unwrap_or(0);
        let share = run.steps.get(run.step).copied().unwrap_or(Share::Percent(100));
        let (allowed, step) = (share.of(eligible), run.step + 1);
        if resized > allowed {
            let message =
                format!("{name} makes {resized} resized pods; step {step} ({share}) allows {allowed} of {eligible}");
            self.violate(Invariant::Share, message);
        }
    }

    /// Whether changing the resources from `status` to `spec` restarts the container.
    fn needs_restart(&self, status: &Value, spec: &Value) -> bool {
        ["cpu", "memory"].into_iter().any(|resource| {
            let values = |block: &Value| ["requests", "limits"].map(|section| block[section][resource].clone());
            values(status) != values(spec)
                && self.scenario.has(|action| matches!(action, Action::RestartOnResize(name) if *name == resource))
        })
    }

    /// Tracks the pods that are unavailable because kapr restarted or evicted them.
    fn note_readiness(&mut self, uid: &str, pod: &mut Pod) {
        let was_ready = self.pods.get(uid).is_some_and(|previous| previous.ready);
        if !pod.ready && pod.container_unready && pod.restarting {
            pod.unavailable = true;
        }
        // The restart is over, but another follows if the spec has not been applied yet.
        if pod.ready && (pod.unavailable || pod.spec == pod.status) {
            (pod.unavailable, pod.restarting) = (false, pod.restarting && pod.spec != pod.status);
        }
        // Any pod of the workload that becomes ready counts as the replacement of an evicted one.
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
        // A rollback may restart one pod beyond the evicted ones, to free the capacity that their replacements need.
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
        if self.scenario.pdb_max_unavailable().is_none() {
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
        let selected = |uid: &String| self.run.as_ref().is_some_and(|run| run.selected.contains(uid));
        let owned = self.owned();
        let raises_limit =
            |pod: &Pod| self.run.as_ref().is_some_and(|run| memory_limit(&run.target) > memory_limit(&pod.spec));
        let eligible = owned
            .iter()
            .filter(|(uid, pod)| pod.ready || selected(uid) || pod.was_oom_killed && raises_limit(pod))
            .count();
        let healthy = owned.iter().filter(|(_, pod)| pod.ready || pod.unavailable).count() + self.unreplaced;
        let healthy = i64::try_from(healthy).unwrap_or(0);
        let max_unavailable = self.scenario.pdb_max_unavailable().unwrap_or(0);
        let desired_healthy = i64::try_from(self.desired_replicas.saturating_sub(max_unavailable)).unwrap_or(0);
        self.eligible_history.push_back((now, eligible));
        self.allowed_history.push_back((now, healthy - desired_healthy));
        let window = OBSERVATION_LAG + self.scenario.blackout();
        trim_history(&mut self.eligible_history, now, window);
        trim_history(&mut self.allowed_history, now, window);
    }
}

fn trim_history<T>(history: &mut VecDeque<(Instant, T)>, now: Instant, window: Duration) {
    // Keeps the last value before the window, which was current when the window began.
    while history.len() > 1 && history[1].0 + window < now {
        history.pop_front();
    }
}
