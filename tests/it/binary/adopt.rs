//! `adopt … -- COMMAND`: unexpected values, signals, and pods that were created since the run.

use std::process::{Child, Command};
use std::time::Duration;

use super::process::{Cluster, CommandOutput, TestDir};

/// Creates the file `runs`, then waits for the file `go`.
const DEPLOY: &str = "touch runs; while [ ! -e go ]; do sleep 0.05; done";
const QUICK: [&str; 4] = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];

struct Delivery<'a> {
    workdir: &'a TestDir,
    cluster: &'a Cluster,
    adopts: Child,
}

impl<'a> Delivery<'a> {
    /// Starts `adopt` and waits until its command runs.
    async fn begin(workdir: &'a TestDir, cluster: &'a Cluster) -> Self {
        let args = ["adopt", "deploy/web", "-n", "shop", "--yes", "--", "sh", "-c", DEPLOY];
        let adopts = workdir.command(&args).spawn().unwrap();
        let runs = async {
            while !workdir.dir.path().join("runs").exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(30), runs).await.is_ok(), "the command runs");
        Self { workdir, cluster, adopts }
    }

    /// Patches the template to this value and lets the command end.
    async fn end(self, cpu: &str) -> CommandOutput {
        let path = "/apis/apps/v1/namespaces/shop/deployments/web";
        let pointer = "/spec/template/spec/containers/0/resources/requests/cpu";
        let patch = format!(r#"[{{"op": "replace", "path": "{pointer}", "value": "{cpu}"}}]"#);
        self.cluster.sandbox.request("PATCH", path, "application/json-patch+json", patch.into()).await.unwrap();
        self.workdir.put("go", "");
        self.adopts.wait_with_output().unwrap().into()
    }
}

fn uids(cluster: &Cluster) -> Vec<String> {
    let view = cluster.sandbox.view();
    view.list("pods", "shop").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

/// A forgotten revert: the template matches the pods, but git has other values.
#[tokio::test(flavor = "multi_thread")]
async fn other_values_for_a_workload_that_is_not_held_are_reported() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let set = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m", "--persist=adopt"];
    let output = workdir.run(&[&set[..], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let ended = Delivery::begin(&workdir, &cluster).await.end("170m").await;
    assert_eq!(ended.code, Some(8), "{ended:?}");
    let reported = "changed the resources of deployment/web (app: requests.cpu 150m → 170m)";
    assert!(ended.stderr.contains(reported), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_waits_for_the_command_and_replaces_no_pod() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let output =
        workdir.run(&[&["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m"], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let before = uids(&cluster);
    let delivery = Delivery::begin(&workdir, &cluster).await;
    let interrupt = format!("kill -INT {}", delivery.adopts.id());
    assert!(Command::new("sh").args(["-c", &interrupt]).status().unwrap().success());
    let ended = delivery.end("150m").await;
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert_eq!(uids(&cluster), before, "{ended:?}");
    assert!(cluster.sandbox.view().list("deployments", "shop").iter().all(|web| web["spec"]["paused"] != true));
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_created_since_the_run_are_resized_first() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let output =
        workdir.run(&[&["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m"], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let (path, body) = ("/apis/apps/v1/namespaces/shop/deployments/web/scale", r#"{"spec": {"replicas": 4}}"#);
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", body.into()).await.unwrap();
    cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "web") == 4).await.unwrap();
    let before = uids(&cluster);
    let prompted = workdir.run(&["adopt", "deploy/web", "-n", "shop"]);
    let prompt = prompted.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(prompt.contains("first resizes 1 pod created since the run"), "{prompted:?}");

    let delivery = Delivery::begin(&workdir, &cluster).await;
    let view = cluster.sandbox.view();
    for pod in view.list("pods", "shop") {
        assert_eq!(pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"], "150m");
    }
    let ended = delivery.end("150m").await;
    assert_eq!((ended.code, uids(&cluster)), (Some(0), before), "{ended:?}");
}
