//! Errors from querying Prometheus, and the redaction of secrets from their messages.

use std::time::Duration;

use regex::{Captures, Regex};

use crate::core::analysis::source::secrets::REDACTED;
use crate::core::analysis::source::store_message::StoreProblem;
use crate::core::model::suggestion::Suggestion;
use crate::core::preflight::error::PreflightError;

/// Fewer characters of a secret would match unrelated text.
const MIN_SECRET_START: usize = 8;

/// A failed query and its server.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{server}: {kind}{}", self.problem().remedy())]
pub struct MetricsError {
    /// The server's location, without secrets.
    pub server: String,
    pub kind: MetricsErrorKind,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MetricsErrorKind {
    #[error("no Prometheus specified: use --prometheus-url or --prometheus-service")]
    NotConfigured,
    /// Invalid settings, such as a missing file or a malformed URL.
    #[error("{0}")]
    Settings(String),
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    #[error("timed out after {}", humantime::format_duration(*.0))]
    Timeout(Duration),
    /// The connection closed mid-response.
    #[error("truncated response: {0}")]
    Truncated(String),
    /// HTML with status 200, a redirect to a login page, or another kind of server.
    #[error("returned {0} instead of a query result: check the path, and whether a login is required")]
    NotPrometheus(String),
    /// 404, with the server's message.
    #[error("no query API at this URL (404): check the path prefix; server response: {0}")]
    NoApi(String),
    /// A `VictoriaMetrics` storage node is unavailable, so any pod's data could be absent.
    #[error("returned a partial result (isPartial): a storage node is unavailable")]
    Partial,
    /// 400, 401, 403.
    #[error("refused the request ({status}): {message}")]
    Forbidden { status: u16, message: String },
    /// The API server has refused the way to the Service.
    #[error("the API server refused the request (403): {message}")]
    ServiceForbidden { message: String, check: Box<Suggestion> },
    /// 401 for a token that a file or a command may renew.
    #[error("refused the request (401): {0}")]
    TokenRejected(String),
    #[error("the command of --prometheus-token-command {0}: run it in a shell to see why")]
    TokenCommand(String),
    #[error(
        "found no AWS keys: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are not set, and `aws configure export-credentials` {0}: run it in a shell to see why; it needs version 2 of the AWS CLI"
    )]
    AwsKeys(String),
    /// 400 `bad_data`.
    #[error("rejected the query: {0}")]
    BadQuery(String),
    /// 422 `execution`, such as too many samples.
    #[error("could not evaluate the query: {0}")]
    Execution(String),
    /// 413, 414, 431.
    #[error("the request is too long for the server or a proxy ({0})")]
    TooLong(u16),
    /// 429, 5xx, or an API server error for an unreachable Service.
    #[error("temporarily unavailable ({status}): {message}")]
    Unavailable { status: u16, message: String, retry_after: Option<Duration> },
    /// More series than any workload could have.
    #[error("the result has more than {0} series, or too many samples: narrow the query")]
    TooLarge(usize),
    #[error("cannot parse the response: {0}")]
    Malformed(String),
}

impl MetricsErrorKind {
    /// The command that prints the missing Role, if that is the cause.
    pub(crate) fn grant_command(&self) -> Option<Suggestion> {
        if let Self::ServiceForbidden { check, .. } = self { Some((**check).clone()) } else { None }
    }

    /// Redacts `secrets` from the message, because a server may echo the request.
    #[must_use]
    pub fn redacted(mut self, secrets: &[String]) -> Self {
        match &mut self {
            Self::Settings(text)
            | Self::Unreachable(text)
            | Self::Truncated(text)
            | Self::NotPrometheus(text)
            | Self::NoApi(text)
            | Self::Forbidden { message: text, .. }
            | Self::ServiceForbidden { message: text, .. }
            | Self::TokenRejected(text)
            | Self::TokenCommand(text)
            | Self::AwsKeys(text)
            | Self::BadQuery(text)
            | Self::Execution(text)
            | Self::Unavailable { message: text, .. }
            | Self::Malformed(text) => redact(text, secrets),
            Self::NotConfigured | Self::Timeout(_) | Self::Partial | Self::TooLong(_) | Self::TooLarge(_) => {}
        }
        self
    }
}

/// Replaces each secret in `text` with the placeholder.
pub(super) fn redact(text: &mut String, secrets: &[String]) {
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        *text = text.replace(secret.as_str(), REDACTED);

        // A long message may have been cut off within a secret.
        let mut starts = (MIN_SECRET_START..secret.len()).rev().filter_map(|length| secret.get(..length));
        if let Some(rest) = starts.find_map(|start| text.strip_suffix(start)) {
            *text = format!("{rest}{REDACTED}");
        }
    }
}

/// The cause in a server's message. `VictoriaMetrics` puts it last, after quoting the query and each part that failed.
pub(super) fn without_query(message: &str) -> String {
    const OMITTED: &str = "\"…\"";
    let Ok(quoted) = Regex::new(r#""(?:[^"\\]|\\.)*""#) else { return message.to_owned() };
    let omit = |found: &Captures<'_>| if found[0].contains('{') { OMITTED.to_owned() } else { found[0].to_owned() };
    let message = quoted.replace_all(message, omit);
    let cause = message.rsplit_once(OMITTED).and_then(|(_, rest)| rest.split_once(": "));
    cause.map_or(&*message, |(_, cause)| cause).to_owned()
}

impl MetricsError {
    pub fn new(server: &str, kind: MetricsErrorKind) -> Self {
        Self { server: server.to_owned(), kind }
    }

    /// `other` is the variant for every cause but a missing Role.
    pub(crate) fn into_refusal(self, other: fn(String) -> PreflightError) -> PreflightError {
        match self.kind.grant_command() {
            Some(check) => PreflightError::MetricsForbidden { message: self.to_string(), check: Box::new(check) },
            None => other(self.to_string()),
        }
    }

    /// What the server's own text says.
    fn problem(&self) -> StoreProblem {
        match &self.kind {
            MetricsErrorKind::Forbidden { message, .. }
            | MetricsErrorKind::BadQuery(message)
            | MetricsErrorKind::Execution(message)
            | MetricsErrorKind::Unavailable { message, .. } => StoreProblem::of(message),
            MetricsErrorKind::Partial => StoreProblem::Temporary,
            _ => StoreProblem::Unknown,
        }
    }

    /// Whether a smaller query may succeed. The status decides only if the text does not.
    pub(crate) fn is_too_expensive(&self) -> bool {
        match (self.problem(), &self.kind) {
            (StoreProblem::Temporary | StoreProblem::Aggregated, _) => false,
            (StoreProblem::Size, _)
            | (
                StoreProblem::Effort,
                MetricsErrorKind::BadQuery(_)
                | MetricsErrorKind::Forbidden { status: 400, .. }
                | MetricsErrorKind::Unavailable { status: 500.., .. },
            )
            | (
                _,
                MetricsErrorKind::Timeout(_)
                | MetricsErrorKind::Execution(_)
                | MetricsErrorKind::TooLong(_)
                | MetricsErrorKind::TooLarge(_)
                | MetricsErrorKind::Unavailable { status: 504, .. },
            ) => true,
            _ => false,
        }
    }

    /// Whether the server may have been unable to parse the query.
    pub(super) fn may_be_syntax(&self) -> bool {
        let is_rejected = matches!(
            self.kind,
            MetricsErrorKind::BadQuery(_)
                | MetricsErrorKind::Forbidden { status: 400, .. }
                | MetricsErrorKind::Execution(_)
        );
        is_rejected && self.problem() == StoreProblem::Unknown
    }

    /// Whether the query has failed on the series that it selects.
    pub(super) fn suggests_series(&self) -> bool {
        match &self.kind {
            MetricsErrorKind::Partial | MetricsErrorKind::Execution(_) => true,
            MetricsErrorKind::BadQuery(_) => self.is_too_expensive(),
            _ => self.problem() == StoreProblem::Size,
        }
    }

    /// Whether a proxy may have refused the request for its path.
    pub(super) fn may_be_blocked_path(&self) -> bool {
        self.problem() == StoreProblem::Unknown
            && matches!(
                self.kind,
                MetricsErrorKind::NoApi(_)
                    | MetricsErrorKind::NotPrometheus(_)
                    | MetricsErrorKind::Forbidden { .. }
                    | MetricsErrorKind::Unavailable { status: 405 | 501, .. }
            )
    }

    /// The pause before sending the same history query again, after it was retried `retries` times. `None` to give up.
    /// The client itself retries 429, 401 and any response with `Retry-After`.
    pub(crate) fn retry_delay(&self, retries: u32) -> Option<Duration> {
        let max_retries = match &self.kind {
            _ if self.is_too_expensive() || self.problem() == StoreProblem::Aggregated => 0,
            MetricsErrorKind::Unavailable { status: 408 | 500.., retry_after: None, .. }
            | MetricsErrorKind::Truncated(_) => 3,
            // More often a wrong address than a dropped connection.
            MetricsErrorKind::Unreachable(_) => 2,
            MetricsErrorKind::Execution(_) | MetricsErrorKind::BadQuery(_) | MetricsErrorKind::Forbidden { .. }
                if self.problem() == StoreProblem::Temporary =>
            {
                3
            }
            _ => 0,
        };
        (retries < max_retries).then(|| Duration::from_secs(1 << retries))
    }

    /// Whether a retry will not help.
    pub const fn is_permanent(&self) -> bool {
        match &self.kind {
            MetricsErrorKind::NotConfigured
            | MetricsErrorKind::Settings(_)
            | MetricsErrorKind::NotPrometheus(_)
            | MetricsErrorKind::NoApi(_)
            | MetricsErrorKind::Forbidden { .. }
            | MetricsErrorKind::ServiceForbidden { .. }
            | MetricsErrorKind::BadQuery(_)
            | MetricsErrorKind::TooLong(_)
            | MetricsErrorKind::TooLarge(_) => true,
            // 422 is transient in some stores (Mimir).
            MetricsErrorKind::Unreachable(_)
            | MetricsErrorKind::Timeout(_)
            | MetricsErrorKind::Truncated(_)
            | MetricsErrorKind::Partial
            | MetricsErrorKind::TokenRejected(_)
            | MetricsErrorKind::TokenCommand(_)
            | MetricsErrorKind::AwsKeys(_)
            | MetricsErrorKind::Execution(_)
            | MetricsErrorKind::Unavailable { .. }
            | MetricsErrorKind::Malformed(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::throttled(429, "too many outstanding requests", &[])]
    #[case::bad_gateway(502, "no reason given", &[1, 2, 4])]
    #[case::needs_a_smaller_query(503, "query timed out", &[])]
    #[case::no_such_service(404, "not found", &[])]
    fn retries_are_bounded(#[case] status: u16, #[case] message: &str, #[case] want: &[u64]) {
        let error = MetricsError::new(
            "store",
            MetricsErrorKind::Unavailable { status, message: message.to_owned(), retry_after: None },
        );
        let delays = (0..10).map_while(|retries| error.retry_delay(retries)).map(|delay| delay.as_secs());
        assert_eq!(delays.collect::<Vec<_>>(), want);
    }

    #[rstest]
    #[case::victoria_metrics(
        r#"error when executing query="max(up{pod=~\"limit-.*\"})" for (time=1, step=2): cannot evaluate "up{pod=~\"limit-.*\"}": not enough memory: 9 series"#,
        "not enough memory: 9 series"
    )]
    #[case::cause_first(r#"cannot parse "up{a=\"b\"}""#, "cannot parse \"…\"")]
    #[case::no_query(r#"invalid parameter "query": bad"#, r#"invalid parameter "query": bad"#)]
    fn a_message_has_the_cause_without_the_query(#[case] message: &str, #[case] want: &str) {
        assert_eq!(without_query(message), want);
    }

    #[rstest]
    #[case::size_with_400(MetricsErrorKind::Forbidden { status: 400, message: "too long query".into() }, true, false)]
    #[case::outage_with_422(MetricsErrorKind::Execution("dial tcp: connection refused".into()), false, true)]
    #[case::adaptive_metrics(MetricsErrorKind::Execution("Can't query aggregated metric up".into()), false, false)]
    fn the_text_outranks_the_status(#[case] kind: MetricsErrorKind, #[case] splits: bool, #[case] is_retried: bool) {
        let error = MetricsError::new("store", kind);
        assert_eq!((error.is_too_expensive(), error.retry_delay(0).is_some()), (splits, is_retried));
    }

    #[test]
    fn a_secret_that_was_cut_off_is_redacted() {
        let mut text = "bad token: dummy-session".to_owned();
        redact(&mut text, &["dummy-session-token".to_owned()]);
        assert_eq!(text, "bad token: REDACTED");
    }

    #[test]
    fn any_failed_evaluation_may_need_a_smaller_query() {
        assert!(MetricsError::new("store", MetricsErrorKind::Execution("not enough memory".into())).is_too_expensive());
    }
}
