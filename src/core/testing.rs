//! Builders for unit tests.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::before::{Decided, Facts};
use super::journal::{Record, RunStarted};
use super::plan::plan;
use super::pod::{
    ContainerRole, ContainerState, ContainerView, Fractions, PodPhase, PodUid, PodView, QosClass, RestartsOn,
};
use super::policy::Policy;
use super::quantity::{Bytes, Millicores};
use super::resources::{ContainerResources, Key, Resources};
use super::revision::Revision;
use super::scaler::{Scaler, Share};
use super::workload::{Rival, WorkloadKind, WorkloadRef, WorkloadView};

/// Parses `requests.cpu=250m,limits.memory=1Gi`.
pub fn block(text: &str) -> Resources {
    let mut out = Resources::default();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (path, value) = part.split_once('=').unwrap();
        let key = Key::ALL.into_iter().find(|key| key.path() == path).unwrap();
        let value =
            if key.is_cpu() { Millicores::parse(value).unwrap().get() } else { Bytes::parse(value).unwrap().get() };
        out.set(key, Some(value));
    }
    out
}

/// Containers by name, each in the form of [`block`].
pub fn containers(list: &[(&str, &str)]) -> ContainerResources {
    list.iter().map(|(name, text)| ((*name).to_owned(), block(text))).collect()
}

/// Any block with small values, each of which may be absent.
pub fn any_block() -> impl Strategy<Value = Resources> {
    proptest::array::uniform4(proptest::option::of(0u64..4)).prop_map(|values| {
        let mut out = Resources::default();
        for (key, value) in Key::ALL.into_iter().zip(values) {
            out.set(key, value);
        }
        out
    })
}

/// A running, ready regular container with these values, never restarted.
pub fn container(desired: Resources) -> ContainerView {
    ContainerView {
        role: ContainerRole::Regular,
        position: 0,
        desired,
        allocated: Some(desired.requests),
        actual: Some(desired),
        restarts_on: RestartsOn::default(),
        fractions: Fractions::default(),
        is_boosted: false,
        restart_count: 0,
        state: ContainerState::Running { since: None, ready: true },
        last_end: None,
    }
}

/// The first run of a workload, with no values. Tests override what they need.
pub fn run_started() -> RunStarted {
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
        whole_pods: false,
        program: "0".into(),
    }
}

/// The Deployment `api` in the namespace `shop`, with a template whose container `app` has these values.
pub fn workload(template: &str) -> WorkloadView {
    WorkloadView {
        reference: WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "api".into() },
        uid: "w".into(),
        terminating: false,
        replicas: 1,
        template: containers(&[("app", template)]),
        own: Resources::default(),
        carries: None,
        template_hash: None,
        pod_owners: BTreeSet::from(["rs-uid".to_owned()]),
        selector: String::new(),
        pod_labels: BTreeMap::new(),
        rivals: Vec::new(),
        relatives: Vec::new(),
        stale_hash: None,
        is_paused: false,
        delivery: None,
    }
}

/// A running, ready pod `web-0` with these containers and the resulting `QosClass`.
pub fn pod(list: &[(&str, &str)]) -> PodView {
    let containers = list.iter().map(|(name, text)| ((*name).into(), container(block(text)))).collect();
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
        phase: PodPhase::Running,
        terminating: false,
        qos: QosClass::BestEffort,
        preempts_below: None,
        oddity: None,
        own: Resources::default(),
        ready_since: Some(jiff::Timestamp::UNIX_EPOCH),
        resize_pending: None,
        resize_in_progress: None,
        resized_by: None,
        containers,
    };
    pod.qos = super::qos::qos_class(pod.containers.values().map(|container| &container.desired));
    pod
}

/// A recommendation with default settings. Names are not validated.
pub fn decided(workload: &WorkloadRef, target: &ContainerResources) -> Decided {
    let recommendation = serde_json::json!({"workload": workload, "containers": target});
    Decided {
        recommendation: serde_json::from_value(recommendation).unwrap(),
        policy: Policy::default(),
        origin: "--set".into(),
    }
}

/// A preflight report with only the pod plan, on 1.37.
pub fn facts(workload: WorkloadView, pods: &[PodView], decided: &Decided) -> Facts {
    Facts {
        plan: plan(&workload, pods, decided.recommendation.containers(), &decided.policy, 37),
        workload,
        record: Record::default(),
        answers: Vec::new(),
        nodes: Vec::new(),
        quotas: Vec::new(),
        runtimes: Vec::new(),
        oversized_volumes: BTreeSet::new(),
        surge_warning: None,
        node_scaler: None,
        server_minor: 37,
        lacks: Vec::new(),
        past: Vec::new(),
        next_pods: None,
        safety: super::evidence::preflight::Safety::default(),
        metrics: Ok(None),
        warnings: Vec::new(),
    }
}

/// An HPA that targets 80% utilization of these requests.
pub fn scaler(name: &str, keys: &[Key]) -> Rival {
    let share = |key: &Key| Share { key: *key, container: None, percent: 80, used: None };
    Rival::Hpa(Scaler { name: name.to_owned(), shares: keys.iter().map(share).collect(), ..Scaler::default() })
}
