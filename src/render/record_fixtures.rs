//! Realistic workloads, pods and records for testing the views.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::event_fixtures::EventScript;
use crate::core::base::time::after;
use crate::core::model::pod::{PodUid, PodView, ResizeCondition};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::model::workload::{UpdateScope, WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::record::journal::{
    Append, CompactedHistory, Entry, Generations, Record, RunStarted, RunTask, SCHEMA, SelectedPod, UnwellPods,
};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::rollout::observation::{Observation, ObservedWorkload};
use crate::core::status::{Status, status};
use crate::core::testing;

pub(crate) const DEFERRED_MESSAGE: &str =
    "Node didn't have enough resource: cpu, requested: 250, used: 1900, capacity: 2000";

pub(crate) const CPU_TARGET: &[(&str, &str)] = &[("app", "requests.cpu=25m")];
pub(crate) const CPU_AND_MEMORY_TARGET: &[(&str, &str)] = &[("app", "requests.cpu=25m,limits.memory=128Mi")];

/// The time `seconds` after the start of the simulated clock.
pub(crate) fn at(seconds: u64) -> Timestamp {
    after("2026-03-01T10:00:00Z".parse().unwrap(), Duration::from_secs(seconds))
}

pub(crate) fn reference() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "payments".into() }
}

pub(crate) fn workload() -> WorkloadView {
    WorkloadView {
        reference: reference(),
        uid: "w".into(),
        terminating: false,
        replicas: 11,
        template: testing::containers(&[("app", "requests.cpu=20m,requests.memory=64Mi,limits.memory=64Mi")]),
        pod_level: Resources::default(),
        template_hash: Some("abc".into()),
        template_generation: None,
        pod_owners: BTreeSet::from(["rs-uid".to_owned()]),
        selector: String::new(),
        revision_annotation: None,
        pod_labels: BTreeMap::new(),
        conflicting_controllers: Vec::new(),
        related: Vec::new(),
        required_collision_count: None,
        revisions: Some(Vec::new()),
        is_paused: false,
        add_on: None,
        update_scope: UpdateScope::All,
        managed_by: None,
        deployer: None,
        is_applied_server_side: false,
        annotations: crate::core::model::team_settings::TeamAnnotations::default(),
        progress: Box::default(),
    }
}

/// Pods with the template's values, named as a ReplicaSet names them.
pub(crate) fn pods(count: usize) -> Vec<PodView> {
    let build_pod = |n: usize| {
        let mut pod = testing::pod(&[("app", "requests.cpu=20m,requests.memory=64Mi,limits.memory=64Mi")]);
        (pod.name, pod.uid) = (EventScript::name(n), PodUid::new(&format!("uid-{n:04}")));
        pod.node = Some(format!("worker-{}", n % 7).into());
        pod.created_at = Some(at(0));
        pod
    };
    (0..count).map(build_pod).collect()
}

/// Sets the target in the pod's spec and status.
pub(crate) fn bring_to_target(pod: &mut PodView, target: &[(&str, &str)]) {
    for (name, resources) in testing::containers(target) {
        let container = pod.containers.get_mut(name.as_str()).unwrap();
        container.desired = container.desired.overlaid(&resources);
        container.actual = Some(container.desired);
        container.allocated = Some(container.desired.requests);
    }
}

/// A revision hash that starts with the hexadecimal `digit`.
pub(crate) fn revision(digit: char) -> Revision {
    Revision::try_from(format!("{digit}f9a2c01de").chars().cycle().take(64).collect::<String>()).unwrap()
}

/// Builds a record on a simulated clock.
pub(crate) struct RecordBuilder {
    pub record: Record,
    /// Seconds since the start of the simulated clock.
    pub now: u64,
    /// Everything that was written.
    pub written: Vec<Append>,
}

impl RecordBuilder {
    pub(crate) fn new() -> Self {
        Self { record: Record::replay(CompactedHistory::default(), []).unwrap(), now: 0, written: Vec::new() }
    }

    pub(crate) fn write(&mut self, entries: Vec<Entry>) {
        self.write_as("ana@laptop", entries);
    }

    pub(crate) fn write_as(&mut self, by: &str, entries: Vec<Entry>) {
        let append = Append { schema: SCHEMA, at: at(self.now), by: by.into(), entries };
        self.written.push(append.clone());
        self.record = std::mem::take(&mut self.record).append(append).unwrap();
    }

    pub(crate) fn advance(&mut self, seconds: u64) {
        self.now += seconds;
    }

    /// Starts a run of `revision(digit)` with `eligible` pods.
    pub(crate) fn start(&mut self, digit: char, target: &[(&str, &str)], eligible: usize, reason: Option<&str>) {
        self.write(vec![Entry::RunStarted(Box::new(RunStarted {
            run: self.record.next_run_number(),
            revision: revision(digit),
            workload_uid: "w".into(),
            target: testing::containers(target),
            policy: Policy::default(),
            eligible,
            reason: reason.map(str::to_owned),
            origin: "payments.yaml".into(),
            supersedes: None,
            metrics: None,
            history: Vec::new(),
            reference: None,
            has_pod_level_resources: false,
            restarting: [].into(),
            crash_looping: [].into(),
            rescue: None,
            overruled: [].into(),
            not_admitted: None,
            task: RunTask::Rollout,
            limits_fit_usage: false,
            confirmed: None,
            judgement: crate::core::record::journal::Judgement::default(),
            keeps_superseded: false,
            kept: Vec::new(),
            replaced_queries: Vec::new(),
            contested_nodes: BTreeSet::new(),
            resized_by_hand: ContainerResources::new(),
            unwell_pods: UnwellPods::Skipped,
            job: None,
            known_rollback: None,
            template_revisions: Vec::new(),
            not_checked: Vec::new(),
            template: ContainerResources::new(),
            version: "0.1.0".into(),
        }))]);
    }

    pub(crate) fn select(&mut self, step: usize, pods: &[PodView]) {
        let target = self.record.run.as_ref().unwrap().started.target.clone();
        let baselines = vec![pods[0].desired_of(target.keys())];
        let selected = pods.iter().map(|pod| SelectedPod {
            uid: pod.uid.clone(),
            name: pod.name.clone(),
            baseline: 0,
            restarts: BTreeMap::new(),
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        });
        let pods = selected.collect::<Vec<_>>();
        self.write(vec![Entry::PodsSelected { step, wanted: pods.len(), baselines, pods }]);
    }

    /// Records a successful step that selects `pods`. `at_target` also counts the pods of earlier steps.
    pub(crate) fn step(&mut self, step: usize, pods: &[PodView], at_target: usize) {
        self.select(step, pods);
        self.advance(12);
        self.write(vec![Entry::AtTarget {
            has_unwell_pods: false,
            step,
            pods: at_target,
            generations: Generations::default(),
        }]);
        self.advance(60);
        self.write(vec![Entry::Passed { step, throttling: None }]);
    }

    pub(crate) fn end(&mut self, outcome: RunOutcome, not_restored: &[&str]) {
        let not_restored = not_restored.iter().map(|name| (*name).into()).collect();
        self.write(vec![Entry::Ended { ending: outcome, not_restored, preempted: Vec::new() }]);
    }
}

/// A failed run, followed by a run whose second step waits for a Deferred pod.
pub(crate) fn record_with_deferred_pod(count: usize, target: &[(&str, &str)]) -> (RecordBuilder, Vec<PodView>) {
    let (mut builder, mut pods) = (RecordBuilder::new(), pods(count));
    record_failed_run(&mut builder, &pods[..2]);
    builder.advance(600);
    // The cumulative pod counts of the 10% and 25% steps.
    let (first, second) = (count.div_ceil(10), count.div_ceil(4));
    builder.start('3', target, count, Some("the nightly numbers"));
    builder.step(0, &pods[..first], first);
    builder.advance(1);
    builder.select(1, &pods[first..second]);
    for pod in &mut pods[..second] {
        bring_to_target(pod, target);
    }
    let last = &mut pods[second - 1];
    last.containers.get_mut("app").unwrap().actual =
        Some(testing::parse_resources("requests.cpu=20m,limits.memory=64Mi"));
    last.resize_pending = Some(ResizeCondition {
        reason: "Deferred".into(),
        message: DEFERRED_MESSAGE.into(),
        observed_generation: Some(1),
        since: Some(at(builder.now + 2)),
    });
    builder.advance(95);
    (builder, pods)
}

/// Records a run that is rolled back because the resize is infeasible, and the denial of its revision.
pub(crate) fn record_failed_run(builder: &mut RecordBuilder, pods: &[PodView]) {
    builder.start('b', CPU_AND_MEMORY_TARGET, 11, None);
    builder.select(0, pods);
    builder.advance(3);
    let cause = Cause::Infeasible {
        pod: pods[0].name.clone(),
        message: "Node didn't have enough capacity: cpu, requested: 200000, capacity: 2000".into(),
    };
    builder.write(vec![Entry::RollbackStarted { cause: cause.clone(), is_abort: false }]);
    builder.advance(4);
    let denied = Entry::Denied { revision: revision('b'), cause: cause.clone() };
    builder.write(vec![
        denied,
        Entry::Ended { ending: RunOutcome::RolledBack { cause }, not_restored: Vec::new(), preempted: Vec::new() },
    ]);
}

/// A lease that is held and has not expired.
pub(crate) fn held_lease() -> LeaseHolder {
    let identity = "ana@laptop:4711:0123".to_owned();
    LeaseHolder::Held { identity, since: Some(at(600)), renewed: None, expired_age: None }
}

pub(crate) fn build_status(record: Record, pods: Vec<PodView>, holder: LeaseHolder, now: Timestamp) -> Status {
    let replicas = pods.len().try_into().unwrap();
    let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect();
    let workload = ObservedWorkload::Present(Box::new(WorkloadView { replicas, ..workload() }));
    let observation = Observation::new(now, &pods, &workload);
    let server_minor = 37;
    status(reference(), record.into(), holder, server_minor, &observation, &BTreeMap::new())
}

pub(crate) fn containers(list: &[(&str, &str)]) -> ContainerResources {
    testing::containers(list)
}

/// Asserts that every line fits the terminal.
pub(crate) fn assert_fits(text: &str, columns: usize) {
    for line in text.lines() {
        assert!(super::term::text::width(line) <= columns, "{} columns: {line}", super::term::text::width(line));
    }
}
