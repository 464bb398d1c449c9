//! Builders for unit tests.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::model::pod::{
    ContainerRole, ContainerState, ContainerView, FractionalBytes, PodPhase, PodUid, PodView, QosClass, RestartsOn,
};
use super::model::recommendation::revision::Revision;
use super::model::resources::quantity::{Bytes, Millicores};
use super::model::resources::{ContainerResources, ResourceKey, Resources};
use super::model::workload::hpa::{Hpa, UtilizationTarget};
use super::model::workload::{ConflictingController, UpdateScope, WorkloadKind, WorkloadRef, WorkloadView};
use super::preflight::plan::plan;
use super::preflight::{PreflightReport, RunSpec};
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::resources::{Amounts, Slot};
use crate::core::model::team_settings::{Holder, TeamAnnotations};
use crate::core::preflight::request::Request;
use crate::core::record::journal::Judgement;
use crate::core::record::journal::{Record, RunStarted, RunSummary, RunTask, UnwellPods};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::status::next_step::{CurrentState, Next, Observed};
use crate::core::status::remedy::RemedyFacts;
use crate::core::status::report::LiveWorkload;
use crate::core::status::reports::Reports;

/// Parses `requests.cpu=250m,limits.memory=1Gi`.
pub(crate) fn parse_resources(text: &str) -> Resources {
    let mut out = Resources::default();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (path, value) = part.split_once('=').unwrap();
        let key = ResourceKey::ALL.into_iter().find(|key| key.path() == path).unwrap();
        let value =
            if key.is_cpu() { Millicores::parse(value).unwrap().get() } else { Bytes::parse(value).unwrap().get() };
        out.set(key, Some(value));
    }
    out
}

/// Containers by name, each in the format of [`parse_resources`].
pub(crate) fn containers(list: &[(&str, &str)]) -> ContainerResources {
    list.iter().map(|(name, text)| ((*name).to_owned(), parse_resources(text))).collect()
}

/// Arbitrary small requests and limits, each of which may be absent.
pub(crate) fn any_resources() -> impl Strategy<Value = Resources> {
    proptest::array::uniform4(proptest::option::of(0u64..4)).prop_map(|values| {
        let mut out = Resources::default();
        for (key, value) in ResourceKey::ALL.into_iter().zip(values) {
            out.set(key, value);
        }
        out
    })
}

/// A running, ready regular container with these values, never restarted.
pub(crate) fn container(desired: Resources) -> ContainerView {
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
        usage: Amounts::default(),
        restart_count: 0,
        state: ContainerState::Running { since: None, ready: true },
        previous_termination: None,
    }
}

/// The first run of a workload, with no values. Tests override what they need.
pub(crate) fn run_started() -> RunStarted {
    RunStarted {
        run: 1,
        revision: Revision::try_from("a".repeat(64)).unwrap(),
        workload_uid: "w".into(),
        target: ContainerResources::new(),
        policy: Policy::default(),
        eligible: 1,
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
        judgement: Judgement::default(),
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
    }
}

/// A first run, at second 100, that has validated `target` on a pod and a template with the values `before`.
pub(crate) fn validated_run(before: ContainerResources, target: ContainerResources) -> RunSummary {
    RunSummary {
        started: RunStarted { target, template: before.clone(), ..run_started() },
        at: jiff::Timestamp::constant(100, 0),
        by: "ann@desk".into(),
        takeovers: Vec::new(),
        ended: jiff::Timestamp::constant(200, 0),
        first_ended: None,
        outcome: RunOutcome::ValidatedWithoutPersistence,
        not_restored: Vec::new(),
        steps: Vec::new(),
        baselines: vec![(before, 1)],
        preempted: Vec::new(),
        startup: None,
        keeps_validation: false,
        undone_edits: ContainerResources::new(),
    }
}

/// The Deployment `api` in the namespace `shop`, with a template whose container `app` has these values.
pub(crate) fn workload(template: &str) -> WorkloadView {
    WorkloadView {
        reference: WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "api".into() },
        uid: "w".into(),
        terminating: false,
        replicas: 1,
        template: containers(&[("app", template)]),
        pod_level: Resources::default(),
        revision_annotation: None,
        template_hash: None,
        template_generation: None,
        pod_owners: BTreeSet::from(["rs-uid".to_owned()]),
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
        is_applied_server_side: false,
        annotations: TeamAnnotations::default(),
        progress: Box::default(),
    }
}

pub(crate) fn annotations(holder: Holder, list: &[(&str, &str)]) -> TeamAnnotations {
    let all = list.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    TeamAnnotations::of(holder, Some(&all))
}

/// A running, ready pod `web-0` with these containers and the resulting `QosClass`.
pub(crate) fn pod(list: &[(&str, &str)]) -> PodView {
    let containers = list.iter().map(|(name, text)| ((*name).into(), container(parse_resources(text)))).collect();
    let mut pod = PodView {
        name: "web-0".into(),
        uid: PodUid::new("pod-uid-0"),
        resource_version: "1".into(),
        generation: 1,
        observed_generation: Some(1),
        node: Some("n1".into()),
        owner_uid: Some("rs-uid".into()),
        created_at: Some(jiff::Timestamp::UNIX_EPOCH),
        template_hash: Some("abc".into()),
        template_generation: None,
        phase: PodPhase::Running,
        terminating: false,
        qos: QosClass::BestEffort,
        preempts_below: None,
        unresizable: None,
        pod_level: Resources::default(),
        ready_since: Some(jiff::Timestamp::UNIX_EPOCH),
        unready_since: None,
        is_node_unready: false,
        unschedulable: None,
        resize_pending: None,
        resize_in_progress: None,
        resized_by: None,
        is_resized_by_hand: false,
        slots_resized_by_hand: Box::default(),
        resized_at: None,
        eviction: None,
        containers,
    };
    pod.qos = super::model::pod::qos::qos_class(pod.containers.values().map(|container| &container.desired));
    pod
}

/// A recommendation with default settings. Names are not validated.
pub(crate) fn run_spec(workload: &WorkloadRef, target: &ContainerResources) -> RunSpec {
    let recommendation = serde_json::json!({"workload": workload, "containers": target});
    RunSpec {
        branch: None,
        has_explicit_pace: false,
        wants_default_checks: false,
        request: Request::default(),
        recommendation: serde_json::from_value(recommendation).unwrap(),
        policy: Policy::default(),
        origin: "--set".into(),
    }
}

/// A preflight report with only the pod plan, on Kubernetes 1.37.
pub(crate) fn preflight_report(workload: WorkloadView, pods: &[PodView], spec: &RunSpec) -> PreflightReport {
    PreflightReport {
        has_unknown_hpas: false,
        plan: plan(&workload, pods, spec.recommendation.containers(), &spec.policy, 37),
        workload,
        record: Record::default(),
        at: jiff::Timestamp::UNIX_EPOCH,
        dry_runs: Vec::new(),
        nodes: Vec::new(),
        quotas: Vec::new(),
        heap_checks: Vec::new(),
        oversized_volumes: BTreeSet::new(),
        hazards: Vec::new(),
        page_cache: BTreeSet::new(),
        confirmed: crate::core::record::journal::Confirmed::default(),
        surge_warning: None,
        node_autoscaler: None,
        server_minor: 37,
        missing_permissions: Vec::new(),
        usage_history: Vec::new(),
        usage: CurrentUsage::default(),
        persist: None,
        next_pod: super::preflight::next_pod::NextPod::default(),
        safety: crate::core::preflight::safety::SafetyChecks::default(),
        analysis_check: Ok(None),
        resolved_analysis: None,
        notices: Vec::new(),
        evaluator_notice: None,
        input_warnings: Vec::new(),
        chosen_startup: None,
        not_checked: Vec::new(),
    }
}

/// An HPA that targets 80% utilization of these requests.
pub(crate) fn hpa_on(name: &str, keys: &[ResourceKey]) -> ConflictingController {
    let target =
        |key: &ResourceKey| UtilizationTarget { key: *key, container: None, percent: 80, current_percent: None };
    ConflictingController::Hpa(Hpa {
        name: name.to_owned(),
        targets: keys.iter().map(target).collect(),
        ..Hpa::default()
    })
}

/// The next step that a report of this workload is given.
pub(crate) fn next_step(record: &Record, live: &LiveWorkload, now: jiff::Timestamp) -> Next {
    let LiveWorkload::Present { workload, pods } = live else { return Next::default() };
    let observed = Observed {
        workload,
        record,
        holder: &LeaseHolder::Vacant,
        reports: &Reports::default(),
        server_minor: 37,
        now,
    };
    CurrentState::of(observed, pods.values()).next_step(&RemedyFacts::default())
}

/// Gives the pod the `managedFields` of a resize by kubectl.
pub(crate) fn mark_resized_by_hand(pod: &mut PodView, key: ResourceKey) {
    pod.resized_by = Some("kubectl-patch".into());
    pod.is_resized_by_hand = true;
    pod.slots_resized_by_hand = [Slot { container: "app".to_owned(), key }].into();
}
