//! Resizes that the node, validation, admission or RBAC rejects, and resizes that cannot be rolled back.

use kapr::core::record::run::cause::Cause;
use kapr::core::record::run::outcome::RunOutcome;
use rstest::rstest;
use serde_json::json;

use super::TestNamespace;
use super::Version::{self, V1_38};
use super::workloads::{CPU, MEMORY, deployment};

/// More CPU than any node of the test cluster has.
const HUGE: &str = "app=requests.cpu=500";

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn larger_than_the_node_is_infeasible_rolled_back_and_denied(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "huge");
    ns.start(&deployment("web", 3), 3);
    let output = ns.rollout("web", HUGE, &["--steps=1,100%"]).expect(3);

    // Since 1.36 the API server rejects the patch. kapr reports that like the kubelet's Infeasible condition.
    let message = output.pod_messages("Infeasible").pop().unwrap();
    assert!(message.to_lowercase().contains("node didn't have enough"), "{message}");
    let result = output.result();
    assert_eq!((&result["outcome"], &result["cause"]["reason"]), (&json!("RolledBack"), &json!("Infeasible")));
    ns.assert_all_at("web", "requests.cpu", CPU);

    let record = ns.record("deployment-web");
    let run = record.run.clone().unwrap();
    let revision = run.started.revision.clone();
    assert!(matches!(record.denial(&revision).unwrap().cause, Cause::Infeasible { .. }));
    assert_eq!(run.pods.len(), 1, "the run failed in its first step");

    // The denial persists: a retry is refused with the original evidence.
    let rerun = ns.rollout("web", HUGE, &[]).expect(7);
    // "500 requested" checks that the CPU is shown in cores, not millicores.
    for evidence in ["denied", "infeasible", "500 requested", &revision.to_string(), "kubectl kapr allow"] {
        assert!(rerun.stderr.to_lowercase().contains(evidence), "no {evidence:?} in {}", rerun.stderr);
    }
    // After `allow`, the revision runs again.
    ns.kapr(&["allow", "deploy/web", revision.short()]).expect(0);
    ns.rollout("web", HUGE, &["--steps=1,100%"]).expect(3);
    ns.assert_all_at("web", "requests.cpu", CPU);
    // Other revisions are not affected.
    ns.rollout("web", "app=requests.cpu=25m", &["--steps=100%"]).expect(0);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_infeasible_superseding_run_restores_every_pod(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "second");
    ns.start(&deployment("web", 4), 4);
    let mut running = ns.spawn_rollout("web", "app=requests.cpu=25m", &["--steps=50%,100%", "--pause=60s"]);
    running.wait_at_target(0);
    running.signal("INT");
    running.wait().expect(130);
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 2);

    // A new revision supersedes the run and fails. Pods return to their values from before both runs.
    let output = ns.rollout("web", HUGE, &["--steps=1,100%"]).expect(3);
    assert_eq!(output.result()["cause"]["reason"], "Infeasible");
    ns.assert_all_at("web", "requests.cpu", CPU);
    let record = ns.record("deployment-web");
    assert_eq!(record.compacted.runs.last().unwrap().outcome, RunOutcome::Superseded { by_run: 2 });
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_added_limit_needs_allow_one_way_and_cannot_be_rolled_back(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "oneway");
    ns.start(&deployment("web", 2), 2);
    let refused = ns.rollout("web", "app=limits.cpu=100m", &[]).expect(7);
    assert!(refused.stderr.contains("limits.cpu") && refused.stderr.contains("--allow-one-way"), "{}", refused.stderr);
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");

    ns.rollout("web", "app=limits.cpu=100m", &["--allow-one-way", "--steps=100%"]).expect(0);
    ns.assert_all_at("web", "limits.cpu", "100m");

    // A limit cannot be removed, so the rollback reports that and names the pods.
    let rollback = ns.kapr(&["rollback", "deploy/web", "--yes", "-o=json"]).expect(4);
    assert_eq!(rollback.pod_messages("NotRestored").len(), 2);
    assert!(
        rollback.pod_messages("NotRestored")[0].contains("cannot be removed in place"),
        "{:?}",
        rollback.pod_messages("NotRestored")
    );
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_qos_class_change_is_refused(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "qos");
    ns.start(&deployment("web", 1), 1);
    let set = format!("app=limits.cpu={CPU},limits.memory={MEMORY}");
    let refused = ns.rollout("web", &set, &["--allow-one-way"]).expect(7);
    assert!(refused.stderr.contains("Guaranteed"), "{}", refused.stderr);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_request_below_the_limit_range_minimum_is_refused(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "ranges");
    ns.start(&deployment("web", 2), 2);
    ns.apply(&json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"},
        "spec": {"limits": [{"type": "Container", "min": {"cpu": "15m"}}]},
    }));
    let refused = ns.rollout("web", "app=requests.cpu=10m", &[]).expect(7);
    assert!(refused.stderr.contains("minimum cpu usage per Container is 15m"), "{}", refused.stderr);
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_limit_added_by_admission_is_refused(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "defaults");
    ns.start(&deployment("web", 2), 2);
    // The pods predate the LimitRange, so any resize would add its default CPU limit.
    ns.apply(&json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "default"},
        "spec": {"limits": [{"type": "Container", "default": {"cpu": "200m"}}]},
    }));
    let refused = ns.rollout("web", "app=requests.cpu=25m", &[]).expect(7);
    assert!(refused.stderr.contains("a LimitRange would add limits.cpu=200m"), "{}", refused.stderr);
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_edit_role_lacks_the_resize_permission(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "rbac");
    ns.start(&deployment("web", 2), 2);
    ns.kubectl(&["create", "rolebinding", "edit", "--clusterrole=edit", "--user=eve"]);
    let refused = ns.rollout("web", "app=requests.cpu=25m", &["--as=eve"]).expect(7);
    assert!(refused.stderr.contains("patch pods/resize"), "{}", refused.stderr);

    // The printed manifest is sufficient.
    let yaml = refused.stderr.split_once("grant it with:\n").unwrap().1;
    ns.try_kubectl(&["apply", "-f", "-"], yaml).unwrap();
    super::wait_for("the permission", || {
        ns.try_kubectl(&["auth", "can-i", "patch", "pods", "--subresource=resize", "--as=eve"], "").ok()
    });
    ns.rollout("web", "app=requests.cpu=25m", &["--as=eve", "--steps=100%"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
}
