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

#[tokio::test(flavor = "multi_thread")]
async fn warns_if_replacement_pods_lose_the_validated_values() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let run = |args: &[&str]| workdir.run(&[&["-n", "shop"], args].concat());
    run(&["evict", "deploy/web", "--off-target"])
        .assert_error(7, &["--off-target requires an active or validated run"]);
    assert_eq!(run(ROLLOUT).code, Some(0));

    let warning = "The template of deployment/web has app: requests.memory 64Mi: replacement pods lose the validated values of run 1. \
                   `kubectl kapr adopt deployment/web -n shop` keeps them.";
    let planned = run(&["evict", "deploy/web", "--dry-run=client"]);
    assert!(planned.stderr.contains(&format!("Warning: {warning}\n")), "{planned:?}");
    run(&["evict", "deploy/web"]).assert_error(2, &["Evict 3 pods of deployment/web in namespace shop", warning]);

    // No pod is off target, so there is no prompt.
    assert_eq!(run(&["evict", "deploy/web", "--off-target"]).stderr, "no pod to evict\n");
    let view = cluster.sandbox.view();
    let first = format!("pod/{}", view.list("pods", "shop")[0]["metadata"]["name"].as_str().unwrap());
    cluster.sandbox.clear_requests();
    let evicted = run(&["evict", &first, "--mode=api", "--yes"]);
    let lists_records = |request: &kapr::sandbox::LoggedRequest| request.path.ends_with("/configmaps");
    assert!(!cluster.sandbox.requests().iter().any(lists_records), "only the record of its workload is read");
    assert_eq!(evicted.code, Some(0), "{evicted:?}");
    assert!(evicted.stderr.contains(warning), "{evicted:?}");
    wait_for_three_ready_pods(&cluster).await;
    run(&["evict", "deploy/web", "--off-target", "--yes"]).assert_error(
        7,
        &[
            "has app: requests.memory 64Mi: replacement pods would also be off target",
            "kubectl kapr adopt deployment/web -n shop",
        ],
    );
    // The template now has the values, but a paused Deployment still creates pods from the old one.
    let patch = r#"{"spec":{"paused":true,"template":{"spec":{"containers":[{"name":"app","resources":{"requests":{"memory":"80Mi"}}}]}}}}"#;
    let path = "/apis/apps/v1/namespaces/shop/deployments/web";
    cluster.sandbox.request("PATCH", path, "application/strategic-merge-patch+json", patch.into()).await.unwrap();
    run(&["evict", "deploy/web", "--off-target", "--yes"]).assert_error(
        7,
        &[
            "deployment/web is paused: an evicted pod would be recreated from an older template",
            "kubectl rollout resume deployment/web -n shop",
        ],
    );

    assert_eq!(run(&["rollback", "deploy/web", "--yes"]).code, Some(0));
    run(&["evict", "deploy/web", "--off-target"])
        .assert_error(7, &["--off-target requires an active or validated run"]);
    let planned = run(&["evict", "deploy/web", "--dry-run=client"]);
    assert!(!planned.stderr.contains("Warning"), "{planned:?}");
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

const BUDGET: &str = "
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec: {RULE, selector: {matchLabels: {app: web}}}
";

/// Replaces the PDB with one that has this rule, and waits for its status.
async fn replace_budget(cluster: &Cluster, rule: &str) {
    let path = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/web";
    // Not found on the first call.
    let _ = cluster.sandbox.request("DELETE", path, "application/json", "{}".into()).await;
    cluster.sandbox.apply_yaml(&BUDGET.replace("RULE", rule)).await.unwrap();
    let is_observed = |view: &kapr::sandbox::ClusterSnapshot| {
        view.list("poddisruptionbudgets", "shop")
            .iter()
            .any(|budget| budget["status"]["observedGeneration"] == budget["metadata"]["generation"])
    };
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), is_observed).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_a_budget_that_never_allows_an_eviction() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let warning = "PodDisruptionBudget web can never allow an eviction (it needs 3 healthy of 3): web-";
    for (rule, remedy) in [
        ("minAvailable: 3", "Add a replica."),
        ("maxUnavailable: 0", "Use maxUnavailable: 1 instead."),
        ("minAvailable: 100%", "Use maxUnavailable: 1 instead."),
    ] {
        replace_budget(&cluster, rule).await;
        workdir.run(&["evict", "deploy/web", "-n", "shop"]).assert_error(2, &[warning, remedy]);
        let planned = workdir.run(&["evict", "deploy/web", "-n", "shop", "--dry-run=client"]);
        assert!(planned.stderr.contains(&format!("Warning: {warning}")), "{planned:?}");
    }
    let tried = workdir.run(&["evict", "deploy/web", "-n", "shop", "--yes", "--timeout=1s"]);
    assert!(tried.stderr.contains(&format!("Warning: {warning}")), "{tried:?}");
}

const DISRUPTIVE_WORKLOADS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: notebook-amy, namespace: shop, labels: {team: search}}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: home, emptyDir: {}}]
  containers: [{name: app, image: kapr.test/busybox:1}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: shop}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent, team: search}}
    spec: {containers: [{name: app, image: kapr.test/busybox:1}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: agent, namespace: shop}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: agent}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: import, namespace: shop}
spec:
  backoffLimit: 0
  template:
    metadata: {labels: {team: search}}
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
      - {name: app, image: kapr.test/busybox:1, resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 64Mi}}}
";

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_empty_dirs_bare_pods_daemon_set_budgets_and_jobs() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    cluster.sandbox.apply_yaml(DISRUPTIVE_WORKLOADS).await.unwrap();
    let running = |view: &kapr::sandbox::ClusterSnapshot| {
        let pods = view.list("pods", "shop");
        let is_running = |name: &str| {
            pods.iter().any(|pod| {
                pod["metadata"]["name"].as_str().unwrap().starts_with(name) && pod["status"]["phase"] == "Running"
            })
        };
        is_running("notebook") && is_running("agent") && is_running("import")
    };
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), running).await.is_ok());
    let warnings = [
        "The data in emptyDir volumes is lost: notebook-amy.",
        "These pods have no controller and will not be recreated: notebook-amy.",
        "job/import will fail (backoffLimit 0): import-",
        "PodDisruptionBudget agent allows no disruptions (daemonsets.apps does not implement the scale subresource): agent-",
        "Set minAvailable to an integer.",
    ];
    workdir.run(&["evict", "-l", "team=search", "-n", "shop"]).assert_error(2, &warnings);
    let planned = workdir.run(&["evict", "-l", "team=search", "-n", "shop", "--dry-run=server"]);
    assert!(warnings.iter().all(|phrase| planned.stderr.contains(phrase)), "{planned:?}");

    // An in-place resize does not fail the Job.
    let set = "--set=app=limits.memory=96Mi";
    let resized = workdir.run(&["rollout", "job/import", "-n", "shop", set, "--yes", "--min-ready=0s", "--pause=0s"]);
    assert_eq!(resized.code, Some(0), "{resized:?}");
    let view = cluster.sandbox.view();
    // Of the pods with this label, only the Job's has limits.
    let pod = view.list("pods", "shop").into_iter().find(|pod| {
        pod["metadata"]["labels"]["team"] == "search"
            && !pod["status"]["containerStatuses"][0]["resources"]["limits"].is_null()
    });
    let pod = pod.expect("the pod of the Job");
    assert_eq!(pod["status"]["containerStatuses"][0]["resources"]["limits"]["memory"], "96Mi");

    // The exported values of the Job match its pod.
    let patch = workdir.run(&["export", "job/import", "-n", "shop", "--format=ssa"]);
    assert!(patch.stdout.contains("apiVersion: batch/v1\nkind: Job"), "{patch:?}");
    workdir.put("job.yaml", workdir.run(&["export", "job/import", "-n", "shop", "--format=recommendation"]).stdout);
    let again = workdir.run(&["plan", "-f", "job.yaml", "--exit-code"]);
    assert_eq!(again.code, Some(0), "{again:?}");

    let evicted = workdir.run(&["evict", "job/import", "-n", "shop", "--yes"]);
    assert_eq!(evicted.code, Some(0), "{evicted:?}");
    assert!(evicted.stderr.contains("Warning: job/import will fail"), "{evicted:?}");
    let failed = |view: &kapr::sandbox::ClusterSnapshot| {
        view.get("jobs", "shop", "import").is_some_and(|job| job["status"]["conditions"][0]["type"] == "Failed")
    };
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), failed).await.is_ok(), "the Job fails");
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_a_job_with_a_fail_job_rule() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let policy = "podFailurePolicy: {rules: [{action: FailJob, onPodConditions: [{type: DisruptionTarget}]}]}";
    cluster.sandbox.apply_yaml(&DISRUPTIVE_WORKLOADS.replace("backoffLimit: 0", policy)).await.unwrap();
    let has_pod = |view: &kapr::sandbox::ClusterSnapshot| view.ready_pods("shop", "import") == 1;
    assert!(cluster.sandbox.wait_until(Duration::from_secs(30), has_pod).await.is_ok());
    let planned = workdir.run(&["evict", "job/import", "-n", "shop", "--dry-run=client"]);
    assert!(planned.stderr.contains("job/import will fail (its podFailurePolicy has a FailJob rule"), "{planned:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn several_workloads_are_selected_and_a_single_replica_is_named() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let cache = crate::runs::harness::WEB.replace("replicas: 11", "replicas: 1").replace("web", "cache");
    cluster.sandbox.apply_yaml(&cache).await.unwrap();
    assert!(
        cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "cache") == 1).await.is_ok()
    );
    let expected = ["Evict 4 pods of deployment/web and deployment/cache", "causes downtime: cache-"];
    workdir.run(&["evict", "-n", "shop", "deploy/web", "deploy/cache", "deploy/web"]).assert_error(2, &expected);
    workdir.run(&["evict", "-n", "shop", "deployment", "web", "cache"]).assert_error(2, &expected);
    let pod = format!("pod/{}", name_of_a_web_pod(&cluster));
    let one_of_three = workdir.run(&["evict", "-n", "shop", &pod, "--dry-run=client"]);
    assert!(!one_of_three.stderr.contains("downtime"), "{one_of_three:?}");
}

fn name_of_a_web_pod(cluster: &Cluster) -> String {
    let view = cluster.sandbox.view();
    let pods = view.list("pods", "shop");
    let mut names = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
    names.find(|name| name.starts_with("web-")).unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_a_pending_eviction() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let pod = name_of_a_web_pod(&cluster);
    start_and_kill_eviction(&workdir, &cluster, &format!("pod/{pod}"), 1).await;
    for arguments in [&["status", "-n", "shop"][..], &["status", "-n", "shop", "deploy/web"], &["status", "-A"]] {
        let text = workdir.run(arguments).stdout;
        assert!(
            text.contains(&format!("{pod}: Requested")) && text.contains("no eviction controller has responded"),
            "{text}"
        );
        let json = workdir.run(&[arguments, &["-o", "jsonpath={.evictions[0].requesters[0]}"]].concat());
        assert_eq!(json.stdout.trim(), "kapr.dev/cli");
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

#[rstest::rstest]
#[case("cluster-autoscaler.kubernetes.io/safe-to-evict", "false", true)]
#[case("cluster-autoscaler.kubernetes.io/safe-to-evict", "true", false)]
#[case("karpenter.sh/do-not-disrupt", "true", true)]
#[case("karpenter.sh/do-not-disrupt", "false", false)]
#[tokio::test(flavor = "multi_thread")]
async fn warns_about_pods_that_ask_not_to_be_evicted(#[case] key: &str, #[case] value: &str, #[case] warns: bool) {
    let workdir = TestDir::new();
    let annotated = format!("{{annotations: {{{key}: '{value}'}}, labels:");
    let _cluster = Cluster::with_manifest(&workdir, |manifest| manifest.replace("{labels:", &annotated)).await;
    let output = workdir.run(&["evict", "deploy/web", "-n", "shop", "--dry-run=client"]);
    assert_eq!(output.stderr.contains(key), warns, "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_a_service_selects_by_its_hash_does_not_surge() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let labels = cluster.sandbox.view().list("pods", "shop")[0]["metadata"]["labels"].clone();
    let service = serde_json::json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "pinned", "namespace": "shop"}, "spec": {"selector": labels}});
    cluster.sandbox.apply(service).await.unwrap();

    let output = workdir.run(&["evict", "deploy/web", "-n", "shop", "--surge", "--yes"]);
    assert!(output.code == Some(7) && format!("{output:?}").contains("pinned"), "{output:?}");
}
