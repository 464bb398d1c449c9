//! Mocks of Prometheus-compatible servers with their restrictions. The same queries must work on all of them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kapr::core::analysis::evaluator::evaluators;
use kapr::core::analysis::policy::AnalysisPolicy;
use kapr::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use kapr::core::analysis::source::PrometheusSource;
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::metrics::{Metrics as _, MetricsError};
use rstest::rstest;
use wiremock::matchers::any;
use wiremock::{Mock, MockServer, Request, ResponseTemplate};

use super::prometheus_client;

/// Returns the status and body with which a server rejects a query, or `None` if it accepts the query.
type RejectionRule = fn(&ReceivedQuery) -> Option<(u16, &'static str)>;

struct ReceivedQuery {
    method: String,
    path: String,
    header: Box<dyn Fn(&str) -> String + Send>,
    url_params: BTreeMap<String, String>,
    /// URL and form parameters together.
    params: BTreeMap<String, String>,
}

impl ReceivedQuery {
    fn of(request: &Request) -> Self {
        let pairs = |text: &str| {
            let url = reqwest::Url::parse(&format!("http://x/?{text}")).unwrap();
            url.query_pairs().map(|(name, value)| (name.into_owned(), value.into_owned())).collect::<BTreeMap<_, _>>()
        };
        let url_params = pairs(request.url.query().unwrap_or_default());
        let mut params = url_params.clone();
        params.extend(pairs(&String::from_utf8_lossy(&request.body)));
        let headers = request.headers.clone();
        let header = move |name: &str| headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        let (method, path) = (request.method.to_string(), request.url.path().to_owned());
        Self { method, path, header: Box::new(header), url_params, params }
    }

    /// The metric or function name that the query starts with. Empty for a bare selector such as `{__name__=~"a|b"}`.
    fn metric(&self) -> &str {
        self.params["query"].split(['{', '(']).next().unwrap()
    }
}

/// Requires exact metric names and rejects unknown parameters.
fn google(query: &ReceivedQuery) -> Option<(u16, &'static str)> {
    if query.path != "/v1/projects/p-1/location/global/prometheus/api/v1/query" {
        return Some((404, "<html>"));
    }
    if query.params.keys().any(|name| !["query", "time", "timeout"].contains(&name.as_str())) {
        let message = r#"{"error":{"code":400,"message":"Unknown name: Cannot bind query parameter.","status":"INVALID_ARGUMENT"}}"#;
        return Some((400, message));
    }
    require_exact_metric_name(query)
}

fn require_exact_metric_name(query: &ReceivedQuery) -> Option<(u16, &'static str)> {
    let message = r#"{"status":"error","errorType":"bad_data","error":"the metric name can only be matched with ="}"#;
    query.metric().is_empty().then_some((400, message))
}

fn azure(query: &ReceivedQuery) -> Option<(u16, &'static str)> {
    if (query.header)("authorization") == "Bearer entra" {
        require_exact_metric_name(query)
    } else {
        Some((401, "no token"))
    }
}

fn grafana(query: &ReceivedQuery) -> Option<(u16, &'static str)> {
    let message = r#"{"status":"error","error":"authentication error: invalid token"}"#;
    // The base64 encoding of `881234:glc`.
    ((query.header)("authorization") != "Basic ODgxMjM0OmdsYw==").then_some((401, message))
}

fn mimir(query: &ReceivedQuery) -> Option<(u16, &'static str)> {
    ((query.header)("x-scope-orgid") != "team-a").then_some((401, "no org id"))
}

/// `OpenShift`'s tenancy port: requires the namespace in the URL and rejects POST.
fn tenancy(query: &ReceivedQuery) -> Option<(u16, &'static str)> {
    if query.url_params.get("namespace").map(String::as_str) != Some("shop") {
        return Some((400, "Bad Request. The \"namespace\" query parameter must be provided.\n"));
    }
    (query.method != "GET").then_some((403, "Forbidden"))
}

const fn accept_all(_: &ReceivedQuery) -> Option<(u16, &'static str)> {
    None
}

/// `VictoriaMetrics` with a storage node down. Only `time()` gets a complete result.
pub async fn victoria_with_partial_results() -> MockServer {
    server(accept_all, r#""isPartial":true,"#).await
}

/// Starts a mock that returns one series per accepted query, with `extra_fields` spliced into the response's JSON.
async fn server(rejects: RejectionRule, extra_fields: &'static str) -> MockServer {
    let server = MockServer::start().await;
    let respond = move |request: &Request| {
        let query = ReceivedQuery::of(request);
        if let Some((status, message)) = rejects(&query) {
            let content_type = if message.starts_with('{') { "application/json" } else { "text/plain" };
            return ResponseTemplate::new(status).set_body_raw(message, content_type);
        }
        if query.metric() == "time" {
            let now = Timestamp::now().as_second();
            let body = format!(r#"{{"status":"success","data":{{"resultType":"scalar","result":[{now},"{now}"]}}}}"#);
            return ResponseTemplate::new(200).set_body_raw(body, "application/json");
        }
        let series = format!(
            r#"{{"metric":{{"__name__":"{}","pod":"web-0","container":"app"}},"values":[[1,"1"],[2,"2"]]}}"#,
            query.metric()
        );
        let body =
            format!(r#"{{"status":"success",{extra_fields}"data":{{"resultType":"matrix","result":[{series}]}}}}"#);
        ResponseTemplate::new(200).set_body_raw(body, "application/json")
    };
    Mock::given(any()).respond_with(respond).mount(&server).await;
    server
}

/// Runs the `cpu-throttling` queries and returns the metric names in the result.
async fn query_throttling(url: &str, change: impl FnOnce(&mut PrometheusSource)) -> Result<Vec<String>, MetricsError> {
    let policy = AnalysisPolicy { evaluators: vec!["cpu-throttling".parse().unwrap()], ..AnalysisPolicy::default() };
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    let selector = SeriesSelector {
        scope: SelectorScope::Workload(&workload),
        source: &policy.prometheus,
        lookback: policy.lookback,
    };
    let prometheus = prometheus_client(url, change).for_namespace("shop", &policy.prometheus.naming());
    let result = prometheus.query_all(&evaluators(&policy)[0].queries(&selector), Timestamp::UNIX_EPOCH).await?;
    Ok(result.series.iter().map(|series| series.labels.metric.to_string()).collect())
}

#[rstest]
#[case::google(google, "/v1/projects/p-1/location/global/prometheus")]
#[case::azure(azure, "")]
#[case::grafana_cloud(grafana, "/api/prom")]
#[case::mimir(mimir, "/prometheus")]
#[case::openshift_tenancy(tenancy, "")]
#[case::openshift_tenancy_named_in_the_address(tenancy, "?namespace=shop")]
#[case::thanos(accept_all, "?partial_response=false")]
#[tokio::test]
async fn each_server_accepts_the_queries(#[case] rejects: RejectionRule, #[case] path: &str) {
    let server = server(rejects, "").await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        std::fs::write(folder.path().join(name), content).unwrap();
        Some(folder.path().join(name).to_string_lossy().into_owned())
    };
    let url = format!("{}{path}", server.uri());
    // The path tells which credentials the server needs: Azure's token, Grafana Cloud's password or Mimir's tenant.
    let metrics = query_throttling(&url, |source| match path {
        "" => source.bearer_token_file = file("token", "entra\n"),
        "/api/prom" => {
            source.basic_user = Some("881234".to_owned());
            source.basic_password_file = file("password", "glc\n");
        }
        "/prometheus" => {
            source.header_files = BTreeMap::from([("X-Scope-OrgID".to_owned(), file("tenant", "team-a\n").unwrap())]);
        }
        _ => {}
    });
    let cfs = ["periods_total", "throttled_periods_total"].map(|name| format!("container_cpu_cfs_{name}"));
    assert_eq!(metrics.await.unwrap(), [&cfs[0], &cfs[1], "container_cpu_usage_seconds_total"]);
}

#[rstest]
#[case::grafana(grafana, "", "refused the request (401): authentication error: invalid token")]
#[case::google(
    google,
    "/v1/projects/p-1/location/global/prometheus?dedup=true",
    "refused the request (400): Unknown name: Cannot bind query parameter."
)]
#[case::victoria(accept_all, "", "returned a partial result (isPartial): a storage node is unavailable")]
#[tokio::test]
async fn a_rejection_or_partial_result_is_explained(
    #[case] rejects: RejectionRule,
    #[case] path: &str,
    #[case] expected: &str,
) {
    let server = server(rejects, r#""isPartial":true,"#).await;
    let error = query_throttling(&format!("{}{path}", server.uri()), |_| {}).await.unwrap_err();
    assert_eq!(error.kind.to_string(), expected);
    assert_eq!(error.is_permanent(), !expected.contains("isPartial"));
}

/// URL credentials, a query token and a header are each sent, and redacted when the server echoes them.
#[tokio::test]
async fn secrets_are_sent_and_redacted_in_errors() {
    let echo_secrets: RejectionRule = |query| {
        assert_eq!((query.header)("authorization"), "Basic YW5hOmh1bnRlcjI=");
        assert_eq!(query.url_params["token"], "hunter2b");
        assert_eq!((query.header)("x-api-key"), "hunter2c");
        Some((403, "access denied for hunter2, hunter2b, hunter2c"))
    };
    let server = server(echo_secrets, "").await;
    let url = server.uri().replace("http://", "http://ana:hunter2@") + "?token=hunter2b";
    let error = query_throttling(&url, |source| {
        source.headers = BTreeMap::from([("X-Api-Key".to_owned(), "hunter2c".to_owned())]);
    });
    let output = error.await.unwrap_err().to_string();
    assert!(
        output.contains("refused the request (403): access denied for REDACTED, ") && !output.contains("hunter2"),
        "{output}"
    );
}
