//! The queries that `recommend` and the history reader send to a mock Prometheus.

use serde_json::json;
use wiremock::matchers::{any, body_string_contains};
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::process::{Cluster, CommandOutput, TestDir};
use crate::support::eventually::eventually;

/// The namespace `shop` with three Deployments: `web` has three pods, `api` runs a JVM, and `new` has only two hours of
/// usage history.
struct Shop {
    directory: TestDir,
    cluster: Cluster,
}

fn deployment(name: &str, replicas: u32, history: &str, command: &str) -> String {
    format!(
        "---\n{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}, namespace: shop, labels: {{app: {name}}}}}, spec: {{
          replicas: {replicas}, selector: {{matchLabels: {{app: {name}}}}}, template: {{metadata: {{labels: {{app: {name}}}, annotations: {{
            sandbox.kapr.dev/history: {history}, sandbox.kapr.dev/cpu-demand: 20m, sandbox.kapr.dev/memory-usage: 100Mi,
            sandbox.kapr.dev/startup-memory: 200Mi}}}},
          spec: {{containers: [{{name: app, image: 'example.com/app:1', command: [{command}],
            resources: {{requests: {{cpu: 100m, memory: 512Mi}}, limits: {{memory: 1Gi}}}}}}]}}}}}}}}\n"
    )
}

impl Shop {
    async fn start() -> Self {
        let directory = TestDir::new();
        let manifest = [
            "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n".to_owned(),
            deployment("api", 1, "7d", "java, -Xmx512m"),
            deployment("new", 1, "2h", "server"),
            deployment("web", 3, "7d", "server"),
        ];
        let cluster = Cluster::with_manifest(&directory, |_| manifest.concat()).await;
        // The empty name prefix matches the pods of all three Deployments.
        let ready =
            cluster.sandbox.wait_until(std::time::Duration::from_secs(30), |view| view.ready_pods("shop", "") >= 5);
        assert!(ready.await.is_ok());
        cluster.sandbox.prometheus(|prometheus| prometheus.interval = std::time::Duration::from_secs(1));
        let shop = Self { directory, cluster };
        eventually("the first scrape of the pods", async || {
            let output = shop.run("recommend --history=1d");
            (!output.stdout.contains("none of the running pods")).then_some(())
        })
        .await;
        shop
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.run_with_prometheus(&format!("http://{}/prometheus", self.cluster.served.address()), line)
    }

    fn run_with_prometheus(&self, url: &str, line: &str) -> CommandOutput {
        self.directory.run(&line.split(' ').chain(["-n=shop", "--prometheus-url", url]).collect::<Vec<_>>())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_batches_its_workloads_and_splits_at_a_sample_limit() {
    let (shop, server) = (Shop::start().await, MockServer::start().await);
    shop.directory.put("shop.yaml", shop.run("recommend -o=yaml").stdout);
    let empty = json!({"status": "success", "data": {"resultType": "matrix", "result": []}});
    Mock::given(any()).respond_with(ResponseTemplate::new(200).set_body_json(empty)).mount(&server).await;
    let queries_per_plan = async || {
        let before = server.received_requests().await.unwrap().len();
        let plan = shop.run_with_prometheus(&server.uri(), "plan -f=shop.yaml --history=7d --parallel=2");
        assert!(plan.code == Some(0) && plan.stdout.contains("usage is unknown"), "{plan:?}");
        let requests = server.received_requests().await.unwrap();
        let ranges = requests[before..].iter().filter(|request| request.url.path().ends_with("query_range"));
        let bodies = ranges.map(|request| String::from_utf8_lossy(&request.body).into_owned());
        bodies.partition::<Vec<_>, _>(|body| body.contains("api-%7Cweb-"))
    };
    let (batched, single) = queries_per_plan().await;
    assert!(!batched.is_empty() && single.is_empty(), "{single:?}");

    let error = json!({"status": "error", "errorType": "execution", "error": "query processing would load too many samples into memory"});
    // Matches the URL-encoded pod name pattern `api-|web-`.
    let both_workloads = Mock::given(body_string_contains("api-%7Cweb-"));
    both_workloads.respond_with(ResponseTemplate::new(422).set_body_json(error)).with_priority(1).mount(&server).await;
    // The batched queries fail, and each is repeated for the two workloads separately.
    let (batched, single) = queries_per_plan().await;
    assert_ne!(batched, [] as [String; 0]);
    assert_eq!(single.len(), 2 * batched.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_query_is_sent_again() {
    let (shop, server) = (Shop::start().await, MockServer::start().await);
    let empty = json!({"status": "success", "data": {"resultType": "vector", "result": []}});
    Mock::given(any()).respond_with(ResponseTemplate::new(429)).up_to_n_times(1).mount(&server).await;
    Mock::given(any()).respond_with(ResponseTemplate::new(200).set_body_json(empty)).mount(&server).await;
    let output = shop.run_with_prometheus(&server.uri(), "recommend deploy/web");
    assert!(output.code == Some(0) && output.stdout.contains("no data for the last 14d"), "{output:?}");
}
