//! Rollout, adoption and rollback of an Argo Rollout, with the real Argo Rollouts controller.

use std::fs::File;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use rstest::rstest;
use serde_json::json;

use super::Version::{self, V1_37};
use super::workloads::{CPU, container, workload};
use super::{TestNamespace, wait_for};

/// An Argo Rollouts controller that watches only the test's namespace. It is killed on drop.
struct Controller(Child);

impl Controller {
    fn start(ns: &TestNamespace) -> Self {
        let free_port = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
        let log = File::create(format!("{}/{}.log", ns.cluster_dir(), ns.namespace)).unwrap();
        let child = Command::new("rollouts-controller")
            .args(["--namespaced", "--leader-elect=false", "--namespace", &ns.namespace])
            .args(["--healthzPort", &free_port(), "--metricsPort", &free_port(), "--kubeconfig"])
            .arg(&ns.kubeconfig)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        Self(child.unwrap())
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_argo_rollout_is_adopted_but_not_resized_during_an_update(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "argo");
    let _controller = Controller::start(&ns);
    let mut web = workload("Rollout", "web", 3, vec![container("app")]);
    web["apiVersion"] = json!("argoproj.io/v1alpha1");
    web["spec"]["strategy"] = json!({"canary": {"steps": [{"setWeight": 34}, {"pause": {}}]}});
    ns.start(&web, 3);
    let rollout = || ns.get(&["rollouts.argoproj.io/web"]);
    wait_for("the Rollout to be healthy", || (rollout()["status"]["phase"] == "Healthy").then_some(()));
    let restarts_by_uid =
        || ns.pods("web").iter().map(|pod| (pod.uid.clone(), pod.restarts("app"))).collect::<Vec<_>>();
    let before = restarts_by_uid();
    let assert_settled = |cpu: &str| {
        // Wait until the controller has observed the current generation.
        let current = wait_for("the controller", || {
            let current = rollout();
            let generation = current["metadata"]["generation"].to_string();
            let observed = current["status"]["observedGeneration"] == generation.as_str();
            (observed && current["status"]["phase"] == "Healthy").then_some(current)
        });
        assert_eq!(current["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"], cpu);
        assert_eq!(current["spec"]["paused"], json!(null));
        assert_eq!(restarts_by_uid(), before);
        ns.assert_all_at("web", "requests.cpu", cpu);
    };
    let flags = ["--steps=1,100%", "--persist=adopt"];
    let output = ns.rollout("rollout/web", "app=requests.cpu=25m", &flags).expect(0);
    assert_eq!(output.result()["workload"]["kind"], "Rollout");
    assert_settled("25m");
    ns.kapr(&["rollback", "rollout/web", "--yes"]).expect(0);
    assert_settled(CPU);

    // Any template change starts a canary update, which pauses at its second step.
    let update = json!({"spec": {"template": {"metadata": {"annotations": {"example.com/update": "1"}}}}});
    ns.kubectl(&["patch", "rollouts.argoproj.io/web", "--type=merge", "--patch", &update.to_string()]);
    wait_for("the canary", || (rollout()["status"]["phase"] == "Paused").then_some(()));
    let refused = ns.rollout("rollout/web", "app=requests.cpu=25m", &[]).expect(7);
    assert!(refused.stderr.contains("rollout/web is in the middle of an update"), "{}", refused.stderr);
    assert!(ns.pods("web").iter().all(|pod| pod.has("app", "requests.cpu", CPU)));
}
