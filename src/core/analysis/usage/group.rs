//! Workloads that are read together. They share their queries, and only their points are in memory.
//!
//! Only two such groups are in memory at a time. A larger workload takes about 150 kB for each container and 14 days.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use regex::Regex;

use super::figures::measure;
use super::period::TimeRange;
use super::points::WorkloadPoints;
use super::query_kind::{Need, UsageQuery};
use super::{UsageTarget, WorkloadUsage};
use crate::core::analysis::series::{HistorySeries, Labels};
use crate::core::analysis::source::clusters::MixedClusters;

/// The weight of one container for `FULL_SPAN`.
const UNIT: usize = 16;

/// Groups shrink in proportion for a longer span. A larger workload is a group of its own.
pub(super) const MAX_WEIGHT: usize = 48 * UNIT;
const FULL_SPAN: Duration = Duration::from_hours(14 * 24);

/// Every workload counts as at least this many containers, which bounds the length of a query.
const MIN_CONTAINERS: usize = 2;

/// Timelines keep fewer series than a recommendation, and read no raw samples. This many of their containers count as one.
const TIMELINES_PER_CONTAINER: u64 = 6;

/// Extremes are one point for each pod, so only the length of a query bounds their group, to 256 workloads.
const EXTREMES_WEIGHT: usize = MAX_WEIGHT / 256;

/// The workloads of a group have the same pattern for the suffix of their pod names.
#[derive(Debug, Default)]
pub(super) struct Group<'a> {
    pub members: Vec<Member<'a>>,
    /// The number of its batches that are queued or in flight.
    pub open_batches: usize,
    suffix: Option<Regex>,
}

/// A workload, with all that is wanted of its history.
#[derive(Debug)]
pub(super) struct Member<'a> {
    /// With their indices, the shortest span first. A longer one then adds only the time before that.
    targets: Vec<(usize, &'a UsageTarget)>,
    pub points: WorkloadPoints,
    requested: BTreeMap<UsageQuery, Vec<TimeRange>>,
    pub state: MemberState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MemberState {
    Reading,
    /// It could not be read even in the smallest parts.
    Failed,
    Finished,
}

pub(super) enum Progress {
    Needs(Vec<Need>),
    /// The usage by the index of its target.
    Finished(Vec<(usize, WorkloadUsage)>),
}

pub(super) fn groups(targets: &[UsageTarget]) -> Vec<Group<'_>> {
    let mut by_workload = BTreeMap::<_, Vec<_>>::new();
    for (index, target) in targets.iter().enumerate() {
        by_workload
            .entry((&target.names.suffix, &target.namespace, &target.names.stem))
            .or_default()
            .push((index, target));
    }

    let mut groups = Vec::<Group<'_>>::new();
    for mut targets in by_workload.into_values() {
        targets.sort_by_key(|(_, target)| target.span);
        let member = Member {
            targets,
            points: WorkloadPoints::default(),
            requested: BTreeMap::new(),
            state: MemberState::Reading,
        };
        match groups.last_mut().filter(|group| group.has_room_for(&member)) {
            Some(group) => group.members.push(member),
            None => groups.push(Group { members: vec![member], ..Group::default() }),
        }
    }
    groups
}

impl Group<'_> {
    pub(super) fn weight(&self) -> usize {
        self.members.iter().map(Member::weight).sum()
    }

    fn has_room_for(&self, member: &Member<'_>) -> bool {
        let has_same_suffix = self.members[0].target().names.suffix == member.target().names.suffix;
        has_same_suffix && self.weight() + member.weight() <= MAX_WEIGHT
    }

    /// Gives a member its series of a response.
    pub(super) fn record(&mut self, member: usize, need: &Need, series: &[HistorySeries]) {
        let member = &mut self.members[member];
        let target = member.target();
        let suffix = &*self.suffix.get_or_insert_with(|| target.names.suffix_regex());
        let own = series.iter().filter(|one| is_of(target, suffix, &one.labels)).collect::<Vec<_>>();

        let points = &mut member.points;
        let labels = own.iter().map(|one| &one.labels).collect::<Vec<_>>();
        let running = target.running.iter().map(|pod| &*pod.name).collect();
        let mixed = if need.query == UsageQuery::CurrentSeries {
            MixedClusters::now(&labels, &running)
        } else {
            MixedClusters::in_history(&labels, &running)
        };
        points.mixed_clusters =
            points.mixed_clusters.take().into_iter().chain(mixed).min_by_key(|mixed| mixed.values.len());
        points.add(need, own);
    }
}

fn is_of(target: &UsageTarget, suffix: &Regex, labels: &Labels) -> bool {
    let stem = target.names.stem.as_str();
    let is_own_pod = labels.pod.strip_prefix(stem).is_some_and(|rest| suffix.is_match(rest));
    *labels.namespace == target.namespace && (is_own_pod || *labels.workload == *stem)
}

impl<'a> Member<'a> {
    /// Any of its targets, for the names of its pods.
    pub(super) fn target(&self) -> &'a UsageTarget {
        self.targets[0].1
    }

    pub(super) fn containers(&self) -> usize {
        self.target().running_containers.max(MIN_CONTAINERS)
    }

    /// In proportion to its points.
    fn weight(&self) -> usize {
        if self.targets.iter().all(|(_, target)| target.has_only_extremes() && !target.figures.is_empty()) {
            return EXTREMES_WEIGHT;
        }

        let span = self.targets.iter().map(|(_, target)| target.span).fold(FULL_SPAN, Duration::max);
        let weight = (self.containers() as u64).saturating_mul(span.as_secs() * UNIT as u64) / FULL_SPAN.as_secs();
        let has_only_timelines = self.targets.iter().all(|(_, target)| target.has_only_timelines());
        let weight = if has_only_timelines { weight / TIMELINES_PER_CONTAINER } else { weight };
        usize::try_from(weight).unwrap_or(MAX_WEIGHT)
    }

    /// Derives the figures from the points so far. What they lack counts as requested from now on.
    pub(super) fn advance(&mut self, now: Timestamp) -> Progress {
        let mut missing = Vec::new();
        let mut results = Vec::new();
        for (index, target) in self.targets.clone() {
            let measured = measure(target, now, &self.points);
            missing.extend(measured.needs.iter().flat_map(|need| self.request(need)));
            results.push((index, measured.usage));
        }
        if !missing.is_empty() && self.state == MemberState::Reading {
            return Progress::Needs(missing);
        }

        self.points = WorkloadPoints::default();
        self.state = MemberState::Finished;
        Progress::Finished(results)
    }

    /// The parts of a need that were not requested before.
    fn request(&mut self, need: &Need) -> Vec<Need> {
        let requested = self.requested.entry(need.query.clone()).or_default();
        let mut missing = vec![need.range];
        for earlier in &*requested {
            missing = missing.into_iter().flat_map(|range| range.without(*earlier)).collect();
        }

        requested.extend(&missing);
        missing.into_iter().map(|range| Need { query: need.query.clone(), range }).collect()
    }
}
