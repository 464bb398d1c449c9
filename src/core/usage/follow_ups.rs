//! The queries that only some results call for. They are too expensive to send for every workload.

use super::measured::ContainerUsage;
use super::{HEAVY_THROTTLING, UsageQuery, UsageTarget, WorkloadUsage};

/// With starts in fewer of the intervals than this, in percent, they hardly move the CPU percentile.
const FREQUENT_STARTS_PERCENT: usize = 2;

/// The follow-up queries that the results so far call for, including any that were already sent.
pub(super) fn follow_ups(target: &UsageTarget, usage: &WorkloadUsage) -> Vec<UsageQuery> {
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
    let queries = [
        (UsageQuery::OomKills, any(&|container| container.has_oom_reason)),
        (UsageQuery::OomLimit, any(&|container| container.summary.was_oom_killed())),
        (UsageQuery::ChildOomLimit, any(&|container| container.child_oom_kills > Some(0))),
        (UsageQuery::ThrottledLimit, any(&is_throttled)),
        (UsageQuery::CpuStartup, usage.last_start().is_some()),
        (UsageQuery::LongLivedShare, any(&has_frequent_starts)),
        (UsageQuery::CpuRecentWithStarts, any(&is_short_lived)),
        (UsageQuery::CpuSteady, any(&ContainerUsage::is_long_lived)),
        (UsageQuery::SteadyThrottling, any(&|one| one.is_long_lived() && is_throttled(one))),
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
