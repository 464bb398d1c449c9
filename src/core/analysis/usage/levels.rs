//! A workload's level of usage: the percentile of all its pods' time, or that of a pod that is always busier.
//!
//! The highest usage at each time rises with the number of pods. So does the highest of their own percentiles, because
//! a rare peak fills a large share of a short-lived pod's time. Where the pods' percentiles differ, a histogram of all
//! samples therefore decides, and their medians tell a leader from a pod that had a peak.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{PERCENTILE, UsageQuery};
use crate::core::analysis::series::round_to_u64;

/// The buckets of the histogram for each factor of e, which makes them 4 % wide.
pub(super) const BUCKETS_PER_E: f64 = 25.0;

/// A busier pod counts if there was one like it in a third of the intervals.
const BUSIER_RANK: usize = 67;

/// What is known about the pods of one container.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Pods {
    /// Each pod's memory peaks by interval. They also show when it ran.
    memory: BTreeMap<Box<str>, BTreeMap<usize, u64>>,
    /// Each pod's percentile or median.
    values: BTreeMap<UsageQuery, Vec<PodValue>>,
    /// The first interval of its query, the upper bound and the number of samples of each bucket.
    buckets: BTreeMap<UsageQuery, Vec<(usize, u64, u64)>>,
}

#[derive(Clone, PartialEq, Debug)]
struct PodValue {
    pod: Box<str>,
    intervals: Range<usize>,
    value: u64,
}

/// A pod in one interval.
#[derive(Clone, Copy)]
struct Running<'a> {
    pod: &'a str,
    percentile: u64,
    median: Option<u64>,
    /// It ran for two thirds of the workload's time, so a rare peak does not decide its percentile.
    is_lasting: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Level<'a> {
    pub value: u64,
    /// The percentile of the median pod.
    pub typical: u64,
    /// The last pod that was busier than the others, if such pods need the value.
    pub busier_pod: Option<&'a str>,
    /// The query that could change the value.
    pub follow_up: Option<UsageQuery>,
}

/// The percentile by the nearest-rank method.
pub(super) fn percentile(values: impl IntoIterator<Item = u64>, rank: usize) -> Option<u64> {
    let mut sorted = values.into_iter().collect::<Vec<_>>();
    sorted.sort_unstable();
    sorted.get((sorted.len() * rank).div_ceil(100).checked_sub(1)?).copied()
}

impl Pods {
    pub(super) fn add_memory(&mut self, pod: &str, peaks: impl Iterator<Item = (usize, u64)>) {
        self.memory.entry(pod.into()).or_default().extend(peaks);
    }

    pub(super) fn add_value(&mut self, query: &UsageQuery, pod: &str, intervals: Range<usize>, value: u64) {
        self.values.entry(query.clone()).or_default().push(PodValue { pod: pod.into(), intervals, value });
    }

    pub(super) fn add_bucket(&mut self, query: &UsageQuery, first: usize, bucket: f64, samples: u64) {
        let bound = round_to_u64((bucket / BUCKETS_PER_E).exp());
        self.buckets.entry(query.clone()).or_default().push((first, bound, samples));
    }

    /// Each pod's memory peaks, oldest first.
    pub(super) fn memory(&self) -> impl Iterator<Item = Vec<u64>> {
        self.memory.values().map(|peaks| peaks.values().copied().collect())
    }

    pub(super) fn has(&self, query: &UsageQuery) -> bool {
        self.values.contains_key(query)
    }

    fn values_in(&self, query: &UsageQuery, part: &Range<usize>) -> impl Iterator<Item = &PodValue> {
        self.values.get(query).into_iter().flatten().filter(|value| part.contains(&value.intervals.start))
    }

    /// The pods of each interval. One without memory data counts for all the intervals of its query.
    fn running(&self, query: &UsageQuery, part: &Range<usize>) -> Vec<Vec<Running<'_>>> {
        let medians = UsageQuery::Medians(Box::new(query.clone()));
        let medians =
            self.values_in(&medians, part).map(|median| (&median.pod, median.value)).collect::<BTreeMap<_, _>>();
        let life = |PodValue { pod, intervals, .. }: &PodValue| match self.memory.get(pod) {
            Some(peaks) => peaks.range(intervals.clone()).map(|(index, _)| *index).collect(),
            None => intervals.clone().collect::<Vec<_>>(),
        };
        let lives = self.values_in(query, part).map(|value| (value, life(value))).collect::<Vec<_>>();
        let indexes = lives.iter().flat_map(|(_, life)| life);
        let mut by_interval = indexes.map(|index| (*index, Vec::new())).collect::<BTreeMap<_, _>>();
        for (PodValue { pod, intervals, value }, life) in lives {
            let is_lasting = by_interval.range(intervals.clone()).nth(life.len() * 3 / 2).is_none();
            let running = Running { pod, percentile: *value, median: medians.get(pod).copied(), is_lasting };
            for index in life {
                by_interval.entry(index).or_default().push(running);
            }
        }
        by_interval.into_values().collect()
    }

    /// The upper bound of the bucket that has the percentile of all samples.
    fn pooled(&self, histogram: &UsageQuery, part: &Range<usize>) -> Option<u64> {
        let buckets = self.buckets.get(histogram)?.iter().filter(|(first, ..)| part.contains(first));
        let mut buckets = buckets.map(|(_, bound, samples)| (*bound, *samples)).collect::<Vec<_>>();
        buckets.sort_unstable();
        let rank = (buckets.iter().map(|(_, samples)| samples).sum::<u64>() * PERCENTILE as u64).div_ceil(100);
        let mut seen = 0;
        buckets.into_iter().find_map(|(bound, samples)| {
            seen += samples;
            (seen >= rank).then_some(bound)
        })
    }

    /// The bucket that has `value` counts as above it.
    pub(super) fn permille_above(&self, histogram: &UsageQuery, value: u64) -> Option<u64> {
        let buckets = self.buckets.get(histogram)?;
        let all = buckets.iter().map(|(.., samples)| samples).sum::<u64>();
        let above = buckets.iter().filter(|(_, bound, _)| *bound > value).map(|(.., samples)| samples).sum::<u64>();
        (all > 0).then(|| above.saturating_mul(1000).div_ceil(all))
    }

    /// The level in one part of the period.
    pub(super) fn level(&self, query: &UsageQuery, part: &Range<usize>) -> Option<Level<'_>> {
        let percentiles = || self.values_in(query, part).map(|value| value.value);
        let (lowest, highest) = (percentiles().min()?, percentiles().max()?);
        let running = self.running(query, part);
        let busiest = running.iter().map(|pods| busiest_of(pods)).collect::<Vec<_>>();
        let busier =
            percentile(busiest.iter().map(|pod| pod.map_or(0, |pod| pod.percentile)), BUSIER_RANK).unwrap_or(0);
        let typical = running.iter().filter_map(|pods| percentile(pods.iter().map(|pod| pod.percentile), 50));
        let histogram = UsageQuery::Histogram(Box::new(query.clone()));
        let bound = self.pooled(&histogram, part);
        // A pod's percentile within the bucket is more exact than its bound.
        let exact =
            bound.and_then(|bound| percentiles().filter(|value| *value <= bound && is_close(*value, bound)).max());
        let value = exact.or(bound).map_or(highest, |pooled| pooled.min(highest).max(busier));
        let may_have_leader = is_busier(highest, value) && running.iter().any(|pods| pods.len() > 1);
        let needs_histogram = bound.is_none() && !is_close(lowest.max(busier), highest);
        Some(Level {
            value,
            typical: percentile(typical, BUSIER_RANK).unwrap_or(value),
            busier_pod: busiest.iter().rev().flatten().next().filter(|_| is_close(busier, value)).map(|pod| pod.pod),
            follow_up: needs_histogram
                .then_some(histogram)
                .or(may_have_leader.then(|| UsageQuery::Medians(Box::new(query.clone())))),
        })
    }
}

/// Whether `high` is at most a bucket above `low`.
const fn is_close(low: u64, high: u64) -> bool {
    high <= low.saturating_add(low / 24 + 1)
}

pub(crate) const fn is_busier(usage: u64, than: u64) -> bool {
    usage > than.saturating_add(than / 4)
}

/// The busiest of the pods whose percentile is their own: they last, or are busier than the others for most of their time.
fn busiest_of<'a>(pods: &[Running<'a>]) -> Option<Running<'a>> {
    let usual = percentile(pods.iter().filter_map(|pod| pod.median), 50);
    let counts =
        |pod: &Running<'_>| pod.is_lasting || pod.median.zip(usual).is_some_and(|(own, usual)| is_busier(own, usual));
    pods.iter().copied().filter(counts).max_by_key(|pod| pod.percentile)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// The level of a week of hourly samples, from a server that answers every follow-up query. `usage` gets the replica
    /// and the hour, and the pods are replaced every `life` hours.
    fn level(replicas: usize, life: usize, usage: fn(usize, usize) -> u32) -> u64 {
        let (mut pods, first, week) = (Pods::default(), UsageQuery::CpuPercentile, 0..168);
        let mut next = Some(first.clone());
        while let Some(query) = next.filter(|query| !pods.has(query)) {
            for (replica, start) in
                (0..replicas).flat_map(|replica| week.clone().step_by(life).map(move |start| (replica, start)))
            {
                let (name, hours) = (format!("{replica}-{start}"), start..start + life);
                pods.add_memory(&name, hours.clone().map(|hour| (hour, 1)));
                let samples = hours.map(|hour| usage(replica, hour));
                if matches!(query, UsageQuery::Histogram(_)) {
                    samples.for_each(|value| {
                        pods.add_bucket(&query, 0, (f64::from(value).ln() * BUCKETS_PER_E).ceil(), 1);
                    });
                } else {
                    let value = percentile(samples.map(u64::from), if query == first { PERCENTILE } else { 50 });
                    pods.add_value(&query, &name, week.clone(), value.unwrap());
                }
            }
            next = pods.level(&first, &week).unwrap().follow_up;
        }
        pods.level(&first, &week).unwrap().value
    }

    #[rstest]
    #[case::a_rare_peak_at_each_pods_own_time(|pod, hour| if (hour + pod * 7) % 168 < 2 { 900 } else { 200 }, 200)]
    #[case::a_daily_peak_at_each_pods_own_time(|pod, hour| if (hour + pod * 7) % 24 < 2 { 900 } else { 200 }, 900)]
    #[case::a_leader(|pod, _| if pod == 0 { 900 } else { 200 }, 900)]
    #[case::a_short_release(|_, hour| if hour < 6 { 900 } else { 200 }, 200)]
    #[case::a_longer_release(|_, hour| if hour < 12 { 900 } else { 200 }, 900)]
    fn neither_pods_nor_deploys_change_the_level(
        #[case] usage: fn(usize, usize) -> u32,
        #[case] want: u64,
        #[values(1, 3, 40)] replicas: usize,
        #[values(8, 24, 168)] life: usize,
    ) {
        assert_eq!(level(replicas, life, usage), want);
    }
}
