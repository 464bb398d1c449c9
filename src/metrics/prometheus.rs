//! The Prometheus query API over any transport. Queries are sent as POST forms to avoid URL length limits, and
//! responses are streamed.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use http::header::{CONTENT_TYPE, DATE, HeaderMap, HeaderName, RETRY_AFTER};
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::Metrics;
use super::error::{MetricsError, MetricsErrorKind, redact, without_query};
use super::parse::{self, Body, ParseOptions};
use super::queue::QueryQueue;
use crate::core::analysis::series::QueryResult;
use crate::core::analysis::source::LabelNames;
use crate::core::base::time::elapsed;

/// The path of the query API, without the transport's prefix.
pub(super) const QUERY_PATH: &str = "/api/v1/query";

/// Client-side timeout for the whole exchange. Not every server honors the `timeout` parameter.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The `timeout` parameter. It is slightly shorter than `CLIENT_TIMEOUT`, so that the server's own timeout error
/// arrives first.
const SERVER_TIMEOUT: &str = "25s";

/// With pauses from 1 to 16 seconds. A server that throttles is healthy, and its queue drains.
const MAX_THROTTLED_RETRIES: u32 = 5;

/// A query fails at once if the server asks for a longer pause.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(2);

/// Thanos sends the informational notes of `PromQL` as warnings, although nothing is missing from the result.
const INFO_PREFIX: &str = "PromQL info:";

/// Capacity of the channel between the connection and the parser.
const CHANNEL_CAPACITY: usize = 8;

/// Maximum bytes read from an error response.
const MAX_ERROR_BODY: usize = 64 * 1024;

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

/// A response with a streaming body.
pub struct QueryResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: BoxStream<'static, Result<Bytes, MetricsErrorKind>>,
}

impl QueryResponse {
    fn header(&self, name: HeaderName) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    fn is_html(&self) -> bool {
        self.header(CONTENT_TYPE).starts_with("text/html")
    }

    /// The header has seconds or a date.
    fn retry_after(&self) -> Option<Duration> {
        let date = |name| Some(rfc2822::parse(self.header(name)).ok()?.timestamp());
        let until_date = || Some(elapsed(date(DATE).unwrap_or_else(Timestamp::now), date(RETRY_AFTER)?));
        self.header(RETRY_AFTER).parse().ok().map(Duration::from_secs).or_else(until_date)
    }
}

/// Sends requests to the server: directly, through the API server proxy, or through a port-forward.
pub trait Transport: Send + Sync {
    fn send(&self, request: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>>;

    /// The secrets that this transport sends, for redaction.
    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether the request after a 401 may have another token.
    fn renews_token(&self) -> bool {
        false
    }
}

/// A result, and how long the server took for it: without the time in the queue and without earlier attempts.
struct Answer {
    result: QueryResult,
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
    parse_options: ParseOptions,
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
            parse_options: ParseOptions::default(),
            namespace: String::new(),
        }
    }

    #[must_use]
    pub(super) const fn with_time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = Some(limit);
        self
    }

    /// Sets the namespace and label names.
    #[must_use]
    pub fn for_namespace(mut self, namespace: &str, label_names: &LabelNames) -> Self {
        self.parse_options.label_names = label_names.clone();
        Self { namespace: namespace.to_owned(), ..self }
    }

    /// Returns every point of a range result, for queries that the server has already reduced.
    #[must_use]
    pub(crate) const fn with_points(mut self) -> Self {
        self.parse_options.keeps_points = true;
        self
    }

    /// Reads the server's clock, to compare it with the local one.
    pub async fn read_clock(&self) -> Result<ClockReading, MetricsError> {
        let Answer { result, round_trip } = self.query("time()", None).await?;
        let Some(series) = result.series.first() else {
            let kind = MetricsErrorKind::Malformed("time() returned no result".to_owned());
            return Err(MetricsError::new(&self.name, kind));
        };
        Ok(ClockReading { server_time: series.summary.last.at, round_trip })
    }

    async fn query(&self, query: &str, at: Option<Timestamp>) -> Result<Answer, MetricsError> {
        let mut answer = (self.queue.run(self.exchange_within_limit(&form(query, at))).await)
            .map_err(|error_kind| MetricsError::new(&self.name, error_kind.redacted(&self.transport.secrets())))?;
        // Read the secret files only if there are warnings to redact.
        if !answer.result.warnings.is_empty() {
            let secrets = self.transport.secrets();
            answer.result.warnings.iter_mut().for_each(|text| redact(text, &secrets));
        }
        Ok(answer)
    }

    async fn exchange_within_limit(&self, form: &str) -> Result<Answer, MetricsErrorKind> {
        let exchange = Box::pin(self.exchange_with_retries(form));
        let Some(limit) = self.time_limit else { return exchange.await };
        timeout(limit, exchange).await.unwrap_or(Err(MetricsErrorKind::Timeout(limit)))
    }

    /// Retries a throttled query with backoff, and a rejected one once with a new token. The query keeps its turn during
    /// the pause, so that a server that throttles gets fewer queries.
    async fn exchange_with_retries(&self, form: &str) -> Result<Answer, MetricsErrorKind> {
        let (mut throttled, mut has_renewed) = (0, false);
        loop {
            let sent_at = Instant::now();
            let request = timeout(CLIENT_TIMEOUT, self.exchange(form.to_owned()));
            match request.await.unwrap_or(Err(MetricsErrorKind::Timeout(CLIENT_TIMEOUT))) {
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
                response => return response.map(|result| Answer { result, round_trip: sent_at.elapsed() }),
            }
        }
    }

    async fn exchange(&self, mut form: String) -> Result<QueryResult, MetricsErrorKind> {
        let response = self.transport.send(QueryRequest { method: Method::Post, form: form.clone() }).await?;
        if response.status == 200 {
            return read_success(response, &self.parse_options).await;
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
            form.push_str("&namespace=");
            form.extend(utf8_percent_encode(&self.namespace, RESERVED));
        }
        let retry = self.transport.send(QueryRequest { method: Method::Get, form }).await?;
        match retry.status {
            200 => read_success(retry, &self.parse_options).await,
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
        self.query(query, Some(at)).map_ok(|answer| answer.result).boxed()
    }

    fn time(&self) -> BoxFuture<'_, Result<Timestamp, MetricsError>> {
        self.read_clock().map_ok(|reading| reading.server_time).boxed()
    }
}

/// Everything but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

fn form(query: &str, at: Option<Timestamp>) -> String {
    let time =
        at.map(Timestamp::as_millisecond).map(|ms| format!("&time={}.{:03}", ms.div_euclid(1000), ms.rem_euclid(1000)));
    // Send nothing else: Google rejects unknown parameters.
    format!("query={}{}&timeout={SERVER_TIMEOUT}", utf8_percent_encode(query, RESERVED), time.unwrap_or_default())
}

/// Parses a 200 response on a blocking thread as it arrives. The bounded channel provides backpressure.
async fn read_success(response: QueryResponse, options: &ParseOptions) -> Result<QueryResult, MetricsErrorKind> {
    if response.is_html() {
        return Err(MetricsErrorKind::NotPrometheus("a web page".to_owned()));
    }
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let options = options.clone();
    let parsing = tokio::task::spawn_blocking(move || {
        let mut reader = Chunks { receiver, chunk: Bytes::new() };
        parse::parse(io::BufReader::with_capacity(64 * 1024, &mut reader), &options)
    });
    let mut body = response.body;
    // Returning early closes the channel, which stops the parser.
    while let Some(chunk) = body.next().await {
        // Sending fails if the parser has exited. Its error is reported below.
        if sender.send(chunk?).await.is_err() {
            break;
        }
    }
    drop(sender);
    match parsing.await.map_err(|error| MetricsErrorKind::Malformed(error.to_string()))? {
        Ok(parsed) => query_result(parsed),
        Err(error) if error.is_eof() => Err(MetricsErrorKind::Truncated("unexpected end of input".to_owned())),
        Err(error) if error.to_string().starts_with(parse::TOO_MANY_SERIES) => {
            Err(MetricsErrorKind::TooLarge(parse::MAX_SERIES))
        }
        // Parsing failed at the first character.
        Err(error) if error.line() == 1 && error.column() <= 1 => {
            Err(MetricsErrorKind::NotPrometheus("non-JSON content".to_owned()))
        }
        Err(error) => Err(MetricsErrorKind::Malformed(error.to_string())),
    }
}

fn query_result(mut body: Body) -> Result<QueryResult, MetricsErrorKind> {
    body.result.warnings.retain(|warning| !warning.starts_with(INFO_PREFIX));
    match body.status.as_str() {
        "success" if body.is_partial => Err(MetricsErrorKind::Partial),
        "success" => Ok(body.result),
        "error" => Err(MetricsErrorKind::Execution(without_query(&body.error))),
        _ => Err(MetricsErrorKind::NotPrometheus("unrelated JSON".to_owned())),
    }
}

/// Classifies a non-200 response.
async fn read_error(response: QueryResponse) -> MetricsErrorKind {
    let (status, is_html, retry_after) = (response.status, response.is_html(), response.retry_after());
    let mut text = Vec::new();
    let mut body = response.body;
    while let Some(Ok(chunk)) = body.next().await {
        text.extend_from_slice(&chunk);
        if text.len() > MAX_ERROR_BODY {
            break;
        }
    }
    let parsed = parse::parse(text.as_slice(), &ParseOptions::default()).unwrap_or_default();
    let first_line = || {
        let line = without_query(String::from_utf8_lossy(&text).lines().next().unwrap_or_default().trim());
        if line.is_empty() || line.starts_with('<') {
            "no reason given".to_owned()
        } else {
            line.chars().take(200).collect()
        }
    };
    let message = [parsed.error, parsed.message].into_iter().find(|text| !text.is_empty());
    let message = message.map_or_else(first_line, |message| without_query(&message));
    match status {
        300..=399 => MetricsErrorKind::NotPrometheus("a redirect".to_owned()),
        // A 404 from the API server itself: the Service does not exist.
        404 if parsed.kind == "Status" => MetricsErrorKind::Unavailable { status, message, retry_after },
        404 => MetricsErrorKind::NoApi(message),
        401 | 403 | 407 => MetricsErrorKind::Forbidden { status, message },
        413 | 414 | 431 => MetricsErrorKind::TooLong(status),
        400 if parsed.error_type == "bad_data" => MetricsErrorKind::BadQuery(message),
        422 => MetricsErrorKind::Execution(message),
        // Not a query error: a multi-tenant proxy returns 400 for a request without a namespace.
        400 if !is_html => MetricsErrorKind::Forbidden { status, message },
        // A proxy may throttle with an error page.
        _ if is_html && status < 500 && status != 429 => MetricsErrorKind::NotPrometheus("a web page".to_owned()),
        _ => MetricsErrorKind::Unavailable { status, message, retry_after },
    }
}

/// Adapts a channel of chunks to `Read`.
struct Chunks {
    receiver: mpsc::Receiver<Bytes>,
    chunk: Bytes,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                Some(chunk) => self.chunk = chunk,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
