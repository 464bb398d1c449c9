//! Refusals, and undoing an adoption from any point.

use rstest::rstest;
use serde_json::{Value, json};

use super::*;
use crate::core::adopt::{AdoptionStep, ReplicaSet, next_step};
use crate::core::persist::ResourceBlock;
use crate::core::testing::{containers, pod};

fn template(cpu: &str) -> Value {
    json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]}})
}

fn deployment(cpu: &str, set_cpu: &str) -> WorkloadSnapshot {
    let set =
        json!({"metadata": {"name": "web-1", "uid": "r"}, "spec": {"replicas": 1, "template": template(set_cpu)}});
    let workload = json!({
        "metadata": {"uid": "w", "generation": 1}, "spec": {"template": template(cpu)},
        "status": {"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1},
    });
    WorkloadSnapshot {
        kind: WorkloadKind::Deployment,
        workload,
        replica_sets: vec![ReplicaSet(set)],
        update_revision: None,
        pods: Vec::new(),
    }
}

fn planned_adoption(snapshot: &WorkloadSnapshot) -> Result<Adoption, String> {
    match plan_adoption(snapshot, &containers(&[("app", "requests.cpu=30m")]), None) {
        AdoptionPlan::Adoption(adoption) => Ok(*adoption),
        AdoptionPlan::Refused(reason) => Err(reason),
        AdoptionPlan::NotObserved => Err("not observed".to_owned()),
    }
}

#[test]
fn a_paused_or_updating_deployment_is_refused() {
    let mut snapshot = deployment("20m", "20m");
    assert!(planned_adoption(&snapshot).is_ok());
    snapshot.workload["spec"]["paused"] = true.into();
    assert_eq!(planned_adoption(&snapshot).unwrap_err(), "is paused: run `kubectl rollout resume` first");
    let in_progress = "has a rollout in progress: wait for it with `kubectl rollout status`";
    assert_eq!(planned_adoption(&deployment("25m", "20m")).unwrap_err(), in_progress);
    let mut two_replica_sets = deployment("20m", "20m");
    two_replica_sets.replica_sets.extend(deployment("20m", "25m").replica_sets);
    assert_eq!(planned_adoption(&two_replica_sets).unwrap_err(), in_progress);
    let mut unobserved = deployment("20m", "20m");
    unobserved.workload["metadata"]["generation"] = 2.into();
    assert_eq!(planned_adoption(&unobserved).unwrap_err(), "not observed");
}

#[rstest]
#[case(json!({"type": "OnDelete"}), "with the OnDelete strategy, they stay until they are deleted")]
#[case(json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}), "its partition excludes them")]
#[case(json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}), "wait for the rollout with `kubectl rollout status`")]
fn pods_of_an_older_template_are_named(#[case] strategy: Value, #[case] reason: &str) {
    let mut snapshot = deployment("20m", "20m");
    let mut old = pod(&[("app", "requests.cpu=20m")]);
    (old.name, old.template_hash) = ("db-0".into(), Some("old".into()));
    snapshot.workload["spec"]["updateStrategy"] = strategy;
    let mut snapshot = WorkloadSnapshot {
        kind: WorkloadKind::StatefulSet,
        update_revision: Some("new".into()),
        pods: vec![old],
        ..snapshot
    };
    assert_eq!(planned_adoption(&snapshot).unwrap_err(), format!("has pods of an older template (db-0): {reason}"));
    snapshot.update_revision = Some("old".into());
    assert!(planned_adoption(&snapshot).is_ok(), "a partition or OnDelete alone is allowed");
}

#[rstest]
#[case(WorkloadKind::StatefulSet, "updateStrategy", json!({"type": "Recreate"}), Some("has updateStrategy Recreate"))]
#[case(WorkloadKind::DaemonSet, "updateStrategy", json!({"type": "Surge"}), Some("has updateStrategy Surge"))]
#[case(WorkloadKind::Deployment, "strategy", json!({"type": "InPlace"}), Some("has strategy InPlace"))]
#[case(WorkloadKind::Deployment, "strategy", json!({"type": "Recreate"}), None)]
#[case::missing_pod(WorkloadKind::StatefulSet, "updateStrategy", json!({"rollingUpdate": {"partition": 1}}), Some("has a partition"))]
fn only_known_strategies_are_allowed(
    #[case] kind: WorkloadKind,
    #[case] field: &str,
    #[case] strategy: Value,
    #[case] want: Option<&str>,
) {
    let mut snapshot = WorkloadSnapshot { kind, ..deployment("20m", "20m") };
    snapshot.workload["spec"][field] = strategy;
    let refusal = planned_adoption(&snapshot).err();
    assert_eq!(refusal.is_some(), want.is_some(), "{refusal:?}");
    assert!(refusal.unwrap_or_default().starts_with(want.unwrap_or_default()));
}

#[test]
fn undo_requires_the_adopted_values_in_the_template() {
    let snapshot = deployment("20m", "20m");
    let adoption = planned_adoption(&snapshot).unwrap();
    assert_eq!(plan_undo(&adoption, &snapshot), None, "already restored");
    assert_eq!(plan_undo(&adoption, &deployment("99m", "99m")), None, "the template has changed since");
    let mut adopted = deployment("30m", "30m");
    let Some(AdoptionPlan::Adoption(undo)) = plan_undo(&adoption, &adopted) else { panic!("no undo plan") };
    assert_eq!((&undo.desired, &undo.previous, undo.is_undo), (&adoption.previous, &adoption.desired, true));
    adopted.workload["spec"]["paused"] = true.into();
    let paused = "is paused: run `kubectl rollout resume` first".to_owned();
    assert_eq!(
        plan_undo(&adoption, &adopted),
        Some(AdoptionPlan::Refused(paused)),
        "paused by the user after the adoption"
    );
    adopted.workload["metadata"]["labels"] = json!({"argocd.argoproj.io/instance": "shop"});
    let reason =
        "is managed by Argo CD: revert the change in git and apply it under `kubectl kapr adopt`, which keeps the pods"
            .to_owned();
    assert_eq!(plan_undo(&adoption, &adopted), Some(AdoptionPlan::Refused(reason)));
}

#[test]
fn an_unfinished_adoption_is_undone_from_any_point() {
    let snapshot = deployment("20m", "20m");
    let undo = planned_adoption(&snapshot).unwrap().reversed();
    assert_eq!(next_step(&undo, &snapshot), AdoptionStep::Done, "nothing was written");
    let held = |cpu, set_cpu| {
        let mut held = deployment(cpu, set_cpu);
        held.workload["spec"]["paused"] = true.into();
        held
    };
    let writes = |next: AdoptionStep| format!("{next:?}");
    assert!(writes(next_step(&undo, &held("30m", "20m"))).contains("20m"), "must restore the old values");
    assert!(writes(next_step(&undo, &held("20m", "20m"))).contains("remove"), "must release the hold");
    let mut image = held("30m", "20m");
    image.workload["spec"]["template"]["spec"]["containers"][0]["image"] = "web:2".into();
    assert!(
        writes(next_step(&undo, &image)).contains("remove"),
        "must release the hold after a manifest changed more than the values"
    );

    // A template that another tool applied stays, and the ReplicaSet follows it.
    let with_manifest = Adoption { manifest_deadline: Some(Timestamp::MAX), ..undo };
    let first = writes(next_step(&with_manifest, &held("30m", "20m")));
    assert!(first.contains("ReplicaSet") && first.contains("30m"), "{first}");
    assert!(writes(next_step(&with_manifest, &held("30m", "30m"))).contains("remove"), "must release the hold");
    assert_eq!(next_step(&with_manifest, &deployment("30m", "30m")), AdoptionStep::Done);
}

/// Others may change the rest of the strategy during the hold.
#[test]
fn release_restores_only_the_hold_field() {
    let with = |kind, strategy: Value| {
        let mut snapshot = WorkloadSnapshot { kind, update_revision: Some("new".into()), ..deployment("30m", "30m") };
        snapshot.workload["spec"]["updateStrategy"] = strategy;
        snapshot
    };
    let daemon_set = planned_adoption(&with(
        WorkloadKind::DaemonSet,
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1}}),
    ));
    let held = with(WorkloadKind::DaemonSet, json!({"type": "OnDelete", "rollingUpdate": {"maxUnavailable": "50%"}}));
    let released = held.strategy_without_hold(&daemon_set.unwrap());
    assert_eq!(released, json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}));
    let stateful_set = planned_adoption(&with(WorkloadKind::StatefulSet, json!({"type": "RollingUpdate"}))).unwrap();
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": i32::MAX, "maxUnavailable": 2}});
    let released = with(WorkloadKind::StatefulSet, strategy).strategy_without_hold(&stateful_set);
    assert_eq!(released, json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 2}}));
    // A partition that a user sets while the manifest is awaited is kept.
    let waiting = Adoption { manifest_deadline: Some(Timestamp::MAX), ..stateful_set };
    let mut changed =
        with(WorkloadKind::StatefulSet, json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}}));
    changed.workload["spec"]["template"] = template("30m");
    let waiting = Adoption {
        desired: waiting.previous.clone().into_keys().map(|name| (name, ResourceBlock::default())).collect(),
        ..waiting
    };
    assert!(matches!(next_step(&waiting, &changed), AdoptionStep::NormalRollout(_)));
}

#[test]
fn a_strategy_changed_by_the_user_is_kept() {
    let strategy =
        |unavailable: u32| json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": unavailable}});
    let at = |cpu, unavailable| {
        let mut snapshot = WorkloadSnapshot { kind: WorkloadKind::DaemonSet, ..deployment(cpu, cpu) };
        snapshot.update_revision = Some("new".into());
        snapshot.workload["spec"]["updateStrategy"] = strategy(unavailable);
        snapshot
    };
    let adoption = planned_adoption(&at("20m", 1)).unwrap();
    assert_eq!(next_step(&adoption, &at("30m", 2)), AdoptionStep::Done, "the old strategy must not be restored");
    let Some(AdoptionPlan::Adoption(undo)) = plan_undo(&adoption, &at("30m", 2)) else { panic!("no undo plan") };
    assert_eq!(undo.strategy, strategy(2));
}

#[rstest]
#[case::nothing(json!({}), None)]
#[case::applied(
    json!({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": r#"{"spec":{"updateStrategy":{"type":"RollingUpdate"}}}"#}}),
    Some("spec.updateStrategy.type")
)]
#[case::server_side(
    json!({"managedFields": [{"operation": "Apply", "fieldsV1": {"f:spec": {"f:updateStrategy": {"f:type": {}}}}}]}),
    Some("spec.updateStrategy.type")
)]
// Server defaults are owned by the manager that created the object.
#[case::created(
    json!({"managedFields": [{"operation": "Update", "fieldsV1": {"f:spec": {"f:updateStrategy": {"f:type": {}}}}}]}),
    None
)]
fn a_manifest_that_sets_the_hold_field_is_detected(#[case] meta: Value, #[case] want: Option<&str>) {
    let snapshot = WorkloadSnapshot { kind: WorkloadKind::DaemonSet, ..deployment("20m", "20m") };
    let snapshot = WorkloadSnapshot { workload: json!({"metadata": meta}), ..snapshot };
    assert_eq!(snapshot.hold_field_in_manifest(), want);
}
