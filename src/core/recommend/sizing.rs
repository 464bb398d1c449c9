//! The rules for one container's requests and limits (docs/reference/recommend.md). No limit is added, and no value is
//! removed.

use std::time::Duration;

use super::Options;
use super::demand::Demand;
use super::proposal::{MIB, Proposal, round_up};
use crate::core::analysis::auto::THROTTLING_THRESHOLD_PERCENT;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::preflight::limit_range::LimitRange;
use crate::core::preflight::runtime::{Heap, safe_limit};
use crate::core::usage::{UsageSummary, short_duration};

/// A change below this percentage is not worth a rollout.
const MIN_CHANGE_PERCENT: u64 = 10;

/// With less data, a weekly peak may be missing, and a lower memory limit is much more likely to be exceeded.
const MIN_HISTORY_TO_LOWER_LIMIT: Duration = Duration::from_hours(6 * 24);

pub(super) const RECENT_USAGE_IS_UNKNOWN: &str = "not lowered: its usage in the last 6h is unknown";

pub(super) const HEAP_FOLLOWS_LIMIT: &str = "a lower limit would shrink the heap, which is a percentage of it";
pub(super) const HEAP_IS_UNREADABLE: &str = "its heap settings cannot be read";

/// Headroom above usage, in percent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Margins {
    pub request: u32,
    pub limit: u32,
}

impl Default for Margins {
    fn default() -> Self {
        Self { request: 15, limit: 25 }
    }
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the container")]
pub(super) struct Sizing<'a> {
    pub current: Resources,
    pub usage: UsageSummary,
    /// `usage` counts cache as files in memory-backed volumes, because the history cannot tell.
    pub assumes_full_volumes: bool,
    pub options: Options,
    pub is_guaranteed: bool,
    /// It runs on a schedule or on demand. Its runs may have a few samples each, which miss the peak.
    pub is_intermittent: bool,
    pub has_operator: bool,
    pub limit_range: LimitRange,
    pub heaps: Vec<&'a Heap>,
    /// For each request that an HPA measures, the value below which the HPA would add pods.
    pub autoscaled: Vec<(ResourceKey, Proposal)>,
    /// The highest denied memory limit that caused an OOM kill, and its run.
    pub denied_limit: Option<(u64, u32)>,
    /// Kubernetes 1.33 can neither lower the memory limit nor undo an increase.
    pub is_memory_limit_fixed: bool,
}

/// The value below which nothing is lowered. Idle usage says little about what a process needs to start or to serve a
/// request.
fn floor(key: ResourceKey) -> Proposal {
    let value = match key {
        ResourceKey::RequestsCpu => 10,
        ResourceKey::LimitsCpu => 100,
        ResourceKey::RequestsMemory => 32 * MIB,
        ResourceKey::LimitsMemory => 64 * MIB,
    };
    Proposal::new(value, format!("not lowered below {}", key.display(value)))
}

/// Keeps `current` if the proposal is close to it. A small increase still applies if `current` is below `required`.
fn drop_small_change(key: ResourceKey, proposal: Proposal, current: u64, required: u64) -> Proposal {
    let is_small = proposal.value.abs_diff(current).saturating_mul(100) < current.saturating_mul(MIN_CHANGE_PERCENT);
    let is_needed_increase = proposal.value > current && current < required;
    if !is_small || proposal.value == current || is_needed_increase {
        return proposal;
    }
    let reason = format!("within {MIN_CHANGE_PERCENT}% of {} ({})", key.display(proposal.value), proposal.reason);
    Proposal { value: current, reason, ..proposal }
}

impl Sizing<'_> {
    pub(super) fn demands(&self) -> impl Iterator<Item = Demand> {
        [Demand::of_cpu(&self.usage), Demand::of_memory(&self.usage)].into_iter().flatten()
    }

    /// A proposal for each request that is measured, and for its limit if that is set.
    pub(super) fn proposals(&self) -> Vec<(ResourceKey, Proposal)> {
        let mut proposals = Vec::new();
        for demand in self.demands() {
            let current_limit = self.current.get(demand.limit_key);
            let limit = current_limit.map(|limit| self.limit(&demand, limit));
            let new_limit = limit.as_ref().map(|limit| limit.value);
            // Only a Guaranteed pod needs a request that an HPA measures to rise with its limit.
            let parts = new_limit > current_limit && self.autoscaler_floor(&demand).is_some() && !self.is_guaranteed;
            let request = match (self.current.get(demand.request_key), &limit) {
                (None, _) => self.missing_request(&demand, new_limit),
                (Some(_), Some(limit)) if self.follows_limit(&demand) && !parts => {
                    Proposal { reason: "stays equal to the limit".to_owned(), ..limit.clone() }
                }
                (Some(current), _) => self.request(&demand, current, new_limit),
            };
            proposals.push((demand.request_key, request));
            proposals.extend(limit.map(|proposal| (demand.limit_key, proposal)));
        }
        proposals
    }

    /// A request that equals its limit stays equal in a Guaranteed pod, to keep its class, and for memory in any
    /// pod, because its owner chose not to overcommit.
    fn follows_limit(&self, demand: &Demand) -> bool {
        let is_equal = self.current.get(demand.request_key) == self.current.get(demand.limit_key);
        is_equal && (self.is_guaranteed || !demand.limit_key.is_cpu())
    }

    fn autoscaler_floor(&self, demand: &Demand) -> Option<Proposal> {
        let floors = self.autoscaled.iter().filter(|(key, _)| *key == demand.request_key);
        floors.map(|(_, floor)| floor).max_by_key(|floor| floor.value).cloned()
    }

    /// The bounds that stop the decrease of a request.
    fn request_floors(&self, demand: &Demand, current: u64) -> impl Iterator<Item = Proposal> {
        let (key, margin) = (demand.request_key, self.options.margins.request);
        let levels = demand.other_levels().map(move |(label, usage)| Proposal::with_margin(key, &label, usage, margin));
        let measured = levels.chain(self.heap_floor(key, Heap::reserved));
        let unknown = self.lacks_recent_usage(demand).then(|| Proposal::new(current, RECENT_USAGE_IS_UNKNOWN));
        measured.map(move |bound| bound.explaining_stop(current)).chain(self.autoscaler_floor(demand)).chain(unknown)
    }

    /// Whether the history ends hours ago, although the pods are running.
    pub(super) const fn lacks_recent_usage(&self, demand: &Demand) -> bool {
        demand.recent.is_none() && !self.is_intermittent
    }

    /// The largest of the `size`s of the heaps.
    fn heap_floor(&self, key: ResourceKey, size: impl Fn(&Heap) -> Option<u64>) -> Option<Proposal> {
        let heaps = self.heaps.iter().filter(|_| !key.is_cpu());
        let floors = heaps.filter_map(|heap| Some(Proposal::new(round_up(key, size(heap)?), heap.describe()?)));
        floors.max_by_key(|floor| floor.value)
    }

    /// The bounds that stop the decrease of a limit.
    fn limit_floors(&self, demand: &Demand, current: u64) -> Vec<Option<Proposal>> {
        let (key, follows) = (demand.limit_key, self.follows_limit(demand));
        let with_margin = |label: &str, base| Proposal::with_margin(key, label, base, self.options.margins.limit);
        let kept = |reason: &str| Proposal::new(current, reason);
        if self.has_operator && !key.is_cpu() {
            return vec![Some(kept("its operator may derive heaps and buffers from it"))];
        }
        if !self.options.lower_limits {
            let reason = match (follows, key.is_cpu()) {
                (false, _) => Some("a lower limit frees no capacity"),
                (true, true) => Some("a lower limit would throttle its bursts"),
                (true, false) => self.is_intermittent.then_some("the peak of a short run may fall between two samples"),
            };
            if let Some(reason) = reason {
                return vec![Some(kept(&format!("{reason} (see --lower-limits)")))];
            }
        }
        let mut floors = if key.is_cpu() {
            let peak = self.usage.cpu_peak.map(|peak| with_margin("peak usage", peak).explaining_stop(current));
            let throttled = self.usage.throttled_percent.max(self.usage.throttled_percent_now);
            let throttled = throttled.filter(|percent| *percent >= THROTTLING_THRESHOLD_PERCENT.into());
            vec![
                throttled.map(|percent| kept(&format!("not lowered: it is throttled in {percent}% of its periods"))),
                Some(peak.unwrap_or_else(|| kept("its peak usage is unknown"))),
            ]
        } else {
            let denied = |(limit, run)| with_margin(&format!("run {run} was denied for an OOM kill at"), limit);
            let reason = format!("not lowered with less than {} of data", short_duration(MIN_HISTORY_TO_LOWER_LIMIT));
            vec![
                // The history cannot show whether a smaller heap is safe.
                self.heaps.iter().any(|heap| heap.follows_limit()).then(|| kept(HEAP_FOLLOWS_LIMIT)),
                self.heaps.iter().any(|heap| heap.is_unreadable()).then(|| kept(HEAP_IS_UNREADABLE)),
                self.heap_floor(key, |heap| heap.max.bytes().map(safe_limit)),
                self.denied_limit.map(denied),
                (self.usage.covered < MIN_HISTORY_TO_LOWER_LIMIT).then(|| kept(&reason)),
            ]
        };
        // The limit must not push the request below its own bounds.
        if let Some(request) = self.current.get(demand.request_key) {
            let above = |floor: Proposal| {
                let floor = floor.capped(request);
                let value = if follows { floor.value } else { round_up(key, floor.value + demand.min_gap()) };
                Some(Proposal { value, ..floor })
            };
            floors.extend(self.request_floors(demand, request).map(above));
        }
        floors
    }

    /// The proposed limit.
    pub(super) fn limit(&self, demand: &Demand, current: u64) -> Proposal {
        let (key, margin) = (demand.limit_key, self.options.margins.limit);
        if self.is_memory_limit_fixed && !key.is_cpu() {
            return Proposal::new(current, "Kubernetes 1.33 cannot lower it in place or undo an increase");
        }
        let starved_at = demand.starvation.and_then(|starvation| Some((starvation.label, starvation.limit?)));
        let after_starvation = |(label, limit)| Proposal::with_margin(key, &format!("{label} at"), limit, margin);
        let mut proposal = demand.highest.proposal(key, margin, current);
        // The request would rise too, and the HPA would then give each pod more load, without end.
        if self.is_guaranteed && key.is_cpu() && self.autoscaler_floor(demand).is_some() {
            proposal = proposal.at_most(Proposal::new(current, "not raised: an HPA adds pods instead"));
        }
        proposal = proposal.at_least(starved_at.map(after_starvation)).at_least(demand.starvation_floor(current));
        let (min, max) = self.limit_range.bounds(key);
        // A request at the minimum must still fit below the limit.
        let gap = if self.current.get(demand.request_key) == Some(current) { 0 } else { demand.min_gap() };
        let min = min.map(|min| Proposal::new(round_up(key, min.saturating_add(gap)), "the LimitRange's minimum"));
        for bound in self.limit_floors(demand, current).into_iter().chain([Some(floor(key)), min]) {
            proposal = proposal.not_lowered_below(bound, current);
        }
        let proposal = proposal.at_most(max.map(|max| Proposal::new(max.max(current), "the LimitRange's maximum")));
        // A limit at which the container was throttled or OOM-killed is too low.
        let required = demand.highest.value.max(starved_at.map_or(0, |(_, limit)| limit.saturating_add(1)));
        drop_small_change(key, proposal, current, required)
    }

    /// The lowest request that the `LimitRange` allows with this limit.
    fn min_request(&self, demand: &Demand, limit: Option<u64>) -> Option<u64> {
        let ratio_min = limit.and_then(|limit| self.limit_range.min_request(demand.limit_key, limit));
        self.limit_range.bounds(demand.limit_key).0.max(ratio_min)
    }

    /// The proposed request. `limit` is the proposed limit.
    fn request(&self, demand: &Demand, current: u64, limit: Option<u64>) -> Proposal {
        let (key, min) = (demand.request_key, self.min_request(demand, limit));
        // A request that reaches its limit could make the pod Guaranteed.
        let ceiling = limit.map(|limit| {
            let already_equals_limit = self.current.get(demand.limit_key) == Some(current);
            let may_keep_current = current < limit || already_equals_limit;
            limit.saturating_sub(demand.min_gap()).max(if may_keep_current { current.min(limit) } else { 1 })
        });
        let not_raised =
            self.autoscaler_floor(demand).map(|_| Proposal::new(current, "not raised: an HPA scales on it"));
        let mut proposal = demand.steady.proposal(key, self.options.margins.request, current);
        for bound in self.request_floors(demand, current).chain([floor(key)]) {
            proposal = proposal.not_lowered_below(bound, current);
        }
        let proposal = proposal
            .at_most(not_raised)
            .at_least(demand.starvation_floor(current))
            .at_least(min.map(|min| Proposal::new(round_up(key, min), "the lowest that the LimitRange allows")))
            .at_most(ceiling.map(|ceiling| Proposal::new(ceiling, "kept below the limit")));
        // The current request does not fit below the new limit, so even a small change applies.
        if ceiling.is_some_and(|ceiling| current > ceiling) {
            return proposal;
        }
        drop_small_change(key, proposal, current, demand.steady.value.max(min.unwrap_or(0)))
    }

    /// A request for a container that has none. What would stop a decrease is a minimum here, except page cache.
    fn missing_request(&self, demand: &Demand, limit: Option<u64>) -> Proposal {
        let key = demand.request_key;
        let demand = if demand.steady.with_cache.is_some() {
            Demand { recent: None, non_recurring: None, earlier: None, ..*demand }
        } else {
            *demand
        };
        let min = self.min_request(&demand, limit).map(|min| Proposal::new(min, "the LimitRange's minimum"));
        let least = Proposal::new(floor(key).value, "the smallest request that is recommended");
        let floors = self.request_floors(&demand, u64::MAX).filter(|floor| floor.value < u64::MAX);
        let steady = demand.steady.proposal(key, self.options.margins.request, 0);
        let proposal = floors.chain(min).chain([least]).fold(steady, Proposal::at_least);
        proposal.at_most(limit.map(|limit| Proposal::new(limit, "kept at the limit")))
    }
}
