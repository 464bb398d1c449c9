//! The Prometheus query API over any transport. Queries are sent as POST forms to avoid URL length limits, and
//! responses are streamed.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, timeout};

use super::Metrics;
use super::error::{MetricsError, MetricsErrorKind, redact};
use super::parse::Body;
use super::queue::QueryQueue;
use super::response::{Keep, QueryResponse, read_error, read_success};
use crate::core::analysis::series::metric_names::Naming;
use crate::core::analysis::series::{Evaluation, HistoryQuery, HistoryResult, QueryResult};
use crate::core::base::time::elapsed;

const QUERY_PATH: &str = "/api/v1/query";
const RANGE_QUERY_PATH: &str = "/api/v1/query_range";

/// Client-side timeout for the whole exchange. Not every server honors the `timeout` parameter.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The `timeout` parameter. It is slightly shorter than `CLIENT_TIMEOUT`, so that the server's own timeout error
/// arrives first.
const SERVER_TIMEOUT: &str = "25s";

/// With pauses from 1 to 16 seconds. A server that throttles is healthy, and its queue drains.
const MAX_THROTTLED_RETRIES: u32 = 5;

/// A query fails at once if the server asks for a longer pause.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(2);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Method {
    Post,
    /// For proxies that reject POST.
    Get,
}

/// One request to the API.
#[derive(Clone, Debug)]
pub struct QueryRequest {
    pub method: Method,
    /// Without the transport's prefix.
    pub path: &'static str,
    /// URL-encoded; the body of a POST, the query of a GET.
    pub form: String,
}

impl QueryRequest {
    /// The URL query string: that of the configured URL, plus the form for a GET.
    pub(super) fn url_query(&self, configured: Option<&str>) -> Option<String> {
        let form = (self.method == Method::Get).then_some(self.form.as_str());
        let parts = configured.into_iter().chain(form).filter(|part| !part.is_empty()).collect::<Vec<_>>();
        (!parts.is_empty()).then(|| parts.join("&"))
    }
}

/// Sends requests to the server: directly, through the API server proxy, or through a port-forward.
pub trait Transport: Send + Sync {
    fn send(&self, request: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>>;

    /// The secrets that this transport sends, for redaction.
    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    /// What to do about a 403.
    fn hint_if_forbidden(&self) -> Option<String> {
        None
    }

    /// The error for a 403 with this message, if it comes from the API server. `namespace` is that of the query.
    fn denial_by_api_server(&self, _message: &str, _namespace: &str) -> Option<MetricsErrorKind> {
        None
    }

    /// Whether the request after a 401 may have another token.
    fn renews_token(&self) -> bool {
        false
    }
}

/// A result, and how long the server took for it: without the time in the queue and without earlier attempts.
struct Answer {
    body: Body,
    round_trip: Duration,
}

/// The server's time, and the duration of the request that has just returned it.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    pub server_time: Timestamp,
    pub round_trip: Duration,
}

/// A client for a Prometheus-compatible server.
pub struct Prometheus {
    name: String,
    transport: Arc<dyn Transport>,
    queue: Arc<QueryQueue>,
    /// Limits a query with all its retries. Like every timeout, it starts when the query leaves the queue.
    time_limit: Option<Duration>,
    naming: Naming,
    lacks_range_queries: AtomicBool,
    /// The namespace being queried. Multi-tenant proxies require it as a parameter.
    namespace: String,
}

impl Prometheus {
    /// `name` is the server's location for messages, without secrets.
    pub fn new(name: String, transport: Box<dyn Transport>) -> Self {
        Self::shared(name, transport.into(), Arc::new(QueryQueue::new()))
    }

    pub(super) fn shared(name: String, transport: Arc<dyn Transport>, queue: Arc<QueryQueue>) -> Self {
        Self {
            name,
            transport,
            queue,
            time_limit: None,
            naming: Naming::default(),
            lacks_range_queries: AtomicBool::new(false),
            namespace: String::new(),
        }
    }

    #[must_use]
    pub(super) const fn with_time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = Some(limit);
        self
    }

    /// Sets the namespace and the names of metrics and labels.
    #[must_use]
    pub fn for_namespace(mut self, namespace: &str, naming: &Naming) -> Self {
        self.naming = naming.clone();
        Self { namespace: namespace.to_owned(), ..self }
    }

    pub async fn history_query(&self, query: &HistoryQuery) -> Result<HistoryResult, MetricsError> {
        let expression = &query.expression;
        let answer = match query.evaluation {
            Evaluation::At(at) => self.query(&instant(expression, Some(at)), Keep::Points).await,
            Evaluation::Range { first, last, step } => Box::pin(self.range_query(expression, first, last, step)).await,
        };
        let body = answer?.body;
        Ok(HistoryResult { series: body.history, warnings: body.result.warnings })
    }

    /// A proxy may pass on only instant queries. A subquery then gives the same points.
    async fn range_query(
        &self,
        expression: &str,
        first: Timestamp,
        last: Timestamp,
        step: Duration,
    ) -> Result<Answer, MetricsError> {
        let step = step.as_secs();
        if !self.lacks_range_queries.load(Ordering::Relaxed) {
            let times = format!("&start={}&end={}&step={step}", first.as_second(), last.as_second());
            let answer = self.query(&post(RANGE_QUERY_PATH, expression, &times), Keep::Points).await;
            let is_blocked = match &answer {
                Ok(answer) => answer.body.is_vector,
                Err(error) => error.may_be_blocked_path(),
            };
            if !is_blocked {
                return answer;
            }
        }

        let subquery = format!("({expression})[{}s:{step}s]", elapsed(first, last).as_secs() + 1);
        let answer = self.query(&instant(&subquery, Some(last)), Keep::Points).await?;
        self.lacks_range_queries.store(true, Ordering::Relaxed);
        Ok(answer)
    }

    /// Reads the server's clock, to compare it with the local one.
    pub async fn read_clock(&self) -> Result<ClockReading, MetricsError> {
        let Answer { body, round_trip } = self.query(&instant("time()", None), Keep::Summary).await?;
        let Some(series) = body.result.series.first() else {
            let kind = MetricsErrorKind::Malformed("time() returned no result".to_owned());
            return Err(MetricsError::new(&self.name, kind));
        };
        Ok(ClockReading { server_time: series.summary.last.at, round_trip })
    }

    async fn query(&self, request: &QueryRequest, keep: Keep) -> Result<Answer, MetricsError> {
        let mut answer =
            (self.queue.run(self.exchange_within_limit(request, keep)).await).map_err(|kind| self.error(kind))?;
        // Read the secret files only if there are warnings to redact.
        if !answer.body.result.warnings.is_empty() {
            let secrets = self.transport.secrets();
            answer.body.result.warnings.iter_mut().for_each(|text| redact(text, &secrets));
        }
        Ok(answer)
    }

    fn error(&self, kind: MetricsErrorKind) -> MetricsError {
        let mut kind = kind.redacted(&self.transport.secrets());
        if let MetricsErrorKind::Forbidden { status: 403, message } = &kind
            && let Some(denial) = self.transport.denial_by_api_server(message, &self.namespace)
        {
            kind = denial;
        }
        if let MetricsErrorKind::Forbidden { status: 403, message } = &mut kind
            && let Some(hint) = self.transport.hint_if_forbidden()
        {
            *message = format!("{message}; {hint}");
        }
        MetricsError::new(&self.name, kind)
    }

    async fn exchange_within_limit(&self, request: &QueryRequest, keep: Keep) -> Result<Answer, MetricsErrorKind> {
        let exchange = Box::pin(self.exchange_with_retries(request, keep));
        let Some(limit) = self.time_limit else { return exchange.await };
        timeout(limit, exchange).await.unwrap_or(Err(MetricsErrorKind::Timeout(limit)))
    }

    /// Retries a throttled query with backoff, and a rejected one once with a new token. The query keeps its turn during
    /// the pause, so that a server that throttles gets fewer queries.
    async fn exchange_with_retries(&self, request: &QueryRequest, keep: Keep) -> Result<Answer, MetricsErrorKind> {
        let (mut throttled, mut has_renewed) = (0, false);
        loop {
            let sent_at = Instant::now();
            let exchange = timeout(CLIENT_TIMEOUT, self.exchange(request.clone(), keep));
            match exchange.await.unwrap_or(Err(MetricsErrorKind::Timeout(CLIENT_TIMEOUT))) {
                Err(MetricsErrorKind::Unavailable { status, retry_after, .. })
                    if throttled < MAX_THROTTLED_RETRIES
                        && retry_after.map_or(status == 429, |pause| pause <= MAX_RETRY_AFTER) =>
                {
                    tokio::time::sleep(Duration::from_secs(1 << throttled).max(retry_after.unwrap_or_default())).await;
                    throttled += 1;
                }
                Err(MetricsErrorKind::Forbidden { status: 401, message }) if self.transport.renews_token() => {
                    if std::mem::replace(&mut has_renewed, true) {
                        return Err(MetricsErrorKind::TokenRejected(message));
                    }
                }
                response => return response.map(|body| Answer { body, round_trip: sent_at.elapsed() }),
            }
        }
    }

    async fn exchange(&self, mut request: QueryRequest, keep: Keep) -> Result<Body, MetricsErrorKind> {
        let response = self.transport.send(request.clone()).await?;
        if response.status == 200 {
            return read_success(response, keep, &self.naming).await;
        }
        let first_status = response.status;
        let error_kind = read_error(response).await;
        // Retry as GET with the namespace. OpenShift's tenancy port rejects POST (403) and requires the namespace in
        // the URL (400), and other proxies reject POST with 405 or 501. The first request omits the namespace, because
        // Google rejects unknown parameters.
        let may_need_get = matches!(first_status, 400 | 403 | 405 | 501);
        if !may_need_get || matches!(error_kind, MetricsErrorKind::BadQuery(_)) {
            return Err(error_kind);
        }
        if !self.namespace.is_empty() {
            request.form.push_str("&namespace=");
            request.form.extend(utf8_percent_encode(&self.namespace, RESERVED));
        }
        let retry = self.transport.send(QueryRequest { method: Method::Get, ..request }).await?;
        match retry.status {
            200 => read_success(retry, keep, &self.naming).await,
            // GET is not supported either, so report the first error, except a 403, which may only reject POST.
            400 | 404 | 405 | 501 if first_status != 403 => Err(error_kind),
            _ => Err(read_error(retry).await),
        }
    }
}

impl fmt::Debug for Prometheus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prometheus").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Metrics for Prometheus {
    fn instant_query<'a>(&'a self, query: &'a str, at: Timestamp) -> BoxFuture<'a, Result<QueryResult, MetricsError>> {
        async move { Ok(self.query(&instant(query, Some(at)), Keep::Summary).await?.body.result) }.boxed()
    }

    fn time(&self) -> BoxFuture<'_, Result<Timestamp, MetricsError>> {
        self.read_clock().map_ok(|reading| reading.server_time).boxed()
    }
}

/// Everything but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

fn instant(query: &str, at: Option<Timestamp>) -> QueryRequest {
    let time =
        at.map(Timestamp::as_millisecond).map(|ms| format!("&time={}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000)));
    post(QUERY_PATH, query, &time.unwrap_or_default())
}

fn post(path: &'static str, query: &str, times: &str) -> QueryRequest {
    // Send nothing else: Google rejects unknown parameters.
    let form = format!("query={}{times}&timeout={SERVER_TIMEOUT}", utf8_percent_encode(query, RESERVED));
    QueryRequest { method: Method::Post, path, form }
}
