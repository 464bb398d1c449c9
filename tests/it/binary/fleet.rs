//! Fleet commands against the sandbox.

mod plan;
mod summary;
mod waves;

use std::fmt::Write as _;
use std::time::Duration;

use kapr::sandbox::{NodeConfig, SandboxConfig};
use serde_json::Value;

use super::process::{Cluster, CommandOutput, TestDir};

const QUICK: [&str; 4] = ["--steps=50%,100%", "--pause=0s", "--min-ready=1s", "--yes"];

/// Adds the Deployments `w0`, `w1`, … with two pods each, and writes `all.yaml`, which lowers their CPU requests from
/// 100m to 50m. Those whose number is in `crashing` crash after the resize.
async fn fleet(workdir: &TestDir, count: usize, crashing: &[usize]) -> Cluster {
    fleet_on(SandboxConfig::default(), workdir, count, crashing).await
}

async fn fleet_on(config: SandboxConfig, workdir: &TestDir, count: usize, crashing: &[usize]) -> Cluster {
    let cluster = Cluster::with_config(workdir, config, str::to_owned).await;
    let (mut manifests, mut recommendations) = (String::new(), String::new());
    for number in 0..count {
        let crashes = if crashing.contains(&number) { "{sandbox.kapr.dev/crash-after-resize: 200ms}" } else { "{}" };
        let _ = write!(
            manifests,
            "---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: w{number}, namespace: shop}}\nspec:\n  replicas: 2\n  \
             selector: {{matchLabels: {{app: w{number}}}}}\n  template:\n    metadata: {{labels: {{app: w{number}}}, annotations: \
             {crashes}}}\n    spec: {{containers: [{{name: app, image: 'kapr.test/busybox:1', resources: {{requests: {{cpu: 100m}}}}}}]}}\n"
        );
        let _ = write!(
            recommendations,
            "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: w{number}}}\n  \
             containers: [{{name: app, requests: {{cpu: 50m}}}}]\n"
        );
    }
    cluster.sandbox.apply_yaml(&manifests).await.unwrap();
    // The prefix also matches the three pods of `web`.
    let ready =
        cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "w") == 3 + 2 * count);
    assert!(ready.await.is_ok(), "the pods are ready");
    workdir.put("all.yaml", recommendations);
    cluster
}

/// Two clusters with the same workloads, whose contexts are `one` and `two`.
async fn two_clusters(workdir: &TestDir) -> [Cluster; 2] {
    let mut clusters = Vec::new();
    for name in ["one", "two"] {
        let cluster = fleet(workdir, 2, &[]).await;
        workdir.put(&format!("{name}.yaml"), cluster.served.kubeconfig().replace("kapr-sandbox", name));
        clusters.push(cluster);
    }
    clusters.try_into().unwrap_or_else(|_| panic!("expected two clusters"))
}

/// Runs a command with the kubeconfigs of `two_clusters` merged.
fn run_with_both_kubeconfigs(workdir: &TestDir, args: &[&str]) -> CommandOutput {
    let paths = std::env::join_paths(["one.yaml", "two.yaml"].map(|file| workdir.dir.path().join(file))).unwrap();
    workdir.command(args).env("KUBECONFIG", paths).output().unwrap().into()
}

fn rollout_in_both(workdir: &TestDir, flags: &[&str]) -> CommandOutput {
    let args = [&["rollout", "-n", "shop", "-f", "all.yaml", "-o", "json"], &QUICK[..], flags].concat();
    run_with_both_kubeconfigs(workdir, &args)
}

fn rollout(workdir: &TestDir, flags: &[&str]) -> CommandOutput {
    workdir.run(&[&["rollout", "-n", "shop", "-f", "all.yaml", "-o", "json"], &QUICK[..], flags].concat())
}

fn last_json_line(output: &CommandOutput) -> Value {
    serde_json::from_str(output.stdout.lines().last().unwrap()).unwrap()
}

/// Workload counts by outcome.
fn outcomes(output: &CommandOutput) -> Vec<(String, usize)> {
    let last = last_json_line(output);
    assert_eq!((&last["kind"], last["exitCode"].as_i64()), (&"FleetResult".into(), output.code.map(i64::from)));
    let mut counts = std::collections::BTreeMap::<String, usize>::new();
    for item in last["items"].as_array().unwrap() {
        *counts.entry(item["outcome"].as_str().unwrap().to_owned()).or_default() += 1;
    }
    counts.into_iter().collect()
}

fn counts(pairs: &[(&str, usize)]) -> Vec<(String, usize)> {
    pairs.iter().map(|(outcome, count)| ((*outcome).to_owned(), *count)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_context_is_refused_and_a_repeated_one_counts_once() {
    let workdir = TestDir::new();
    let _clusters = two_clusters(&workdir).await;
    rollout_in_both(&workdir, &["--contexts=two,"]).assert_error(2, &["--contexts has an empty name"]);
    let output = rollout_in_both(&workdir, &["--contexts=two,two"]);
    assert_eq!((output.code, outcomes(&output)), (Some(0), counts(&[("validated", 2)])), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn waves_order_clusters_and_an_unreachable_one_is_skipped() {
    let workdir = TestDir::new();
    let [_one, two] = two_clusters(&workdir).await;
    let output = rollout_in_both(&workdir, &["--waves=two,one", "--parallel=4"]);
    assert_eq!((output.code, outcomes(&output)), (Some(0), counts(&[("validated", 4)])), "{output:?}");
    let lines = output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect::<Vec<_>>();
    let order =
        lines.iter().filter(|line| line["kind"] == "WorkloadEnded").map(|line| line["context"].as_str().unwrap());
    assert_eq!(order.collect::<Vec<_>>(), ["two", "two", "one", "one"]);

    drop(two);
    let output = rollout_in_both(&workdir, &["--contexts=one,two", "--parallel=4"]);
    assert_eq!((output.code, outcomes(&output)), (Some(8), counts(&[("unchanged", 2)])), "{output:?}");
    assert!(output.stderr.contains("Warning: skipped context two: "), "{output:?}");
    let undo = ["rollback", "-n", "shop", "-f", "all.yaml", "--contexts=one", "--yes"];
    assert_eq!(run_with_both_kubeconfigs(&workdir, &undo).code, Some(0));
    for waves in ["--waves=two,one", "--waves=misspelled,one"] {
        let output = rollout_in_both(&workdir, &[waves]);
        assert_eq!((output.code, outcomes(&output)), (Some(8), counts(&[("refused", 2)])), "{output:?}");
    }
    let status = run_with_both_kubeconfigs(&workdir, &["status", "-n", "shop", "--contexts=one,two"]);
    assert!(status.code == Some(8) && status.stdout.starts_with("CONTEXT"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_rollback_and_abort_work_on_a_fleet() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 3, &[]).await;
    let output = rollout(&workdir, &["--parallel=3"]);
    assert_eq!((output.code, outcomes(&output)), (Some(0), counts(&[("validated", 3)])), "{output:?}");
    let run_on_fleet = |verb: &str| workdir.run(&[verb, "-n", "shop", "-f", "all.yaml", "-o", "json", "--yes"]);

    let nothing = run_on_fleet("resume");
    assert_eq!((nothing.code, outcomes(&nothing)), (Some(0), counts(&[("nothing to do", 3)])), "{nothing:?}");
    let undone = run_on_fleet("rollback");
    assert_eq!((undone.code, outcomes(&undone)), (Some(0), counts(&[("rolled back", 3)])), "{undone:?}");
    let last = last_json_line(&undone);
    assert_eq!(last["asks"]["millicores"], 300, "the rollback adds 50m to each of six pods");
    let view = cluster.sandbox.view();
    let cpu_requests = view.list("pods", "shop").into_iter().filter_map(|pod| {
        let is_ours = pod["metadata"]["name"].as_str()?.starts_with('w');
        is_ours.then(|| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str())
    });
    assert!(
        cpu_requests.clone().count() > 5 && cpu_requests.clone().all(|cpu| cpu == Some("100m")),
        "{:?}",
        cpu_requests.collect::<Vec<_>>()
    );

    let named = workdir.run(&["abort", "deploy/w0", "deploy/w1", "deploy/none", "-n", "shop", "-o", "json", "--yes"]);
    let want = counts(&[("nothing to do", 2), ("refused", 1)]);
    assert_eq!((named.code, outcomes(&named)), (Some(8), want), "{named:?}");
}

/// Runs the Job's command locally for each completion index, with its mounted files in the working directory.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: three runs in real time"]
async fn the_job_manifest_runs_every_workload() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 3, &[1]).await;
    let flags = ["--steps=50%,100%", "--pause=0s", "--min-ready=1s", "--max-failed=1", "--reason=less is enough"];
    let job = workdir.run(&[&["job", "-n", "shop", "-f", "all.yaml"], &flags[..]].concat());
    assert_eq!(job.code, Some(0), "{job:?}");
    let documents = job.stdout.split("---\n").map(|text| serde_saphyr::from_str::<Value>(text).unwrap());
    let documents = documents.collect::<Vec<_>>();
    let by_kind = |kind: &str| documents.iter().find(|document| document["kind"] == kind).unwrap();
    let spec = &by_kind("Job")["spec"];
    assert_eq!(
        (&spec["completions"], &spec["parallelism"], &spec["maxFailedIndexes"]),
        (&3.into(), &3.into(), &1.into())
    );
    let container = &spec["template"]["spec"]["containers"][0];
    let mut codes = Vec::new();
    for index in 0..3 {
        let data = &by_kind("ConfigMap")["data"][format!("{index}.yaml")];
        workdir.put(&format!("{index}.yaml"), data.as_str().unwrap());
        let args = container["args"].as_array().unwrap().iter().map(|arg| {
            let arg = arg.as_str().unwrap().replace("$(JOB_COMPLETION_INDEX)", &index.to_string());
            arg.replace("/fleet/", "")
        });
        let args = args.collect::<Vec<_>>();
        codes.push(workdir.run(&args.iter().map(String::as_str).collect::<Vec<_>>()).code);
    }
    codes.sort_unstable();
    assert_eq!(codes, [Some(0), Some(0), Some(3)]);
    let record = workdir.run(&["history", "deploy/w0", "-n", "shop", "-o", "json"]);
    assert!(record.stdout.contains("less is enough"), "{record:?}");

    for name in ["a.b", "Fleet.one", "UPPER"] {
        let named = workdir.run(&["job", "-n", "shop", "-f", "all.yaml", "--name", name]);
        assert_eq!(named.code, Some(2), "an Indexed Job cannot have this name: {named:?}");
    }
    let again = workdir.run(&[&["job", "-n", "shop", "-f", "all.yaml"], &flags[..]].concat());
    assert_eq!(again.code, Some(7), "two are done and one is denied: {again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_plan_includes_the_server_dry_run() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 1, &[]).await;
    let range = "{apiVersion: v1, kind: LimitRange, metadata: {name: floor, namespace: shop}, \
                 spec: {limits: [{type: Container, min: {cpu: 80m}}]}}";
    cluster.sandbox.apply_yaml(range).await.unwrap();
    assert_eq!(workdir.run(&["plan", "-n", "shop", "-f", "all.yaml", "--parallel=2", "--exit-code"]).code, Some(7));
    assert_eq!(outcomes(&rollout(&workdir, &["--parallel=2", "--dry-run=server"])), counts(&[("refused", 1)]));
}

/// Seven pods of 100m fill the node. `w0` grows to 150m, so `w1`, which shrinks to 50m, must go first.
#[tokio::test(flavor = "multi_thread")]
async fn a_decrease_frees_capacity_before_the_increase_that_needs_it() {
    let workdir = TestDir::new();
    let config = SandboxConfig { nodes: vec![NodeConfig::new("node", "700m", "8Gi")], ..SandboxConfig::default() };
    let _cluster = fleet_on(config, &workdir, 2, &[]).await;
    let recommendations = std::fs::read_to_string(workdir.dir.path().join("all.yaml")).unwrap();
    workdir.put("all.yaml", recommendations.replacen("50m", "150m", 1));
    let output = rollout(&workdir, &["--parallel=1"]);
    let last = last_json_line(&output);
    assert_eq!((output.code, &last["items"][0]["workload"]["name"]), (Some(0), &"w1".into()), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_check_of_a_missing_namespace_fails() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 1, &[]).await;
    let code = |namespace| workdir.run(&["status", "--exit-code", "-n", namespace]).code;
    assert_eq!((code("shop"), code("shpo")), (Some(0), Some(7)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_keeps_its_settings_and_needs_no_ca_certificates_for_plain_http() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 1, &[]).await;
    let url = format!("--prometheus-url=http://{}/prometheus", cluster.served.address());
    let job = |flag| workdir.run(&["job", "-n", "shop", "-f", "all.yaml", "--require-history=1h", &url, flag]).stdout;
    let printed = job("--max-failed=9");
    assert!(printed.contains("requireHistory") && printed.contains("maxFailedIndexes: 1\n"), "{printed}");
    assert_ne!(printed.lines().next(), job("--max-failed=0").lines().next(), "an immutable field changes the name");

    // Simulate the Job's container image, which has no CA certificates.
    workdir.put("none.pem", "");
    let mut plan = workdir.command(&["plan", "-n", "shop", "-f", "all.yaml", "--history=1h", &url]);
    let plan = CommandOutput::from(plan.env("SSL_CERT_FILE", "none.pem").env("SSL_CERT_DIR", "none").output().unwrap());
    assert!(plan.code == Some(0) && plan.stdout.contains("last 1h"), "the query reached the sandbox: {plan:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn adopt_takes_the_same_files_and_contexts() {
    let workdir = TestDir::new();
    let clusters = two_clusters(&workdir).await;
    let adopt = |more: &[&str]| -> CommandOutput {
        let args = ["adopt", "-n", "shop", "-f", "all.yaml", "--contexts=one,two", "--parallel=1", "--yes"];
        run_with_both_kubeconfigs(&workdir, &[&args, more].concat())
    };
    assert_eq!(adopt(&[]).code, Some(0), "no workload has a run, which is no failure");
    assert_eq!(rollout_in_both(&workdir, &["--contexts=one,two"]).code, Some(0));
    // The command runs only once all four are held, although they start one at a time.
    let failed = adopt(&["--", "false"]);
    assert_eq!((failed.code, failed.stdout.matches("  not adopted\n").count()), (Some(1), 4), "{failed:?}");
    let output = adopt(&[]);
    assert_eq!(output.code, Some(0), "{output:?}");
    for cluster in &clusters {
        for name in ["w0", "w1"] {
            let view = cluster.sandbox.view();
            let spec = &view.get("deployments", "shop", name).unwrap()["spec"];
            assert_eq!(spec["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"], "50m");
        }
    }

    let [_one, two] = clusters;
    drop(two);
    let unreachable = adopt(&["--", "touch", "deployed"]);
    assert!(unreachable.code != Some(0) && !workdir.dir.path().join("deployed").exists(), "{unreachable:?}");
}

fn resume(workdir: &TestDir) -> (Option<i32>, Vec<(String, usize)>) {
    let output = workdir.run(&["resume", "-n=shop", "-f=all.yaml", "-o=json", "--yes"]);
    (output.code, outcomes(&output))
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_exits_with_0_only_when_every_workload_has_the_values_of_the_file() {
    let workdir = TestDir::new();
    let _cluster = fleet(&workdir, 2, &[]).await;
    let start = |flags: &[&str]| {
        let common = ["rollout", "-n=shop", "-f=all.yaml", "--steps=1,100%", "--pause=manual", "--min-ready=0s", "-y"];
        workdir.run(&[&common[..], flags].concat()).code
    };
    // Only the first wave starts, and pauses for approval.
    assert_eq!(start(&["--waves=50%,100%"]), Some(9));
    assert_eq!(resume(&workdir), (Some(8), counts(&[("not started", 1), ("validated", 1)])));

    // Neither workload has a run for other values.
    let file = std::fs::read_to_string(workdir.dir.path().join("all.yaml")).unwrap();
    workdir.put("all.yaml", file.replace("50m", "60m"));
    assert_eq!(resume(&workdir), (Some(8), counts(&[("not started", 2)])));
    workdir.put("all.yaml", &file);

    // The second workload pauses. A file with other values cannot approve it.
    assert_eq!(start(&[]), Some(9));
    workdir.put("all.yaml", file.replace("50m", "60m"));
    assert_eq!(resume(&workdir), (Some(8), counts(&[("not started", 1), ("refused", 1)])));
    workdir.put("all.yaml", file);
    assert_eq!(resume(&workdir), (Some(0), counts(&[("nothing to do", 1), ("validated", 1)])));

    assert_eq!(workdir.run(&["rollback", "-n=shop", "deploy/w0", "--yes"]).code, Some(0));
    assert_eq!(resume(&workdir), (Some(8), counts(&[("not validated", 1), ("nothing to do", 1)])));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rerun_keeps_started_workloads_in_their_wave() {
    let workdir = TestDir::new();
    let cluster = fleet(&workdir, 3, &[]).await;
    let start = || {
        let flags = ["-f=all.yaml", "--waves=10%,100%", "--steps=1,100%", "--pause=manual", "--min-ready=0s"];
        outcomes(&workdir.run(&[&["rollout", "-n=shop", "-o=json", "-y"][..], &flags].concat()))
    };
    let first_wave = counts(&[("not tried", 2), ("paused", 1)]);
    assert_eq!(start(), first_wave);
    // With more pods, w0 would no longer sort into the first wave.
    let (path, scale) = ("/apis/apps/v1/namespaces/shop/deployments/w0", r#"{"spec": {"replicas": 4}}"#);
    cluster.sandbox.request("PATCH", path, "application/merge-patch+json", scale.into()).await.unwrap();
    let scaled = cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "w0") == 4);
    assert!(scaled.await.is_ok());
    assert_eq!(start(), first_wave);
    assert_eq!(resume(&workdir).0, Some(8));
    assert_eq!(start(), counts(&[("paused", 2), ("unchanged", 1)]));
}
