//! Stores other than a Prometheus with cAdvisor's names: signatures, and why pods have no data.

use rstest::rstest;
use serde_json::{Value, json};
use wiremock::matchers::{any, body_string_contains};
use wiremock::{Mock, MockServer, Request, ResponseTemplate};

use super::process::{Cluster, TestDir};

const SIGNED: &str = "--prometheus-sigv4=eu-west-1/aps";

fn vector(series: &[Value]) -> ResponseTemplate {
    let data = json!({"resultType": "vector", "result": series});
    ResponseTemplate::new(200).set_body_json(json!({"status": "success", "data": data}))
}

#[rstest]
#[case::other_pods("k8s_pod_name%21%3D", "has container metrics, but not for these pods")]
#[case::unknown_names("no_such_label", "has no container metrics that kapr knows")]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_short_history_says_to_wait(#[case] answered: &str, #[case] want: &str) {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let server = MockServer::start().await;
    let found = vector(&[json!({"metric": {"k8s_namespace_name": "other"}, "value": [1, "1"]})]);
    Mock::given(body_string_contains(answered)).respond_with(found).mount(&server).await;
    Mock::given(any()).respond_with(vector(&[])).mount(&server).await;

    let output = workdir.run(&["recommend", "-n=shop", "--prometheus-url", &server.uri()]);
    let text = output.stdout + &output.stderr;
    assert!(text.contains(want) && !text.contains("wait for"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_signed_and_an_echoed_key_is_not_shown() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let server = MockServer::start().await;
    let echo = |request: &Request| ResponseTemplate::new(403).set_body_string(format!("{:?}", request.headers));
    Mock::given(any()).respond_with(echo).mount(&server).await;

    let mut command = workdir.command(&["recommend", "-n=shop", "-v=9", SIGNED, "--prometheus-url", &server.uri()]);
    command.env("AWS_ACCESS_KEY_ID", "dummy-key-id").env("AWS_SECRET_ACCESS_KEY", "dummy-key-secret");
    let output = command.env("AWS_SESSION_TOKEN", "dummy-key-session").output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(SIGNED) && !stderr.contains("dummy-key"), "{stderr}");

    let headers = server.received_requests().await.unwrap().remove(0).headers;
    assert!(headers["authorization"].to_str().unwrap().contains("/eu-west-1/aps/aws4_request"));
    assert_eq!(headers["x-amz-security-token"], "dummy-key-session");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_cannot_sign() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let server = MockServer::start().await;
    let job = ["job", "deploy/web", "-n=shop", "--set=app=requests.cpu=150m", "--image=example.com/kapr:1", "--verify"];
    workdir.run(&[&job[..], &[SIGNED, "--prometheus-url", &server.uri()]].concat()).assert_error(7, &["proxy"]);
}
