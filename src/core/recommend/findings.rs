//! What the user should know about a container besides its values: risks, and notes on what a value leaves out.
//!
//! | subject | there is a note if |
//! |---|---|
//! | one pod decides a request | that pod's percentile is the level, and is 1.5 times the median pod's |
//! | startup | the last start used twice the CPU request, and at least 100m more than it. If p95 usage is above the request, the start is compared with that usage |
//! | page cache | a lower value leaves no room for an inactive cache of at least 128Mi and a quarter of that value |

use super::demand::{Demand, Label, Starvation};
use super::past_runs::HoldKind;
use super::proposal::MIB;
use super::sizing::{HEAP_FOLLOWS_LIMIT, HEAP_IS_UNREADABLE, RECENT_USAGE_IS_UNKNOWN, Sizing};
use super::{ContainerRecommendation, Note, NoteKind};
use crate::core::analysis::series::metric_names::RSS;
use crate::core::analysis::usage::risks::{Risk, RiskKind, display_usage, is_notably_above};
use crate::core::analysis::usage::{DailyThrottling, HotPod, Patterns, is_fully_covered, short_duration};
use crate::core::model::pod::PodView;
use crate::core::model::pod::current_usage::is_near_limit;
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::preflight::throttle_raise::REMOVAL_ADVICE;

/// A start is worth a note if it uses twice the request, and at least this many millicores more.
const MIN_STARTUP_EXCESS: u64 = 100;

/// Page cache is worth a note from this size. Any process that writes logs has some.
const MIN_NOTED_CACHE: u64 = 128 * MIB;

fn mebibytes(bytes: u64) -> String {
    ResourceKey::RequestsMemory.display(bytes.next_multiple_of(MIB))
}

/// Takes the busier pods of a DaemonSet that stay above their request out of `patterns`, and returns them as risks.
pub(super) fn take_busy_nodes(
    container: &ContainerRecommendation,
    patterns: &mut [Patterns; 2],
    pods: &[PodView],
) -> Vec<String> {
    let after = container.after();
    let mut risks = Vec::new();
    for (key, patterns) in ResourceKey::REQUESTS.into_iter().zip(patterns) {
        let Some(hot) = patterns.hot_pod.take_if(|hot| Some(hot.usage) > after.get(key)) else { continue };
        let node = pods.iter().find(|pod| *pod.name == hot.name).and_then(|pod| pod.node.as_ref());
        let place = node.map_or_default(|node| format!(" on node {node}"));
        let [usage, typical] = [hot.usage, hot.typical].map(|usage| display_usage(key, usage));
        risks.push(format!("exceeds its {key}{place}: pod {} uses {usage}, and the typical pod {typical}", hot.name));
    }
    risks
}

/// Too little memory ends a pod, so an overview folds only the common risks of CPU.
pub(super) fn risk_note(risk: &Risk) -> Note {
    let kind = match risk.kind {
        RiskKind::RecurringPeak if risk.key.is_cpu() => NoteKind::RecurringPeak,
        RiskKind::Growth if risk.key.is_cpu() => NoteKind::Growth,
        RiskKind::AboveLimit
        | RiskKind::NearLimit
        | RiskKind::AboveRequest
        | RiskKind::RecurringPeak
        | RiskKind::Growth => NoteKind::Risk,
    };
    kind.note(risk.to_string())
}

/// Notes on a pod that decides the CPU or memory request of all.
pub(super) fn busier_pod_notes(container: &ContainerRecommendation, patterns: [Patterns; 2]) -> Vec<Note> {
    let (name, mut notes) = (&container.name, Vec::new());
    for (key, Patterns { hot_pod, .. }) in ResourceKey::REQUESTS.into_iter().zip(patterns) {
        let show = |value| display_usage(key, value);
        if let Some(HotPod { name: pod, usage, typical }) = hot_pod
            && is_notably_above(key, usage, typical)
            && usage * 2 >= typical * 3
        {
            let (usage, typical) = (show(usage), show(typical));
            notes.push(NoteKind::BusierPod.note(format!(
                "pod {pod} decides {key} of container {name} for all pods: it uses {usage}, and the typical pod {typical}"
            )));
        }
    }
    notes
}

impl Sizing<'_> {
    /// Signs that the current values are too low.
    pub(super) fn risks(&self) -> Vec<String> {
        let regressed = self.regressed.iter();
        let mut risks = regressed
            .map(|one| format!("{} at its {}: {}", one.regression_verb(), one.cut.slot.key, one.message()))
            .collect::<Vec<_>>();
        for demand in self.demands().collect::<Vec<_>>().into_iter().rev() {
            let Demand { request_key, limit_key, .. } = demand;
            let steady = demand.level_at_risk();
            let limit = self.current.get(limit_key);
            // A limit that was raised since is no longer a risk.
            let starvation =
                demand.starvation.filter(|starvation| starvation.limit.is_none() || starvation.limit >= limit);
            if let Some(Starvation { label, limit }) = starvation {
                let at = limit.map(|limit| format!(" at {limit_key} {}", limit_key.display(limit)));
                risks.push(format!("was {label}{}", at.unwrap_or_default()));
            } else if let Some(DailyThrottling { days, highest_percent }) = self.usage.daily_throttling
                && limit_key.is_cpu()
                && limit.is_some()
            {
                risks.push(format!(
                    "was throttled on {days} of the last 7 days, in up to {highest_percent}% of its periods"
                ));
            } else if let Some(limit) = limit.filter(|_| self.is_near_limit(&demand)) {
                let [peak, limit] = [demand.highest.value, limit].map(|value| limit_key.display(value));
                risks.push(format!("peaked at {peak} with {limit_key} {limit}"));
            }
            risks.extend(self.above_team_maximum(&demand));
            let Some(request) = self.current.get(request_key) else { continue };
            let recent =
                demand.recent.filter(|usage| demand.highest.with_cache.is_none() && Some(*usage) > demand.accepted);
            let usages = [(steady.label, steady.value), (Label::Named("recent usage"), recent.unwrap_or(0))];
            if let Some((label, usage)) = usages.into_iter().find(|(_, usage)| *usage > request) {
                let (usage, request) = request_key.display_pair(usage, request);
                risks.push(format!("has {label} {usage} above {request_key} {request}"));
            }
        }
        risks
    }

    fn above_team_maximum(&self, demand: &Demand) -> Option<String> {
        let (origin, maximums) = self.team_maximum?;
        [(demand.limit_key, demand.highest), (demand.request_key, demand.level_at_risk())].into_iter().find_map(
            |(key, usage)| {
                let max = maximums.get(key).filter(|max| usage.value > *max)?;
                let (used, max) = key.display_pair(usage.value, max);
                Some(format!("has {} {used} above the {key} {max} in {origin}", usage.label))
            },
        )
    }

    fn is_near_limit(&self, demand: &Demand) -> bool {
        let limit = self.current.get(demand.limit_key).filter(|_| !demand.limit_key.is_cpu());
        limit.is_some_and(|limit| is_near_limit(demand.highest.value, limit))
    }

    /// `after` has the container's values with the recommendation.
    pub(super) fn notes(&self, name: &str, after: &Resources) -> Vec<Note> {
        let unchanged = |key, reason: &str| format!("{key} of container {name} is not changed: {reason}");
        let unmeasured = |key: &ResourceKey| self.demands().all(|demand| demand.request_key != *key);
        let unmeasured = ResourceKey::REQUESTS.into_iter().filter(unmeasured);
        let mut notes = unmeasured
            .map(|key| NoteKind::Unmeasured.note(unchanged(key, "Prometheus has less than 1d of its usage")))
            .collect::<Vec<_>>();
        let stale = self.demands().filter(|demand| self.lacks_recent_usage(demand)).map(|demand| demand.request_key);
        let stale = stale.filter(|key| self.current.get(*key).is_some());
        notes.extend(
            NoteKind::Unmeasured
                .notes(stale.map(|key| format!("{key} of container {name} is {RECENT_USAGE_IS_UNKNOWN}"))),
        );
        for demand in self.demands().filter(|demand| !demand.limit_key.is_cpu()) {
            let reason = self.heap_keeping_limit(&demand);
            notes.extend(NoteKind::HeapKeepsLimit.notes(reason.map(|reason| unchanged(demand.limit_key, reason))));
            let key = demand.request_key;
            if after.get(key) < self.current.get(key) && self.heaps.iter().any(|heap| heap.is_unreadable()) {
                notes.push(
                    NoteKind::Warning
                        .note(format!("container {name} may outgrow the lower {key}: {HEAP_IS_UNREADABLE}")),
                );
            }
            notes.extend(
                NoteKind::PageCache
                    .notes(self.cache_note(&demand, after).map(|note| format!("container {name} {note}"))),
            );
        }
        if self.assumes_full_volumes
            && [ResourceKey::RequestsMemory, ResourceKey::LimitsMemory]
                .iter()
                .any(|key| after.get(*key) > self.current.get(*key))
        {
            notes.push(NoteKind::PageCache.note(format!(
                "container {name} has a memory-backed emptyDir, so its page cache counts as usage up to the volume's sizeLimit"
            )));
        }
        notes.extend(
            NoteKind::PartialData.notes(self.usable_data_note().map(|note| format!("container {name} {note}"))),
        );
        if self.has_outlasted_raise() {
            notes.push(NoteKind::Risk.note(format!("container {name}: {REMOVAL_ADVICE}")));
        }
        notes.extend(NoteKind::FailedCut.notes(self.failed_cut_notes(name)));
        notes
            .extend(NoteKind::SlowStart.notes(self.startup_note(after).map(|note| format!("container {name} {note}"))));
        notes
    }

    fn has_outlasted_raise(&self) -> bool {
        let is_at_current_limit = self.usage.throttled_limit >= self.current.get(ResourceKey::LimitsCpu);
        self.has_raised_cpu_limit && self.usage.is_throttled_now() && is_at_current_limit
    }

    /// Why the heap keeps a memory limit that would otherwise be lowered.
    fn heap_keeping_limit(&self, demand: &Demand) -> Option<&'static str> {
        let current = self.current.get(demand.limit_key)?;
        let mut without = self.clone();
        without.heaps.retain(|heap| !heap.follows_limit() && !heap.is_unreadable());
        if without.limit(demand, current).value >= self.limit(demand, current).value {
            return None;
        }
        Some(if self.heaps.iter().any(|heap| heap.follows_limit()) { HEAP_FOLLOWS_LIMIT } else { HEAP_IS_UNREADABLE })
    }

    fn usable_data_note(&self) -> Option<String> {
        let usable = Demand::of_cpu(&self.usage)?.usable;
        (!is_fully_covered(usable, self.usage.covered)).then(|| {
            format!("has only {} of usable CPU data: a rate needs two samples within 5m", short_duration(usable))
        })
    }

    fn failed_cut_notes(&self, name: &str) -> impl Iterator<Item = Hint> {
        self.holds.iter().filter_map(move |hold| {
            let HoldKind::FailedCut { allow } = &hold.kind else { return None };
            Some(hint![
                format!("{} of container {name} is {}; to lift that: ", hold.slot.key, hold.reason),
                (**allow).clone()
            ])
        })
    }

    fn startup_note(&self, after: &Resources) -> Option<String> {
        let (key, startup) = (ResourceKey::RequestsCpu, self.usage.cpu_startup?);
        let request = after.get(key)?.max(self.usage.cpu_p95?);
        (startup >= request.saturating_mul(2).max(request.saturating_add(MIN_STARTUP_EXCESS))).then(|| {
            format!("used {} of CPU in its first minutes, so on a busy node it may start slowly", key.display(startup))
        })
    }

    fn cache_note(&self, demand: &Demand, after: &Resources) -> Option<String> {
        let (own, cache) = (self.usage.uncached_steady.unwrap_or(demand.steady.value), self.usage.page_cache);
        let lowered = [demand.limit_key, demand.request_key].into_iter().find_map(|key| {
            let value = after.get(key).filter(|value| Some(*value) < self.current.get(key))?;
            let cache = cache.filter(|cache| *cache >= MIN_NOTED_CACHE.max(value / 4))?;
            (own.saturating_add(cache) > value).then_some((key, cache))
        });
        if let Some((key, cache)) = lowered {
            let cache = mebibytes(cache);
            return Some(format!(
                "has {cache} of page cache, which the lower {key} may not keep: a database may get slower"
            ));
        }
        if let Some(total) = demand.steady.with_cache.filter(|total| total - own >= MIN_NOTED_CACHE) {
            let [cache, total] = [total - own, total].map(mebibytes);
            let doubt = ", but shared memory, such as PostgreSQL's buffers, looks the same and needs a request";
            let doubt = if self.usage.knows_shared_memory { "" } else { doubt };
            return Some(format!(
                "has {cache} of page cache in its working set of {total}; no value is raised for that{doubt}"
            ));
        }
        let is_raised = after.get(demand.limit_key) > self.current.get(demand.limit_key);
        let may_be_cache = self.usage.uncached_peak.is_none() && demand.starvation.is_none();
        (is_raised && may_be_cache && self.is_near_limit(demand)).then(|| {
            format!("may fill its limit with page cache, which needs no higher limit: Prometheus has no {RSS} to tell")
        })
    }
}
