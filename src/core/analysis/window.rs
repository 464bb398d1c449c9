//! Data quality rules that turn raw series into a state for each expected container. They apply to every evaluator that
//! reads raw series, and were calibrated on a real kubelet and Prometheus (docs/internals/analysis.md).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::evaluator::Evaluator;
use super::expected::{ExpectedContainer, ExpectedPod};
use super::sample::SampleState;
use super::series::{QueryResult, Series, SeriesSummary};

/// Minimum number of points in a window.
const MIN_SAMPLES: u32 = 3;

/// A counter with fewer refreshes was frozen for most of the window.
pub(crate) const MIN_REFRESHES: u32 = 3;

/// The range of one measurement, `(end - lookback, end]`. Counters are scraped every `interval` and are up to `lag` old
/// when scraped. docs/internals/analysis.md calls these E, W, S and H.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// In the server's time.
    pub end: Timestamp,
    pub lookback: Duration,
    /// The scrape interval.
    pub interval: Duration,
    /// The collection lag.
    pub lag: Duration,
}

impl Window {
    fn ms(duration: Duration) -> u64 {
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
    }

    /// The age at which the newest sample is stale: two failed scrapes plus the collection lag.
    pub(crate) fn stale_after_ms(&self) -> u64 {
        Self::ms(self.interval).saturating_mul(2).saturating_add(Self::ms(self.lag))
    }

    /// The minimum span of the points: the window minus two scrapes, or minus two kubelet refreshes if the points carry
    /// the kubelet's timestamps. A refresh takes up to two thirds of the lag (20 s of 30 s).
    pub(crate) fn min_span_ms(&self) -> u64 {
        let refresh_interval = Self::ms(self.lag).saturating_mul(2) / 3;
        Self::ms(self.lookback).saturating_sub(Self::ms(self.interval).max(refresh_interval).saturating_mul(2))
    }

    /// Checks that the newest point is recent.
    pub(crate) fn check_freshness(&self, summary: &SeriesSummary) -> Result<(), SampleState> {
        let age = u64::try_from(self.end.as_millisecond() - summary.last.at.as_millisecond()).unwrap_or(0);
        if age > self.stale_after_ms() { Err(SampleState::Stale { seconds: age / 1000 }) } else { Ok(()) }
    }

    /// Checks that the points cover the window.
    pub(crate) fn check_coverage(&self, summary: &SeriesSummary) -> Result<(), SampleState> {
        if summary.samples < MIN_SAMPLES || summary.span_ms() < self.min_span_ms() {
            return Err(SampleState::TooFewSamples { samples: summary.samples });
        }
        Ok(())
    }

    /// A container that started after this time may have points of two instances in the window.
    pub(crate) fn latest_valid_start(&self) -> Timestamp {
        let offset = self.lookback.saturating_add(self.lag);
        jiff::SignedDuration::try_from(offset)
            .ok()
            .and_then(|offset| self.end.checked_sub(offset).ok())
            .unwrap_or(Timestamp::MIN)
    }
}

/// The series of a query result, indexed by pod and container.
pub struct SeriesIndex<'a> {
    by_container: BTreeMap<(&'a str, &'a str), Vec<&'a Series>>,
    by_pod: BTreeMap<&'a str, Vec<f64>>,
}

/// The deduplicated series of one metric for one container.
#[derive(Clone, Copy, Debug)]
pub struct MetricSeries<'a> {
    pub summary: &'a SeriesSummary,
    fingerprint: u64,
}

/// The series of one container that belong to the expected pod.
pub struct ContainerSeries<'a> {
    series: Vec<&'a Series>,
}

impl<'a> SeriesIndex<'a> {
    pub fn new(result: &'a QueryResult, evaluator: &dyn Evaluator) -> Self {
        let mut by_container = BTreeMap::<_, Vec<_>>::new();
        let mut by_pod = BTreeMap::<_, Vec<_>>::new();
        for series in &result.series {
            let pod = evaluator.pod_name(&series.labels);
            by_container.entry((pod, &*series.labels.container)).or_default().push(series);
            by_pod.entry(pod).or_default().push(series.summary.last.value);
        }
        Self { by_container, by_pod }
    }

    /// The last values for this pod, or the workload-wide values if it has none.
    pub fn values(&self, pod: &str) -> &[f64] {
        self.by_pod.get(pod).or_else(|| self.by_pod.get("")).map(Vec::as_slice).unwrap_or_default()
    }

    /// The series for this pod, whatever their container.
    pub(crate) fn of_pod<'s>(&'s self, pod: &'s str) -> impl Iterator<Item = &'s Series> {
        let by_container: &'s BTreeMap<(&'s str, &'s str), Vec<&'s Series>> = &self.by_container;
        let containers = by_container.range((pod, "")..).take_while(move |((name, _), _)| *name == pod);
        containers.flat_map(|(_, series)| series.iter().copied())
    }

    /// The series for this pod and container, excluding those whose cgroup path has another pod's UID.
    pub fn of(&self, pod: &ExpectedPod, container: &str) -> ContainerSeries<'a> {
        let candidates = self.by_container.get(&(&*pod.name, container)).map(Vec::as_slice).unwrap_or_default();
        ContainerSeries {
            series: candidates
                .iter()
                .copied()
                .filter(|series| cgroup_matches_pod(&series.labels.id, &pod.uid.0))
                .collect(),
        }
    }
}

/// Whether a cgroup path has this pod's UID (with dashes, or underscores under systemd) or no UID at all.
fn cgroup_matches_pod(id: &str, uid: &str) -> bool {
    uid_in(id).is_none_or(|path_uid| path_uid == uid)
}

/// The first pod UID after `pod` in a cgroup path, normalized to dashes.
fn uid_in(id: &str) -> Option<String> {
    id.match_indices("pod").find_map(|(at, prefix)| {
        let uid = id.get(at + prefix.len()..at + prefix.len() + 36)?;
        let is_uid = uid.bytes().enumerate().all(|(i, b)| match i {
            8 | 13 | 18 | 23 => b == b'-' || b == b'_',
            _ => b.is_ascii_hexdigit(),
        });
        is_uid.then(|| uid.replace('_', "-"))
    })
}

impl<'a> ContainerSeries<'a> {
    /// The series of this metric. Among duplicates, prefers the one from the same scraper as `paired_with`, then the
    /// one with the largest increase, which has the fewest gaps.
    pub fn metric(&self, name: &str, paired_with: Option<&MetricSeries<'a>>) -> Option<MetricSeries<'a>> {
        let mut best: Option<MetricSeries<'a>> = None;
        for series in self.series.iter().filter(|series| &*series.labels.metric == name) {
            let candidate = MetricSeries { summary: &series.summary, fingerprint: series.labels.fingerprint };
            if paired_with.is_some_and(|paired_with| paired_with.fingerprint == candidate.fingerprint) {
                return Some(candidate);
            }
            if best.as_ref().is_none_or(|best| candidate.summary.increase.total_cmp(&best.summary.increase).is_gt()) {
                best = Some(candidate);
            }
        }
        best
    }

    /// The state that invalidates all of this container's series: several clusters, or several container instances.
    fn invalid_state(&self, metric: &str) -> Option<SampleState> {
        let of_metric = || self.series.iter().filter(|series| &*series.labels.metric == metric);
        let clusters = of_metric().map(|series| &*series.labels.cluster).collect::<BTreeSet<_>>();
        if clusters.len() > 1 {
            return Some(SampleState::Ambiguous { series: u32::try_from(clusters.len()).unwrap_or(u32::MAX) });
        }
        let instances =
            of_metric().map(|series| &*series.labels.id).filter(|id| !id.is_empty()).collect::<BTreeSet<_>>();
        (instances.len() > 1).then_some(SampleState::Restarted)
    }

    /// The series of the evaluator's primary metric, or the reason why it is unusable.
    pub(crate) fn primary(
        &self,
        metric: &str,
        container: &ExpectedContainer,
        window: &Window,
        is_counter: bool,
    ) -> Result<MetricSeries<'a>, SampleState> {
        // Pod status also reveals restarts that no scrape caught.
        if !container.running || container.started.is_some_and(|started| started > window.latest_valid_start()) {
            return Err(SampleState::Restarted);
        }
        if let Some(state) = self.invalid_state(metric) {
            return Err(state);
        }
        let series = self.metric(metric, None).ok_or(SampleState::NoSeries)?;
        window.check_freshness(series.summary)?;
        if is_counter && series.summary.resets > 0 {
            return Err(SampleState::Restarted);
        }
        window.check_coverage(series.summary)?;
        Ok(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_derive_from_lookback_interval_and_lag() {
        let window = Window {
            end: Timestamp::from_second(1_000).unwrap(),
            lookback: Duration::from_mins(5),
            interval: Duration::from_secs(15),
            lag: Duration::from_secs(30),
        };
        assert_eq!(window.stale_after_ms(), 60_000);
        // Two refreshes of 20 s outweigh two scrapes of 15 s.
        assert_eq!(window.min_span_ms(), 260_000);
        assert_eq!(window.latest_valid_start(), Timestamp::from_second(670).unwrap());
    }

    #[test]
    fn a_cgroup_path_identifies_its_pod() {
        let uid = "0b1d2c3e-1111-2222-3333-444455556666";
        let systemd = "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod0b1d2c3e_1111_2222_3333_444455556666.slice/cri-containerd-aa.scope";
        assert!(cgroup_matches_pod(&format!("/kubepods/burstable/pod{uid}/aa"), uid));
        assert!(cgroup_matches_pod(systemd, uid));
        assert!(!cgroup_matches_pod(systemd, "0b1d2c3e-1111-2222-3333-444455556667"));
        // Without a UID, the pod name has to suffice.
        assert!(cgroup_matches_pod("", uid));
        assert!(cgroup_matches_pod("/docker/aa", uid));
    }
}
