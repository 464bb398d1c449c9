//! The admission policies that `rollout --persist` installs, on a real API server: their effect on each kind of write
//! to the template and on new pods, and what later runs and rollbacks do to them.

mod edge_cases;

use std::cell::RefCell;

use kapr::core::record::run::outcome::RunOutcome;
use rstest::rstest;
use serde_json::{Value, json};

use self::TemplateChange::{Changed, Unchanged};
use super::TestNamespace;
use super::Version::{self, V1_34, V1_38};
use super::workloads::{container, deployment, workload};

const PERSIST_ON_TEMPLATE_CHANGE: &str = "--persist=AdmissionOnNextPodTemplateChange";
const AT_ONCE: [&str; 3] = ["--steps=100%", "--pause=0s", "--min-ready=0s"];

/// What a template must contain after a write.
#[derive(Clone, Copy)]
struct ExpectedTemplate {
    /// The CPU requests of the containers `app`, `side` and `proxy`.
    cpu: [&'static str; 3],
    /// Whether it has the annotation `kapr.dev/revision`.
    has_revision: bool,
}

const ORIGINAL: ExpectedTemplate = ExpectedTemplate { cpu: ["20m", "10m", "10m"], has_revision: false };
const PERSISTED: ExpectedTemplate = ExpectedTemplate { cpu: ["25m", "15m", "15m"], has_revision: true };

/// Whether a write changes the template.
#[derive(Clone, Copy, PartialEq)]
enum TemplateChange {
    Changed,
    Unchanged,
}

/// A workload whose template receives a sequence of writes.
struct PersistFixture<'a> {
    ns: &'a TestNamespace,
    name: String,
    manifest: Value,
    /// The template after the previous write.
    last: RefCell<Value>,
}

impl PersistFixture<'_> {
    fn template(&self) -> Value {
        self.ns.get(&[&self.name])["spec"]["template"].clone()
    }

    fn cpu_request(template: &Value, container: &str) -> Value {
        let lists = [&template["spec"]["containers"], &template["spec"]["initContainers"]];
        let mut containers = lists.into_iter().filter_map(Value::as_array).flatten();
        containers
            .find(|entry| entry["name"] == container)
            .map_or_default(|entry| entry["resources"]["requests"]["cpu"].clone())
    }

    /// Performs a write, then checks the CPU requests, the revision annotation, and whether the template changed.
    #[track_caller]
    fn expect(&self, label: &str, write: impl FnOnce(), expected: ExpectedTemplate, change: TemplateChange) {
        write();
        let after = self.template();
        let before = self.last.replace(after.clone());
        let actual = ["app", "side", "proxy"].map(|name| Self::cpu_request(&after, name));
        assert_eq!(actual, expected.cpu.map(Value::from), "{label}");
        let has_revision = after["metadata"]["annotations"]["kapr.dev/revision"].is_string();
        assert_eq!(has_revision, expected.has_revision, "{label}: annotation");
        assert_eq!(before != after, change == Changed, "{label}: whether the template changed");
    }

    fn kubectl(&self, verb: &[&str], rest: &[&str]) {
        self.ns.kubectl(&[verb, &[&self.name], rest].concat());
    }

    /// Sends a modified copy of the manifest with kubectl.
    fn send(&self, verb: &[&str], change: impl FnOnce(&mut Value)) {
        let mut manifest = self.manifest.clone();
        change(&mut manifest);
        self.ns.send(verb, &manifest);
    }
}

const SERVER_SIDE: [&str; 4] = ["apply", "--server-side", "--force-conflicts", "--field-manager=flux"];

fn set_image(version: u8) -> impl Fn(&mut Value) {
    move |manifest| {
        let containers = &mut manifest["spec"]["template"]["spec"]["containers"];
        containers[0]["image"] = json!(format!("kapr.test/busybox:{version}"));
    }
}

fn sized_container(name: &str, cpu: &str, memory: &str) -> Value {
    let mut container = container(name);
    container["resources"] = json!({"requests": {"cpu": cpu, "memory": memory}, "limits": {"memory": memory}});
    container
}

/// A manifest with non-canonical quantities, a container without limits, and a sidecar.
fn manifest(kind: &str) -> Value {
    let mut side = container("side");
    side["resources"] = json!({"requests": {"cpu": "0.01", "memory": "8Mi"}});
    let mut manifest = workload(kind, "web", 1, vec![sized_container("app", "0.02", "16384Ki"), side]);
    let mut proxy = sized_container("proxy", "10m", "8Mi");
    proxy["restartPolicy"] = json!("Always");
    manifest["spec"]["template"]["spec"]["initContainers"] = json!([proxy]);
    manifest
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn what_each_write_does_to_the_template(
    #[values("Deployment", "StatefulSet", "DaemonSet")] kind: &str,
    #[values(V1_38)] version: Version,
) {
    let ns = TestNamespace::open(version, &format!("persist-{}", kind.to_lowercase()));
    let name = format!("{}/web", kind.to_lowercase());
    let fixture = PersistFixture { ns: &ns, name: name.clone(), manifest: manifest(kind), last: RefCell::default() };
    ns.start(&fixture.manifest, 1);
    fixture.last.replace(fixture.template());
    let set = "app=requests.cpu=25m,limits.memory=24Mi";
    let extra_args =
        ["--set=side=requests.cpu=15m", "--set=proxy=requests.cpu=15m", PERSIST_ON_TEMPLATE_CHANGE, "--persist-warn"];
    let output = ns.rollout(&name, set, &[&AT_ONCE[..], &extra_args].concat()).expect(0);
    assert_eq!(output.result()["outcome"], "ValidatedAwaitingPersistence");

    // Writes that do not change the template do not apply the values.
    if kind != "DaemonSet" {
        fixture.expect("scale", || fixture.kubectl(&["scale"], &["--replicas=2"]), ORIGINAL, Unchanged);
    }
    fixture.expect("label", || fixture.kubectl(&["label"], &["team=a"]), ORIGINAL, Unchanged);
    fixture.expect("annotate", || fixture.kubectl(&["annotate"], &["team=a"]), ORIGINAL, Unchanged);
    fixture.expect("the same manifest", || fixture.send(&["apply"], |_| {}), ORIGINAL, Unchanged);
    // Panics if `kubectl diff` finds a difference.
    fixture.send(&["diff"], |_| {});

    // After an image change, new pods have the values.
    fixture.expect("a new image", || fixture.send(&["apply"], set_image(2)), PERSISTED, Changed);
    ns.rolled_out(&name);
    let pods = super::wait_for("the old pods to go", || {
        let pods = ns.pods("web");
        pods.iter().all(|pod| pod.json["spec"]["containers"][0]["image"] == "kapr.test/busybox:2").then_some(pods)
    });
    assert!(pods.iter().all(|pod| pod.has("app", "requests.cpu", "25m")), "{pods:?}");
    // The next command that sees the updated template records the run as persisted.
    let status = ns.kapr(&["status", &name, "-o=json"]).expect(0);
    assert_eq!(serde_json::from_str::<Value>(&status.stdout).unwrap()["run"]["state"], "Persisted");
    let record = ns.record(&format!("{}-web", kind.to_lowercase()));
    assert!(record.compacted.persistence.unwrap().persisted.is_some());
    if kind != "DaemonSet" {
        fixture.expect("scale to zero", || fixture.kubectl(&["scale"], &["--replicas=0"]), PERSISTED, Unchanged);
    }

    check_old_manifest_is_overridden(&fixture);
    check_user_values_win(&fixture);
    check_opt_out_and_recreation(&fixture);
}

/// The persisted increases survive an old manifest, and an undo.
fn check_old_manifest_is_overridden(fixture: &PersistFixture<'_>) {
    for verb in [&["apply"][..], &["replace"], &SERVER_SIDE] {
        let label = format!("the old manifest by kubectl {verb:?}");
        // `replace` resets the replica count, which is not part of the template.
        fixture.expect(&label, || fixture.send(verb, set_image(2)), PERSISTED, Unchanged);
    }
    if fixture.manifest["kind"] != "DaemonSet" {
        fixture.kubectl(&["scale"], &["--replicas=0"]);
    }
    fixture.expect("restart", || fixture.kubectl(&["rollout", "restart"], &[]), PERSISTED, Changed);
    fixture.expect("undo", || fixture.kubectl(&["rollout", "undo"], &["--to-revision=1"]), PERSISTED, Changed);
    assert_eq!(fixture.template()["spec"]["containers"][0]["image"], "kapr.test/busybox:1", "undo restores the image");
}

/// The template when the user has set the CPU request of `app`.
fn app_overridden(cpu: &'static str) -> ExpectedTemplate {
    ExpectedTemplate { cpu: [cpu, PERSISTED.cpu[1], PERSISTED.cpu[2]], has_revision: false }
}

/// User-set values win; the other containers keep the persisted ones.
fn check_user_values_win(fixture: &PersistFixture<'_>) {
    let set_values = |manifest: &mut Value| {
        manifest["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("30m");
    };
    fixture.expect("user-set values", || fixture.send(&["apply"], set_values), app_overridden("30m"), Changed);
    fixture.expect("the old values again", || fixture.send(&["apply"], |_| {}), PERSISTED, Changed);
    let reordered = |manifest: &mut Value| {
        manifest["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().reverse();
    };
    fixture.expect("reordered containers", || fixture.send(&["replace"], reordered), PERSISTED, Changed);
    assert_eq!(fixture.template()["spec"]["containers"][0]["name"], "side", "the order is the user's");
    let storage = |manifest: &mut Value| {
        manifest["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"] =
            json!("1Mi");
    };
    // With another key, the resources of `app` no longer equal the original ones, so they count as user-set.
    let expected = app_overridden(ORIGINAL.cpu[0]);
    fixture.expect("an additional resource key", || fixture.send(&["replace"], storage), expected, Changed);
    let duplicate_env = |manifest: &mut Value| {
        let env = json!([{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]);
        manifest["spec"]["template"]["spec"]["containers"][0]["env"] = env;
    };
    fixture.expect("a name twice in env", || fixture.send(&["replace"], duplicate_env), PERSISTED, Changed);
    assert_eq!(fixture.template()["spec"]["containers"][0]["env"].as_array().unwrap().len(), 2);
}

/// The policy skips a workload that has opted out, and one that was recreated under the same name.
fn check_opt_out_and_recreation(fixture: &PersistFixture<'_>) {
    let ns = fixture.ns;
    fixture.kubectl(&["annotate"], &["kapr.dev/persist=off"]);
    let stale_annotation = ExpectedTemplate { has_revision: true, ..ORIGINAL };
    fixture.expect("opted out", || fixture.send(&["apply"], |_| {}), stale_annotation, Changed);
    fixture.kubectl(&["annotate"], &["kapr.dev/persist-"]);
    fixture.expect("opted back in", || fixture.kubectl(&["rollout", "restart"], &[]), PERSISTED, Changed);
    let recreate = || fixture.send(&["replace", "--force", "--grace-period=0"], |_| {});
    fixture.expect("recreated", recreate, ORIGINAL, Changed);
    fixture.expect("recreated, new image", || fixture.send(&["apply"], set_image(2)), ORIGINAL, Changed);

    let listed = ns.kapr(&["persist", "status", "-o=json"]).expect(0);
    let listed = serde_json::from_str::<Value>(&listed.stdout).unwrap();
    let roles = listed["items"].as_array().unwrap().iter().map(|item| item["role"].clone()).collect::<Vec<_>>();
    // The template policy has lost its workload, which makes the warning policy pointless.
    assert_eq!(roles, ["Orphaned", "Pointless"]);
    ns.kapr(&["persist", "prune", "--yes"]).expect(0);
    assert_eq!(policies(ns), [""; 0]);
}

/// Names of the policies for this namespace.
fn policies(ns: &TestNamespace) -> Vec<String> {
    let kinds = "mutatingadmissionpolicies,mutatingadmissionpolicybindings,validatingadmissionpolicies,validatingadmissionpolicybindings";
    let names = ns.kubectl(&["get", kinds, "-o=name"]);
    names.lines().filter(|name| name.contains(&format!("-{}.", ns.namespace))).map(str::to_owned).collect()
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn new_pods_get_the_values_before_the_template_has_them(
    #[values("Deployment", "StatefulSet", "DaemonSet")] kind: &str,
    #[values(V1_38)] version: Version,
) {
    let ns = TestNamespace::open(version, &format!("new-pod-{}", kind.to_lowercase()));
    let name = format!("{}/web", kind.to_lowercase());
    let manifest = workload(kind, "web", 1, vec![sized_container("app", "20m", "16Mi")]);
    let old = ns.start(&manifest, 1).remove(0);
    let output = ns.rollout(&name, "app=requests.cpu=25m", &[&AT_ONCE[..], &["--persist=pods"]].concat()).expect(0);
    assert_eq!(
        (&output.result()["outcome"], &output.result()["bornWith"]),
        (&json!("ValidatedAwaitingPersistence"), &json!({}))
    );

    ns.kubectl(&["delete", "pod", &old.name, "--grace-period=0", "--force"]);
    let pods = super::wait_for("the replacement pod", || {
        Some(ns.pods("web")).filter(|pods| pods.len() == 1 && pods[0].uid != old.uid)
    });
    assert_eq!(pods[0].values("app", "requests.cpu").0.unwrap(), "25m");
    let template = ns.get(&[&name])["spec"]["template"].clone();
    assert_eq!(template["spec"]["containers"][0]["resources"]["requests"]["cpu"], "20m");
    let status = ns.kapr(&["status", &name, "-o=json"]).expect(0);
    let status = serde_json::from_str::<Value>(&status.stdout).unwrap();
    assert_eq!(
        (&status["pods"][0]["lostWhenReplaced"], &status["pods"][0]["values"][0]["policy"]),
        (&json!(false), &json!("25m"))
    );

    // Clearing removes the policies and the persistence record.
    ns.kapr(&["persist", "clear", &name, "--yes"]).expect(0);
    assert_eq!(policies(&ns), [""; 0]);
    assert_eq!(ns.record(&format!("{}-web", kind.to_lowercase())).compacted.persistence, None);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_new_run_clears_the_pending_policy_and_rollback_restores_pod_values(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "rerun");
    ns.start(&deployment("web", 2), 2);
    let cpu_after_image_change = || {
        let sent = ns.try_kubectl(
            &["set", "image", "deployment/web", "app=kapr.test/busybox:2", "--dry-run=server", "-o=json"],
            "",
        );
        let template = serde_json::from_str::<Value>(&sent.unwrap()).unwrap()["spec"]["template"].clone();
        template["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str().unwrap().to_owned()
    };
    ns.rollout("web", "app=requests.cpu=25m", &[&AT_ONCE[..], &[PERSIST_ON_TEMPLATE_CHANGE]].concat()).expect(0);
    assert_eq!(cpu_after_image_change(), "25m");

    // While the next revision is being tested, the first revision's policy is removed.
    let mut running =
        ns.spawn_rollout("web", "app=requests.cpu=30m", &["--steps=1,100%", "--pause=60s", PERSIST_ON_TEMPLATE_CHANGE]);
    running.wait_at_target(0);
    assert_eq!(cpu_after_image_change(), "20m");
    running.signal("INT");
    running.wait().expect(130);
    let record = ns.record("deployment-web");
    assert_eq!(record.compacted.runs[0].outcome, RunOutcome::ValidatedWithoutPersistence);
    // The rollback restores the pods' previous values, which differ from the template.
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");

    // Once the first revision is in the template, rolling back a later one keeps it persisted.
    ns.rollout("web", "app=requests.cpu=25m", &[&AT_ONCE[..], &[PERSIST_ON_TEMPLATE_CHANGE]].concat()).expect(0);
    ns.kubectl(&["scale", "deployment/web", "--replicas=1"]);
    ns.kubectl(&["set", "image", "deployment/web", "app=kapr.test/busybox:2"]);
    ns.rolled_out("deployment/web");
    super::wait_for("one pod", || (ns.pods("web").len() == 1).then_some(()));
    ns.rollout("web", "app=requests.cpu=30m", &[&AT_ONCE[..], &[PERSIST_ON_TEMPLATE_CHANGE]].concat()).expect(0);
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
    ns.apply(&deployment("web", 1));
    let template = ns.get(&["deployment/web"])["spec"]["template"].clone();
    assert_eq!(
        template["spec"]["containers"][0]["resources"]["requests"]["cpu"], "25m",
        "revision 1 is still persisted"
    );
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn persist_is_refused_without_mutating_admission_policies(#[values(V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "persist");
    ns.start(&deployment("web", 1), 1);
    let refused = ns.rollout("web", "app=requests.cpu=25m", &[PERSIST_ON_TEMPLATE_CHANGE]).expect(7);
    for part in ["the API server is v1.3", "1.36", "kubectl kapr export deployment/web"] {
        assert!(refused.stderr.contains(part), "no {part:?} in {}", refused.stderr);
    }
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
}

/// A run removes a pending policy, and its rollback restores it unchanged.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_rollback_restores_the_policy(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "persist-again");
    ns.start(&deployment("web", 2), 2);
    ns.rollout("web", "app=requests.cpu=25m", &[&AT_ONCE[..], &[PERSIST_ON_TEMPLATE_CHANGE]].concat()).expect(0);
    let name = format!("kapr-template-{}.deployments.web", ns.namespace);
    let policy = || {
        let policy = ns.try_kubectl(&["get", "mutatingadmissionpolicy", &name, "-o=json"], "").ok()?;
        let policy = serde_json::from_str::<Value>(&policy).unwrap();
        Some((policy["spec"].clone(), policy["metadata"]["annotations"].clone()))
    };
    let before = policy();
    assert!(before.is_some());
    let output = ns.rollout("web", "app=requests.cpu=30m", &AT_ONCE).expect(0);
    assert!(
        output.stderr.contains("so this run removes its policy. New pods get app: requests.cpu 20m"),
        "{}",
        output.stderr
    );
    assert_eq!(policy(), None);
    let rollback = ns.kapr(&["rollback", "deployment/web", "--yes", "-o=json"]).expect(0);
    assert_eq!(rollback.result()["keptAgain"]["app"]["requests"]["cpu"], "25m");
    assert_eq!(policy(), before);
    ns.assert_all_at("web", "requests.cpu", "25m");
    ns.kubectl(&["set", "image", "deployment/web", "app=kapr.test/busybox:2"]);
    ns.rolled_out("deployment/web");
    assert_eq!(PersistFixture::cpu_request(&ns.get(&["deployment/web"])["spec"]["template"], "app"), "25m");
}
