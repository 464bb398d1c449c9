//! `evict` against the sandbox: warnings, prompts, `--off-target`, interrupted evictions, and JSON errors.

use std::time::Duration;

use super::process::{Cluster, TestDir};

const ROLLOUT: &[&str] = &[
    "rollout",
    "deploy/web",
    "--set=app=requests.memory=80Mi",
    "--steps=100%",
    "--pause=0s",
    "--min-ready=0s",
    "--yes",
];

async fn wait_for_three_ready_pods(cluster: &Cluster) {
    let ready = |view: &kapr::sandbox::ClusterSnapshot| {
        view.ready_pods("shop", "web") == 3 && view.list("pods", "shop").len() == 3
    };
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), ready).await.is_ok(), "three pods are ready");
}

#[tokio::test(flavor = "multi_thread")]
async fn off_target_is_refused_with_a_selector() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    workdir
        .run(&["evict", "-n", "shop", "-l", "app=web", "--off-target", "--yes"])
        .assert_error(2, &["cannot be used with", "--off-target"]);
}

const DB_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: db-0, namespace: shop, labels: {app: db}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: app, image: kapr.test/busybox:1}]
";

/// Starts an eviction that no controller processes, then kills kapr once the namespace has `count` requests.
async fn start_and_kill_eviction(workdir: &TestDir, cluster: &Cluster, target: &str, count: usize) {
    let mut child = workdir.command(&["evict", target, "-n", "shop", "--mode=request", "--yes"]).spawn().unwrap();
    let requested = cluster
        .sandbox
        .wait_until(Duration::from_secs(30), move |view| view.list("evictionrequests", "shop").len() == count);
    assert!(requested.await.is_ok(), "{count} requests");
    child.kill().unwrap();
    child.wait().unwrap();
}

/// Deletes the target pods of all eviction requests and waits until they are gone.
async fn delete_target_pods(cluster: &Cluster) {
    let view = cluster.sandbox.view();
    let target_uid =
        |request: &&serde_json::Value| request["spec"]["target"]["pod"]["uid"].as_str().unwrap().to_owned();
    let uids = view.list("evictionrequests", "shop").iter().map(target_uid).collect::<Vec<_>>();
    for pod in view.list("pods", "shop") {
        if uids.iter().any(|uid| pod["metadata"]["uid"] == **uid) {
            let path = format!("/api/v1/namespaces/shop/pods/{}", pod["metadata"]["name"].as_str().unwrap());
            cluster.sandbox.request("DELETE", &path, "application/json", "{}".into()).await.unwrap();
        }
    }
    let gone = cluster.sandbox.wait_until(Duration::from_secs(45), move |view| {
        view.list("pods", "shop").iter().all(|pod| uids.iter().all(|uid| pod["metadata"]["uid"] != **uid))
    });
    assert!(gone.await.is_ok(), "the pods are gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn orphaned_requests_are_deleted_and_a_reused_name_is_skipped() {
    let workdir = TestDir::new();
    let cluster = Cluster::with_manifest(&workdir, |web| {
        web.replace("    spec:\n", "    spec:\n      terminationGracePeriodSeconds: 1\n")
    })
    .await;
    let is_db_running = |view: &kapr::sandbox::ClusterSnapshot| {
        view.list("pods", "shop")
            .iter()
            .any(|pod| pod["metadata"]["name"] == "db-0" && pod["status"]["phase"] == "Running")
    };
    cluster.sandbox.apply_yaml(DB_POD).await.unwrap();
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), is_db_running).await.is_ok());
    start_and_kill_eviction(&workdir, &cluster, "pod/db-0", 1).await;
    start_and_kill_eviction(&workdir, &cluster, "deploy/web", 2).await;
    delete_target_pods(&cluster).await;
    cluster.sandbox.apply_yaml(DB_POD).await.unwrap();
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), is_db_running).await.is_ok());

    // The first run resumes the old pod's eviction. Only the second evicts the new pod.
    let evict = || workdir.run(&["evict", "pod/db-0", "-n", "shop", "--mode=drive", "--yes"]);
    let resumed = evict();
    assert_eq!(resumed.code, Some(0), "{resumed:?}");
    assert!(resumed.stderr.contains("pod db-0 was replaced since the interrupted eviction"), "{resumed:?}");
    assert!(is_db_running(&cluster.sandbox.view()), "the new pod is not evicted");
    let evicted = evict();
    assert_eq!(evicted.code, Some(0), "{evicted:?}");
    let view = cluster.sandbox.view();
    assert!(view.list("pods", "shop").iter().all(|pod| pod["metadata"]["name"] != "db-0"), "the new pod was evicted");
    assert_eq!(view.list("evictionrequests", "shop"), Vec::<&serde_json::Value>::new());
}

/// A command that fails before it starts still prints a final JSON line with the exit code.
#[tokio::test(flavor = "multi_thread")]
async fn json_output_always_ends_with_an_exit_code() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    for (args, code) in [
        (&["evict", "pod/nope", "--yes"][..], 7),
        (&["abort", "deploy/web", "--yes"], 7),
        (&["rollout", "deploy/web", "--set=app=requests.cpu=150m"], 2),
    ] {
        let output = workdir.run(&[args, &["-n", "shop", "-o=json"]].concat());
        let last: serde_json::Value = serde_json::from_str(output.stdout.lines().last().unwrap_or_default()).unwrap();
        assert_eq!(
            (output.code, &last["kind"], &last["exitCode"]),
            (Some(code), &"Error".into(), &code.into()),
            "{output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn respond_rejects_an_invalid_selector_at_the_start() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let arguments = ["respond", "-n", "shop", "--name=acme.io/x", "--exec=true", "-l", "app in (web"];
    workdir.run(&arguments).assert_error(2, &["invalid selector \"app in (web\""]);
}

#[rstest::rstest]
#[case::the_last_pod(1)]
#[case::the_first_of_two(2)]
#[tokio::test(flavor = "multi_thread")]
async fn off_target_stops_at_a_replacement_that_is_off_target(#[case] off_target: usize) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    let rollout = ["rollout", "deploy/web", "--set=app=requests.cpu=20m", "--persist=adopt"];
    assert_eq!(run(&[&rollout, &ROLLOUT[3..]].concat()).code, Some(0));
    cluster.sandbox.behave("shop", "", |behavior| behavior.new_pod_cpu_floor = Some(50));
    let view = cluster.sandbox.view();
    for pod in view.list("pods", "shop").iter().take(off_target) {
        assert_eq!(run(&["evict", "pod", pod["metadata"]["name"].as_str().unwrap(), "--yes"]).code, Some(0));
    }
    wait_for_three_ready_pods(&cluster).await;

    let output = run(&["evict", "deploy/web", "--off-target", "--yes", "-o", "json"]);
    assert_eq!(output.code, Some(8), "{output:?}");
    let result = output.stdout.lines().last().unwrap();
    assert!(result.contains("is off target too: it lacks app: requests.cpu 20m"), "{result}");
    assert_eq!(result.matches("Stays").count(), off_target - 1, "{result}");
}
