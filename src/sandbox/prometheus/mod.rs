//! The sandbox's Prometheus: `/api/v1/query` over the container meters, with the responses and errors of Prometheus 3.
//! Samples are computed on demand rather than stored.

pub(crate) mod cadvisor;
mod evaluate;
mod http;
mod past;
pub(crate) mod promql;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use serde_json::{Value, json};

use self::cadvisor::{CadvisorSample, Meter};
use self::promql::{Expression, Selector, parse};
use super::apiserver::request;
use super::clock::fnv;
use super::state::SandboxState;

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

/// The lookback delta of an instant selector.
const LOOKBACK: Duration = Duration::from_mins(5);

/// How the Prometheus endpoint responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PrometheusMode {
    #[default]
    Normal,
    /// The connection is refused or dropped.
    Stopped,
    /// A login page with 200.
    LoginPage,
    /// A redirect to a login page.
    Redirect,
    /// 503 `timeout`.
    TimedOut,
    /// A truncated response body.
    Truncated,
}

/// How the sandbox's Prometheus behaves.
#[derive(Clone, Debug)]
pub struct PrometheusConfig {
    /// Scrape interval.
    pub interval: Duration,
    pub mode: PrometheusMode,
    /// Scraping stopped at this time.
    pub scraped_until: Option<Timestamp>,
    /// Metrics that ingestion drops.
    pub dropped: Vec<String>,
    /// Added to each response.
    pub warnings: Vec<String>,
    /// Extra labels on each series.
    pub labels: BTreeMap<String, String>,
}

impl Default for PrometheusConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(15),
            mode: PrometheusMode::Normal,
            scraped_until: None,
            dropped: Vec::new(),
            warnings: Vec::new(),
            labels: BTreeMap::new(),
        }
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

/// How a request reached Prometheus, with the path relative to its root.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PrometheusRoute<'a> {
    Direct(&'a str),
    /// Through the API server's service proxy, which returns 503 if the backend is down.
    Proxied(&'a str),
}

impl PrometheusRoute<'_> {
    fn refused(self) -> Option<PrometheusReply> {
        match self {
            Self::Direct(_) => None,
            Self::Proxied(_) => {
                let message = "error trying to reach service: dial tcp 192.0.2.2:9090: connect: connection refused";
                Some(status(503, "ServiceUnavailable", message))
            }
        }
    }
}

fn status(code: u16, reason: &str, message: &str) -> PrometheusReply {
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message,
        "reason": reason, "code": code});
    PrometheusReply::json(code, &body)
}

/// Routes a request for Prometheus: under `/prometheus`, or through the proxy of a Service with the Prometheus label.
/// `None` for any other request.
pub(super) fn route<'a>(state: &SandboxState, path: &'a str) -> Option<Result<PrometheusRoute<'a>, PrometheusReply>> {
    if let Some(rest) = path.strip_prefix("/prometheus/") {
        return Some(Ok(PrometheusRoute::Direct(rest)));
    }
    let rest = path.strip_prefix("/api/v1/namespaces/")?;
    let (namespace, rest) = rest.split_once("/services/")?;
    let (service, rest) = rest.split_once("/proxy/")?;
    let service = service.strip_prefix("https:").unwrap_or(service);
    let name = service.split(':').next().unwrap_or_default();
    let key = (namespace.to_owned(), name.to_owned());
    Some(match state.get(&super::apiserver::registry::SERVICES, &key) {
        None => Err(status(404, "NotFound", &format!("services {name:?} not found"))),
        Some(object) if object["metadata"]["labels"]["app.kubernetes.io/name"] != "prometheus" => {
            Err(status(503, "ServiceUnavailable", &format!("no endpoints available for service {name:?}")))
        }
        Some(_) => Ok(PrometheusRoute::Proxied(rest)),
    })
}

/// Handles a request. `None` drops the connection.
pub(super) fn handle(
    state: &SandboxState,
    method: &str,
    route: PrometheusRoute<'_>,
    query: &str,
    body: &[u8],
) -> Option<PrometheusReply> {
    let path = match route {
        PrometheusRoute::Direct(path) | PrometheusRoute::Proxied(path) => path,
    };
    match state.prometheus.mode {
        PrometheusMode::Stopped => return route.refused(),
        PrometheusMode::LoginPage => {
            return Some(PrometheusReply::plain(200, "text/html", "<!doctype html><title>Sign in</title>"));
        }
        PrometheusMode::Redirect => {
            return Some(PrometheusReply::plain(302, "text/html", "<a href=\"/login\">Found</a>."));
        }
        PrometheusMode::TimedOut => {
            return Some(PrometheusReply::error(503, "timeout", "query timed out in expression evaluation"));
        }
        PrometheusMode::Normal | PrometheusMode::Truncated => {}
    }
    if path != "api/v1/query" {
        return Some(PrometheusReply::plain(404, "text/plain; charset=utf-8", "404 page not found\n"));
    }
    if !matches!(method, "GET" | "POST") {
        return Some(PrometheusReply::plain(405, "text/plain; charset=utf-8", "Method Not Allowed\n"));
    }
    let mut params = request::query(query);
    params.extend(request::query(&String::from_utf8_lossy(body)));
    let mut reply = evaluate(state, &params);
    if state.prometheus.mode == PrometheusMode::Truncated {
        reply.body.truncate(reply.body.len() / 2);
    }
    Some(reply)
}

fn evaluate(state: &SandboxState, params: &BTreeMap<String, String>) -> PrometheusReply {
    let now = state.clock.wall();
    let bad_parameter = |parameter: &str, reason: &str| {
        PrometheusReply::error(400, "bad_data", &format!("invalid parameter {parameter:?}: {reason}"))
    };
    let at = match params.get("time").map(|text| parse_time(text).ok_or(text)) {
        None => now,
        Some(Ok(at)) => at,
        Some(Err(text)) => return bad_parameter("time", &format!("cannot parse {text:?} to a valid timestamp")),
    };
    let empty = String::new();
    let query = params.get("query").unwrap_or(&empty);
    if let Some((kind, result)) = http::evaluate(state, query, at) {
        return success(state, kind, &result);
    }
    let expression = match parse(query) {
        Ok(expression) => expression,
        Err(reason) => return bad_parameter("query", &reason),
    };
    let (kind, result) = match expression {
        Expression::Time => ("scalar", json!([seconds(at), seconds(at).to_string()])),
        Expression::Number(number) => ("scalar", json!([seconds(at), number.to_string()])),
        Expression::Select(selector) if selector.offset.is_zero() => {
            let kind = if selector.range.is_some() { "matrix" } else { "vector" };
            (kind, select(state, &selector, at, now))
        }
        expression => match compute(state, &expression, at, now) {
            Ok(result) => result,
            Err(reason) => return bad_parameter("query", &reason),
        },
    };
    success(state, kind, &result)
}

fn success(state: &SandboxState, kind: &str, result: &Value) -> PrometheusReply {
    let mut body = json!({"status": "success", "data": {"resultType": kind, "result": result}});
    // The field is omitted when empty.
    if !state.prometheus.warnings.is_empty() {
        body["warnings"] = state.prometheus.warnings.clone().into();
    }
    PrometheusReply::json(200, &body)
}

fn parse_time(text: &str) -> Option<Timestamp> {
    let number = text.parse::<f64>().ok()?;
    #[expect(clippy::cast_possible_truncation, reason = "`as` saturates, and jiff refuses what is out of range")]
    let ms = (number * 1e3).trunc() as i64;
    Timestamp::from_millisecond(ms).ok()
}

/// A JSON number: an integer, or up to three decimals.
#[expect(clippy::cast_precision_loss, reason = "Unix milliseconds fit in an f64 mantissa")]
fn seconds(at: Timestamp) -> serde_json::Number {
    let ms = at.as_millisecond();
    if ms % 1000 == 0 {
        return (ms / 1000).into();
    }
    serde_json::Number::from_f64(ms as f64 / 1e3).unwrap_or_else(|| (ms / 1000).into())
}

type Labels = BTreeMap<String, String>;

type Samples = BTreeMap<Labels, Vec<(Timestamp, f64)>>;

/// The result type and result of anything but a plain selector.
fn compute(
    state: &SandboxState,
    expression: &Expression,
    at: Timestamp,
    now: Timestamp,
) -> Result<(&'static str, Value), String> {
    let timestamp = |ms| Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MIN);
    let storage = |selector: &Selector, start: i64, end: i64| {
        let series =
            samples(state, selector, timestamp(end), Duration::from_millis(end.abs_diff(start)), now).into_iter();
        series
            .map(|(labels, points)| (labels, points.iter().map(|(at, value)| (at.as_millisecond(), *value)).collect()))
            .collect()
    };
    let (ms, is_range) = (at.as_millisecond(), matches!(expression, Expression::Subquery { .. }));
    let matrix = if is_range {
        evaluate::range(expression, ms, ms, &storage)?.0
    } else {
        evaluate::instant(expression, &[ms], &storage)?
    };
    let series = matrix
        .into_iter()
        .map(|(labels, points)| (labels, points.iter().map(|(ms, value)| (timestamp(*ms), *value)).collect()));
    Ok((if is_range { "matrix" } else { "vector" }, encode(series.collect(), is_range, at)))
}

fn select(state: &SandboxState, selector: &Selector, at: Timestamp, now: Timestamp) -> Value {
    encode(samples(state, selector, at, selector.range.unwrap_or(LOOKBACK), now), selector.range.is_some(), at)
}

/// The samples from before the sandbox started, in `(at - window, at]`.
fn past_samples(state: &SandboxState, selector: &Selector, at: Timestamp, window: Duration) -> Samples {
    let mut predecessors =
        state.meters.all().filter_map(|meter| Some((meter, meter.past.as_ref()?))).collect::<Vec<_>>();
    // Replicas share a predecessor, which ended when the first of them started.
    predecessors.sort_by_key(|(_, past)| past.until);
    let (end, mut series) = (at.as_millisecond(), Samples::new());
    let start = end.saturating_sub(i64::try_from(window.as_millis()).unwrap_or(i64::MAX / 2));
    for (meter, past) in predecessors {
        for (metric, _) in
            METRICS.iter().filter(|(metric, _)| !state.prometheus.dropped.iter().any(|dropped| dropped == metric))
        {
            let identity = [
                ("__name__", *metric),
                ("namespace", &meter.namespace),
                ("pod", &past.pod),
                ("container", &meter.container),
            ];
            let mut labels = state.prometheus.labels.clone();
            labels.extend(identity.map(|(name, value)| (name.to_owned(), value.to_owned())));
            if selector
                .matchers
                .iter()
                .all(|matcher| matcher.matches(labels.get(&matcher.label).map_or("", String::as_str)))
            {
                series.entry(labels).or_insert_with(|| past.samples(metric, start, end));
            }
        }
    }
    series.retain(|_, points| !points.is_empty());
    series
}

/// The selector's samples in `(at - window, at]`.
fn samples(state: &SandboxState, selector: &Selector, at: Timestamp, window: Duration, now: Timestamp) -> Samples {
    let mut series = past_samples(state, selector, at, window);
    for meter in state.meters.all().filter(|meter| may_match(selector, meter)) {
        let mut instances = BTreeMap::<String, Vec<(Timestamp, CadvisorSample)>>::new();
        for scraped in scrapes(state, meter, at, window, now) {
            if let Some(sample) = meter.scrape(scraped) {
                instances.entry(sample.id.clone()).or_default().push((scraped, sample));
            }
        }
        for (id, instance_samples) in instances {
            for (metric, value) in METRICS {
                let points =
                    instance_samples.iter().filter_map(|(at, sample)| Some((*at, value(sample)?))).collect::<Vec<_>>();
                let labels = labels(state, meter, &id, metric);
                let label = |name: &str| labels.get(name).map(String::as_str).unwrap_or_default();
                let is_selected = selector.matchers.iter().all(|matcher| matcher.matches(label(&matcher.label)));
                if is_selected
                    && !points.is_empty()
                    && !state.prometheus.dropped.iter().any(|dropped| dropped == metric)
                {
                    series.insert(labels, points);
                }
            }
        }
    }
    series
}

fn encode(samples: Samples, is_range: bool, at: Timestamp) -> Value {
    let point = |(at, value): &(Timestamp, f64)| json!([seconds(*at), value.to_string()]);
    let series = samples.into_iter().filter_map(|(labels, points)| {
        Some(if is_range {
            json!({"metric": labels, "values": points.iter().map(point).collect::<Vec<_>>()})
        } else {
            json!({"metric": labels, "value": json!([seconds(at), points.last()?.1.to_string()])})
        })
    });
    series.collect()
}

/// A cheap prefilter, since most containers in a large cluster do not match.
fn may_match(selector: &Selector, meter: &Meter) -> bool {
    let value = |label: &str| match label {
        "namespace" => Some(meter.namespace.as_str()),
        "pod" => Some(meter.pod.as_str()),
        "container" => Some(meter.container.as_str()),
        _ => None,
    };
    selector.matchers.iter().all(|matcher| value(&matcher.label).is_none_or(|value| matcher.matches(value)))
}

/// The scrape times of a container's node in `(at - window, at]`.
fn scrapes(
    state: &SandboxState,
    meter: &Meter,
    at: Timestamp,
    window: Duration,
    now: Timestamp,
) -> impl Iterator<Item = Timestamp> + use<> {
    let config = &state.prometheus;
    let interval = i64::try_from(config.interval.as_millis()).unwrap_or(i64::MAX).max(1);
    let offset = i64::try_from(fnv(&meter.node) % u64::try_from(interval).unwrap_or(1)).unwrap_or(0);
    let end = [Some(at), Some(now), config.scraped_until].into_iter().flatten().min().unwrap_or(at).as_millisecond();
    let start = at.as_millisecond() - i64::try_from(window.as_millis()).unwrap_or(0);
    let start = start.max(meter.started().map_or(end, |started| started.as_millisecond() - 1));
    let first = (start - offset).div_euclid(interval) + 1;
    (first..)
        .map(move |k| k * interval + offset)
        .take_while(move |ms| *ms <= end)
        .filter_map(|ms| Timestamp::from_millisecond(ms).ok())
}

type Accessor = fn(&CadvisorSample) -> Option<f64>;

/// The exported metrics and their accessors.
const METRICS: [(&str, Accessor); 6] = [
    ("container_cpu_cfs_periods_total", |sample| sample.periods.map(|(periods, _)| periods)),
    ("container_cpu_cfs_throttled_periods_total", |sample| sample.periods.map(|(_, throttled)| throttled)),
    ("container_cpu_usage_seconds_total", |sample| Some(sample.usage_seconds)),
    ("container_memory_working_set_bytes", |sample| Some(sample.memory)),
    ("container_oom_events_total", |sample| Some(sample.oom_kills)),
    // Under cgroup v2, throttling counts as waiting for CPU.
    ("container_pressure_cpu_waiting_seconds_total", |sample| Some(sample.throttled_seconds)),
];

fn labels(state: &SandboxState, meter: &Meter, id: &str, metric: &str) -> Labels {
    let runtime_id = id.rsplit('/').next().unwrap_or_default();
    let mut labels = Labels::from(
        [
            ("__name__", metric),
            ("container", &meter.container),
            ("id", &format!("/kubepods/burstable/pod{}/{runtime_id}", meter.uid)),
            ("image", &meter.image),
            ("instance", &meter.node),
            ("job", "kubelet"),
            ("name", runtime_id),
            ("namespace", &meter.namespace),
            ("pod", &meter.pod),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    labels.extend(state.prometheus.labels.clone());
    labels
}
