//! The startup check on a real node, with a server that needs 70Mi only while it starts.

use rstest::rstest;
use serde_json::json;

use super::TestNamespace;
use super::Version::{self, V1_34, V1_38};
use super::workloads::{script, workload};

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_trial_pod_detects_a_limit_that_breaks_startup(#[values(V1_38)] version: Version) {
    assert_startup_check("Deployment", "pod", version);
}

/// Runs on 1.34 because a resize cannot raise the memory limit of a crash-looping pod there. The rollback succeeds only
/// if kapr deletes the failed replacement pod.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_replacement_detects_a_limit_that_breaks_startup(#[values(V1_34)] version: Version) {
    assert_startup_check("StatefulSet", "replace", version);
}

/// Rolls out a memory limit that is too low for startup, then a sufficient one. `mode` is that of `--verify-startup`.
fn assert_startup_check(kind: &str, mode: &str, version: Version) {
    let ns = TestNamespace::open(version, "startup");
    let mut app = script("app", "set -e; dd if=/dev/zero of=/dev/null bs=70M count=1; exec httpd -f");
    app["resources"]["limits"] = json!({"memory": "128Mi"});
    app["readinessProbe"] = json!({"tcpSocket": {"port": 80}, "periodSeconds": 2});
    let before = ns.start(&workload(kind, "web", 2, vec![app]), 2);
    let (name, flag) = (format!("{kind}/web"), format!("--verify-startup={mode}"));

    for (limit, exit_code, check, final_limit) in [("32Mi", 3, "failed", "128Mi"), ("100Mi", 0, "passed", "100Mi")] {
        let output = ns.rollout(&name, &format!("limits.memory={limit}"), &[&flag, "--persist=adopt", "--steps=100%"]);
        assert_eq!(output.expect(exit_code).result()["checks"]["startup"], check);
        assert_eq!(
            ns.get(&[&name])["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"],
            final_limit
        );
        ns.assert_all_at("web", "limits.memory", final_limit);
        let same_pods = ns.ready_pods("web", 2).iter().map(|pod| &pod.uid).eq(before.iter().map(|pod| &pod.uid));
        assert_eq!(same_pods, mode == "pod", "only a trial pod leaves the workload's pods in place");
    }
}
