//! A server that says when to ask again.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use kapr::metrics::{Metrics as _, MetricsErrorKind, Prometheus, QueryRequest, QueryResponse, Transport};
use rstest::rstest;
use tokio::time::Instant;

/// Refuses the first query.
struct Busy {
    status: u16,
    retry_after: &'static str,
    has_refused: AtomicBool,
}

impl Transport for Busy {
    fn send(&self, _: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        let status = if self.has_refused.swap(true, Ordering::Relaxed) { 200 } else { self.status };
        let headers =
            [(http::header::RETRY_AFTER, self.retry_after), (http::header::DATE, "Mon, 01 Jan 2024 00:00:00 GMT")];
        let headers = headers.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect();
        let body = r#"{"status":"success","data":{"resultType":"scalar","result":[1,"1"]}}"#;
        let body = Box::pin(futures::stream::iter([Ok(body.into())]));
        Box::pin(std::future::ready(Ok(QueryResponse { status, headers, body })))
    }
}

#[rstest]
#[case::seconds(429, "40", 40, true)]
#[case::a_date(503, "Mon, 01 Jan 2024 00:00:20 GMT", 20, true)]
#[case::malformed(429, "soon", 1, true)]
#[case::too_long(429, "3600", 0, false)]
#[tokio::test(start_paused = true)]
async fn the_next_query_waits_as_long_as_the_server_asks(
    #[case] status: u16,
    #[case] retry_after: &'static str,
    #[case] seconds: u64,
    #[case] succeeds: bool,
) {
    let (server, started) = (Busy { status, retry_after, has_refused: AtomicBool::new(false) }, Instant::now());
    let result = Prometheus::new("store".to_owned(), Box::new(server)).time().await;
    assert_eq!((result.is_ok(), started.elapsed().as_secs()), (succeeds, seconds), "{result:?}");
}
