//! Classification of pod statuses captured from kubelets 1.37.2 and 1.34.4 during resizes.
//!
//! Each fixture is a sequence of snapshots of one pod. A snapshot is `Foreign` whenever its spec differs from the
//! target, so before the patch and after a revert.

use kapr::cluster::wire::convert::pod_view;
use kapr::cluster::wire::partial_pod::{PartialPod, StringInterner};
use kapr::core::model::pod::PodView;
use kapr::core::model::pod::resize::{ResizeState, classify};
use kapr::core::model::resources::ContainerResources;
use kapr::source::set;
use rstest::rstest;

fn captured_statuses(version: &str, fixture: &str) -> Vec<PodView> {
    let path = format!("{}/tests/fixtures/pods/{version}/{fixture}.json", env!("CARGO_MANIFEST_DIR"));
    let pods: Vec<PartialPod> = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    pods.iter().map(|pod| pod_view(pod, &StringInterner::default()).unwrap()).collect()
}

fn resources(cpu: &str, memory_limit: &str) -> ContainerResources {
    set::parse_all(&[format!("app=requests.cpu={cpu},requests.memory=32Mi,limits.memory={memory_limit}")]).unwrap()
}

fn state_name(state: &ResizeState) -> &'static str {
    match state {
        ResizeState::Pending => "Pending",
        ResizeState::InProgress | ResizeState::Unsettled(_) => "InProgress",
        ResizeState::Deferred(_) => "Deferred",
        ResizeState::Infeasible(_) => "Infeasible",
        ResizeState::Failed(_) => "Failed",
        ResizeState::Applied => "Applied",
        ResizeState::Foreign(_) => "Foreign",
        ResizeState::Gone(_) => "Gone",
    }
}

fn state_sequence(version: &str, fixture: &str, target: &ContainerResources) -> String {
    let states =
        captured_statuses(version, fixture).iter().map(|view| state_name(&classify(view, target))).collect::<Vec<_>>();
    states.join(" ")
}

#[rstest]
fn a_plain_increase(#[values("1.37", "1.34")] version: &str) {
    // The third status has the new generation and allocatedResources, but the old resources.
    assert_eq!(state_sequence(version, "plain", &resources("70m", "128Mi")), "Foreign Pending InProgress Applied");
}

#[rstest]
fn a_resize_with_a_restart(#[values("1.37", "1.34")] version: &str) {
    assert_eq!(state_sequence(version, "restarts", &resources("70m", "128Mi")), "Foreign Pending InProgress Applied");
    let last = captured_statuses(version, "restarts").pop().unwrap();
    assert_eq!(last.containers["app"].restart_count, 1);
    assert!(last.containers["app"].restarts_on.cpu);
}

#[rstest]
fn a_memory_limit_below_usage_fails_and_is_restored(#[values("1.37", "1.34")] version: &str) {
    let lowered = state_sequence(version, "limit-below-usage", &resources("50m", "40Mi"));
    assert_eq!(lowered, "Foreign Pending InProgress Failed Foreign Foreign");
    let restored = state_sequence(version, "limit-below-usage", &resources("50m", "128Mi"));
    assert_eq!(restored, "Applied Foreign Foreign Foreign Pending Applied");
    let states = captured_statuses(version, "limit-below-usage")
        .into_iter()
        .map(|view| classify(&view, &resources("50m", "40Mi")));
    let messages =
        states.filter_map(|state| if let ResizeState::Failed(message) = state { Some(message) } else { None });
    for message in messages {
        assert!(message.contains("below current usage"), "{message}");
    }
}

#[rstest]
fn a_deferred_resize_is_reverted(#[values("1.37", "1.34")] version: &str) {
    assert_eq!(
        state_sequence(version, "deferred", &resources("1990m", "128Mi")),
        "Foreign Pending Deferred Foreign Foreign"
    );
    assert_eq!(
        state_sequence(version, "deferred", &resources("70m", "128Mi")),
        "Applied Foreign Foreign Pending Applied"
    );
}

#[test]
fn infeasible_is_a_condition_on_1_34() {
    assert_eq!(
        state_sequence("1.34", "infeasible", &resources("200", "128Mi")),
        "Foreign Pending Infeasible Foreign Foreign"
    );
    assert_eq!(
        state_sequence("1.34", "infeasible", &resources("70m", "128Mi")),
        "Applied Foreign Foreign Pending Applied"
    );
}

/// The kubelet adds DRA claims to the limits that it sets (KEP-5517). The status is a captured one with that change.
#[rstest]
#[case::up_to_1_37(Some("nodeAllocatableResourceClaimStatuses"), "Applied")]
#[case::from_1_38(Some("extraNodeAllocatableResources"), "Applied")]
#[case::without_claims(None, "InProgress")]
fn a_limit_may_include_dra_claims(#[case] field: Option<&str>, #[case] expected: &str) {
    let pods: Vec<serde_json::Value> = serde_json::from_str(include_str!("../fixtures/pods/1.37/plain.json")).unwrap();
    let mut pod = pods.last().unwrap().clone();
    pod["status"]["containerStatuses"][0]["resources"]["limits"]["memory"] = "1152Mi".into();
    if let Some(field) = field {
        pod["status"][field] = serde_json::json!([{"containers": ["app"]}]);
    }
    let pod: PartialPod = serde_json::from_str(&pod.to_string()).unwrap();
    let view = pod_view(&pod, &StringInterner::default()).unwrap();
    assert_eq!(state_name(&classify(&view, &resources("70m", "128Mi"))), expected);
}
