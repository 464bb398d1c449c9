//! Reads the CPU usage of many short-lived pods day by day.
//!
//! Prometheus visits every series at every step of a subquery, even that of a pod that ran for a minute. A day has a
//! seventh of a week's pods and of its steps, so seven queries cost much less than one. The results are the same: the
//! counts of a histogram add up, and a pod within one slice has all of its samples there. Percentiles cannot be
//! combined, so a pod that appears in several slices is read again, by name and for the whole range.

use std::collections::BTreeMap;
use std::time::Duration;

use super::query_kind::Scope;
use super::{Batch, Period, UsageQuery, WorkloadUsage};
use crate::core::analysis::series::Series;

/// With fewer series in a batch, the additional requests cost more than they save.
const MIN_SERIES: usize = 200;

const MIN_LENGTH: Duration = Duration::from_hours(24);

/// A longer period has longer slices, which bounds the number of queries.
const SLICES_PER_PERIOD: usize = 14;

/// Bounds the length of a query.
const MAX_NAMES: usize = 100;

/// The batches of percentiles whose slices are being read. [`Scope::SliceOf`] has an index into them.
#[derive(Debug, Default)]
pub(super) struct Slices(Vec<SlicedBatch>);

#[derive(Debug)]
struct SlicedBatch {
    whole: Batch,
    by_pod: BTreeMap<Box<str>, Vec<SliceResult>>,
}

#[derive(Debug)]
struct SliceResult {
    first_interval: usize,
    target: usize,
    series: Series,
}

impl Slices {
    /// The batches to send in place of `whole`, whose workloads have `series` containers in the period.
    pub(super) fn divide(&mut self, whole: Batch, series: usize, period: &Period) -> Vec<Batch> {
        let shortest = usize::try_from(MIN_LENGTH.as_secs() / period.interval.as_secs()).unwrap_or(usize::MAX);
        let length = shortest.max(period.intervals.div_ceil(SLICES_PER_PERIOD));
        if series < MIN_SERIES || whole.intervals.len() <= length || !reads_cpu_of_jobs(&whole.query) {
            return vec![whole];
        }
        let scope = if matches!(whole.query, UsageQuery::Histogram(_)) {
            Scope::All
        } else {
            self.0.push(SlicedBatch { whole: whole.clone(), by_pod: BTreeMap::new() });
            Scope::SliceOf(self.0.len() - 1)
        };
        let ranges =
            whole.intervals.clone().step_by(length).map(|start| start..whole.intervals.end.min(start + length));
        ranges.map(|intervals| Batch { intervals, scope: scope.clone(), ..whole.clone() }).collect()
    }

    /// Keeps a series of one slice until the other slices are read.
    pub(super) fn hold(&mut self, whole: usize, slice: &Batch, target: usize, series: &Series) {
        let result = SliceResult { first_interval: slice.intervals.start, target, series: series.clone() };
        // Most pods have one result, and there may be tens of thousands of them.
        self.0[whole].by_pod.entry(series.labels.pod.clone()).or_insert_with(|| Vec::with_capacity(1)).push(result);
    }

    /// Once all slices are read, adds the pods that ran within one to `usage`, and returns the batches for the others.
    pub(super) fn join(&mut self, usage: &mut [WorkloadUsage]) -> Vec<Batch> {
        let mut batches = Vec::new();
        for SlicedBatch { whole, by_pod } in std::mem::take(&mut self.0) {
            let mut crossing = Vec::new();
            for (pod, results) in by_pod {
                if results.iter().all(|result| result.first_interval == results[0].first_interval) {
                    for result in results {
                        usage[result.target].add(&whole, &result.series, &[]);
                    }
                } else {
                    crossing.push(pod);
                }
            }
            let scopes = crossing.chunks(MAX_NAMES).map(|names| Scope::Pods(names.to_vec()));
            batches.extend(scopes.map(|scope| Batch { scope, ..whole.clone() }));
        }
        batches
    }
}

fn reads_cpu_of_jobs(query: &UsageQuery) -> bool {
    if let UsageQuery::Histogram(inner) | UsageQuery::Medians(inner) = query {
        reads_cpu_of_jobs(inner)
    } else {
        *query == UsageQuery::CpuOfJobs
    }
}
