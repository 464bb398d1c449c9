//! What an error or a warning of a store means. Stores agree on neither the HTTP status nor the form: Thanos reports a
//! size limit as a warning with status 200, Mimir with 422, and `VictoriaMetrics` with 400 or 422. So the text decides.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StoreProblem {
    /// The query is beyond a limit on size, so a smaller one may pass.
    Size,
    /// The query has timed out, or has reached a limit that the text does not explain.
    Effort,
    /// The same query may pass later.
    Temporary,
    /// Grafana Cloud's Adaptive Metrics has replaced the series of the pods with sums.
    Aggregated,
    Unknown,
}

const AGGREGATED: [&str; 2] = ["query aggregated metric", "adaptive metrics"];
/// `VictoriaMetrics` goes on to name its memory "for concurrent requests", which is no sign of an overload.
const OUT_OF_MEMORY: &str = "not enough memory";
const OVERLOADED: [&str; 7] = [
    "rate limit",
    "rate exceeded",
    "too many requests",
    "outstanding requests",
    "concurren",
    "inflight",
    "too many unhealthy",
];
const TOO_LARGE: [&str; 4] = ["truncat", "too long", "too large", "larger than max"];
const LIMITS: [&str; 4] = ["too many", "exceed", "limit", "more than"];
const UNITS: [&str; 8] = ["series", "samples", "chunk", "bytes", "points", "length", "size", "time range"];
const OUTAGES: [&str; 6] =
    ["connection refused", "connection reset", "unavailable", "no route to host", "no such host", "try again"];
const TIMEOUTS: [&str; 3] = ["timed out", "timeout", "deadline exceeded"];

impl StoreProblem {
    pub(crate) fn of(message: &str) -> Self {
        // Thanos begins any failure of a store with "receive series from" or "fetch series for".
        let text = message.to_ascii_lowercase().replace("series from", "").replace("series for", "");
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
        let is_limit = has_any(&LIMITS) && !has_any(&TIMEOUTS);

        if has_any(&AGGREGATED) {
            Self::Aggregated
        } else if text.contains(OUT_OF_MEMORY) {
            Self::Size
        } else if has_any(&OVERLOADED) {
            Self::Temporary
        } else if has_any(&TOO_LARGE) || (is_limit && has_any(&UNITS)) {
            Self::Size
        } else if has_any(&OUTAGES) {
            Self::Temporary
        } else if is_limit || has_any(&TIMEOUTS) {
            Self::Effort
        } else {
            Self::Unknown
        }
    }

    /// What to append to the message once kapr has given up.
    pub(crate) const fn remedy(self) -> &'static str {
        match self {
            Self::Aggregated => {
                "; kapr needs the series of each pod, so add an exemption for this metric in Adaptive Metrics"
            }
            Self::Size => "; raise that limit of the server",
            Self::Effort | Self::Temporary | Self::Unknown => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::StoreProblem::{self, Aggregated, Effort, Size, Temporary, Unknown};

    #[rstest]
    #[case::thanos_limit(
        "receive series from Addr: a:1: rpc error: code = ResourceExhausted desc = exceeded series limit: limit 2 violated",
        Size
    )]
    #[case::thanos_outage(
        "receive series from Addr: a:1: rpc error: code = Unavailable desc = connection refused",
        Temporary
    )]
    #[case::thanos_deadline("receive series from Addr: a:1: context deadline exceeded", Effort)]
    #[case::prometheus("query processing would load too many samples into memory in query execution", Size)]
    #[case::truncated("results truncated due to limit", Size)]
    #[case::victoria_metrics("too long query; got 17000 bytes; mustn't exceed `-search.maxQueryLen=16384` bytes", Size)]
    #[case::victoria_metrics_memory(
        "not enough memory for processing 90 data points; total available memory for concurrent requests: 800 bytes",
        Size
    )]
    #[case::victoria_metrics_queue(
        "couldn't start executing the request in 10 seconds, since -search.maxConcurrentRequests=2 concurrent requests are executed",
        Temporary
    )]
    #[case::mimir_length("the total query time range exceeds the limit (query length: 120h, limit: 48h)", Size)]
    #[case::mimir_queue("too many outstanding requests", Temporary)]
    #[case::a_rate("the request rate limit of 100 samples/s is exceeded", Temporary)]
    #[case::adaptive_metrics(
        "Can't query aggregated metric up without aggregation because the following labels are aggregated: pod",
        Aggregated
    )]
    #[case::a_tenant("the namespace query parameter must be provided", Unknown)]
    fn the_text_decides(#[case] message: &str, #[case] want: StoreProblem) {
        assert_eq!(StoreProblem::of(message), want);
    }
}
