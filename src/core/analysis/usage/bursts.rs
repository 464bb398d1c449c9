//! The CPU usage between two raw samples, which an HPA and a CPU limit act on.
//!
//! A 5-minute average hides a burst of a minute. Raw samples are ten to thirty times as many as points, so each response
//! is reduced on its own. It reaches beyond its range on both sides, to show which pods have just started or will go on.

use std::collections::BTreeMap;

use super::period::{STEP, TimeRange};
use super::points::{merge_series, merge_tracks};
use super::rates::{Rate, Use, rates};
use super::track::{Mean, Track, step_at_or_after};
use crate::core::analysis::series::HistorySeries;

/// The seconds between the times at which pods are compared.
pub(super) const BURST_STEP: i64 = 30;
const STEP_MILLIS: i64 = BURST_STEP * 1000;

/// A container is starting for this long.
const START_MILLIS: i64 = STEP * 1000;

/// The range to fetch for `range`.
pub(super) fn with_margins(range: TimeRange, now: i64) -> TimeRange {
    TimeRange { start: range.start - 2 * STEP, end: now.min(range.end + STEP) }
}

/// In cores.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct BurstPeaks {
    pub of_a_pod: Option<f64>,
    /// The sum over all pods. An HPA sets a starting pod aside, so it counts as the average of the others.
    pub total: Option<f64>,
}

impl BurstPeaks {
    /// Adds the series of one container.
    pub(super) fn add(&mut self, series: &[&HistorySeries], range: TimeRange) {
        let mut running = Mean::default();
        let mut started = Mean::default();
        for series in by_pod(series).values() {
            let rates = series.iter().map(|one| rates(&one.samples, Use::Peak)).collect::<Vec<_>>();
            let all = merge_tracks(series, rates.iter().map(|rates| latest_rates(rates, range)));
            self.of_a_pod = self.of_a_pod.into_iter().chain(all.highest()).reduce(f64::max);
            running.add(&merge_tracks(series, rates.iter().map(|rates| current_rates(rates, range, 0))));
            started.add(&merge_tracks(series, rates.iter().map(|rates| current_rates(rates, range, START_MILLIS))));
        }

        let average = started.track();
        let totals = average.points().filter_map(|(step, average)| Some(average * running.count().get(step)?));
        self.total = totals.chain(self.total).reduce(f64::max);
    }
}

/// Each pod's usage at the steps that have a sample of their own.
pub(super) fn of_short_runs<'a>(
    series: &[&'a HistorySeries],
    range: TimeRange,
) -> impl Iterator<Item = (&'a str, Track)> {
    by_pod(series).into_iter().map(move |(pod, series)| {
        (pod, merge_series(&series, |samples| latest_rates(&rates(samples, Use::Level), range)))
    })
}

fn by_pod<'a>(series: &[&'a HistorySeries]) -> BTreeMap<&'a str, Vec<&'a HistorySeries>> {
    let mut pods = BTreeMap::<_, Vec<_>>::new();
    for one in series {
        pods.entry(&*one.labels.pod).or_default().push(*one);
    }
    pods
}

/// At each step that has a sample of its own, the last rate before it.
fn latest_rates(rates: &[Rate], range: TimeRange) -> Track {
    let mut points = Vec::with_capacity(rates.len());
    for rate in rates {
        let step = step_at_or_after(rate.to, STEP_MILLIS);
        points.pop_if(|(last, _)| *last == step);
        points.push((step, rate.cores));
    }
    points.into_iter().filter(|(step, _)| range.contains(step * BURST_STEP)).collect()
}

/// At each step between two samples, the rate between those, if the container has this age. So a pod never counts at the
/// same time as one that starts after its end.
fn current_rates(rates: &[Rate], range: TimeRange, min_age_millis: i64) -> Track {
    let mut points = Vec::with_capacity(rates.len());
    for rate in rates {
        let first = step_at_or_after((rate.from + 1).max(rate.started + min_age_millis), STEP_MILLIS);
        for step in first..step_at_or_after(rate.to + 1, STEP_MILLIS) {
            points.push((step, rate.cores));
        }
    }
    points.into_iter().filter(|(step, _)| range.contains(step * BURST_STEP)).collect()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use rstest::rstest;

    use super::*;
    use crate::core::analysis::series::{Labels, Sample};

    /// A sample in each of these minutes. `cores` gets the minute.
    fn pod(name: &str, minutes: Range<i64>, cores: fn(i64) -> f64) -> HistorySeries {
        let samples = minutes.scan(0.0, |total, minute| {
            *total += cores(minute) * 60.0;
            Some(Sample { millis: minute * 60_000 + 7000, value: *total })
        });
        HistorySeries { labels: Labels { pod: name.into(), ..Labels::default() }, samples: samples.collect() }
    }

    #[rstest]
    #[case::two_pods([pod("a", 0..60, |_| 1.0), pod("b", 0..60, |_| 2.0)], 2.0, 3.0)]
    #[case::a_release([pod("a", 0..30, |_| 1.0), pod("b", 30..60, |_| 1.0)], 1.0, 1.0)]
    #[case::a_last_burst([pod("a", 0..30, |minute| if minute == 29 { 5.0 } else { 1.0 }), pod("b", 30..60, |_| 1.0)], 5.0, 5.0)]
    #[case::a_duplicate([pod("a", 0..60, |_| 1.0), pod("a", 0..60, |_| 1.0)], 1.0, 1.0)]
    #[case::a_burst([pod("a", 0..60, |_| 1.0), pod("b", 0..60, |minute| if minute == 30 { 5.0 } else { 1.0 })], 5.0, 6.0)]
    #[case::a_start([pod("a", 0..60, |_| 1.0), pod("b", 29..60, |minute| if minute == 30 { 5.0 } else { 1.0 })], 5.0, 2.0)]
    fn a_pod_counts_while_it_has_samples(#[case] pods: [HistorySeries; 2], #[case] of_a_pod: f64, #[case] total: f64) {
        let mut peaks = BurstPeaks::default();
        peaks.add(&pods.each_ref(), TimeRange { start: 0, end: 3600 });
        assert_eq!(peaks, BurstPeaks { of_a_pod: Some(of_a_pod), total: Some(total) });
    }

    #[test]
    fn each_sample_of_a_short_run_counts_once() {
        let run = pod("a", 0..4, |minute| if minute == 3 { 0.5 } else { 1.0 });
        let (_, usage) = of_short_runs(&[&run], TimeRange { start: 0, end: 3600 }).next().unwrap();
        assert_eq!(usage.values(usage.steps()).collect::<Vec<_>>(), [1.0, 1.0, 0.5]);
    }
}
