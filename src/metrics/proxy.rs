//! Transports to an in-cluster Service: the API server proxy, and port-forwarding to one of its pods.

use futures::StreamExt as _;
use futures::future::BoxFuture;

use super::error::MetricsErrorKind;
use super::http::{authorization, headers, secrets};
use super::prometheus::{Method, QueryRequest, QueryResponse, Transport};
use crate::cluster::client::connection::Connection;
use crate::cluster::service_client::{ServiceClient, ServiceError, ServiceResponse};
use crate::core::analysis::source::{PrometheusSource, ServiceRef};

/// The API server's service proxy.
pub struct Proxy {
    client: ServiceClient,
    service: ServiceRef,
    source: PrometheusSource,
}

/// A port-forward to a pod, opened for each query.
pub struct PortForward {
    client: ServiceClient,
    service: ServiceRef,
    source: PrometheusSource,
}

impl Proxy {
    pub fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Self {
        Self { client: ServiceClient::new(connection), service: service.clone(), source: source.clone() }
    }
}

impl PortForward {
    pub fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Self {
        Self { client: ServiceClient::new(connection), service: service.clone(), source: source.clone() }
    }
}

impl Transport for Proxy {
    fn send(&self, query: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        Box::pin(async move {
            let path = format!(
                "/api/v1/namespaces/{}/services/{}{}{}/proxy{}{}",
                self.service.namespace,
                if self.service.https { "https:" } else { "" },
                self.service.name,
                self.service.port.as_ref().map(|port| format!(":{port}")).unwrap_or_default(),
                self.source.path_prefix.trim_end_matches('/'),
                query.path
            );
            let request = http_request(&query, &path, &self.source)?;
            self.client.through_proxy(request).await.map(into_query_response).map_err(into_error_kind)
        })
    }

    fn secrets(&self) -> Vec<String> {
        secrets(&self.source)
    }
}

/// Unlike the API server's proxy, a port-forward passes `Authorization` on to the server.
fn port_forward_request(
    query: &QueryRequest,
    source: &PrometheusSource,
) -> Result<http::Request<Vec<u8>>, MetricsErrorKind> {
    let path = format!("{}{}", source.path_prefix.trim_end_matches('/'), query.path);
    let mut request = http_request(query, &path, source)?;
    request.headers_mut().extend(authorization(source)?);
    Ok(request)
}

impl Transport for PortForward {
    fn send(&self, query: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        Box::pin(async move {
            let request = port_forward_request(&query, &self.source)?;
            let ServiceRef { namespace, name, port, .. } = &self.service;
            self.client
                .through_port_forward(namespace, name, port.as_deref(), request)
                .await
                .map(into_query_response)
                .map_err(into_error_kind)
        })
    }

    fn secrets(&self) -> Vec<String> {
        secrets(&self.source)
    }
}

fn http_request(
    query: &QueryRequest,
    path: &str,
    source: &PrometheusSource,
) -> Result<http::Request<Vec<u8>>, MetricsErrorKind> {
    let mut builder = match query.method {
        Method::Post => http::Request::post(path).header("content-type", "application/x-www-form-urlencoded"),
        Method::Get => http::Request::get(format!("{path}?{}", query.form)),
    };
    for (name, value) in &headers(source)? {
        builder = builder.header(name, value);
    }
    let body = if query.method == Method::Post { query.form.clone().into_bytes() } else { Vec::new() };
    builder.body(body).map_err(|error| MetricsErrorKind::Settings(error.to_string()))
}

fn into_query_response(response: ServiceResponse) -> QueryResponse {
    let ServiceResponse { status, content_type, body } = response;
    QueryResponse { status, content_type, body: body.map(|chunk| chunk.map_err(MetricsErrorKind::Truncated)).boxed() }
}

fn into_error_kind(error: ServiceError) -> MetricsErrorKind {
    match error {
        ServiceError::Unreachable(message) => MetricsErrorKind::Unreachable(message),
        ServiceError::Forbidden(message) => MetricsErrorKind::Forbidden { status: 403, message },
        ServiceError::NotFound(message) => MetricsErrorKind::Settings(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_forward_sends_the_token() {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "dummy\n").unwrap();
        let source = PrometheusSource {
            bearer_token_file: Some(token.path().display().to_string()),
            ..PrometheusSource::default()
        };
        let query = QueryRequest { method: Method::Get, path: "/api/v1/query", form: String::new() };
        assert_eq!(port_forward_request(&query, &source).unwrap().headers()["authorization"], "Bearer dummy");
        // The API server would treat the header as the client's Kubernetes credentials.
        assert!(http_request(&query, "/", &source).unwrap().headers().is_empty());
    }
}
