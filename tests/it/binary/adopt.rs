//! `adopt … -- COMMAND`: unexpected values, signals, and pods that were created since the run.

use std::process::{Child, Command};
use std::time::Duration;

use rstest::rstest;

use super::process::{Cluster, CommandOutput, TestDir};
use crate::runs::harness::WEB;
use crate::support::eventually::eventually;

/// The deploy command: creates the file `started`, then waits for the file `go`.
const DEPLOY: &str = "touch started; while [ ! -e go ]; do sleep 0.05; done";
const QUICK: [&str; 4] = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];

/// A running `adopt` whose deploy command is blocked.
struct AdoptProcess<'a> {
    workdir: &'a TestDir,
    cluster: &'a Cluster,
    child: Child,
}

impl<'a> AdoptProcess<'a> {
    /// Starts `adopt` and waits until its command runs.
    async fn start(workdir: &'a TestDir, cluster: &'a Cluster) -> Self {
        Self::selecting("deploy/web", workdir, cluster).await
    }

    async fn selecting(selection: &str, workdir: &'a TestDir, cluster: &'a Cluster) -> Self {
        let args = ["adopt", selection, "-n", "shop", "--yes", "--", "sh", "-c", DEPLOY];
        let child = workdir.command(&args).spawn().unwrap();
        eventually("the command to run", async || workdir.dir.path().join("started").exists().then_some(())).await;
        Self { workdir, cluster, child }
    }

    /// Sets the template's CPU request, lets the deploy command exit, and waits for `adopt`.
    async fn deploy(self, cpu: &str) -> CommandOutput {
        let path = "/apis/apps/v1/namespaces/shop/deployments/web";
        let pointer = "/spec/template/spec/containers/0/resources/requests/cpu";
        let patch = format!(r#"[{{"op": "replace", "path": "{pointer}", "value": "{cpu}"}}]"#);
        self.cluster.sandbox.request("PATCH", path, "application/json-patch+json", patch.into()).await.unwrap();
        self.workdir.put("go", "");
        self.child.wait_with_output().unwrap().into()
    }
}

fn pod_uids(cluster: &Cluster) -> Vec<String> {
    let view = cluster.sandbox.view();
    view.list("pods", "shop").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

/// The template already matches the pods, so nothing is held, but the deploy command applies other values.
#[tokio::test(flavor = "multi_thread")]
async fn other_values_for_a_workload_that_is_not_held_are_reported() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let rollout = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m", "--persist=adopt"];
    let output = workdir.run(&[&rollout[..], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let result = AdoptProcess::start(&workdir, &cluster).await.deploy("170m").await;
    assert_eq!(result.code, Some(8), "{result:?}");
    let reported = "changed the resources of deployment/web (app: requests.cpu 150m → 170m)";
    assert!(result.stderr.contains(reported), "{result:?}");
    assert!(!result.stderr.contains("touch started"), "{result:?}");
}

/// The template has 100m, and no hold can keep the pods of the canary.
#[rstest]
#[case::values_of_the_canary("150m", 8)]
#[case::same_template("100m", 0)]
#[case::hotfix("300m", 0)]
#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_of_the_values_of_an_unfinished_run_is_no_success(#[case] deployed: &str, #[case] code: i32) {
    let workdir = TestDir::new();
    let cluster =
        Cluster::with_manifest(&workdir, |web| web.replace("{name: web, ", "{name: web, labels: {team: shop}, ")).await;
    let rollout = "rollout deploy/web -n shop --requests=cpu=150m --steps=1,100% --pause=manual --min-ready=0s --yes";
    let output = workdir.run(&rollout.split(' ').collect::<Vec<_>>());
    assert_eq!(output.code, Some(9), "{output:?}");

    let result = AdoptProcess::selecting("--selector=team=shop", &workdir, &cluster).await.deploy(deployed).await;
    assert_eq!(result.code, Some(code), "{result:?}");
    assert_eq!(result.stderr.contains("whose run 1 has not finished"), code == 8, "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_signal_adopt_waits_for_the_command_and_replaces_no_pod() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let output =
        workdir.run(&[&["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m"], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let original_uids = pod_uids(&cluster);
    let adopt = AdoptProcess::start(&workdir, &cluster).await;
    let interrupt = format!("kill -INT {}", adopt.child.id());
    assert!(Command::new("sh").args(["-c", &interrupt]).status().unwrap().success());
    let result = adopt.deploy("150m").await;
    assert_eq!(result.code, Some(130), "{result:?}");
    assert_eq!(pod_uids(&cluster), original_uids, "{result:?}");
    assert!(cluster.sandbox.view().list("deployments", "shop").iter().all(|web| web["spec"]["paused"] != true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_a_killed_adopt_has_left_paused_fails_the_next_deploy() {
    let workdir = TestDir::new();
    let labelled = |manifest: &str| manifest.replace("{name: web, ", "{name: web, labels: {team: shop}, ");
    let cluster = Cluster::with_manifest(&workdir, labelled).await;
    let rollout = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m"];
    assert_eq!(workdir.run(&[&rollout[..], &QUICK[..]].concat()).code, Some(0));

    let mut adopt = AdoptProcess::start(&workdir, &cluster).await;
    adopt.child.kill().unwrap();
    adopt.deploy("150m").await;
    assert_eq!(cluster.sandbox.view().list("deployments", "shop")[0]["spec"]["paused"], true);

    for selection in ["deploy/web", "--selector=team=shop"] {
        let output = workdir.run(&["adopt", selection, "-n", "shop", "--yes", "--", "echo", "deployed"]);
        assert_eq!(output.code, Some(8), "{output:?}");
        assert!(output.stdout.contains("deployed"), "{output:?}");
        assert!(output.stderr.contains("kubectl kapr resume deployment/web"), "{output:?}");
    }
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
    let original_uids = pod_uids(&cluster);
    let prompted = workdir.run(&["adopt", "deploy/web", "-n", "shop"]);
    let prompt = prompted.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(prompt.contains("first resizes 1 pod created since the run"), "{prompted:?}");

    let adopt = AdoptProcess::start(&workdir, &cluster).await;
    let view = cluster.sandbox.view();
    for pod in view.list("pods", "shop") {
        assert_eq!(pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"], "150m");
    }
    let result = adopt.deploy("150m").await;
    assert_eq!((result.code, pod_uids(&cluster)), (Some(0), original_uids), "{result:?}");
}

/// A release has set other values since the run.
#[tokio::test(flavor = "multi_thread")]
async fn no_command_keeps_the_values_of_an_overtaken_run() {
    let workdir = TestDir::new();
    let labelled = |manifest: &str| manifest.replace("{name: web, ", "{name: web, labels: {team: shop}, ");
    let cluster = Cluster::with_manifest(&workdir, labelled).await;
    let output =
        workdir.run(&[&["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m"], &QUICK[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    let release = labelled(WEB).replace("replicas: 11", "replicas: 3").replace("cpu: 100m", "cpu: 300m");
    cluster.sandbox.apply_yaml(&release).await.unwrap();
    cluster
        .sandbox
        .apply_yaml(&labelled(WEB).replace("replicas: 11", "replicas: 0").replace("web", "api"))
        .await
        .unwrap();

    for command in [&["adopt", "--yes"][..], &["persist", "policy"], &["export"]] {
        let output = workdir.run(&[command, &["deploy/web", "-n", "shop"]].concat());
        output.assert_error(7, &["has changed since run 1", "requests.cpu 300m"]);
    }
    let output = workdir.run(&["adopt", "-l", "team=shop", "-n", "shop", "--yes", "--", "touch", "deployed"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(workdir.dir.path().join("deployed").exists());
    let warnings = output.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(warnings.contains("(no validated run): deployment/api"), "{warnings}");
    assert!(warnings.contains("since run 1, and now sets app: requests.cpu 300m): deployment/web"), "{warnings}");
}

/// The new pod of `web` becomes unready with the values, so `api` is not held and the command is not run.
#[tokio::test(flavor = "multi_thread")]
async fn several_workloads_end_with_one_summary() {
    let workdir = TestDir::new();
    let cluster = Cluster::with_manifest(&workdir, |web| format!("{web}---{}", web.replace("web", "api"))).await;
    cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "api") == 3).await.unwrap();
    for name in ["deploy/web", "deploy/api"] {
        let rollout = ["rollout", name, "-n", "shop", "--set=app=requests.cpu=150m", "--resize-timeout=10s"];
        assert_eq!(workdir.run(&[&rollout[..], &QUICK[..]].concat()).code, Some(0));
    }
    let (path, body) = ("/apis/apps/v1/namespaces/shop/deployments/web/scale", r#"{"spec": {"replicas": 4}}"#);
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", body.into()).await.unwrap();
    cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "web") == 4).await.unwrap();
    cluster.sandbox.behave("shop", "web", |behavior| behavior.unready_after_resize = true);

    let output = workdir.run(&["adopt", "deploy/api", "deploy/web", "-n", "shop", "--yes", "--", "touch", "deployed"]);
    assert_eq!(output.code, Some(8), "{output:?}");
    assert!(!workdir.dir.path().join("deployed").exists());
    let summary = "WORKLOAD        OUTCOME\ndeployment/api  not tried\ndeployment/web  validated\n  not adopted; the workload is released\n\n\
                   ✖ 0 of 2 workloads done\nto continue   kubectl kapr adopt deploy/api deploy/web -n shop --yes -- COMMAND\n";
    assert!(output.stdout.ends_with(summary), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_failed_command_has_its_last_lines_and_no_argument() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let rollout = ["rollout", "deploy/web", "-n", "shop", "--set=app=requests.cpu=150m"];
    assert_eq!(workdir.run(&[&rollout[..], &QUICK[..]].concat()).code, Some(0));
    let adopt = |command: &[&str]| workdir.run(&[&["adopt", "deploy/web", "-n", "shop", "-y", "--"], command].concat());

    let output = adopt(&["sh", "-c", "seq 20; echo bad token $0 >&2; exit 3", "made-up-0123456789"]);
    assert_eq!(output.code, Some(1), "{output:?}");
    let (before, error) = output.stderr.split_once("error: sh failed").unwrap();
    assert!(before.contains("bad token") && output.stdout.contains("1\n2\n"), "{output:?}");
    assert!(error.contains("sh printed: 20") && error.contains("sh printed: bad token …"), "{error}");
    assert!(!error.contains("printed: 15") && !error.contains("made-up"), "{error}");

    let quoted = adopt(&["api --token made-up-0123456789"]);
    assert!(quoted.stderr.contains("cannot run api") && !quoted.stderr.contains("made-up"), "{quoted:?}");
}
