//! `--persist` with an admission policy, `export`, and the deploy command of `adopt`, against the sandbox.

use std::time::Duration;

use super::process::{Cluster, TestDir};

#[tokio::test(flavor = "multi_thread")]
async fn a_field_manager_that_flux_reverts_gets_a_warning() {
    let workdir = TestDir::new();
    let flux = "name: web, namespace: shop, labels: {kustomize.toolkit.fluxcd.io/name: shop}";
    let _cluster = Cluster::with_manifest(&workdir, |web| web.replace("name: web, namespace: shop", flux)).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let quick = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];
    let output = run(&[&["rollout", "deploy/web", "--set=app=requests.cpu=150m"], &quick[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");

    let warning = "Warning: Flux reverts what field manager \"kubectl-mine\" writes to deployment/web";
    for (manager, is_warned) in [("kubectl-mine", true), ("kubectl-kapr", false), ("mine", false)] {
        let args = ["adopt", "deploy/web", "--yes", "--hold-timeout=1s", "--field-manager", manager, "--", "true"];
        let adopted = run(&args);
        // `true` deploys nothing, so the hold times out.
        assert_eq!((adopted.code, adopted.stderr.contains(warning)), (Some(5), is_warned), "{adopted:?}");
    }
}

/// Deploying to a workload that another process has paused would replace its pods.
#[tokio::test(flavor = "multi_thread")]
async fn the_deploy_command_runs_only_if_adopt_paused_the_workload() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let quick = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];
    let output = run(&[&["rollout", "deploy/web", "--set=app=requests.cpu=150m"], &quick[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");

    let mut holder = workdir.command(&["adopt", "deploy/web", "-n", "shop", "--yes", "--hold"]).spawn().unwrap();
    let held = cluster.sandbox.wait_until(Duration::from_secs(30), |view| {
        view.list("deployments", "shop").iter().any(|web| web["spec"]["paused"] == true)
    });
    assert!(held.await.is_ok(), "the other process did not pause the Deployment");
    let blocked = run(&["adopt", "deploy/web", "--yes", "--", "touch", "deployed"]);
    assert!(!matches!(blocked.code, Some(0)), "{blocked:?}");
    assert!(!workdir.dir.path().join("deployed").exists(), "{blocked:?}");
    let interrupt = format!("kill -INT {}", holder.id());
    assert!(std::process::Command::new("sh").args(["-c", &interrupt]).status().unwrap().success());
    assert_eq!(holder.wait().unwrap().code(), Some(130));
    assert!(cluster.sandbox.view().list("deployments", "shop").iter().all(|web| web["spec"]["paused"] != true));

    // Once the workload is free, the command runs.
    let args = ["adopt", "deploy/web", "--yes", "--hold-timeout=2s", "--", "touch", "deployed"];
    assert_eq!(run(&args).code, Some(5), "`touch` deploys nothing, so the hold times out");
    assert!(workdir.dir.path().join("deployed").exists());
}
