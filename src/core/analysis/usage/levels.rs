//! A workload's level of usage: the percentile of all its pods' time, or that of a pod that is always busier.
//!
//! The highest usage at each time rises with the number of pods. So does the highest of their own percentiles, because
//! a rare peak fills a large share of a short-lived pod's time. Where the pods' percentiles differ, a histogram of all
//! samples therefore decides, and their medians tell a leader from a pod that had a peak.
//!
//! If 30 pods use 100m and their leader uses 400m, the 95th percentile of all pods is 100m. A request of that size
//! would be too small for the leader, so kapr takes 400m as the level.
//!
//! A pod counts as busier only if its usage is not a passing peak. It must have run for two thirds of the week, or have
//! a median that is a quarter above that of the other pods. To raise the level, the week must have had such a pod for
//! 56 hours, which is a third of it. It need not be the same pod throughout.

use std::collections::BTreeMap;

use super::track::quantile;
use crate::core::analysis::series::round_to_u64;

/// The buckets of the histogram for each factor of e, which makes them 4 % wide.
const BUCKETS_PER_E: f64 = 25.0;

/// A busier pod counts if there was one like it in a third of the intervals.
const BUSIER_RANK: usize = 67;

/// The number of samples by the upper bound of their bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    pub(super) fn add(&mut self, samples: &[f64]) {
        let mut buckets = BTreeMap::<u64, u64>::new();
        for sample in samples {
            *buckets.entry(round_to_u64((sample.max(1.0).ln() * BUCKETS_PER_E).ceil())).or_default() += 1;
        }

        for (bucket, count) in buckets {
            let exponent = f64::from(u32::try_from(bucket).unwrap_or(u32::MAX)) / BUCKETS_PER_E;
            *self.0.entry(round_to_u64(exponent.exp())).or_default() += count;
        }
    }

    /// The upper bound of the bucket that has the percentile.
    fn percentile(&self, percentile: u8) -> Option<u64> {
        let rank = (self.0.values().sum::<u64>() * u64::from(percentile)).div_ceil(100);
        let mut seen = 0;
        self.0.iter().find_map(|(bound, samples)| {
            seen += samples;
            (seen >= rank).then_some(*bound)
        })
    }

    /// The bucket that has `value` counts as above it.
    pub(super) fn permille_above(&self, value: u64) -> Option<u64> {
        let all = self.0.values().sum::<u64>();
        let above = self.0.range(value.saturating_add(1)..).map(|(_, samples)| samples).sum::<u64>();
        (all > 0).then(|| above.saturating_mul(1000).div_ceil(all))
    }
}

/// The pods of one container in one part of the period.
#[expect(clippy::struct_field_names, reason = "the other fields describe these pods")]
pub(super) struct Pods<'a> {
    percentile: u8,
    pods: Vec<Pod<'a>>,
    histogram: Histogram,
}

struct Pod<'a> {
    name: &'a str,
    /// Those in which it ran.
    intervals: Vec<usize>,
    percentile: u64,
    median: u64,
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
pub(super) struct Level {
    pub value: u64,
    /// The percentile of the median pod.
    pub typical: u64,
    /// The last pod that was busier than the others, if such pods need the value.
    pub busier_pod: Option<String>,
    /// No further detail could change the value.
    is_settled: bool,
}

/// What a level is based on. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Percentiles,
    Histogram,
    Medians,
}

/// The percentile by the nearest-rank method.
pub(super) fn percentile(values: impl IntoIterator<Item = u64>, rank: usize) -> Option<u64> {
    let mut sorted = values.into_iter().collect::<Vec<_>>();
    sorted.sort_unstable();
    sorted.get((sorted.len() * rank).div_ceil(100).checked_sub(1)?).copied()
}

/// The level of each part. All have the same detail, so that they can be compared.
pub(super) fn levels<const N: usize>(parts: &[Pods<'_>; N]) -> [Option<Level>; N] {
    for detail in [Detail::Percentiles, Detail::Histogram] {
        let levels = parts.each_ref().map(|pods| pods.level(detail));
        if levels.iter().flatten().all(|level| level.is_settled) {
            return levels;
        }
    }
    parts.each_ref().map(|pods| pods.level(Detail::Medians))
}

impl<'a> Pods<'a> {
    pub(super) fn new(percentile: u8) -> Self {
        Self { percentile, pods: Vec::new(), histogram: Histogram::default() }
    }

    /// `samples` are in millicores, bytes or percent.
    pub(super) fn add(&mut self, name: &'a str, intervals: Vec<usize>, mut samples: Vec<f64>) {
        let Some(percentile) = quantile(&mut samples, self.percentile.into()).map(round_to_u64) else { return };
        let median = quantile(&mut samples, 50).map_or(percentile, round_to_u64);

        self.histogram.add(&samples);
        self.pods.push(Pod { name, intervals, percentile, median });
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    fn percentiles(&self) -> impl Iterator<Item = u64> {
        self.pods.iter().map(|pod| pod.percentile)
    }

    /// The pods of each interval that has any.
    fn running(&self, detail: Detail) -> Vec<Vec<Running<'a>>> {
        let indexes = self.pods.iter().flat_map(|pod| &pod.intervals);
        let mut by_interval = indexes.map(|index| (*index, Vec::new())).collect::<BTreeMap<_, _>>();

        for pod in &self.pods {
            let running = Running {
                pod: pod.name,
                percentile: pod.percentile,
                median: (detail == Detail::Medians).then_some(pod.median),
                is_lasting: by_interval.len() <= pod.intervals.len() * 3 / 2,
            };
            for index in &pod.intervals {
                by_interval.entry(*index).or_default().push(running);
            }
        }
        by_interval.into_values().collect()
    }

    /// The percentile of all samples. A pod's percentile within its bucket is more exact than the bucket's bound.
    fn pooled(&self) -> Option<u64> {
        let bound = self.histogram.percentile(self.percentile)?;
        let exact = self.percentiles().filter(|value| *value <= bound && is_close(*value, bound)).max();
        exact.or(Some(bound))
    }

    fn level(&self, detail: Detail) -> Option<Level> {
        let lowest = self.percentiles().min()?;
        let highest = self.percentiles().max()?;
        let running = self.running(detail);
        let busiest = running.iter().map(|pods| busiest_of(pods)).collect::<Vec<_>>();
        let busier =
            percentile(busiest.iter().map(|pod| pod.map_or(0, |pod| pod.percentile)), BUSIER_RANK).unwrap_or(0);

        let value = if detail == Detail::Percentiles { highest } else { self.pooled()?.min(highest).max(busier) };
        let is_settled = match detail {
            Detail::Percentiles => is_close(lowest.max(busier), highest),
            Detail::Histogram => !is_busier(highest, value) || running.iter().all(|pods| pods.len() == 1),
            Detail::Medians => true,
        };

        let typical = running.iter().filter_map(|pods| percentile(pods.iter().map(|pod| pod.percentile), 50));
        let busier_pod = busiest.iter().rev().flatten().next().filter(|_| is_close(busier, value));
        Some(Level {
            value,
            typical: percentile(typical, BUSIER_RANK).unwrap_or(value),
            busier_pod: busier_pod.map(|pod| pod.pod.to_owned()),
            is_settled,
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

    /// The level of a week. `usage` gets the replica and the hour, and the pods are replaced every `life` hours.
    fn level(replicas: usize, life: usize, usage: fn(usize, usize) -> u32) -> u64 {
        let mut pods = Pods::new(95);
        for replica in 0..replicas {
            for start in (0..168).step_by(life) {
                let hours = start..start + life;
                let samples = hours.clone().flat_map(|hour| [f64::from(usage(replica, hour)); 12]);
                pods.add("pod", hours.collect(), samples.collect());
            }
        }
        let [level] = levels(&[pods]);
        level.unwrap().value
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
