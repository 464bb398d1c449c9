//! Owner detection and its messages.

use rstest::rstest;
use serde_json::json;

use super::*;
use crate::core::model::workload::WorkloadKind;
use crate::core::preflight::operator::{managed_type_error, operator_managed_error};
use crate::core::testing;

/// Each reference is an API version, kind, name and `controller` flag.
fn owner_of(workload_name: &str, references: &[(&str, &str, &str, bool)]) -> Option<OperatorOwner> {
    let reference = |(version, kind, name, controller): &(&str, &str, &str, bool)| json!({"apiVersion": version, "kind": kind, "name": name, "uid": "u", "controller": controller});
    let references = references.iter().map(reference).collect::<Vec<_>>();
    let labels = json!({"serving.knative.dev/service": "hello"});
    OperatorOwner::of(&json!({"name": workload_name, "labels": labels, "ownerReferences": references}))
}

#[rstest]
#[case::knative(
    "serving.knative.dev/v1",
    "Revision",
    "belongs to Revision x, and Knative sets the resources of its pods: change \
     spec.template.spec.containers[].resources of Service hello"
)]
#[case::cnpg(
    "postgresql.cnpg.io/v1",
    "Pooler",
    "belongs to Pooler x, and CloudNativePG sets the resources of its pods: change \
     spec.template.spec.containers[].resources of Pooler x"
)]
#[case::strimzi(
    "kafka.strimzi.io/v1beta2",
    "Kafka",
    "belongs to Kafka x, and Strimzi sets the resources of its pods: change spec.kafkaExporter.resources of Kafka x"
)]
#[case::kruise(
    "apps.kruise.io/v1alpha1",
    "UnitedDeployment",
    "belongs to UnitedDeployment x, and OpenKruise sets the resources of its pods: change the containers' resources \
     in spec.template of UnitedDeployment x"
)]
fn the_field_to_change_is_named(#[case] version: &str, #[case] kind: &str, #[case] want: &str) {
    let owner = owner_of("shop-kafka-exporter", &[(version, kind, "x", true)]).unwrap();
    assert_eq!(owner.managed_reason().unwrap(), want);
}

/// Strimzi does not set `controller: true`. Built-in owners are handled elsewhere.
#[rstest]
#[case::known_operator_wins(&[("example.com/v1", "Widget", "w", true), ("kafka.strimzi.io/v1", "Kafka", "k", false)], Some("k"))]
#[case::controller_wins(&[("example.com/v1", "Widget", "w", true), ("example.com/v1", "Gadget", "g", false)], Some("w"))]
#[case::cronjob(&[("batch/v1", "CronJob", "c", true)], None)]
#[case::deployment(&[("apps/v1", "Deployment", "d", true)], None)]
#[case::core_group(&[("v1", "ConfigMap", "c", false)], None)]
#[case::no_owner(&[], None)]
fn the_owner_is_chosen_from_owner_references(
    #[case] references: &[(&str, &str, &str, bool)],
    #[case] want: Option<&str>,
) {
    assert_eq!(owner_of("web", references).map(|owner| owner.name).as_deref(), want);
}

#[test]
fn an_unknown_owner_gets_a_warning() {
    let mut workload = testing::workload("");
    workload.conflicting_controllers = owner_of("api", &[("example.com/v1", "Widget", "w", true)])
        .map(ConflictingController::Owner)
        .into_iter()
        .collect();
    let want = "deployment/api belongs to Widget w (example.com), whose controller may overwrite its template, which replaces the pods and loses the values";
    assert_eq!(unknown_owner_warning(&workload).as_deref(), Some(want));
    assert_eq!(operator_managed_error(&workload), None);
    workload.reference.kind = WorkloadKind::Job;
    assert_eq!(unknown_owner_warning(&workload), None);
}

#[rstest]
#[case(
    "cloneset",
    Some("OpenKruise sets the resources of its pods; change spec.template.spec.containers[].resources of this object")
)]
#[case("statefulsets.apps.kruise.io", Some("StatefulSet \"x\" cannot be resized in place: OpenKruise"))]
#[case("StrimziPodSets", Some("change spec.resources of its KafkaNodePool"))]
#[case("cluster.v1.postgresql.cnpg.io", Some("CloudNativePG"))]
#[case("ksvc", Some("Knative"))]
#[case("services.serving.knative.dev", Some("Knative"))]
#[case("prometheuses", Some("Prometheus Operator"))]
#[case("service", None)]
#[case("clusters.cluster.x-k8s.io", None)]
#[case("cronjob", None)]
fn operator_managed_types_are_rejected_on_the_command_line(#[case] resource_type: &str, #[case] want: Option<&str>) {
    let reported = managed_type_error(resource_type, "x").map(|error| error.to_string());
    match want {
        Some(want) => assert!(reported.as_ref().is_some_and(|reported| reported.contains(want)), "{reported:?}"),
        None => assert_eq!(reported, None),
    }
}
