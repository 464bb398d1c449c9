//! The sandbox's Prometheus: the query API over the container meters, with the responses and errors of Prometheus 3.
//! Samples are computed on demand rather than stored. Integer times are Unix milliseconds.

pub(crate) mod cadvisor;
mod evaluate;
mod histogram;
mod history;
mod promql;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use jiff::Timestamp;
use serde_json::{Value, json};

use self::cadvisor::{CadvisorSample, Meter};
pub use self::evaluate::Matrix;
use self::promql::{Expression, Selector, parse};
use super::apiserver::error::StatusError;
use super::apiserver::interceptor::ConnectionLost;
use super::apiserver::registry::SERVICES;
use super::apiserver::request;
use super::apiserver::storage::Key;
use super::ids::fnv;
use super::state::SandboxState;

/// The scrape job of cAdvisor.
const KUBELET_JOB: &str = "kubelet";

/// The manifests of a Service that kapr's Prometheus discovery finds, for the `sandbox` and `demo` commands.
pub const PROMETHEUS_SERVICE: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: monitoring}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus, namespace: monitoring, labels: {app.kubernetes.io/name: prometheus}}
spec: {ports: [{name: web, port: 9090}]}
";

/// The oldest refresh that a scrape may bring.
const MAX_REFRESH_AGE_MS: i64 = 60_000;

const RANGE_QUERY_PATH: &str = "api/v1/query_range";

/// The most steps of a range query.
const MAX_STEPS: i64 = 11_000;

type Labels = BTreeMap<String, String>;

/// How the Prometheus endpoint responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrometheusMode {
    #[default]
    Normal,
    /// The connection is refused or dropped.
    Stopped,
    /// A login page with status 200.
    LoginPage,
    /// A redirect to a login page.
    Redirect,
    /// A query timeout, with status 503.
    TimedOut,
    /// A truncated response body.
    Truncated,
    /// Status 429 during the first half of every four seconds, as from a full queue.
    Throttling,
}

/// How the sandbox's Prometheus behaves.
#[derive(Clone, Debug)]
pub struct PrometheusConfig {
    /// Scrape interval.
    pub interval: Duration,
    pub mode: PrometheusMode,
    /// Container samples have the time of the kubelet's refresh instead of the scrape, as in most stacks.
    pub has_kubelet_timestamps: bool,
    /// How long after its scrape a sample can be queried, as in a remote store.
    pub ingestion_delay: Duration,
    /// A second job scrapes everything, half an interval after the first.
    pub is_scraped_twice: bool,
    /// Without PSI, the pressure counters are always 0.
    pub has_psi: bool,
    /// Scraping stopped at this time.
    pub scraped_until: Option<Timestamp>,
    /// The names of metrics that have no samples, as if a relabeling rule dropped them.
    pub dropped: Vec<String>,
    /// Added to each response.
    pub warnings: Vec<String>,
    /// Series from a real server, which replace the simulated ones. A sample can be queried once its time has come.
    pub recorded: Option<Arc<Matrix>>,
}

impl Default for PrometheusConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(15),
            mode: PrometheusMode::Normal,
            has_kubelet_timestamps: false,
            ingestion_delay: Duration::ZERO,
            is_scraped_twice: false,
            has_psi: true,
            scraped_until: None,
            dropped: Vec::new(),
            warnings: Vec::new(),
            recorded: None,
        }
    }
}

impl PrometheusConfig {
    fn drops(&self, metric: &str) -> bool {
        self.dropped.iter().any(|dropped| dropped == metric)
    }

    /// The scrape jobs, each with the offset of its scrapes.
    fn jobs(&self) -> impl Iterator<Item = (&'static str, i64)> {
        let second = self.is_scraped_twice.then(|| ("duplicate", millis(self.interval) / 2));
        std::iter::once((KUBELET_JOB, 0)).chain(second)
    }
}

/// An HTTP response.
pub(crate) struct PrometheusReply {
    pub code: u16,
    pub content_type: &'static str,
    pub body: Bytes,
}

impl PrometheusReply {
    fn json(code: u16, value: &Value) -> Self {
        Self { code, content_type: "application/json", body: value.to_string().into() }
    }

    fn error(code: u16, kind: &str, message: &str) -> Self {
        Self::json(code, &json!({"status": "error", "errorType": kind, "error": message}))
    }

    fn plain(code: u16, content_type: &'static str, text: &'static str) -> Self {
        Self { code, content_type, body: Bytes::from_static(text.as_bytes()) }
    }
}

/// Handles a request for Prometheus: under `/prometheus`, or through the proxy of a Service with the Prometheus label.
/// `None` for any other request.
pub(super) fn handle(
    state: &SandboxState,
    request: &Request<Bytes>,
) -> Option<Result<PrometheusReply, ConnectionLost>> {
    let path = request.uri().path();
    if let Some(path) = path.strip_prefix("/prometheus/") {
        return Some(respond(state, request, path).ok_or(ConnectionLost));
    }
    let (namespace, rest) = path.strip_prefix("/api/v1/namespaces/")?.split_once("/services/")?;
    let (service, path) = rest.split_once("/proxy/")?;
    // The proxy path names the Service as `[https:]NAME[:PORT]`.
    let name = service.strip_prefix("https:").unwrap_or(service).split(':').next().unwrap_or_default();
    let api_error =
        |code, reason, message: &str| PrometheusReply::json(code, &StatusError::new(code, reason, message).body());
    Some(Ok(match state.get(&SERVICES, &Key::new(namespace, name)) {
        None => api_error(404, "NotFound", &format!("services {name:?} not found")),
        Some(object) if object["metadata"]["labels"]["app.kubernetes.io/name"] != "prometheus" => {
            api_error(503, "ServiceUnavailable", &format!("no endpoints available for service {name:?}"))
        }
        Some(_) => respond(state, request, path).unwrap_or_else(|| {
            let message = "error trying to reach service: dial tcp 192.0.2.2:9090: connect: connection refused";
            api_error(503, "ServiceUnavailable", message)
        }),
    }))
}

/// The response for a path relative to the root of Prometheus. `None` if it is stopped.
fn respond(state: &SandboxState, request: &Request<Bytes>, path: &str) -> Option<PrometheusReply> {
    let mode = state.prometheus.mode;
    Some(match mode {
        PrometheusMode::Stopped => return None,
        PrometheusMode::LoginPage => PrometheusReply::plain(200, "text/html", "<!doctype html><title>Sign in</title>"),
        PrometheusMode::Redirect => PrometheusReply::plain(302, "text/html", "<a href=\"/login\">Found</a>."),
        PrometheusMode::TimedOut => PrometheusReply::error(503, "timeout", "query timed out in expression evaluation"),
        PrometheusMode::Throttling if state.clock.wall().as_second() % 4 < 2 => {
            PrometheusReply::plain(429, "text/plain; charset=utf-8", "too many outstanding requests\n")
        }
        _ if path != "api/v1/query" && path != RANGE_QUERY_PATH => {
            PrometheusReply::plain(404, "text/plain; charset=utf-8", "404 page not found\n")
        }
        _ if !matches!(request.method().as_str(), "GET" | "POST") => {
            PrometheusReply::plain(405, "text/plain; charset=utf-8", "Method Not Allowed\n")
        }
        PrometheusMode::Normal | PrometheusMode::Truncated | PrometheusMode::Throttling => {
            let mut params = request::query(request.uri().query().unwrap_or_default());
            params.extend(request::query(&String::from_utf8_lossy(request.body())));
            let mut reply = query(state, path, &params);
            if mode == PrometheusMode::Truncated {
                reply.body.truncate(reply.body.len() / 2);
            }
            reply
        }
    })
}

fn query(state: &SandboxState, path: &str, params: &BTreeMap<String, String>) -> PrometheusReply {
    let data = if path == RANGE_QUERY_PATH { range_query(state, params) } else { instant_query(state, params) };
    let data = match data {
        Ok(data) => data,
        Err(message) => return PrometheusReply::error(400, "bad_data", &message),
    };

    let mut body = json!({"status": "success", "data": data});
    // The field is omitted when empty.
    if !state.prometheus.warnings.is_empty() {
        body["warnings"] = state.prometheus.warnings.clone().into();
    }
    PrometheusReply::json(200, &body)
}

fn instant_query(state: &SandboxState, params: &BTreeMap<String, String>) -> Result<Value, String> {
    let at =
        if params.contains_key("time") { time_parameter(params, "time")? } else { state.clock.wall().as_millisecond() };
    evaluate(state, params.get("query").map_or("", String::as_str), at).map_err(|reason| invalid("query", &reason))
}

fn range_query(state: &SandboxState, params: &BTreeMap<String, String>) -> Result<Value, String> {
    let start = time_parameter(params, "start")?;
    let end = time_parameter(params, "end")?;
    let step = time_parameter(params, "step")?.max(1);
    if end < start {
        return Err(invalid("end", "end timestamp must not be before start time"));
    }
    if (end - start) / step > MAX_STEPS {
        return Err("exceeded maximum resolution of 11,000 points per timeseries".to_owned());
    }

    let times = (0..=(end - start) / step).map(|index| start + index * step).collect::<Vec<_>>();
    let expression = parse(params.get("query").map_or("", String::as_str));
    let matrix = expression.and_then(|expression| evaluate::instant(&expression, &times, &storage(state)));
    Ok(encode(matrix.map_err(|reason| invalid("query", &reason))?, ResultType::Matrix, end))
}

fn storage(state: &SandboxState) -> impl Fn(&Selector, i64, i64) -> Matrix {
    |selector, start, end| match &state.prometheus.recorded {
        Some(recorded) => evaluate::select(recorded, selector, start, end.min(state.clock.wall().as_millisecond())),
        None => samples(state, selector, start, end),
    }
}

fn invalid(parameter: &str, reason: &str) -> String {
    format!("invalid parameter {parameter:?}: {reason}")
}

fn time_parameter(params: &BTreeMap<String, String>, name: &str) -> Result<i64, String> {
    let text = params.get(name).map_or("", String::as_str);
    let time = parse_time(text).ok_or_else(|| invalid(name, &format!("cannot parse {text:?} to a valid timestamp")))?;
    Ok(time.as_millisecond())
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let number = text.parse::<f64>().ok()?;
    #[expect(clippy::cast_possible_truncation, reason = "`as` saturates, and jiff refuses what is out of range")]
    let ms = (number * 1e3).trunc() as i64;
    Timestamp::from_millisecond(ms).ok()
}

/// A time in seconds as a JSON number: an integer, or up to three decimals.
#[expect(clippy::cast_precision_loss, reason = "Unix milliseconds fit in an f64 mantissa")]
fn seconds(ms: i64) -> Value {
    if ms % 1000 == 0 { (ms / 1000).into() } else { (ms as f64 / 1e3).into() }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX / 2)
}

/// The `data` of a query's response.
fn evaluate(state: &SandboxState, query: &str, at: i64) -> Result<Value, String> {
    if state.prometheus.recorded.is_none()
        && let Some(data) = histogram::evaluate(state, query, at)
    {
        return Ok(data);
    }
    let storage = storage(state);
    let scalar = |value: String| json!({"resultType": "scalar", "result": [seconds(at), value]});
    Ok(match &parse(query)? {
        Expression::Time => scalar(seconds(at).to_string()),
        Expression::Number(number) => scalar(number.to_string()),
        Expression::Select(selector) if selector.offset.is_zero() => {
            encode(storage(selector, at - selector.window(), at), ResultType::of(selector), at)
        }
        expression => encode(evaluate::instant(expression, &[at], &storage)?, ResultType::Vector, at),
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ResultType {
    /// All points of each series.
    Matrix,
    /// The last point of each series.
    Vector,
}

impl ResultType {
    fn of(selector: &Selector) -> Self {
        if selector.range.is_some() { Self::Matrix } else { Self::Vector }
    }
}

fn encode(matrix: Matrix, result_type: ResultType, at: i64) -> Value {
    let is_range = result_type == ResultType::Matrix;
    let point = |(at, value): (i64, f64)| json!([seconds(at), value.to_string()]);
    let series = matrix.into_iter().filter_map(|(labels, points)| {
        Some(if is_range {
            json!({"metric": labels, "values": points.into_iter().map(point).collect::<Value>()})
        } else {
            json!({"metric": labels, "value": point((at, points.last()?.1))})
        })
    });
    json!({"resultType": if is_range { "matrix" } else { "vector" }, "result": series.collect::<Value>()})
}

/// The selector's synthetic samples of predecessor pods (see `history.rs`), in `(start, end]`.
fn history_samples(state: &SandboxState, selector: &Selector, start: i64, end: i64) -> Matrix {
    let mut predecessors =
        state.meters.all().filter_map(|meter| Some((meter, meter.history.as_ref()?))).collect::<Vec<_>>();
    // Replicas have the same predecessor. Sorting makes it end when the first of them started.
    predecessors.sort_by_key(|(_, history)| history.until);
    let mut series = Matrix::new();
    for (meter, history) in predecessors {
        let is_measured = |metric: &str| state.prometheus.has_psi || !metric.starts_with("container_pressure_");
        for (metric, _) in METRICS.iter().filter(|(metric, _)| !state.prometheus.drops(metric) && is_measured(metric)) {
            let labels = labels(metric, meter, &[("pod", &history.pod), ("job", KUBELET_JOB)]);
            if selector.matches(&labels) {
                series.entry(labels).or_insert_with(|| history.samples(metric, start, end));
            }
        }
    }
    series.retain(|_, points| !points.is_empty());
    series
}

/// The selector's samples in `(start, end]`.
fn samples(state: &SandboxState, selector: &Selector, start: i64, end: i64) -> Matrix {
    let mut series = history_samples(state, selector, start, end);
    for meter in state.meters.all().filter(|meter| may_match(selector, meter)) {
        let mut instances = BTreeMap::<(String, &str), Vec<(i64, CadvisorSample)>>::new();
        for (job, offset) in state.prometheus.jobs() {
            for (at, sample) in container_samples(state, meter, offset, start, end) {
                instances.entry((sample.container_id.clone(), job)).or_default().push((at, sample));
            }
        }
        for ((id, job), instance_samples) in instances {
            for (metric, value) in METRICS.iter().filter(|(metric, _)| !state.prometheus.drops(metric)) {
                let points =
                    instance_samples.iter().filter_map(|(at, sample)| Some((*at, value(sample)?))).collect::<Vec<_>>();
                let labels = cadvisor_labels(metric, meter, &id, job);
                if selector.matches(&labels) && !points.is_empty() {
                    series.insert(labels, points);
                }
            }
        }
    }
    series
}

/// Checks only the namespace, pod and container labels, to skip most containers before computing their samples.
fn may_match(selector: &Selector, meter: &Meter) -> bool {
    let value = |label: &str| match label {
        "namespace" => Some(meter.namespace.as_str()),
        "pod" => Some(meter.pod.as_str()),
        "container" => Some(meter.container.as_str()),
        _ => None,
    };
    selector.matchers.iter().all(|matcher| value(&matcher.label).is_none_or(|value| matcher.matches(value)))
}

/// A container's samples from the kubelet in `(start, end]`.
fn container_samples(
    state: &SandboxState,
    meter: &Meter,
    offset: i64,
    start: i64,
    end: i64,
) -> Vec<(i64, CadvisorSample)> {
    let mut samples = if state.prometheus.has_kubelet_timestamps {
        // A later scrape can still bring a refresh from within the range.
        let times = scrape_times(state, meter, offset, start, end.saturating_add(MAX_REFRESH_AGE_MS));
        let refreshes = times.filter_map(|at| meter.scrape_refresh(at)).filter(|(at, _)| start < *at && *at <= end);
        refreshes.collect::<BTreeMap<_, _>>().into_iter().collect()
    } else {
        scrapes(state, meter, offset, start, end)
    };
    for (_, sample) in samples.iter_mut().filter(|_| !state.prometheus.has_psi) {
        (sample.waiting_seconds, sample.stalled_seconds) = (0.0, 0.0);
    }
    samples
}

/// A container's samples in `(start, end]`, at the times of their scrapes.
fn scrapes(state: &SandboxState, meter: &Meter, offset: i64, start: i64, end: i64) -> Vec<(i64, CadvisorSample)> {
    let times = scrape_times(state, meter, offset, start, end);
    times.filter_map(|at| Some((at.as_millisecond(), meter.scrape(at)?))).collect()
}

/// When the job with this offset scraped the container's node in `(start, end]`, as far as the store has the samples.
fn scrape_times(
    state: &SandboxState,
    meter: &Meter,
    offset: i64,
    start: i64,
    end: i64,
) -> impl Iterator<Item = Timestamp> + use<> {
    let interval = millis(state.prometheus.interval).max(1);
    // Like Prometheus, spread the scrapes of different nodes over the interval.
    let offset = offset + i64::try_from(fnv(&meter.node) % interval.unsigned_abs()).unwrap_or(0);
    let ingested_until = state.clock.wall().as_millisecond() - millis(state.prometheus.ingestion_delay);
    let end = end.min(ingested_until).min(state.prometheus.scraped_until.unwrap_or(Timestamp::MAX).as_millisecond());
    let start = start.max(meter.started().map_or(end, |started| started.as_millisecond() - 1));
    let first = (start - offset).div_euclid(interval) + 1;
    let times = (first..).map(move |index| index * interval + offset).take_while(move |at| *at <= end);
    times.filter_map(|at| Timestamp::from_millisecond(at).ok())
}

type Accessor = fn(&CadvisorSample) -> Option<f64>;

/// The exported metrics and their accessors.
const METRICS: [(&str, Accessor); 7] = [
    ("container_cpu_cfs_periods_total", |sample| sample.periods.map(|(periods, _)| periods)),
    ("container_cpu_cfs_throttled_periods_total", |sample| sample.periods.map(|(_, throttled)| throttled)),
    ("container_cpu_usage_seconds_total", |sample| Some(sample.cpu_seconds)),
    ("container_memory_working_set_bytes", |sample| Some(sample.memory)),
    ("container_oom_events_total", |sample| Some(sample.oom_kills)),
    ("container_pressure_cpu_waiting_seconds_total", |sample| Some(sample.waiting_seconds)),
    ("container_pressure_memory_stalled_seconds_total", |sample| Some(sample.stalled_seconds)),
];

/// The labels that identify a container's series, and `extra`. As in Prometheus, empty labels are omitted.
fn labels(metric: &str, meter: &Meter, extra: &[(&str, &str)]) -> Labels {
    let identity =
        [("__name__", metric), ("namespace", &meter.namespace), ("pod", &meter.pod), ("container", &meter.container)];
    let pairs = identity.iter().chain(extra).filter(|(_, value)| !value.is_empty());
    pairs.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn cadvisor_labels(metric: &str, meter: &Meter, container_id: &str, job: &str) -> Labels {
    let name = container_id.rsplit('/').next().unwrap_or_default();
    let cgroup = format!("/kubepods/burstable/pod{}/{name}", meter.uid);
    let extra = [("name", name), ("id", &cgroup), ("image", &meter.image), ("instance", &meter.node), ("job", job)];
    labels(metric, meter, &extra)
}
