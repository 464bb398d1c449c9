//! Pod-level resources (`spec.resources`), against the sandbox.

use serde_json::{Value, json};

use super::process::{Cluster, TestDir};

/// A cluster whose template has these pod-level resources.
async fn cluster(workdir: &TestDir, pod_level: &str) -> Cluster {
    let pod_level = format!("      resources: {pod_level}\n      containers:\n");
    Cluster::with_manifest(workdir, |manifest| manifest.replace("      containers:\n", &pod_level)).await
}

/// Each pod's pod-level resources in its spec and status.
fn pod_level_values(cluster: &Cluster) -> Vec<[Value; 2]> {
    let view = cluster.sandbox.view();
    let pod_level = |pod: &Value| [pod["spec"]["resources"].clone(), pod["status"]["resources"].clone()];
    view.list("pods", "shop").into_iter().map(pod_level).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn defaulted_pod_level_requests_follow_a_resize_and_its_rollback() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir, "{limits: {memory: 256Mi}}").await;
    let run = |args: &[&str]| workdir.run(&[args, &["deploy/web", "-n", "shop"]].concat());
    let resources = |cpu: &str| json!({"limits": {"memory": "256Mi"}, "requests": {"cpu": cpu, "memory": "64Mi"}});
    let assert_cpu = |cpu: &str| assert_eq!(pod_level_values(&cluster), vec![[resources(cpu), resources(cpu)]; 3]);
    assert_cpu("100m");

    let planned = run(&["plan", "--set=app=requests.cpu=150m"]);
    let reported = "pod-level: requests.cpu 100m → 150m, requests.memory 64Mi, limits.memory 256Mi\n";
    assert!(planned.stdout.contains(reported), "{}", planned.stdout);
    let fast = ["--yes", "--steps=1,100%", "--pause=0s", "--min-ready=0s"];
    for cpu in ["150m", "50m"] {
        let output = run(&[&["rollout", &format!("--set=app=requests.cpu={cpu}")], &fast[..]].concat());
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        assert_cpu(cpu);
        let status = run(&["status", "-o=wide"]);
        let reported = format!("3 pods: requests.cpu {cpu}, requests.memory 64Mi, limits.memory 256Mi\n");
        assert!(status.stdout.contains(&reported), "{}", status.stdout);
        let undone = run(&["rollback", "--yes"]);
        assert_eq!(undone.code, Some(0), "{}", undone.stderr);
        assert_cpu("100m");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn explicit_pod_level_values_limit_the_resize_and_do_not_change() {
    let workdir = TestDir::new();
    let cluster = cluster(&workdir, "{requests: {cpu: 200m}, limits: {memory: 256Mi}}").await;
    let rollout = |set: &str| {
        workdir.run(&[
            "rollout",
            "deploy/web",
            "-n",
            "shop",
            "--yes",
            "--steps=100%",
            "--pause=0s",
            "--min-ready=0s",
            set,
        ])
    };
    rollout("--set=app=limits.memory=512Mi").assert_error(
        7,
        &[
            "container \"app\" would have limits.memory 512Mi, but the pod-level value is limits.memory 256Mi",
            "or raise spec.resources.limits.memory in its template",
        ],
    );
    rollout("--set=app=requests.cpu=250m").assert_error(
        7,
        &["would need requests.cpu 250m in total across its containers, but the pod-level value is requests.cpu 200m"],
    );
    cluster.assert_untouched();
    let before = pod_level_values(&cluster);
    let output = rollout("--set=app=requests.cpu=50m");
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    assert!(output.stderr.contains("the scheduler still counts the pod-level requests.cpu=200m"), "{}", output.stderr);
    assert_eq!(pod_level_values(&cluster), before);
}
