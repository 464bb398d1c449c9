//! Mocks of Prometheus-compatible servers with their restrictions. The same queries must work on all of them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kapr::core::analysis::evaluator::evaluators;
use kapr::core::analysis::policy::AnalysisPolicy;
use kapr::core::analysis::selector::{SelectorScope, SeriesSelector};
use kapr::core::analysis::source::PrometheusSource;
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::metrics::{Metrics as _, MetricsError};
use rstest::rstest;
use wiremock::matchers::any;
use wiremock::{Mock, MockServer, Request, ResponseTemplate};

use super::by_url;

/// A server's rejection of a request; `None` if it accepts it.
type Refuses = fn(&ReceivedQuery) -> Option<(u16, &'static str)>;

struct ReceivedQuery {
    method: String,
    path: String,
    header: Box<dyn Fn(&str) -> String + Send>,
    url: BTreeMap<String, String>,
    /// URL and form parameters together.
    all: BTreeMap<String, String>,
}

impl ReceivedQuery {
    fn of(request: &Request) -> Self {
        let pairs = |text: &str| {
            let url = reqwest::Url::parse(&format!("http://x/?{text}")).unwrap();
            url.query_pairs().map(|(name, value)| (name.into_owned(), value.into_owned())).collect::<BTreeMap<_, _>>()
        };
        let url = pairs(request.url.query().unwrap_or_default());
        let mut all = url.clone();
        all.extend(pairs(&String::from_utf8_lossy(&request.body)));
        let headers = request.headers.clone();
        let header = move |name: &str| headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        let (method, path) = (request.method.to_string(), request.url.path().to_owned());
        Self { method, path, header: Box::new(header), url, all }
    }

    fn metric(&self) -> &str {
        self.all["query"].split(['{', '(']).next().unwrap()
    }
}

/// Requires exact metric names and rejects unknown parameters.
fn google(asked: &ReceivedQuery) -> Option<(u16, &'static str)> {
    if asked.path != "/v1/projects/p-1/location/global/prometheus/api/v1/query" {
        return Some((404, "<html>"));
    }
    if asked.all.keys().any(|name| !["query", "time", "timeout"].contains(&name.as_str())) {
        let words = r#"{"error":{"code":400,"message":"Unknown name: Cannot bind query parameter.","status":"INVALID_ARGUMENT"}}"#;
        return Some((400, words));
    }
    exact(asked)
}

fn exact(asked: &ReceivedQuery) -> Option<(u16, &'static str)> {
    let words = r#"{"status":"error","errorType":"bad_data","error":"the metric name can only be matched with ="}"#;
    asked.metric().is_empty().then_some((400, words))
}

fn azure(asked: &ReceivedQuery) -> Option<(u16, &'static str)> {
    if (asked.header)("authorization") == "Bearer entra" { exact(asked) } else { Some((401, "no token")) }
}

fn grafana(asked: &ReceivedQuery) -> Option<(u16, &'static str)> {
    // 881234:glc
    let words = r#"{"status":"error","error":"authentication error: invalid token"}"#;
    ((asked.header)("authorization") != "Basic ODgxMjM0OmdsYw==").then_some((401, words))
}

fn mimir(asked: &ReceivedQuery) -> Option<(u16, &'static str)> {
    ((asked.header)("x-scope-orgid") != "team-a").then_some((401, "no org id"))
}

/// `OpenShift`'s tenancy port: requires the namespace in the URL and rejects POST.
fn tenancy(asked: &ReceivedQuery) -> Option<(u16, &'static str)> {
    if asked.url.get("namespace").map(String::as_str) != Some("shop") {
        return Some((400, "Bad Request. The \"namespace\" query parameter must be provided.\n"));
    }
    (asked.method != "GET").then_some((403, "Forbidden"))
}

const fn accept_all(_: &ReceivedQuery) -> Option<(u16, &'static str)> {
    None
}

/// `VictoriaMetrics` with a storage node down. Only `time()` gets a complete result.
pub async fn victoria() -> MockServer {
    server(accept_all, r#""isPartial":true,"#).await
}

async fn server(refuses: Refuses, before_data: &'static str) -> MockServer {
    let server = MockServer::start().await;
    let answer = move |request: &Request| {
        let asked = ReceivedQuery::of(request);
        if let Some((status, words)) = refuses(&asked) {
            let kind = if words.starts_with('{') { "application/json" } else { "text/plain" };
            return ResponseTemplate::new(status).set_body_raw(words, kind);
        }
        if asked.metric() == "time" {
            let now = Timestamp::now().as_second();
            let body = format!(r#"{{"status":"success","data":{{"resultType":"scalar","result":[{now},"{now}"]}}}}"#);
            return ResponseTemplate::new(200).set_body_raw(body, "application/json");
        }
        let series = format!(
            r#"{{"metric":{{"__name__":"{}","pod":"web-0","container":"app"}},"values":[[1,"1"],[2,"2"]]}}"#,
            asked.metric()
        );
        let body =
            format!(r#"{{"status":"success",{before_data}"data":{{"resultType":"matrix","result":[{series}]}}}}"#);
        ResponseTemplate::new(200).set_body_raw(body, "application/json")
    };
    Mock::given(any()).respond_with(answer).mount(&server).await;
    server
}

/// Runs the `cpu-throttling` queries and returns the metric names in the result.
async fn ask(url: &str, change: impl FnOnce(&mut PrometheusSource)) -> Result<Vec<String>, MetricsError> {
    let policy = AnalysisPolicy { evaluators: vec!["cpu-throttling".parse().unwrap()], ..AnalysisPolicy::default() };
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    let selector = SeriesSelector {
        scope: SelectorScope::Workload(&workload),
        source: &policy.prometheus,
        lookback: policy.lookback,
    };
    let prometheus = by_url(url, change).for_namespace("shop", &policy.prometheus.label_names);
    let answer = prometheus.query_all(&evaluators(&policy)[0].queries(&selector), Timestamp::UNIX_EPOCH).await?;
    Ok(answer.series.iter().map(|series| series.labels.metric.to_string()).collect())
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
async fn each_server_accepts_the_queries(#[case] refuses: Refuses, #[case] path: &str) {
    let server = server(refuses, "").await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        std::fs::write(folder.path().join(name), content).unwrap();
        Some(folder.path().join(name).to_string_lossy().into_owned())
    };
    let url = format!("{}{path}", server.uri());
    let metrics = ask(&url, |source| match path {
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
async fn a_rejection_includes_the_server_message(#[case] refuses: Refuses, #[case] path: &str, #[case] want: &str) {
    let server = server(refuses, r#""isPartial":true,"#).await;
    let error = ask(&format!("{}{path}", server.uri()), |_| {}).await.unwrap_err();
    assert_eq!(error.problem.to_string(), want);
    assert_eq!(error.is_permanent(), !want.contains("isPartial"));
}

/// URL credentials, a query token and a header are each sent, and redacted when the server echoes them.
#[tokio::test]
async fn secrets_are_sent_and_not_repeated() {
    let repeats: Refuses = |asked| {
        assert_eq!((asked.header)("authorization"), "Basic YW5hOmh1bnRlcjI=");
        assert_eq!((asked.url["token"].as_str(), (asked.header)("x-api-key").as_str()), ("hunter2b", "hunter2c"));
        Some((403, "no right for hunter2, hunter2b, hunter2c"))
    };
    let server = server(repeats, "").await;
    let url = server.uri().replace("http://", "http://ana:hunter2@") + "?token=hunter2b";
    let error = ask(&url, |source| source.headers = BTreeMap::from([("X-Api-Key".to_owned(), "hunter2c".to_owned())]));
    let output = error.await.unwrap_err().to_string();
    assert!(
        output.contains("refused the request (403): no right for REDACTED, ") && !output.contains("hunter2"),
        "{output}"
    );
}
