//! The output and exit codes of `plan` and the confirmation prompt, against the sandbox. Also `version`.

use super::process::{Cluster, TestDir};

#[tokio::test(flavor = "multi_thread")]
async fn plan_exit_code_distinguishes_a_refusal_from_a_change() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let code = |set: &str| workdir.run(&["plan", "deploy/web", "-n", "shop", "--exit-code", set]).code;
    // A container that no pod has.
    assert_eq!(code("--set=nope=requests.cpu=1"), Some(7));
    assert_eq!(code("--set=app=requests.cpu=150m"), Some(10));
    cluster.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn several_containers_require_a_name() {
    let workdir = TestDir::new();
    let second = "      containers:\n      - {name: log, image: kapr.test/busybox:1}\n";
    let _cluster = Cluster::with_manifest(&workdir, |manifest| manifest.replace("      containers:\n", second)).await;
    let planned = workdir.run(&["plan", "deploy/web", "-n", "shop", "--set=requests.cpu=150m"]);
    planned.assert_error(2, &["deployment/web has these containers: log, app", "--set log=requests.cpu=150m"]);
}

#[test]
fn the_version_is_a_command_too() {
    let workdir = TestDir::new();
    assert_eq!(workdir.run(&["version"]).stdout, workdir.run(&["--version"]).stdout);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_does_not_record_that_values_reached_the_template() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |line: &str| {
        let output = workdir.run(&format!("{line} deployment/web -n shop").split(' ').collect::<Vec<_>>());
        assert_eq!(output.code, Some(0), "{output:?}");
    };
    run("rollout --set requests.cpu=150m --persist=template --steps=100% --pause=0s --min-ready=0s -y");
    // The next template change applies the values. `status` records that, but a plan or dry run must not write.
    let deploy = r#"[{"op": "add", "path": "/spec/template/spec/containers/0/image", "value": "web:2"}]"#;
    cluster
        .sandbox
        .request("PATCH", "/apis/apps/v1/namespaces/shop/deployments/web", "application/json-patch+json", deploy.into())
        .await
        .unwrap();
    for (line, writes_record) in [
        ("plan --set requests.cpu=200m", false),
        ("rollout --set requests.cpu=200m --dry-run=client", false),
        ("status", true),
    ] {
        cluster.sandbox.clear_requests();
        run(line);
        assert_eq!(
            cluster.sandbox.requests().iter().any(|request| request.is_write() && request.path.contains("/configmaps")),
            writes_record,
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_a_fleet_plan_has_the_exit_code_of_the_process() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let plan = ["plan", "deploy/web", "-n", "shop", "--parallel=1", "--exit-code", "-o", "json", "--set"];
    for (values, code) in [("app=requests.cpu=100m", 0), ("app=requests.cpu=50m", 10), ("app=limits.cpu=10m", 7)] {
        let output = workdir.run(&[&plan[..], &[values]].concat());
        assert_eq!(output.code, Some(code), "{output:?}");
        let result = serde_json::from_str::<serde_json::Value>(output.stdout.lines().last().unwrap()).unwrap();
        assert_eq!(result["exitCode"], code, "{output:?}");
    }
}
