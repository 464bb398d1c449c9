//! The next write for each state, with the controllers' reactions set by hand. `tests/it/contract/templates.rs` and
//! `tests/it/e2e/adopt.rs` cover the controllers themselves.

use jiff::Timestamp;
use serde_json::json;

use super::*;
use crate::core::rollout::adopt::plan::{AdoptionPlan, plan_adoption};
use crate::core::rollout::adopt::preparation::DaemonSetFacts;
use crate::core::testing::{containers, pod};

const OLD: &str = "20m";
const NEW: &str = "30m";

fn template(cpu: &str, image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [
        {"name": "side", "image": "side:1", "resources": {}},
        {"name": "app", "image": image, "resources": {"requests": {"cpu": cpu}}},
    ]}})
}

fn replica_set(name: &str, cpu: &str, replicas: u32) -> ReplicaSet {
    let mut template = template(cpu, "web:1");
    template["metadata"]["labels"]["pod-template-hash"] = name.into();
    let annotations = json!({"deployment.kubernetes.io/revision": "1"});
    ReplicaSet(json!({
        "metadata": {"name": name, "uid": name, "resourceVersion": "5", "annotations": annotations},
        "spec": {"replicas": replicas, "template": template}, "status": {"replicas": replicas},
    }))
}

fn deployment(cpu: &str) -> WorkloadSnapshot {
    WorkloadSnapshot {
        kind: WorkloadKind::Deployment,
        workload: json!({
            "metadata": {"uid": "w", "resourceVersion": "7", "generation": 2},
            "spec": {"template": template(cpu, "web:1")},
            "status": {"observedGeneration": 2, "replicas": 3, "updatedReplicas": 3},
        }),
        replica_sets: vec![replica_set("web-1", OLD, 3)],
        update_revision: Some("1".into()),
        pods: Vec::new(),
        daemon_set: DaemonSetFacts::default(),
    }
}

fn adoption(snapshot: &WorkloadSnapshot) -> Adoption {
    match plan_adoption(snapshot, &containers(&[("app", "requests.cpu=30m")]), None) {
        AdoptionPlan::Adoption(adoption) => *adoption,
        other @ (AdoptionPlan::NotObserved | AdoptionPlan::Refused(_)) => panic!("{other:?}"),
    }
}

/// The paths and values that a patch writes, without its preconditions.
fn operations(write: &AdoptionWrite) -> Vec<(String, Value)> {
    let (AdoptionWrite::Workload(patch) | AdoptionWrite::ReplicaSet { patch, .. } | AdoptionWrite::Pod { patch, .. }) =
        write
    else {
        return Vec::new();
    };
    let ops = patch.as_array().unwrap().iter();
    let ops = ops.filter(|operation| operation["path"] != "/metadata/resourceVersion" && operation["op"] != "test");
    ops.map(|operation| (operation["path"].as_str().unwrap().to_owned(), operation["value"].clone())).collect()
}

fn written(next: AdoptionStep) -> Vec<(String, Value)> {
    let AdoptionStep::Write(writes) = next else { panic!("{next:?}") };
    writes.iter().flat_map(operations).collect()
}

#[test]
fn a_deployment_is_paused_and_patched_before_its_replica_set() {
    let mut snapshot = deployment(OLD);
    let adoption = adoption(&snapshot);
    let block = json!({"requests": {"cpu": NEW}});
    let path = "/spec/template/spec/containers/1/resources".to_owned();
    assert_eq!(
        written(next_step(&adoption, &snapshot)),
        [("/spec/paused".to_owned(), true.into()), (path.clone(), block.clone())],
        "the pause and the template patch must be one write"
    );
    snapshot.workload["spec"]["paused"] = true.into();
    snapshot.workload["spec"]["template"] = template(NEW, "web:1");
    snapshot.workload["status"]["updatedReplicas"] = 0.into();
    // The controller would prefer an older ReplicaSet with the same template.
    snapshot.replica_sets.push(replica_set("web-0", NEW, 0));
    let AdoptionStep::Write(writes) = next_step(&adoption, &snapshot) else { panic!("nothing to write") };
    let deletion = AdoptionWrite::DeleteReplicaSet { name: "web-0".into(), uid: "web-0".into(), version: "5".into() };
    assert_eq!(writes[0], deletion);
    assert_eq!(operations(&writes[1]), [(path, block)]);
    snapshot.replica_sets = vec![replica_set("web-1", NEW, 3)];
    assert_eq!(
        next_step(&adoption, &snapshot),
        AdoptionStep::Wait(AdoptionWait::Controller),
        "resuming now would replace every pod"
    );
    snapshot.workload["status"]["updatedReplicas"] = 3.into();
    assert_eq!(written(next_step(&adoption, &snapshot)), [("/spec/paused".to_owned(), Value::Null)]);
    snapshot.workload["spec"]["paused"] = Value::Null;
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Done);
}

#[test]
fn a_manifest_with_another_image_or_other_values_is_a_normal_rollout() {
    let mut snapshot = deployment(OLD);
    let adoption = Adoption { manifest_deadline: Some(Timestamp::MAX), ..adoption(&snapshot) };
    assert_eq!(written(next_step(&adoption, &snapshot)), [("/spec/paused".to_owned(), true.into())]);
    snapshot.workload["spec"]["paused"] = true.into();
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Wait(AdoptionWait::Manifest));
    for (cpu, image) in [(NEW, "web:2"), ("40m", "web:1")] {
        let mut snapshot = snapshot.clone();
        snapshot.workload["spec"]["template"] = template(cpu, image);
        assert_eq!(
            written(next_step(&adoption, &snapshot)),
            [("/spec/paused".to_owned(), Value::Null)],
            "{cpu} {image}"
        );
        snapshot.workload["spec"]["paused"] = Value::Null;
        assert!(matches!(next_step(&adoption, &snapshot), AdoptionStep::NormalRollout(_)), "{cpu} {image}");
    }
}

#[test]
fn quantities_are_compared_by_value() {
    let mut snapshot = deployment(OLD);
    let adoption = adoption(&snapshot);
    snapshot.workload["spec"]["template"] = template("0.03", "web:1");
    snapshot.replica_sets = vec![replica_set("web-1", NEW, 3)];
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Done);
}

fn snapshot_with_strategy(kind: WorkloadKind, strategy: Value) -> WorkloadSnapshot {
    let mut resized_pod = pod(&[("app", "requests.cpu=30m")]);
    resized_pod.template_hash = Some("old".into());
    let mut snapshot = deployment(OLD);
    snapshot.workload["spec"]["updateStrategy"] = strategy;
    snapshot.workload["status"] = json!({"observedGeneration": 2, "replicas": 1, "updatedReplicas": 1,
        "currentNumberScheduled": 1, "updatedNumberScheduled": 1, "currentRevision": "old", "updateRevision": "old"});
    WorkloadSnapshot {
        kind,
        replica_sets: Vec::new(),
        update_revision: Some("old".into()),
        pods: vec![resized_pod],
        daemon_set: DaemonSetFacts::default(),
        ..snapshot
    }
}

#[rstest::rstest]
#[case::stateful_set(
    WorkloadKind::StatefulSet,
    json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}}),
    json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 2_147_483_647, "maxUnavailable": 1}})
)]
#[case::daemon_set(
    WorkloadKind::DaemonSet,
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}),
    json!({"type": "OnDelete"})
)]
fn pods_are_relabeled_with_the_new_revision(#[case] kind: WorkloadKind, #[case] original: Value, #[case] held: Value) {
    let mut snapshot = snapshot_with_strategy(kind, original.clone());
    let adoption = adoption(&snapshot);
    let strategy_path = "/spec/updateStrategy".to_owned();
    assert_eq!(written(next_step(&adoption, &snapshot))[0], (strategy_path.clone(), held.clone()));
    snapshot.workload["spec"]["updateStrategy"] = held;
    snapshot.workload["spec"]["template"] = template(NEW, "web:1");
    snapshot.workload["metadata"]["generation"] = 3.into();
    assert_eq!(
        next_step(&adoption, &snapshot),
        AdoptionStep::Wait(AdoptionWait::Controller),
        "the new revision hash is not known yet"
    );
    snapshot.workload["status"]["observedGeneration"] = 3.into();
    snapshot.update_revision = Some("new".into());
    let label_path = "/metadata/labels/controller-revision-hash".to_owned();
    assert_eq!(written(next_step(&adoption, &snapshot)), [(label_path, "new".into())]);
    snapshot.pods[0].template_hash = Some("new".into());
    assert_eq!(written(next_step(&adoption, &snapshot)), [(strategy_path, original.clone())]);
    snapshot.workload["spec"]["updateStrategy"] = original;
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Done);
}

#[rstest::rstest]
#[case(deployment(OLD))]
#[case(snapshot_with_strategy(WorkloadKind::StatefulSet, json!({"type": "RollingUpdate"})))]
fn an_added_empty_struct_is_a_normal_rollout(#[case] mut snapshot: WorkloadSnapshot) {
    let adoption = adoption(&snapshot);
    snapshot.workload["spec"]["template"] = template(NEW, "web:1");
    snapshot.workload["spec"]["template"]["spec"]["containers"][1]["securityContext"] = json!({});
    let AdoptionStep::NormalRollout(reason) = next_step(&adoption, &snapshot) else { panic!("not a normal rollout") };
    assert!(reason.contains("more than the"), "{reason}");
}

#[test]
fn a_record_without_the_exact_digest_can_be_resumed() {
    let snapshot = deployment(OLD);
    let adoption = Adoption { exact_template_digest: None, ..adoption(&snapshot) };
    assert_eq!(written(next_step(&adoption, &snapshot))[0], ("/spec/paused".to_owned(), true.into()));
}

#[rstest::rstest]
#[case(WorkloadKind::StatefulSet, json!({"type": "RollingUpdate", "rollingUpdate": {"partition": HOLD_PARTITION}}))]
#[case(WorkloadKind::DaemonSet, json!({"type": "OnDelete"}))]
fn a_terminating_pod_does_not_block_the_release(#[case] kind: WorkloadKind, #[case] held: Value) {
    let mut snapshot = snapshot_with_strategy(kind, json!({"type": "RollingUpdate"}));
    let adoption = adoption(&snapshot);
    snapshot.workload["spec"] = json!({"replicas": 1, "updateStrategy": held, "template": template(NEW, "web:1")});
    (snapshot.update_revision, snapshot.pods[0].template_hash) = (Some("new".into()), Some("new".into()));
    // The status counts two pods; the one that `snapshot.pods` lacks is terminating.
    snapshot.workload["status"] = json!({"observedGeneration": 2, "replicas": 2, "currentNumberScheduled": 2, "currentRevision": "old", "updateRevision": "new"});
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Wait(AdoptionWait::Controller));
    snapshot.workload["status"]["updatedReplicas"] = 1.into();
    snapshot.workload["status"]["updatedNumberScheduled"] = 1.into();
    assert_eq!(
        written(next_step(&adoption, &snapshot)),
        [("/spec/updateStrategy".to_owned(), json!({"type": "RollingUpdate"}))]
    );
}

#[test]
fn the_dry_run_detects_a_mutated_replica_set() {
    let snapshot = deployment(OLD);
    let adoption = adoption(&snapshot);
    let writes = dry_run_writes(&adoption, &snapshot);
    let [AdoptionWrite::Workload(_), write @ AdoptionWrite::ReplicaSet { .. }] = &writes[..] else {
        panic!("{writes:?}")
    };
    let mut response = replica_set("web-1", NEW, 3).0;
    assert!(!adoption.is_mutated_by_admission(&snapshot, write, &response));
    response["spec"]["template"]["spec"]["enableServiceLinks"] = false.into();
    assert!(adoption.is_mutated_by_admission(&snapshot, write, &response));
}

/// The template is restored and the pods are relabelled, but the controller keeps the revision of the failed values.
#[rstest::rstest]
#[case::below_a_partition(3, "/status/currentRevision")]
#[case::without_a_partition(0, "")]
fn an_undo_resets_the_current_revision_if_a_pod_is_down(#[case] partition: u32, #[case] want: &str) {
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}});
    let mut snapshot = snapshot_with_strategy(WorkloadKind::StatefulSet, json!({"type": "RollingUpdate"}));
    let undo = Adoption { strategy: strategy.clone(), ..adoption(&snapshot).reversed() };
    snapshot.workload["spec"]["updateStrategy"] = strategy;
    snapshot.workload["status"]["currentRevision"] = "failed".into();
    snapshot.workload["status"]["updateRevision"] = "restored".into();
    snapshot.pods[0].ready_since = None;
    let step = next_step(&undo, &snapshot);
    if want.is_empty() {
        return assert_eq!(step, AdoptionStep::Done);
    }
    let patch = with_resource_version(&json!("7"), vec![json!({"op": "add", "path": want, "value": "restored"})]);
    assert_eq!(step, AdoptionStep::Write(vec![AdoptionWrite::Status(patch)]));
}
