//! Query results. Each series is reduced to a few numbers as it arrives, so the size of a result does not depend on
//! the scrape interval. Only the usage history keeps all points.
//!
//! The response is parsed as a stream: 5,000 pods with two containers (60 MB and more of text) took 20 MB of memory.

pub(crate) mod metric_names;
pub(crate) mod pod_names;
pub mod selector;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::http;
use super::source::LabelNames;
use crate::core::analysis::http::traffic;
use crate::core::analysis::source::store_message::StoreProblem;

/// One sample of a series.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Point {
    pub at: Timestamp,
    pub value: f64,
}

/// A summary of one series over the window, usable as a counter or a gauge.
#[derive(Clone, PartialEq, Debug)]
pub struct SeriesSummary {
    pub first: Point,
    pub last: Point,
    /// Points in the window.
    pub samples: u32,
    /// One plus the number of times the value changed. Scrapes repeat a value until the exporter refreshes it.
    pub refreshes: u32,
    /// Counter resets: how often the value decreased.
    pub resets: u32,
    /// The counter's increase from first to last sample, corrected for resets and not extrapolated.
    pub increase: f64,
    /// The maximum value, and when it first occurred.
    pub max: f64,
    pub max_at: Timestamp,
}

impl SeriesSummary {
    pub fn new(point: Point) -> Self {
        Self {
            first: point,
            last: point,
            samples: 1,
            refreshes: 1,
            resets: 0,
            increase: 0.0,
            max: point.value,
            max_at: point.at,
        }
    }

    /// Ignores non-finite and out-of-order points; `None` if no point remains.
    pub fn of(points: impl IntoIterator<Item = Point>) -> Option<Self> {
        let mut points = points.into_iter().filter(|point| point.value.is_finite());
        let mut summary = Self::new(points.next()?);
        points.for_each(|point| summary.push(point));
        Some(summary)
    }

    fn push(&mut self, point: Point) {
        if point.at <= self.last.at {
            return;
        }
        self.samples += 1;
        match point.value.total_cmp(&self.last.value) {
            Ordering::Less => {
                self.resets += 1;
                self.refreshes += 1;
                self.increase += point.value;
            }
            Ordering::Greater => {
                self.refreshes += 1;
                self.increase += point.value - self.last.value;
            }
            Ordering::Equal => {}
        }
        if point.value > self.max {
            (self.max, self.max_at) = (point.value, point.at);
        }
        self.last = point;
    }

    /// Milliseconds between the first and the last point.
    pub(crate) fn span_ms(&self) -> u64 {
        u64::try_from(self.last.at.as_millisecond() - self.first.at.as_millisecond()).unwrap_or(0)
    }

    /// The mean sample interval in milliseconds; `None` for a single point.
    pub(crate) fn spacing_ms(&self) -> Option<u64> {
        self.span_ms().checked_div(u64::from(self.samples - 1))
    }

    pub fn rounded_increase(&self) -> u64 {
        round_to_u64(self.increase)
    }

    /// The increase per second in thousandths, such as millicores; `None` for a single point.
    pub(crate) fn thousandths_per_second(&self) -> Option<u64> {
        round_to_u64(self.increase * 1e6).checked_div(self.span_ms())
    }

    /// The increase in thousandths, such as CPU milliseconds.
    pub(crate) fn thousandths(&self) -> u64 {
        round_to_u64(self.increase * 1e3)
    }
}

/// Rounds to the nearest `u64`, saturating at both ends.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "`as` saturates, as intended")]
pub(crate) fn round_to_u64(value: f64) -> u64 {
    value.round() as u64
}

/// The label that usage history queries add to group pods by workload.
pub(crate) const WORKLOAD_LABEL: &str = "kapr_workload";

/// The labels that kapr uses, and a fingerprint of the rest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Labels {
    /// `__name__`.
    pub metric: Box<str>,
    pub namespace: Box<str>,
    /// The value of `WORKLOAD_LABEL`; empty outside usage history queries.
    pub workload: Box<str>,
    pub pod: Box<str>,
    pub container: Box<str>,
    /// The cgroup path, which changes on restart. Empty if ingestion drops it.
    pub id: Box<str>,
    /// Set by stores that hold several clusters.
    pub cluster: Box<str>,
    /// The pod name from an alternative label, such as `k8s_pod_name`, which application metrics often use.
    pub pod_alias: Box<str>,
    /// The upper bound of a histogram bucket.
    pub le: Box<str>,
    /// Whether the series counts server errors; `None` without a status label.
    pub is_server_error: Option<bool>,
    /// The request path, if a label has it.
    pub path: Box<str>,
    /// The series counts a mesh's own requests.
    pub is_mesh_internal: bool,
    /// Fingerprint of `instance`, the scraped address; 0 without one.
    pub instance: u64,
    /// Fingerprint of the labels that name the scrape job and the server's replica.
    pub scraper: u64,
    /// Fingerprint of all labels that have no text field above.
    pub fingerprint: u64,
    /// The labels that do not name the container, as text. Only history queries keep them.
    pub all: BTreeMap<Box<str>, Box<str>>,
}

/// The labels that differ between two copies of a series, and that no application uses for anything else.
const SCRAPER_LABELS: [&str; 6] =
    ["job", "prometheus", "prometheus_replica", "replica", "__replica__", "receive_replica"];

impl Labels {
    /// Sets one label. `names` says which labels hold the namespace, pod and container.
    pub fn set(&mut self, names: &LabelNames, name: &str, value: &str) {
        self.classify(name, value);
        match name {
            "le" => self.le = value.into(),
            "__name__" => self.metric = value.into(),
            WORKLOAD_LABEL => self.workload = value.into(),
            _ if name == names.namespace => self.namespace = value.into(),
            _ if name == names.pod => self.pod = value.into(),
            _ if name == names.container => self.container = value.into(),
            "id" => self.id = value.into(),
            "cluster" => self.cluster = value.into(),
            _ => self.fingerprint = self.fingerprint.wrapping_add(fingerprint(name, value)),
        }
    }

    pub(crate) fn keep(&mut self, names: &LabelNames, name: &str, value: &str) {
        if ![names.namespace.as_str(), &names.pod, &names.container, WORKLOAD_LABEL, "__name__", "le"].contains(&name) {
            self.all.insert(name.into(), value.into());
        }
    }

    /// A label that [`Self::keep`] has kept.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all.get(name).map(|value| &**value)
    }

    /// Sets the fields that several labels can supply.
    fn classify(&mut self, name: &str, value: &str) {
        // OpenTelemetry's attributes may keep their dots.
        let name = &*if name.contains('.') { Cow::Owned(name.replace('.', "_")) } else { Cow::Borrowed(name) };
        // With several status labels, an error wins: `None < Some(false) < Some(true)`.
        self.is_server_error = self.is_server_error.max(http::is_server_error(name, value));
        self.is_mesh_internal |= traffic::is_mesh_internal(name, value);
        if http::is_pod_alias(name) {
            self.pod_alias = value.into();
        } else if traffic::is_path(name, value) {
            self.path = value.into();
        } else if name == "instance" {
            self.instance = fingerprint(name, value);
        } else if SCRAPER_LABELS.contains(&name) {
            self.scraper = self.scraper.wrapping_add(fingerprint(name, value));
        }
    }
}

/// FNV-1a over name and value. Fingerprints are summed, so label order does not matter.
fn fingerprint(name: &str, value: &str) -> u64 {
    let bytes = name.bytes().chain(std::iter::once(0)).chain(value.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

#[derive(Clone, PartialEq, Debug)]
pub struct Series {
    pub labels: Labels,
    pub summary: SeriesSummary,
}

/// A successful query result with the server's warnings.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct QueryResult {
    pub series: Vec<Series>,
    /// Warnings mean that the result may be partial, which prevents a pass.
    pub warnings: Vec<String>,
}

impl QueryResult {
    /// Merges the result of another query, deduplicating warnings.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.series.extend(other.series);
        for warning in other.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
        self
    }
}

/// A query whose points are all kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryQuery {
    pub expression: String,
    pub evaluation: Evaluation,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evaluation {
    At(Timestamp),
    /// Both times are multiples of `step`.
    Range {
        first: Timestamp,
        last: Timestamp,
        step: Duration,
    },
}

/// Like [`Point`], in the form that is cheap for millions of them. Its value is finite.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Sample {
    /// Since 1970.
    pub millis: i64,
    pub value: f64,
}

impl Sample {
    pub(crate) fn time(self) -> Timestamp {
        Timestamp::from_millisecond(self.millis).unwrap_or(Timestamp::MIN)
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct HistorySeries {
    pub labels: Labels,
    /// Oldest first.
    pub samples: Vec<Sample>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct HistoryResult {
    pub series: Vec<HistorySeries>,
    /// They mean that the result may be partial.
    pub warnings: Vec<String>,
}

impl HistoryResult {
    /// Whether the server has left out series beyond a limit.
    pub(crate) fn is_truncated(&self) -> bool {
        self.warnings.iter().any(|warning| StoreProblem::of(warning) == StoreProblem::Size)
    }

    /// Whether it is partial, and the same query may get all of it.
    pub(crate) fn may_complete_later(&self) -> bool {
        let is_final = |warning: &String| StoreProblem::of(warning) == StoreProblem::Aggregated;
        !self.warnings.is_empty() && !self.is_truncated() && !self.warnings.iter().any(is_final)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summarize(points: &[(i64, f64)]) -> Option<SeriesSummary> {
        SeriesSummary::of(
            points.iter().map(|(second, value)| Point { at: Timestamp::from_second(*second).unwrap(), value: *value }),
        )
    }

    #[test]
    fn a_counter_is_summarized() {
        let summary = summarize(&[(0, 10.0), (15, 20.0), (30, 20.0), (45, 35.0)]).unwrap();
        assert_eq!((summary.samples, summary.refreshes, summary.resets, summary.rounded_increase()), (4, 3, 0, 25));
        assert_eq!((summary.span_ms(), summary.spacing_ms()), (45_000, Some(15_000)));
    }

    #[test]
    fn a_counter_reset_keeps_the_earlier_increase() {
        let summary = summarize(&[(0, 100.0), (15, 150.0), (30, 20.0), (45, 40.0)]).unwrap();
        assert_eq!((summary.resets, summary.rounded_increase()), (1, 90));
    }

    #[test]
    fn non_finite_and_out_of_order_points_are_ignored() {
        let summary = summarize(&[(0, f64::NAN), (15, 1.0), (15, 2.0), (10, 7.0), (30, f64::INFINITY)]).unwrap();
        assert_eq!((summary.samples, summary.rounded_increase()), (1, 0));
        assert_eq!(summarize(&[(0, f64::NAN)]), None);
    }

    #[test]
    fn the_order_of_labels_does_not_matter() {
        let (mut a, mut b, names) = (Labels::default(), Labels::default(), LabelNames::default());
        a.set(&names, "job", "kubelet");
        a.set(&names, "node", "n1");
        b.set(&names, "node", "n1");
        b.set(&names, "job", "kubelet");
        assert_eq!(a, b);
        b.set(&names, "prometheus_replica", "1");
        assert_ne!(a.fingerprint, b.fingerprint);
    }
}
