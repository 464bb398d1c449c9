//! The embedded cluster: an in-memory Kubernetes API server with controllers, a scheduler and simulated kubelets,
//! usable with kube and kubectl.
//!
//! It matches a real cluster down to the order of status writes and error messages; the contract suite runs against
//! both. With an in-process client it uses no sockets and only tokio's clock, so tests with paused time are
//! deterministic. It must not depend on the rest of this crate, and `core` must not depend on it.

mod admission;
mod apiserver;
mod behavior;
mod clock;
mod controllers;
mod ids;
mod kubelet;
mod object;
mod prometheus;
mod quantity;
mod resources;
mod rng;
mod state;
#[cfg(test)]
mod tests;
mod validation;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::Value;
use tower::util::BoxService;

pub use self::apiserver::authorization::DenyRule;
pub use self::apiserver::error::StatusError;
pub(crate) use self::apiserver::interceptor::{ConnectionLost, Interceptor};
pub use self::apiserver::interceptor::{Fault, LoggedRequest, Phase, WatchEnd};
pub use self::apiserver::listener::{SandboxServer, kubeconfig};
pub(crate) use self::apiserver::service::SandboxBody;
pub use self::behavior::Behavior;
pub use self::prometheus::{Matrix, PROMETHEUS_SERVICE, PrometheusConfig, PrometheusMode};
pub use self::rng::SeededRng;

use self::apiserver::registry;
use self::apiserver::service::Shared;
use self::apiserver::storage::Key;
use self::object::{is_healthy, name_of, namespace_of, str_of};

/// The simulated version of Kubernetes, `1.minor.patch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Determines the sandbox's behavior.
    pub minor: u32,
    /// Reported, but has no effect on behavior.
    pub patch: u32,
}

impl Version {
    /// 1.38.0, whose scheduler preempts pods for a resize that does not fit.
    pub const V1_38: Self = Self { minor: 38, patch: 0 };
    /// 1.37.2, the default.
    pub const V1_37: Self = Self { minor: 37, patch: 2 };
    /// 1.34.4.
    pub const V1_34: Self = Self { minor: 34, patch: 4 };
    /// 1.33.0.
    pub const V1_33: Self = Self { minor: 33, patch: 0 };
}

/// A node that the sandbox starts with. The number of pods on it is practically unlimited.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub name: String,
    /// Allocatable CPU, as a quantity.
    pub cpu: String,
    /// Allocatable memory, as a quantity.
    pub memory: String,
}

impl NodeConfig {
    pub fn new(name: &str, cpu: &str, memory: &str) -> Self {
        Self { name: name.to_owned(), cpu: cpu.to_owned(), memory: memory.to_owned() }
    }
}

/// The level of `lifecycle.k8s.io` support. Versions before 1.37 have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifecycle {
    /// Not served, as with the feature gate off.
    Absent,
    /// The API without controllers, as in 1.37 with the gate on.
    Api,
    /// The API and the two eviction controllers of 1.38.
    Controllers,
}

/// The initial configuration of a sandbox.
#[derive(Clone, Debug)]
pub struct SandboxConfig {
    pub version: Version,
    pub lifecycle: Lifecycle,
    pub nodes: Vec<NodeConfig>,
    /// The default behavior of pods and kubelets.
    pub behavior: Behavior,
    /// Seed for names and UIDs.
    pub seed: u64,
    /// The initial cluster time; defaults to the system time.
    pub start_time: Option<jiff::Timestamp>,
}

impl Default for SandboxConfig {
    fn default() -> Self {
        Self {
            version: Version::V1_37,
            lifecycle: Lifecycle::Api,
            nodes: vec![NodeConfig::new("node-1", "16", "64Gi"), NodeConfig::new("node-2", "16", "64Gi")],
            behavior: Behavior::default(),
            seed: 1,
            start_time: None,
        }
    }
}

impl SandboxConfig {
    fn runs_eviction_controllers(&self) -> bool {
        self.lifecycle == Lifecycle::Controllers && self.serves(&registry::EVICTIONS)
    }

    fn serves(&self, kind: &registry::Kind) -> bool {
        match kind.plural {
            "evictionrequests" | "evictions" => self.version.minor >= 37 && self.lifecycle != Lifecycle::Absent,
            "mutatingadmissionpolicies" | "mutatingadmissionpolicybindings" => self.version.minor >= 36,
            _ => true,
        }
    }
}

/// A running embedded cluster. Cheap to clone; stops when the last clone is dropped.
#[derive(Clone)]
pub struct Sandbox {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Sandbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sandbox").finish_non_exhaustive()
    }
}

impl Sandbox {
    /// Starts a cluster with the configured nodes and the namespaces `default` and `kube-system`. Requires a tokio
    /// runtime with timers enabled.
    #[expect(
        clippy::unused_async,
        clippy::unused_async_trait_impl,
        reason = "signals that a tokio runtime is required"
    )]
    pub async fn start(config: SandboxConfig) -> Self {
        let nodes = config.nodes.clone();
        let shared = Shared::start(config);
        shared.with_state(|state| {
            for name in ["default", "kube-system"] {
                apiserver::handlers::writes::create_namespace(state, name);
            }
            for node in &nodes {
                kubelet::register_node(state, node);
            }
        });
        Self { shared }
    }

    /// Handles one request. Fails if an interceptor drops the connection.
    pub async fn handle(&self, request: http::Request<Bytes>) -> Result<http::Response<SandboxBody>, ConnectionLost> {
        self.shared.clone().handle(request).await
    }

    /// An in-process client for the namespace `default`, without retries.
    pub fn client(&self) -> kube::Client {
        kube::Client::new(self.service(), "default")
    }

    /// The tower service behind [`Sandbox::client`], for adding layers.
    pub fn service(&self) -> BoxService<http::Request<Body>, http::Response<SandboxBody>, tower::BoxError> {
        let sandbox = self.clone();
        BoxService::new(tower::service_fn(move |request: http::Request<Body>| {
            let sandbox = sandbox.clone();
            async move {
                let (parts, body) = request.into_parts();
                let body = body.collect().await?.to_bytes();
                Ok(sandbox.handle(http::Request::from_parts(parts, body)).await?)
            }
        }))
    }

    /// Serves on `address` until the result is dropped. Port 0 picks a free port.
    pub async fn serve(&self, address: SocketAddr) -> std::io::Result<SandboxServer> {
        apiserver::listener::serve(self.clone(), address).await
    }

    /// Applies one or more YAML documents, like `kubectl apply`.
    pub async fn apply_yaml(&self, text: &str) -> Result<Vec<Value>, StatusError> {
        let documents: Vec<Value> =
            serde_saphyr::from_multiple(text).map_err(|e| StatusError::bad_request(format!("not YAML: {e}")))?;
        let mut results = Vec::new();
        for document in documents.into_iter().filter(|d| !d.is_null()) {
            results.push(self.apply(document).await?);
        }
        Ok(results)
    }

    /// Applies one object; see [`Sandbox::apply_yaml`].
    pub async fn apply(&self, object: Value) -> Result<Value, StatusError> {
        let (api_version, kind) = (str_of(&object["apiVersion"]), str_of(&object["kind"]));
        let kind = registry::of_manifest(api_version, kind).ok_or_else(|| {
            StatusError::new(404, "NotFound", format!("the sandbox does not serve {kind} of {api_version}"))
        })?;
        let base = if kind.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", kind.group) };
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or("default");
        let scope = if kind.namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        let name = name_of(&object);
        let path = format!("{base}/{}{scope}/{}/{name}?fieldManager=sandbox", kind.version, kind.plural);
        self.request("PATCH", &path, "application/apply-patch+yaml", object.to_string().into()).await
    }

    /// Sends one request and returns the JSON response.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: Bytes,
    ) -> Result<Value, StatusError> {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content_type)
            .header("user-agent", "sandbox/1")
            .body(body)
            .map_err(|e| StatusError::bad_request(e.to_string()))?;
        let lost = |e: ConnectionLost| StatusError::new(503, "ServiceUnavailable", e.to_string());
        let response = self.handle(request).await.map_err(lost)?;
        let code = response.status().as_u16();
        let Ok(body) = response.into_body().collect().await;
        let value: Value = serde_json::from_slice(&body.to_bytes()).unwrap_or(Value::Null);
        if code < 400 {
            return Ok(value);
        }
        let error = StatusError::new(code, str_of(&value["reason"]), str_of(&value["message"]));
        Err(StatusError { details: value["details"].clone(), ..error })
    }

    /// A snapshot of all stored objects, bypassing the API.
    pub fn view(&self) -> ClusterSnapshot {
        self.shared.with_state(|state| {
            let mut objects = Vec::new();
            for kind in registry::KINDS {
                objects.extend(state.store.list(kind.id, None).map(|object| (kind.plural, object.clone())));
            }
            ClusterSnapshot { objects }
        })
    }

    /// Waits until the predicate holds. On timeout, the error is the last snapshot.
    pub async fn wait_until(
        &self,
        timeout: Duration,
        mut predicate: impl FnMut(&ClusterSnapshot) -> bool,
    ) -> Result<ClusterSnapshot, ClusterSnapshot> {
        let mut resource_version = self.shared.versions();
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            resource_version.borrow_and_update();
            let view = self.view();
            if predicate(&view) {
                return Ok(view);
            }
            tokio::select! {
                biased;
                _ = resource_version.changed() => {}
                () = tokio::time::sleep_until(deadline) => return Err(view),
            }
        }
    }

    /// Overrides the behavior of a namespace's pods whose names start with `name_prefix`.
    pub fn behave(&self, namespace: &str, name_prefix: &str, change: impl Fn(&mut Behavior) + Send + Sync + 'static) {
        self.shared.with_state(|state| {
            state.rules.add(namespace, name_prefix, Arc::new(change));
            prometheus::cadvisor::record_all(state);
        });
    }

    /// Removes all [`Sandbox::behave`] overrides.
    pub fn behave_normally(&self) {
        self.shared.with_state(|state| {
            state.rules.clear();
            prometheus::cadvisor::record_all(state);
        });
    }

    /// Configures the sandbox's Prometheus, which is served under `/prometheus` and through the proxy of any Service
    /// labeled `app.kubernetes.io/name=prometheus`.
    pub fn prometheus(&self, change: impl FnOnce(&mut PrometheusConfig)) {
        self.shared.with_state(|state| change(&mut state.prometheus));
    }

    /// Calls `hook` for each object change, in order and before controllers react. The hook must not call the sandbox.
    pub fn observe(&self, hook: Option<Observer>) {
        self.shared.with_state(|state| state.observer = hook);
    }

    /// OOM-kills a pod's first regular container, regardless of its usage.
    pub fn oom_kill(&self, namespace: &str, pod: &str) {
        let oom = true;
        self.with_running_pod(namespace, pod, |state, uid| kubelet::faults::crash(state, uid, oom));
    }

    /// Ends a pod's first regular container with exit code 1.
    pub fn crash(&self, namespace: &str, pod: &str) {
        let oom = false;
        self.with_running_pod(namespace, pod, |state, uid| kubelet::faults::crash(state, uid, oom));
    }

    /// Sets the result of the readiness probes of a pod's running containers.
    pub fn set_pod_ready(&self, namespace: &str, pod: &str, ready: bool) {
        self.with_running_pod(namespace, pod, |state, uid| kubelet::faults::set_ready(state, uid, ready));
    }

    /// Calls `action` with the pod's UID, if its containers have started.
    fn with_running_pod(&self, namespace: &str, pod: &str, action: impl FnOnce(&mut state::SandboxState, &str)) {
        self.shared.with_state(|state| {
            let key = Key::new(namespace, pod);
            let running = state.kubelets.pods.values().find(|pod| pod.key == key && pod.started);
            if let Some(uid) = running.map(|pod| pod.uid.clone()) {
                action(state, &uid);
            }
        });
    }

    /// Stops a node's kubelet. After 40 s the node and its pods are marked not ready. [`Sandbox::set_node_ready`]
    /// restarts the kubelet.
    pub fn stop_kubelet(&self, node: &str) {
        self.shared.with_state(|state| kubelet::stop(state, node));
    }

    /// Sets a node's readiness. The kubelet is idle while its node is not ready.
    pub fn set_node_ready(&self, name: &str, ready: bool) {
        self.shared.with_state(|state| kubelet::set_node_ready(state, name, ready));
    }

    /// Compacts the watch log. Older watches and continue tokens get 410.
    pub fn compact(&self) {
        self.shared.with_state(|state| state.store.compact());
    }

    /// Denies these permissions, replacing the rules of any earlier call.
    pub fn deny(&self, denied: Vec<DenyRule>) {
        self.shared.with_state(|state| state.denied = denied);
    }

    /// Sets or removes the interceptor, which injects faults into requests.
    pub fn intercept(&self, hook: Option<Interceptor>) {
        self.shared.with_state(|state| state.interceptor = hook);
    }

    /// The request log, including [`Sandbox::apply`] requests (user agent `sandbox/1`).
    pub fn requests(&self) -> Vec<LoggedRequest> {
        self.shared.with_state(|state| state.request_log.clone())
    }

    /// Clears the request log.
    pub fn clear_requests(&self) {
        self.shared.with_state(|state| state.request_log.clear());
    }

    /// The cluster's time.
    pub fn now(&self) -> jiff::Timestamp {
        self.shared.with_state(|state| state.clock.wall())
    }
}

/// Receives a change: the resource's plural name, the old object (`None` if created) and the new one (`None` if
/// deleted).
pub type Observer = Arc<dyn Fn(&str, Option<&Value>, Option<&Value>) + Send + Sync>;

/// A snapshot of the stored objects.
#[derive(Clone, Debug)]
pub struct ClusterSnapshot {
    objects: Vec<(&'static str, Arc<Value>)>,
}

impl ClusterSnapshot {
    /// The objects of a resource, by its plural, in one namespace.
    pub fn list(&self, plural: &str, namespace: &str) -> Vec<&Value> {
        let of_kind = self.objects.iter().filter(|(p, _)| *p == plural).map(|(_, o)| o.as_ref());
        of_kind.filter(|o| namespace_of(o) == namespace).collect()
    }

    pub fn get(&self, plural: &str, namespace: &str, name: &str) -> Option<&Value> {
        self.list(plural, namespace).into_iter().find(|o| o["metadata"]["name"] == name)
    }

    /// Counts a namespace's ready, non-terminating pods whose names start with `name_prefix`.
    pub fn ready_pods(&self, namespace: &str, name_prefix: &str) -> usize {
        let pods = self.list("pods", namespace).into_iter();
        pods.filter(|pod| name_of(pod).starts_with(name_prefix) && is_healthy(pod)).count()
    }
}
