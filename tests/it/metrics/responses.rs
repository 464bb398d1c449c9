//! Handling of error, malformed and empty responses, and of warnings.

use jiff::Timestamp;
use kapr::metrics::{Metrics as _, MetricsErrorKind};
use rstest::rstest;
use wiremock::matchers::{method, path};
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::prometheus_client;

const EMPTY: &str = r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#;

/// Queries a server that sends this response, and returns the number of series.
async fn query_with_response(status: u16, content_type: &str, body: &str) -> Result<usize, MetricsErrorKind> {
    let server = MockServer::start().await;
    let template = ResponseTemplate::new(status).set_body_raw(body.to_owned(), content_type);
    Mock::given(path("/api/v1/query")).respond_with(template).mount(&server).await;
    let result = prometheus_client(&server.uri(), |_| {}).instant_query("up[1m]", Timestamp::UNIX_EPOCH).await;
    result.map(|result| result.series.len()).map_err(|error| error.kind)
}

#[rstest]
#[case::login_page(200, "text/html", "<!doctype html>", "returned a web page")]
#[case::login_page_as_text(200, "text/plain", "<!doctype html>", "returned non-JSON content")]
#[case::other_json(200, "application/json", r#"{"hello":"world"}"#, "returned unrelated JSON")]
#[case::redirect(302, "text/html", "<a href=x>", "returned a redirect")]
#[case::wrong_path(404, "text/plain", "404 page not found", "no query API at this URL (404)")]
#[case::no_token(401, "text/plain", "no token", "refused the request (401): no token")]
#[case::forbidden(
    403,
    "application/json",
    r#"{"kind":"Status","message":"services is forbidden"}"#,
    "refused the request (403): services is forbidden"
)]
#[case::bad_query(
    400,
    "application/json",
    r#"{"status":"error","errorType":"bad_data","error":"1:4: parse error"}"#,
    "rejected the query: 1:4: parse error"
)]
#[case::too_many_samples(
    422,
    "application/json",
    r#"{"status":"error","errorType":"execution","error":"too many samples"}"#,
    "could not evaluate the query: too many samples"
)]
#[case::too_long(431, "text/plain", "", "the request is too long for the server or a proxy (431)")]
#[case::timed_out(
    503,
    "application/json",
    r#"{"status":"error","errorType":"timeout","error":"query timed out"}"#,
    "temporarily unavailable (503): query timed out"
)]
#[case::no_endpoints(
    503,
    "application/json",
    r#"{"kind":"Status","message":"no endpoints available"}"#,
    "temporarily unavailable (503): no endpoints available"
)]
#[case::gateway(502, "text/html", "<html>Bad Gateway</html>", "temporarily unavailable (502): no reason given")]
#[case::cut_off(
    200,
    "application/json",
    r#"{"status":"success","data":{"resultType":"matrix","result":[{"metric""#,
    "truncated response: unexpected end of input"
)]
#[case::http_on_https(
    400,
    "",
    "Client sent an HTTP request to an HTTPS server.",
    "refused the request (400): Client sent an HTTP request to an HTTPS server."
)]
#[tokio::test]
async fn error_responses_are_classified(
    #[case] status: u16,
    #[case] content_type: &str,
    #[case] body: &str,
    #[case] expected: &str,
) {
    let message = query_with_response(status, content_type, body).await.unwrap_err().to_string();
    assert!(message.starts_with(expected), "{message}");
}

#[tokio::test]
async fn an_empty_result_is_not_an_error() {
    assert_eq!(query_with_response(200, "application/json", EMPTY).await, Ok(0));
}

#[tokio::test]
async fn an_unreachable_server_is_named_once() {
    let error =
        prometheus_client("http://127.0.0.1:1/x", |_| {}).instant_query("up", Timestamp::UNIX_EPOCH).await.unwrap_err();
    let output = error.to_string();
    assert!(output.starts_with("http://127.0.0.1:1/x: cannot be reached: Connection refused"), "{output}");
    assert_eq!(output.matches("127.0.0.1").count(), 1, "{output}");
    assert!(!error.is_permanent());
}

#[tokio::test]
async fn a_rejected_post_is_retried_once_as_get() {
    let server = MockServer::start().await;
    let refused = ResponseTemplate::new(403).set_body_raw("no POST here", "text/plain");
    Mock::given(method("POST")).respond_with(refused).expect(1).mount(&server).await;
    let response = ResponseTemplate::new(200).set_body_raw(EMPTY, "application/json");
    Mock::given(method("GET")).respond_with(response).expect(1).mount(&server).await;
    let result = prometheus_client(&server.uri(), |_| {}).instant_query("up", Timestamp::UNIX_EPOCH).await;
    assert_eq!(result.map(|result| result.series.len()), Ok(0));
}

#[tokio::test]
async fn warnings_are_returned_and_infos_are_ignored() {
    let server = MockServer::start().await;
    let body = r#"{"status":"success","data":{"resultType":"vector","result":[]},"warnings":["store down"],"infos":["not a counter"]}"#;
    let response = ResponseTemplate::new(200).set_body_raw(body, "application/json");
    Mock::given(method("POST")).respond_with(response).mount(&server).await;
    let result = prometheus_client(&server.uri(), |_| {}).instant_query("up", Timestamp::UNIX_EPOCH).await.unwrap();
    assert_eq!(result.warnings, ["store down"]);
}
