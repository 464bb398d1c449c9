//! The request pipeline (log, interceptor, routing, authorization, handler, encoding) and the background task that runs
//! controllers and timers.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http::{Request, Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use serde_json::json;
use tokio::sync::{Notify, watch};

use super::encode::ResponseFormat;
use super::error::StatusError;
use super::handlers::reads::{self, Reply};
use super::handlers::{deletes, eviction, writes};
use super::interceptor::{ConnectionLost, Fault, LoggedRequest, Phase, WatchEnd};
use super::request::{self, ApiRequest};
use super::route::{Route, route};
use super::{authorization, discovery};
use crate::sandbox::state::SandboxState;
use crate::sandbox::{SandboxConfig, controllers, kubelet, prometheus};

const AGGREGATED_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A response body: bytes or a watch stream.
pub(crate) type SandboxBody = UnsyncBoxBody<Bytes, std::convert::Infallible>;

/// The state shared by all handles of a sandbox.
pub(crate) struct Shared {
    config: SandboxConfig,
    state: Mutex<SandboxState>,
    /// Wakes the background task.
    wake: Arc<Notify>,
    /// The latest resourceVersion.
    versions: watch::Receiver<u64>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Wake the background task so that it exits.
        self.wake.notify_one();
    }
}

impl Shared {
    /// Creates the cluster and spawns its task, which ends when the last handle is dropped.
    pub(crate) fn start(config: SandboxConfig) -> Arc<Self> {
        let wake = Arc::new(Notify::new());
        let (sender, versions) = watch::channel(0);
        let state = Mutex::new(SandboxState::new(config.clone(), wake.clone(), sender));
        let shared = Arc::new(Self { config, state, wake: wake.clone(), versions });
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
                } else if let Some(timer) = state.pop_due_timer() {
                    kubelet::fire(state, timer);
                } else {
                    return state.next_due().map_or(NextBatch::WhenWoken, NextBatch::At);
                }
            }
            NextBatch::Now
        })
    }

    fn call_interceptor(&self, phase: Phase, logged: &LoggedRequest) -> Fault {
        // The interceptor runs without the lock, so that it can call the sandbox.
        let interceptor = self.with_state(|state| state.interceptor.clone());
        interceptor.map_or(Fault::None, |interceptor| interceptor(phase, logged))
    }

    pub(crate) async fn handle(
        self: Arc<Self>,
        request: Request<Bytes>,
    ) -> Result<Response<SandboxBody>, ConnectionLost> {
        let mut logged = self.with_state(|state| log_request(&mut state.request_log, &request));
        if let Some(response) = inject_fault(self.call_interceptor(Phase::Before, &logged)).await? {
            return Ok(response);
        }
        let response = match self.with_state(|state| prometheus::handle(state, &request)).transpose()? {
            Some(reply) => response(reply.code, reply.content_type, Full::new(reply.body).boxed_unsync()),
            None => self.dispatch(&request),
        };
        logged.status = response.status().as_u16();
        self.with_state(|state| {
            if let Some(entry) = state.request_log.iter_mut().rfind(|entry| entry.number == logged.number) {
                entry.status = logged.status;
            }
        });
        match self.call_interceptor(Phase::After(logged.status), &logged) {
            Fault::Truncate if !logged.is_watch() => Ok(truncate(response).await),
            Fault::End(after, end) if logged.is_watch() => Ok(end_watch(response, after, end)),
            fault => Ok(inject_fault(fault).await?.unwrap_or(response)),
        }
    }

    fn dispatch(self: &Arc<Self>, request: &Request<Bytes>) -> Response<SandboxBody> {
        let config = &self.config;
        let accept = request.headers().get(http::header::ACCEPT).and_then(|value| value.to_str().ok());
        let is_aggregated = accept.is_some_and(|accept| accept.starts_with(AGGREGATED_DISCOVERY));
        let aggregated = |is_core| {
            let body = Full::new(discovery::aggregated(config, is_core).to_string().into());
            response(200, AGGREGATED_DISCOVERY, body.boxed_unsync())
        };
        let document = match route(request.uri().path()) {
            Route::Objects(target) if config.serves(target.kind) => {
                let response = self.handle_resource(&ApiRequest::new(request, target));
                return response.unwrap_or_else(|error| error_response(&error));
            }
            // As on a real server, a group that is not served at all gets a plain-text 404, not a `Status`.
            Route::Objects(target) if discovery::group(config, target.kind.group).is_none() => None,
            Route::Objects(_) | Route::UnknownResource => return error_response(&StatusError::no_such_resource()),
            Route::CoreVersions if is_aggregated => return aggregated(true),
            Route::Groups if is_aggregated => return aggregated(false),
            Route::CoreVersions => Some(discovery::core_versions()),
            Route::Groups => Some(discovery::groups(config)),
            Route::Group(group) => discovery::group(config, &group),
            Route::Resources(group, version) => discovery::resources(config, &group, &version),
            Route::Version => Some(discovery::version(config.version)),
            Route::Health => return text_response(200, "ok"),
            Route::UnknownPath => None,
        };
        document.map_or_else(
            || text_response(404, "404 page not found\n"),
            |value| json_response(200, value.to_string().into()),
        )
    }

    fn handle_resource(self: &Arc<Self>, req: &ApiRequest) -> Result<Response<SandboxBody>, StatusError> {
        let denied = self.with_state(|state| state.denied.clone());
        let kind = req.target.kind;
        if kind.plural == "selfsubjectaccessreviews" {
            let review = authorization::review(&denied, req.object()?);
            return Ok(json_response(201, review.to_string().into()));
        }
        authorization::check(&denied, req)?;
        let format = ResponseFormat::of(&req.accept, req.param("includeObject"));
        let (reply, now) = self.with_state(|state| (handle_verb(state, req), state.clock.wall().as_second()));
        Ok(match reply? {
            Reply::Object { code, object } => {
                let mut bytes = Vec::new();
                let format = if req.target.subresource.is_some() { ResponseFormat::Full } else { format };
                format.write_one(kind, &object, now, &mut bytes);
                json_response(code, bytes.into())
            }
            Reply::List { items, metadata } => {
                let mut bytes = Vec::new();
                format.write_list(kind, &items, &metadata, now, &mut bytes);
                json_response(200, bytes.into())
            }
            Reply::Text(text) => response(200, "text/plain", Full::new(text.into()).boxed_unsync()),
            Reply::Watch(start) => {
                let lines = super::handlers::watch::lines(self.clone(), kind, format, start)
                    .map(|b| Ok(hyper::body::Frame::data(b)));
                let body = StreamBody::new(lines).boxed_unsync();
                response(200, "application/json", body)
            }
        })
    }
}

fn log_request(log: &mut Vec<LoggedRequest>, request: &Request<Bytes>) -> LoggedRequest {
    let logged = LoggedRequest {
        number: log.last().map_or(0, |last| last.number) + 1,
        method: request.method().to_string(),
        path: request.uri().path().to_owned(),
        query: request.uri().query().unwrap_or_default().to_owned(),
        user_agent: request::header(request, &header::USER_AGENT),
        body: request.body().clone(),
        status: 0,
    };
    log.push(logged.clone());
    logged
}

/// When the controllers run again.
enum NextBatch {
    Now,
    At(tokio::time::Instant),
    WhenWoken,
}

fn handle_verb(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let (has_name, sub) = (req.target.name.is_some(), req.target.subresource.as_deref());
    match (req.method.as_str(), has_name, sub) {
        _ if req.target.kind.id == super::registry::POD_METRICS.id => super::handlers::pod_metrics::read(state, req),
        ("GET", _, None) if req.is_watch() => reads::watch(state, req),
        ("GET", true, _) => reads::get(state, req),
        ("GET", false, None) => reads::list(state, req),
        ("POST", true, Some("eviction")) => eviction::create(state, req),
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
    let (binding, key) = (req.object()?, req.target.key());
    if state.get(req.target.kind, &key).is_none() {
        return Err(StatusError::not_found(req.target.kind, &key.name));
    }
    controllers::scheduler::bind(state, &key, binding["target"]["name"].as_str().unwrap_or_default());
    let success = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(Reply::Object { code: 201, object: Arc::new(success) })
}

/// Applies a fault. Returns the response that replaces the handler's, if any.
async fn inject_fault(fault: Fault) -> Result<Option<Response<SandboxBody>>, ConnectionLost> {
    match fault {
        Fault::None | Fault::Truncate | Fault::End(..) => Ok(None),
        Fault::Delay(wait) => {
            tokio::time::sleep(wait).await;
            Ok(None)
        }
        Fault::Error(error) => Ok(Some(error_response(&error))),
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

fn error_response(error: &StatusError) -> Response<SandboxBody> {
    let mut response = json_response(error.code, error.body().to_string().into());
    if let Some(seconds) = error.retry_after {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    response
}

/// Truncates a response to its first half.
async fn truncate(response: Response<SandboxBody>) -> Response<SandboxBody> {
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.map_or_default(http_body_util::Collected::to_bytes);
    Response::from_parts(parts, Full::new(bytes.slice(..bytes.len() / 2)).boxed_unsync())
}

/// Ends a watch once `after` has elapsed.
fn end_watch(response: Response<SandboxBody>, after: Duration, end: WatchEnd) -> Response<SandboxBody> {
    let (parts, body) = response.into_parts();
    let last_line = match end {
        WatchEnd::Closed => String::new(),
        WatchEnd::HalfLine => r#"{"type":"MODIFIED","object":{"kind":"Po"#.to_owned(),
        // The two resourceVersions are arbitrary; they only appear in the message.
        WatchEnd::Expired => super::handlers::watch::error_line(&StatusError::expired(1, 2)),
    };
    let chunks = body.into_data_stream().take_until(Box::pin(tokio::time::sleep(after)));
    let tail = futures::stream::iter(Some(last_line).filter(|line| !line.is_empty()).map(|line| Ok(Bytes::from(line))));
    let lines = chunks.chain(tail).map(|bytes| bytes.map(hyper::body::Frame::data));
    Response::from_parts(parts, StreamBody::new(lines).boxed_unsync())
}
