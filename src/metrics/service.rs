//! The transport to an in-cluster Service: through the API server proxy, or a port-forward to one of its pods.

use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::header::{ACCEPT_ENCODING, HeaderValue};

use super::error::MetricsErrorKind;
use super::http::{authorization, discard_if_rejected, headers, renews_token, secrets};
use super::prometheus::{Method, QueryRequest, Transport};
use super::response::QueryResponse;
use super::tls;
use crate::cluster::client::connection::Connection;
use crate::cluster::rbac::ServiceAccess;
use crate::cluster::service_client::{ServiceClient, ServiceError, ServiceResponse};
use crate::core::analysis::source::{PrometheusSource, ServiceRef, ServiceTransport};
use crate::core::model::suggestion::Suggestion;

/// Connects to a Service with the transport in `source.via`.
pub(super) struct InClusterTransport {
    client: ServiceClient,
    service: ServiceRef,
    source: PrometheusSource,
}

impl InClusterTransport {
    pub(super) fn new(connection: &Connection, service: &ServiceRef, source: &PrometheusSource) -> Self {
        Self { client: ServiceClient::new(connection), service: service.clone(), source: source.clone() }
    }

    async fn exchange(&self, query: QueryRequest) -> Result<QueryResponse, MetricsErrorKind> {
        let ServiceRef { https, namespace, name, port } = &self.service;
        let response = match self.source.via {
            ServiceTransport::Proxy => {
                let proxy = format!("/api/v1/namespaces/{namespace}/services/{}/proxy", self.service.proxy_name());
                self.client.through_proxy(http_request(&query, &proxy, &self.source)?).await
            }
            ServiceTransport::PortForward => {
                let request = port_forward_request(&query, &self.source).await?;
                let tls = if *https { tls::config(&self.source)? } else { None };
                let response = self.client.through_port_forward(namespace, name, port.as_deref(), tls, &request).await;
                response.inspect(|response| discard_if_rejected(&self.source, request.headers(), response.status))
            }
        };
        let ServiceResponse { status, headers, body } = response.map_err(into_error_kind)?;
        let body = body.map(|chunk| chunk.map_err(MetricsErrorKind::Truncated)).boxed();
        Ok(QueryResponse { status, headers, body })
    }
}

impl Transport for InClusterTransport {
    fn send(&self, query: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        Box::pin(self.exchange(query))
    }

    fn secrets(&self) -> Vec<String> {
        secrets(&self.source)
    }

    fn denial_by_api_server(&self, message: &str, namespace: &str) -> Option<MetricsErrorKind> {
        let service = &self.service;
        let message = match self.source.via {
            _ if !message.contains(" is forbidden: ") => return None,
            // Its own message names the verb of the second try.
            ServiceTransport::Proxy => {
                format!("you may not create services/proxy {} in namespace {}", service.proxy_name(), service.namespace)
            }
            ServiceTransport::PortForward => message.to_owned(),
        };

        let check = Suggestion::kapr("check");
        let check = if namespace.is_empty() { check } else { check.in_namespace(namespace) };
        let check = Box::new(check.with_flags(&ServiceAccess::to(&self.source)?.grant_flags()));
        Some(MetricsErrorKind::ServiceForbidden { message, check })
    }

    fn renews_token(&self) -> bool {
        self.source.via == ServiceTransport::PortForward && renews_token(&self.source)
    }
}

/// Unlike the API server's proxy, a port-forward passes `Authorization` on to the server.
async fn port_forward_request(
    query: &QueryRequest,
    source: &PrometheusSource,
) -> Result<http::Request<Vec<u8>>, MetricsErrorKind> {
    let mut request = http_request(query, "", source)?;
    request.headers_mut().extend(authorization(source).await?);
    // The client of the API server asks for compression itself.
    request.headers_mut().entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("gzip"));
    Ok(request)
}

/// `base` is the path at which the server's root is reached.
fn http_request(
    query: &QueryRequest,
    base: &str,
    source: &PrometheusSource,
) -> Result<http::Request<Vec<u8>>, MetricsErrorKind> {
    let path = format!("{base}{}{}", source.path_prefix.trim_end_matches('/'), query.path);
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

    #[tokio::test]
    async fn only_a_port_forward_sends_the_token() {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "dummy\n").unwrap();
        let source = PrometheusSource {
            bearer_token_file: Some(token.path().display().to_string()),
            ..PrometheusSource::default()
        };
        let query = QueryRequest { method: Method::Get, path: "/", form: String::new() };
        assert_eq!(port_forward_request(&query, &source).await.unwrap().headers()["authorization"], "Bearer dummy");
        // The API server would treat the header as the client's Kubernetes credentials.
        assert!(http_request(&query, "/proxy", &source).unwrap().headers().is_empty());
    }
}
