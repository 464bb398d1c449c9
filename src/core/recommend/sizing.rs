//! The rules for one container's requests and limits (docs/reference/recommend.md). No limit is added, and no value is
//! removed. Each value starts from usage, is kept within its `value_bounds`, and changes only if that is `worth` it.

use std::time::Duration;

use super::balance::Basis;
use super::bound::{self, Bound};
use super::demand::{Demand, Label, Usage};
use super::past_runs::HeldValue;
use super::proposal::Proposal;
use super::value_bounds::floor;
use super::worth::Existing;
use super::{Options, Rule};
use crate::core::analysis::usage::UsageSummary;
use crate::core::model::resources::{ResourceKey, Resources, Setting};
use crate::core::model::team_settings::{DEFAULT_REQUEST_MARGIN, Origin};
use crate::core::model::workload::hpa::{Hpa, UtilizationTarget};
use crate::core::preflight::limit_range::LimitRange;
use crate::core::preflight::runtime::Heap;
use crate::core::status::followup::CheckedCut;

/// With less data, the working days or a weekly peak may be missing. No memory limit is then lowered, and a request is
/// at most halved.
pub(super) const MIN_HISTORY_FOR_DEEP_CUTS: Duration = Duration::from_hours(6 * 24);

pub(super) const RECENT_USAGE_IS_UNKNOWN: &str = "not lowered: its usage in the last 6h is unknown";

pub(super) const TYPICAL_USAGE: &str = "the typical pod's usage";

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
        Self { request: DEFAULT_REQUEST_MARGIN, limit: 25 }
    }
}

/// A workload whose usage says nothing about what it is kept for, such as a standby.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unused {
    pub reason: &'static str,
    /// The container's values that the team has bounded, so that they may be cut.
    pub released: Resources,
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
    pub is_daemon_set: bool,
    /// It runs on a schedule or on demand. Its runs may have a few samples each, which miss the peak.
    pub is_intermittent: bool,
    pub has_operator: bool,
    /// The status of a pod shows an OOM kill, as opposed to the history alone.
    pub has_killed_pod: bool,
    /// The cluster's provider would undo any change, and the user has not named the workload.
    pub is_left_to_provider: bool,
    pub limit_range: LimitRange,
    pub heaps: Vec<&'a Heap>,
    /// For each request that an HPA measures, the value below which the HPA would add pods.
    pub autoscaled: Vec<(ResourceKey, Proposal)>,
    /// For each such request with which the HPA misses its target at `maxReplicas`, the value with which it does not.
    pub saturated: Vec<(ResourceKey, Proposal)>,
    /// Those values, or a recent increase, leave the HPA with fewer pods than the history shows.
    pub loses_pods: bool,
    /// The earlier amount of each value that was raised in the last days.
    pub before_increases: Resources,
    /// The last change of the CPU limit was an increase.
    pub has_raised_cpu_limit: bool,
    /// The utilization targets that measure the container.
    pub utilization_targets: Vec<(&'a Hpa, &'a UtilizationTarget)>,
    /// What `AverageValue` targets need of its requests and limits.
    pub average_value_floors: Vec<(ResourceKey, Proposal)>,
    /// The number of pods, or 1 if a template stands in for them.
    pub pods: u64,
    /// The length of the history that was asked for.
    pub span: Duration,
    /// What `kapr.dev/min` lists for the container.
    pub team_minimum: Option<(Origin, Resources)>,
    /// The same for `kapr.dev/max`.
    pub team_maximum: Option<(Origin, Resources)>,
    pub holds: Vec<HeldValue>,
    /// The container's lowered values that have regressed.
    pub regressed: Vec<&'a CheckedCut>,
    pub unused: Option<Unused>,
    /// The amounts that the deny-list blames, each with its run.
    pub denied: Vec<(Setting, u32)>,
    /// The highest denied memory limit that caused an OOM kill, and its run.
    pub denied_limit: Option<(u64, u32)>,
    /// Kubernetes 1.33 can neither lower the memory limit nor undo an increase.
    pub is_memory_limit_fixed: bool,
}

impl Sizing<'_> {
    pub(super) fn demands(&self) -> impl Iterator<Item = Demand> {
        [Demand::of_cpu(&self.usage), Demand::of_memory(&self.usage)].into_iter().flatten()
    }

    /// A proposal for each request that is measured, and for its limit if that is set.
    pub(super) fn proposals(&self) -> Vec<(ResourceKey, Proposal)> {
        let mut proposals = Vec::new();
        for demand in self.demands() {
            if self.is_left_to_provider {
                let kept = |amount| Proposal::new(amount, "its provider owns the template").by(Rule::AddOn);
                proposals.extend(self.current.get(demand.request_key).map(|amount| (demand.request_key, kept(amount))));
                continue;
            }
            let current_limit = self.current.get(demand.limit_key);
            let limit = current_limit.map(|limit| self.limit(&demand, limit));
            let new_limit = limit.as_ref().map(|limit| limit.value);
            // Only a Guaranteed pod needs a request that an HPA measures, or that the team caps, to rise with its limit.
            let is_capped = self.team_ceiling(demand.request_key).is_some_and(|max| Some(max.value) < new_limit);
            let is_bound = is_capped || self.autoscaler_floor(&demand).is_some();
            let parts = new_limit > current_limit && is_bound && !self.is_guaranteed;
            let request = match (self.current.get(demand.request_key), &limit) {
                (None, _) => self.missing_request(&demand, new_limit),
                (Some(current), Some(limit)) if self.follows_limit(&demand) && !parts => {
                    let rule = limit.rule.unwrap_or_else(|| self.rule_of_tied_request(&demand, current, limit.value));
                    Proposal { reason: "stays equal to the limit".to_owned(), ..limit.clone() }.by(rule)
                }
                (Some(current), _) => self.request(&demand, current, new_limit),
            };
            proposals.push((demand.request_key, request));
            proposals.extend(limit.map(|proposal| (demand.limit_key, proposal)));
        }
        proposals
    }

    /// A request that equals its limit stays equal in a Guaranteed pod, to keep its class, and for memory in any
    /// pod, because its owner chose not to overcommit. `--overcommit-memory` overrides that choice.
    pub(super) fn follows_limit(&self, demand: &Demand) -> bool {
        let is_equal = self.current.get(demand.request_key) == self.current.get(demand.limit_key);
        let may_part = demand.limit_key.is_cpu() || self.options.overcommit_memory;
        is_equal && (self.is_guaranteed || !may_part)
    }

    /// The tie to the limit, unless another rule would keep the request as high without it.
    fn rule_of_tied_request(&self, demand: &Demand, current: u64, limit: u64) -> Rule {
        let untied = self.request(demand, current, None);
        match untied.rule {
            Some(rule) if untied.value >= limit.min(current) => rule,
            _ if self.is_guaranteed => Rule::Guaranteed,
            _ => Rule::EqualLimit,
        }
    }

    /// `None` for a limit.
    pub(super) fn basis(&self, key: ResourceKey, rule: Option<Rule>) -> Option<Basis> {
        let used = self.demands().find(|demand| demand.request_key == key)?.steady.value;
        let with_margin = Proposal::with_margin(key, "", used, self.options.margins.request).value;
        Some(Basis { used, with_margin, rule })
    }

    /// The proposed limit.
    pub(super) fn limit(&self, demand: &Demand, current: u64) -> Proposal {
        let key = demand.limit_key;
        if self.is_memory_limit_fixed && !key.is_cpu() {
            return Proposal::new(current, "Kubernetes 1.33 cannot lower it in place or undo an increase");
        }
        let from_usage = demand.highest.proposal(key, self.options.margins.limit, current);
        let proposal = bound::apply(from_usage, current, self.limit_bounds(demand, current));
        // A limit at which the container was throttled or OOM-killed is too low.
        let above_starvation = demand.starvation.and_then(|starvation| Some(starvation.limit?.saturating_add(1)));
        let minimums = self.limit_minimums(demand).into_iter().map(|minimum| minimum.value);
        let required = minimums.chain(above_starvation).fold(demand.highest.value, u64::max);
        let reserving_pods = self.follows_limit(demand).then_some(self.pods);
        Existing { key, amount: current, required, reserving_pods }.change_if_worthwhile(proposal)
    }

    /// The proposed request. `limit` is the proposed limit.
    pub(super) fn request(&self, demand: &Demand, current: u64, limit: Option<u64>) -> Proposal {
        let key = demand.request_key;
        let from_usage = demand.steady.proposal(key, self.options.margins.request, current);
        let proposal = bound::apply(from_usage, current, self.request_bounds(demand, current, limit));
        // The current request does not fit below the new limit, so even a small change applies.
        if limit.is_some_and(|limit| current > self.ceiling(demand, current, limit)) {
            return proposal;
        }
        let minimums = self.request_minimums(demand).into_iter().map(|minimum| minimum.value);
        let required = minimums.chain(self.min_request(demand, limit)).fold(demand.steady.value, u64::max);
        Existing { key, amount: current, required, reserving_pods: Some(self.pods) }.change_if_worthwhile(proposal)
    }

    /// A request for a container that has none. What would stop a decrease is a minimum here, except page cache, the
    /// busier pods of a DaemonSet, and an HPA, whose bounds make up for the other containers.
    fn missing_request(&self, demand: &Demand, limit: Option<u64>) -> Proposal {
        let key = demand.request_key;
        let demand = match demand.typical {
            Some(value) if self.is_daemon_set => Demand {
                steady: Usage { label: Label::Named(TYPICAL_USAGE), value, with_cache: None },
                ..demand.only_steady()
            },
            _ if demand.steady.with_cache.is_some() => demand.only_steady(),
            _ => Demand { lasting_peak: demand.lasting_peak.map(|peak| peak.min(demand.highest.value)), ..*demand },
        };
        let min = self.min_request(&demand, limit).map(|min| Proposal::new(min, "the LimitRange's minimum"));
        let least = Proposal::new(floor(key).value, "the smallest request that is recommended");
        let floors = self.usage_floors(&demand, u64::MAX);
        let steady = demand.steady.proposal(key, self.options.margins.request, 0);
        let minimums = floors.chain(self.request_minimums(&demand)).chain([least]).map(Bound::minimum);
        let bounds = minimums.chain(self.team_ceiling(key).map(Bound::maximum)).chain(min.map(Bound::minimum));
        let maximum = limit.map(|limit| Bound::maximum(Proposal::new(limit, "kept at the limit")));
        bound::apply(steady, 0, bounds.chain(maximum).collect())
    }
}
