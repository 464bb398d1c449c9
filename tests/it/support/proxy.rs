//! A fault-injecting proxy for a real or sandbox API server. It serves TLS, because clients send no credentials over
//! plain HTTP. A hook picks the fault for each request. Must not depend on the `kapr` crate.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, RETRY_AFTER, TRANSFER_ENCODING};
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;

use crate::support::tls::Authority;

/// The parts of a request that the hook sees.
#[derive(Clone, Debug)]
pub struct ProxiedRequest {
    pub query: String,
    pub authorization: String,
}

impl ProxiedRequest {
    pub fn is_watch(&self) -> bool {
        self.query.split('&').any(|pair| matches!(pair, "watch=true" | "watch=1"))
    }
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyFault {
    /// Forwards the request without a fault.
    Pass,
    /// Returns this status without forwarding the request.
    Refused(u16),
    /// Resets the connection without forwarding the request.
    ResetBefore,
    /// Forwards the request, then returns this status.
    RefusedAfter(u16),
    /// Forwards the request, then resets the connection.
    ResetAfter,
    /// Returns half of the body as a complete response.
    Truncated,
    /// Returns half of the body, then resets the connection.
    ResetMidBody,
    /// Forwards the request after this time.
    Delayed(Duration),
    /// Closes a watch after this time.
    WatchClosed(Duration),
    /// Ends a watch with a 410 event after this time.
    WatchExpired(Duration),
}

type Hook = Arc<dyn Fn(&ProxiedRequest) -> ProxyFault + Send + Sync>;
type ProxyBody = UnsyncBoxBody<Bytes, Reset>;

/// An injected connection reset.
#[derive(Debug, thiserror::Error)]
#[error("reset by the proxy")]
pub struct Reset;

/// A running proxy, stopped on drop.
pub struct Proxy {
    pub address: SocketAddr,
    authority: Authority,
    hook: Arc<Mutex<Hook>>,
    _runtime: tokio::runtime::Runtime,
}

#[derive(Clone)]
struct Forwarder {
    upstream: String,
    client: reqwest::Client,
    hook: Arc<Mutex<Hook>>,
}

impl Proxy {
    /// Proxies to the first server in this kubeconfig.
    pub fn for_kubeconfig(kubeconfig: &Path) -> Self {
        let text = std::fs::read_to_string(kubeconfig).unwrap();
        let config: serde_json::Value = serde_saphyr::from_str(&text).unwrap();
        Self::to(config["clusters"][0]["cluster"]["server"].as_str().unwrap())
    }

    /// Proxies to an HTTP or HTTPS URL, without verifying its certificate. Runs on a separate runtime.
    pub fn to(upstream: &str) -> Self {
        kapr::crypto::install();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let hook: Arc<Mutex<Hook>> = Arc::new(Mutex::new(Arc::new(|_| ProxyFault::Pass)));
        let client = reqwest::Client::builder().tls_danger_accept_invalid_certs(true).no_proxy().build().unwrap();
        let forwarder = Forwarder { upstream: upstream.trim_end_matches('/').to_owned(), client, hook: hook.clone() };
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let authority = Authority::new("proxy");
        let acceptor = authority.acceptor(&authority.issue("proxy", &["127.0.0.1"]));
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            loop {
                let Ok((socket, _)) = listener.accept().await else { continue };
                let _ = socket.set_nodelay(true);
                let (forwarder, acceptor) = (forwarder.clone(), acceptor.clone());
                let service = service_fn(move |request| {
                    let forwarder = forwarder.clone();
                    async move { forwarder.handle(request).await }
                });
                tokio::spawn(async move {
                    let Ok(socket) = acceptor.accept(socket).await else { return };
                    let server = hyper::server::conn::http1::Builder::new();
                    let _ = server.serve_connection(TokioIo::new(socket), service).await;
                });
            }
        });
        Self { address, authority, hook, _runtime: runtime }
    }

    /// Sets the hook for subsequent requests.
    pub fn set_hook(&self, hook: impl Fn(&ProxiedRequest) -> ProxyFault + Send + Sync + 'static) {
        *self.hook.lock().unwrap() = Arc::new(hook);
    }

    /// A kubeconfig for this proxy, with the given user.
    pub fn kubeconfig(&self, user: &serde_json::Value) -> String {
        let cluster = json!({
            "server": format!("https://{}", self.address), "certificate-authority-data": self.authority.base64_pem(),
        });
        json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "proxied",
            "clusters": [{"name": "proxied", "cluster": cluster}],
            "users": [{"name": "user", "user": user}],
            "contexts": [{"name": "proxied", "context": {"cluster": "proxied", "user": "user"}}],
        })
        .to_string()
    }
}

impl Forwarder {
    async fn handle(&self, request: Request<Incoming>) -> Result<Response<ProxyBody>, Reset> {
        let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let proxied = ProxiedRequest {
            query: request.uri().query().unwrap_or_default().to_owned(),
            authorization: header(AUTHORIZATION).to_owned(),
        };
        let hook = self.hook.lock().unwrap().clone();
        let fault = hook(&proxied);
        match fault {
            ProxyFault::Refused(code) => return Ok(status_response(code)),
            ProxyFault::ResetBefore => return Err(Reset),
            ProxyFault::Delayed(wait) => tokio::time::sleep(wait).await,
            _ => {}
        }
        let response = self.forward(request).await?;
        match fault {
            ProxyFault::RefusedAfter(code) => Ok(status_response(code)),
            ProxyFault::ResetAfter => Err(Reset),
            ProxyFault::Truncated | ProxyFault::ResetMidBody => {
                truncate(response, fault == ProxyFault::ResetMidBody).await
            }
            ProxyFault::WatchClosed(after) => Ok(end_watch(response, after, b"")),
            ProxyFault::WatchExpired(after) => Ok(end_watch(response, after, EXPIRED)),
            _ => Ok(response),
        }
    }

    async fn forward(&self, request: Request<Incoming>) -> Result<Response<ProxyBody>, Reset> {
        let (mut parts, body) = request.into_parts();
        let bytes = body.collect().await.map_err(|_| Reset)?.to_bytes();
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        // The HTTP client sets these for the upstream connection.
        for name in [HOST, CONTENT_LENGTH, TRANSFER_ENCODING] {
            parts.headers.remove(name);
        }
        let builder = self.client.request(parts.method, format!("{}{path}", self.upstream));
        // An unreachable upstream becomes a connection reset.
        let response = builder.headers(parts.headers).body(bytes).send().await.map_err(|_| Reset)?;
        let (code, headers) = (response.status(), forwarded_headers(response.headers()));
        let chunks = futures::stream::unfold(response, |mut response| async move {
            match response.chunk().await {
                Ok(Some(bytes)) => Some((Ok(Frame::data(bytes)), response)),
                Ok(None) => None,
                Err(_) => Some((Err(Reset), response)),
            }
        });
        let mut response = Response::new(StreamBody::new(chunks).boxed_unsync());
        (*response.status_mut(), *response.headers_mut()) = (code, headers);
        Ok(response)
    }
}

/// The response headers, without those that describe framing.
fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let mut forwarded = headers.clone();
    for name in [CONTENT_LENGTH, TRANSFER_ENCODING] {
        forwarded.remove(name);
    }
    forwarded
}

/// The API server's response for a status code. A 429 has `Retry-After: 1`.
fn status_response(code: u16) -> Response<ProxyBody> {
    let (reason, message) = match code {
        401 => ("Unauthorized", "Unauthorized"),
        410 => ("Expired", "too old resource version: 1 (2)"),
        429 => ("TooManyRequests", "too many requests, please try again later"),
        500 => ("InternalError", "etcdserver: request timed out"),
        503 => ("ServiceUnavailable", "apiserver is shutting down"),
        504 => ("Timeout", "request did not complete within the allotted timeout"),
        _ => ("Unknown", "unknown"),
    };
    let body = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "code": code, "reason": reason, "message": message,
    });
    let mut response = Response::new(full_body(body.to_string().into()));
    *response.status_mut() = StatusCode::from_u16(code).unwrap();
    response.headers_mut().insert(CONTENT_TYPE, "application/json".parse().unwrap());
    if code == 429 {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    response
}

fn full_body(bytes: Bytes) -> ProxyBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

async fn truncate(response: Response<ProxyBody>, reset: bool) -> Result<Response<ProxyBody>, Reset> {
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await?.to_bytes();
    let half = bytes.slice(..bytes.len() / 2);
    if !reset {
        return Ok(Response::from_parts(parts, full_body(half)));
    }
    let frames = futures::stream::iter([Ok(Frame::data(half)), Err(Reset)]);
    Ok(Response::from_parts(parts, StreamBody::new(frames).boxed_unsync()))
}

/// A 410 watch event, captured from a real server.
const EXPIRED: &[u8] = include_bytes!("../../fixtures/wire/expired.pb");

/// Ends the response stream after this time, with `last_event` unless that is empty.
fn end_watch(response: Response<ProxyBody>, after: Duration, last_event: &'static [u8]) -> Response<ProxyBody> {
    let (parts, body) = response.into_parts();
    let events = body.into_data_stream().take_until(Box::pin(tokio::time::sleep(after)));
    let last = futures::stream::iter((!last_event.is_empty()).then(|| Ok(Bytes::from(last_event))));
    let frames = events.chain(last).map(|chunk| chunk.map(Frame::data));
    Response::from_parts(parts, StreamBody::new(frames).boxed_unsync())
}
