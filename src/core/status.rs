//! The read-only status of a workload: its lease holder, its run, and each pod's template, spec, allocated and actual
//! resources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use super::adopt::{Progress, fit};
use super::canary;
use super::evidence::Checks;
use super::evidence::recheck::{self, UnhealthyPod};
use super::journal::{Record, Run, Stage};
use super::lock::LeaseView;
use super::persist::Delivery;
use super::pod::{ContainerView, PodUid, PodView};
use super::resources::{self, ContainerResources, Key, Resources};
use super::rollout::event::{PodEvent, PodState};
use super::rollout::observation::{Observation, WorkloadSighting};
use super::rollout::outcome::{Ending, Stop};
use super::rollout::survey::{Survey, survey};
use super::workload::{WorkloadKind, WorkloadRef};

/// A snapshot of a workload.
#[derive(Clone, PartialEq, Debug)]
pub struct Status {
    pub workload: WorkloadRef,
    /// Why the workload is gone, if it is.
    pub gone: Option<String>,
    /// The owner of a ReplicaSet.
    pub parent: Option<WorkloadRef>,
    /// The tool that manages its manifest.
    pub delivery: Option<Delivery>,
    /// The workload is known not to be paused, even if a run paused it earlier.
    pub is_free: bool,
    pub operator: Operator,
    /// The stored record belongs to a deleted workload of the same name, and is ignored.
    pub foreign_record: bool,
    /// Shared, because a watch builds several snapshots per second from one record.
    pub record: Arc<Record>,
    pub survey: Option<Survey>,
    /// The values shown for each pod, in order: those in the recommendation, and any that have drifted.
    pub values: Vec<(String, Key)>,
    /// The run's pods in step order, then the others. Ties are sorted by name.
    pub pods: Vec<PodStatus>,
    /// The template values that differ from the recommendation.
    pub born_with: ContainerResources,
    /// Pods that have crashed at the last validated values, replacements included. Sorted by name.
    pub unhealthy: Vec<UnhealthyPod>,
    /// See [`WorkloadView::stale_hash`](super::workload::WorkloadView::stale_hash).
    pub stale_hash: Option<i64>,
}

/// The holder of a workload's lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operator {
    Nobody,
    /// `silent` is set if the last renewal is older than the lease duration by the local clock. The holder may have
    /// died.
    Held {
        identity: String,
        since: Option<Timestamp>,
        renewed: Option<Timestamp>,
        silent: Option<Duration>,
    },
    /// The lease could not be read.
    Unknown(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodStatus {
    pub name: Box<str>,
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    pub created_at: Option<Timestamp>,
    /// The pod's state in the run; `None` if the run did not select it.
    pub in_run: Option<PodEvent>,
    /// In the order of `Status::values`.
    pub drift: Vec<Drift>,
    /// Pod-level resources (`spec.resources`).
    pub own: Resources,
}

/// One resource value of a pod from each source, in millicores or bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Drift {
    pub template: Option<u64>,
    /// The value that an admission policy sets on new pods instead.
    pub policy: Option<u64>,
    pub spec: Option<u64>,
    pub allocated: Option<u64>,
    pub actual: Option<u64>,
}

impl Drift {
    /// Whether a replacement pod would get a different value.
    pub fn is_lost_when_replaced(&self) -> bool {
        self.spec != self.policy.or(self.template)
    }
}

impl PodStatus {
    pub fn is_lost_when_replaced(&self) -> bool {
        self.drift.iter().any(Drift::is_lost_when_replaced)
    }

    pub fn state(&self) -> Option<PodState> {
        self.in_run.as_ref().map(|pod| pod.state)
    }
}

impl Operator {
    pub fn of(lease: Option<LeaseView>, now: Timestamp) -> Self {
        let silent = lease.as_ref().and_then(|lease| lease.silent(now));
        let Some(LeaseView { holder: Some(identity), acquired_at, renewed_at, .. }) = lease else {
            return Self::Nobody;
        };
        Self::Held { identity, since: acquired_at, renewed: renewed_at, silent }
    }

    /// Whether the holder appears to be alive.
    pub const fn is_at_work(&self) -> bool {
        matches!(self, Self::Held { silent: None, .. })
    }

    /// The same, but also true if the lease is unreadable.
    pub const fn may_be_at_work(&self) -> bool {
        matches!(self, Self::Held { silent: None, .. } | Self::Unknown(_))
    }
}

impl Status {
    pub fn checks(&self, run: &Run) -> Checks {
        Checks::of(&run.summary(run.started.run, run.last_entry_at)).rechecked(&self.unhealthy)
    }

    /// `OOMKilled` or `CrashLoopBackOff`.
    pub fn crash_reason(&self, pod: &PodStatus) -> Option<&'static str> {
        self.unhealthy.binary_search_by(|one| one.pod.cmp(&pod.name)).ok().map(|at| self.unhealthy[at].reason)
    }

    /// Whether the last run was persisted, and a later manifest overwrote its values.
    pub fn is_overwritten(&self) -> bool {
        let persisted = |run: &Run| matches!(&run.stage, Stage::Ended { ending: Ending::Persisted, .. });
        !self.born_with.is_empty() && self.record.run.as_ref().is_some_and(persisted)
    }

    /// Argo CD, Flux or Helm has deployed the validated values, so there is nothing left to commit.
    pub fn is_delivered(&self) -> bool {
        let validated =
            |run: &Run| matches!(&run.stage, Stage::Ended { ending: Ending::ValidatedWithoutPersistence, .. });
        self.delivery.is_some()
            && self.born_with.is_empty()
            && self.record.given_to_new_pods().is_none()
            && self.record.run.as_ref().is_some_and(validated)
    }

    /// Whether the last run was rolled back to an earlier run's values, which the template lacks.
    pub fn has_earlier_values(&self) -> bool {
        let rolled_back = |run: &Run| matches!(&run.stage, Stage::Ended { ending: Ending::RolledBack { .. }, .. });
        self.record.run.as_ref().is_some_and(rolled_back)
            && !self.record.left_on_pods().is_empty()
            && fit::proven(&self.record, &self.workload).is_ok()
            && self.pods.iter().any(PodStatus::is_lost_when_replaced)
    }
}

/// Builds the snapshot. `ready_since` comes from the previous snapshot.
pub fn status(
    workload: WorkloadRef,
    record: Arc<Record>,
    operator: Operator,
    server_minor: u32,
    observation: &Observation<'_>,
    ready_since: &BTreeMap<PodUid, Timestamp>,
) -> Status {
    let run = record.run.as_ref();
    let seen = run.map(|run| survey(workload.clone(), run, &record, server_minor, observation, ready_since));
    let (template, gone) = match observation.workload {
        WorkloadSighting::Present(view) => (view.template.clone(), None),
        WorkloadSighting::Gone(message) => (ContainerResources::new(), Some(message.clone())),
    };
    let target = run.map(|run| run.started.target.clone()).unwrap_or_default();
    let overrides = record.given_to_new_pods().cloned().unwrap_or_default();
    let values = values(&target, &template, observation.pods);
    let in_run = |uid: &PodUid| seen.as_ref().and_then(|seen| seen.pods.get(uid).cloned());
    let mut pods =
        observation.pods.values().map(|pod| pod_status(pod, in_run(&pod.uid), &values, [&template, &overrides]));
    let mut pods = pods.by_ref().collect::<Vec<_>>();
    // Deleted pods are listed only while their run is unfinished.
    if let Some(seen) = seen.as_ref().filter(|seen| seen.result.is_none()) {
        let gone = seen.pods.iter().filter(|(uid, _)| !observation.pods.contains_key(*uid));
        pods.extend(gone.map(|(uid, event)| gone_pod(uid, event, values.len())));
    }
    pods.sort_by(|a, b| rank(a).cmp(&rank(b)));
    let wanted = overrides.is_empty() && run.is_some_and(|run| keeps_values(&run.stage));
    let born_with = if wanted { resources::born_with(&target, &template) } else { ContainerResources::new() };
    let (delivery, is_free, parent) = match observation.workload {
        WorkloadSighting::Present(view) => {
            let parent = view.relatives.first().filter(|_| workload.kind == WorkloadKind::ReplicaSet);
            let is_free = workload.kind.has_replica_sets() && !view.is_paused;
            (view.delivery, is_free, parent.map(|parent| parent.reference.clone()))
        }
        WorkloadSighting::Gone(_) => (None, true, None),
    };
    Status {
        stale_hash: canary::stale_hash(observation, &record),
        unhealthy: recheck::since_validation(&record, observation.pods.values(), observation.now),
        workload,
        gone,
        parent,
        delivery,
        is_free,
        operator,
        foreign_record: false,
        record,
        survey: seen,
        values,
        pods,
        born_with,
    }
}

/// Whether pods should have the run's values, which is not the case after a rollback.
const fn keeps_values(stage: &Stage) -> bool {
    match stage {
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => true,
        Stage::RollingBack { .. } => false,
        Stage::Ended { ending, .. } => match ending {
            Ending::ValidatedWithoutPersistence
            | Ending::ValidatedAwaitingPersistence
            | Ending::Persisted
            | Ending::Aborted { .. } => true,
            Ending::RolledBack { .. } | Ending::RollbackIncomplete { .. } | Ending::Superseded { .. } => false,
        },
    }
}

fn rank(pod: &PodStatus) -> (usize, &str) {
    (pod.in_run.as_ref().map_or(usize::MAX, |event| event.step), &pod.name)
}

/// The recommendation's keys, plus any whose spec differs from the template or from the status.
fn values(
    target: &ContainerResources,
    template: &ContainerResources,
    pods: &BTreeMap<PodUid, PodView>,
) -> Vec<(String, Key)> {
    let wanted = target.iter().flat_map(|(name, block)| block.present().map(|(key, _)| (name.clone(), key)));
    let mut found = wanted.collect::<BTreeSet<_>>();
    for pod in pods.values() {
        for (name, container) in &pod.containers {
            let differs = Key::ALL
                .into_iter()
                .filter(|key| drift(name, *key, container, [template, &ContainerResources::new()]).differs());
            found.extend(differs.map(|key| (name.to_string(), key)));
        }
    }
    found.into_iter().collect()
}

impl Drift {
    fn differs(&self) -> bool {
        self.is_lost_when_replaced()
            || self.allocated.is_some_and(|value| self.spec.is_some_and(|spec| spec != value))
            || self.actual.is_some_and(|value| self.spec.is_some_and(|spec| spec != value))
    }
}

/// `new_pod_sources` holds the template's values and the admission policy's overrides.
fn drift(name: &str, key: Key, container: &ContainerView, new_pod_sources: [&ContainerResources; 2]) -> Drift {
    let [template, policy] = new_pod_sources;
    let allocated = container.allocated.and_then(|amounts| match key {
        Key::RequestsCpu => amounts.cpu.map(super::quantity::Millicores::get),
        Key::RequestsMemory => amounts.memory.map(super::quantity::Bytes::get),
        // The kubelet reports allocations only for requests.
        Key::LimitsCpu | Key::LimitsMemory => None,
    });
    Drift {
        template: template.get(name).and_then(|block| block.with_implied_requests().get(key)),
        policy: policy.get(name).and_then(|block| block.get(key)),
        spec: container.desired.get(key),
        allocated,
        actual: container.actual.and_then(|block| block.get(key)),
    }
}

fn pod_status(
    pod: &PodView,
    in_run: Option<PodEvent>,
    values: &[(String, Key)],
    new_pod_sources: [&ContainerResources; 2],
) -> PodStatus {
    let one = |(name, key): &(String, Key)| {
        pod.containers.get(name.as_str()).map_or_else(Drift::default, |c| drift(name, *key, c, new_pod_sources))
    };
    PodStatus {
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        node: pod.node.clone(),
        created_at: pod.created_at,
        in_run,
        drift: values.iter().map(one).collect(),
        own: pod.own,
    }
}

fn gone_pod(uid: &PodUid, event: &PodEvent, values: usize) -> PodStatus {
    PodStatus {
        name: event.name.clone(),
        uid: uid.clone(),
        node: None,
        created_at: None,
        in_run: Some(event.clone()),
        drift: vec![Drift::default(); values],
        own: Resources::default(),
    }
}

/// The run's state as one word: its stage, stop reason or outcome.
pub fn state_word(run: &Run, operator: &Operator) -> &'static str {
    match &run.stage {
        Stage::Ended { ending, .. } => ending_word(ending),
        Stage::RollingBack { .. } => "RollingBack",
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. }
            if !operator.is_at_work() && run.stopped.is_some() =>
        {
            run.stopped.as_ref().map_or("Stopped", stop_word)
        }
        Stage::Pausing { .. } => "Pausing",
        Stage::Analyzing { .. } => "Analyzing",
        Stage::Persisting { .. } => "Persisting",
        Stage::Stepping { .. } => "Stepping",
    }
}

pub const fn ending_word(ending: &Ending) -> &'static str {
    match ending {
        Ending::ValidatedWithoutPersistence => "ValidatedWithoutPersistence",
        Ending::ValidatedAwaitingPersistence => "ValidatedAwaitingPersistence",
        Ending::Persisted => "Persisted",
        Ending::RolledBack { .. } => "RolledBack",
        Ending::RollbackIncomplete { .. } => "RollbackIncomplete",
        Ending::Aborted { .. } => "Aborted",
        Ending::Superseded { .. } => "Superseded",
    }
}

const fn stop_word(stop: &Stop) -> &'static str {
    match stop {
        Stop::Interrupted { .. } => "Interrupted",
        Stop::TimedOut => "TimedOut",
        Stop::Inconclusive { .. } => "Inconclusive",
        Stop::SupersedeWished { .. } => "SupersedeWished",
        Stop::LostLock { .. } => "LostLock",
        Stop::Refused { .. } => "Refused",
    }
}

/// The run's current or last step, zero-based.
pub fn step_of(run: &Run) -> Option<usize> {
    match run.stage {
        Stage::Stepping { step } | Stage::Pausing { step, .. } | Stage::Analyzing { step, .. } => Some(step),
        Stage::Persisting { .. } | Stage::RollingBack { .. } | Stage::Ended { .. } => {
            run.steps.last().map(|record| record.step)
        }
    }
}

/// When the run entered the state that `state_word` reports.
pub fn state_since(run: &Run, operator: &Operator) -> Timestamp {
    match &run.stage {
        // The stop is the process's last entry.
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. }
            if !operator.is_at_work() && run.stopped.is_some() =>
        {
            run.last_entry_at
        }
        Stage::Pausing { since, .. }
        | Stage::Analyzing { since, .. }
        | Stage::Persisting { since }
        | Stage::RollingBack { since, .. } => *since,
        Stage::Ended { at, .. } => *at,
        Stage::Stepping { step } => {
            let of = |step: usize| run.steps.iter().find(|record| record.step == step);
            let passed = step.checked_sub(1).and_then(of).and_then(|record| record.passed);
            of(*step).map(|record| record.started).or(passed).unwrap_or(run.at)
        }
    }
}

/// The full command line for a verb, with its flags, on a workload.
pub fn command(verb: &str, workload: &WorkloadRef) -> String {
    // A merge patch would replace the whole container list.
    let verb = if verb == "export" && !workload.kind.merges_containers() { "export --format json6902" } else { verb };
    let (verb, flags) = verb.split_once(" -").map_or((verb, String::new()), |(verb, rest)| (verb, format!(" -{rest}")));
    format!("kubectl kapr {verb} {workload} -n {}{flags}", workload.namespace)
}

/// The verb that persists values which exist only on the running pods.
pub const fn verb_to_keep(workload: &WorkloadRef, delivery: Option<Delivery>) -> &'static str {
    match (workload.kind, delivery) {
        // A ReplicaSet does not roll out template changes, so only a manifest can persist the values.
        (WorkloadKind::ReplicaSet, _) => "export",
        (_, Some(_)) => "commit",
        (_, None) => "adopt",
    }
}

/// The suggested next verbs, most likely first. `delivery` is the tool that manages the manifest, if known.
pub fn next_verbs(
    workload: &WorkloadRef,
    delivery: Option<Delivery>,
    run: &Run,
    operator: &Operator,
) -> Vec<&'static str> {
    let verbs: &[&str] = match &run.stage {
        Stage::Ended { ending, .. } => match ending {
            Ending::ValidatedWithoutPersistence => &[verb_to_keep(workload, delivery), "rollback"],
            Ending::RollbackIncomplete { .. } => &["rollback"],
            Ending::ValidatedAwaitingPersistence => &["persist status", "rollback"],
            Ending::Persisted => match &run.adoption {
                None => &["persist status"],
                // The manifest has the values.
                Some(Progress::Over(adoption)) if adoption.until.is_some() => &["history", "rollback"],
                Some(_) => &["commit", "rollback"],
            },
            Ending::Aborted { .. } => &["rollback", "history"],
            Ending::RolledBack { .. } | Ending::Superseded { .. } => &["history"],
        },
        Stage::Stepping { .. }
        | Stage::Pausing { .. }
        | Stage::Analyzing { .. }
        | Stage::Persisting { .. }
        | Stage::RollingBack { .. }
            if operator.may_be_at_work() =>
        {
            &["status -w"]
        }
        Stage::RollingBack { .. } => &["resume"],
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => {
            &["resume", "rollback", "abort"]
        }
    };
    verbs.to_vec()
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
