//! The queries that only some results call for. They are too expensive to send for every workload.

use super::measured::ContainerUsage;
use super::{HEAVY_THROTTLING, Incident, Signal, UsageQuery, UsageTarget, WHOLE, WorkloadUsage};
use crate::core::model::resources::ResourceKey;

/// With starts in fewer of the intervals than this, in percent, they hardly move the CPU percentile.
const FREQUENT_STARTS_PERCENT: usize = 2;

/// In thousandths of a period per second: a quarter of the periods, for ten minutes of an hour, of a container that is
/// active in half of them.
const MIN_THROTTLED_RATE: u64 = 200;

/// The follow-up queries that the results so far call for, including any that were already sent.
pub(super) fn follow_ups(target: &UsageTarget, usage: &WorkloadUsage) -> Vec<UsageQuery> {
    if !target.lowered.is_empty() {
        return for_symptoms(target, usage);
    }
    let any = |test: &dyn Fn(&ContainerUsage) -> bool| usage.containers.values().any(test);
    let has_frequent_starts = |container: &ContainerUsage| {
        let starts = container.starts.len();
        starts > 1 && starts * 100 >= container.memory.intervals_with_data() * FREQUENT_STARTS_PERCENT
    };
    let is_short_lived = |one: &ContainerUsage| has_frequent_starts(one) && !one.is_long_lived();
    let is_throttled = |one: &ContainerUsage| one.throttled_percent(&usage.period) >= Some(HEAVY_THROTTLING);
    let has_rss = any(&|container| container.uncached_memory.intervals_with_data() > 0);
    let may_raise_memory = target.cache_thresholds.iter().any(|(name, threshold)| {
        let summary = usage.summary(name);
        summary.memory_steady > Some(threshold.steady) || summary.memory_peak > Some(threshold.peak)
    });
    let has_high_peak = target.cache_thresholds.iter().any(|(name, _)| {
        let summary = usage.summary(name);
        summary.memory_peak.map(|peak| peak / 2) > summary.memory_steady && summary.memory_steady.is_some()
    });
    let queries = [
        (UsageQuery::OomKills, any(&|container| container.has_oom_reason)),
        (UsageQuery::OomLimit, any(&|container| container.summary.was_oom_killed())),
        (UsageQuery::ChildOomLimit, any(&|container| container.child_oom_kills > Some(0))),
        (UsageQuery::ThrottledLimit, any(&is_throttled)),
        (UsageQuery::Timeline(Signal::Throttling), any(&|one| one.throttling_peak >= Some(MIN_THROTTLED_RATE))),
        (UsageQuery::CpuStartup, usage.last_start().is_some()),
        (UsageQuery::LongLivedShare, any(&has_frequent_starts)),
        (UsageQuery::CpuRecentWithStarts, any(&is_short_lived)),
        (UsageQuery::CpuSteady, any(&ContainerUsage::is_long_lived)),
        (UsageQuery::SteadyThrottling, any(&|one| one.is_long_lived() && is_throttled(one))),
        (UsageQuery::MemoryLastingPeak, has_high_peak),
        (UsageQuery::UncachedMemory, may_raise_memory),
        (UsageQuery::UncachedPercentile, has_rss),
        (UsageQuery::MemoryOfUnknownKind, has_rss),
        (UsageQuery::UnreclaimableMemory, has_rss),
        (UsageQuery::RunningPods, usage.lacks_pods_of(target)),
    ];
    let deferred = target.queries_if_measured.iter().filter(|_| usage.has_memory_data()).cloned();
    let levels = usage.containers.values().flat_map(|container| container.level_follow_ups(&usage.period));
    queries
        .into_iter()
        .filter(|(_, is_needed)| *is_needed)
        .map(|(query, _)| query)
        .chain(deferred)
        .chain(levels)
        .collect()
}

/// Those that tell what has caused a symptom, or that stand in for one that cannot be measured.
fn for_symptoms(target: &UsageTarget, usage: &WorkloadUsage) -> Vec<UsageQuery> {
    let any = |test: &dyn Fn(&ContainerUsage) -> bool| usage.containers.values().any(test);
    let lowers = |key| target.lowered.contains(&key);
    let is_recent = |signal, margin| any(&|one| one.timelines.recent(signal).values().any(|share| *share > margin));
    let is_hourly = |signal, margin| any(&|one| one.timelines.hourly(signal).values().any(|share| *share > margin));
    let waits_now = is_recent(Signal::CpuPressure, CPU_MARGIN);
    let has_pressure = waits_now || is_hourly(Signal::CpuPressure, CPU_MARGIN);
    let has_stalls = is_hourly(Signal::MemoryPressure, MEMORY_MARGIN);
    let lacks_psi = any(&|one| {
        let pressure = one.timelines.hourly(Signal::CpuPressure);
        let hours = one.timelines.hourly(Signal::Pods);
        let lacking = one.timelines.hourly(Signal::PodsWithoutPsi);
        hours.keys().filter(|at| pressure.get(at) > Some(&0) && !lacking.contains_key(at)).count() * 10
            < hours.len() * 9
    });
    let may_be_throttled = lowers(ResourceKey::RequestsCpu) && has_pressure;
    let limits_memory = lowers(ResourceKey::LimitsMemory);
    let lowers_memory = limits_memory || lowers(ResourceKey::RequestsMemory);
    let queries = [
        (UsageQuery::Timeline(Signal::Throttling), may_be_throttled),
        (UsageQuery::RecentTimeline(Signal::Throttling), may_be_throttled),
        (UsageQuery::Timeline(Signal::SteadyCpuPeak), lowers(ResourceKey::RequestsCpu) && (lacks_psi || has_pressure)),
        (UsageQuery::Timeline(Signal::MemoryPeak), has_stalls || !usage.evictions().is_empty()),
        (UsageQuery::RecentTimeline(Signal::SteadyCpuPeak), lowers(ResourceKey::RequestsCpu) && waits_now),
        (UsageQuery::RecentTimeline(Signal::MemoryPeak), is_recent(Signal::MemoryPressure, MEMORY_MARGIN)),
        (UsageQuery::Incidents(Incident::Restart), any(&|one| one.restarts > Some(0))),
        (UsageQuery::Incidents(Incident::OomKill), lowers_memory && any(&|one| one.has_oom_reason)),
        (UsageQuery::Incidents(Incident::ChildOomKill), limits_memory && any(&|one| one.child_oom_kills > Some(0))),
        (UsageQuery::RunningPods, usage.lacks_pods_of(target)),
    ];
    queries.into_iter().filter(|(_, is_needed)| *is_needed).map(|(query, _)| query).collect()
}

/// The smallest rise of CPU pressure or throttling that counts. A quiet node has up to 6% of pressure.
pub(crate) const CPU_MARGIN: u64 = WHOLE / 10;

/// A pod with enough memory does not stall at all.
pub(crate) const MEMORY_MARGIN: u64 = WHOLE / 100;
