//! Preflight predictions, verified against a real cluster.

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_37, V1_38};
use super::workloads::{CPU, container, deployment, script, workload};
use super::{TestNamespace, wait_for};

/// A Deployment whose container has these resources.
fn with_resources(name: &str, replicas: usize, resources: Value) -> Value {
    let mut app = container("app");
    app["resources"] = resources;
    workload("Deployment", name, replicas, vec![app])
}

#[track_caller]
fn assert_untouched(ns: &TestNamespace, name: &str) {
    let pods = ns.pods(name);
    assert!(pods.iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn fractional_bytes_are_refused_until_rounded(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "fractions");
    let resources = json!({"requests": {"cpu": CPU, "memory": "33554432250m"}, "limits": {"memory": "67108864500m"}});
    ns.start(&with_resources("web", 2, resources), 2);
    let refused = ns.rollout("web", "app=requests.cpu=25m", &[]).expect(7);
    let rounded = "app=requests.memory=33554433,limits.memory=67108865";
    assert!(refused.stderr.contains(&format!("no resize can complete: also set {rounded}")), "{}", refused.stderr);
    assert_untouched(&ns, "web");

    ns.rollout("web", &format!("{rounded},requests.cpu=25m"), &["--steps=100%"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_quota_must_fit_all_pods(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "quota");
    ns.start(&deployment("web", 5), 5);
    apply_cpu_quota(&ns, "150m", "100m");
    let expected = "ResourceQuota team has capacity for 2 of 5 pods";
    let planned = ns.kapr(&["plan", "deploy/web", "--set=app=requests.cpu=40m"]).expect(0);
    assert!(planned.stdout.contains(expected), "{}", planned.stdout);
    let refused = ns.rollout("web", "app=requests.cpu=40m", &[]).expect(7);
    assert!(refused.stderr.contains(expected), "{}", refused.stderr);
    assert_untouched(&ns, "web");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_increase_waits_for_the_quota_that_a_decrease_frees(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "freed-quota");
    let documents = [("grows", "30m"), ("shrinks", "10m")].map(|(name, cpu)| {
        ns.start(&deployment(name, 1), 1);
        let containers = json!([{"name": "app", "requests": {"cpu": cpu}}]);
        let spec = json!({"workload": {"kind": "Deployment", "name": name}, "containers": containers});
        format!("---\n{}\n", json!({"apiVersion": "kapr.dev/v1alpha1", "kind": "Recommendation", "spec": spec}))
    });
    apply_cpu_quota(&ns, "40m", "40m");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, documents.concat()).unwrap();
    let file = file.path().to_str().unwrap();
    ns.kapr(&["rollout", "-f", file, "--parallel=2", "--pause=0s", "--min-ready=1s", "--yes"]).expect(0);
    ns.assert_all_at("grows", "requests.cpu", "30m");
}

/// Creates the quota `team`, and waits until it counts the pods.
fn apply_cpu_quota(ns: &TestNamespace, hard: &str, used: &str) {
    let spec = json!({"hard": {"requests.cpu": hard}});
    ns.apply(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "team"}, "spec": spec}));
    wait_for("the quota to count the pods", || {
        (ns.get(&["resourcequota/team"])["status"]["used"]["requests.cpu"] == used).then_some(())
    });
}

/// A policy that sets the CPU request to 50m in every resize in this namespace.
fn cpu_override_policy(ns: &TestNamespace) -> String {
    let name = &ns.namespace;
    format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {{name: {name}}}
spec:
  matchConstraints:
    namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {name}}}}}
    resourceRules: [{{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods/resize]}}]
  failurePolicy: Fail
  reinvocationPolicy: Never
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: '[JSONPatch{{op: "replace", path: "/spec/containers/0/resources/requests/cpu", value: "50m"}}]'
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {{name: {name}}}
spec: {{policyName: {name}}}
"#
    )
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_policy_that_changes_a_resize_is_named(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "alter");
    ns.start(&deployment("web", 3), 3);
    ns.try_kubectl(&["apply", "-f", "-"], &cpu_override_policy(&ns)).unwrap();
    let change = "container app requests.cpu would become 50m, not 30m: ";
    let output = wait_for("the policy to act", || {
        let planned = ns.kapr(&["plan", "deploy/web", "--set=app=requests.cpu=30m"]).expect(0);
        planned.stdout.contains(change).then_some(planned.stdout)
    });
    // Policies of other tests may act on resizes too.
    assert!(output.contains(&format!("MutatingAdmissionPolicy {}", ns.namespace)), "{output}");
    let refused = ns.rollout("web", "app=requests.cpu=30m", &["--steps=1,100%"]).expect(7);
    assert!(refused.stderr.contains(change), "{}", refused.stderr);
    assert_untouched(&ns, "web");
    for kind in ["mutatingadmissionpolicybinding", "mutatingadmissionpolicy"] {
        ns.kubectl(&["delete", kind, &ns.namespace]);
    }
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_pod_in_a_crash_loop_is_named(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "loop");
    let app = script("app", r#"[ "$(hostname)" = web-2 ] && exit 1; exec sleep 100000"#);
    ns.apply(&workload("StatefulSet", "web", 3, vec![app]));
    // After its third restart web-2 backs off for 40 s, so it cannot be briefly running when the run starts.
    wait_for("two ready pods and one in a crash loop", || {
        let pods = ns.pods("web");
        let is_crash_looping = |pod: &super::Pod| {
            pod.name == "web-2" && pod.json.to_string().contains("CrashLoopBackOff") && pod.restarts("app") >= 3
        };
        (pods.iter().filter(|pod| pod.ready).count() == 2 && pods.iter().any(is_crash_looping)).then_some(())
    });
    let flags = ["--set=app=requests.cpu=25m", "--steps=100%", "--pause=0s", "--min-ready=0s", "--resize-timeout=5s"];
    let output = ns.kapr(&[&["rollout", "statefulset/web", "--yes"], &flags[..]].concat()).expect(8);
    assert!(output.stderr.contains("web-2"), "{}", output.stderr);
    // A raise reaches that pod too.
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 3);
}

/// The 1.38 scheduler preempts pods without a PDB first, and violates a PDB if that is not enough.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn predicted_victims_match_the_scheduler(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "preempt");
    let class = &ns.namespace;
    ns.apply(&json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": class}, "value": 1000,
    }));
    ns.apply(&json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "guarded"},
        "spec": {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "guarded"}}},
    }));
    let large = || json!({"requests": {"cpu": "700m"}});
    let others = ["guarded", "spare"].map(|name| ns.start(&with_resources(name, 1, large()), 1).remove(0));
    let mut web = with_resources("web", 1, json!({"requests": {"cpu": "150m"}}));
    web["spec"]["template"]["spec"]["priorityClassName"] = json!(class);
    ns.start(&web, 1);

    let exists = |pod: &super::Pod| {
        ns.pods(pod.json["metadata"]["labels"]["app"].as_str().unwrap()).iter().any(|now| now.uid == pod.uid)
    };
    // Each array of booleans is for the pods of `guarded` and `spare`, in that order.
    for (set, expected_gone) in [("app=requests.cpu=800m", [false, true]), ("app=requests.cpu=1500m", [true, true])] {
        let existed = others.each_ref().map(exists);
        let refused = ns.rollout("web", set, &[]).expect(7);
        assert!(refused.stderr.contains("--allow-preemption"), "{}", refused.stderr);
        let is_predicted = others.each_ref().map(|pod| refused.stderr.contains(&pod.name));
        assert_eq!(others.each_ref().map(exists), existed, "nothing was changed");
        let output = ns.rollout("web", set, &["--allow-preemption", "--steps=100%"]).expect(0);
        let is_gone = others.each_ref().map(|pod| !exists(pod));
        assert_eq!(is_gone, expected_gone);
        let result: Value = serde_json::from_str(output.stdout.lines().last().unwrap()).unwrap();
        let reported = result["preempted"].to_string();
        let is_reported = others.each_ref().map(|pod| reported.contains(&pod.name));
        let is_victim: [bool; 2] = std::array::from_fn(|index| existed[index] && is_gone[index]);
        assert_eq!(is_reported, is_victim, "{reported}");
        assert_eq!(is_predicted, is_victim, "{}", refused.stderr);
    }
    // Frees the node for the tests that start next.
    ns.kubectl(&["delete", "deployment/web", "--cascade=foreground"]);
    ns.kubectl(&["delete", "priorityclass", class]);
}
