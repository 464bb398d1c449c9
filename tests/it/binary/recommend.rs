//! `recommend` and the history reader against the sandbox's Prometheus.

use kapr::sandbox::PrometheusMode;
use serde_json::{Value, json};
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
        Self::start_with("").await
    }

    async fn start_with(more: &str) -> Self {
        let directory = TestDir::new();
        let manifest = [
            "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n".to_owned(),
            deployment("api", 1, "7d", "java, -Xmx512m"),
            deployment("new", 1, "2h", "server"),
            deployment("web", 3, "7d", "server"),
            more.to_owned(),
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

    fn json(&self, line: &str) -> Value {
        let output = self.run(&format!("{line} -o=json"));
        assert_eq!(output.code, Some(0), "{output:?}");
        serde_json::from_str(&output.stdout).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_share_the_reads_of_their_namespace() {
    let output = Shop::start().await.run("recommend --history=1d -v=6");
    assert!(matches!(output.stderr.matches("/limitranges").count(), 1 | 2), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_or_short_data_is_not_trusted() {
    let shop = Shop::start().await;
    let rollout = "rollout deploy/web --set=limits.memory=768Mi --yes --require-history";
    shop.run(&format!("{rollout}=30d")).assert_error(7, &["the data covers only"]);
    shop.cluster.sandbox.prometheus(|prometheus| prometheus.warnings = vec!["a store is down".to_owned()]);
    shop.run(&format!("{rollout}=7d")).assert_error(7, &["partial result: a store is down"]);
    let workload = &shop.json("recommend deploy/web")["workloads"][0];
    assert_eq!(workload["skipped"], "Prometheus returned a partial result: a store is down");
    assert_eq!(workload["containers"][0]["recommended"], json!({}));
    shop.cluster.sandbox.prometheus(|prometheus| prometheus.mode = PrometheusMode::TimedOut);
    shop.run("recommend").assert_error(7, &["timed out"]);
    shop.cluster.assert_untouched();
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
    assert!(!batched.is_empty());
    assert_eq!(single.len(), 2 * batched.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_record_skips_only_its_workload() {
    let shop = Shop::start().await;
    let rollout = shop.run("rollout deploy/api --set=requests.cpu=90m --steps=100% --pause=0s --min-ready=0s --yes");
    assert_eq!(rollout.code, Some(0), "{rollout:?}");
    let name = shop.cluster.sandbox.view().list("configmaps", "shop")[0]["metadata"]["name"].clone();
    let path = format!("/api/v1/namespaces/shop/configmaps/{}", name.as_str().unwrap());
    // Overwrites the record's first write with data that is not gzip.
    let damage = json!({"binaryData": {"e00000001": "AAAA"}}).to_string();
    shop.cluster.sandbox.request("PATCH", &path, "application/merge-patch+json", damage.into()).await.unwrap();
    let workloads = shop.json("recommend")["workloads"].take();
    assert_eq!(workloads[0]["containers"][0]["recommended"]["requests"]["cpu"], "25m");
    assert!(workloads[1]["skipped"].as_str().unwrap().contains("cannot be read"), "{workloads}");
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

#[tokio::test(flavor = "multi_thread")]
async fn names_reach_several_namespaces() {
    let namesake = deployment("web", 1, "7d", "server").replace("namespace: shop", "namespace: default");
    let shop = Shop::start_with(&namesake).await;

    let document = shop.json("recommend default/deployment/web deployment/web --history=1d");
    let items = document["workloads"].as_array().unwrap();
    let mut namespaces = items.iter().map(|item| item["workload"]["namespace"].as_str().unwrap()).collect::<Vec<_>>();
    namespaces.sort_unstable();
    assert_eq!(namespaces, ["default", "shop"]);
}
