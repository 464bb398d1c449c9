//! Range queries: their parameters, compression, and proxies that pass on only instant queries.

use std::io::Write as _;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use kapr::core::analysis::series::{Evaluation, HistoryQuery};
use kapr::metrics::{MetricsErrorKind, Prometheus};
use rstest::rstest;
use wiremock::matchers::{body_string_contains, header, path};
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::prometheus_client;

const MATRIX: &str =
    r#"{"status":"success","data":{"resultType":"matrix","result":[{"values":[[300,"1"],[600,"2"]]}]}}"#;
const VECTOR: &str = r#"{"status":"success","data":{"resultType":"vector","result":[{"value":[900,"1"]}]}}"#;

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

async fn count_points(client: &Prometheus) -> Result<usize, MetricsErrorKind> {
    let [first, last] = [300, 600].map(|second| Timestamp::constant(second, 0));
    let evaluation = Evaluation::Range { first, last, step: Duration::from_mins(5) };
    let result = client.history_query(&HistoryQuery { expression: "up".to_owned(), evaluation }).await;
    result.map(|result| result.series[0].samples.len()).map_err(|error| error.kind)
}

#[rstest]
#[case::whole(200, gzip(MATRIX), Ok(2))]
#[case::cut_off(200, gzip(MATRIX)[..40].to_vec(), Err(MetricsErrorKind::Truncated("unexpected end of input".into())))]
#[case::an_error(422, gzip(r#"{"error":"too many"}"#), Err(MetricsErrorKind::Execution("too many".into())))]
#[tokio::test]
async fn a_response_is_compressed(
    #[case] status: u16,
    #[case] body: Vec<u8>,
    #[case] want: Result<usize, MetricsErrorKind>,
) {
    let server = MockServer::start().await;
    Mock::given(path("/api/v1/query_range"))
        .and(header("accept-encoding", "gzip"))
        .and(body_string_contains("query=up&start=300&end=600&step=300"))
        .respond_with(ResponseTemplate::new(status).set_body_bytes(body))
        .mount(&server)
        .await;
    assert_eq!(count_points(&prometheus_client(&server.uri(), |_| {})).await, want);
}

#[rstest]
#[case::unknown_path(404, "")]
#[case::rewritten_path(200, VECTOR)]
#[tokio::test]
async fn a_subquery_stands_in_for_a_blocked_range_query(#[case] status: u16, #[case] body: &str) {
    let server = MockServer::start().await;
    let blocked = ResponseTemplate::new(status).set_body_string(body);
    Mock::given(path("/api/v1/query_range")).respond_with(blocked).expect(1).mount(&server).await;
    Mock::given(body_string_contains("query=%28up%29%5B301s%3A300s%5D&time=600.000"))
        .respond_with(ResponseTemplate::new(200).set_body_string(MATRIX))
        .mount(&server)
        .await;

    let client = prometheus_client(&server.uri(), |_| {});
    assert_eq!([count_points(&client).await, count_points(&client).await], [Ok(2), Ok(2)]);
}
