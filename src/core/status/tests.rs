//! Tests of workload status without a run, and of lease holders.

use std::time::Duration;

use super::*;
use crate::core::base::time::after;
use crate::core::model::workload::{RelatedWorkload, WorkloadKind, WorkloadView};
use crate::core::record::lease::{LEASE_DURATION, LeaseView};
use crate::core::testing;

const SERVER_MINOR: u32 = 37;

fn reference(kind: WorkloadKind, name: &str) -> WorkloadRef {
    WorkloadRef { kind, namespace: "shop".into(), name: name.into() }
}

fn deployment_status(template: &str, pods: Vec<PodView>) -> Status {
    workload_status(reference(WorkloadKind::Deployment, "web"), Vec::new(), template, pods)
}

fn workload_status(workload: WorkloadRef, related: Vec<RelatedWorkload>, template: &str, pods: Vec<PodView>) -> Status {
    let view = WorkloadView { reference: workload.clone(), related, ..testing::workload(template) };
    let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect();
    let observed = ObservedWorkload::Present(Box::new(view));
    let observation = Observation::new(Timestamp::UNIX_EPOCH, &pods, &observed);
    status(workload, Arc::default(), LeaseHolder::Vacant, SERVER_MINOR, &observation, &BTreeMap::new())
}

#[test]
fn without_a_run_only_what_differs_is_shown() {
    let mut pod = testing::pod(&[("app", "requests.cpu=25m,requests.memory=64Mi")]);
    let by_admission = deployment_status("requests.cpu=20m", vec![pod.clone()]);
    assert_eq!(by_admission.values, []);

    testing::mark_resized_by_hand(&mut pod, ResourceKey::RequestsCpu);
    let same = deployment_status("requests.cpu=25m,requests.memory=64Mi", vec![pod.clone()]);
    assert_eq!(same.values, []);
    let got = deployment_status("requests.cpu=20m,requests.memory=64Mi", vec![pod.clone()]);
    assert_eq!(got.values, [("app".to_owned(), ResourceKey::RequestsCpu)]);
    let want = Drift { template: Some(20), policy: None, spec: Some(25), allocated: Some(25), actual: Some(25) };
    assert_eq!(got.pods[0].drift, [want]);
    assert!(got.pods[0].is_lost_when_replaced());
    // In the spec, but not applied yet.
    pod.generation = 2;
    if let Some(app) = pod.containers.get_mut("app") {
        app.actual = Some(testing::parse_resources("requests.cpu=25m,requests.memory=32Mi"));
    }
    let got = deployment_status("requests.cpu=25m,requests.memory=64Mi", vec![pod]);
    assert_eq!(got.values, [("app".to_owned(), ResourceKey::RequestsMemory)]);
    assert!(!got.pods[0].is_lost_when_replaced());
}

#[test]
fn a_request_defaulted_from_its_limit_is_not_drift() {
    let pod = testing::pod(&[("app", "requests.cpu=25m,limits.cpu=25m")]);
    assert_eq!(deployment_status("limits.cpu=25m", vec![pod]).values, []);
}

#[test]
fn a_holder_with_an_expired_lease_is_not_alive() {
    let lease = LeaseView {
        holder: Some("ana@laptop:1:x".into()),
        version: "1".into(),
        duration: LEASE_DURATION,
        acquired_at: None,
        renewed_at: Some(Timestamp::UNIX_EPOCH),
        idle_time: None,
    };
    let at = |seconds| after(Timestamp::UNIX_EPOCH, Duration::from_secs(seconds));
    assert!(LeaseHolder::of(Some(lease.clone()), at(LEASE_DURATION.as_secs())).is_alive());
    assert!(!LeaseHolder::of(Some(lease), at(LEASE_DURATION.as_secs() + 1)).is_alive());
    assert_eq!(LeaseHolder::of(None, at(0)), LeaseHolder::Vacant);
}

#[test]
fn only_a_replica_set_has_a_parent() {
    let web = RelatedWorkload { reference: reference(WorkloadKind::Deployment, "web"), uid: "w".into() };
    let status = workload_status(reference(WorkloadKind::ReplicaSet, "web-1"), vec![web.clone()], "", Vec::new());
    assert_eq!(status.parent, Some(web.reference));
    let child = RelatedWorkload { reference: reference(WorkloadKind::ReplicaSet, "web-1"), uid: "r".into() };
    assert_eq!(workload_status(reference(WorkloadKind::Deployment, "web"), vec![child], "", Vec::new()).parent, None);
}
