//! The list of bounds for each request and limit of a container, from the weakest to the strongest.
//!
//! These are the exceptions to the raise after a symptom.
//!
//! - Restarts alone raise no request, and no limit that a request follows. They only stop a further cut.
//! - A DaemonSet with a busier pod takes no step while its median pod uses less than half of the request.
//! - Without PSI, a working set above the request may be page cache. Only the usual rule raises that request.

use super::Rule;
use super::bound::Bound;
use super::demand::Demand;
use super::past_runs::HoldKind;
use super::proposal::{MIB, Proposal, round_up};
use super::sizing::{
    HEAP_FOLLOWS_LIMIT, HEAP_IS_UNREADABLE, MIN_HISTORY_FOR_DEEP_CUTS, RECENT_USAGE_IS_UNKNOWN, Sizing, TYPICAL_USAGE,
};
use crate::core::analysis::auto::THROTTLING_THRESHOLD_PERCENT;
use crate::core::analysis::usage::{is_fully_covered, short_duration};
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::Maximums;
use crate::core::preflight::oom_raise::limit_after_kill;
use crate::core::preflight::runtime::{Heap, safe_limit};
use crate::core::preflight::throttle_raise::{Throttling, limit_after_throttling};

/// The value below which nothing is lowered. Idle usage says little about what a process needs to start or to serve a
/// request.
pub(super) fn floor(key: ResourceKey) -> Proposal {
    let value = match key {
        ResourceKey::RequestsCpu => 10,
        ResourceKey::LimitsCpu => 100,
        ResourceKey::RequestsMemory => 32 * MIB,
        ResourceKey::LimitsMemory => 64 * MIB,
    };
    Proposal::new(value, format!("not lowered below {}", key.display(value))).by(Rule::SmallCut)
}

impl Sizing<'_> {
    /// `limit` is the proposed limit.
    pub(super) fn request_bounds(&self, demand: &Demand, current: u64, limit: Option<u64>) -> Vec<Bound> {
        let key = demand.request_key;
        let stops = self.request_stops(demand, current).into_iter().chain([floor(key)]);
        let mut bounds = stops.map(Bound::stops_cut).collect::<Vec<_>>();
        bounds.extend(self.daemon_ceiling(demand, key, current).map(Bound::maximum));
        if self.autoscaler_floor(demand).is_some() {
            bounds.push(Bound::maximum(Proposal::new(current, "not raised: an HPA scales on it")));
        }
        bounds.extend(demand.starvation_floor(current).map(Bound::minimum));
        bounds.extend(self.request_minimums(demand).into_iter().map(Bound::minimum));
        bounds.extend(self.team_ceiling(key).map(Bound::maximum));
        if let Some(min) = self.min_request(demand, limit) {
            bounds.push(Bound::minimum(
                Proposal::new(round_up(key, min), "the lowest that the LimitRange allows").by(Rule::LimitRange),
            ));
        }
        if let Some(limit) = limit {
            bounds.push(Bound::maximum(Proposal::new(self.ceiling(demand, current, limit), "kept below the limit")));
        }
        bounds
    }

    pub(super) fn limit_bounds(&self, demand: &Demand, current: u64) -> Vec<Bound> {
        let key = demand.limit_key;
        let mut bounds = Vec::new();
        if self.follows_limit(demand) {
            bounds.extend(self.daemon_ceiling(demand, key, current).map(Bound::maximum));
        }
        // The request would rise too, and the HPA would then give each pod more load, without end.
        if self.is_guaranteed && key.is_cpu() && self.autoscaler_floor(demand).is_some() {
            bounds.push(Bound::maximum(Proposal::new(current, "not raised: an HPA adds pods instead")));
        }
        if let Some(starvation) = demand.starvation
            && let Some(limit) = starvation.limit
        {
            let label = format!("{} at", starvation.label);
            let raise = if key.is_cpu() {
                self.after_throttling(&label, limit)
            } else if !self.has_killed_pod {
                // The pods that have replaced a killed one get by with this limit, so the margin is enough.
                Proposal::with_margin(key, &label, limit, self.options.margins.limit)
            } else {
                let mut cuts = self.regressed.iter().map(|value| &value.cut);
                let before_cut = cuts.find(|cut| cut.slot.key == key).and_then(|cut| cut.old);
                let amount = limit_after_kill(limit, before_cut, self.heaps.iter().copied());
                let raise = Proposal::new(amount, format!("{label} {}", key.display(limit)));
                // A limit that was raised since has not been killed.
                if current > limit { raise.capped(current) } else { raise }
            };
            bounds.push(Bound::minimum(raise.by(Rule::Starved)));
        }
        bounds.extend(demand.starvation_floor(current).map(Bound::minimum));
        let stops = self.limit_floors(demand, current).into_iter().flatten().chain([floor(key)]);
        bounds.extend(stops.map(Bound::stops_cut));
        let (min, max) = self.limit_range.bounds(key);
        if let Some(min) = min {
            // A request at the minimum must still fit below the limit.
            let gap = if self.current.get(demand.request_key) == Some(current) { 0 } else { demand.min_gap() };
            let min = round_up(key, min.saturating_add(gap));
            bounds.push(Bound::stops_cut(Proposal::new(min, "the LimitRange's minimum").by(Rule::LimitRange)));
        }
        bounds.extend(self.limit_minimums(demand).into_iter().map(Bound::minimum));
        bounds.extend(self.team_ceiling(key).map(Bound::maximum));
        if self.is_guaranteed {
            bounds.extend(self.team_ceiling(demand.request_key).map(Bound::maximum));
        }
        bounds.extend(max.map(|max| Bound::maximum(Proposal::new(max.max(current), "the LimitRange's maximum"))));
        bounds
    }

    /// The margin is enough for throttling that has ended. A Guaranteed pod would reserve what a larger step adds.
    fn after_throttling(&self, label: &str, limit: u64) -> Proposal {
        let key = ResourceKey::LimitsCpu;
        let doubles = self.usage.is_throttled_now() && !self.is_guaranteed && !self.options.keeps_limit_margin;
        let margin = (!doubles).then_some(self.options.margins.limit);
        let amount = limit_after_throttling(Throttling { limit, margin, ..Throttling::default() });

        let at = format!("{label} {}", key.display(limit));
        match margin {
            Some(percent) => Proposal::rounded(key, amount, format!("{at} + {percent}%")),
            None => Proposal::new(amount, format!("{at}, also in the last hour: doubled")),
        }
    }

    /// A DaemonSet's request must fit on every node, so only the usage of its typical pod raises it.
    fn daemon_ceiling(&self, demand: &Demand, key: ResourceKey, current: u64) -> Option<Proposal> {
        if !self.is_daemon_set {
            return None;
        }
        let typical = demand.typical?;
        let margin = if key.is_limit() { self.options.margins.limit } else { self.options.margins.request };
        let for_typical = Proposal::with_margin(key, TYPICAL_USAGE, typical, margin);

        // A limit is raised before usage reaches it.
        let needed = if key.is_limit() { for_typical.value } else { typical };
        Some(if needed > current {
            for_typical
        } else {
            Proposal::new(current, "not raised on every node for a busier pod")
        })
    }

    /// The highest request below a limit. One that reaches its limit could make the pod Guaranteed.
    pub(super) fn ceiling(&self, demand: &Demand, current: u64, limit: u64) -> u64 {
        let already_equals_limit = self.current.get(demand.limit_key) == Some(current);
        let may_keep_current = current < limit || already_equals_limit;
        limit.saturating_sub(demand.min_gap()).max(if may_keep_current { current.min(limit) } else { 1 })
    }

    pub(super) fn team_ceiling(&self, key: ResourceKey) -> Option<Proposal> {
        let (origin, maximums) = self.team_maximum?;
        Some(Proposal::new(Maximums::ceiling(&maximums, &self.current, key)?, format!("not raised above {origin}")))
    }

    fn team_minimum(&self, key: ResourceKey) -> Option<Proposal> {
        let (origin, values) = self.team_minimum?;
        Some(Proposal::new(values.get(key)?, origin.to_string()).by(Rule::TeamMinimum))
    }

    /// What a value whose symptom needs attention is raised to. A limit returns to its old amount. A request is doubled,
    /// and again if the symptom goes on, because the old amount may be many times what it needs.
    fn after_symptom(&self, demand: &Demand, key: ResourceKey) -> Option<Proposal> {
        let value = self.regressed.iter().find(|one| one.cut.slot.key == key)?;
        let old = value.cut.old?;
        let symptom = value.reason_to_raise(!key.is_limit() || self.follows_limit(demand))?.label();
        let event = format!("{}, whose decrease {}: {symptom}", value.cut.by, value.regression_verb());

        let typical = if self.is_daemon_set && !key.is_limit() { demand.typical } else { None };
        // The symptom is then that of a busier pod, which raises nothing.
        if typical.is_some_and(|usage| usage < value.cut.new / 2) {
            return None;
        }

        let from_usage =
            Proposal::with_margin(key, "", typical.unwrap_or(demand.steady.value), self.options.margins.request);
        let step = value.cut.new.saturating_mul(2).max(from_usage.value);
        let proposal = if key.is_limit() || step >= old {
            Proposal::new(old, format!("as before {event}"))
        } else {
            Proposal::new(step, format!("a step up after {event}"))
        };
        Some(proposal.by(Rule::PastRun))
    }

    /// What raises a request whatever its usage: the team, a regression, and an HPA that has no pods left to add.
    pub(super) fn request_minimums(&self, demand: &Demand) -> Vec<Proposal> {
        let saturated = self.saturated.iter().filter(|(key, _)| *key == demand.request_key);
        let saturated = saturated.map(|(_, minimum)| minimum.clone());
        saturated
            .chain(self.after_symptom(demand, demand.request_key))
            .chain(self.team_minimum(demand.request_key))
            .map(|minimum| minimum.at_most(self.team_ceiling(demand.request_key)))
            .collect()
    }

    /// A limit has its own minimum, and makes room for those of its request.
    pub(super) fn limit_minimums(&self, demand: &Demand) -> Vec<Proposal> {
        let key = demand.limit_key;
        let current = self.current.get(key).unwrap_or(0);
        let make_room = |minimum: Proposal| {
            if self.follows_limit(demand) {
                return minimum;
            }
            let needed = minimum.value.saturating_add(demand.min_gap());
            let request_has_room = needed <= current || Some(minimum.value) <= self.current.get(demand.request_key);
            let value = if request_has_room { round_up(key, needed).min(current) } else { round_up(key, needed) };
            Proposal::new(value, format!("above the request, for {}", minimum.reason))
        };
        let own = self.after_symptom(demand, key).into_iter().chain(self.team_minimum(key));
        self.request_minimums(demand)
            .into_iter()
            .map(make_room)
            .chain(own)
            .chain(self.above_raised_targets(demand))
            .collect()
    }

    /// Whether the usable data is too short for a deep cut, and shorter than the user has asked for.
    pub(super) fn has_short_history(&self, demand: &Demand) -> bool {
        let was_asked_for = self.span < MIN_HISTORY_FOR_DEEP_CUTS || is_fully_covered(demand.usable, self.span);
        demand.usable < MIN_HISTORY_FOR_DEEP_CUTS && !was_asked_for
    }

    /// What keeps a value from any cut, whatever the usage: past runs, missing data, fewer pods, or an unused workload.
    fn kept(&self, demand: &Demand, key: ResourceKey, current: u64) -> Vec<Proposal> {
        let holds = self.holds.iter().filter(|hold| hold.slot.key == key);
        let holds = holds.filter(|hold| hold.kind != HoldKind::RecentCut || self.has_short_history(demand));
        let mut kept = holds.map(|hold| Proposal::new(current, &hold.reason).by(Rule::PastRun)).collect::<Vec<_>>();
        if let Some(value) = self.regressed.iter().find(|one| one.cut.slot.key == key) {
            let reason = format!("not lowered: its last decrease {}", value.regression_verb());
            kept.push(Proposal::new(current, reason).by(Rule::PastRun));
        }
        if self.usage.lacks_pods {
            kept.push(Proposal::new(current, "not lowered: a running pod has no data").by(Rule::MissingData));
        }
        if self.loses_pods {
            kept.push(Proposal::new(current, "not lowered: fewer pods will share the load").by(Rule::HpaUtilization));
        }
        if let Some(unused) = self.unused {
            let follows_released = self.follows_limit(demand) && unused.released.get(demand.request_key).is_some();
            if unused.released.get(key).is_none() && !follows_released {
                kept.push(Proposal::new(current, format!("not lowered: {}", unused.reason)).by(Rule::Idle));
            }
        }
        kept
    }

    /// A rollout would refuse a denied amount, and any lower one.
    fn above_denials(&self, key: ResourceKey, margin: u32) -> Option<Proposal> {
        let (value, run) = self.denied.iter().filter(|(value, _)| value.slot.key == key).max()?;
        Some(Proposal::with_margin(key, &format!("run {run} was denied at"), value.amount, margin).by(Rule::PastRun))
    }

    /// Everything that stops the decrease of a request.
    fn request_stops(&self, demand: &Demand, current: u64) -> Vec<Proposal> {
        let key = demand.request_key;
        let mut stops = self.kept(demand, key, current);
        stops.extend(self.above_denials(key, self.options.margins.request));
        stops.extend(self.request_floors(demand, current));
        if self.has_short_history(demand) {
            let reason = format!("at most halved on {} of usable data", short_duration(demand.usable));
            stops.push(Proposal::rounded(key, current.div_ceil(2), reason).by(Rule::MissingData));
        }
        stops
    }

    pub(super) fn autoscaler_floor(&self, demand: &Demand) -> Option<Proposal> {
        let floors = self.autoscaled.iter().filter(|(key, _)| *key == demand.request_key);
        floors.map(|(_, floor)| floor).max_by_key(|floor| floor.value).cloned()
    }

    /// What the usage, the heap and an HPA need of a request, besides its steady usage.
    fn request_floors(&self, demand: &Demand, current: u64) -> impl Iterator<Item = Proposal> {
        let of_targets = self.target_floors(demand.request_key).into_iter();
        let of_targets = of_targets.map(move |bound| bound.explaining_stop(current));
        let unknown = self
            .lacks_recent_usage(demand)
            .then(|| Proposal::new(current, RECENT_USAGE_IS_UNKNOWN).by(Rule::MissingData));
        self.usage_floors(demand, current).chain(self.autoscaler_floor(demand)).chain(of_targets).chain(unknown)
    }

    /// Those of them that come from the container's own usage and heap.
    pub(super) fn usage_floors(&self, demand: &Demand, current: u64) -> impl Iterator<Item = Proposal> {
        let (key, margin) = (demand.request_key, self.options.margins.request);
        let levels = demand
            .other_levels()
            .map(move |(label, usage)| Proposal::with_margin(key, &label, usage, margin).by(Rule::HigherUsage));
        let measured = levels.chain(demand.peak_floor()).chain(self.heap_floor(key, Heap::reserved));
        measured.map(move |bound| bound.explaining_stop(current))
    }

    /// Whether the history ends hours ago, although the pods are running.
    pub(super) const fn lacks_recent_usage(&self, demand: &Demand) -> bool {
        demand.recent.is_none() && !self.is_intermittent
    }

    /// The largest of the `size`s of the heaps.
    fn heap_floor(&self, key: ResourceKey, size: impl Fn(&Heap) -> Option<u64>) -> Option<Proposal> {
        let heaps = self.heaps.iter().filter(|_| !key.is_cpu());
        let floors =
            heaps.filter_map(|heap| Some(Proposal::new(round_up(key, size(heap)?), heap.describe()?).by(Rule::Heap)));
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
                (false, _) => "a lower limit frees no capacity",
                (true, true) => "a lower limit would throttle its bursts",
                (true, false) => "a lower limit risks an OOM kill at a rare peak",
            };
            return vec![Some(kept(&format!("{reason} (see --lower-limits)")))];
        }
        let mut floors = if key.is_cpu() {
            let peak = self.usage.cpu_peak.map(|peak| with_margin("peak usage", peak).explaining_stop(current));
            let throttled = self.usage.throttled_percent.max(self.usage.throttled_percent_now);
            let throttled = throttled.filter(|percent| *percent >= THROTTLING_THRESHOLD_PERCENT.into());
            vec![
                throttled.map(|percent| {
                    kept(&format!("not lowered: it is throttled in {percent}% of its periods")).by(Rule::Starved)
                }),
                Some(peak.unwrap_or_else(|| kept("its peak usage is unknown").by(Rule::MissingData))),
            ]
        } else {
            let denied = |(limit, run)| {
                with_margin(&format!("run {run} was denied for an OOM kill at"), limit).by(Rule::PastRun)
            };
            let reason = format!("not lowered with less than {} of data", short_duration(MIN_HISTORY_FOR_DEEP_CUTS));
            vec![
                // The history cannot show whether a smaller heap is safe.
                self.heaps.iter().any(|heap| heap.follows_limit()).then(|| kept(HEAP_FOLLOWS_LIMIT).by(Rule::Heap)),
                self.heaps.iter().any(|heap| heap.is_unreadable()).then(|| kept(HEAP_IS_UNREADABLE).by(Rule::Heap)),
                self.heap_floor(key, |heap| heap.max.bytes().map(safe_limit)),
                self.denied_limit.map(denied),
                (self.usage.covered < MIN_HISTORY_FOR_DEEP_CUTS).then(|| kept(&reason).by(Rule::MissingData)),
            ]
        };
        floors.extend(self.kept(demand, key, current).into_iter().map(Some));
        floors.push(self.above_denials(key, self.options.margins.limit));
        let of_targets = self.target_floors(key).into_iter().chain(self.above_utilization_targets(demand));
        floors.extend(of_targets.map(|floor| Some(floor.explaining_stop(current))));
        // The limit must not push the request below its margin or its own bounds.
        if let Some(request) = self.current.get(demand.request_key) {
            let above = |floor: Proposal| {
                let floor = floor.capped(request);
                let value = if follows { floor.value } else { round_up(key, floor.value + demand.min_gap()) };
                Some(Proposal { value, ..floor })
            };
            let steady = demand.steady.proposal(demand.request_key, self.options.margins.request, request);
            floors.extend(self.request_stops(demand, request).into_iter().chain([steady]).map(above));
        }
        floors
    }

    /// The lowest request that the `LimitRange` allows with this limit.
    pub(super) fn min_request(&self, demand: &Demand, limit: Option<u64>) -> Option<u64> {
        let ratio_min = limit.and_then(|limit| self.limit_range.min_request(demand.limit_key, limit));
        self.limit_range.bounds(demand.limit_key).0.max(ratio_min)
    }
}
