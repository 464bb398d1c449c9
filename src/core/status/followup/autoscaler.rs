//! Whether an HPA runs more pods for the same total usage since a request was lowered.
//!
//! Pods up to `minReplicas` are never too many.

use super::baseline::Baseline;
use super::case::Case;
use super::symptoms::{Evidence, decimal};
use super::windows::{Sample, Sides, recurring_level, worst};
use super::{Finding, Symptom};
use crate::core::analysis::usage::{Signal, Timeline, Timelines, WHOLE};
use crate::core::model::pod::ContainerRole;
use crate::core::model::workload::hpa::{Hpa, TOLERANCE_PERCENT, UtilizationTarget, pod_noise};

/// An hour's mean hides the peaks to which an HPA reacts, so a target explains the pods for this percentage of it.
const PEAK_PERCENT: u64 = 125;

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

/// A utilization target, with the sums over the containers that it measures.
struct Utilization<'a> {
    hpa: &'a Hpa,
    case: &'a Case<'a>,
    /// The usage of all pods in each hour.
    totals: Timeline,
    /// The usage of a pod at which the HPA scaled before the cut.
    old_target: u64,
    new_target: u64,
}

pub(super) fn evidence(hpa: &Hpa, target: &UtilizationTarget, case: &Case<'_>) -> Evidence {
    let mean = if target.key.is_cpu() { Signal::CpuMean } else { Signal::MemoryMean };
    let Some(utilization) = Utilization::of(hpa, target, mean, case) else { return Evidence::Absent };
    if case.baseline == Baseline::Gone {
        return utilization.without_baseline(mean);
    }
    let own = Measure { mean, old_target: Some(utilization.old_target) };
    if let Some(finding) = utilization.more_than_before(own, &utilization.totals) {
        let is_covered = finding.times.iter().any(|at| case.baseline.covers(*at));
        return if is_covered {
            Evidence::Harm(finding)
        } else {
            Evidence::Unattributed(Finding { before: None, ..finding })
        };
    }
    if target.key.is_cpu() {
        return Evidence::Absent;
    }
    // The memory of the added pods may be all that makes them look needed, so their work has to confirm it.
    let work = Measure { mean: Signal::CpuMean, old_target: None };
    let totals = total_usage(&case.timelines, Signal::CpuMean);
    utilization.more_than_before(work, &totals).map_or(Evidence::Absent, Evidence::Unexplained)
}

impl<'a> Utilization<'a> {
    fn of(hpa: &'a Hpa, target: &UtilizationTarget, mean: Signal, case: &'a Case<'a>) -> Option<Self> {
        let mut totals = total_usage(&case.timelines, mean);
        let mut other_requests = 0_u64;
        for (name, container) in case.workload.running_pods().take(1).flat_map(|pod| pod.containers.iter()) {
            if **name == *case.cut.slot.container || container.role == ContainerRole::Init || !target.applies_to(name) {
                continue;
            }
            other_requests = other_requests.saturating_add(container.desired.get(target.key).unwrap_or(0));
            for (at, other) in total_usage(case.usage.timelines(name), mean) {
                totals.entry(at).and_modify(|total| *total = total.saturating_add(other));
            }
        }
        let per_pod =
            |request: u64| (request.saturating_add(other_requests).saturating_mul(target.percent) / 100).max(1);
        Some(Self { hpa, case, totals, old_target: per_pod(case.cut.old?), new_target: per_pod(case.cut.new) })
    }

    fn pods_in(&self, hour: &Sample) -> u64 {
        self.case.timelines.hourly(Signal::Pods).get(&hour.at).copied().unwrap_or(0)
    }

    /// The HPA follows the metric that asks for the most pods, which may be another one.
    fn explains(&self, hour: &Sample) -> bool {
        let peak = self.totals.get(&hour.at).map_or(0, |total| total.saturating_mul(PEAK_PERCENT) / 100);
        !self.hpa.has_other_metrics || peak.div_ceil(self.new_target).saturating_mul(WHOLE) >= self.pods_in(hour)
    }

    /// Compares with the pods that the old request would have needed.
    fn without_baseline(&self, mean: Signal) -> Evidence {
        let hours = Sides::of(&self.totals, self.case.cut).after;
        let at_least = |pods: u64| pods.max(self.hpa.min_replicas).saturating_mul(WHOLE);
        let unknown_before = |finding| Finding { before: None, ..finding };
        // A burst needs more pods than the mean of its hour, so the pods themselves are scaled too.
        let needed = |hour: &Sample| {
            let in_proportion =
                u128::from(self.pods_in(hour)) * u128::from(self.new_target) / u128::from(self.old_target);
            at_least(hour.value.div_ceil(self.old_target)).max(u64::try_from(in_proportion).unwrap_or(u64::MAX))
        };
        if let Some(finding) = self.surplus(&hours, needed) {
            return Evidence::Unattributed(unknown_before(finding));
        }
        // Each added pod brings its own memory, so the total cannot show that the old request would have needed it.
        let added = if mean == Signal::MemoryMean { self.surplus(&hours, |_| at_least(0)) } else { None };
        added.map(unknown_before).map_or(Evidence::Absent, Evidence::Unexplained)
    }

    fn more_than_before(&self, measure: Measure, totals: &Timeline) -> Option<Finding> {
        let hours = Sides::of(totals, self.case.cut);
        let mut before =
            hours.before.iter().map(|hour| Hour { total: hour.value, pods: self.pods_in(hour) }).collect::<Vec<_>>();
        before.sort_by_key(|hour| hour.total);
        if before.is_empty() {
            return None;
        }
        let scaling = Scaling { hpa: self.hpa, measure, before };
        self.surplus(&hours.after, |hour| scaling.usual_pods(hour.value))
    }

    /// `hours` has the total usage, for which `usual_pods` are expected.
    fn surplus(&self, hours: &[Sample], usual_pods: impl Fn(&Sample) -> u64) -> Option<Finding> {
        let surplus = |hour: &Sample| {
            let usual = usual_pods(hour);
            let noise = pod_noise(usual, WHOLE);
            let added = self.pods_in(hour).saturating_sub(usual.saturating_add(noise));
            Sample { at: hour.at, value: if self.explains(hour) { added } else { 0 } }
        };
        let surpluses = hours.iter().map(surplus).collect::<Vec<_>>();
        // A release that surges has more pods for a while too.
        if recurring_level(&surpluses) == 0 {
            return None;
        }
        let highest = worst(&surpluses)?;
        Some(Finding {
            symptom: Symptom::MorePods,
            at: highest.at,
            before: hours.iter().find(|hour| hour.at == highest.at).map(|hour| decimal(usual_pods(hour))),
            after: decimal(self.pods_in(&highest)),
            times: surpluses.iter().filter(|hour| hour.value > 0).map(|hour| hour.at).collect(),
        })
    }
}
