//! HTTP server metrics: the supported presets, their queries, and a pod's request counts.
//!
//! The request counter is read raw, like the kubelet's counters, so that stale and missing data is visible. Histogram
//! buckets multiply the number of series, so the server sums them.

pub(crate) mod histogram;
pub(crate) mod traffic;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use self::traffic::Requests;
use super::series::{Labels, Series};
use crate::core::analysis::measurement::expected::ExpectedPod;
use crate::core::analysis::measurement::sample::SampleState;
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::series::selector::{SeriesSelector, label};

/// Fewer requests in a window are inconclusive. Default probes on a path that kapr does not know make 60 in five minutes.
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
        name: "Spring Boot",
        counter: "http_server_requests_seconds_count",
        histogram: "http_server_requests_seconds",
        unit_ms: 1000,
        inbound: None,
        aliases: &[KUBERNETES_SD],
    },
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

    fn matchers(self, selector: &SeriesSelector<'_>) -> String {
        let (namespace, pod) = self.label_names(selector);
        selector.pod_matchers(namespace, pod, self.preset.inbound)
    }

    /// An instant query that has a result if the pods have these metrics.
    pub(crate) fn probe_query(self, selector: &SeriesSelector<'_>) -> String {
        format!("{}{{{}}}", self.preset.counter, self.matchers(selector))
    }

    pub(crate) fn counter_query(self, selector: &SeriesSelector<'_>) -> String {
        format!("{}[{}]", self.probe_query(selector), selector.lookback_text())
    }

    /// Each pod's cumulative bucket counts and total duration in the window. Duplicate series multiply both, which
    /// changes no quantile.
    pub(crate) fn histogram_queries(self, selector: &SeriesSelector<'_>) -> [String; 2] {
        let pod = label(self.label_names(selector).1);
        let matchers =
            std::iter::once(self.matchers(selector)).chain(traffic::matchers()).collect::<Vec<_>>().join(",");
        [("bucket", ",le"), ("sum", "")].map(|(suffix, grouping)| {
            let series = format!("{}_{suffix}{{{matchers}}}", self.preset.histogram);
            format!("sum by ({pod}{grouping}) (increase({series}[{}]))", selector.lookback_text())
        })
    }

    /// The pod's requests in the window, or the reason why they are unknown.
    pub(crate) fn requests<'a>(
        self,
        pod: &'a ExpectedPod,
        index: &'a SeriesIndex<'_>,
        window: &Window,
    ) -> Result<Requests<'a>, SampleState> {
        // A start after the window's end does not invalidate the window, so a restarted pod keeps its baseline.
        let in_window = |started| started > window.latest_valid_start() && started <= window.end;
        if pod.containers.values().any(|container| !container.running || container.started.is_some_and(in_window)) {
            return Err(SampleState::Restarted);
        }
        let counters = self.counters(pod, index);
        let clusters = counters.iter().map(|series| &series.labels.cluster).collect::<BTreeSet<_>>().len();
        if clusters > 1 {
            return Err(SampleState::ambiguous(clusters));
        }
        let requests = Requests::count(&counters).ok_or(SampleState::NoSeries)?;
        window.check_freshness(requests.longest)?;
        window.check_coverage(requests.longest)?;
        Ok(requests)
    }

    /// The pod's requests in the result, however little of the window it covers.
    pub(crate) fn unchecked_requests<'a>(
        self,
        pod: &'a ExpectedPod,
        index: &'a SeriesIndex<'_>,
    ) -> Option<Requests<'a>> {
        Requests::count(&self.counters(pod, index))
    }

    fn counters<'a>(self, pod: &'a ExpectedPod, index: &'a SeriesIndex<'_>) -> Vec<&'a Series> {
        index.of_pod(&pod.name).filter(|series| &*series.labels.metric == self.preset.counter).collect()
    }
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
