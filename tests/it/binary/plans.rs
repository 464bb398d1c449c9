//! The output and exit codes of `plan` and the confirmation prompt, against the sandbox. Also `version`.

use super::process::{Cluster, TestDir};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_percent_sign_and_a_full_node_are_reported_before_the_run() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let warnings = [
        "step 10 means 10 pods, but only 3 are eligible; did you mean 10%?",
        "a one-pod step is added first",
        "has capacity for at most 2 of 3 pods",
    ];
    let args = ["deploy/web", "--set=app=requests.cpu=6", "--steps=10,50"];
    let planned = run(&[&["plan"], &args[..]].concat());
    assert!(warnings.iter().all(|warning| planned.stdout.contains(warning)), "{}", planned.stdout);
    assert!(planned.stdout.contains("time       at least 2m 20s\n"), "{}", planned.stdout);
    run(&[&["rollout"], &args[..]].concat()).assert_error(2, &warnings);

    let planned = run(&["plan", "deploy/web", "--set=app=requests.cpu=150m", "--steps=1"]);
    assert!(planned.stdout.ends_with("1 to change, 0 at target, 0 refused, 2 in no step\n"), "{}", planned.stdout);
    cluster.assert_untouched();
}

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
async fn a_plan_reports_a_denied_revision() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let huge = "--set=app=requests.cpu=500";
    let plan = ["plan", "deploy/web", "-n", "shop", huge, "--exit-code"];
    assert_eq!(workdir.run(&plan).code, Some(10));
    let failed = workdir.run(&["rollout", "deploy/web", "-n", "shop", "--yes", huge]);
    assert_eq!(failed.code, Some(3), "{failed:?}");
    let planned = workdir.run(&plan);
    assert_eq!(planned.code, Some(7), "{planned:?}");
    for phrase in
        ["denied     run 1 by ", "Infeasible", "a rollout is refused until you run: kubectl kapr allow deployment/web "]
    {
        assert!(planned.stdout.contains(phrase), "no {phrase:?} in {}", planned.stdout);
    }
    let json = workdir.run(&[&plan[..], &["-o", "json"]].concat());
    let json: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!(json["denied"]["cause"]["reason"], "Infeasible");
    // Without --exit-code, a plan exits with 0.
    assert_eq!(workdir.run(&["plan", "deploy/web", "-n", "shop", huge]).code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn several_containers_require_a_name() {
    let workdir = TestDir::new();
    let second = "      containers:\n      - {name: log, image: kapr.test/busybox:1}\n";
    let _cluster = Cluster::with_manifest(&workdir, |manifest| manifest.replace("      containers:\n", second)).await;
    let planned = workdir.run(&["plan", "deploy/web", "-n", "shop", "--set=requests.cpu=150m"]);
    planned.assert_error(2, &["deployment/web has these containers: log, app", "--set log=requests.cpu=150m"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_container_needs_no_name() {
    let workdir = TestDir::new();
    let init = "      initContainers:\n      - {name: setup, image: kapr.test/busybox:1}\n      containers:\n";
    let cluster = Cluster::with_manifest(&workdir, |manifest| manifest.replace("      containers:\n", init)).await;
    let planned = workdir.run(&["plan", "deploy/web", "-n", "shop", "--set=requests.cpu=150m"]);
    assert!(planned.stdout.contains("change     app: requests.cpu 100m → 150m\n"), "{}", planned.stdout);
    // `revision` does not contact a cluster, so it cannot infer the container.
    let revision = workdir.run(&["revision", "deploy/web", "-n", "shop", "--set=requests.cpu=150m"]);
    revision.assert_error(2, &["requires a container name", "--set app=requests.cpu=150m"]);
    cluster.assert_untouched();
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
