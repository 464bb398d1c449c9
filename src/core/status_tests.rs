//! Tests of workload status without a run, and of lease holders.

use super::*;
use crate::core::lock::LEASE_DURATION;
use crate::core::testing;
use crate::core::time::after;
use crate::core::workload::{Relative, WorkloadView};

fn reference(kind: WorkloadKind, name: &str) -> WorkloadRef {
    WorkloadRef { kind, namespace: "shop".into(), name: name.into() }
}

fn picture(template: &str, pods: Vec<PodView>) -> Status {
    picture_of(reference(WorkloadKind::Deployment, "web"), Vec::new(), template, pods)
}

fn picture_of(workload: WorkloadRef, relatives: Vec<Relative>, template: &str, pods: Vec<PodView>) -> Status {
    let view = WorkloadView { reference: workload.clone(), relatives, ..testing::workload(template) };
    let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect();
    let seen = WorkloadSighting::Present(Box::new(view));
    let observation = Observation::new(Timestamp::UNIX_EPOCH, &pods, &seen);
    status(workload, Arc::default(), Operator::Nobody, 37, &observation, &BTreeMap::new())
}

#[test]
fn without_a_run_only_what_differs_is_shown() {
    let mut pod = testing::pod(&[("app", "requests.cpu=25m,requests.memory=64Mi")]);
    let same = picture("requests.cpu=25m,requests.memory=64Mi", vec![pod.clone()]);
    assert_eq!(same.values, []);
    let got = picture("requests.cpu=20m,requests.memory=64Mi", vec![pod.clone()]);
    assert_eq!(got.values, [("app".to_owned(), Key::RequestsCpu)]);
    let want = Drift { template: Some(20), policy: None, spec: Some(25), allocated: Some(25), actual: Some(25) };
    assert_eq!(got.pods[0].drift, [want]);
    assert!(got.pods[0].is_lost_when_replaced());
    // In the spec, but not applied yet.
    if let Some(app) = pod.containers.get_mut("app") {
        app.actual = Some(testing::block("requests.cpu=25m,requests.memory=32Mi"));
    }
    let got = picture("requests.cpu=25m,requests.memory=64Mi", vec![pod]);
    assert_eq!(got.values, [("app".to_owned(), Key::RequestsMemory)]);
    assert!(!got.pods[0].is_lost_when_replaced());
}

#[test]
fn a_request_that_the_server_adds_beside_a_limit_is_no_drift() {
    let pod = testing::pod(&[("app", "requests.cpu=25m,limits.cpu=25m")]);
    assert_eq!(picture("limits.cpu=25m", vec![pod]).values, []);
}

#[test]
fn a_holder_with_an_expired_lease_is_not_active() {
    let lease = LeaseView {
        holder: Some("ana@laptop:1:x".into()),
        version: "1".into(),
        duration: LEASE_DURATION,
        acquired_at: None,
        renewed_at: Some(Timestamp::UNIX_EPOCH),
    };
    let at = |seconds| after(Timestamp::UNIX_EPOCH, Duration::from_secs(seconds));
    assert!(Operator::of(Some(lease.clone()), at(60)).is_at_work());
    assert!(!Operator::of(Some(lease), at(61)).is_at_work());
    assert_eq!(Operator::of(None, at(0)), Operator::Nobody);
}

#[test]
fn only_a_replica_set_has_a_parent() {
    let web = Relative { reference: reference(WorkloadKind::Deployment, "web"), uid: "w".into() };
    let picture = picture_of(reference(WorkloadKind::ReplicaSet, "web-1"), vec![web.clone()], "", Vec::new());
    assert_eq!(picture.parent, Some(web.reference));
    let old = Relative { reference: reference(WorkloadKind::ReplicaSet, "web-1"), uid: "r".into() };
    assert_eq!(picture_of(reference(WorkloadKind::Deployment, "web"), vec![old], "", Vec::new()).parent, None);
}
