//! Test harness: one pod evicted in drive mode, with synchronous writes and a manual clock.

use std::time::Duration;

use jiff::Timestamp;

use super::validation;
use crate::core::base::time::after;
use crate::core::eviction::cache::EvictionCache;
use crate::core::eviction::controller::relevant_eviction;
use crate::core::eviction::evictor::EvictResponse;
use crate::core::eviction::in_memory;
use crate::core::eviction::objects::{EvictionView, PodTermination, ResponderState, TargetPod};
use crate::core::eviction::order::Responder;
use crate::core::eviction::requester::{DesiredEviction, PodEviction};
use crate::core::eviction::write::{ResponderReport, Write};
use crate::core::model::pod::{PodUid, Target};

// Responder names.
pub(super) const A: &str = "a.example.com/x";
pub(super) const B: &str = "b.example.com/x";

pub(in crate::core::eviction) struct EvictionHarness {
    pub cache: EvictionCache,
    pub pod_eviction: PodEviction,
    /// Another operator driving the same pod's eviction.
    pub other_driver: Option<PodEviction>,
    pub now: Timestamp,
    /// Whether the eviction subresource rejects requests.
    pub blocked: bool,
    /// When the eviction subresource was called.
    pub attempt_times: Vec<Timestamp>,
    pod_resource_version: u64,
}

pub(in crate::core::eviction) fn target() -> Target {
    Target { name: "web".into(), uid: PodUid::new("a13f2e6c") }
}

pub(in crate::core::eviction) fn pod(responders: &[(&str, i32)]) -> TargetPod {
    TargetPod {
        target: target(),
        version: "1".into(),
        node: Some("node-1".into()),
        direct_controller_uid: None,
        direct_controller: None,
        controller: None,
        job: None,
        index_failures: 0,
        empty_dirs: Vec::new(),
        unschedulable: None,
        labels: [("app".to_owned(), "web".to_owned())].into(),
        ready: true,
        ready_since: None,
        is_mirror: false,
        is_pending: false,
        terminated: None,
        deleting_at: None,
        has_finalizers: false,
        responders: responders
            .iter()
            .map(|(name, priority)| Responder { name: (*name).into(), priority: *priority })
            .collect(),
        has_scheduling_group: false,
        resources: [].into(),
        boosted: Vec::new(),
        protections: Vec::new(),
        created_at: None,
        owners: Vec::new(),
        claims: Vec::new(),
        constraints: Box::default(),
        detachment: None,
    }
}

impl EvictionHarness {
    /// Starts evicting a pod with these responders (name and priority), and settles.
    pub(in crate::core::eviction) fn begin(responders: &[(&str, i32)]) -> Self {
        let now = "2026-12-01T10:00:00Z".parse().unwrap();
        let mut cache = EvictionCache::default();
        cache.update_pod(pod(responders), now);
        let mut harness = Self {
            cache,
            pod_eviction: PodEviction::new(target(), "me@here"),
            other_driver: None,
            now,
            blocked: false,
            attempt_times: Vec::new(),
            pod_resource_version: 1,
        };
        harness.restart();
        harness.settle();
        harness
    }

    /// Starts again with only `pod` in the cluster, and settles.
    pub(super) fn start_over_with(&mut self, pod: TargetPod) {
        self.cache = EvictionCache::default();
        self.cache.update_pod(pod, self.now);
        self.attempt_times.clear();
        self.restart();
        self.settle();
    }

    /// Simulates a crash and restart.
    pub(super) fn restart(&mut self) {
        self.pod_eviction = self.new_driver("me@here");
    }

    /// Adds a second requester that also drives.
    pub(super) fn add_other_driver(&mut self) {
        self.other_driver = Some(self.new_driver("you@there"));
    }

    fn new_driver(&self, operator: &str) -> PodEviction {
        let mut eviction = PodEviction::new(target(), operator);
        eviction.desired = DesiredEviction::Evict;
        eviction.drive(&self.cache.observe(&target(), self.now));
        eviction
    }

    /// Reconciles each driver once. Returns `false` if nothing was written.
    pub(super) fn step(&mut self) -> bool {
        let Some(other) = self.other_driver.take() else { return self.step_one() };
        let has_written = self.step_one();
        let own = std::mem::replace(&mut self.pod_eviction, other);
        let has_other_written = self.step_one();
        self.other_driver = Some(std::mem::replace(&mut self.pod_eviction, own));
        has_written || has_other_written
    }

    /// Reconciles `pod_eviction` once, and validates and applies its write. Asserts that it does not yield.
    fn step_one(&mut self) -> bool {
        let step = self.pod_eviction.reconcile(&self.cache.observe(&target(), self.now));
        assert_eq!(step.yielded_to, None);
        let Some(write) = step.next.write else { return false };
        validation::check(&self.cache, &write, self.now);
        if !in_memory::apply(&mut self.cache, &write, self.now) {
            self.try_to_evict();
        }
        true
    }

    fn try_to_evict(&mut self) {
        self.attempt_times.push(self.now);
        let response = if self.blocked {
            let message = "Cannot evict pod as it would violate the pod's disruption budget.".to_owned();
            EvictResponse::Retryable { message, retry_after: None }
        } else if self.cache.observe(&self.pod_eviction.target, self.now).pod.is_none() {
            EvictResponse::Gone
        } else {
            let now = self.now;
            self.change_pod(|pod| pod.deleting_at = Some(after(now, Duration::from_secs(1))));
            EvictResponse::Accepted
        };
        self.pod_eviction.on_evict_response(&response, &self.cache.observe(&target(), self.now));
    }

    /// Steps until there are no more writes.
    pub(super) fn settle(&mut self) {
        for _ in 0..50 {
            if !self.step() {
                return;
            }
        }
        panic!("writes did not settle: {:?}", self.eviction());
    }

    /// Advances the clock one second at a time.
    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = after(self.now, Duration::from_secs(1));
            self.settle();
        }
    }

    /// Advances the clock in one jump.
    pub(super) fn jump(&mut self, seconds: u64) {
        self.now = after(self.now, Duration::from_secs(seconds));
        self.settle();
    }

    pub(super) fn change_pod(&mut self, change: impl FnOnce(&mut TargetPod)) {
        let Some(mut pod) = self.cache.observe(&target(), self.now).pod.cloned() else { return };
        self.pod_resource_version += 1;
        pod.version = self.pod_resource_version.to_string().into();
        change(&mut pod);
        self.cache.update_pod(pod, self.now);
    }

    /// Terminates all containers. The pod object stays.
    pub(super) fn terminate_pod(&mut self) {
        let at = Some(self.now);
        self.change_pod(|pod| pod.terminated = Some(PodTermination { phase: "Failed", at }));
    }

    pub(super) fn remove_pod(&mut self) {
        self.cache.remove_pod(&target().uid, self.now);
    }

    /// The `Eviction` that represents the pod.
    pub(super) fn eviction(&self) -> Option<&EvictionView> {
        relevant_eviction(self.cache.observe(&self.pod_eviction.target, self.now).evictions)
    }

    pub(super) fn report_heartbeat(&mut self, name: &str) {
        self.report(name, None);
    }

    pub(super) fn report_completion(&mut self, name: &str) {
        self.report(name, Some(self.now));
    }

    /// Reports as `name` if it is active; the API server rejects reports from other responders.
    fn report(&mut self, name: &str, completed_at: Option<Timestamp>) {
        let Some(eviction) = self.eviction().filter(|eviction| !eviction.is_final()) else { return };
        let Some(entry) = eviction.responder(name).filter(|entry| entry.state == ResponderState::Active) else {
            return;
        };
        if entry.completed_at.is_some() {
            return;
        }
        let report = ResponderReport {
            name: name.into(),
            started_at: None,
            heartbeat_at: Some(self.now),
            expected_at: None,
            completed_at,
            message: "at work".to_owned(),
        };
        let write = Write::Report { eviction: eviction.into(), report };
        in_memory::apply(&mut self.cache, &write, self.now);
    }

    /// One letter per responder state, then the reason of `conditions.failed` if the eviction has failed, or else of
    /// `conditions.evicted`: `DAI AwaitingEviction`.
    pub(super) fn summary(&self) -> String {
        let Some(eviction) = self.eviction() else { return "none".to_owned() };
        let letter = |state: ResponderState| match state {
            ResponderState::Inactive => 'I',
            ResponderState::Active => 'A',
            ResponderState::Interrupted => 'X',
            ResponderState::Canceled => 'C',
            ResponderState::Completed => 'D',
        };
        let states = eviction.responders.iter().map(|responder| letter(responder.state)).collect::<String>();
        let conditions = &eviction.conditions;
        let deciding = if conditions.has_failed() { &conditions.failed } else { &conditions.evicted };
        format!("{states} {}", deciding.as_ref().map_or("", |condition| &*condition.reason))
    }
}
