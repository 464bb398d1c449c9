//! The "bare" API client. It sets up the benchmarks, and is their baseline: it sends kapr's patches and nothing else.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};

use crate::environment::Pod;

const USER_AGENT: &str = "kapr-bench-bare";

/// A minimal API client on a single HTTP/2 connection.
pub struct Bare {
    address: String,
    /// The bearer token of the test cluster's user.
    token: String,
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

impl Bare {
    /// Connects to kubectl's current cluster.
    pub fn new() -> Result<Self> {
        let config = Command::new("kubectl").args(["config", "view", "--raw", "--minify", "-o=json"]).output()?;
        let config = serde_json::from_slice::<Value>(&config.stdout).context("kubectl has no cluster")?;
        let text = |pointer: &str| {
            config.pointer(pointer).and_then(Value::as_str).with_context(|| format!("no {pointer} in the kubeconfig"))
        };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(text("/clusters/0/cluster/certificate-authority")?)?)?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        #[expect(deprecated, reason = "the baseline uses the cryptography of kapr")]
        let provider = rustls::crypto::ring::default_provider();
        let tls = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        let tls = tls.with_root_certificates(roots).with_no_client_auth();
        let https = hyper_rustls::HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_only()
            .enable_http2()
            .wrap_connector(tcp);
        let client = Client::builder(TokioExecutor::new()).http2_only(true).build(https);
        Ok(Self {
            address: text("/clusters/0/cluster/server")?.to_owned(),
            token: text("/users/0/user/token")?.to_owned(),
            client,
        })
    }

    pub async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> Result<http::Response<Incoming>> {
        // Request protobuf as kapr does; encoding JSON costs the server more.
        let accept = if path.contains("/resize") { "application/vnd.kubernetes.protobuf" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.address))
            .header("user-agent", USER_AGENT)
            .header("authorization", format!("Bearer {}", self.token))
            .header("content-type", content_type)
            .header("accept", accept)
            .body(Full::from(body))?;
        Ok(self.client.request(request).await?)
    }

    async fn send_json(&self, method: Method, path: &str, content_type: &str, body: Vec<u8>) -> Result<Value> {
        let response = self.send(method, path, content_type, body).await?;
        let status = response.status();
        let bytes = response.into_body().collect().await?.to_bytes();
        ensure!(status.is_success(), "{path}: {status} {}", String::from_utf8_lossy(&bytes));
        serde_json::from_slice(&bytes).context("not JSON")
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.send_json(Method::GET, path, "application/json", Vec::new()).await
    }

    pub async fn apply(&self, path: &str, object: &Value) -> Result<()> {
        let path = format!("{path}?fieldManager=kapr-bench&force=true");
        self.send_json(Method::PATCH, &path, "application/apply-patch+yaml", object.to_string().into_bytes())
            .await
            .map(drop)
    }

    /// Patches every pod as kapr would, without a concurrency limit.
    pub async fn wave(&self, namespace: &str, pods: &[Pod], cpu: &str) -> Result<()> {
        // Opens the connection before the first patch.
        self.get("/version").await?;
        stream::iter(pods).map(Ok).try_for_each_concurrent(None, |pod| self.resize(namespace, pod, cpu)).await
    }

    async fn resize(&self, namespace: &str, pod: &Pod, cpu: &str) -> Result<()> {
        // A different field manager would add a managedFields entry to each pod.
        let path = format!("/api/v1/namespaces/{namespace}/pods/{}/resize?fieldManager=kubectl-kapr", pod.name);
        let body = patch(&pod.uid, cpu).to_string().into_bytes();
        let response = self.send(Method::PATCH, &path, "application/strategic-merge-patch+json", body).await?;
        let status = response.status();
        response.into_body().collect().await?;
        ensure!(status.is_success(), "{path}: {status}");
        Ok(())
    }
}

/// The patch that kapr sends.
pub fn patch(uid: &str, cpu: &str) -> Value {
    json!({
        "metadata": {"uid": uid},
        "spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": cpu}}}]},
    })
}
