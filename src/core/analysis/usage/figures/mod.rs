//! The statistics of the usage history: pure functions from a workload's points to its figures.

mod counters;
mod cpu;
mod extremes;
mod kills;
mod lives;
mod memory;
mod throttling;
mod timelines;
mod weeks;

use std::cell::RefCell;
use std::collections::BTreeSet;

use jiff::Timestamp;

use self::lives::Lives;
use self::weeks::Presence;
use super::measured::ContainerUsage;
use super::period::{STEP, seconds};
use super::points::{ContainerPoints, WorkloadPoints};
use super::query_kind::PodSeries;
use super::query_kind::{Need, UsageQuery};
use super::reading::Reading;
use super::target::RunningPod;
use super::{Figure, Period, RECENT, Signal, UsageTarget, WorkloadUsage};
use crate::core::analysis::series::metric_names::MEMORY;
use crate::core::analysis::source::coverage::Coverage;
use std::collections::BTreeMap;

pub(super) struct Measured {
    /// It holds only if all of `needs` had been fetched.
    pub usage: WorkloadUsage,
    pub needs: BTreeSet<Need>,
}

pub(super) fn measure(target: &UsageTarget, now: Timestamp, points: &WorkloadPoints) -> Measured {
    let period = &Period::new(now, target.span);
    let mut usage = WorkloadUsage::new(*period);
    if target.figures.is_empty() {
        return Measured { usage, needs: BTreeSet::new() };
    }

    // Evictions have no container. Before anything is fetched, that entry also asks for what every container needs.
    let names = points.containers.keys().map(|name| &**name).chain([""]).collect::<BTreeSet<_>>();
    let no_points = ContainerPoints::default();
    let needs = RefCell::default();
    for container in names {
        let points = points.containers.get(container).unwrap_or(&no_points);
        let reading = Reading { target, period, container, points, needs: &needs };
        let mut figures = of_container(&reading);
        if reading.wants(Figure::Timeline(Signal::Pods)) {
            figures.timelines = timelines::of(&reading, !usage.evictions().is_empty());
            usage.has_current_series |= reading.finds_now(UsageQuery::CurrentSeries);
        }
        if !container.is_empty() || !figures.timelines.incidents.is_empty() {
            usage.containers.insert(container.to_owned(), Box::new(figures));
        }
    }

    add_doubts(&mut usage, target, points);
    Measured { usage, needs: needs.into_inner() }
}

fn of_container(reading: &Reading<'_>) -> ContainerUsage {
    let mut usage = ContainerUsage { extremes: extremes::of(reading), ..ContainerUsage::default() };
    usage.summary.percentiles = reading.target.percentiles;
    kills::measure(reading, &mut usage);
    if reading.wants(Figure::CpuSamples) {
        cpu::measure_samples(reading, &mut usage);
    }
    if reading.wants(Figure::ThrottlingNow) {
        usage.summary.throttled_percent_now = throttling::in_last_hour(reading);
    }
    if reading.wants(Figure::NeededMemoryNow) {
        usage.summary.needed_memory_now = memory::needed_now(reading);
    }
    if !reading.wants(Figure::MemoryPeak) {
        return usage;
    }

    let presence = Presence::of(reading);
    memory::measure_peak(reading, &presence, &mut usage);
    if reading.wants(Figure::Levels) {
        let lives = Lives::of(reading);
        let starts = lives.starts(reading, &presence);
        memory::measure_levels(reading, &presence, &mut usage);
        cpu::measure_levels(reading, &presence, &starts, &mut usage);
        throttling::measure(reading, &presence, &starts, &mut usage.summary);
    }
    usage
}

fn add_doubts(usage: &mut WorkloadUsage, target: &UsageTarget, points: &WorkloadPoints) {
    let incomplete = points.incomplete.as_ref().filter(|incomplete| incomplete.until > usage.period.range().start);
    usage.incomplete = incomplete.map(|incomplete| incomplete.reason.clone());
    if let Some(mixed) = &points.mixed_clusters {
        usage.incomplete = Some(mixed.to_string());
        usage.may_be_foreign = true;
    }

    let measured = points.measured_pods();
    if measured.is_empty() {
        return;
    }
    usage.coverage = Coverage::ThesePods;
    let has_running_pod = target.running.iter().any(|pod| measured.contains(&*pod.name));
    if !has_running_pod && !target.running.is_empty() {
        usage.mark_without_running_pods(target);
    } else if target.figures.contains(&Figure::MemoryPeak) {
        let unmeasured = unmeasured_pods(target, points, usage.period.end);
        if !unmeasured.is_empty() {
            usage.mark_unmeasured(&unmeasured);
        }
    }
}

/// The running pods that lack memory or CPU data, or whose data ends hours before that of the others.
fn unmeasured_pods<'a>(target: &'a UsageTarget, points: &WorkloadPoints, now: Timestamp) -> Vec<&'a RunningPod> {
    let of_series = [PodSeries::Peak(MEMORY), PodSeries::CPU].map(|series| points.last_steps(series));
    let pods = target.running.iter().filter(|pod| pod.must_have_data(now));
    pods.filter(|pod| of_series.iter().any(|last_steps| lags_behind(&pod.name, last_steps))).collect()
}

/// No pod lags behind in a series that none has.
fn lags_behind(pod: &str, last_steps: &BTreeMap<&str, i64>) -> bool {
    let Some(newest) = last_steps.values().max() else { return false };
    let oldest_recent = newest - seconds(RECENT) / STEP;
    last_steps.get(pod).is_none_or(|last| *last < oldest_recent)
}
