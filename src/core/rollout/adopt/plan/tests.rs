//! Refusals, and undoing an adoption from any point.

use rstest::rstest;
use serde_json::{Value, json};

use super::*;
use crate::core::record::persist::ResourceBlock;
use crate::core::rollout::adopt::preparation::DaemonSetFacts;
use crate::core::rollout::adopt::{AdoptionStep, ReplicaSet, next_step};
use crate::core::testing::{containers, pod};

fn template(cpu: &str) -> Value {
    json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]}})
}

fn deployment(cpu: &str, replica_set_cpu: &str) -> WorkloadSnapshot {
    let spec = json!({"replicas": 1, "template": template(replica_set_cpu)});
    let set = json!({"metadata": {"name": "web-1", "uid": "r"}, "spec": spec});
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
        daemon_set: DaemonSetFacts::default(),
    }
}

fn planned_adoption(snapshot: &WorkloadSnapshot) -> Result<Adoption, String> {
    match plan_adoption(snapshot, &containers(&[("app", "requests.cpu=30m")]), None) {
        AdoptionPlan::Adoption(adoption) => Ok(*adoption),
        AdoptionPlan::Refused(reason) => Err(reason.to_data()),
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
        daemon_set: DaemonSetFacts::default(),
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
fn unknown_strategies_and_stalled_partitions_are_refused(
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
    let paused = "is paused: run `kubectl rollout resume` first".into();
    assert_eq!(
        plan_undo(&adoption, &adopted),
        Some(AdoptionPlan::Refused(paused)),
        "paused by the user after the adoption"
    );
    adopted.workload["metadata"]["labels"] = json!({"argocd.argoproj.io/instance": "shop"});
    let reason = "is managed by Argo CD".into();
    assert_eq!(plan_undo(&adoption, &adopted), Some(AdoptionPlan::Refused(reason)));
}

#[test]
fn an_unfinished_adoption_is_undone_from_any_point() {
    let snapshot = deployment("20m", "20m");
    let undo = planned_adoption(&snapshot).unwrap().reversed();
    assert_eq!(next_step(&undo, &snapshot), AdoptionStep::Done, "nothing was written");
    let held = |cpu, replica_set_cpu| {
        let mut held = deployment(cpu, replica_set_cpu);
        held.workload["spec"]["paused"] = true.into();
        held
    };
    let debug = |next: AdoptionStep| format!("{next:?}");
    assert!(debug(next_step(&undo, &held("30m", "20m"))).contains("20m"), "must restore the old values");
    assert!(debug(next_step(&undo, &held("20m", "20m"))).contains("remove"), "must release the hold");
    let mut new_image = held("30m", "20m");
    new_image.workload["spec"]["template"]["spec"]["containers"][0]["image"] = "web:2".into();
    assert!(
        debug(next_step(&undo, &new_image)).contains("remove"),
        "must release the hold after a manifest changed more than the values"
    );

    // A template that another tool applied stays, and the ReplicaSet follows it.
    let with_manifest = Adoption { manifest_deadline: Some(Timestamp::MAX), ..undo };
    let first = debug(next_step(&with_manifest, &held("30m", "20m")));
    assert!(first.contains("ReplicaSet") && first.contains("30m"), "{first}");
    assert!(debug(next_step(&with_manifest, &held("30m", "30m"))).contains("remove"), "must release the hold");
    assert_eq!(next_step(&with_manifest, &deployment("30m", "30m")), AdoptionStep::Done);
}

fn with_strategy(kind: WorkloadKind, strategy: Value) -> WorkloadSnapshot {
    let mut snapshot = WorkloadSnapshot { kind, update_revision: Some("new".into()), ..deployment("30m", "30m") };
    snapshot.workload["spec"]["updateStrategy"] = strategy;
    snapshot
}

/// Others may change the rest of the strategy during the hold.
#[test]
fn release_restores_only_the_hold_field() {
    let original = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1}});
    let adoption = planned_adoption(&with_strategy(WorkloadKind::DaemonSet, original)).unwrap();
    let held = json!({"type": "OnDelete", "rollingUpdate": {"maxUnavailable": "50%"}});
    let released = with_strategy(WorkloadKind::DaemonSet, held).strategy_without_hold(&adoption);
    assert_eq!(released, json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}));

    let original = json!({"type": "RollingUpdate"});
    let adoption = planned_adoption(&with_strategy(WorkloadKind::StatefulSet, original)).unwrap();
    let held = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": i32::MAX, "maxUnavailable": 2}});
    let released = with_strategy(WorkloadKind::StatefulSet, held).strategy_without_hold(&adoption);
    assert_eq!(released, json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 2}}));
}

#[test]
fn a_partition_set_while_the_manifest_is_awaited_is_a_normal_rollout() {
    let original = json!({"type": "RollingUpdate"});
    let planned = planned_adoption(&with_strategy(WorkloadKind::StatefulSet, original)).unwrap();
    // Resources that the template does not have, so that the manifest counts as not applied yet.
    let desired = planned.previous.clone().into_keys().map(|name| (name, ResourceBlock::default())).collect();
    let waiting = Adoption { desired, manifest_deadline: Some(Timestamp::MAX), ..planned };
    let partitioned = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}});
    let snapshot = with_strategy(WorkloadKind::StatefulSet, partitioned);
    assert!(matches!(next_step(&waiting, &snapshot), AdoptionStep::NormalRollout(_)));
}

#[test]
fn a_strategy_changed_by_the_user_is_kept() {
    let strategy =
        |unavailable: u32| json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": unavailable}});
    let daemon_set = |cpu, unavailable| {
        let mut snapshot = WorkloadSnapshot { kind: WorkloadKind::DaemonSet, ..deployment(cpu, cpu) };
        snapshot.update_revision = Some("new".into());
        snapshot.workload["spec"]["updateStrategy"] = strategy(unavailable);
        snapshot
    };
    let adoption = planned_adoption(&daemon_set("20m", 1)).unwrap();
    let changed = daemon_set("30m", 2);
    assert_eq!(next_step(&adoption, &changed), AdoptionStep::Done, "the old strategy must not be restored");
    let Some(AdoptionPlan::Adoption(undo)) = plan_undo(&adoption, &changed) else { panic!("no undo plan") };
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
