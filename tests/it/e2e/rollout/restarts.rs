//! Containers whose `resizePolicy` restarts them, and containers that do not survive their new values.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};

use rstest::rstest;
use serde_json::{Value, json};

use crate::e2e::Version::{self, V1_34, V1_38};
use crate::e2e::workloads::{CPU, container, restarting, script, workload};
use crate::e2e::{Pod, TestNamespace};

/// A `kubectl get pods -w` that records every change of a workload's pods.
struct Watch {
    child: std::process::Child,
    log: tempfile::NamedTempFile,
}

impl Watch {
    fn start(ns: &TestNamespace, name: &str) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new(ns.kubectl_path());
        command.arg("--kubeconfig").arg(&ns.kubeconfig).args(["-n", &ns.namespace, "get", "pods", "-w", "-o=json"]);
        let child =
            command.args(["-l", &format!("app={name}")]).stdout(Stdio::from(log.reopen().unwrap())).spawn().unwrap();
        Self { child, log }
    }

    /// The most pods that were not ready at the same time.
    fn max_unavailable(mut self) -> usize {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.log.flush().unwrap();
        let text = std::fs::read_to_string(self.log.path()).unwrap();
        let mut ready = BTreeMap::new();
        let mut max_unready = 0;
        for json in serde_json::Deserializer::from_str(&text).into_iter::<Value>().map_while(Result::ok) {
            let pod = Pod::new(&json);
            ready.insert(pod.uid, pod.ready);
            max_unready = max_unready.max(ready.values().filter(|ready| !**ready).count());
        }
        max_unready
    }
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn pods_restart_once_each_and_one_at_a_time(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "restart");
    let mut app = restarting(container("app"), "cpu");
    // Stay unready long enough for the watch to see it.
    app["readinessProbe"] = json!({"exec": {"command": ["true"]}, "initialDelaySeconds": 2, "periodSeconds": 1});
    ns.start(&workload("Deployment", "web", 4, vec![app]), 4);
    let watch = Watch::start(&ns, "web");
    ns.rollout("web", "app=requests.cpu=25m", &["--steps=50%,100%"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", "25m");
    assert_eq!(ns.pods("web").iter().map(|pod| pod.restarts("app")).collect::<Vec<_>>(), [1, 1, 1, 1]);
    assert_eq!(watch.max_unavailable(), 1);

    // The rollback restarts them again, also one at a time.
    let watch = Watch::start(&ns, "web");
    ns.kapr(&["rollback", "deploy/web", "--yes"]).expect(0);
    ns.assert_all_at("web", "requests.cpu", CPU);
    assert_eq!(ns.pods("web").iter().map(|pod| pod.restarts("app")).collect::<Vec<_>>(), [2, 2, 2, 2]);
    assert_eq!(watch.max_unavailable(), 1);
}

/// A container that crashes after two seconds if it starts with a CPU request other than the original 20m.
fn fragile() -> Value {
    let mut app = script("app", "[ $CPU = 20 ] || { sleep 2; exit 3; }; exec sleep 100000");
    app["env"] =
        json!([{"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "requests.cpu", "divisor": "1m"}}}]);
    app
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_crash_after_the_resize_restart_fails_the_step(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "crash");
    ns.start(&workload("Deployment", "web", 2, vec![restarting(fragile(), "cpu")]), 2);
    let output = ns.rollout("web", "app=requests.cpu=25m", &["--steps=1,100%", "--pause=60s"]).expect(3);
    let cause = output.result()["cause"].clone();
    assert_eq!((&cause["reason"], &cause["container"]), (&json!("Unhealthy"), &json!("app")));
    assert!(cause["message"].as_str().unwrap().contains("exit code 3"), "{cause}");
    ns.assert_all_at("web", "requests.cpu", CPU);
    let restarted = ns.pods("web").iter().map(|pod| pod.restarts("app")).filter(|count| *count > 0).count();
    assert_eq!(restarted, 1, "only the pod of the first step restarted");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_crash_without_a_resize_policy_fails_the_step(#[values(V1_38, V1_34)] version: Version) {
    let ns = TestNamespace::open(version, "crash");
    // Crashes when a trigger file appears. It removes the file, which outlives the container, so it crashes only once.
    let app = script("app", "until [ -e /dev/shm/go ]; do sleep 0.2; done; rm /dev/shm/go; exit 4");
    ns.start(&workload("Deployment", "web", 2, vec![app]), 2);
    let mut running = ns.spawn_rollout("web", "app=requests.cpu=25m", &["--steps=1,100%", "--pause=60s"]);
    let selected = running.wait_event("step", |event| event["kind"] == "StepStarted")["pods"][0].clone();
    running.wait_at_target(0);
    // The exec can fail, because the trigger ends the container that it runs in.
    let _ = ns.try_kubectl(&["exec", selected.as_str().unwrap(), "--", "touch", "/dev/shm/go"], "");
    let output = running.wait().expect(3);
    let cause = output.result()["cause"].clone();
    assert_eq!(cause["reason"], "Unhealthy");
    assert!(cause["message"].as_str().unwrap().contains("exit code 4"), "{cause}");
    ns.assert_all_at("web", "requests.cpu", CPU);
}
