//! The rules of a preparation that no simulated controller reaches.

use jiff::Timestamp;
use rstest::rstest;
use serde_json::{Value, json};

use super::*;
use crate::core::model::pod::PodUid;
use crate::core::rollout::adopt::{
    AdoptionPlan, AdoptionStep, AdoptionWait, AdoptionWrite, never_held, next_step, plan_adoption,
};
use crate::core::testing::{containers, pod};

/// Its template has 200m, and both pods have 100m.
fn daemon_set() -> WorkloadSnapshot {
    let container = json!({"name": "app", "args": ["a && b >c"], "resources": {"requests": {"cpu": "200m"}}});
    let applied = json!({"operation": "Apply", "fieldsV1": {"f:spec": {"f:updateStrategy": {"f:type": {}}}}});
    let workload = json!({
        "metadata": {"name": "agent", "uid": "1", "generation": 4, "annotations": {GENERATION_ANNOTATION: "4"}, "managedFields": [applied]},
        "spec": {"updateStrategy": {"type": "RollingUpdate"}, "template": {"spec": {"containers": [container]}}},
        "status": {"observedGeneration": 4, "updatedNumberScheduled": 2, "currentNumberScheduled": 2, "desiredNumberScheduled": 2},
    });
    let pods = ["a", "b"].map(|name| PodView {
        name: name.into(),
        uid: PodUid::new(name),
        template_hash: Some("old".into()),
        template_generation: Some(3),
        ..pod(&[("app", "requests.cpu=100m")])
    });
    WorkloadSnapshot {
        update_revision: Some("old".into()),
        pods: pods.into(),
        ..WorkloadSnapshot::new(WorkloadKind::DaemonSet, workload)
    }
}

fn planned(snapshot: &WorkloadSnapshot) -> Adoption {
    let plan = plan_adoption(snapshot, &containers(&[("app", "requests.cpu=100m")]), Some(Timestamp::MAX));
    let AdoptionPlan::Adoption(adoption) = plan else { panic!("{plan:?}") };
    *adoption
}

fn mark(pod: &mut PodView, adoption: &Adoption) {
    pod.template_hash = Some(adoption.preparation.as_ref().unwrap().hash.as_str().into());
    pod.template_generation = Some(4);
}

#[test]
fn the_first_pod_gets_both_labels_in_one_patch() {
    let snapshot = daemon_set();
    let adoption = planned(&snapshot);

    let AdoptionStep::Prepare(writes) = next_step(&adoption, &snapshot) else { panic!() };

    let [AdoptionWrite::Pod { patch, .. }] = &writes[..] else { panic!("{writes:?}") };
    let values = patch.as_array().unwrap().iter().map(|operation| operation["value"].as_str().unwrap());
    assert_eq!(values.collect::<Vec<_>>(), ["a", &adoption.preparation.unwrap().hash, "4"]);
}

#[test]
fn no_second_pod_is_marked_if_the_controller_ignores_the_generation() {
    let mut snapshot = daemon_set();
    let adoption = planned(&snapshot);
    mark(&mut snapshot.pods[0], &adoption);

    snapshot.workload["status"]["updatedNumberScheduled"] = 1.into();
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::Wait(AdoptionWait::Controller));

    snapshot.pods.remove(0);
    assert_eq!(next_step(&adoption, &snapshot), AdoptionStep::FirstPodLost);
}

#[test]
fn the_revision_is_encoded_as_go_does() {
    let snapshot = daemon_set();

    let write = revision::create(&planned(&snapshot), &snapshot, "next");

    let Some(AdoptionWrite::CreateRevision { body }) = write else { panic!("{write:?}") };
    let container = r#"{"args":["a \u0026\u0026 b \u003ec"],"name":"app","resources":{"requests":{"cpu":"100m"}}}"#;
    assert!(body.contains(&format!(r#"{{"$patch":"replace","spec":{{"containers":[{container}]}}}}"#)), "{body}");
}

#[rstest]
#[case::possible(json!("4"), None, false)]
#[case::no_generation(Value::Null, None, true)]
#[case::no_permission(json!("4"), Some("needs permission"), true)]
fn without_a_preparation_it_is_never_held(
    #[case] generation: Value,
    #[case] problem: Option<&str>,
    #[case] want: bool,
) {
    let mut snapshot = daemon_set();
    snapshot.workload["metadata"]["annotations"][GENERATION_ANNOTATION] = generation;
    snapshot.daemon_set.access_problem = problem.map(str::to_owned);
    assert_eq!(never_held(&snapshot).is_some(), want);
}

#[test]
fn a_daemon_set_that_can_be_held_is_not_prepared() {
    let mut snapshot = daemon_set();
    snapshot.workload["metadata"]["managedFields"] = json!([]);
    assert_eq!(planned(&snapshot).preparation, None);
}

#[rstest]
#[case::other_binary_unit(json!("1024Mi"), "1Gi", false)]
#[case::decimal(json!("500M"), "500M", false)]
#[case::bytes(json!(134_217_728), "128Mi", true)]
#[case::fraction_of_a_byte(json!("1.2Gi"), "1288490188", true)]
fn a_unit_that_the_revision_lacks_is_foreseen(#[case] written: Value, #[case] amount: &str, #[case] want: bool) {
    let snapshot = daemon_set();
    let mut manifest = snapshot.workload.clone();
    manifest["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["memory"] = written;
    let changes = containers(&[("app", &format!("requests.memory={amount}"))]);
    assert_eq!(snapshot.unexpected_unit(&manifest, &changes).is_some(), want);
}
