//! The rules for one container's requests and limits (docs/guides/recommend.md). No value is added or removed, because
//! a running pod's requests and limits cannot be removed, not even by a rollback.

use std::time::Duration;

use super::proposal::{MIB, Proposal, round_up};
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::preflight::limit_range::LimitRange;
use crate::core::preflight::runtime::safe_limit;
use crate::core::usage::{UsageSummary, short_duration};

/// A change below this percentage is not worth a rollout.
const MIN_CHANGE_PERCENT: u64 = 10;

/// A memory peak at or above this percentage of the limit is a risk.
const NEAR_LIMIT_PERCENT: u64 = 90;

/// With less data, a weekly peak may be missing, and a lower memory limit is much more likely to be exceeded.
const MIN_HISTORY_TO_LOWER_LIMIT: Duration = Duration::from_hours(6 * 24);

const HEAP_FOLLOWS_LIMIT: &str = "a lower limit would shrink the heap, which is a percentage of it";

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

#[derive(Clone, Copy, Debug)]
pub(super) struct Sizing {
    pub current: Resources,
    pub usage: UsageSummary,
    pub margins: Margins,
    pub is_guaranteed: bool,
    pub limit_range: LimitRange,
    /// The largest heap that a runtime may use.
    pub heap: Option<u64>,
    /// A lower memory limit would shrink the heap of new containers, and the history cannot show whether that is safe.
    pub heap_follows_limit: bool,
    /// The highest denied memory limit that caused an OOM kill, and its run.
    pub denied_limit: Option<(u64, u32)>,
    /// Kubernetes 1.33 can neither lower the memory limit nor undo an increase.
    pub is_memory_limit_fixed: bool,
}

/// What the history shows about one resource.
#[derive(Clone, Copy)]
struct Demand {
    request_key: ResourceKey,
    limit_key: ResourceKey,
    /// The usage that the request must cover.
    steady: u64,
    steady_label: &'static str,
    /// The usage that the limit must cover.
    highest: u64,
    highest_label: &'static str,
    /// Set if the container was throttled or OOM-killed, so that usage understates demand.
    starvation: Option<Starvation>,
}

#[derive(Clone, Copy)]
struct Starvation {
    label: &'static str,
    /// The limit at which the container was throttled or OOM-killed, if known.
    limit: Option<u64>,
}

impl Demand {
    /// A throttled or OOM-killed container keeps at least its current value.
    fn starvation_floor(&self, current: u64) -> Option<Proposal> {
        self.starvation.map(|starvation| Proposal::new(current, format!("not lowered: it was {}", starvation.label)))
    }

    /// The smallest difference between a request and a limit that it must not equal.
    const fn min_gap(&self) -> u64 {
        if self.limit_key.is_cpu() { 1 } else { MIB }
    }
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
    Proposal::new(
        current,
        format!("within {MIN_CHANGE_PERCENT}% of {} ({})", key.display(proposal.value), proposal.reason),
    )
}

impl Sizing {
    /// A proposal for each value that is set and measured.
    pub(super) fn proposals(&self) -> Vec<(ResourceKey, Proposal)> {
        let mut proposals = Vec::new();
        for demand in [self.cpu_demand(), self.memory_demand()].into_iter().flatten() {
            let (request, limit) = (self.current.get(demand.request_key), self.current.get(demand.limit_key));
            let new_limit = limit.map(|limit| self.limit(&demand, limit));
            let new_request = request.map(|current| match &new_limit {
                // A request that equals its limit stays equal in a Guaranteed pod, to keep the QoS class, and for
                // memory in any pod, because its owner chose not to overcommit.
                Some(new_limit) if request == limit && (self.is_guaranteed || !demand.limit_key.is_cpu()) => {
                    Proposal::new(new_limit.value, "stays equal to the limit")
                }
                _ => self.request(&demand, current, new_limit.as_ref().map(|limit| limit.value)),
            });
            proposals.extend(new_request.map(|proposal| (demand.request_key, proposal)));
            proposals.extend(new_limit.map(|proposal| (demand.limit_key, proposal)));
        }
        proposals
    }

    /// The values that cannot be sized from usage, with the reason.
    pub(super) fn unchanged_values(&self) -> impl Iterator<Item = (ResourceKey, &'static str)> {
        let requests =
            [(ResourceKey::RequestsCpu, self.cpu_demand()), (ResourceKey::RequestsMemory, self.memory_demand())];
        let requests = requests.into_iter().filter_map(|(key, demand)| match (self.current.get(key), demand) {
            (None, _) => Some((key, "it is not set, and a request that is added cannot be removed in place")),
            (_, None) => Some((key, "Prometheus has less than 1d of its usage")),
            _ => None,
        });
        let limit = self.memory_demand().zip(self.current.get(ResourceKey::LimitsMemory));
        let unconstrained = Self { heap_follows_limit: false, ..*self };
        let heap_blocks_decrease = self.heap_follows_limit
            && limit.is_some_and(|(demand, limit)| unconstrained.limit(&demand, limit).value < limit);
        requests.chain(heap_blocks_decrease.then_some((ResourceKey::LimitsMemory, HEAP_FOLLOWS_LIMIT)))
    }

    fn cpu_demand(&self) -> Option<Demand> {
        let starvation = Starvation { label: "throttled", limit: self.usage.throttled_limit };
        Some(Demand {
            request_key: ResourceKey::RequestsCpu,
            limit_key: ResourceKey::LimitsCpu,
            steady: self.usage.cpu_p95?,
            steady_label: "p95 usage",
            highest: self.usage.cpu_p95?,
            highest_label: "p95 usage",
            starvation: self.usage.is_heavily_throttled().then_some(starvation),
        })
    }

    fn memory_demand(&self) -> Option<Demand> {
        let starvation = Starvation { label: "OOM-killed", limit: self.usage.oom_limit };
        Some(Demand {
            request_key: ResourceKey::RequestsMemory,
            limit_key: ResourceKey::LimitsMemory,
            steady: self.usage.memory_steady?,
            steady_label: "steady usage",
            highest: self.usage.memory_peak?,
            highest_label: "peak usage",
            starvation: self.usage.was_oom_killed().then_some(starvation),
        })
    }

    /// The proposed limit.
    fn limit(&self, demand: &Demand, current: u64) -> Proposal {
        let key = demand.limit_key;
        if self.is_memory_limit_fixed && !key.is_cpu() {
            return Proposal::new(current, "Kubernetes 1.33 cannot lower it in place or undo an increase");
        }
        let with_margin = |label: &str, base| Proposal::with_margin(key, label, base, self.margins.limit);
        let starved_at = demand.starvation.and_then(|starvation| Some((starvation.label, starvation.limit?)));
        let mut proposal = with_margin(demand.highest_label, demand.highest)
            .at_least(starved_at.map(|(label, limit)| with_margin(&format!("{label} at"), limit)))
            .at_least(demand.starvation_floor(current));
        let equals_request = self.current.get(demand.request_key) == Some(current);
        let lower_bounds = if key.is_cpu() {
            // A lower CPU limit frees no capacity, so only lower it in a Guaranteed pod, where the request follows.
            let peak = self.usage.cpu_peak.filter(|_| self.is_guaranteed).map(|peak| with_margin("peak usage", peak));
            vec![peak.or_else(|| Some(Proposal::new(current, "a CPU limit is not lowered")))]
        } else {
            let heap = |heap| {
                Proposal::new(round_up(key, safe_limit(heap)), format!("the heap may grow to {}", key.display(heap)))
            };
            let denied = |(limit, run)| with_margin(&format!("run {run} was denied for an OOM kill at"), limit);
            // A limit that equals the request is exempt, because lowering it frees capacity.
            let is_history_short = self.usage.covered < MIN_HISTORY_TO_LOWER_LIMIT && !equals_request;
            let reason = format!("not lowered with less than {} of data", short_duration(MIN_HISTORY_TO_LOWER_LIMIT));
            vec![
                self.heap_follows_limit.then(|| Proposal::new(current, HEAP_FOLLOWS_LIMIT)),
                self.heap.map(heap),
                self.denied_limit.map(denied),
                is_history_short.then(|| Proposal::new(current, reason)),
            ]
        };
        let (min, max) = self.limit_range.bounds(key);
        // A request at the minimum must still fit below the limit.
        let gap = if equals_request { 0 } else { demand.min_gap() };
        let min = min.map(|min| Proposal::new(round_up(key, min.saturating_add(gap)), "the LimitRange's minimum"));
        for bound in lower_bounds.into_iter().chain([Some(floor(key)), min]) {
            proposal = proposal.not_lowered_below(bound, current);
        }
        let proposal = proposal.at_most(max.map(|max| Proposal::new(max.max(current), "the LimitRange's maximum")));
        // A limit at which the container was throttled or OOM-killed is too low.
        let required = demand.highest.max(starved_at.map_or(0, |(_, limit)| limit.saturating_add(1)));
        drop_small_change(key, proposal, current, required)
    }

    /// The proposed request. `limit` is the proposed limit.
    fn request(&self, demand: &Demand, current: u64, limit: Option<u64>) -> Proposal {
        let key = demand.request_key;
        // A request that reaches its limit could make the pod Guaranteed.
        let ceiling = limit.map(|limit| {
            let already_equals_limit = self.current.get(demand.limit_key) == Some(current);
            let may_keep_current = current < limit || already_equals_limit;
            limit.saturating_sub(demand.min_gap()).max(if may_keep_current { current.min(limit) } else { 1 })
        });
        let ratio_min = limit.and_then(|limit| self.limit_range.min_request(demand.limit_key, limit));
        let (range_min, _) = self.limit_range.bounds(demand.limit_key);
        let min = range_min.max(ratio_min);
        let proposal = Proposal::with_margin(key, demand.steady_label, demand.steady, self.margins.request)
            .not_lowered_below(floor(key), current)
            .at_least(demand.starvation_floor(current))
            .at_least(min.map(|min| Proposal::new(round_up(key, min), "the lowest that the LimitRange allows")))
            .at_most(ceiling.map(|ceiling| Proposal::new(ceiling, "kept below the limit")));
        // The current request does not fit below the new limit, so even a small change applies.
        if ceiling.is_some_and(|ceiling| current > ceiling) {
            return proposal;
        }
        drop_small_change(key, proposal, current, demand.steady.max(min.unwrap_or(0)))
    }

    /// Signs that the current values are too low.
    pub(super) fn risks(&self) -> Vec<String> {
        let mut risks = Vec::new();
        for demand in [self.memory_demand(), self.cpu_demand()].into_iter().flatten() {
            let Demand { request_key, limit_key, steady, steady_label, highest, .. } = demand;
            let limit = self.current.get(limit_key);
            // A limit that was raised since is no longer a risk.
            let starvation =
                demand.starvation.filter(|starvation| starvation.limit.is_none() || starvation.limit >= limit);
            let is_near = |limit: &u64| {
                !limit_key.is_cpu() && highest.saturating_mul(100) >= limit.saturating_mul(NEAR_LIMIT_PERCENT)
            };
            if let Some(Starvation { label, limit }) = starvation {
                risks.push(limit.map_or(format!("was {label}"), |limit| {
                    format!("was {label} at {limit_key} {}", limit_key.display(limit))
                }));
            } else if let Some(limit) = limit.filter(is_near) {
                risks.push(format!(
                    "peaked at {} with {limit_key} {}",
                    limit_key.display(highest),
                    limit_key.display(limit)
                ));
            }
            if let Some(request) = self.current.get(request_key).filter(|request| steady > *request) {
                let (usage, request) = request_key.display_pair(steady, request);
                risks.push(format!("has {steady_label} {usage} above {request_key} {request}"));
            }
        }
        risks
    }
}
