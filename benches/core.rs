//! Benchmarks of the pure core by pod count. All should scale linearly.
//!
//!     benches/run core
//!
//! - `plan`: planning a run.
//! - `step/take`: the reconcile that starts a step.
//! - `step/answer`: a reconcile that handles one patch response while every pod is in flight.
//! - `step/quiet`: a reconcile during a pause, with no pod changes.

use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::time::Duration;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use jiff::Timestamp;
use kapr::core::model::pod::resize_errors::ResizePatchResult;
use kapr::core::model::pod::{
    ContainerRole, ContainerState, ContainerView, FractionalBytes, PodPhase, PodUid, PodView, QosClass, RestartsOn,
};
use kapr::core::model::recommendation::revision::Revision;
use kapr::core::model::resources::{ContainerResources, Resources};
use kapr::core::model::workload::{UpdateScope, WorkloadKind, WorkloadRef, WorkloadView};
use kapr::core::preflight::plan::plan;
use kapr::core::record::journal::{Append, CompactedHistory, Entry, Record, RunStarted, RunTask, SCHEMA, UnwellPods};
use kapr::core::record::run::policy::Policy;
use kapr::core::rollout::machine::{Rollout, reconcile};
use kapr::core::rollout::observation::{Observation, ObservedWorkload};
use kapr::source::set;

const SIZES: [usize; 3] = [100, 1_000, 10_000];
/// The Kubernetes minor version.
const MINOR: u32 = 37;

fn resources(text: &str) -> ContainerResources {
    set::parse_all(&[text.to_owned()]).expect("a valid block")
}

fn initial_resources() -> ContainerResources {
    resources("app=requests.cpu=100m,requests.memory=64Mi,limits.memory=256Mi")
}

fn target() -> ContainerResources {
    resources("app=requests.cpu=250m,requests.memory=128Mi,limits.memory=256Mi")
}

fn container(desired: Resources) -> ContainerView {
    ContainerView {
        role: ContainerRole::Regular,
        position: 0,
        desired,
        allocated: Some(desired.requests),
        actual: Some(desired),
        restarts_on: RestartsOn::default(),
        fractions: FractionalBytes::default(),
        is_boosted: false,
        has_claimed_limits: false,
        usage: kapr::core::model::resources::Amounts::default(),
        restart_count: 0,
        state: ContainerState::Running { since: None, ready: true },
        previous_termination: None,
    }
}

fn pods(count: usize) -> BTreeMap<PodUid, PodView> {
    let initial = initial_resources();
    let pod = |n: usize| {
        let uid = PodUid::new(&format!("{n:08x}-1c5e-4b7a-9f0d-0123456789ab"));
        let view = PodView {
            name: format!("payments-7d4b9c6f5-{n:05}").into(),
            uid: uid.clone(),
            resource_version: n.to_string().into(),
            generation: 1,
            observed_generation: Some(1),
            node: Some("worker-1".into()),
            owner_uid: Some("rs".into()),
            created_at: None,
            template_hash: None,
            template_generation: None,
            phase: PodPhase::Running,
            terminating: false,
            qos: QosClass::Burstable,
            preempts_below: None,
            unresizable: None,
            pod_level: Resources::default(),
            ready_since: Some(Timestamp::UNIX_EPOCH),
            unready_since: None,
            is_node_unready: false,
            unschedulable: None,
            eviction: None,
            resize_pending: None,
            resize_in_progress: None,
            resized_by: None,
            resized_at: None,
            is_resized_by_hand: false,
            slots_resized_by_hand: Box::default(),
            containers: [("app".into(), container(initial["app"]))].into_iter().collect(),
        };
        (uid, view)
    };
    (0..count).map(pod).collect()
}

fn workload() -> WorkloadView {
    WorkloadView {
        reference: WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "payments".into() },
        uid: "5f6b1f0e-8a8e-4a53-8f9e-3c1f6a3a1a11".into(),
        is_applied_server_side: false,
        terminating: false,
        replicas: 1,
        template: initial_resources(),
        revision_annotation: None,
        pod_level: Resources::default(),
        template_hash: None,
        template_generation: None,
        pod_owners: BTreeSet::from(["rs".to_owned()]),
        selector: String::new(),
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
        annotations: kapr::core::model::team_settings::TeamAnnotations::default(),
        progress: Box::default(),
    }
}

fn policy(pod_count: usize) -> Policy {
    Policy {
        steps: "100%".parse().expect("a valid step"),
        pause: Duration::from_hours(1).into(),
        min_ready: Duration::ZERO,
        max_in_flight: pod_count,
        ..Policy::default()
    }
}

fn started_rollout(count: usize) -> Rollout {
    let run = RunStarted {
        run: 1,
        revision: Revision::try_from("ab".repeat(32)).expect("a valid revision"),
        workload_uid: workload().uid,
        target: target(),
        policy: policy(count),
        eligible: count,
        reason: None,
        origin: "--set".into(),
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
        judgement: kapr::core::record::journal::Judgement::default(),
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
        version: "0".into(),
    };
    let entries = vec![Entry::RunStarted(Box::new(run))];
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ann@desk".into(), entries };
    let record = Record::replay(CompactedHistory::default(), [append]).expect("a record of its first entry");
    Rollout::new(workload().reference, record.run.expect("a run"), MINOR)
}

struct ClusterState {
    pods: BTreeMap<PodUid, PodView>,
    workload: ObservedWorkload,
}

impl ClusterState {
    fn new(count: usize) -> Self {
        Self { pods: pods(count), workload: ObservedWorkload::Present(Box::new(workload())) }
    }

    fn observation(&self, responses: Vec<(PodUid, ResizePatchResult)>) -> Observation<'_> {
        self.incremental_observation(None, responses)
    }

    /// `changed` has the pods that changed since the last reconcile; `None` reconciles all pods.
    fn incremental_observation<'a>(
        &'a self,
        changed: Option<&'a BTreeSet<PodUid>>,
        responses: Vec<(PodUid, ResizePatchResult)>,
    ) -> Observation<'a> {
        Observation { changed, responses, ..Observation::new(Timestamp::UNIX_EPOCH, &self.pods, &self.workload) }
    }

    /// Updates the pod's spec, as if the API server had accepted its patch.
    fn accept_patch(&mut self, uid: &PodUid) {
        let pod = self.pods.get_mut(uid).expect("a pod");
        pod.generation = 2;
        pod.containers.get_mut("app").expect("the container").desired = target()["app"];
    }

    /// Sets the target in every pod's spec and status, as if the kubelet had applied it.
    fn finish_resizes(&mut self) {
        for pod in self.pods.values_mut() {
            (pod.generation, pod.observed_generation) = (2, Some(2));
            let app = pod.containers.get_mut("app").expect("the container");
            *app = container(target()["app"]);
        }
    }
}

fn bench_plan(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("plan");
    for count in SIZES {
        let (pods, workload, target, policy) = (pods(count), workload(), target(), policy(count));
        group.throughput(Throughput::Elements(count as u64));
        group.bench_function(BenchmarkId::from_parameter(count), |bencher| {
            bencher.iter(|| black_box(plan(&workload, pods.values(), &target, &policy, MINOR)));
        });
    }
    group.finish();
}

fn bench_reconcile(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("step");
    for count in SIZES {
        let mut cluster = ClusterState::new(count);
        group.throughput(Throughput::Elements(count as u64));
        group.bench_function(BenchmarkId::new("take", count), |bencher| {
            bencher.iter_batched(
                || started_rollout(count),
                |rollout| black_box(reconcile(rollout, &cluster.observation(Vec::new()))),
                BatchSize::PerIteration,
            );
        });
        let in_flight = reconcile(started_rollout(count), &cluster.observation(Vec::new())).rollout;
        // One patch response while the whole workload is in flight.
        let (no_changes, first) = (BTreeSet::new(), cluster.pods.keys().next().cloned().expect("a pod"));
        cluster.accept_patch(&first);
        group.bench_function(BenchmarkId::new("answer", count), |bencher| {
            bencher.iter_batched(
                || (in_flight.clone(), vec![(first.clone(), ResizePatchResult::Accepted)]),
                |(rollout, responses)| {
                    black_box(reconcile(rollout, &cluster.incremental_observation(Some(&no_changes), responses)))
                },
                BatchSize::PerIteration,
            );
        });
        cluster.finish_resizes();
        let responses = cluster.pods.keys().map(|uid| (uid.clone(), ResizePatchResult::Accepted)).collect();
        let pausing = reconcile(in_flight, &cluster.observation(responses)).rollout;
        group.bench_function(BenchmarkId::new("quiet", count), |bencher| {
            bencher.iter_batched(
                || pausing.clone(),
                |rollout| {
                    black_box(reconcile(rollout, &cluster.incremental_observation(Some(&no_changes), Vec::new())))
                },
                BatchSize::PerIteration,
            );
        });
    }
    group.finish();
}

criterion_group! {
    name = core;
    config = Criterion::default().sample_size(20).measurement_time(Duration::from_secs(3)).warm_up_time(Duration::from_secs(1));
    targets = bench_plan, bench_reconcile
}
criterion_main!(core);
