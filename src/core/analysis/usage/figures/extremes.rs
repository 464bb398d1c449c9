//! The highest usage and OOM kills of a period. Each takes one aggregated query, so hundreds of workloads can share it.

use std::collections::BTreeMap;

use super::memory::without_cache;
use crate::core::analysis::series::metric_names::{ACTIVE_FILE, CACHE, MEMORY, RSS};
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::usage::query_kind::UsageQuery;
use crate::core::analysis::usage::reading::{Found, Reading};
use crate::core::analysis::usage::{CPU_RATE_WINDOW, Extremes, Figure, MILLICORES_PER_CORE};

pub(super) fn of(reading: &Reading<'_>) -> Extremes {
    let mut extremes = Extremes::default();
    if reading.wants(Figure::HighestMemory) {
        let working_sets = by_pod(reading.find(UsageQuery::Highest(MEMORY)));
        if reading.wants(Figure::HighestUncached) {
            add_uncached(reading, &working_sets, &mut extremes);
        }
        extremes.working_sets = scaled(&working_sets, 1.0);
    }
    if reading.wants(Figure::HighestKilledLimit) {
        extremes.killed_limit = killed_limit(reading);
    }
    if reading.wants(Figure::CpuNow) {
        let cores = by_pod(reading.find_in(UsageQuery::CpuNow, reading.last(CPU_RATE_WINDOW)));
        extremes.cpu = scaled(&cores, MILLICORES_PER_CORE);
    }
    extremes
}

fn add_uncached(reading: &Reading<'_>, working_sets: &BTreeMap<&str, f64>, extremes: &mut Extremes) {
    let kinds = [RSS, CACHE, ACTIVE_FILE].map(|metric| by_pod(reading.find(UsageQuery::Highest(metric))));
    let [_, _, active_file] = &kinds;
    extremes.knows_shared_memory = !active_file.is_empty();

    for (pod, working_set) in working_sets {
        let uncached = without_cache(*working_set, kinds.each_ref().map(|pods| pods.get(pod).copied()));
        extremes.uncached.insert((*pod).into(), round_to_u64(uncached.min(*working_set)));
    }
}

/// Kills are rare, so one cheap query guards the search for each kind.
fn killed_limit(reading: &Reading<'_>) -> Option<u64> {
    let searches =
        [(UsageQuery::OomReason, UsageQuery::OomLimit), (UsageQuery::HasChildKills, UsageQuery::ChildOomLimit)];
    let promising = searches.into_iter().filter(|(guard, _)| reading.finds(guard.clone()));
    promising.filter_map(|(_, search)| reading.highest(search, reading.period.range(), 1.0)).max()
}

fn by_pod<'a>(points: impl Iterator<Item = Found<'a>>) -> BTreeMap<&'a str, f64> {
    let mut highest = BTreeMap::<_, f64>::new();
    for Found { pod, sample, .. } in points {
        let known = highest.entry(pod).or_default();
        *known = known.max(sample.value);
    }
    highest
}

fn scaled(by_pod: &BTreeMap<&str, f64>, scale: f64) -> BTreeMap<Box<str>, u64> {
    by_pod.iter().map(|(pod, value)| ((*pod).into(), round_to_u64(value * scale))).collect()
}
