//! `adopt … -- COMMAND` with a real program: signals, and its output.

use std::process::{Child, Command};

use super::process::{Cluster, CommandOutput, TestDir};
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
        let args = ["adopt", "deploy/web", "-n", "shop", "--yes", "--", "sh", "-c", DEPLOY];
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
