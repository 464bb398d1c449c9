//! Requests over each transport.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kapr::cluster::client::connection::Connection;
use kapr::core::analysis::source::PrometheusSource;
use kapr::metrics::{Metrics as _, MetricsErrorKind, PrometheusClients};
use kapr::sandbox::{PrometheusMode, Sandbox, SandboxConfig};
use serde_json::json;
use wiremock::matchers::{body_string_contains, header, path};
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::{SandboxTransport, prometheus_client};
use crate::support::tls::{Authority, TlsTerminator};

const SCALAR: &str =
    r#"{"status":"success","data":{"resultType":"scalar","result":[1796006790.781,"1796006790.781"]}}"#;

#[tokio::test]
async fn the_path_prefix_tenant_and_current_token_are_sent() {
    let server = MockServer::start().await;
    let response = ResponseTemplate::new(200).set_body_raw(SCALAR, "application/json");
    let tokens = tempfile::tempdir().unwrap();
    let file = tokens.path().join("token");
    for token in ["first", "second"] {
        Mock::given(path("/prefix/api/v1/query"))
            .and(header("authorization", format!("Bearer {token}").as_str()))
            .and(header("x-scope-orgid", "team-a"))
            .and(header("content-type", "application/x-www-form-urlencoded"))
            .and(body_string_contains("query=time%28%29"))
            .respond_with(response.clone())
            .expect(1)
            .mount(&server)
            .await;
    }
    let prometheus = prometheus_client(&format!("{}/prefix/", server.uri()), |source| {
        source.bearer_token_file = Some(file.to_string_lossy().into_owned());
        source.headers = BTreeMap::from([("X-Scope-OrgID".to_owned(), "team-a".to_owned())]);
    });
    // Tokens rotate during a run.
    for token in ["first\n", "second\n"] {
        std::fs::write(&file, token).unwrap();
        assert_eq!(prometheus.time().await.unwrap().as_millisecond(), 1_796_006_790_781);
    }
    std::fs::remove_file(&file).unwrap();
    let error = prometheus.time().await.unwrap_err();
    assert!(error.is_permanent() && matches!(error.kind, MetricsErrorKind::Settings(_)), "{error}");
}

#[cfg(unix)]
#[tokio::test]
async fn a_token_command_runs_again_only_after_a_rejection() {
    let server = MockServer::start().await;
    let response = ResponseTemplate::new(200).set_body_raw(SCALAR, "application/json");
    Mock::given(header("authorization", "Bearer token-2")).respond_with(response).up_to_n_times(2).mount(&server).await;
    let rejection = ResponseTemplate::new(401).set_body_string("token-3 has expired");
    Mock::given(path("/api/v1/query")).respond_with(rejection).mount(&server).await;
    let folder = tempfile::tempdir().unwrap();
    let runs = folder.path().join("runs");
    let command = format!("echo >>'{0}'; echo token-$(($(wc -l <'{0}')))", runs.display());
    let prometheus = prometheus_client(&server.uri(), |source| source.token_command = Some(command));
    prometheus.time().await.unwrap();
    prometheus.time().await.unwrap();
    assert_eq!(std::fs::read(&runs).unwrap().len(), 2);

    let error = prometheus.time().await.unwrap_err();
    assert!(error.to_string().ends_with("(401): REDACTED has expired") && !error.is_permanent(), "{error}");
}

#[cfg(unix)]
#[tokio::test]
async fn queries_that_are_rejected_together_run_the_token_command_once() {
    let server = MockServer::start().await;
    // The rejections arrive one after another, as from a busy server.
    for order in 0..8 {
        let rejection = ResponseTemplate::new(401).set_delay(std::time::Duration::from_millis(30 * order));
        let is_expired = Mock::given(header("authorization", "Bearer token-1"));
        is_expired.respond_with(rejection).up_to_n_times(1).mount(&server).await;
    }
    let response = ResponseTemplate::new(200).set_body_raw(SCALAR, "application/json");
    Mock::given(path("/api/v1/query")).respond_with(response).mount(&server).await;
    let folder = tempfile::tempdir().unwrap();
    let runs = folder.path().join("runs");
    let command = format!("echo >>'{0}'; echo token-$(($(wc -l <'{0}')))", runs.display());
    let prometheus = prometheus_client(&server.uri(), |source| source.token_command = Some(command));
    futures::future::try_join_all((0..8).map(|_| prometheus.time())).await.unwrap();
    assert_eq!(std::fs::read(&runs).unwrap().len(), 2);
}

#[cfg(unix)]
#[tokio::test]
async fn a_failed_token_command_shows_none_of_its_output() {
    let server = MockServer::start().await;
    let command = "echo s3cret; echo s3cret >&2; exit 3".to_owned();
    let error =
        prometheus_client(&server.uri(), |source| source.token_command = Some(command)).time().await.unwrap_err();
    assert!(error.to_string().contains("failed (exit status: 3)") && !error.to_string().contains("s3cret"), "{error}");
}

/// As for the API server, the CA file may hold the CA or the server's own certificate.
#[tokio::test]
async fn the_ca_file_verifies_the_server() {
    let server = MockServer::start().await;
    let response = ResponseTemplate::new(200).set_body_raw(SCALAR, "application/json");
    Mock::given(path("/api/v1/query")).respond_with(response).expect(2).mount(&server).await;
    let terminator = TlsTerminator::start(*server.address()).await;
    let folder = tempfile::tempdir().unwrap();
    let client_trusting = |name: &str, pem: String| {
        let file = folder.path().join(name).to_string_lossy().into_owned();
        std::fs::write(&file, pem).unwrap();
        prometheus_client(&format!("https://{}", terminator.address), |source| source.ca_file = Some(file))
    };
    client_trusting("authority", terminator.authority.pem()).time().await.unwrap();
    client_trusting("server", terminator.certificate.clone()).time().await.unwrap();
    let error = client_trusting("other", Authority::new("other").pem()).time().await.unwrap_err();
    assert!(matches!(error.kind, MetricsErrorKind::Unreachable(_)), "{error}");
}

#[tokio::test]
async fn basic_authentication_and_the_evaluation_time_are_sent() {
    let server = MockServer::start().await;
    Mock::given(header("authorization", "Basic YW5hOnMzY3JldA=="))
        .and(body_string_contains("&time=1796006790.005&"))
        .respond_with(ResponseTemplate::new(200).set_body_raw(SCALAR, "application/json"))
        .expect(1)
        .mount(&server)
        .await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "s3cret\n").unwrap();
    let prometheus = prometheus_client(&server.uri(), |source| {
        source.basic_user = Some("ana".to_owned());
        source.basic_password_file = Some(file.to_string_lossy().into_owned());
    });
    let at = Timestamp::from_millisecond(1_796_006_790_005).unwrap();
    assert_eq!(prometheus.instant_query("up", at).await.unwrap().series.len(), 1);
}

/// A sandbox with the Services `prom`, which is its Prometheus, and `web`, which has no endpoints.
async fn sandbox() -> (Sandbox, Connection) {
    let sandbox = Sandbox::start(SandboxConfig::default()).await;
    for (name, label) in [("prom", "prometheus"), ("web", "web")] {
        let service = json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "default", "labels": {"app.kubernetes.io/name": label}},
            "spec": {"ports": [{"name": "http-web", "port": 9090}], "selector": {"app": name}}});
        sandbox.apply(service).await.unwrap();
    }
    let connection = Connection::from_client(sandbox.client(), "default");
    (sandbox, connection)
}

fn service(text: &str) -> PrometheusSource {
    PrometheusSource { service: Some(text.parse().unwrap()), ..PrometheusSource::default() }
}

#[tokio::test(start_paused = true)]
async fn a_service_is_queried_through_the_api_server() {
    let (sandbox, connection) = sandbox().await;
    let prometheus =
        PrometheusClients::default().connect(&service("default/prom:http-web"), &connection, "default").unwrap();
    assert_eq!(prometheus.time().await.unwrap().as_second(), sandbox.now().as_second());
    let request = sandbox.requests().pop().unwrap();
    assert_eq!(
        (request.method.as_str(), request.path.as_str()),
        ("POST", "/api/v1/namespaces/default/services/prom:http-web/proxy/api/v1/query")
    );

    sandbox.prometheus(|prometheus| prometheus.mode = PrometheusMode::Stopped);
    let error = prometheus.time().await.unwrap_err();
    let expected = "service default/prom:http-web through the API server: temporarily unavailable (503): error trying to reach service";
    assert!(error.to_string().starts_with(expected), "{error}");
    assert!(!error.is_permanent());

    let web = PrometheusClients::default().connect(&service("default/web:http-web"), &connection, "default").unwrap();
    assert!(web.time().await.unwrap_err().to_string().contains("no endpoints available"));
    let missing = PrometheusClients::default().connect(&service("default/nothing"), &connection, "default").unwrap();
    assert!(missing.time().await.unwrap_err().to_string().contains("not found"));
    assert!(PrometheusClients::default().connect(&PrometheusSource::default(), &connection, "default").is_err());
}

#[tokio::test(start_paused = true)]
async fn sandbox_failure_modes_are_classified() {
    let (sandbox, _) = sandbox().await;
    let prometheus = SandboxTransport::prometheus(&sandbox);
    let error_in_mode = async |mode: PrometheusMode| {
        sandbox.prometheus(|prometheus| prometheus.mode = mode);
        prometheus.time().await.unwrap_err().kind
    };
    assert!(matches!(error_in_mode(PrometheusMode::Stopped).await, MetricsErrorKind::Unreachable(_)));
    assert!(matches!(error_in_mode(PrometheusMode::LoginPage).await, MetricsErrorKind::NotPrometheus(_)));
    assert!(matches!(error_in_mode(PrometheusMode::Redirect).await, MetricsErrorKind::NotPrometheus(_)));
    assert!(matches!(error_in_mode(PrometheusMode::TimedOut).await, MetricsErrorKind::Unavailable { status: 503, .. }));
    assert!(matches!(error_in_mode(PrometheusMode::Truncated).await, MetricsErrorKind::Truncated(_)));
}
