//! `--persist` with an admission policy, `export`, and the deploy command of `adopt`, against the sandbox.

use std::time::Duration;

use super::process::{Cluster, TestDir};

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_keeps_the_values_when_a_new_image_is_deployed_with_the_old_ones() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let flags = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes", "--persist=AdmissionOnNextPodTemplateChange"];
    let output = run(&[&["rollout", "deploy/web", "--set=app=requests.cpu=150m"], &flags[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");

    let patch = r#"{"spec": {"template": {"spec": {"containers": [{"name": "app", "image": "kapr.test/busybox:2",
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}}}]}}}}"#;
    let path = "/apis/apps/v1/namespaces/shop/deployments/web";
    cluster.sandbox.request("PATCH", path, "application/strategic-merge-patch+json", patch.into()).await.unwrap();
    let created = cluster.sandbox.wait_until(Duration::from_secs(30), |view| {
        let containers = view.list("pods", "shop").into_iter().map(|pod| &pod["spec"]["containers"][0]);
        let with_new_image = containers.filter(|container| container["image"] == "kapr.test/busybox:2");
        with_new_image.filter(|container| container["resources"]["requests"]["cpu"] == "150m").count() == 3
    });
    assert!(created.await.is_ok(), "the new pods are created with the values");
    let status = run(&["status", "deploy/web"]);
    assert!(status.stdout.contains("Persisted"), "{status:?}");
    let exported = run(&["export", "deploy/web", "--format=json6902"]);
    assert!(exported.stdout.starts_with("# deployment/web: revision "), "{exported:?}");
    assert!(exported.stdout.contains(", validated at "), "{exported:?}");
    assert!(exported.stdout.contains("Z in run 1, started by "), "{exported:?}");
    assert!(
        exported.stdout.contains("path: /spec/template/spec/containers/0/resources/requests/cpu\n  value: 150m\n"),
        "{exported:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_and_summary_show_the_values_of_new_pods() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let quick = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];
    let persist = "--persist=AdmissionOnNextPodTemplateChange";
    let output = run(&[&["rollout", "deploy/web", "--set=app=requests.cpu=150m", persist], &quick[..]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");

    let note = "so this run removes its policy. New pods get app: requests.cpu 100m from the template";
    let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let planned = run(&["plan", "deploy/web", "--set=app=requests.cpu=200m"]);
    assert!(one_line(&planned.stdout).contains(note), "{planned:?}");
    let output = run(&[&["rollout", "deploy/web", "--set=app=requests.cpu=200m"], &quick[..]].concat());
    assert!(one_line(&output.stderr).contains(note), "{output:?}");
    assert!(one_line(&output.stdout).contains("New pods still get a CPU request of 100m."), "{output:?}");
    let undone = run(&["rollback", "deploy/web", "--yes"]);
    let reapplied = "The next template change applies a CPU request of 150m, as before this run.";
    assert!(one_line(&undone.stdout).contains(reapplied), "{undone:?}");

    let argo = r#"{"metadata": {"annotations": {"argocd.argoproj.io/tracking-id": "shop:apps/Deployment:shop/web"}}}"#;
    let path = "/apis/apps/v1/namespaces/shop/deployments/web";
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", argo.into()).await.unwrap();
    let planned = run(&["plan", "deploy/web", "--set=app=requests.cpu=200m", persist]);
    let drift = "deployment/web is managed by Argo CD: with --persist=AdmissionOnNextPodTemplateChange its template \
                 permanently drifts from git";
    assert!(one_line(&planned.stdout).contains(drift), "{planned:?}");
}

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
