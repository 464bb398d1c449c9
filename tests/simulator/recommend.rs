//! Whole commands on workloads that an operator controls, that are scaled to zero, or that have a Guaranteed pod.

use std::time::Duration;

use kapr::sandbox::Sandbox;
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::recommendation;
use crate::environment::{NAMESPACE, monitored_sandbox};
use crate::world::process::{Launch, WallClock};

const REQUESTS: &str = r#"{"requests": {"cpu": "2", "memory": "1Gi"}}"#;

struct Cluster {
    sandbox: Sandbox,
    clock: WallClock,
}

impl Cluster {
    /// Every pod has a week of history, with peaks of 200m.
    async fn with(objects: impl IntoIterator<Item = Value>) -> Self {
        let clock = WallClock::new();
        let sandbox = monitored_sandbox("64", "256Gi").await;
        sandbox.behave(NAMESPACE, "", |pod| (pod.cpu_demand, pod.history) = (200, Duration::from_hours(7 * 24)));
        for object in objects {
            sandbox.apply(object).await.unwrap();
        }
        sleep(Duration::from_mins(1)).await;
        Self { sandbox, clock }
    }

    /// The stdout and stderr of a command that succeeds, without line breaks. Its input lowers `web` and `api`.
    async fn run(&self, line: &str) -> (String, String) {
        let stdin = ["web", "api"].map(|name| recommendation("Deployment", name, &["app=requests.cpu=500m"])).concat();
        let launch = Launch { stdin, ..Launch::new(1, &self.clock, std::slice::from_ref(&self.sandbox)) };
        let (exit_code, output) = launch.start(line).finish().await;
        assert_eq!(exit_code, 0, "{line}: {output:?}");
        [output.stdout, output.stderr].map(|text| text.split_whitespace().collect::<Vec<_>>().join(" ")).into()
    }
}

fn metadata(name: &str, owner: Option<&str>) -> Value {
    let reference = |owner| json!({"apiVersion": "agents.kapr.test/v1", "kind": "Agent", "name": owner, "uid": owner, "controller": true});
    json!({"name": name, "namespace": NAMESPACE, "ownerReferences": Vec::from_iter(owner.map(reference))})
}

fn pod_spec(resources: &str) -> Value {
    json!({"containers": [{"name": "app", "image": "x", "resources": serde_json::from_str::<Value>(resources).unwrap()}]})
}

fn deployment(name: &str, owner: Option<&str>, replicas: u32, resources: &str) -> Value {
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod_spec(resources)});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata(name, owner), "spec": spec})
}

fn pod(name: &str, owner: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata(name, Some(owner)), "spec": pod_spec(REQUESTS)})
}

#[rstest]
#[case::listed("", false)]
#[case::named("deployment/web", true)]
#[tokio::test(start_paused = true)]
async fn the_values_for_an_operator_are_marked(#[case] argument: &str, #[case] is_in_file: bool) {
    let cluster = Cluster::with([deployment("web", Some("main"), 1, REQUESTS)]).await;
    let (text, _) = cluster.run(&format!("recommend {argument}")).await;
    assert!(text.contains("230m*") && text.contains("Agent main") && !text.contains("set resources"), "{text}");
    assert_eq!(cluster.run(&format!("recommend {argument} -o yaml")).await.0.contains("230m"), is_in_file);
}

#[tokio::test(start_paused = true)]
async fn results_name_the_operator_and_do_not_advise_adopt() {
    let cluster = Cluster::with(["web", "api"].map(|name| deployment(name, Some("main"), 1, REQUESTS))).await;
    let lines = [
        "rollout deployment/web --set requests.cpu=1 --yes",
        "rollout -f - --yes",
        "status deployment/web",
        "adopt deployment/web --yes",
    ];
    for line in lines {
        let text = <[String; 2]>::from(cluster.run(line).await).concat();
        let advises = ["kapr adopt", "kapr commit", "--persist=adopt"].iter().any(|advice| text.contains(advice));
        assert!(text.contains("in Agent main") && !advises, "{line}: {text}");
    }
    assert!(cluster.run("report deployment/api").await.0.contains("kubectl edit agent.agents.kapr.test/main"));
    assert!(!cluster.run("status").await.0.contains("adopt"));
    assert!(cluster.run("recommend deployment/api").await.0.contains("template lacks: set them in Agent main"));
}

#[tokio::test(start_paused = true)]
async fn each_row_can_be_named_and_short_lived_owners_have_none() {
    let runners = ["runner-x7k2p", "runner-b4c5d"].map(|name| pod(name, name));
    let cluster =
        Cluster::with(runners.into_iter().chain([pod("db-pgsql-1", "db-pgsql"), deployment("web", None, 1, REQUESTS)]))
            .await;
    let (text, _) = cluster.run("recommend -o wide").await;
    assert!(text.contains("agent/db-pgsql") && !text.contains("runner") && text.contains("CPU 8 "), "{text}");
    let (text, _) = cluster.run("recommend agent/db-pgsql deployment/web").await;
    assert!(text.contains("agent/db-pgsql 2→230m*") && text.contains("deployment/web 2→230m "), "{text}");
}

#[tokio::test(start_paused = true)]
async fn an_operator_that_copies_the_labels_of_helm_is_named() {
    let mut web = deployment("web", Some("main"), 1, REQUESTS);
    web["metadata"]["labels"] = json!({"app.kubernetes.io/managed-by": "Helm"});
    let cluster = Cluster::with([web]).await;
    cluster.run("rollout deployment/web --set requests.cpu=1 --yes").await;
    let launch = Launch::new(1, &cluster.clock, std::slice::from_ref(&cluster.sandbox));
    let (_, output) = launch.start("adopt deployment/web --yes").finish().await;
    assert!(output.stderr.contains("in Agent main") && !output.stderr.contains("kapr commit"), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn a_namespace_of_short_lived_owners_is_no_error() {
    let (text, _) = Cluster::with([pod("runner-x7k2p", "runner-x7k2p")]).await.run("recommend").await;
    assert!(text.contains("not examined: 1 pod with a short-lived owner"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_workload_at_zero_replicas_gets_values_for_its_template() {
    let cluster = Cluster::with([deployment("web", None, 1, REQUESTS)]).await;
    cluster.sandbox.apply(deployment("web", None, 0, REQUESTS)).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let (text, _) = cluster.run("recommend deployment/web").await;
    assert!(
        text.contains("scaled to zero: kubectl set resources deployment/web") && text.contains("cpu=230m"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_output_says_what_lower_limits_would_free() {
    let guaranteed = r#"{"limits": {"cpu": "1", "memory": "1Gi"}}"#;
    let (text, _) = Cluster::with([deployment("web", None, 2, guaranteed)]).await.run("recommend -o wide").await;
    assert!(text.contains("limits.cpu stays 1") && text.contains("--lower-limits would free 1500m CPU"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn overcommitted_memory_comes_with_its_share_of_time() {
    let cluster = Cluster::with([deployment("web", None, 2, r#"{"limits": {"memory": "1Gi"}}"#)]).await;
    assert!(cluster.run("recommend -o wide").await.0.contains("--overcommit-memory would free"));
    let (text, _) = cluster.run("recommend --overcommit-memory").await;
    for expected in ["limits.memory stays 1Gi", "for 0% of the time", "--overcommit-memory -o yaml"] {
        assert!(text.contains(expected), "{text}");
    }
}

#[rstest]
#[case::scaling(9, true)]
#[case::pinned(2, false)]
#[tokio::test(start_paused = true)]
async fn only_an_hpa_that_can_scale_bounds_the_values(#[case] max_replicas: u32, #[case] bounds: bool) {
    let target = json!({"type": "AverageValue", "averageValue": "1200m"});
    let spec = json!({
        "minReplicas": 2,
        "maxReplicas": max_replicas,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
    });
    let hpa = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": metadata("web", None), "spec": spec});
    let cluster = Cluster::with([deployment("web", None, 2, r#"{"limits": {"cpu": "2"}}"#), hpa]).await;
    let (text, _) = cluster.run("recommend").await;
    assert!(text.contains(if bounds { "2 → 600m" } else { "2 → 230m" }), "{text}");
    let (plan, _) = cluster.run("plan deployment/web --set requests.cpu=1,limits.cpu=1").await;
    assert_eq!(plan.contains("adds pods only above 1320m"), bounds, "{plan}");
}

#[tokio::test(start_paused = true)]
async fn all_values_follow_the_resizable_ones() {
    let only_cpu = r#"{"requests": {"cpu": "2"}}"#;
    let cluster = Cluster::with([deployment("web", None, 1, only_cpu), deployment("api", None, 1, "{}")]).await;
    let (plain, _) = cluster.run("recommend -o yaml").await;
    assert!(plain.contains("name: web") && !plain.contains("name: api"), "{plain}");

    let (values, findings) = cluster.run("recommend --all-values -o yaml").await;
    let document = |name| values.split("---").find(|document| document.contains(name)).unwrap();
    assert!(document("name: api").contains("cpu: 230m") && !document("name: api").contains("limits"), "{values}");
    assert!(!document("name: web").contains("memory:"), "{values}");
    assert!(findings.contains("deployment/api: no canary; the merge replaces the pods"), "{findings}");
    assert!(findings.contains("deployment/web: left for the next cycle"), "{findings}");
}
