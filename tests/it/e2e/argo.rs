//! An Argo Rollout with the real controller.

use std::fs::File;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use rstest::rstest;
use serde_json::json;

use super::Version::{self, V1_37};
use super::workloads::{CPU, container, workload};
use super::{TestNamespace, wait_for};

/// The controller, for the namespace of one test.
struct Controller(Child);

impl Controller {
    fn start(place: &TestNamespace) -> Self {
        let folder = TestNamespace::unpack("extras");
        let crds = folder.join("crds/argo-rollouts-1.10.2.yaml");
        place.kubectl(&["apply", "--server-side", "--force-conflicts", "-f", crds.to_str().unwrap()]);
        place.kubectl(&["wait", "--for=condition=Established", "crd/rollouts.argoproj.io", "--timeout=30s"]);
        let free = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
        let log = File::create(format!("{}/log/{}.log", place.dir(), place.namespace)).unwrap();
        let child = Command::new(folder.join("rollouts-controller"))
            .args(["--namespaced", "--leader-elect=false", "--namespace", &place.namespace])
            .args(["--healthzPort", &free(), "--metricsPort", &free(), "--kubeconfig"])
            .arg(&place.kubeconfig)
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
#[ignore = "needs a cluster: tests/e2e.sh"]
fn an_argo_rollout_is_adopted_and_refused_during_an_update(#[values(V1_37)] version: Version) {
    let place = TestNamespace::open(version, "argo");
    let _controller = Controller::start(&place);
    let mut web = workload("Rollout", "web", 3, vec![container("app")]);
    web["apiVersion"] = json!("argoproj.io/v1alpha1");
    web["spec"]["strategy"] = json!({"canary": {"steps": [{"setWeight": 34}, {"pause": {}}]}});
    place.start(&web, 3);
    let status = || place.get(&["rollouts.argoproj.io/web"]);
    wait_for("the Rollout to be healthy", || (status()["status"]["phase"] == "Healthy").then_some(()));
    let restarts_by_uid =
        || place.pods("web").iter().map(|pod| (pod.uid.clone(), pod.restarts("app"))).collect::<Vec<_>>();
    let before = restarts_by_uid();
    let assert_settled = |cpu: &str| {
        // Wait until the controller has observed the current generation.
        let seen = wait_for("the controller", || {
            let seen = status();
            let generation = seen["metadata"]["generation"].to_string();
            let observed = seen["status"]["observedGeneration"] == generation.as_str();
            (observed && seen["status"]["phase"] == "Healthy").then_some(seen)
        });
        assert_eq!(seen["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"], cpu);
        assert_eq!(seen["spec"]["paused"], json!(null));
        assert_eq!(restarts_by_uid(), before);
        place.assert_all_at("web", "requests.cpu", cpu);
    };
    let flags = ["--steps=1,100%", "--persist=adopt"];
    let ran = place.rollout("rollout/web", "app=requests.cpu=25m", &flags).expect(0);
    assert_eq!(ran.result()["workload"]["kind"], "Rollout");
    assert_settled("25m");
    place.kapr(&["rollback", "rollout/web", "--yes"]).expect(0);
    assert_settled(CPU);

    let news = json!({"spec": {"template": {"metadata": {"annotations": {"news": "yes"}}}}});
    place.kubectl(&["patch", "rollouts.argoproj.io/web", "--type=merge", "--patch", &news.to_string()]);
    wait_for("the canary", || (status()["status"]["phase"] == "Paused").then_some(()));
    let refused = place.rollout("rollout/web", "app=requests.cpu=25m", &[]).expect(7);
    assert!(refused.stderr.contains("rollout/web is in the middle of an update"), "{}", refused.stderr);
    assert!(place.pods("web").iter().all(|pod| pod.has("app", "requests.cpu", CPU)));
}
