//! The queue of usage queries: batches workloads, splits a batch that is too expensive, and adds follow-up queries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::queries::QueryWriter;
use super::{Batch, HEAVY_THROTTLING, Period, UsageQuery, WorkloadUsage};
use crate::core::analysis::pod_names::PodNames;
use crate::core::analysis::series::{QueryResult, round_to_u64};
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::workload::WorkloadRef;

/// Limits the server's memory usage: it holds one point per container and step while it evaluates a query.
const MAX_PODS_PER_BATCH: usize = 200;

/// Every workload counts as at least this many pods, which bounds the length of a query and of its result.
const MIN_PODS_PER_WORKLOAD: usize = 8;

/// The longest span for which `MAX_PODS_PER_BATCH` applies. Batches shrink in proportion for a longer one.
const FULL_BATCH_SPAN: Duration = Duration::from_hours(14 * 24);

/// The period of a single workload is split into at most this many parts.
const MAX_PERIOD_PARTS: usize = 8;

/// If this many workloads cannot be read even in the smallest parts, the server is at fault.
const MAX_FAILED_WORKLOADS: usize = 3;

/// A workload to read.
#[derive(Clone, Debug)]
pub struct UsageTarget {
    pub workload: WorkloadRef,
    /// The current number of pods, or 0 if unknown.
    pub pods: usize,
    pub queries: Vec<UsageQuery>,
}

impl UsageTarget {
    /// With the queries that `WorkloadUsage::history` needs.
    pub fn for_history(workload: WorkloadRef) -> Self {
        Self {
            workload,
            pods: 0,
            queries: vec![UsageQuery::Memory, UsageQuery::CpuSamples, UsageQuery::Restarts, UsageQuery::OomReason],
        }
    }
}

#[derive(Debug)]
pub struct UsageReader<'a> {
    targets: &'a [UsageTarget],
    source: &'a PrometheusSource,
    period: Period,
    /// A stack, so that the parts of a split batch go first and a failing server is noticed early.
    pending: Vec<Batch>,
    usage: Vec<WorkloadUsage>,
    /// The indices of the targets that could not be read even in the smallest parts.
    failed: BTreeSet<usize>,
}

impl<'a> UsageReader<'a> {
    pub fn new(targets: &'a [UsageTarget], source: &'a PrometheusSource, period: Period) -> Self {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (index, target) in targets.iter().enumerate() {
            for query in &target.queries {
                groups.entry((query, PodNames::of(&target.workload).suffix)).or_default().push(index);
            }
        }
        let span_factor = usize::try_from(period.span.as_secs().div_ceil(FULL_BATCH_SPAN.as_secs())).unwrap_or(1);
        let mut pending = Vec::<Batch>::new();
        for ((query, _), mut indices) in groups {
            indices.sort_by_key(|index| &targets[*index].workload.namespace);
            // Zero, so that each group starts a new batch.
            let mut capacity = 0;
            for index in indices {
                let weight = targets[index].pods.max(MIN_PODS_PER_WORKLOAD).saturating_mul(span_factor.max(1));
                if let Some(batch) = pending.last_mut().filter(|_| weight <= capacity) {
                    batch.targets.push(index);
                } else {
                    pending.push(Batch { query: query.clone(), targets: vec![index], intervals: 0..period.intervals });
                    capacity = MAX_PODS_PER_BATCH;
                }
                capacity = capacity.saturating_sub(weight);
            }
        }
        Self {
            targets,
            source,
            period,
            pending,
            usage: vec![WorkloadUsage::new(period); targets.len()],
            failed: BTreeSet::new(),
        }
    }

    /// The next query to send. More may follow once those in flight are recorded.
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
        (writer.expression(), writer.evaluation_time())
    }

    /// The batch's namespace; `None` if it has several.
    pub fn namespace(&self, batch: &Batch) -> Option<&'a str> {
        let targets = self.targets;
        let mut namespaces = batch.targets.iter().map(|index| targets[*index].workload.namespace.as_str());
        namespaces.next().filter(|first| namespaces.all(|namespace| namespace == *first))
    }

    pub fn record(&mut self, batch: &Batch, result: &QueryResult) {
        if let Some(warning) = result.warnings.first() {
            self.mark_incomplete(batch, &format!("Prometheus returned a partial result: {warning}"));
        }
        let mut max_by_target = BTreeMap::<usize, u64>::new();
        for index in &batch.targets {
            let (workload, usage) = (&self.targets[*index].workload, &mut self.usage[*index]);
            let (stem, mut clusters) = (PodNames::of(workload).stem, BTreeSet::new());
            for (position, series) in result.series.iter().enumerate() {
                // Raw samples have no workload label, but their query selects a single pod.
                let is_for_workload = matches!(batch.query, UsageQuery::MemoryPeakTime { .. })
                    || (*series.labels.namespace == workload.namespace && *series.labels.workload == stem);
                if is_for_workload {
                    usage.add(&batch.query, series, result.points.get(position).map_or(&[], Vec::as_slice));
                    let hundredths = max_by_target.entry(*index).or_default();
                    *hundredths = round_to_u64(series.summary.max * 100.0).max(*hundredths);
                    clusters.extend(Some(&series.labels.cluster).filter(|cluster| !cluster.is_empty()));
                }
            }
            if clusters.len() > 1 {
                let reason = "the series come from several clusters: select one with --prometheus-label cluster=NAME";
                usage.incomplete = Some(reason.to_owned());
            }
        }
        self.follow_up(batch, &max_by_target);
    }

    /// Queues the queries that only some results call for. `max_by_target` holds each target's highest value in
    /// hundredths, so that a ratio is in percent.
    fn follow_up(&mut self, batch: &Batch, max_by_target: &BTreeMap<usize, u64>) {
        const NONZERO: u64 = 1;
        let (query, threshold) = match (&batch.query, &self.usage[..]) {
            (UsageQuery::OomReason, _) => (UsageQuery::OomKills, NONZERO),
            (UsageQuery::OomKills, _) => (UsageQuery::OomLimit, NONZERO),
            (UsageQuery::Throttling, _) => (UsageQuery::ThrottledLimit, HEAVY_THROTTLING),
            // Finding the peak's time takes one query per container, so it is done only when reading a single workload.
            (UsageQuery::Memory, [usage]) => {
                let in_interval = |(query, index)| Batch { query, targets: vec![0], intervals: index..index + 1 };
                return self.pending.extend(usage.peak_time_queries().map(in_interval));
            }
            _ => return,
        };
        let targets = max_by_target.iter().filter(|(_, value)| **value >= threshold).map(|(index, _)| *index);
        let next = Batch { query, targets: targets.collect(), intervals: batch.intervals.clone() };
        self.pending.extend((!next.targets.is_empty()).then_some(next));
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
    pub fn finish(self) -> Vec<WorkloadUsage> {
        self.usage
    }
}
