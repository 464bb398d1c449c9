//! What the history shows about a container's need for one resource.
//!
//! A DaemonSet is treated differently, because its request must fit on every node. If its level is more than a quarter
//! above that of its median pod, the level only stops a cut. The median pod then decides a raise or a missing request.
//! The same holds for a limit that the request follows, except after an OOM kill or heavy throttling.

use std::fmt;
use std::time::Duration;

use super::Rule;
use super::proposal::{MIB, Proposal};
use crate::core::analysis::usage::{ChosenLevel, LastWeek, UsageSummary, is_busier};
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::min_gap;
use crate::core::model::team_settings::percentiles::DEFAULT_PERCENTILE;

/// A smaller share of page cache in the working set, in percent, is ignored.
const MIN_CACHE_PERCENT: u64 = 10;

#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub request_key: ResourceKey,
    pub limit_key: ResourceKey,
    /// The usage of the last week, which the request must cover.
    pub steady: Usage,
    /// The 95th percentile, if `steady` is another one.
    pub p95: Option<u64>,
    /// See [`UsageSummary::accepted_usage`].
    pub accepted: Option<u64>,
    /// The same as `steady` before that week, if that is higher.
    pub earlier: Option<u64>,
    /// The steady usage of the median pod, if a busier one decides `steady`.
    pub typical: Option<u64>,
    /// The highest memory usage that lasted an hour.
    pub lasting_peak: Option<u64>,
    /// The usage that the limit must cover.
    pub highest: Usage,
    /// The sustained usage of the last hours.
    pub recent: Option<u64>,
    /// The same without daily and weekly peaks.
    pub non_recurring: Option<u64>,
    /// How much of the period has usable data.
    pub usable: Duration,
    /// Set if the container was throttled or OOM-killed, so that usage understates demand.
    pub starvation: Option<Starvation>,
}

#[derive(Clone, Copy)]
pub(super) struct Usage {
    pub label: Label,
    /// Without page cache, where that is known.
    pub value: u64,
    /// The working set, if page cache makes it larger than `value`.
    pub with_cache: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) enum Label {
    Named(&'static str),
    Percentile(u8),
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(name),
            Self::Percentile(percentile) => write!(f, "p{percentile} usage"),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Starvation {
    pub label: &'static str,
    /// The limit at which the container was throttled or OOM-killed, if known.
    pub limit: Option<u64>,
}

/// Files in memory-backed volumes of this `size` count as cache, but cannot be reclaimed. Unless the history tells them
/// from page cache, the volumes are assumed to be full.
pub(super) fn with_memory_volumes(usage: &UsageSummary, size: u64) -> UsageSummary {
    if usage.knows_shared_memory || size == 0 {
        return *usage;
    }
    let add = |uncached: Option<u64>, working_set| uncached.map(|bytes| bytes.saturating_add(size)).min(working_set);
    UsageSummary {
        uncached_steady: add(usage.uncached_steady, usage.memory_steady),
        uncached_peak: add(usage.uncached_peak, usage.memory_peak),
        memory_typical: usage
            .uncached_steady
            .map_or(usage.memory_typical, |_| add(usage.memory_typical, usage.memory_steady)),
        ..*usage
    }
}

impl Usage {
    const fn of_cpu(percentile: u8, level: ChosenLevel) -> Self {
        Self { label: Label::Percentile(percentile), value: level.last_week.level(level.highest), with_cache: None }
    }

    fn of_memory(label: Label, working_set: u64, uncached: Option<u64>) -> Self {
        let uncached = uncached.filter(|uncached| *uncached < working_set / 100 * (100 - MIN_CACHE_PERCENT));
        Self { label, value: uncached.unwrap_or(working_set), with_cache: uncached.map(|_| working_set) }
    }

    /// Page cache grows to fill any limit, so it never raises a value. It may be what makes the workload fast, so the
    /// value is not lowered into it either.
    pub(super) fn proposal(self, key: ResourceKey, margin: u32, current: u64) -> Proposal {
        let Some(with_cache) = self.with_cache else {
            return Proposal::with_margin(key, &self.label.to_string(), self.value, margin);
        };
        let mut bound = Proposal::with_margin(key, &self.label.to_string(), with_cache, margin).by(Rule::PageCache);
        if bound.value > current {
            let [total, own] = [with_cache, self.value].map(|bytes| key.display(bytes.next_multiple_of(MIB)));
            bound.reason = format!("{} is {total} with page cache, {own} without", self.label);
        }
        let label = format!("{} without page cache", self.label);
        Proposal::with_margin(key, &label, self.value, margin).not_lowered_below(bound, current)
    }
}

const fn earlier_level(last_week: LastWeek, highest: Option<u64>) -> Option<u64> {
    match last_week {
        LastWeek::Highest => None,
        LastWeek::Lower(_) | LastWeek::NoPods => highest,
    }
}

impl Demand {
    /// The demand for the resource of `key`.
    pub(super) fn of(key: ResourceKey, usage: &UsageSummary) -> Option<Self> {
        if key.is_cpu() { Self::of_cpu(usage) } else { Self::of_memory(usage) }
    }

    pub(super) fn of_cpu(usage: &UsageSummary) -> Option<Self> {
        let key = ResourceKey::RequestsCpu;
        let default =
            ChosenLevel { highest: usage.cpu_p95?, last_week: usage.cpu_last_week, typical: usage.cpu_typical };
        let chosen = usage.cpu_chosen.unwrap_or(default);
        let steady = Usage::of_cpu(usage.percentiles.cpu, chosen);
        let starvation = Starvation { label: "throttled", limit: usage.throttled_limit };
        Some(Self {
            request_key: key,
            limit_key: ResourceKey::LimitsCpu,
            steady,
            p95: usage.p95_beside_chosen(key),
            accepted: usage.accepted_usage(key),
            typical: chosen.typical.filter(|typical| is_busier(steady.value, *typical)),
            lasting_peak: None,
            highest: Usage::of_cpu(DEFAULT_PERCENTILE, default),
            earlier: earlier_level(chosen.last_week, Some(chosen.highest)),
            recent: usage.cpu_recent,
            non_recurring: usage.cpu_recurrence.new_level(usage.cpu_recent),
            usable: usage.cpu_usable(),
            starvation: usage.is_heavily_throttled().then_some(starvation),
        })
    }

    pub(super) fn of_memory(usage: &UsageSummary) -> Option<Self> {
        let starvation = Starvation { label: "OOM-killed", limit: usage.oom_limit };
        let working_set = usage.memory_last_week.level(usage.memory_steady?);
        let percentile = usage.percentiles.memory;
        let label =
            if percentile == DEFAULT_PERCENTILE { Label::Named("steady usage") } else { Label::Percentile(percentile) };
        let steady = Usage::of_memory(label, working_set, usage.uncached_steady);
        Some(Self {
            request_key: ResourceKey::RequestsMemory,
            limit_key: ResourceKey::LimitsMemory,
            steady,
            p95: usage.memory_p95,
            accepted: usage.accepted_usage(ResourceKey::RequestsMemory),
            typical: usage.memory_typical.filter(|typical| is_busier(steady.value, *typical)),
            lasting_peak: usage.memory_lasting_peak,
            highest: Usage::of_memory(Label::Named("peak usage"), usage.memory_peak?, usage.uncached_peak),
            earlier: earlier_level(usage.memory_last_week, usage.memory_steady),
            recent: usage.memory_recent,
            non_recurring: usage.memory_recurrence.new_level(usage.memory_recent),
            usable: usage.covered,
            starvation: usage.was_oom_killed().then_some(starvation),
        })
    }

    /// The usage that stops the decrease of a request, but raises none, each with its label.
    pub(super) fn other_levels(&self) -> impl Iterator<Item = (String, u64)> {
        let Usage { label, value, with_cache } = self.steady;
        // Up to a tenth above the last week's, it is no other level and needs no label of its own.
        let is_noise = |earlier: u64| earlier / 11 * 10 <= with_cache.unwrap_or(value);
        let earlier = self
            .earlier
            .map(|usage| (if is_noise(usage) { label.to_string() } else { format!("earlier {label}") }, usage));
        let recent = self.non_recurring.filter(|usage| Some(*usage) > self.accepted);
        earlier.into_iter().chain(recent.map(|usage| ("recent usage".to_owned(), usage)))
    }

    /// The usage that shows whether an HPA meets its target, whatever percentile the request is sized for.
    pub(super) fn usual_peak(&self) -> u64 {
        self.p95.filter(|_| self.steady.with_cache.is_none()).unwrap_or(self.steady.value)
    }

    /// The usage that is a risk if it is above the request. A higher percentile does not make it one.
    pub(super) fn level_at_risk(&self) -> Usage {
        match self.p95.filter(|p95| *p95 < self.steady.value) {
            Some(value) => Usage { label: Label::Percentile(DEFAULT_PERCENTILE), value, ..self.steady },
            None => self.steady,
        }
    }

    /// A pod far above its memory request is the first that a full node evicts.
    pub(super) fn peak_floor(&self) -> Option<Proposal> {
        let peak = self.lasting_peak?;
        let shown = self.request_key.display(peak.next_multiple_of(MIB));
        let reason = format!("half of a peak of {shown} that lasted an hour");
        Some(Proposal::rounded(self.request_key, peak.div_ceil(2), reason).by(Rule::MemoryPeak))
    }

    /// Without the usage that only stops a cut.
    pub(super) const fn only_steady(self) -> Self {
        Self { recent: None, non_recurring: None, earlier: None, lasting_peak: None, ..self }
    }

    /// A throttled or OOM-killed container keeps at least its current value.
    pub(super) fn starvation_floor(&self, current: u64) -> Option<Proposal> {
        self.starvation.map(|starvation| {
            Proposal::new(current, format!("not lowered: it was {}", starvation.label)).by(Rule::Starved)
        })
    }

    /// The smallest difference between a request and a limit that it must not equal.
    pub(super) const fn min_gap(&self) -> u64 {
        min_gap(self.limit_key)
    }
}
