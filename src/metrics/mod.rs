//! The metrics client and its transports. Sends queries and parses results; `core` judges them.
//!
//! Responses are summarized one series at a time, so memory grows with the number of series, not of samples. Only
//! history queries keep their points, for a few workloads at a time (`core/analysis/usage/`). Every client comes from
//! the command's `PrometheusClients`, and no timeout may enclose the wait in its queue.

mod aws;
mod clients;
mod detect;
mod discover;
mod error;
mod history;
mod http;
mod parse;
mod prometheus;
mod queue;
mod response;
mod service;
mod tls;
mod token_command;
pub(crate) mod trust;

use futures::TryFutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use jiff::Timestamp;

pub(crate) use self::aws::AwsKeys;
pub use self::clients::PrometheusClients;
pub(crate) use self::detect::{current_set, detect};
pub(crate) use self::discover::{DiscoveryFailure, discover, first_candidate};
pub use self::error::{MetricsError, MetricsErrorKind};
pub use self::http::HttpTransport;
pub use self::prometheus::{ClockReading, Method, Prometheus, QueryRequest, Transport};
pub use self::response::QueryResponse;

use crate::core::analysis::series::QueryResult;
use crate::core::analysis::source::{PrometheusSource, ServiceTransport};

/// The engine's interface to Prometheus.
pub trait Metrics: Send + Sync {
    /// Runs an instant query. Matrix, vector and scalar results have the same representation.
    fn instant_query<'a>(&'a self, query: &'a str, at: Timestamp) -> BoxFuture<'a, Result<QueryResult, MetricsError>>;

    /// Runs several queries at the same evaluation time and merges their results.
    fn query_all<'a>(
        &'a self,
        queries: &'a [String],
        at: Timestamp,
    ) -> BoxFuture<'a, Result<QueryResult, MetricsError>> {
        let results = try_join_all(queries.iter().map(move |query| self.instant_query(query, at)));
        Box::pin(results.map_ok(|results| results.into_iter().fold(QueryResult::default(), QueryResult::merge)))
    }

    /// The server's clock.
    fn time(&self) -> BoxFuture<'_, Result<Timestamp, MetricsError>>;
}

/// Whether it has credentials or an address that a Job cannot use.
pub(crate) fn works_only_here(source: &PrometheusSource) -> bool {
    let url = source.url.as_deref().and_then(|url| http::parse_url(url).ok());
    source.needs_local_credentials()
        || source.sigv4.is_some()
        || url.as_ref().is_some_and(crate::http_client::is_loopback)
}

/// The error for credentials that would travel over plain HTTP.
pub(crate) fn lack_of_tls(source: &PrometheusSource) -> Option<MetricsError> {
    let url = http::parse_url(source.url.as_deref()?).ok()?;
    http::require_tls(&url, source).err().map(|kind| MetricsError::new(&source.to_string(), kind))
}

/// Rejects an invalid or unsupported address. Reads no files and sends no request, so a dry run can use it.
pub(crate) fn validate_address(source: &PrometheusSource) -> Result<(), MetricsError> {
    let has_trust = source.ca_file.is_some() || source.insecure_skip_tls_verify;
    let result = match (&source.url, &source.service) {
        (Some(url), _) => http::parse_url(url).and_then(|url| {
            http::require_tls(&url, source)?;
            http::signing_scope(&url, source).map(drop)
        }),
        (None, Some(_)) if source.sigv4.is_some() => {
            Err(MetricsErrorKind::Settings("--prometheus-sigv4 needs --prometheus-url".to_owned()))
        }
        (None, Some(service)) if service.https && source.via == ServiceTransport::PortForward && !has_trust => {
            let message =
                "no public CA signs the certificate of a Service: pass --prometheus-ca-file with the CA that does";
            Err(MetricsErrorKind::Settings(message.to_owned()))
        }
        (None, _) => Ok(()),
    };
    result.map_err(|kind| MetricsError::new(&source.to_string(), kind))
}
