//! HTTP server metrics: the supported presets, their queries, and a pod's request counts.
//!
//! The request counter is read raw, like the kubelet's counters, so that stale and missing data is visible. Histogram
//! buckets multiply the number of series, so the server sums them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::expected::ExpectedPod;
use super::sample::SampleState;
use super::selector::SeriesSelector;
use super::series::{Labels, Series, round_to_u64};
use super::window::{SeriesIndex, Window};

/// Fewer requests in a window are inconclusive. Default liveness and readiness probes alone make 60 in five minutes.
pub(crate) const MIN_REQUESTS: u64 = 100;

/// The z-score of the one-sided confidence bounds: 97.7 % confidence.
pub(crate) const Z_SCORE: f64 = 2.0;

/// The metrics of one instrumentation.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Preset {
    pub name: &'static str,
    /// Counts responses, with a label for their status.
    pub counter: &'static str,
    /// The duration histogram, without `_bucket` or `_sum`.
    pub histogram: &'static str,
    /// Milliseconds per unit of the histogram.
    pub unit_ms: u16,
    /// A label matcher for the requests that the pod served, as opposed to those it sent.
    inbound: Option<&'static str>,
    /// Other common names of the namespace and pod labels.
    aliases: &'static [LabelAlias],
}

/// Names of the namespace and pod labels.
type LabelAlias = (&'static str, &'static str);

/// Resource attributes that an OTLP receiver promotes to labels.
const OTLP: LabelAlias = ("k8s_namespace_name", "k8s_pod_name");
/// Scrape configurations derived from Prometheus's Kubernetes example.
const KUBERNETES_SD: LabelAlias = ("kubernetes_namespace", "kubernetes_pod_name");

/// In order of preference. Meshes come first, because a proxy also measures how long a request waits for a throttled
/// process.
const PRESETS: &[Preset] = &[
    Preset {
        name: "Istio",
        counter: "istio_requests_total",
        histogram: "istio_request_duration_milliseconds",
        unit_ms: 1,
        inbound: Some(r#"reporter="destination""#),
        aliases: &[KUBERNETES_SD],
    },
    Preset {
        name: "Linkerd",
        counter: "response_total",
        histogram: "response_latency_ms",
        unit_ms: 1,
        inbound: Some(r#"direction="inbound""#),
        aliases: &[],
    },
    opentelemetry("http_server_request_duration_seconds_count", "http_server_request_duration_seconds", 1000),
    // The JavaScript SDK's Prometheus exporter does not append the unit.
    opentelemetry("http_server_request_duration_count", "http_server_request_duration", 1000),
    // Semantic conventions 1.20 and earlier, still the default of some SDKs.
    opentelemetry("http_server_duration_milliseconds_count", "http_server_duration_milliseconds", 1),
    Preset {
        name: "Prometheus client",
        counter: "http_request_duration_seconds_count",
        histogram: "http_request_duration_seconds",
        unit_ms: 1000,
        inbound: None,
        aliases: &[KUBERNETES_SD],
    },
];

const fn opentelemetry(counter: &'static str, histogram: &'static str, unit_ms: u16) -> Preset {
    Preset { name: "OpenTelemetry", counter, histogram, unit_ms, inbound: None, aliases: &[OTLP] }
}

/// The HTTP metrics that preflight found for a workload, as stored with the run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HttpMetrics {
    /// Identifies the preset.
    pub histogram: String,
    /// Set if the pod label's name differs from the one on the kubelet's metrics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_label: Option<String>,
}

/// A preset, and the names of its namespace and pod labels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HttpSource {
    pub preset: &'static Preset,
    /// `None` if the labels have the same names as on the kubelet's metrics.
    alias: Option<LabelAlias>,
}

impl HttpSource {
    /// Every source to look for, in order of preference.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        PRESETS.iter().flat_map(|preset| {
            let aliases = std::iter::once(None).chain(preset.aliases.iter().copied().map(Some));
            aliases.map(move |alias| Self { preset, alias })
        })
    }

    /// The source that a run stored. The stored text is never put into a query, because a record is untrusted.
    pub(crate) fn from_stored(stored: &HttpMetrics) -> Option<Self> {
        Self::all().find(|source| source.to_stored() == *stored)
    }

    pub(crate) fn to_stored(self) -> HttpMetrics {
        let pod_label = self.alias.map(|(_, pod)| pod.to_owned());
        HttpMetrics { histogram: self.preset.histogram.to_owned(), pod_label }
    }

    pub(crate) fn pod_name(self, labels: &Labels) -> &str {
        if self.alias.is_some() { &labels.pod_alias } else { &labels.pod }
    }

    fn label_names<'a>(self, selector: &SeriesSelector<'a>) -> (&'a str, &'a str) {
        let names = &selector.source.label_names;
        self.alias.unwrap_or((&names.namespace, &names.pod))
    }

    fn series_selector(self, metric: &str, selector: &SeriesSelector<'_>) -> String {
        let (namespace, pod) = self.label_names(selector);
        format!("{metric}{{{}}}", selector.pod_matchers(namespace, pod, self.preset.inbound))
    }

    /// An instant query that has a result if the pods have these metrics.
    pub(crate) fn probe_query(self, selector: &SeriesSelector<'_>) -> String {
        self.series_selector(self.preset.counter, selector)
    }

    pub(crate) fn counter_query(self, selector: &SeriesSelector<'_>) -> String {
        format!("{}[{}]", self.probe_query(selector), selector.lookback_text())
    }

    /// Each pod's cumulative bucket counts and total duration in the window.
    pub(crate) fn histogram_queries(self, selector: &SeriesSelector<'_>) -> [String; 2] {
        let (_, pod) = self.label_names(selector);
        [("bucket", ",le"), ("sum", "")].map(|(suffix, grouping)| {
            let series = self.series_selector(&format!("{}_{suffix}", self.preset.histogram), selector);
            format!("sum by ({pod}{grouping}) (increase({series}[{}]))", selector.lookback_text())
        })
    }

    /// The pod's requests in the window, or the reason why they are unknown.
    pub(crate) fn requests(
        self,
        pod: &ExpectedPod,
        index: &SeriesIndex<'_>,
        window: &Window,
    ) -> Result<Requests, SampleState> {
        // A start after the window's end does not invalidate the window, so a restarted pod keeps its baseline.
        let in_window = |started| started > window.latest_valid_start() && started <= window.end;
        if pod.containers.values().any(|container| !container.running || container.started.is_some_and(in_window)) {
            return Err(SampleState::Restarted);
        }
        let counters = index.of_pod(&pod.name).filter(|series| &*series.labels.metric == self.preset.counter);
        let counters = counters.collect::<Vec<_>>();
        let clusters = counters.iter().map(|series| &series.labels.cluster).collect::<BTreeSet<_>>().len();
        if clusters > 1 {
            return Err(SampleState::ambiguous(clusters));
        }
        let longest = counters.iter().max_by_key(|series| series.summary.span_ms()).ok_or(SampleState::NoSeries)?;
        window.check_freshness(&longest.summary)?;
        window.check_coverage(&longest.summary)?;
        // Client libraries create a series on first use, so the first value of a new series counts as an increase.
        // Otherwise a burst of errors would be missed.
        let increase = |series: &Series| {
            let is_new = series.summary.first.at > longest.summary.first.at;
            round_to_u64(series.summary.increase + if is_new { series.summary.first.value } else { 0.0 })
        };
        let sum = |include: fn(Option<bool>) -> bool| {
            let included = counters.iter().filter(|series| include(series.labels.is_server_error));
            included.fold(0_u64, |sum, series| sum.saturating_add(increase(series)))
        };
        let has_status = counters.iter().any(|series| series.labels.is_server_error.is_some());
        Ok(Requests {
            total: sum(|_| true),
            failed: has_status.then(|| sum(|is_error| is_error == Some(true))),
            samples: longest.summary.samples,
        })
    }
}

/// One pod's requests in one window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Requests {
    pub total: u64,
    /// `None` if the counter has no status label.
    pub failed: Option<u64>,
    /// The number of points in the longest counter series.
    pub samples: u32,
}

/// Whether this label is one of the presets' other names for the pod label.
pub(crate) fn is_pod_alias(name: &str) -> bool {
    [OTLP, KUBERNETES_SD].iter().any(|(_, pod_label)| *pod_label == name)
}

/// Whether a label marks its responses as server errors; `None` if it is not a status label.
pub(crate) fn is_server_error(name: &str, value: &str) -> Option<bool> {
    match name {
        // Istio reports 0 if the client disconnected before the response, as on a timeout.
        "response_code" if value == "0" => Some(true),
        // `500`, or `5xx` where statuses are grouped.
        "http_response_status_code" | "http_status_code" | "response_code" | "status_code" | "status" | "code" => {
            (value.len() == 3 && value.starts_with(|first: char| first.is_ascii_digit()))
                .then(|| value.starts_with('5'))
        }
        // UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS.
        "grpc_response_status" => Some(matches!(value, "2" | "4" | "12" | "13" | "14" | "15")),
        "classification" => Some(value == "failure"),
        // OpenTelemetry sets it only on failed requests, including those without a response.
        "error_type" => Some(!value.is_empty()),
        _ => None,
    }
}

/// A count as a float, for statistics.
#[expect(clippy::cast_precision_loss, reason = "request counts are far below 2^53")]
pub(crate) const fn to_float(count: u64) -> f64 {
    count as f64
}
