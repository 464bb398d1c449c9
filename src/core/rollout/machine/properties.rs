//! Property and scenario tests of the state machine, on an in-memory cluster with slow kubelets and process crashes.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use proptest::prelude::*;

use super::{Rollout, reconcile};
use crate::core::base::time::{ConnectedInstant, after, elapsed};
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::model::workload::{UpdateScope, WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::record::journal::{Append, CompactedHistory, Entry, Record, RunStarted, RunTask, SCHEMA, UnwellPods};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::policy::Policy;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::effect::{Effect, Resize};
use crate::core::rollout::observation::{Observation, ObservedWorkload};
use crate::core::testing::{containers, pod};

mod health_tests;

const SERVER_MINOR: u32 = 37;
const BASELINE: &[(&str, &str)] = &[("app", "requests.cpu=100m,requests.memory=1Gi,limits.memory=1Gi")];

/// The cluster, the record, and one process at a time.
struct FakeCluster {
    pods: BTreeMap<PodUid, PodView>,
    workload: ObservedWorkload,
    now: Timestamp,
    /// The record's writes in order: the only state that survives a crash.
    appends: Vec<Append>,
    process: Option<Rollout>,
    responses: Vec<(PodUid, ResizePatchResult)>,
    pods_created: usize,
    conclusion: Option<Conclusion>,
}

fn workload() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() }
}

fn new_pod(n: usize) -> PodView {
    let mut view = pod(BASELINE);
    view.uid = PodUid::new(&format!("uid-{n}"));
    view.name = format!("web-{n}").into();
    view
}

impl FakeCluster {
    /// Starts run 1, which raises the CPU request of `pods` pods from 100m to 200m.
    fn new(pods: usize, policy: Policy) -> Self {
        let target = containers(&[("app", "requests.cpu=200m")]);
        let view = WorkloadView {
            reference: workload(),
            uid: "workload-uid".into(),
            terminating: false,
            replicas: pods as u64,
            template: containers(BASELINE),
            pod_level: Resources::default(),
            template_hash: None,
            template_generation: None,
            pod_owners: ["rs-uid".to_owned()].into(),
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
        };
        let mut cluster = Self {
            pods: (0..pods).map(|n| (PodUid::new(&format!("uid-{n}")), new_pod(n))).collect(),
            workload: ObservedWorkload::Present(Box::new(view)),
            now: "2026-12-01T08:00:00Z".parse().unwrap(),
            appends: Vec::new(),
            process: None,
            responses: Vec::new(),
            pods_created: pods,
            conclusion: None,
        };
        cluster.start(1, target, policy, None);
        cluster
    }

    fn start(&mut self, run: u32, target: ContainerResources, policy: Policy, supersedes: Option<u32>) {
        let revision = Revision::try_from(format!("{run:064x}")).unwrap();
        self.write(vec![Entry::RunStarted(Box::new(RunStarted {
            run,
            revision,
            workload_uid: "workload-uid".into(),
            target,
            policy,
            eligible: self.pods.len(),
            reason: None,
            origin: "--set".into(),
            supersedes,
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
            contested_nodes: [].into(),
            resized_by_hand: ContainerResources::new(),
            unwell_pods: UnwellPods::Skipped,
            job: None,
            known_rollback: None,
            template_revisions: Vec::new(),
            not_checked: Vec::new(),
            template: ContainerResources::new(),
            version: "test".into(),
        }))]);
    }

    fn write(&mut self, entries: Vec<Entry>) {
        self.appends.push(Append { schema: SCHEMA, at: self.now, by: "ann@test".into(), entries });
    }

    fn record(&self) -> Record {
        Record::replay(CompactedHistory::default(), self.appends.clone()).unwrap()
    }

    /// Continues in a new process, as `rollback` does.
    fn request_rollback(&mut self) {
        let record = self.record();
        let (_, intent) = ControlAction::RollBack.select(&record, false).unwrap();
        self.write(intent.first_entries(&record, "ann@test").unwrap());
        self.process = None;
        self.responses.clear();
        self.reconcile(None);
    }

    /// One reconcile. After a crash, a new process starts from the record.
    fn reconcile(&mut self, stop: Option<StopReason>) {
        let rollout = match self.process.take() {
            Some(rollout) => rollout,
            None => Rollout::new(workload(), self.record().run.unwrap(), SERVER_MINOR),
        };
        let observation = Observation {
            connected_now: ConnectedInstant::after_start(elapsed(Timestamp::UNIX_EPOCH, self.now)),
            responses: std::mem::take(&mut self.responses),
            stop,
            ..Observation::new(self.now, &self.pods, &self.workload)
        };
        let output = reconcile(rollout, &observation);
        for effect in output.effects {
            match effect {
                Effect::Record(entries) => self.write(entries),
                Effect::Resize(resize) => self.patch(&resize),
                Effect::ReadBudgets => panic!("unexpected PDB read"),
                Effect::Evict(target) => panic!("unexpected eviction: {target:?}"),
                Effect::QueryMetrics(queries) => panic!("unexpected queries: {queries:?}"),
                effect @ (Effect::ReadHazards(_)
                | Effect::ReadCpu(_)
                | Effect::Persist(_)
                | Effect::Adopt(_)
                | Effect::StopAwaitingDeploy
                | Effect::Startup(_)) => {
                    panic!("unexpected effect: {effect:?}")
                }
            }
        }
        // The in-memory run must equal the one replayed from the record.
        let mut in_memory = output.rollout.run.clone();
        let mut replayed = self.record().run.unwrap();
        in_memory.last_entry_at = Timestamp::UNIX_EPOCH;
        replayed.last_entry_at = Timestamp::UNIX_EPOCH;
        assert_eq!(in_memory, replayed);
        self.conclusion = output.end.map(|end| end.conclusion);
        self.process = Some(output.rollout);
        self.assert_invariants();
    }

    fn assert_invariants(&self) {
        let run = self.record().run.unwrap();
        for (uid, pod) in &self.pods {
            // Only a patch raises the generation.
            assert!(pod.generation == 1 || run.pods.contains_key(uid), "{} was patched but not recorded", pod.name);
            let in_flight = pod.observed_generation != Some(pod.generation);
            assert!(!in_flight || run.pods.contains_key(uid));
        }
        let in_flight = self.pods.values().filter(|pod| pod.observed_generation != Some(pod.generation)).count();
        let max_in_flight = run.started.policy.max_in_flight;
        assert!(in_flight <= max_in_flight, "{in_flight} pods are in flight, {max_in_flight} are allowed");
        for recorded in run.pods.values() {
            assert_eq!(*recorded.baseline, containers(BASELINE), "{}", recorded.name);
        }
    }

    /// Applies the patch and queues the response.
    fn patch(&mut self, resize: &Resize) {
        let Some(pod) = self.pods.get_mut(&resize.uid) else {
            self.responses.push((resize.uid.clone(), ResizePatchResult::Gone));
            return;
        };
        for (name, changes) in &resize.changes {
            let container = pod.containers.get_mut(name.as_str()).unwrap();
            container.desired = container.desired.overlaid(changes);
        }
        pod.generation += 1;
        pod.resource_version = format!("{}", pod.generation * 10).into();
        self.responses.push((resize.uid.clone(), ResizePatchResult::Accepted));
    }

    /// The kubelet of the `n`th pod applies its spec.
    fn kubelet(&mut self, n: usize) {
        let count = self.pods.len().max(1);
        if let Some(pod) = self.pods.values_mut().nth(n % count) {
            pod.observed_generation = Some(pod.generation);
            for container in pod.containers.values_mut() {
                container.allocated = Some(container.desired.requests);
                container.actual = Some(container.desired);
            }
        }
    }

    /// Replaces the `n`th pod with a new one from the template.
    fn replace(&mut self, n: usize) {
        let uid = self.pods.keys().nth(n % self.pods.len().max(1)).cloned();
        if let Some(uid) = uid {
            self.pods.remove(&uid);
        }
        let view = new_pod(self.pods_created);
        self.pods.insert(view.uid.clone(), view);
        self.pods_created += 1;
    }

    fn advance(&mut self, time: Duration) {
        self.now = after(self.now, time);
    }

    /// Runs to the end without further faults.
    fn finish(&mut self) {
        for _ in 0..2_000 {
            if matches!(self.conclusion, Some(Conclusion::Ended(_))) {
                return;
            }
            for n in 0..self.pods.len() {
                self.kubelet(n);
            }
            self.advance(Duration::from_secs(1));
            self.reconcile(None);
        }
        panic!("the run did not end: {:?}", self.record().run.unwrap().stage);
    }

    fn all_have(&self, cpu: &str) -> bool {
        let want = containers(&[("app", &format!("requests.cpu={cpu},requests.memory=1Gi,limits.memory=1Gi"))]);
        self.pods.values().all(|pod| {
            pod.containers["app"].desired == want["app"] && pod.containers["app"].actual == Some(want["app"])
        })
    }
}

fn fast_policy(max_in_flight: usize) -> Policy {
    Policy {
        steps: "10%,25%,100%".parse().unwrap(),
        pause: Duration::from_secs(3).into(),
        min_ready: Duration::from_secs(1),
        max_in_flight,
        resize_timeout: Duration::from_hours(1),
        ..Policy::default()
    }
}

#[derive(Clone, Debug)]
enum TestAction {
    Reconcile,
    Kubelet(usize),
    AdvanceSeconds(u64),
    Crash,
    CrashLosingResponses,
    Replace(usize),
}

fn any_action() -> impl Strategy<Value = TestAction> {
    prop_oneof![
        4 => Just(TestAction::Reconcile),
        4 => (0usize..16).prop_map(TestAction::Kubelet),
        2 => (1u64..5).prop_map(TestAction::AdvanceSeconds),
        1 => Just(TestAction::Crash),
        1 => Just(TestAction::CrashLosingResponses),
        1 => (0usize..16).prop_map(TestAction::Replace),
    ]
}

impl FakeCluster {
    fn apply_action(&mut self, action: &TestAction) {
        if matches!(self.conclusion, Some(Conclusion::Ended(_))) {
            return;
        }
        match action {
            TestAction::Reconcile => self.reconcile(None),
            TestAction::Kubelet(n) => self.kubelet(*n),
            TestAction::AdvanceSeconds(seconds) => self.advance(Duration::from_secs(*seconds)),
            TestAction::Crash => self.process = None,
            TestAction::CrashLosingResponses => {
                self.process = None;
                self.responses.clear();
            }
            TestAction::Replace(n) => self.replace(*n),
        }
    }
}

proptest! {
    #[test]
    fn any_action_sequence_ends_at_target_or_baseline(
        pods in 1usize..12,
        max_in_flight in 1usize..4,
        actions in proptest::collection::vec(any_action(), 0..60),
    ) {
        let mut cluster = FakeCluster::new(pods, fast_policy(max_in_flight));
        for action in &actions {
            cluster.apply_action(action);
        }
        cluster.finish();
        // A step that keeps losing pods validates nothing, so the run rolls back completely.
        let gave_up = matches!(
            &cluster.conclusion,
            Some(Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::NoPodsLeft { .. } }))
        );
        let validated = cluster.conclusion == Some(Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
        prop_assert!(validated || gave_up && cluster.pods_created > pods, "{:?}", cluster.conclusion);
        let cpu = if gave_up { "100m" } else { "200m" };
        prop_assert!(cluster.all_have(cpu));
    }

    #[test]
    fn a_rollback_at_any_moment_restores_everything(
        pods in 1usize..12,
        actions in proptest::collection::vec(any_action(), 0..40),
        actions_in_rollback in proptest::collection::vec(any_action(), 0..20),
    ) {
        let mut cluster = FakeCluster::new(pods, fast_policy(4));
        for action in &actions {
            cluster.apply_action(action);
        }
        if cluster.conclusion.is_none() {
            cluster.request_rollback();
            for action in &actions_in_rollback {
                cluster.apply_action(action);
            }
            cluster.finish();
            let restored = matches!(cluster.conclusion, Some(Conclusion::Ended(RunOutcome::RolledBack { .. })));
            prop_assert!(restored, "{:?}", cluster.conclusion);
            prop_assert!(cluster.all_have("100m"));
        }
    }

    #[test]
    fn supersession_at_any_moment_keeps_the_first_baselines(
        pods in 1usize..12,
        actions in proptest::collection::vec(any_action(), 0..40),
        roll_back in any::<bool>(),
    ) {
        let mut cluster = FakeCluster::new(pods, fast_policy(4));
        for action in &actions {
            cluster.apply_action(action);
        }
        if cluster.conclusion.is_none() {
            cluster.process = None;
            cluster.responses.clear();
            let target = containers(&[("app", "requests.cpu=300m")]);
            cluster.start(2, target, fast_policy(4), Some(1));
            if roll_back {
                cluster.reconcile(None);
                cluster.request_rollback();
            }
            cluster.finish();
            let cpu = if roll_back { "100m" } else { "300m" };
            prop_assert!(cluster.all_have(cpu));
        }
    }
}

#[test]
fn an_interrupt_awaits_responses_and_sends_nothing_new() {
    let mut cluster = FakeCluster::new(5, fast_policy(4));
    cluster.reconcile(None);
    assert_eq!(cluster.responses.len(), 1, "the first step patches one pod");
    let responses = std::mem::take(&mut cluster.responses);
    cluster.reconcile(Some(StopReason::Interrupted { signal: 2 }));
    assert_eq!(cluster.conclusion, None, "a patch is still in flight");
    cluster.responses = responses;
    cluster.reconcile(None);
    assert_eq!(cluster.conclusion, Some(Conclusion::Stopped(StopReason::Interrupted { signal: 2 })));
    assert_eq!(cluster.record().run.unwrap().stopped, Some(StopReason::Interrupted { signal: 2 }));
}

#[test]
fn at_most_ten_resizes_per_node_are_in_flight() {
    let mut cluster = FakeCluster::new(40, Policy { steps: "100%".parse().unwrap(), ..fast_policy(1_000) });
    // One node has 25 pods, and three nodes have five each.
    for (n, pod) in cluster.pods.values_mut().enumerate() {
        pod.node = Some(if n < 25 { "full".into() } else { format!("wide-{}", n % 3).into() });
    }
    let in_flight = |cluster: &FakeCluster, node: &str| {
        let on_node =
            cluster.pods.values().filter(|pod| pod.node.as_deref().is_some_and(|name| name.starts_with(node)));
        on_node.filter(|pod| pod.observed_generation != Some(pod.generation)).count()
    };
    cluster.reconcile(None);
    assert_eq!((in_flight(&cluster, "full"), in_flight(&cluster, "wide")), (10, 15));
    let done = cluster.pods.values().position(|pod| pod.node.as_deref() == Some("full") && pod.generation > 1).unwrap();
    cluster.kubelet(done);
    assert_eq!(in_flight(&cluster, "full"), 9);
    cluster.reconcile(None);
    assert_eq!(in_flight(&cluster, "full"), 10, "a freed slot is reused");
}

#[test]
fn no_timeout_expires_while_disconnected() {
    let mut cluster = FakeCluster::new(5, Policy { resize_timeout: Duration::from_secs(10), ..fast_policy(4) });
    cluster.reconcile(None);
    cluster.advance(Duration::from_hours(1));
    let rollout = cluster.process.take().unwrap();
    let observation = Observation {
        connected_now: ConnectedInstant::after_start(elapsed(Timestamp::UNIX_EPOCH, cluster.now)),
        outage: Some((cluster.now, "connection refused".into())),
        ..Observation::new(cluster.now, &cluster.pods, &cluster.workload)
    };
    let output = reconcile(rollout, &observation);
    assert_eq!(output.effects, []);
    assert_eq!(output.end, None);
}
