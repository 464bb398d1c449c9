//! Reports the outcome of each request to the command's [`FailureLog`], and warns about a request that keeps failing.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::Value;
use tokio::time::Instant;
use tower::BoxError;

use super::{ClientMode, Hook, is_stream};
use crate::cluster::client::request_path::{ApiPath, query_value};
use crate::cluster::errors::{self, RequestError};
use crate::cluster::failure_log::FailureLog;
use crate::core::model::failed_requests::{Extent, Read};

/// Longer than the retries of one read, whose failure the list of what was not read has.
const PATIENCE: Duration = Duration::from_secs(10);

/// Those that kapr reads, apart from the admission API.
const CLUSTER_RESOURCES: [&str; 5] = ["nodes", "namespaces", "persistentvolumes", "priorityclasses", "runtimeclasses"];

pub(crate) struct FailureReporter {
    log: FailureLog,
    context: Option<String>,
    namespace: String,
    /// By verb and resource.
    failing: Mutex<BTreeMap<String, Series>>,
}

struct Series {
    since: Instant,
    /// The last message of which the user was warned.
    warned: Option<String>,
}

/// A request for a resource of the API server itself.
pub(super) struct Target {
    verb: &'static str,
    read: Read,
    /// Whether its failure belongs in the list of what was not read.
    is_listed: bool,
}

impl FailureReporter {
    pub(crate) fn new(log: FailureLog, context: Option<String>, namespace: String) -> Self {
        log.add_context(context.clone());
        Self { log, context, namespace, failing: Mutex::default() }
    }

    pub(super) const fn log(&self) -> &FailureLog {
        &self.log
    }

    /// `None` for a request that another server answers. Those have errors of their own.
    pub(super) fn target(&self, mode: ClientMode, request: &Request<Body>) -> Option<Target> {
        let path = ApiPath::parse(request.uri().path())?;
        if matches!(path.subresource, Some("proxy" | "portforward")) {
            return None;
        }

        let verb = match *request.method() {
            Method::GET if is_stream(request) => "watch",
            Method::GET => "read",
            Method::POST => "create",
            Method::DELETE => "delete",
            _ => "update",
        };
        let is_listed = verb == "read" && matches!(mode, ClientMode::Read | ClientMode::Write);
        Some(Target { verb, read: self.read_of(&path, request), is_listed })
    }

    fn read_of(&self, path: &ApiPath<'_>, request: &Request<Body>) -> Read {
        let is_of_cluster = path.resource.is_none_or(|resource| CLUSTER_RESOURCES.contains(&resource));
        let extent = match path.namespace {
            Some(name) if name == self.namespace => Extent::Own(name.to_owned()),
            Some(name) => Extent::Other(name.to_owned()),
            None if is_of_cluster || path.name.is_some() || path.group.starts_with("admission") => Extent::Cluster,
            None => Extent::AllNamespaces,
        };

        let fields = query_value(request.uri(), "fieldSelector").unwrap_or_default();
        let selected_name = fields.strip_prefix("metadata.name=").filter(|name| !name.contains(','));
        let labels = query_value(request.uri(), "labelSelector").unwrap_or_default();
        let selector = if selected_name.is_some() || fields.is_empty() { labels } else { format!("{labels};{fields}") };

        let name = path.name.or(selected_name).map(str::to_owned);
        Read { context: self.context.clone(), resource: path.kubectl_name(), extent, name, selector }
    }

    /// Also for an attempt that will be retried, because the caller may not wait for that.
    pub(super) fn note_attempt(
        &self,
        target: &Target,
        outcome: &Result<Response<Body>, BoxError>,
        warn: Option<&Hook<str>>,
    ) {
        if let Ok(response) = outcome {
            self.track_series(target, response, warn);
        }

        match failure_of(outcome) {
            Some(reason) if target.is_listed => self.log.fail(target.read.clone(), reason),
            // A write shows that its object no longer needs to be read.
            None if target.verb == "read" || target.read.name.is_some() => self.log.succeed(&target.read),
            Some(_) | None => {}
        }
    }

    /// Warns once the server has answered such requests only with errors for a while.
    fn track_series(&self, target: &Target, response: &Response<Body>, warn: Option<&Hook<str>>) {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        let operation = format!("{} {}", target.verb, target.read.resource);
        if !response.status().is_server_error() {
            if failing.remove(&operation).is_some_and(|series| series.warned.is_some()) {
                self.log.set_last_error(failing.values().find_map(|series| series.warned.clone()));
            }
            return;
        }

        let series = failing.entry(operation.clone()).or_insert_with(|| Series { since: Instant::now(), warned: None });
        if series.since.elapsed() < PATIENCE {
            return;
        }
        let message = format!("cannot {operation}: {}", status_message(response));
        self.log.set_last_error(Some(message.clone()));

        let is_new = series.warned.replace(message.clone()).is_none_or(|warned| warned != message);
        drop(failing);
        if let Some(warn) = warn.filter(|_| is_new) {
            warn(&format!("the API server keeps failing: {message}"));
        }
    }
}

/// `None` for an answer, which a 404 is too.
fn failure_of(outcome: &Result<Response<Body>, BoxError>) -> Option<String> {
    let response = match outcome {
        Ok(response) => response,
        Err(error) => return Some(transport_failure(error)),
    };
    match response.status() {
        StatusCode::FORBIDDEN => Some("forbidden".to_owned()),
        status if status.is_success() || status == StatusCode::NOT_FOUND => None,
        _ => Some(status_message(response)),
    }
}

/// Without the request, so that the reads of one outage share their reason.
fn transport_failure(error: &BoxError) -> String {
    match error.downcast_ref() {
        Some(RequestError::Timeout { .. }) => "no answer in time".to_owned(),
        Some(RequestError::ConnectionLost { .. }) => "the connection broke".to_owned(),
        Some(RequestError::WebPage { status, .. } | RequestError::Redirect { status, .. }) => {
            format!("a proxy answered with HTTP {status}")
        }
        _ => errors::one_line(&error.to_string()),
    }
}

fn status_message(response: &Response<Body>) -> String {
    let body = response.body().try_clone().and_then(|body| body.collect().now_or_never()?.ok());
    let status = body.and_then(|body| serde_json::from_slice::<Value>(&body.to_bytes()).ok()).unwrap_or_default();
    status["message"].as_str().map_or_else(|| format!("HTTP {}", response.status()), errors::one_line)
}
