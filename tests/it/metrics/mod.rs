//! The Prometheus client: its transports, error responses, mocks of Prometheus-compatible servers, and a response for
//! 5,000 pods.

mod history;
mod large;
mod responses;
mod retry_after;
pub mod servers;
mod shared;
mod transports;

use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use kapr::core::analysis::source::PrometheusSource;
use kapr::metrics::{HttpTransport, MetricsErrorKind, Prometheus, QueryRequest, QueryResponse, Transport};
use kapr::sandbox::Sandbox;

/// A client for the server at `url`.
pub fn prometheus_client(url: &str, change: impl FnOnce(&mut PrometheusSource)) -> Prometheus {
    let mut source = PrometheusSource { url: Some(url.to_owned()), ..PrometheusSource::default() };
    change(&mut source);
    let transport = HttpTransport::new(url, &source).expect("valid settings");
    Prometheus::new(source.to_string(), Box::new(transport))
}

/// The sandbox's Prometheus without a socket, so that time can be paused.
pub struct SandboxTransport(pub Sandbox);

impl SandboxTransport {
    pub fn prometheus(sandbox: &Sandbox) -> Prometheus {
        Prometheus::new("sandbox".to_owned(), Box::new(Self(sandbox.clone())))
    }
}

impl Transport for SandboxTransport {
    fn send(&self, call: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        Box::pin(async move {
            let request = http::Request::post(format!("/prometheus{}", call.path)).body(call.form.into());
            let response = self.0.handle(request.expect("a request")).await;
            let response = response.map_err(|lost| MetricsErrorKind::Unreachable(lost.to_string()))?;
            let (head, body) = response.into_parts();
            let (status, headers) = (head.status.as_u16(), head.headers);
            let Ok(body) = body.collect().await;
            let body = futures::stream::iter([Ok(body.to_bytes())]);
            Ok(QueryResponse { status, headers, body: Box::pin(body) })
        })
    }
}
