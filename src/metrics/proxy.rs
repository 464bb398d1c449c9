//! Transports to an in-cluster Service: the API server proxy, and port-forwarding to one of its pods.

use futures::StreamExt as _;
use futures::future::BoxFuture;

use super::error::{MetricsError, MetricsErrorKind};
use super::http::{headers, secrets};
use super::prometheus::{Method, QueryRequest, QueryResponse, Transport};
use crate::cluster::client::connection::Connection;
use crate::cluster::service_client::{ServiceClient, ServiceError, ServiceResponse};
use crate::core::analysis::source::{PrometheusSource, ServiceRef};

/// The API server's service proxy.
pub struct Proxy {
    reach: ServiceClient,
    service: ServiceRef,
    source: PrometheusSource,
}

/// A port-forward to a pod, opened for each query.
pub struct PortForward {
    reach: ServiceClient,
    service: ServiceRef,
    source: PrometheusSource,
}

impl Proxy {
    pub fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Self {
        Self { reach: ServiceClient::new(connection), service: service.clone(), source: source.clone() }
    }
}

impl PortForward {
    pub fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Result<Self, MetricsError> {
        if service.https {
            let problem =
                MetricsErrorKind::Settings("port-forward supports only plain HTTP: use the proxy or a URL".to_owned());
            return Err(MetricsError::new(&source.to_string(), problem));
        }
        Ok(Self { reach: ServiceClient::new(connection), service: service.clone(), source: source.clone() })
    }
}

impl Transport for Proxy {
    fn send(&self, call: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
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
    fn send(&self, call: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        Box::pin(async move {
            let path = format!("{}{}", self.source.path_prefix.trim_end_matches('/'), call.path);
            let request = request(&call, &path, &self.source)?;
            let ServiceRef { namespace, name, port, .. } = &self.service;
            self.reach.through_port_forward(namespace, name, port.as_deref(), request).await.map(reply).map_err(problem)
        })
    }

    fn secrets(&self) -> Vec<String> {
        secrets(&self.source)
    }
}

fn request(
    call: &QueryRequest,
    path: &str,
    source: &PrometheusSource,
) -> Result<http::Request<Vec<u8>>, MetricsErrorKind> {
    let mut builder = match call.method {
        Method::Post => http::Request::post(path).header("content-type", "application/x-www-form-urlencoded"),
        Method::Get => http::Request::get(format!("{path}?{}", call.form)),
    };
    for (name, value) in &headers(source)? {
        builder = builder.header(name, value);
    }
    let body = if call.method == Method::Post { call.form.clone().into_bytes() } else { Vec::new() };
    builder.body(body).map_err(|error| MetricsErrorKind::Settings(error.to_string()))
}

fn reply(reached: ServiceResponse) -> QueryResponse {
    let ServiceResponse { status, content_type, body } = reached;
    QueryResponse { status, content_type, body: body.map(|chunk| chunk.map_err(MetricsErrorKind::Truncated)).boxed() }
}

fn problem(error: ServiceError) -> MetricsErrorKind {
    match error {
        ServiceError::Unreachable(message) => MetricsErrorKind::Unreachable(message),
        ServiceError::Forbidden(message) => MetricsErrorKind::Forbidden { status: 403, message },
        ServiceError::NotFound(message) => MetricsErrorKind::Settings(message),
    }
}
