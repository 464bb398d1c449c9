//! Whether an HPA runs more pods for the same total usage since a request was lowered.

use super::symptoms::{Evidence, decimal};
use super::windows::{Sample, Sides, length, recurring_level, worst};
use super::{Cut, Finding, Symptom};
use crate::core::model::hpa::{Hpa, TOLERANCE_PERCENT, UtilizationTarget};
use crate::core::usage::{MIN_HISTORY, Signal, Timeline, Timelines, WHOLE};

/// The usage of all pods together in each hour.
pub(super) fn total_usage(timelines: &Timelines, mean: Signal) -> Timeline {
    let pods = timelines.hourly(Signal::Pods);
    let totals = timelines.hourly(mean).iter().filter_map(|(at, mean)| {
        let total = u128::from(*mean) * u128::from(*pods.get(at)?) / u128::from(WHOLE);
        Some((*at, u64::try_from(total).unwrap_or(u64::MAX)))
    });
    totals.collect()
}

/// An hour before the cut.
struct Hour {
    total: u64,
    pods: u64,
}

/// The usage by which hours are compared.
#[derive(Clone, Copy)]
struct Measure {
    mean: Signal,
    /// The usage of a pod at which the HPA scaled with the old request; `None` if it scales on another resource.
    old_target: Option<u64>,
}

struct Scaling<'a> {
    hpa: &'a Hpa,
    measure: Measure,
    /// By rising total.
    before: Vec<Hour>,
}

impl Scaling<'_> {
    /// The most pods that the HPA ran for this usage, or for the next higher one that there was.
    fn usual_pods(&self, total: u64) -> u64 {
        let with_tolerance = total.saturating_mul(100 + TOLERANCE_PERCENT) / 100;
        let lower = self.before.partition_point(|hour| hour.total < with_tolerance);
        let seen = self.before.iter().take(lower + 1).map(|hour| hour.pods).max().unwrap_or(0);
        let peak = self.before.last().map_or(0, |hour| hour.total);
        let grown = if lower == self.before.len() { self.pods_beyond_peak(seen, total, peak) } else { 0 };
        seen.max(grown).max(self.hpa.min_replicas.saturating_mul(WHOLE))
    }

    /// More work needs more pods in proportion, but a whole pod more only if the old request would have needed it. Each
    /// added pod brings its own memory, so that total is explained by nothing else.
    fn pods_beyond_peak(&self, at_peak: u64, total: u64, peak: u64) -> u64 {
        let in_proportion = u128::from(at_peak) * u128::from(total) / u128::from(peak.max(1));
        let in_proportion = u64::try_from(in_proportion).unwrap_or(u64::MAX);
        let Some(per_pod) = self.measure.old_target else { return in_proportion };
        let needed = total.div_ceil(per_pod.max(1)).saturating_mul(WHOLE);
        let pods = needed.min(in_proportion.div_ceil(WHOLE).saturating_mul(WHOLE));
        if self.measure.mean == Signal::CpuMean { pods.max(in_proportion) } else { pods }
    }
}

pub(super) fn evidence(hpa: &Hpa, target: &UtilizationTarget, cut: &Cut, timelines: &Timelines) -> Evidence {
    let Some(old_request) = cut.old else { return Evidence::Absent };
    let mean = if target.key.is_cpu() { Signal::CpuMean } else { Signal::MemoryMean };
    let own = Measure { mean, old_target: Some(old_request.saturating_mul(target.percent) / 100) };
    if let Some(finding) = more_pods(hpa, own, cut, timelines) {
        return Evidence::Harm(finding);
    }
    if target.key.is_cpu() {
        return Evidence::Absent;
    }
    // The memory of the added pods may be all that makes them look needed, so their work has to confirm it.
    let work = Measure { mean: Signal::CpuMean, old_target: None };
    more_pods(hpa, work, cut, timelines).map_or(Evidence::Absent, Evidence::Unexplained)
}

fn more_pods(hpa: &Hpa, measure: Measure, cut: &Cut, timelines: &Timelines) -> Option<Finding> {
    let totals = total_usage(timelines, measure.mean);
    let hours = Sides::of(&totals, cut);
    if length(&hours.before) < MIN_HISTORY {
        return None;
    }
    let pods_in = |hour: &Sample| timelines.hourly(Signal::Pods).get(&hour.at).copied().unwrap_or(0);
    let mut before =
        hours.before.iter().map(|hour| Hour { total: hour.value, pods: pods_in(hour) }).collect::<Vec<_>>();
    before.sort_by_key(|hour| hour.total);
    let scaling = Scaling { hpa, measure, before };
    let surplus = |hour: &Sample| {
        let usual = scaling.usual_pods(hour.value);
        let noise = (usual.saturating_mul(TOLERANCE_PERCENT) / 100).max(WHOLE / 2);
        Sample { at: hour.at, value: pods_in(hour).saturating_sub(usual.saturating_add(noise)) }
    };
    let surpluses = hours.after.iter().map(surplus).collect::<Vec<_>>();
    // A release that surges has more pods for a while too.
    if recurring_level(&surpluses) == 0 {
        return None;
    }
    let highest = worst(&surpluses)?;
    Some(Finding {
        symptom: Symptom::MorePods,
        at: highest.at,
        before: totals.get(&highest.at).map(|total| decimal(scaling.usual_pods(*total))),
        after: decimal(pods_in(&highest)),
        times: surpluses.iter().filter(|hour| hour.value > 0).map(|hour| hour.at).collect(),
    })
}
