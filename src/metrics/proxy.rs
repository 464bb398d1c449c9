//! Transports to an in-cluster Service: the API server proxy, and port-forwarding to one of its pods.

use futures::StreamExt as _;
use futures::future::BoxFuture;

use super::failure::{MetricsError, Problem};
use super::http::{headers, secrets};
use super::prometheus::{Call, Method, Reply, Transport};
use crate::cluster::connect::Connection;
use crate::cluster::reach::{Reach, ReachError, Reached};
use crate::core::analysis::source::{PrometheusSource, ServiceRef};

/// The API server's service proxy.
pub struct Proxy {
    reach: Reach,
    service: ServiceRef,
    source: PrometheusSource,
}

/// A port-forward to a pod, opened for each query.
pub struct PortForward {
    reach: Reach,
    service: ServiceRef,
    source: PrometheusSource,
}

impl Proxy {
    pub fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Self {
        Self { reach: Reach::new(connection), service: service.clone(), source: source.clone() }
    }
}

impl PortForward {
    pub fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Result<Self, MetricsError> {
        if service.https {
            let problem = Problem::Settings("port-forward supports only plain HTTP: use the proxy or a URL".to_owned());
            return Err(MetricsError::new(&source.to_string(), problem));
        }
        Ok(Self { reach: Reach::new(connection), service: service.clone(), source: source.clone() })
    }
}

impl Transport for Proxy {
    fn send(&self, call: Call) -> BoxFuture<'_, Result<Reply, Problem>> {
        Box::pin(async move {
            let path = format!(
                "/api/v1/namespaces/{}/services/{}{}{}/proxy{}{}",
                self.service.namespace,
                if self.service.https { "https:" } else { "" },
                self.service.name,
                self.service.port.as_ref().map(|port| format!(":{port}")).unwrap_or_default(),
                self.source.path_prefix.trim_end_matches('/'),
                call.path
            );
            let request = request(&call, &path, &self.source)?;
            self.reach.through_proxy(request).await.map(reply).map_err(problem)
        })
    }

    fn secrets(&self) -> Vec<String> {
        secrets(&self.source)
    }
}

impl Transport for PortForward {
    fn send(&self, call: Call) -> BoxFuture<'_, Result<Reply, Problem>> {
        Box::pin(async move {
            let path = format!("{}{}", self.source.path_prefix.trim_end_matches('/'), call.path);
            let request = request(&call, &path, &self.source)?;
            let ServiceRef { namespace, name, port, .. } = &self.service;
            self.reach.through_pod(namespace, name, port.as_deref(), request).await.map(reply).map_err(problem)
        })
    }

    fn secrets(&self) -> Vec<String> {
        secrets(&self.source)
    }
}

fn request(call: &Call, path: &str, source: &PrometheusSource) -> Result<http::Request<Vec<u8>>, Problem> {
    let mut builder = match call.method {
        Method::Post => http::Request::post(path).header("content-type", "application/x-www-form-urlencoded"),
        Method::Get => http::Request::get(format!("{path}?{}", call.form)),
    };
    for (name, value) in &headers(source)? {
        builder = builder.header(name, value);
    }
    let body = if call.method == Method::Post { call.form.clone().into_bytes() } else { Vec::new() };
    builder.body(body).map_err(|error| Problem::Settings(error.to_string()))
}

fn reply(reached: Reached) -> Reply {
    let Reached { status, content_type, body } = reached;
    Reply { status, content_type, body: body.map(|chunk| chunk.map_err(Problem::Truncated)).boxed() }
}

fn problem(error: ReachError) -> Problem {
    match error {
        ReachError::Unreachable(message) => Problem::Unreachable(message),
        ReachError::Forbidden(message) => Problem::Forbidden { status: 403, message },
        ReachError::NotThere(message) => Problem::Settings(message),
    }
}
