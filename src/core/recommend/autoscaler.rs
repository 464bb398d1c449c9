//! How far a request that an HPA measures can be lowered: until the highest total usage would reach the target at
//! `minReplicas`. The HPA then adds no pod at any load that the history has seen.
//!
//! An `AverageValue` target does not move with the request, which keeps half of it. Limits stay above every target.
//!
//! - In an HPA's total usage, a pod counts only between its first and its last sample.
//! - It counts as the average of the others for its first five minutes.
//! - A paused KEDA `ScaledObject` still bounds the values. kapr reads its triggers if it may list `ScaledObject`s.
//! - Limits are raised as for any workload, except in a Guaranteed pod. There, the measured request must rise with its
//!   limit, so a CPU limit is raised only for heavy throttling or a missed target.
//!
//! # A utilization target
//!
//! An HPA has a target of 50% and `minReplicas: 4`, and all pods together peak at 800m between two samples. With
//! `--request-margin`, that is 920m, or 230m for each of four pods. That must be at most half of the request, so the
//! request is not lowered below 460m.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Rule;
use super::demand::Demand;
use super::proposal::Proposal;
use super::sizing::Sizing;
use crate::core::analysis::usage::UsageSummary;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::hpa::{AverageValueTarget, Hpa, UtilizationTarget, limit_of};
use crate::core::model::workload::missing_request::MissingRequest;

/// The lowest request of each container that `hpa` measures. It is `u64::MAX` if the request must not be lowered.
/// `requests` has every container of a pod, with the values that it gets if none is lowered.
pub(super) fn floors(
    hpa: &Hpa,
    requests: &ContainerResources,
    usage: &BTreeMap<String, UsageSummary>,
    margin: u32,
) -> Vec<(String, ResourceKey, Proposal)> {
    let of_target = |target: &UtilizationTarget| {
        let (key, replicas) = (target.key, hpa.min_replicas.max(1));
        let needed = |name: &str| {
            let usage = usage.get(name)?;
            let total = if key.is_cpu() { usage.cpu_total_peak } else { usage.memory_total_peak }?;
            Some(total.saturating_mul(100 + u64::from(margin)).div_ceil(replicas.saturating_mul(target.percent.max(1))))
        };
        let measured = || requests.iter().filter(|(name, _)| target.applies_to(name));
        // The HPA divides the sums of a pod, so the other containers make up for one that requests too little.
        let shortfall = measured().try_fold(0_u64, |sum, (name, values)| {
            Some(sum.saturating_add(needed(name)?.saturating_sub(values.get(key).unwrap_or(0))))
        });
        let floor = |name: &str| {
            let Some((needed, shortfall)) = needed(name).zip(shortfall) else {
                return Proposal::new(
                    u64::MAX,
                    format!("not lowered: {hpa} scales on it, and the total usage is unknown"),
                )
                .by(Rule::MissingData);
            };
            let reason =
                format!("keeps the peak below the {}% target of {hpa} at minReplicas {replicas}", target.percent);
            let floor =
                Proposal::rounded(key, needed.saturating_add(shortfall).max(1), reason).by(Rule::HpaUtilization);
            if requests[name].get(key).is_some_and(|request| floor.value > request) {
                return Proposal { reason: format!("not lowered: {hpa} would add pods sooner"), ..floor };
            }
            floor
        };
        measured().map(|(name, _)| (name.clone(), key, floor(name))).collect::<Vec<_>>()
    };
    hpa.targets.iter().flat_map(of_target).collect()
}

/// The floor of the other requests, which would make the HPA add pods as soon as it can scale.
pub(super) fn until_repaired(missing: &MissingRequest) -> Proposal {
    Proposal::new(u64::MAX, format!("not lowered until {} can scale on it", missing.by)).by(Rule::HpaUtilization)
}

pub(super) fn most_replicas(hpa: &Hpa) -> u64 {
    hpa.max_replicas.max(hpa.min_replicas).max(1)
}

/// What a container uses if its load is spread over `maxReplicas` pods.
pub(super) fn usage_at_max_replicas(hpa: &Hpa, key: ResourceKey, usage: &UsageSummary) -> Option<u64> {
    let demand = Demand::of(key, usage)?;
    let total = if key.is_cpu() { usage.cpu_total_peak } else { usage.memory_total_peak }?;
    // The total shows that the load was reached, and the level of the pods that it was no burst.
    Some(total.div_ceil(most_replicas(hpa)).min(demand.usual_peak()))
}

/// Whether the pods can get below `target`. If not, it would keep `hpa` at `maxReplicas`, whatever they request.
pub(super) fn can_get_below(hpa: &Hpa, target: &AverageValueTarget, usage: &BTreeMap<String, UsageSummary>) -> bool {
    let lowest_usage = |usage: &UsageSummary| {
        let steady = Demand::of(target.key, usage)?.steady;
        if target.key.is_cpu() {
            return Some(usage_at_max_replicas(hpa, target.key, usage).unwrap_or(steady.value));
        }
        // More pods need not lower the memory of each, and the HPA counts page cache.
        Some(steady.with_cache.unwrap_or(steady.value))
    };

    let measured = usage.iter().filter(|(name, _)| target.applies_to(name));
    let of_pod = measured.filter_map(|(_, usage)| lowest_usage(usage)).fold(0, u64::saturating_add);
    of_pod < target.amount
}

/// The lowest request and limit of each container that an `AverageValue` target of `hpa` measures. `requests` is as
/// for [`floors`].
pub(super) fn average_value_floors(
    hpa: &Hpa,
    requests: &ContainerResources,
    usage: &BTreeMap<String, UsageSummary>,
) -> Vec<(String, ResourceKey, Proposal)> {
    let mut floors = Vec::new();
    for target in &hpa.average_values {
        let key = target.key;
        let label = format!("the {} target of {hpa}", key.display(target.amount));
        let level = |name: &str| Some(Demand::of(key, usage.get(name)?)?.steady.value);
        let mut measured = requests.iter().filter(|(name, _)| target.applies_to(name)).collect::<Vec<_>>();
        measured.sort_by_key(|(name, _)| Reverse(level(name)));
        // The busiest container keeps it, and the others only what that one lacks.
        let mut lacking = target.amount.div_ceil(2);
        for (name, values) in measured {
            let request = Proposal::rounded(key, lacking, format!("toward half of {label}"));
            floors.push((name.clone(), key, request.by(Rule::HpaAverageValue)));
            lacking = lacking.saturating_sub(values.get(key).unwrap_or(0));
            // The load may fall on any one container.
            let above = hpa.scale_up_threshold(target.amount).saturating_add(1);
            let limit = Proposal::rounded(key, above, format!("above {label} and its tolerance"));
            floors.push((name.clone(), limit_of(key), limit.by(Rule::HpaAverageValue)));
        }
    }
    floors
}

impl Sizing<'_> {
    pub(super) fn target_floors(&self, key: ResourceKey) -> Vec<Proposal> {
        self.average_value_floors.iter().filter(|(of, _)| *of == key).map(|(_, floor)| floor.clone()).collect()
    }

    /// The lowest limit with which the container can exceed its part of each utilization target at this `request`.
    /// `None` if every limit allows that, because the targets are below the request.
    fn limit_for_request(&self, demand: &Demand, request: u64) -> Option<Proposal> {
        let targets = self.utilization_targets.iter().filter(|(_, target)| target.key == demand.request_key);
        let floors = targets.map(|(hpa, target)| {
            let above = hpa.scale_up_threshold(target.amount_at(request)).saturating_add(1);
            let reason = format!("above the {}% target of {hpa} and its tolerance", target.percent);
            Proposal::rounded(demand.limit_key, above, reason).by(Rule::HpaUtilization)
        });
        floors.filter(|floor| floor.unrounded > request).max_by_key(|floor| floor.unrounded)
    }

    /// The lowest limit for the proposed request.
    pub(super) fn above_utilization_targets(&self, demand: &Demand) -> Option<Proposal> {
        let current = self.current.get(demand.request_key)?;
        let request = if self.follows_limit(demand) { current } else { self.request(demand, current, None).value };
        self.limit_for_request(demand, request)
    }

    /// A higher request lifts the target, so a limit that is above the target now must rise with it.
    pub(super) fn above_raised_targets(&self, demand: &Demand) -> Option<Proposal> {
        let limit = self.current.get(demand.limit_key)?;
        let now = self.limit_for_request(demand, self.current.get(demand.request_key)?)?;
        let after = self.above_utilization_targets(demand)?;
        (now.unrounded <= limit && limit < after.unrounded).then_some(after)
    }
}
