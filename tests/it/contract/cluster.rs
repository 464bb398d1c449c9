//! The contract test fixture: a namespace per case, raw API requests, and helpers to build, inspect and wait for pods.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::{Namespace, Pod, ServiceAccount};
use kapr::clock::{Clock, SystemClock, TokioClock};
use kapr::sandbox::{NodeConfig, Sandbox, SandboxConfig, Version};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use tokio::task::LocalSet;

use crate::support::eventually::eventually;

/// Timeout for any wait.
pub const TIMEOUT: Duration = Duration::from_secs(90);
/// The server-side timeout of a watch. Longer than [`TIMEOUT`], so that the server never ends a watch first.
pub const WATCH_TIMEOUT_SECONDS: u32 = 280;

pub struct Cluster {
    pub client: kube::Client,
    pub namespace: String,
    /// Minor version of Kubernetes.
    pub minor: u32,
    /// The cluster's time.
    pub clock: Arc<dyn Clock>,
    /// Set when the case runs on the sandbox.
    pub sandbox: Option<Sandbox>,
}

pub async fn on_sandbox(version: Version, case: &str, run: impl AsyncFnOnce(&Cluster)) {
    let nodes = vec![NodeConfig::new("localhost", "2", "8Gi")];
    let start = jiff::Timestamp::now();
    let config = SandboxConfig { version, nodes, start_time: Some(start), ..SandboxConfig::default() };
    let clock = Arc::new(TokioClock::starting_at(start));
    let sandbox = Sandbox::start(config).await;
    let cluster = Cluster::open(sandbox.client(), case, clock, Some(sandbox)).await;
    LocalSet::new().run_until(run(&cluster)).await;
}

pub async fn on_real(version: Version, case: &str, run: impl AsyncFnOnce(&Cluster)) {
    let path = std::env::var_os("KAPR_TEST_KUBECONFIG").expect("tests/cluster sets KAPR_TEST_KUBECONFIG");
    kapr::crypto::install();
    let kubeconfig = Kubeconfig::read_from(path).expect("KAPR_TEST_KUBECONFIG names a kubeconfig");
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .expect("the kubeconfig is complete");
    // A hidden retry of 429 would turn a refused eviction into minutes of waiting.
    config.default_retry = false;
    let client = kube::Client::try_from(config).expect("a client");
    let cluster = Cluster::open(client, case, Arc::new(SystemClock), None).await;
    // The cases for 1.34 also cover 1.33, which the sandbox does not simulate.
    assert!(cluster.minor.max(34) >= version.minor, "KAPR_TEST_KUBECONFIG names an older cluster: 1.{}", cluster.minor);
    let outcome = std::panic::AssertUnwindSafe(LocalSet::new().run_until(run(&cluster))).catch_unwind().await;
    // Clean up after a failure too, because leftover pods use capacity that other cases need.
    let namespaces: Api<Namespace> = Api::all(cluster.client.clone());
    let params = DeleteParams::background();
    namespaces.delete(&cluster.namespace, &params).await.expect("the namespace is deleted");
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

impl Cluster {
    async fn open(client: kube::Client, case: &str, clock: Arc<dyn Clock>, sandbox: Option<Sandbox>) -> Self {
        let version = client.apiserver_version().await.expect("a version");
        let minor = version.minor.trim_end_matches('+').parse().expect("a minor version");
        let namespaces: Api<Namespace> = Api::all(client.clone());
        let prefix = format!("c-{}-", case.replace('_', "-"));
        let new = serde_json::from_value(json!({"metadata": {"generateName": prefix}})).expect("a namespace");
        let created = namespaces.create(&PostParams::default(), &new).await.expect("a namespace is created");
        let namespace = created.metadata.name.expect("a generated name");
        let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), &namespace);
        eventually("the default service account", async || accounts.get_opt("default").await.expect("an answer")).await;
        Self { client, namespace, minor, clock, sandbox }
    }

    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    pub fn pods(&self) -> Api<Pod> {
        self.api()
    }

    /// Creates a pod with these resources and waits until it is ready.
    pub async fn start_pod(&self, name: &str, resources: Value) -> Value {
        self.create_ready_pod(pod(name, resources)).await
    }

    /// Creates a pod from a manifest and waits until it is ready.
    pub async fn create_ready_pod(&self, pod: Value) -> Value {
        let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
        self.create(pod).await.expect("the pod is created");
        self.wait(&name, ready).await
    }

    /// Creates an object in this namespace.
    pub async fn create(&self, object: Value) -> Result<Value, ApiErrorResponse> {
        let path = self.collection(&object);
        self.send("POST", &path, "application/json", &object).await
    }

    /// The path of the collection of an object.
    pub fn collection(&self, object: &Value) -> String {
        let api = object["apiVersion"].as_str().unwrap_or("v1");
        let kind = object["kind"].as_str().expect("a kind").to_lowercase();
        let base = if api.contains('/') { "apis" } else { "api" };
        format!("/{base}/{api}/namespaces/{}/{kind}s", self.namespace)
    }

    /// The path of a pod. `resource` is its name, optionally followed by a subresource and a query.
    pub fn pod_path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/pods/{resource}", self.namespace)
    }

    /// Sends one request and parses an error response.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, ApiErrorResponse> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.send_bytes(method, path, content_type, body).await
    }

    pub async fn send_bytes(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<Value, ApiErrorResponse> {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content_type)
            .header("accept", "application/json")
            .body(kube::client::Body::from(body))
            .expect("a request");
        let response = self.client.send(request).await.expect("an answer");
        let code = response.status().as_u16();
        let bytes = http_body_util::BodyExt::collect(response.into_body()).await.expect("a body").to_bytes();
        let value: Value = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
        if code < 400 { Ok(value) } else { Err(ApiErrorResponse { code, status: value }) }
    }

    /// A strategic merge patch of `/resize`.
    pub async fn resize(&self, name: &str, patch: &Value) -> Result<Value, ApiErrorResponse> {
        let path = self.pod_path(&format!("{name}/resize"));
        self.send("PATCH", &path, "application/strategic-merge-patch+json", patch).await
    }

    pub async fn get_pod(&self, name: &str) -> Value {
        serde_json::to_value(self.pods().get(name).await.expect("the pod exists")).expect("JSON")
    }

    /// Waits until a pod satisfies the predicate.
    pub async fn wait(&self, name: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        // Resource version "0" starts the watch with the pod's current state.
        let (pod, _) = self.follow(name, "0", predicate).await;
        pod
    }

    /// Watches a pod from the resource version `since` until it satisfies the predicate. Returns the final state and
    /// all observed states.
    pub async fn follow(&self, name: &str, since: &str, predicate: impl Fn(&Value) -> bool) -> (Value, Vec<Value>) {
        let observed = std::sync::Mutex::new(Vec::new());
        let wait = async {
            let params = WatchParams::default().fields(&format!("metadata.name={name}")).timeout(WATCH_TIMEOUT_SECONDS);
            let mut stream = self.pods().watch(&params, since).await.expect("a watch").boxed();
            while let Some(event) = stream.try_next().await.expect("a watch event") {
                let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
                let pod = serde_json::to_value(pod).expect("JSON");
                observed.lock().expect("a lock").push(pod.clone());
                if predicate(&pod) {
                    return pod;
                }
            }
            panic!("the watch of {name} ended");
        };
        let result = tokio::time::timeout(TIMEOUT, wait).await;
        let observed = observed.into_inner().expect("a lock");
        match result {
            Ok(pod) => (pod, observed),
            Err(tokio::time::error::Elapsed { .. }) => {
                panic!("{name} did not reach the expected state; last: {:#}", observed.last().unwrap_or(&Value::Null))
            }
        }
    }

    pub async fn patch_config_map(&self, name: &str, patch: Value) -> Result<Value, kube::Error> {
        let maps: Api<k8s_openapi::api::core::v1::ConfigMap> = self.api();
        let result = maps.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(serde_json::to_value(result).expect("JSON"))
    }
}

/// An API error response.
#[derive(Debug)]
pub struct ApiErrorResponse {
    pub code: u16,
    pub status: Value,
}

impl ApiErrorResponse {
    pub fn reason(&self) -> &str {
        self.status["reason"].as_str().unwrap_or_default()
    }

    pub fn message(&self) -> &str {
        self.status["message"].as_str().unwrap_or_default()
    }

    /// The reason of the first entry in `details.causes`.
    pub fn cause(&self) -> &str {
        self.status["details"]["causes"][0]["reason"].as_str().unwrap_or_default()
    }

    /// The code, reason and message.
    pub fn summary(&self) -> (u16, &str, &str) {
        (self.code, self.reason(), self.message())
    }
}

/// A pod with one container, `app`, that terminates quickly.
pub fn pod(name: &str, resources: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "contract"}},
        "spec": {"terminationGracePeriodSeconds": 1, "automountServiceAccountToken": false,
            "containers": [container("app", resources)]},
    })
}

#[expect(clippy::needless_pass_by_value, reason = "called with json!")]
pub fn container(name: &str, resources: Value) -> Value {
    json!({"name": name, "image": "kapr.test/busybox:1", "imagePullPolicy": "Never",
        "command": ["sh", "-c", "trap 'exit 0' TERM; while true; do sleep 0.2; done"], "resources": resources})
}

/// Requests of 10m and 16Mi, a memory limit of 32Mi.
pub fn burstable() -> Value {
    json!({"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "32Mi"}})
}

/// A patch of the resources of container `app`.
#[expect(clippy::needless_pass_by_value, reason = "called with json!")]
pub fn app_patch(resources: Value) -> Value {
    json!({"spec": {"containers": [{"name": "app", "resources": resources}]}})
}

/// A patch of the CPU request of container `app`.
pub fn cpu_patch(amount: &str) -> Value {
    app_patch(json!({"requests": {"cpu": amount}}))
}

pub fn ready(pod: &Value) -> bool {
    condition(pod, "Ready").is_some_and(|c| c["status"] == "True")
}

pub fn condition<'a>(pod: &'a Value, kind: &str) -> Option<&'a Value> {
    pod["status"]["conditions"].as_array()?.iter().find(|c| c["type"] == kind)
}

pub fn app_status(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// The actual CPU request of container `app`.
pub fn actual_cpu(pod: &Value) -> &str {
    app_status(pod)["resources"]["requests"]["cpu"].as_str().unwrap_or_default()
}

/// Whether a resize to this CPU request has completed.
pub fn applied(pod: &Value, cpu: &str) -> bool {
    actual_cpu(pod) == cpu
        && condition(pod, "PodResizeInProgress").is_none()
        && condition(pod, "PodResizePending").is_none()
        && ready(pod)
}

pub fn resource_version(object: &Value) -> &str {
    object["metadata"]["resourceVersion"].as_str().expect("a resource version")
}
