//! The measurement window, an index of its series by pod and container, and the data quality rules that give each
//! expected container a state. The rules apply to every evaluator that reads raw series, and were calibrated on a real
//! kubelet (containerd, cgroup v1) and Prometheus 3.16.
//!
//! Every expected pod gets a state, whether or not the response has series for it. These rules work with and without
//! `honor_timestamps`. Duplicate series (Prometheus replicas, double scrapes) count once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use crate::core::analysis::evaluator::Evaluator;
use crate::core::analysis::measurement::expected::{ExpectedContainer, ExpectedPod};
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::series::{QueryResult, Series, SeriesSummary};

/// Stands for the UID of a pod that is known only by its name.
pub(crate) const ANY_UID: &str = "*";

/// Minimum number of points in a window.
const MIN_SAMPLES: u32 = 3;

/// A counter with fewer refreshes was frozen for most of the window.
pub(crate) const MIN_REFRESHES: u32 = 3;

/// The time between two refreshes of the kubelet's counters: up to two thirds of the collection lag (20 s of 30 s).
pub(crate) fn refresh_interval(lag: Duration) -> Duration {
    (lag / 3).saturating_mul(2)
}

/// The range of one measurement, `(end - lookback, end]`. Counters are scraped every `interval` and are up to `lag` old
/// when scraped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// In the server's time.
    pub end: Timestamp,
    pub lookback: Duration,
    /// The scrape interval.
    pub interval: Duration,
    /// The collection lag.
    pub lag: Duration,
    /// Its values decide nothing, so two samples are enough.
    pub is_preview: bool,
}

impl Window {
    fn ms(duration: Duration) -> u64 {
        u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
    }

    /// The age at which the newest sample is stale: two failed scrapes plus the collection lag.
    pub(crate) fn stale_after_ms(&self) -> u64 {
        Self::ms(self.interval).saturating_mul(2).saturating_add(Self::ms(self.lag))
    }

    /// The minimum span of the points. With the kubelet's timestamps, each end of the window can lack one scrape
    /// interval plus one refresh.
    pub(crate) fn min_span_ms(&self) -> u64 {
        let gap = Self::ms(self.interval.saturating_add(refresh_interval(self.lag)));
        Self::ms(self.lookback).saturating_sub(gap.saturating_mul(2)).max(Self::ms(self.lookback) / 3)
    }

    /// Checks that the newest point is recent.
    pub(crate) fn check_freshness(&self, summary: &SeriesSummary) -> Result<(), SampleState> {
        let age = u64::try_from(self.end.as_millisecond() - summary.last.at.as_millisecond()).unwrap_or(0);
        if age > self.stale_after_ms() { Err(SampleState::Stale { seconds: age / 1000 }) } else { Ok(()) }
    }

    /// Checks that the points cover the window.
    pub(crate) fn check_coverage(&self, summary: &SeriesSummary) -> Result<(), SampleState> {
        let is_covered = summary.samples >= MIN_SAMPLES && summary.span_ms() >= self.min_span_ms();
        let is_enough = is_covered || (self.is_preview && summary.samples >= 2);
        if !is_enough {
            return Err(SampleState::TooFewSamples { samples: summary.samples });
        }
        Ok(())
    }

    /// A container that started after this time may have points of two instances in the window.
    pub(crate) fn latest_valid_start(&self) -> Timestamp {
        self.end.checked_sub(self.lookback.saturating_add(self.lag)).unwrap_or(Timestamp::MIN)
    }
}

/// The series of a query result, indexed by pod and container.
pub struct SeriesIndex<'a> {
    by_container: BTreeMap<(&'a str, &'a str), Vec<&'a Series>>,
}

/// The series of one container that belong to the expected pod.
pub struct ContainerSeries<'a> {
    series: Vec<&'a Series>,
}

impl<'a> SeriesIndex<'a> {
    pub fn new(result: &'a QueryResult, evaluator: &dyn Evaluator) -> Self {
        let mut by_container = BTreeMap::<_, Vec<_>>::new();
        for series in &result.series {
            let pod = evaluator.pod_name(&series.labels);
            by_container.entry((pod, &*series.labels.container)).or_default().push(series);
        }
        Self { by_container }
    }

    /// The series for this pod, whatever their container.
    pub(crate) fn of_pod<'s>(&'s self, pod: &'s str) -> impl Iterator<Item = &'s Series> {
        // Shortens the lifetime of the keys, so that `pod` can be a range bound.
        let by_container: &'s BTreeMap<(&'s str, &'s str), Vec<&'s Series>> = &self.by_container;
        let containers = by_container.range((pod, "")..).take_while(move |((name, _), _)| *name == pod);
        containers.flat_map(|(_, series)| series.iter().copied())
    }

    /// The series for this pod and container, excluding those whose cgroup path has another pod's UID.
    pub(crate) fn of_container(&self, pod: &ExpectedPod, container: &str) -> ContainerSeries<'a> {
        let candidates = self.by_container.get(&(&*pod.name, container)).map_or_default(Vec::as_slice);
        let own = candidates.iter().filter(|series| cgroup_matches_pod(&series.labels.id, &pod.uid.0));
        ContainerSeries { series: own.copied().collect() }
    }

    /// Samples each of the pod's containers and combines them. `sample` returns a value, or why there is none.
    pub(crate) fn sample_containers(
        &self,
        pod: &ExpectedPod,
        sample: impl Fn(&ExpectedContainer, &ContainerSeries<'_>) -> Result<SampleValue, SampleState>,
    ) -> PodSample {
        let states = pod.containers.iter().map(|(name, container)| {
            (
                &**name,
                sample(container, &self.of_container(pod, name)).map_or_else(|state| state, SampleState::Measured),
            )
        });
        PodSample::of_containers(pod, &states.collect::<Vec<_>>())
    }
}

/// Whether a cgroup path has this pod's UID (with dashes, or underscores under systemd) or no UID at all.
pub(crate) fn cgroup_matches_pod(path: &str, uid: &str) -> bool {
    uid == ANY_UID || pod_uid_in(path).is_none_or(|path_uid| path_uid == uid)
}

/// The first pod UID after `pod` in a cgroup path, normalized to dashes.
fn pod_uid_in(path: &str) -> Option<String> {
    const UID_LEN: usize = 36;
    path.match_indices("pod").find_map(|(at, prefix)| {
        let uid = path.get(at + prefix.len()..at + prefix.len() + UID_LEN)?;
        let is_uid = uid.bytes().enumerate().all(|(i, b)| match i {
            8 | 13 | 18 | 23 => b == b'-' || b == b'_',
            _ => b.is_ascii_hexdigit(),
        });
        is_uid.then(|| uid.replace('_', "-"))
    })
}

impl<'a> ContainerSeries<'a> {
    /// Every series of this metric, including duplicates from replicated servers or scrape jobs.
    fn all_of_metric(&self, name: &str) -> impl Iterator<Item = &'a Series> {
        self.series.iter().copied().filter(move |series| &*series.labels.metric == name)
    }

    /// One series of this metric. Among duplicates, the first that covers most of the window.
    pub(crate) fn metric(&self, name: &str) -> Option<&'a Series> {
        self.all_of_metric(name).min_by(|left, right| {
            let (left, right) = (&left.summary, &right.summary);
            right.span_ms().cmp(&left.span_ms()).then(right.increase.total_cmp(&left.increase))
        })
    }

    /// Like [`Self::metric`], but prefers the series from the same scraper as `other`.
    pub(crate) fn paired_metric(&self, name: &str, other: &Series) -> Option<&'a Series> {
        let paired = self.all_of_metric(name).find(|series| series.labels.fingerprint == other.labels.fingerprint);
        paired.or_else(|| self.metric(name))
    }

    /// The series of a gauge, or the reason why it is unusable.
    pub(crate) fn gauge(
        &self,
        metric: &str,
        container: &ExpectedContainer,
        window: &Window,
    ) -> Result<&'a Series, SampleState> {
        let series = self.fresh_series(metric, container, window)?;
        window.check_coverage(&series.summary)?;
        Ok(series)
    }

    /// The series of a counter, or the reason why it is unusable.
    pub(crate) fn counter(
        &self,
        metric: &str,
        container: &ExpectedContainer,
        window: &Window,
    ) -> Result<&'a Series, SampleState> {
        let series = self.fresh_series(metric, container, window)?;
        if series.summary.resets > 0 {
            return Err(SampleState::Restarted);
        }
        window.check_coverage(&series.summary)?;
        Ok(series)
    }

    /// The series of this metric, if it is recent and comes from one container instance in one cluster.
    fn fresh_series(
        &self,
        metric: &str,
        container: &ExpectedContainer,
        window: &Window,
    ) -> Result<&'a Series, SampleState> {
        // Pod status also reveals restarts that no scrape caught.
        if !container.running || container.started.is_some_and(|started| started > window.latest_valid_start()) {
            return Err(SampleState::Restarted);
        }
        let clusters = self.all_of_metric(metric).map(|series| &series.labels.cluster).collect::<BTreeSet<_>>();
        if clusters.len() > 1 {
            return Err(SampleState::ambiguous(clusters.len()));
        }
        let instances = self.all_of_metric(metric).map(|series| &series.labels.id).filter(|id| !id.is_empty());
        if instances.collect::<BTreeSet<_>>().len() > 1 {
            return Err(SampleState::Restarted);
        }
        let series = self.metric(metric).ok_or(SampleState::NoSeries)?;
        window.check_freshness(&series.summary)?;
        Ok(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_derive_from_lookback_interval_and_lag() {
        let window = Window {
            is_preview: false,
            end: Timestamp::from_second(1_000).unwrap(),
            lookback: Duration::from_mins(5),
            interval: Duration::from_secs(15),
            lag: Duration::from_secs(30),
        };
        assert_eq!(window.stale_after_ms(), 60_000);
        // A refresh of 20 s and a scrape of 15 s add up at each end.
        assert_eq!(window.min_span_ms(), 230_000);
        assert_eq!(Window { lookback: Duration::from_secs(90), ..window }.min_span_ms(), 30_000);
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
