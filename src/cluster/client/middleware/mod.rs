//! Request middleware: headers, response caching, deadlines, concurrency limits, read retries, credential refresh,
//! error classification, warnings, tracing and clock skew.
//!
//! All clients of a connection share one `Middleware`, which must not read a kubeconfig or print.

mod failures;
mod hooks;
mod messages;
mod unserved;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{DATE, HeaderMap, HeaderValue, USER_AGENT, WARNING};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use kube::client::Body;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use tower::BoxError;

pub(crate) use self::failures::FailureReporter;
use self::failures::Target;
pub use self::hooks::{Hook, Hooks, Invocation, RequestTrace};
use self::messages::{clone_request, content_type, describe, is_complete, with_error_body};
pub(crate) use self::messages::{is_review, is_stream};
use self::unserved::OptionalResource;
use super::auth_grace::AuthGrace;
use super::error::ConnectError;
use super::limiter::{ConcurrencyLimiter, bypasses_limiter, is_retryable, retry_delay};
use super::response_cache;
use super::warnings;
use crate::cluster::api_time::from_api;
use crate::cluster::cache::ttl_cache::TtlCache;
use crate::cluster::errors::{self, RequestError};
use crate::cluster::failure_log::FailureLog;

/// Builds a new client from the current kubeconfig.
pub type Rebuild = Box<dyn Fn() -> BoxFuture<'static, Result<kube::Client, ConnectError>> + Send + Sync>;

/// A client's deadline and retry behavior; see the fields of [`super::connection::Connection`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientMode {
    Read,
    Shortcut,
    Write,
    Watch,
}

/// The client that holds the current credentials. `generation` increases with each credential refresh.
#[derive(Clone)]
struct CurrentClient {
    client: kube::Client,
    generation: u64,
}

/// State shared by all clients of a connection.
pub(crate) struct Middleware {
    server: String,
    /// The proxy, if any, for connection errors.
    proxy: Option<String>,
    current_client: RwLock<CurrentClient>,
    /// `None` if the credentials cannot be refreshed.
    rebuild: Option<Rebuild>,
    /// Locked during a credential refresh. Holds the time of the last unsuccessful one.
    refresh_lock: tokio::sync::Mutex<Option<Instant>>,
    request_timeout: Option<Duration>,
    headers: HeaderMap,
    hooks: Hooks,
    seen_warnings: Mutex<BTreeSet<String>>,
    clock_skew: Mutex<Option<SignedDuration>>,
    limiter: ConcurrencyLimiter,
    auth_grace: AuthGrace,
    /// The response cache, enabled only for fleets.
    response_cache: OnceLock<TtlCache<String, Response<Body>>>,
    failures: FailureReporter,
    /// The resources of each API version for which a read was forbidden.
    served: TtlCache<String, Vec<String>>,
}

/// Cooldown after an unsuccessful refresh, so that 1,000 rejected requests do not run the credential plugin 1,000
/// times.
const REFRESH_COOLDOWN: Duration = Duration::from_secs(30);
/// Maximum number of attempts for a read.
const READ_ATTEMPTS: u32 = 6;

impl Middleware {
    pub(crate) fn new(
        server: String,
        proxy: Option<String>,
        client: kube::Client,
        request_timeout: Option<Duration>,
        invocation: Invocation,
        rebuild: Option<Rebuild>,
        failures: FailureReporter,
    ) -> Arc<Self> {
        let mut headers = HeaderMap::new();
        let agent = concat!("kubectl-kapr/", env!("CARGO_PKG_VERSION"));
        headers.insert(USER_AGENT, HeaderValue::from_static(agent));
        for (name, value) in [("kubectl-command", &invocation.command), ("kubectl-session", &invocation.session)] {
            if let Some(value) = HeaderValue::from_str(value).ok().filter(|value| !value.is_empty()) {
                headers.insert(name, value);
            }
        }
        Arc::new(Self {
            server,
            proxy,
            current_client: RwLock::new(CurrentClient { client, generation: 0 }),
            rebuild,
            refresh_lock: tokio::sync::Mutex::new(None),
            request_timeout,
            headers,
            hooks: invocation.hooks,
            seen_warnings: Mutex::default(),
            clock_skew: Mutex::default(),
            limiter: ConcurrencyLimiter::new(),
            auth_grace: AuthGrace::default(),
            response_cache: OnceLock::new(),
            failures,
            served: TtlCache::default(),
        })
    }

    /// Creates a client that uses this middleware.
    pub(crate) fn client(self: &Arc<Self>, mode: ClientMode, namespace: &str) -> kube::Client {
        let middleware = Arc::clone(self);
        let service = tower::service_fn(move |request: Request<Body>| {
            let middleware = Arc::clone(&middleware);
            async move { middleware.call(mode, request).await }
        });
        kube::Client::new(service, namespace)
    }

    pub(crate) const fn failures(&self) -> &FailureLog {
        self.failures.log()
    }

    pub(crate) fn valid_until(&self) -> Option<Timestamp> {
        self.current().client.valid_until().map(from_api)
    }

    pub(crate) fn clock_skew(&self) -> Option<SignedDuration> {
        *self.clock_skew.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Refreshes the credentials of all clients.
    pub(crate) async fn rebuild(&self) -> Result<(), ConnectError> {
        let _one_at_a_time = self.refresh_lock.lock().await;
        self.replace_client().await
    }

    async fn replace_client(&self) -> Result<(), ConnectError> {
        let rebuild = self.rebuild.as_ref().ok_or(ConnectError::NotRebuildable)?;
        let client = rebuild().await?;
        let mut current_client = self.current_client.write().unwrap_or_else(PoisonError::into_inner);
        *current_client = CurrentClient { client, generation: current_client.generation + 1 };
        Ok(())
    }

    fn current(&self) -> CurrentClient {
        self.current_client.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn enable_response_cache(&self) {
        self.response_cache.get_or_init(TtlCache::default);
    }

    /// Serves a request from the response cache, or sends it.
    pub(super) async fn call(
        self: &Arc<Self>,
        mode: ClientMode,
        request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        let cache = self.response_cache.get().filter(|_| mode == ClientMode::Read);
        let Some((cache, key)) = cache.and_then(|cache| Some((cache, response_cache::cache_key(&request)?))) else {
            return self.send_and_report(mode, request).await;
        };
        let ttl = response_cache::ttl(&request);
        cache.get_or_load(key, ttl, response_cache::clone_cacheable, self.send_and_report(mode, request)).await
    }

    async fn send_and_report(
        self: &Arc<Self>,
        mode: ClientMode,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        let Some(target) = self.failures.target(mode, &request).map(Arc::new) else {
            return self.send_authenticated(mode, request).await;
        };
        let optional = OptionalResource::read_by(&request);
        request.extensions_mut().insert(Arc::clone(&target));

        let mut outcome = self.send_authenticated(mode, request).await;
        if outcome.as_ref().is_ok_and(|response| response.status() == StatusCode::FORBIDDEN)
            && let Some(resource) = optional
            && self.lacks(&resource).boxed().await
        {
            outcome = Ok(unserved::not_found()?);
        }

        self.failures.note_attempt(&target, &outcome, self.hooks.warning.as_ref());
        outcome
    }

    /// Sends a request, refreshing credentials if they have expired or are rejected.
    async fn send_authenticated(
        self: &Arc<Self>,
        mode: ClientMode,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, BoxError> {
        request.headers_mut().extend(self.headers.clone());
        if self.is_expired() {
            run_as_task(Arc::clone(self).refresh_if_expired()).await?;
        }
        let generation = self.current().generation;
        let retry = clone_request(&request);
        let response = self.send_with_deadline(mode, request).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && let Some(retry) = retry
            && run_as_task(Arc::clone(self).refresh_after_401(generation)).await??
        {
            // An unauthenticated request has no effect, so resending is safe for every verb.
            let response = self.send_with_deadline(mode, retry).await?;
            if response.status() == StatusCode::UNAUTHORIZED {
                // The new credentials were also rejected, so start the cooldown.
                let middleware = Arc::clone(self);
                run_as_task(async move { *middleware.refresh_lock.lock().await = Some(Instant::now()) }).await?;
            }
            return Ok(response);
        }
        Ok(response)
    }

    fn is_expired(&self) -> bool {
        self.rebuild.is_some() && self.valid_until().is_some_and(|expires_at| Timestamp::now() >= expires_at)
    }

    /// Does not refresh ahead of the expiry, because each refresh may prompt the user. A request that races the expiry
    /// gets a 401 and is resent.
    async fn refresh_if_expired(self: Arc<Self>) {
        let mut failed_at = self.refresh_lock.lock().await;
        if !self.is_expired() || failed_at.is_some_and(|at| at.elapsed() < REFRESH_COOLDOWN) {
            return;
        }
        // Errors are ignored: by the server's clock the old credentials may still be valid. If not, a 401 follows.
        let is_refreshed = self.replace_client().await.is_ok() && !self.is_expired();
        *failed_at = (!is_refreshed).then(Instant::now);
    }

    /// Refreshes after a 401. Returns whether the credentials are now newer than the rejected generation.
    async fn refresh_after_401(self: Arc<Self>, rejected_generation: u64) -> Result<bool, BoxError> {
        if self.rebuild.is_none() {
            return Ok(false);
        }
        let mut failed_at = self.refresh_lock.lock().await;
        if failed_at.is_some_and(|at| at.elapsed() < REFRESH_COOLDOWN) {
            return Ok(false);
        }
        if self.current().generation > rejected_generation {
            return Ok(true);
        }
        match self.replace_client().await {
            Ok(()) => Ok(true),
            Err(error) => {
                *failed_at = Some(Instant::now());
                Err(RequestError::Credentials { reason: errors::format_chain(&error) }.into())
            }
        }
    }

    /// Applies the deadline, which covers the whole response body. Streams are exempt.
    async fn send_with_deadline(&self, mode: ClientMode, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let summary = describe(&request);
        if is_stream(&request) {
            return Ok(with_error_body(self.send(request, &summary).await?).await);
        }
        let Some(timeout) = self.request_timeout else {
            return self.send_with_retries(mode, request, None).await;
        };
        let deadline = Instant::now() + timeout;
        tokio::select! {
            // Check the deadline first: a process that was suspended past it must not send a stale request.
            biased;
            () = tokio::time::sleep_until(deadline) => {
                Err(RequestError::Timeout { server: self.server.clone(), request: summary, after: timeout }.into())
            }
            response = self.send_with_retries(mode, request, Some(deadline)) => response,
        }
    }

    async fn send_with_retries(
        &self,
        mode: ClientMode,
        mut request: Request<Body>,
        deadline: Option<Instant>,
    ) -> Result<Response<Body>, BoxError> {
        let is_limited = !bypasses_limiter(&request);
        let is_read_client = matches!(mode, ClientMode::Read | ClientMode::Shortcut);
        let is_idempotent = is_read_client && (request.method() == Method::GET || is_review(&request));
        let mut attempt = 0;
        loop {
            attempt += 1;
            let retry = clone_request(&request).filter(|_| is_idempotent && attempt < READ_ATTEMPTS);
            let call = Box::pin(self.attempt_once(request));
            // Queueing counts toward the deadline, so a stale request is never sent.
            let outcome = if is_limited { self.limiter.run(is_idempotent, call).await } else { call.await };
            let delay = match &outcome {
                Ok(response) if is_retryable(response.status()) => retry_delay(response.headers(), attempt),
                // An unreachable server is reported immediately; a broken connection is retried.
                Err(error) if is_transient(error) => retry_delay(&HeaderMap::new(), attempt),
                Ok(_) | Err(_) => return outcome,
            };
            match retry {
                // If the retry would pass the deadline, return the server's response rather than a timeout.
                Some(next) if deadline.is_none_or(|deadline| Instant::now() + delay < deadline) => {
                    if let Some(target) = next.extensions().get::<Arc<Target>>() {
                        self.failures.note_attempt(target, &outcome, self.hooks.warning.as_ref());
                    }
                    tokio::time::sleep(delay).await;
                    request = next;
                }
                _ => return outcome,
            }
        }
    }

    /// Makes one attempt and reads the whole response body.
    async fn attempt_once(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let summary = describe(&request);
        let response = self.send(request, &summary).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let body = body.collect().await;
        let bytes = body.map_err(|error| self.connection_lost(&summary, errors::root_cause(&error)))?.to_bytes();
        // Some login pages have the wrong content type. No Kubernetes response starts with `<`.
        if bytes.trim_ascii_start().starts_with(b"<") {
            return Err(self.web_page_error(parts.status, &summary));
        }
        if !is_complete(&parts, &bytes) {
            return Err(self.connection_lost(&summary, "the response is truncated".to_owned()));
        }
        Ok(Response::from_parts(parts, Body::from(bytes)))
    }

    /// Sends once and processes the response headers. `summary` names the request in errors.
    async fn send(&self, request: Request<Body>, summary: &str) -> Result<Response<Body>, BoxError> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let client = self.current().client;
        let (started, sent_at) = (Instant::now(), Timestamp::now());
        let result = client.send(request).await;
        let latency = started.elapsed();
        if let Some(hook) = &self.hooks.request {
            let target = uri.path_and_query().map_or("/", |target| target.as_str().trim_end_matches('?'));
            hook(&RequestTrace {
                method: method.to_string(),
                url: format!("{}{target}", self.server),
                status: result.as_ref().ok().map(Response::status),
                latency,
            });
        }
        let response = result.map_err(|error| self.classify_error(error, summary))?;
        if self.auth_grace.is_transient_rejection(response.status()) {
            return Err(RequestError::Restarting { server: self.server.clone() }.into());
        }
        self.record_clock_skew(response.headers(), sent_at, latency);
        self.report_warnings(response.headers());
        self.reject_web_page(&response, summary)?;
        Ok(response)
    }

    fn classify_error(&self, error: kube::Error, summary: &str) -> BoxError {
        let kube::Error::Service(inner) = error else { return error.into() };
        if let Some(auth) = inner.downcast_ref::<kube::client::AuthError>() {
            return RequestError::Credentials { reason: errors::format_auth_error(auth) }.into();
        }
        if inner.is::<RequestError>() {
            return inner;
        }
        let reason = errors::root_cause(inner.as_ref());
        if !inner.downcast_ref().is_some_and(hyper_util::client::legacy::Error::is_connect) {
            return self.connection_lost(summary, reason);
        }
        self.auth_grace.mark_unreachable();
        let through = self.proxy.as_ref().map_or_default(|proxy| format!(" through the proxy {proxy}"));
        RequestError::Unreachable { server: format!("{}{through}", self.server), reason }.into()
    }

    fn connection_lost(&self, summary: &str, reason: String) -> BoxError {
        RequestError::ConnectionLost { server: self.server.clone(), request: summary.to_owned(), reason }.into()
    }

    fn reject_web_page(&self, response: &Response<Body>, summary: &str) -> Result<(), BoxError> {
        let status = response.status();
        if status.is_redirection() {
            // The location is not shown, because it may contain a session token.
            let (server, request) = (self.server.clone(), summary.to_owned());
            return Err(RequestError::Redirect { server, request, status: status.as_u16() }.into());
        }
        if content_type(response.headers()).to_ascii_lowercase().starts_with("text/html") {
            return Err(self.web_page_error(status, summary));
        }
        Ok(())
    }

    fn web_page_error(&self, status: StatusCode, summary: &str) -> BoxError {
        let status_text = status.canonical_reason().map_or_else(String::new, |reason| format!(" {reason}"));
        let (server, request) = (self.server.clone(), summary.to_owned());
        RequestError::WebPage { server, request, status: status.as_u16(), status_text }.into()
    }

    fn report_warnings(&self, headers: &HeaderMap) {
        let Some(hook) = &self.hooks.warning else { return };
        let values = headers.get_all(WARNING).iter().filter_map(|value| value.to_str().ok());
        for text in values.flat_map(warnings::parse_warnings) {
            let text = errors::one_line(&text);
            let is_new = self.seen_warnings.lock().unwrap_or_else(PoisonError::into_inner).insert(text.clone());
            if is_new {
                hook(&text);
            }
        }
    }

    /// Estimates the clock skew from the `Date` header. That header is truncated to seconds, so half a second is added.
    fn record_clock_skew(&self, headers: &HeaderMap, sent_at: Timestamp, latency: Duration) {
        let date = headers.get(DATE).and_then(|date| date.to_str().ok());
        let server_time = date.and_then(|date| jiff::fmt::rfc2822::parse(date).ok());
        let half_latency = SignedDuration::try_from(latency / 2);
        if let (Some(server_time), Ok(half_latency)) = (server_time, half_latency) {
            let skew =
                (server_time.timestamp() + SignedDuration::from_millis(500)).duration_since(sent_at + half_latency);
            *self.clock_skew.lock().unwrap_or_else(PoisonError::into_inner) = Some(skew);
        }
    }
}

fn is_transient(error: &BoxError) -> bool {
    match error.downcast_ref() {
        Some(RequestError::ConnectionLost { .. } | RequestError::Restarting { .. }) => true,
        Some(RequestError::WebPage { status, .. }) => StatusCode::from_u16(*status).is_ok_and(is_retryable),
        _ => false,
    }
}

/// Runs `work` as its own task, so that it progresses while the caller is not polled: the caller may be waiting for a
/// request that is blocked on `work`. Dropping the future aborts the task.
async fn run_as_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Result<T, JoinError> {
    JoinSet::from_iter([work]).join_next().await.expect("the set has one task")
}

#[cfg(test)]
mod tests;
