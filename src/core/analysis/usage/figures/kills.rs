//! The counts of restarts and OOM kills. Kills are rare, so one cheap query guards the search for each kind.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::usage::measured::ContainerUsage;
use crate::core::analysis::usage::query_kind::{PodSeries, UsageQuery};
use crate::core::analysis::usage::reading::Reading;
use crate::core::analysis::usage::{Figure, Incident, UsageSummary};

pub(super) fn measure(reading: &Reading<'_>, usage: &mut ContainerUsage) {
    if reading.wants(Figure::Restarts) {
        usage.restarts = restarts(reading);
    }
    if reading.wants(Figure::OomKills) {
        measure_oom_kills(reading, &mut usage.summary);
    }
    if reading.wants(Figure::ChildOomKills) && reading.finds(UsageQuery::HasChildKills) {
        measure_child_kills(reading, &mut usage.summary);
    }
}

fn restarts(reading: &Reading<'_>) -> Option<u64> {
    let mut by_pod = BTreeMap::<_, BTreeSet<u64>>::new();
    for found in reading.find(UsageQuery::LowestRestartCount).chain(reading.find(UsageQuery::HighestRestartCount)) {
        by_pod.entry((found.pod, found.uid)).or_default().insert(round_to_u64(found.sample.value));
    }

    // Where two exporters count them, only that of kube-state-metrics has UIDs.
    let with_uid = by_pod.keys().filter(|(_, uid)| !uid.is_empty()).map(|(pod, _)| *pod).collect::<BTreeSet<_>>();
    by_pod.retain(|(pod, uid), _| !uid.is_empty() || !with_uid.contains(pod));
    by_pod.values().filter_map(|counts| Some(counts.last()? - counts.first()?)).reduce(u64::saturating_add)
}

fn measure_oom_kills(reading: &Reading<'_>, summary: &mut UsageSummary) {
    summary.oom_kills = reading.finds_now(UsageQuery::HasState).then_some(0);
    if !reading.finds(UsageQuery::OomReason) {
        return;
    }

    // A pod that has had both no restart and an OOM kill was killed within the period, if only during a long gap.
    let fresh = reading.find(UsageQuery::BeforeFirstRestart).map(|found| found.uid).collect::<BTreeSet<_>>();
    let at_any_time = reading.find(UsageQuery::RestartedAfterOom).filter(|found| fresh.contains(found.uid));
    let seen = reading.find(UsageQuery::Incidents(Incident::OomKill));
    let pods = seen.chain(at_any_time).map(|found| found.pod).collect::<BTreeSet<_>>();

    summary.oom_kills = Some(pods.len() as u64);
    if !pods.is_empty() && reading.wants(Figure::Levels) {
        summary.oom_limit = reading.highest(UsageQuery::OomLimit, reading.period.range(), 1.0);
    }
}

/// OOM kills of child processes count too, but zero of them does not prove that no container was killed.
fn measure_child_kills(reading: &Reading<'_>, summary: &mut UsageSummary) {
    let pods = reading.find(UsageQuery::ChildKills).map(|found| found.pod).collect::<BTreeSet<_>>();
    if pods.is_empty() {
        return;
    }
    summary.oom_kills = summary.oom_kills.max(Some(pods.len() as u64));

    // A counter may have risen unseen, before the first scrape or in a long gap. That is blamed on the lowest limit at
    // which it was above zero.
    let limits = reading.pods_until_now(PodSeries::LimitSinceChildKill);
    let steps = reading.steps();
    let unseen =
        pods.iter().filter_map(|pod| limits.get(pod)?.values(steps.start..steps.end + 1).map(round_to_u64).min());
    let seen = reading.highest(UsageQuery::ChildOomLimit, reading.period.range(), 1.0);
    summary.oom_limit = summary.oom_limit.max(seen).max(unseen.max());
}
