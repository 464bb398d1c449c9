//! Preflight checks for runtime heaps, against the sandbox.

use kapr::sandbox::DenyRule;
use serde_json::{Value, json};

use super::process::{Cluster, CommandOutput, TestDir};

const IMAGE_LINE: &str = "        image: kapr.test/busybox:1\n";

const NO_ANALYSIS_NOTE: &str = "lower values are not checked against metrics; use --verify, or add --analyze auto";

/// Starts a cluster with these YAML lines added to container `app`, whose memory limit is 128Mi.
async fn cluster_with_container_lines(workdir: &TestDir, lines: &str) -> Cluster {
    Cluster::with_manifest(workdir, |manifest| manifest.replace(IMAGE_LINE, &format!("{IMAGE_LINE}{lines}"))).await
}

fn run(workdir: &TestDir, verb: &str, memory_limit: &str, extra_args: &[&str]) -> CommandOutput {
    let set = format!("--set=app=limits.memory={memory_limit},requests.memory=32Mi");
    workdir.run(&[&[verb, "deploy/web", "-n", "shop", &set], extra_args].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heap_that_the_new_limit_cannot_hold_is_refused() {
    let workdir = TestDir::new();
    let options = "        env: [{name: JAVA_TOOL_OPTIONS, value: \"-Dtoken=hunter2 -Xmx100m\"}]\n";
    let cluster = cluster_with_container_lines(&workdir, options).await;

    let expected = [
        "container app would have limits.memory 64Mi, but the heap of the JVM may grow to 100Mi",
        "set the limit to 125Mi or more",
    ];
    let refused = run(&workdir, "rollout", "64Mi", &["--yes"]);
    refused.assert_error(7, &expected);
    let planned = run(&workdir, "plan", "64Mi", &["--exit-code"]);
    assert_eq!(planned.code, Some(7), "{planned:?}");
    assert!(planned.stdout.contains("blocked    deployment/web: container app would have"), "{}", planned.stdout);

    let json_plan = run(&workdir, "plan", "120Mi", &["-o", "json"]);
    let plan: Value = serde_json::from_str(&json_plan.stdout).unwrap();
    let want = json!([{
        "container": "app", "pods": 3, "before": 134_217_728, "after": 125_829_120, "restarts": false, "runtime": "JVM",
        "setting": "-Xmx", "variable": "JAVA_TOOL_OPTIONS", "most": {"bytes": 104_857_600}, "verdict": "tight",
    }]);
    assert_eq!(plan["runtimes"], want);
    assert_eq!(plan["objections"], json!([]));
    // Other text in the variable may be secret, so it is never printed.
    for output in [refused, planned, json_plan] {
        assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
    }
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raised_limit_does_not_grow_the_heap() {
    let workdir = TestDir::new();
    let cluster = cluster_with_container_lines(&workdir, "        args: [\"--max-old-space-size=64\"]\n").await;
    let planned = run(&workdir, "plan", "256Mi", &["-o", "json"]);
    let plan: Value = serde_json::from_str(&planned.stdout).unwrap();
    let want = "container app: Node.js will not use the higher limit: the heap stays at 64Mi \
                (--max-old-space-size); to let it grow, first adopt the limit, and then deploy \
                --max-old-space-size=128 in the container's command";
    assert_eq!(plan["notes"], json!([want, NO_ANALYSIS_NOTE]));
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_read_in_config_maps_and_never_in_secrets() {
    let workdir = TestDir::new();
    let env = "        envFrom: [{configMapRef: {name: settings}}]\n        env:\n        - name: _JAVA_OPTIONS\n          \
               valueFrom: {secretKeyRef: {name: hidden, key: options, optional: true}}\n";
    let map = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings, namespace: shop}\ndata: {GOMEMLIMIT: 100MiB}\n";
    let cluster = Cluster::with_manifest(&workdir, |manifest| {
        let manifest = manifest.replace(IMAGE_LINE, &format!("{IMAGE_LINE}{env}"));
        // The ConfigMap must exist before the pods start.
        manifest.replacen("---\n", &format!("{map}---\n"), 1)
    });
    let cluster = cluster.await;
    run(&workdir, "rollout", "64Mi", &["--yes"])
        .assert_error(7, &["the memory of the Go runtime may grow to 100Mi (GOMEMLIMIT)"]);
    let planned = run(&workdir, "plan", "126Mi", &["-o", "json"]);
    let want = "container app: _JAVA_OPTIONS comes from a Secret, which is never read: it is unknown whether the heap of the JVM \
                fits limits.memory 126Mi";
    let plan: Value = serde_json::from_str(&planned.stdout).unwrap();
    assert_eq!(plan["notes"], json!([want, kapr::core::preflight::startup::NOT_TESTED, NO_ANALYSIS_NOTE]));
    // `plan` works without permission to read ConfigMaps.
    cluster.sandbox.deny(vec![DenyRule::new("get", "", "configmaps", "")]);
    let planned = run(&workdir, "plan", "126Mi", &[]);
    assert!(
        planned.stdout.contains("envFrom comes from a ConfigMap that cannot be read: it is unknown"),
        "{planned:?}"
    );
}
