//! Reads a response of the query API as it arrives, and classifies its errors.

use std::io::{self, BufRead, Read};
use std::time::Duration;

use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::header::{CONTENT_TYPE, DATE, HeaderMap, HeaderName, RETRY_AFTER};
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use tokio::sync::mpsc;

use super::error::{MetricsErrorKind, without_query};
use super::history;
use super::parse::{self, Body};
use crate::core::analysis::series::metric_names::Naming;
use crate::core::base::time::elapsed;

/// Thanos sends the informational notes of `PromQL` as warnings, although nothing is missing from the result.
const INFO_PREFIX: &str = "PromQL info:";

/// Capacity of the channel between the connection and the parser.
const CHANNEL_CAPACITY: usize = 8;

/// Maximum bytes read from an error response.
const MAX_ERROR_BODY: usize = 64 * 1024;

const BUFFER_SIZE: usize = 64 * 1024;

/// No JSON starts with it.
const FIRST_BYTE_OF_GZIP: u8 = 0x1f;

/// What is kept of each series.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    Summary,
    Points,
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

/// The content decides, because a proxy may decompress a body, or drop its `Content-Encoding`.
fn decompressed<'a>(mut body: impl BufRead + 'a) -> Box<dyn Read + 'a> {
    let is_gzip = body.fill_buf().is_ok_and(|start| start.first() == Some(&FIRST_BYTE_OF_GZIP));
    if is_gzip { Box::new(MultiGzDecoder::new(body)) } else { Box::new(body) }
}

/// Parses a 200 response on a blocking thread as it arrives. The bounded channel provides backpressure.
pub(super) async fn read_success(
    response: QueryResponse,
    keep: Keep,
    names: &Naming,
) -> Result<Body, MetricsErrorKind> {
    if response.is_html() {
        return Err(MetricsErrorKind::NotPrometheus("a web page".to_owned()));
    }
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let names = names.clone();
    let parsing = tokio::task::spawn_blocking(move || {
        let reader = decompressed(io::BufReader::with_capacity(BUFFER_SIZE, Chunks { receiver, chunk: Bytes::new() }));
        match keep {
            Keep::Summary => parse::parse(io::BufReader::with_capacity(BUFFER_SIZE, reader), &names),
            Keep::Points => history::parse(reader, &names),
        }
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
        Err(error) if error.is_eof() || error.io_error_kind() == Some(io::ErrorKind::UnexpectedEof) => {
            Err(MetricsErrorKind::Truncated("unexpected end of input".to_owned()))
        }
        Err(error) if error.io_error_kind() == Some(parse::TOO_LARGE) => {
            Err(MetricsErrorKind::TooLarge(parse::MAX_SERIES))
        }
        // Parsing failed at the first character.
        Err(error) if error.line() == 1 && error.column() <= 1 => {
            Err(MetricsErrorKind::NotPrometheus("non-JSON content".to_owned()))
        }
        Err(error) => Err(MetricsErrorKind::Malformed(error.to_string())),
    }
}

fn query_result(mut body: Body) -> Result<Body, MetricsErrorKind> {
    body.result.warnings.retain(|warning| !warning.starts_with(INFO_PREFIX));
    match body.status.as_str() {
        "success" if body.is_partial => Err(MetricsErrorKind::Partial),
        "success" => Ok(body),
        "error" => Err(MetricsErrorKind::Execution(without_query(&body.error))),
        _ => Err(MetricsErrorKind::NotPrometheus("unrelated JSON".to_owned())),
    }
}

/// Classifies a non-200 response.
pub(super) async fn read_error(response: QueryResponse) -> MetricsErrorKind {
    let (status, is_html, retry_after) = (response.status, response.is_html(), response.retry_after());
    let text = start_of(response.body).await;
    let parsed = parse::parse(text.as_slice(), &Naming::default()).unwrap_or_default();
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

async fn start_of(mut body: BoxStream<'static, Result<Bytes, MetricsErrorKind>>) -> Vec<u8> {
    let mut received = Vec::new();
    while received.len() <= MAX_ERROR_BODY
        && let Some(Ok(chunk)) = body.next().await
    {
        received.extend_from_slice(&chunk);
    }

    // After an error, the text has what came before it.
    let mut text = Vec::new();
    let _ = decompressed(received.as_slice()).take(16 * MAX_ERROR_BODY as u64).read_to_end(&mut text);
    text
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
