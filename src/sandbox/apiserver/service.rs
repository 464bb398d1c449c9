//! The request pipeline (log, interceptor, routing, authorization, handler, encoding) and the background task that runs
//! controllers and timers.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http::{Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use serde_json::Value;
use tokio::sync::{Notify, watch};

use super::authorization::{self, DenyRule};
use super::discovery;
use super::encode::ResponseFormat;
use super::error::StatusError;
use super::handlers::reads::{self, Reply};
use super::handlers::{deletes, eviction, writes};
use super::interceptor::{ConnectionLost, Fault, Interceptor, LoggedRequest, Phase, WatchEnd};
use super::request::{self, ApiRequest};
use super::route::{Route, Target, route};
use crate::sandbox::state::SandboxState;
use crate::sandbox::{SandboxConfig, controllers, kubelet, prometheus};

/// A response body: bytes or a watch stream.
pub(crate) type SandboxBody = UnsyncBoxBody<Bytes, std::convert::Infallible>;

/// The state shared by all handles of a sandbox.
pub(crate) struct Shared {
    state: Mutex<SandboxState>,
    wake: Arc<Notify>,
    versions: watch::Receiver<u64>,
    pub(crate) denied: Mutex<Vec<DenyRule>>,
    pub(crate) interceptor: Mutex<Option<Interceptor>>,
    pub(crate) log: Mutex<Vec<LoggedRequest>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.wake.notify_one();
    }
}

impl Shared {
    /// Creates the cluster and spawns its task, which ends when the last handle is dropped.
    pub(crate) fn start(config: SandboxConfig) -> Arc<Self> {
        let wake = Arc::new(Notify::new());
        let (sender, versions) = watch::channel(0);
        let denied = Mutex::new(config.denied.clone());
        let state = Mutex::new(SandboxState::new(config, wake.clone(), sender));
        let (interceptor, log) = (Mutex::default(), Mutex::default());
        let shared = Arc::new(Self { state, wake: wake.clone(), versions, denied, interceptor, log });
        let weak = Arc::downgrade(&shared);
        tokio::spawn(async move {
            while let Some(next) = weak.upgrade().map(|shared| shared.run_batch()) {
                match next {
                    NextBatch::Now => tokio::task::yield_now().await,
                    NextBatch::At(at) => {
                        tokio::select! { biased; () = wake.notified() => {}, () = tokio::time::sleep_until(at) => {} }
                    }
                    NextBatch::WhenWoken => wake.notified().await,
                }
            }
        });
        shared
    }

    /// Calls `action` while holding the state lock.
    pub(crate) fn with_state<T>(&self, action: impl FnOnce(&mut SandboxState) -> T) -> T {
        action(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn versions(&self) -> watch::Receiver<u64> {
        self.versions.clone()
    }

    fn run_batch(&self) -> NextBatch {
        /// Work items to process before yielding to requests.
        const BATCH_SIZE: usize = 256;
        self.with_state(|state| {
            for _ in 0..BATCH_SIZE {
                if let Some(work) = state.next_work() {
                    controllers::run(state, work);
                } else if let Some(timer) = state.due() {
                    kubelet::fire(state, timer);
                } else {
                    return state.next_due().map_or(NextBatch::WhenWoken, NextBatch::At);
                }
            }
            NextBatch::Now
        })
    }

    fn fault(&self, phase: Phase, logged: &LoggedRequest) -> Fault {
        let hook = self.interceptor.lock().unwrap_or_else(PoisonError::into_inner).clone();
        hook.map_or(Fault::None, |hook| hook(phase, logged))
    }

    /// Handles a request.
    pub(crate) async fn handle(
        self: Arc<Self>,
        request: Request<Bytes>,
    ) -> Result<Response<SandboxBody>, ConnectionLost> {
        let mut logged = self.log_request(&request);
        if let Some(response) = inject_fault(self.fault(Phase::Before, &logged)).await? {
            return Ok(response);
        }
        let response = match self.handle_prometheus(&request) {
            Some(result) => result?,
            None => self.clone().dispatch(request),
        };
        logged.status = response.status().as_u16();
        {
            let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(entry) = log.iter_mut().rev().find(|e| e.number == logged.number) {
                entry.status = logged.status;
            }
        }
        match self.fault(Phase::After(logged.status), &logged) {
            Fault::Truncate if !logged.is_watch() => Ok(truncate(response).await),
            Fault::End(after, ending_mode) if logged.is_watch() => Ok(end_watch(response, after, ending_mode)),
            fault => Ok(inject_fault(fault).await?.unwrap_or(response)),
        }
    }

    fn log_request(&self, request: &Request<Bytes>) -> LoggedRequest {
        let header = |name| request.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or_default().to_owned();
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        let logged = LoggedRequest {
            number: log.last().map_or(0, |s| s.number) + 1,
            method: request.method().to_string(),
            path: request.uri().path().to_owned(),
            query: request.uri().query().unwrap_or_default().to_owned(),
            user_agent: header(header::USER_AGENT),
            body: request.body().clone(),
            status: 0,
        };
        log.push(logged.clone());
        logged
    }

    /// Handles the request if it is for Prometheus.
    fn handle_prometheus(&self, request: &Request<Bytes>) -> Option<Result<Response<SandboxBody>, ConnectionLost>> {
        let (method, uri) = (request.method().as_str(), request.uri());
        let reply = self.with_state(|state| {
            Some(match prometheus::route(state, uri.path())? {
                Ok(route) => prometheus::handle(state, method, route, uri.query().unwrap_or_default(), request.body()),
                Err(reply) => Some(reply),
            })
        })?;
        let result = reply.ok_or(ConnectionLost);
        Some(result.map(|reply| response(reply.code, reply.content_type, Full::new(reply.body).boxed_unsync())))
    }

    fn dispatch(self: Arc<Self>, request: Request<Bytes>) -> Response<SandboxBody> {
        let (parts, body) = request.into_parts();
        match route(parts.uri.path()) {
            Route::Objects(target) if !self.with_state(|state| state.config.serves(target.kind)) => {
                let group = self.with_state(|state| discovery::group(&state.config, target.kind.group));
                self.handle_non_resource(if group.is_some() { Route::NoResource } else { Route::Nothing })
            }
            Route::Objects(target) => self.handle_resource(&parts, target, body).unwrap_or_else(|f| error_response(&f)),
            other => self.handle_non_resource(other),
        }
    }

    fn handle_non_resource(&self, route: Route) -> Response<SandboxBody> {
        let config = self.with_state(|state| state.config.clone());
        let document = match route {
            Route::CoreVersions => Some(discovery::core_versions()),
            Route::Groups => Some(discovery::groups(&config)),
            Route::Group(group) => discovery::group(&config, &group),
            Route::Resources(group, version) => discovery::resources(&config, &group, &version),
            Route::Version => Some(discovery::version(config.version)),
            Route::Health => return text_response(200, "ok"),
            Route::NoResource => return error_response(&StatusError::no_such_resource()),
            Route::Nothing | Route::Objects(_) => None,
        };
        document.map_or_else(
            || text_response(404, "404 page not found\n"),
            |value| json_response(200, value.to_string().into()),
        )
    }

    fn handle_resource(
        self: Arc<Self>,
        parts: &http::request::Parts,
        target: Target,
        body: Bytes,
    ) -> Result<Response<SandboxBody>, StatusError> {
        let header = |name| parts.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or_default().to_owned();
        let req = ApiRequest {
            method: parts.method.clone(),
            target,
            query: request::query(parts.uri.query().unwrap_or_default()),
            content_type: header(header::CONTENT_TYPE),
            accept: header(header::ACCEPT),
            agent: header(header::USER_AGENT),
            body,
        };
        let denied = self.denied.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let kind = req.target.kind;
        if kind.plural == "selfsubjectaccessreviews" {
            let review = authorization::review(&denied, req.object()?);
            return Ok(json_response(201, review.to_string().into()));
        }
        authorization::check(&denied, &req)?;
        let format = ResponseFormat::of(&req.accept, req.param("includeObject"));
        let (reply, now) = self.with_state(|state| (handle_verb(state, &req), state.clock.wall().as_second()));
        Ok(match reply? {
            Reply::Object { code, object } => {
                let mut bytes = Vec::new();
                let format = if req.target.sub.is_some() { ResponseFormat::Full } else { format };
                format.write_one(kind, &object, now, &mut bytes);
                json_response(code, bytes.into())
            }
            Reply::List { items, metadata } => {
                let mut bytes = Vec::new();
                format.write_list(kind, &items, &metadata, now, &mut bytes);
                json_response(200, bytes.into())
            }
            Reply::Watch(start) => {
                let lines =
                    super::handlers::watch::lines(self, kind, format, start).map(|b| Ok(hyper::body::Frame::data(b)));
                let body = StreamBody::new(lines).boxed_unsync();
                response(200, "application/json", body)
            }
        })
    }
}

enum NextBatch {
    Now,
    At(tokio::time::Instant),
    WhenWoken,
}

fn handle_verb(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let (has_name, sub) = (req.target.name.is_some(), req.target.sub.as_deref());
    match (req.method.as_str(), has_name, sub) {
        ("GET", _, None) if req.is_watch() => reads::watch(state, req),
        ("GET", true, _) => reads::get(state, req),
        ("GET", false, None) => reads::list(state, req),
        ("POST", true, Some("eviction")) => eviction::evict(state, req),
        ("POST", true, Some("binding")) => bind(state, req),
        ("POST", false, None) => writes::create(state, req),
        ("PUT", true, _) => writes::update(state, req),
        ("PATCH", true, _) => writes::patch(state, req),
        ("DELETE", true, None) => deletes::delete(state, req),
        ("DELETE", false, None) => deletes::delete_collection(state, req),
        _ => Err(StatusError::method_not_allowed()),
    }
}

fn bind(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let binding = req.object()?;
    let key = (req.target.namespace_key().to_owned(), req.target.name().to_owned());
    if state.get(req.target.kind, &key).is_none() {
        return Err(StatusError::not_found(req.target.kind, &key.1));
    }
    crate::sandbox::controllers::scheduler::bind(state, &key, binding["target"]["name"].as_str().unwrap_or_default());
    let success =
        serde_json::json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(Reply::Object { code: 201, object: Arc::new(success) })
}

async fn inject_fault(fault: Fault) -> Result<Option<Response<SandboxBody>>, ConnectionLost> {
    match fault {
        Fault::None | Fault::Truncate | Fault::End(..) => Ok(None),
        Fault::Delay(wait) => {
            tokio::time::sleep(wait).await;
            Ok(None)
        }
        Fault::Error(failure) => Ok(Some(error_response(&failure))),
        Fault::Drop => Err(ConnectionLost),
        Fault::Hang => {
            // Hang until the caller gives up.
            loop {
                tokio::time::sleep(Duration::from_hours(1)).await;
            }
        }
    }
}

fn response(code: u16, content_type: &str, body: SandboxBody) -> Response<SandboxBody> {
    let mut response = Response::new(body);
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    if let Ok(value) = header::HeaderValue::from_str(content_type) {
        response.headers_mut().insert(header::CONTENT_TYPE, value);
    }
    response
}

fn json_response(code: u16, bytes: Bytes) -> Response<SandboxBody> {
    response(code, "application/json", Full::new(bytes).boxed_unsync())
}

fn text_response(code: u16, text: &'static str) -> Response<SandboxBody> {
    response(code, "text/plain; charset=utf-8", Full::new(Bytes::from_static(text.as_bytes())).boxed_unsync())
}

fn error_response(failure: &StatusError) -> Response<SandboxBody> {
    let mut response = json_response(failure.code, Value::to_string(&failure.body()).into());
    if let Some(seconds) = failure.retry_after {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    response
}

/// Truncates a response to its first half.
async fn truncate(response: Response<SandboxBody>) -> Response<SandboxBody> {
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    Response::from_parts(parts, Full::new(bytes.slice(..bytes.len() / 2)).boxed_unsync())
}

/// Ends a watch early.
fn end_watch(response: Response<SandboxBody>, after: Duration, end: WatchEnd) -> Response<SandboxBody> {
    let (parts, body) = response.into_parts();
    let last = match end {
        WatchEnd::Closed => String::new(),
        WatchEnd::HalfLine => r#"{"type":"MODIFIED","object":{"kind":"Po"#.to_owned(),
        WatchEnd::Expired => {
            let status = StatusError::new(410, "Expired", "too old resource version: 1 (2)").body();
            format!("{}\n", serde_json::json!({"type": "ERROR", "object": status}))
        }
    };
    let chunks = body.into_data_stream().take_until(Box::pin(tokio::time::sleep(after)));
    let last = futures::stream::iter(Some(last).filter(|last| !last.is_empty()).map(|last| Ok(Bytes::from(last))));
    let lines = chunks.chain(last).map(|bytes| bytes.map(hyper::body::Frame::data));
    Response::from_parts(parts, StreamBody::new(lines).boxed_unsync())
}
