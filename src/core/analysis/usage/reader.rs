//! The queue of usage queries: batches what the figures need, and splits a batch that is too expensive.
//!
//! - Status 422, a size limit or a timeout: the batch is halved, and then the period, down to eight hours. If three
//!   workloads still fail, the command fails.
//! - A warning that names a size limit: the answer is dropped, and the batch is split in the same way. A workload
//!   that still fails is skipped.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::bursts::with_margins;
use super::group::{Group, MAX_WEIGHT, MemberState, Progress, groups};
use super::queries::QueryWriter;
use super::query_kind::{Need, UsageQuery};
use super::{UsageTarget, WorkloadUsage};
use crate::core::analysis::series::{HistoryQuery, HistoryResult};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::store_message::StoreProblem;

const HOUR: i64 = 3600;

/// `CloudWatch` allows seven days, and some queries look back a day before their range.
const MAX_RANGE: i64 = 5 * 24 * HOUR;

/// The range of a single workload is split until it is no longer than this.
const MIN_SPLIT_RANGE: i64 = 8 * HOUR;

/// The size of a response that ranges are chosen for, and the seconds between raw samples that this assumes.
const POINTS_PER_RESPONSE: i64 = 100_000;
const SCRAPE_INTERVAL: i64 = 20;

/// If this many workloads cannot be read even in the smallest parts, the server is at fault.
const MAX_FAILED_WORKLOADS: usize = 3;

/// One query for some workloads of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    pub(super) need: Need,
    group: usize,
    pub(super) members: Vec<usize>,
}

#[derive(Debug)]
pub struct UsageReader<'a> {
    source: &'a PrometheusSource,
    now: Timestamp,
    groups: Vec<Group<'a>>,
    /// The number of groups that were started, and of their batches.
    started_groups: usize,
    started_batches: usize,
    /// A stack, so that the parts of a split batch go first and a failing server is noticed early.
    pending: Vec<Batch>,
    /// By the index of its target.
    finished: Vec<(usize, WorkloadUsage)>,
    /// How many more workloads may fail.
    failures_left: usize,
}

impl<'a> UsageReader<'a> {
    /// Targets of the same workload share its points. Every period ends `now`.
    pub fn new(targets: &'a [UsageTarget], source: &'a PrometheusSource, now: Timestamp) -> Self {
        let groups = groups(targets);
        let workloads = groups.iter().map(|group| group.members.len()).sum();
        Self {
            source,
            now,
            groups,
            started_groups: 0,
            started_batches: 0,
            pending: Vec::new(),
            finished: Vec::new(),
            failures_left: MAX_FAILED_WORKLOADS.min(workloads),
        }
    }

    /// The next query to send. Its result may call for more. Each must be recorded, split or marked as incomplete.
    pub fn next_batch(&mut self) -> Option<Batch> {
        while self.pending.is_empty() && self.may_start_group() {
            self.started_groups += 1;
            self.advance(self.started_groups - 1);
        }
        self.pending.pop()
    }

    /// A second group keeps the server busy while the first waits for its last responses.
    fn may_start_group(&self) -> bool {
        let open = self.groups.iter().filter(|group| group.open_batches > 0);
        self.started_groups < self.groups.len() && open.map(Group::weight).sum::<usize>() <= MAX_WEIGHT
    }

    /// Once all batches of a group are answered, queues what its figures still need.
    fn advance(&mut self, group: usize) {
        while self.groups[group].open_batches == 0 {
            let mut members_by_need = BTreeMap::<Need, Vec<usize>>::new();
            let members = self.groups[group].members.iter_mut().enumerate();
            for (index, member) in members.filter(|(_, member)| member.state != MemberState::Finished) {
                match member.advance(self.now) {
                    Progress::Finished(usage) => self.finished.extend(usage),
                    Progress::Needs(needs) => {
                        for need in needs {
                            members_by_need.entry(need).or_default().push(index);
                        }
                    }
                }
            }
            if members_by_need.is_empty() {
                self.groups[group] = Group::default();
                return;
            }

            for (need, members) in members_by_need.into_iter().rev() {
                let batch = Batch { need, group, members };
                self.queue_parts(&batch, self.longest_range(&batch));
            }
        }
    }

    fn longest_range(&self, batch: &Batch) -> i64 {
        let spacing = if batch.need.query.reads_raw_cpu() {
            SCRAPE_INTERVAL
        } else if let UsageQuery::Points(series) = batch.need.query
            && !series.is_sparse()
        {
            series.step()
        } else {
            return MAX_RANGE;
        };

        let members = &self.groups[batch.group].members;
        let containers = batch.members.iter().map(|index| members[*index].containers()).sum::<usize>();
        (POINTS_PER_RESPONSE * spacing / i64::try_from(containers).unwrap_or(i64::MAX)).clamp(HOUR, MAX_RANGE)
    }

    fn queue_parts(&mut self, batch: &Batch, longest: i64) {
        for need in batch.need.parts(longest) {
            self.queue(Batch { need, ..batch.clone() });
        }
    }

    fn queue(&mut self, batch: Batch) {
        self.groups[batch.group].open_batches += 1;
        self.started_batches += 1;
        self.pending.push(batch);
    }

    fn close(&mut self, batch: &Batch) {
        self.groups[batch.group].open_batches -= 1;
        self.advance(batch.group);
    }

    /// An estimate of the batches that have not been handed out.
    pub(crate) fn remaining(&self) -> usize {
        let waiting_groups = self.groups.len() - self.started_groups;
        self.pending.len() + waiting_groups * self.started_batches / self.started_groups.max(1)
    }

    pub(super) fn targets(&self, batch: &Batch) -> Vec<&'a UsageTarget> {
        batch.members.iter().map(|index| self.groups[batch.group].members[*index].target()).collect()
    }

    pub fn query(&self, batch: &Batch) -> HistoryQuery {
        let Need { query, range } = &batch.need;
        let range = if query.reads_raw_cpu() { with_margins(*range, self.now.as_second()) } else { *range };
        QueryWriter::new(query, range, &self.targets(batch), self.source).write()
    }

    /// The batch's namespace; `None` if it has several.
    pub(crate) fn namespace(&self, batch: &Batch) -> Option<&'a str> {
        let mut namespaces = self.targets(batch).into_iter().map(|target| target.namespace.as_str());
        namespaces.next().filter(|first| namespaces.all(|namespace| namespace == *first))
    }

    pub fn record(&mut self, batch: &Batch, result: &HistoryResult) {
        let reason = result.warnings.first().map(|warning| {
            format!("Prometheus returned a partial result: {warning}{}", StoreProblem::of(warning).remedy())
        });
        if result.is_truncated() {
            // The server works, so this is no reason to give up on the other workloads.
            if !self.queue_halves(batch) {
                self.give_up(batch, &reason.unwrap_or_default());
            }
            return self.close(batch);
        }

        for member in &batch.members {
            self.groups[batch.group].record(*member, &batch.need, &result.series);
        }
        match reason {
            Some(reason) => self.mark_incomplete(batch, &reason),
            None => self.close(batch),
        }
    }

    pub(crate) fn mark_incomplete(&mut self, batch: &Batch, reason: &str) {
        for index in &batch.members {
            self.groups[batch.group].members[*index].points.mark_incomplete(batch.need.range.end, reason);
        }
        self.close(batch);
    }

    /// Retries a batch that was too expensive as two halves. A workload that cannot be split further is incomplete.
    pub(crate) fn split(&mut self, batch: &Batch, reason: &str) {
        if !self.is_abandoned(batch) && !self.queue_halves(batch) {
            self.give_up(batch, reason);
            self.failures_left = self.failures_left.saturating_sub(1);
        }
        self.close(batch);
    }

    /// Splits by workload or, for a single workload, by time. Returns whether that was possible.
    fn queue_halves(&mut self, batch: &Batch) -> bool {
        let length = batch.need.range.length();
        if batch.members.len() > 1 {
            for half in batch.members.chunks(batch.members.len().div_ceil(2)) {
                self.queue(Batch { members: half.to_vec(), ..batch.clone() });
            }
        } else if length > MIN_SPLIT_RANGE {
            self.queue_parts(batch, (length + 1) / 2);
        } else {
            return false;
        }
        true
    }

    /// Stops reading the only workload of a batch.
    fn give_up(&mut self, batch: &Batch, reason: &str) {
        let group = &mut self.groups[batch.group];
        let failed = batch.members[0];
        group.members[failed].state = MemberState::Failed;
        group.members[failed].points.mark_incomplete(self.now.as_second(), reason);

        for other in self.pending.iter_mut().filter(|other| other.group == batch.group) {
            other.members.retain(|member| *member != failed);
            group.open_batches -= usize::from(other.members.is_empty());
        }
        self.pending.retain(|other| !other.members.is_empty());
    }

    fn is_abandoned(&self, batch: &Batch) -> bool {
        batch.members.iter().all(|index| self.groups[batch.group].members[*index].state == MemberState::Failed)
    }

    /// Whether to give up, rather than wait for every other workload to fail too.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failures_left == 0
    }

    /// The usage that has become complete since the last call, each with the index of its target.
    pub fn take_finished(&mut self) -> Vec<(usize, WorkloadUsage)> {
        std::mem::take(&mut self.finished)
    }
}
