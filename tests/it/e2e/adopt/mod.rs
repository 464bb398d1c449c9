//! Adoption on a real cluster: the same pod UIDs, no restart and no new ReplicaSet.

mod gitops;

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_34, V1_37, V1_38};
use super::workloads::{CPU, container, deployment, workload};
use super::{TestNamespace, wait_for};

const SET: &str = "app=requests.cpu=25m";
const AT_ONCE: [&str; 3] = ["--steps=100%", "--pause=0s", "--min-ready=0s"];

/// Pod UIDs and restart counts.
fn restarts_by_uid(ns: &TestNamespace) -> Vec<(String, u64)> {
    ns.pods("web").iter().map(|pod| (pod.uid.clone(), pod.restarts("app"))).collect()
}

/// Whether this event reports that the workload is held and kapr waits for the new manifest.
fn is_held(event: &Value) -> bool {
    event["on"]["reason"] == "Delivery"
}

fn with_cpu_and_image(manifest: &Value, cpu: &str, image: &str) -> Value {
    let mut manifest = manifest.clone();
    let app = &mut manifest["spec"]["template"]["spec"]["containers"][0];
    (app["resources"]["requests"]["cpu"], app["image"]) = (cpu.into(), image.into());
    manifest
}

struct Workload<'a> {
    ns: &'a TestNamespace,
    /// Such as `deployment/web`.
    name: String,
}

impl Workload<'_> {
    /// Asserts that the template has this CPU request, the workload is released, and `kubectl rollout status` succeeds.
    #[track_caller]
    fn assert_settled(&self, cpu: &str) {
        let live = self.ns.get(&[&self.name]);
        let spec = &live["spec"];
        assert_eq!(spec["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"], cpu);
        let strategy = &spec["updateStrategy"];
        assert!(spec["paused"].is_null() && strategy["type"] != "OnDelete", "held: {spec}");
        assert!(strategy["rollingUpdate"]["partition"].as_i64().unwrap_or(0) == 0, "held: {spec}");
        self.ns.rolled_out(&self.name);
    }

    fn replica_set_count(&self) -> usize {
        self.ns.get(&["replicasets"])["items"].as_array().unwrap().len()
    }
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_template_is_adopted_and_rolled_back(
    #[values("Deployment", "StatefulSet", "DaemonSet")] kind: &str,
    #[values(V1_38, V1_34)] version: Version,
) {
    let ns = TestNamespace::open(version, "adopt");
    let replicas = if kind == "DaemonSet" { 1 } else { 3 };
    let manifest = workload(kind, "web", replicas, vec![container("app")]);
    ns.start(&manifest, replicas);
    let web = Workload { ns: &ns, name: format!("{}/web", kind.to_lowercase()) };
    let before = restarts_by_uid(&ns);

    ns.rollout(&web.name, SET, &AT_ONCE).expect(0);
    let output = ns.spawn(&["adopt", &web.name, "--yes", "-o=json"]).wait().expect(0);
    assert_eq!(output.result()["outcome"], "Persisted");
    web.assert_settled("25m");
    // Applying a manifest with the same value changes nothing.
    ns.apply(&with_cpu_and_image(&manifest, "25m", "kapr.test/busybox:1"));
    web.assert_settled("25m");
    assert_eq!(restarts_by_uid(&ns), before);
    ns.assert_all_at("web", "requests.cpu", "25m");

    let output = ns.spawn(&["rollback", &web.name, "--yes", "-o=json"]).wait().expect(0);
    assert_eq!(output.result()["outcome"], "RolledBack");
    web.assert_settled(CPU);
    assert_eq!(restarts_by_uid(&ns), before);
    ns.assert_all_at("web", "requests.cpu", CPU);
    assert!(web.replica_set_count() <= 1);

    // After --persist=adopt, pod replacements and later rollouts work normally.
    ns.rollout(&web.name, SET, &[&AT_ONCE[..], &["--persist=adopt"]].concat()).expect(0);
    assert_eq!(restarts_by_uid(&ns), before);
    let deleted = ns.pods("web").remove(0);
    ns.kubectl(&["delete", "pod", &deleted.name, "--wait=false"]);
    wait_for("the deleted pod to disappear", || ns.pods("web").iter().all(|pod| pod.uid != deleted.uid).then_some(()));
    ns.ready_pods("web", replicas);
    ns.assert_all_at("web", "requests.cpu", "25m");
    ns.kubectl(&["set", "image", &web.name, "app=kapr.test/busybox:2"]);
    web.assert_settled("25m");
    ns.kubectl(&["rollout", "undo", &web.name]);
    web.assert_settled("25m");
    let pods = ns.ready_pods("web", replicas);
    assert!(pods.iter().all(|pod| pod.json["spec"]["containers"][0]["image"] == "kapr.test/busybox:1"));
    ns.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_later_apply_may_change_the_strategy(
    #[values("StatefulSet", "DaemonSet")] kind: &str,
    #[values(V1_37)] version: Version,
) {
    let ns = TestNamespace::open(version, "strategy");
    let manifest = workload(kind, "web", 1, vec![container("app")]);
    ns.start(&manifest, 1);
    ns.rollout(&format!("{}/web", kind.to_lowercase()), SET, &[&AT_ONCE[..], &["--persist=adopt"]].concat()).expect(0);
    let mut manifest = with_cpu_and_image(&manifest, "25m", "kapr.test/busybox:1");
    let rolling = if kind == "DaemonSet" { json!({"maxUnavailable": 2}) } else { json!({"partition": 1}) };
    manifest["spec"]["updateStrategy"] = json!({"rollingUpdate": rolling});
    // Server-side apply would fail with a conflict if kapr still owned the update strategy.
    ns.send(&["apply", "--server-side"], &manifest);
}

/// The Deployment controller prefers the oldest ReplicaSet with a matching template.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_earlier_replica_set_with_the_same_template_replaces_no_pod(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "same-template");
    let manifest = deployment("web", 2);
    ns.start(&with_cpu_and_image(&manifest, "25m", "kapr.test/busybox:1"), 2);
    ns.apply(&manifest);
    ns.rolled_out("deployment/web");
    ns.ready_pods("web", 2);
    let before = restarts_by_uid(&ns);
    ns.rollout("web", SET, &[&AT_ONCE[..], &["--persist=adopt"]].concat()).expect(0);
    let web = Workload { ns: &ns, name: "deployment/web".to_owned() };
    web.assert_settled("25m");
    assert_eq!((restarts_by_uid(&ns), web.replica_set_count()), (before, 1));
}

/// Pods created from the old template during the hold are resized too.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_workload_is_scaled_while_it_is_held(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "held");
    let manifest = deployment("web", 2);
    ns.start(&manifest, 2);
    let before = restarts_by_uid(&ns);
    ns.rollout("web", SET, &AT_ONCE).expect(0);
    let mut held = ns.spawn(&["adopt", "deployment/web", "--hold", "--yes", "-o=json"]);
    held.wait_event("the workload is held", is_held);
    ns.kubectl(&["scale", "deployment/web", "--replicas=3"]);
    ns.ready_pods("web", 3);
    let mut delivered = with_cpu_and_image(&manifest, "25m", "kapr.test/busybox:1");
    delivered["spec"].as_object_mut().unwrap().remove("replicas");
    ns.send(&["apply", "--server-side", "--force-conflicts"], &delivered);
    assert_eq!(held.wait().expect(0).result()["outcome"], "Persisted");
    let web = Workload { ns: &ns, name: "deployment/web".to_owned() };
    web.assert_settled("25m");
    assert_eq!(web.replica_set_count(), 1);
    let after = restarts_by_uid(&ns);
    assert!(after.len() == 3 && before.iter().all(|entry| after.contains(entry)), "{before:?} {after:?}");
    ns.assert_all_at("web", "requests.cpu", "25m");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn every_exit_path_releases_the_workload(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "release");
    let manifest = deployment("web", 2);
    ns.start(&manifest, 2);
    ns.rollout("web", SET, &AT_ONCE).expect(0);
    let web = Workload { ns: &ns, name: "deployment/web".to_owned() };
    let adopt =
        |extra_args: &[&str]| ns.spawn(&[&["adopt", "deployment/web", "--yes", "-o=json"], extra_args].concat());
    // A timeout, a failed deploy command and SIGINT each leave the template unchanged.
    adopt(&["--hold", "--hold-timeout=2s"]).wait().expect(5);
    web.assert_settled(CPU);
    let failed = adopt(&["--", "false"]).wait().expect(1);
    assert!(failed.stderr.contains("false failed: exit status: 1"), "{failed:?}");
    web.assert_settled(CPU);
    let mut held = adopt(&["--hold"]);
    held.wait_event("the workload is held", is_held);
    held.signal("INT");
    held.wait().expect(130);
    web.assert_settled(CPU);
    ns.assert_all_at("web", "requests.cpu", "25m");

    // A manifest that changes more than the values causes a normal rollout.
    let before = restarts_by_uid(&ns);
    let mut held = adopt(&["--hold"]);
    held.wait_event("the workload is held", is_held);
    ns.apply(&with_cpu_and_image(&manifest, "25m", "kapr.test/busybox:2"));
    let output = held.wait().expect(0);
    assert!(output.stdout.contains("a normal rollout replaces the pods"), "{output:?}");
    web.assert_settled("25m");
    let after = ns.ready_pods("web", 2);
    assert!(after.iter().all(|pod| before.iter().all(|(uid, _)| *uid != pod.uid)));

    // A paused workload is refused.
    ns.kubectl(&["rollout", "pause", "deployment/web"]);
    let output =
        ns.spawn(&["rollout", "deployment/web", "--set=app=requests.cpu=30m", "--persist=adopt", "--yes"]).wait();
    assert!(output.expect(7).stderr.contains("deployment/web is paused: run `kubectl rollout resume` first"));
    assert_eq!(ns.get(&["deployment/web"])["spec"]["paused"], json!(true));
}
