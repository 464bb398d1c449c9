//! The queue of usage queries: batches workloads, splits a batch that is too expensive, and adds follow-up queries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::clusters::selector_of_own;
use super::follow_ups::follow_ups;
use super::queries::QueryWriter;
use super::query_kind::Scope;
use super::slices::Slices;
use super::{Batch, Period, UsageQuery, UsageTarget, WorkloadUsage};
use crate::core::analysis::series::QueryResult;
use crate::core::analysis::source::PrometheusSource;

/// Limits the server's memory usage: it holds one point per container and step while it evaluates a query.
const MAX_PODS_PER_BATCH: usize = 200;

/// Every workload counts as at least this many pods, which bounds the length of a query and of its result.
const MIN_PODS_PER_WORKLOAD: usize = 5;

/// The longest span for which `MAX_PODS_PER_BATCH` applies. Batches shrink in proportion for a longer one.
const FULL_BATCH_SPAN: Duration = Duration::from_hours(14 * 24);

/// The period of a single workload is split into at most this many parts.
const MAX_PERIOD_PARTS: usize = 8;

/// If this many workloads cannot be read even in the smallest parts, the server is at fault.
const MAX_FAILED_WORKLOADS: usize = 3;

#[derive(Debug)]
pub struct UsageReader<'a> {
    targets: &'a [UsageTarget],
    source: &'a PrometheusSource,
    period: Period,
    /// A stack, so that the parts of a split batch go first and a failing server is noticed early.
    pending: Vec<Batch>,
    /// Each query that was ever queued, with the index of its target.
    queued: BTreeSet<(UsageQuery, usize)>,
    usage: Vec<WorkloadUsage>,
    /// The indices of the targets that could not be read even in the smallest parts.
    failed: BTreeSet<usize>,
    /// For each target, the number of its pods' containers in the period.
    series_counts: Vec<usize>,
    slices: Slices,
    /// The indices of the targets that have no new result since their follow-ups were last determined.
    unchanged: BTreeSet<usize>,
}

impl<'a> UsageReader<'a> {
    pub fn new(targets: &'a [UsageTarget], source: &'a PrometheusSource, period: Period) -> Self {
        let usage = vec![WorkloadUsage::new(period); targets.len()];
        let (pending, queued, failed) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let (series_counts, slices) = (vec![0; targets.len()], Slices::default());
        let mut reader = Self {
            targets,
            source,
            period,
            pending,
            queued,
            usage,
            failed,
            series_counts,
            slices,
            unchanged: BTreeSet::new(),
        };
        reader.enqueue(targets.iter().map(|target| target.queries.clone()).collect());
        reader
    }

    /// Batches the queries of each target, except those that were queued before.
    fn enqueue(&mut self, queries: Vec<Vec<UsageQuery>>) {
        let (targets, mut groups) = (self.targets, BTreeMap::<_, Vec<usize>>::new());
        for (index, queries) in queries.into_iter().enumerate() {
            for query in queries.into_iter().filter(|query| self.queued.insert((query.clone(), index))) {
                groups.entry((query, &targets[index].names.suffix)).or_default().push(index);
            }
        }
        let span_factor = usize::try_from(self.period.span.as_secs().div_ceil(FULL_BATCH_SPAN.as_secs())).unwrap_or(1);
        for ((query, _), mut indices) in groups {
            indices.sort_by_key(|index| &targets[*index].namespace);
            let (mut batches, mut capacity) = (Vec::<Vec<usize>>::new(), 0);
            for index in indices {
                let weight = targets[index].running.len().max(MIN_PODS_PER_WORKLOAD).saturating_mul(span_factor.max(1));
                if let Some(batch) = batches.last_mut().filter(|_| weight <= capacity) {
                    batch.push(index);
                } else {
                    batches.push(vec![index]);
                    capacity = MAX_PODS_PER_BATCH;
                }
                capacity = capacity.saturating_sub(weight);
            }
            for intervals in query.ranges(&self.period) {
                for members in &batches {
                    let series = members.iter().map(|index| self.series_counts[*index]).sum();
                    let batch = Batch {
                        query: query.clone(),
                        targets: members.clone(),
                        intervals: intervals.clone(),
                        scope: Scope::All,
                    };
                    self.pending.extend(self.slices.divide(batch, series, &self.period));
                }
            }
        }
    }

    /// Queues the queries that the results call for, once all earlier ones are recorded. Returns whether there are any.
    pub(crate) fn queue_follow_ups(&mut self) -> bool {
        let mut remaining = self.slices.join(&mut self.usage);
        remaining.retain_mut(|batch| {
            batch.targets.retain(|index| !self.failed.contains(index));
            !batch.targets.is_empty()
        });
        // The follow-ups depend on the percentiles of all pods.
        if !remaining.is_empty() {
            self.pending.extend(remaining);
            return true;
        }
        let queries = self.targets.iter().zip(&self.usage).enumerate().map(|(index, (target, usage))| {
            let is_settled = self.failed.contains(&index) || self.unchanged.contains(&index);
            if is_settled { Vec::new() } else { follow_ups(target, usage) }
        });
        self.enqueue(queries.collect());
        self.unchanged.extend(0..self.targets.len());
        // Finding the peak's time takes one query per container, so it is done only when reading a single workload.
        if let [usage] = &self.usage[..] {
            let new = usage.peak_time_queries().filter(|(query, _)| self.queued.insert((query.clone(), 0)));
            self.pending.extend(new.map(|(query, index)| Batch {
                query,
                targets: vec![0],
                intervals: index..index + 1,
                scope: Scope::All,
            }));
        }
        !self.pending.is_empty()
    }

    /// The next query to send. More may follow if one in flight is split.
    pub(crate) fn next_batch(&mut self) -> Option<Batch> {
        self.pending.pop()
    }

    /// The number of queued batches.
    pub const fn pending(&self) -> usize {
        self.pending.len()
    }

    /// The expression and its evaluation time.
    pub fn query(&self, batch: &Batch) -> (String, Timestamp) {
        let writer = QueryWriter::new(batch, self.targets, self.source, &self.period);
        if batch.query != UsageQuery::CpuStartup {
            return (writer.expression(None), writer.evaluation_time());
        }
        // Each workload started at another time.
        let expressions = batch.targets.iter().map(|index| {
            let alone = Batch { targets: vec![*index], ..batch.clone() };
            QueryWriter::new(&alone, self.targets, self.source, &self.period)
                .expression(self.usage[*index].last_start())
        });
        (expressions.collect::<Vec<_>>().join(" or "), writer.evaluation_time())
    }

    /// The batch's namespace; `None` if it has several.
    pub fn namespace(&self, batch: &Batch) -> Option<&'a str> {
        let targets = self.targets;
        let mut namespaces = batch.targets.iter().map(|index| targets[*index].namespace.as_str());
        namespaces.next().filter(|first| namespaces.all(|namespace| namespace == *first))
    }

    pub fn record(&mut self, batch: &Batch, result: &QueryResult) {
        if let Some(warning) = result.warnings.first() {
            self.mark_incomplete(batch, &format!("Prometheus returned a partial result: {warning}"));
        }
        for index in &batch.targets {
            self.unchanged.remove(index);
            let target = &self.targets[*index];
            let usage = &mut self.usage[*index];
            let mut labels = Vec::new();
            for (position, series) in result.series.iter().enumerate() {
                // Raw samples have no workload label, but their query selects a single pod.
                let is_for_workload = matches!(batch.query, UsageQuery::MemoryPeakTime { .. })
                    || (*series.labels.namespace == target.namespace && *series.labels.workload == target.names.stem);
                if is_for_workload {
                    if let Scope::SliceOf(whole) = batch.scope {
                        self.slices.hold(whole, batch, *index, series);
                    } else {
                        usage.add(batch, series, result.points.get(position).map_or(&[], Vec::as_slice));
                    }
                    usage.has_running_pod |= batch.query == UsageQuery::RunningPods
                        || target.running.iter().any(|(_, name)| *name == series.labels.pod);
                    labels.push(&series.labels);
                }
            }
            if batch.query == UsageQuery::MemoryByPod {
                self.series_counts[*index] = self.series_counts[*index].max(labels.len());
            }
            if let Some(selector) = selector_of_own(target, &labels, batch.query == UsageQuery::CurrentSeries) {
                let reason =
                    format!("the series come from several clusters: select one with --prometheus-label {selector}");
                usage.incomplete = Some(reason);
                usage.may_be_foreign = true;
            }
        }
    }

    pub(crate) fn mark_incomplete(&mut self, batch: &Batch, reason: &str) {
        for index in &batch.targets {
            self.usage[*index].incomplete.get_or_insert_with(|| reason.to_owned());
        }
    }

    /// Retries a batch that was too expensive as two halves, split by workload or, for a single workload, by time. A
    /// workload that cannot be split further is marked as incomplete.
    pub fn split(&mut self, batch: &Batch, reason: &str) {
        let (start, end) = (batch.intervals.start, batch.intervals.end);
        if batch.targets.len() > 1 {
            let halves = batch.targets.chunks(batch.targets.len().div_ceil(2));
            self.pending.extend(halves.map(|half| Batch { targets: half.to_vec(), ..batch.clone() }));
        } else if end - start > self.period.intervals.div_ceil(MAX_PERIOD_PARTS) {
            let middle = start.midpoint(end);
            self.pending.extend([start..middle, middle..end].map(|intervals| Batch { intervals, ..batch.clone() }));
        } else {
            self.mark_incomplete(batch, reason);
            self.failed.extend(&batch.targets);
        }
        self.pending.retain(|batch| !batch.targets.iter().all(|index| self.failed.contains(index)));
    }

    /// Whether to give up, rather than wait for every other workload to fail too.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.len() >= MAX_FAILED_WORKLOADS.min(self.targets.len())
    }

    /// The usage of each target, in order.
    pub fn finish(mut self) -> Vec<WorkloadUsage> {
        for (target, usage) in self.targets.iter().zip(&mut self.usage) {
            usage.check_running_pods(target);
        }
        self.usage
    }
}
