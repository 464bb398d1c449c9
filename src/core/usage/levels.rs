//! A workload's level of usage, from the percentile of each of its pods over time.
//!
//! The highest usage at each time rises with the number of pods, and so does the highest of their percentiles, because
//! some pod is always short-lived or unlucky. So each pod's percentile counts for the intervals in which the pod ran.

use std::collections::BTreeMap;
use std::ops::Range;

use super::UsageQuery;

/// The typical pod counts if it had its level in a tenth of the intervals: weekdays do, and so does a recent release.
const TYPICAL_RANK: usize = 90;

/// The busiest pod counts if there was one like it in a third of the intervals, as there is a leader.
const BUSIEST_RANK: usize = 67;

/// What is known about the pods of one container.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Pods {
    /// Each pod's memory peaks by interval. They also show when it ran.
    memory: BTreeMap<Box<str>, BTreeMap<usize, u64>>,
    percentiles: BTreeMap<UsageQuery, Vec<Percentile>>,
}

#[derive(Clone, PartialEq, Debug)]
struct Percentile {
    pod: Box<str>,
    intervals: Range<usize>,
    value: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Level<'a> {
    /// That of the median pod.
    pub typical: u64,
    pub busiest: u64,
    /// The busiest pod of the last interval.
    pub pod: &'a str,
}

impl Level<'_> {
    pub(super) fn value(self) -> u64 {
        self.typical.max(self.busiest)
    }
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

    pub(super) fn add_percentile(&mut self, query: &UsageQuery, pod: &str, intervals: Range<usize>, value: u64) {
        self.percentiles.entry(query.clone()).or_default().push(Percentile { pod: pod.into(), intervals, value });
    }

    /// Each pod's memory peaks, oldest first.
    pub(super) fn memory(&self) -> impl Iterator<Item = Vec<u64>> {
        self.memory.values().map(|peaks| peaks.values().copied().collect())
    }

    /// The level from interval `first` on. A pod without memory data counts for all the intervals of its query.
    pub(super) fn level(&self, query: &UsageQuery, first: usize) -> Option<Level<'_>> {
        let mut by_interval = BTreeMap::<usize, Vec<(u64, &str)>>::new();
        for Percentile { pod, intervals, value } in self.percentiles.get(query)? {
            let intervals = intervals.start.max(first)..intervals.end.max(first);
            let mut add = |index| by_interval.entry(index).or_default().push((*value, &**pod));
            match self.memory.get(pod) {
                Some(peaks) => peaks.range(intervals).for_each(|(index, _)| add(*index)),
                None => intervals.for_each(add),
            }
        }
        let over_time = |pod_rank, rank| {
            let of_pods = |pods: &Vec<(u64, &str)>| percentile(pods.iter().map(|(value, _)| *value), pod_rank);
            percentile(by_interval.values().filter_map(of_pods), rank)
        };
        let (_, pod) = *by_interval.values().next_back()?.iter().max()?;
        Some(Level { typical: over_time(50, TYPICAL_RANK)?, busiest: over_time(100, BUSIEST_RANK)?, pod })
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// Each pod is its first and last interval, and its percentile.
    #[rstest]
    #[case::one_pod(&[(0, 100, 200)], 200)]
    #[case::a_leader(&[(0, 100, 200), (0, 100, 200), (0, 50, 900), (50, 100, 900)], 900)]
    #[case::an_unlucky_pod(&[(0, 100, 200), (0, 100, 200), (0, 20, 900), (20, 100, 200)], 200)]
    #[case::a_short_release_of_many_pods(&[(0, 95, 200), (95, 100, 900), (95, 100, 900), (95, 100, 900)], 200)]
    #[case::a_longer_release(&[(0, 85, 200), (85, 100, 900)], 900)]
    fn a_pod_counts_for_the_time_that_it_ran(#[case] lives: &[(usize, usize, u64)], #[case] want: u64) {
        let (mut pods, query) = (Pods::default(), UsageQuery::CpuPercentile);
        for (number, (start, end, value)) in lives.iter().enumerate() {
            pods.add_memory(&number.to_string(), (*start..*end).map(|index| (index, 1)));
            pods.add_percentile(&query, &number.to_string(), 0..100, *value);
        }
        assert_eq!(pods.level(&query, 0).map(Level::value), Some(want));
        assert_eq!(pods.level(&query, 100), None);
    }
}
