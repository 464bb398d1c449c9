//! The writes for an Argo Rollout, and the configurations that are refused.

use rstest::rstest;

use super::*;
use crate::core::model::workload::WorkloadKind;
use crate::core::rollout::adopt::preparation::DaemonSetFacts;
use crate::core::rollout::adopt::{AdoptionPlan, next_step, plan_adoption};
use crate::core::testing::containers;

fn template(cpu: &str) -> Value {
    let app = json!({"name": "app", "image": "web:1", "resources": {"requests": {"cpu": cpu}, "limits": {"cpu": 1}}});
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [app]}})
}

fn replica_set(hash: &str, cpu: &str, replicas: u32) -> ReplicaSet {
    let mut template = template(cpu);
    template["metadata"]["labels"][HASH] = hash.into();
    template["spec"]["dnsPolicy"] = "ClusterFirst".into();
    let metadata = json!({"name": hash, "uid": hash, "resourceVersion": "5", "labels": {HASH: hash}});
    ReplicaSet(json!({"metadata": metadata, "spec": {"replicas": replicas, "template": template}}))
}

fn rollout() -> WorkloadSnapshot {
    let workload = json!({
        "metadata": {"uid": "w", "resourceVersion": "7", "generation": 2},
        "spec": {"template": template("20m"), "strategy": {"canary": {"steps": [{"setWeight": 10}, {"analysis": {}}]}}},
        "status": {"observedGeneration": "2", "stableRS": "one", "currentPodHash": "one", "replicas": 3, "updatedReplicas": 3},
    });
    let replica_sets = vec![replica_set("one", "20m", 3)];
    WorkloadSnapshot {
        kind: WorkloadKind::Rollout,
        workload,
        replica_sets,
        update_revision: None,
        pods: Vec::new(),
        daemon_set: DaemonSetFacts::default(),
    }
}

fn planned_adoption(snapshot: &WorkloadSnapshot) -> Result<Adoption, String> {
    match plan_adoption(snapshot, &containers(&[("app", "requests.cpu=30m")]), None) {
        AdoptionPlan::Adoption(adoption) => Ok(*adoption),
        AdoptionPlan::Refused(reason) => Err(reason.to_data()),
        AdoptionPlan::NotObserved => panic!("not observed"),
    }
}

/// Applies the single next write to `snapshot`, and returns a label for it.
fn apply_next(adoption: &Adoption, snapshot: &mut WorkloadSnapshot) -> String {
    let AdoptionStep::Write(writes) = next_step(adoption, snapshot) else {
        panic!("{:?}", next_step(adoption, snapshot))
    };
    let apply = |object: &mut Value, patch: &Value| {
        for operation in patch.as_array().unwrap() {
            let (parent, key) = operation["path"].as_str().unwrap().rsplit_once('/').unwrap();
            object.pointer_mut(parent).unwrap()[key] = operation["value"].clone();
        }
    };
    match &writes[..] {
        [write @ (AdoptionWrite::Workload(patch) | AdoptionWrite::Status(patch))] => {
            apply(&mut snapshot.workload, patch);
            if matches!(write, AdoptionWrite::Status(_)) { "status" } else { "rollout" }.to_owned()
        }
        [AdoptionWrite::ReplicaSet { name, patch }] => {
            apply(&mut snapshot.replica_sets.iter_mut().find(|set| set.name() == name).unwrap().0, patch);
            format!("patch {name}")
        }
        [AdoptionWrite::DeleteReplicaSet { name, .. }] => {
            snapshot.replica_sets.retain(|set| set.name() != name);
            format!("delete {name}")
        }
        other => panic!("{other:?}"),
    }
}

/// The template and the stable ReplicaSet have the values; the controller's empty ReplicaSet still exists.
fn after_replica_set_edit() -> (Adoption, WorkloadSnapshot) {
    let mut snapshot = rollout();
    let adoption = planned_adoption(&snapshot).unwrap();
    assert_eq!(apply_next(&adoption, &mut snapshot), "rollout");
    snapshot.workload["metadata"]["generation"] = 3.into();
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Wait(AdoptionWait::Controller));
    snapshot.workload["status"]["observedGeneration"] = "3".into();
    snapshot.workload["status"]["currentPodHash"] = "two".into();
    snapshot.replica_sets.push(replica_set("two", "30m", 0));
    assert_eq!(apply_next(&adoption, &mut snapshot), "patch one");
    (adoption, snapshot)
}

#[test]
fn the_old_hash_is_retired_before_the_rollout_resumes() {
    let (adoption, mut snapshot) = after_replica_set_edit();
    assert_eq!(apply_next(&adoption, &mut snapshot), "delete two");
    assert_eq!(
        next_step(&adoption, &snapshot),
        AdoptionStep::Wait(AdoptionWait::Controller),
        "resuming now would replace every pod"
    );
    snapshot.workload["status"]["currentPodHash"] = "one".into();
    assert_eq!(apply_next(&adoption, &mut snapshot), "status");
    assert_eq!((collision_count(&snapshot), snapshot.is_held()), (1, true));
    assert_eq!(apply_next(&adoption, &mut snapshot), "rollout");
    assert_eq!((next_step(&adoption, &snapshot), snapshot.is_held()), (AdoptionStep::Done, false));
}

#[test]
fn undoing_an_unfinished_edit_keeps_the_hash() {
    let (adoption, mut snapshot) = after_replica_set_edit();
    let reversed = adoption.reversed();
    assert_eq!(apply_next(&reversed, &mut snapshot), "rollout");
    snapshot.workload["status"]["currentPodHash"] = "one".into();
    assert_eq!([apply_next(&reversed, &mut snapshot), apply_next(&reversed, &mut snapshot)], ["patch one", "rollout"]);
    assert_eq!((next_step(&reversed, &snapshot), collision_count(&snapshot)), (AdoptionStep::Done, 0));
}

#[test]
fn the_old_hash_is_also_retired_before_a_normal_update() {
    let (adoption, mut snapshot) = after_replica_set_edit();
    snapshot.workload["spec"]["template"]["spec"]["containers"][0]["image"] = "web:2".into();
    assert_eq!([apply_next(&adoption, &mut snapshot), apply_next(&adoption, &mut snapshot)], ["status", "rollout"]);
    assert!(matches!(next_step(&adoption, &snapshot), AdoptionStep::NormalRollout(_)));
}

#[test]
fn an_equivalent_rewrite_of_the_template_does_not_stop_the_adoption() {
    let (adoption, mut snapshot) = after_replica_set_edit();
    let app = &mut snapshot.workload["spec"]["template"]["spec"]["containers"][0];
    (app["tty"], app["resources"]["limits"]["cpu"]) = (false.into(), "1".into());
    assert_eq!(apply_next(&adoption, &mut snapshot), "delete two");
}

#[rstest]
#[case("/spec/strategy", json!({"blueGreen": {"activeService": "web"}}), "is not a canary Rollout")]
#[case("/spec/strategy/canary", json!({"antiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {}}}), "sets antiAffinity")]
#[case("/spec/strategy/canary/steps/0", json!({"experiment": {}}), "canary step (experiment)")]
#[case("/spec/template/spec/containers/0/image", json!("mirror/web:1"), "in .spec.template.spec.containers[0].image,")]
#[case("/status/currentPodHash", json!("two"), "is in the middle of an update")]
#[case("/spec", json!({"workloadRef": {"kind": "Deployment"}}), "(workloadRef)")]
fn unsafe_configurations_are_refused(#[case] path: &str, #[case] value: Value, #[case] reason: &str) {
    let mut snapshot = rollout();
    *snapshot.workload.pointer_mut(path).unwrap() = value;
    let refusal = planned_adoption(&snapshot).unwrap_err();
    assert!(refusal.contains(reason), "{refusal}");
}

#[test]
fn stable_metadata_is_not_a_difference() {
    let mut snapshot = rollout();
    snapshot.replica_sets[0].0["spec"]["template"]["metadata"]["labels"]["role"] = "stable".into();
    assert!(planned_adoption(&snapshot).unwrap_err().contains(".metadata.labels.role"));
    snapshot.replica_sets[0].0["metadata"]["annotations"] =
        json!({EPHEMERAL_METADATA: r#"{"labels":{"role":"stable"}}"#});
    assert!(planned_adoption(&snapshot).is_ok());
}
