//! The timelines of the follow-up check: each signal by hour and by recent minute, and the times of incidents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::counters::{estimated_rates, throttled_share};
use super::lives::Lives;
use crate::core::analysis::series::metric_names::{CPU_WAITING, MEMORY, MEMORY_STALLED};
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::usage::period::{STEP, seconds, timestamp};
use crate::core::analysis::usage::query_kind::{PodSeries, UsageQuery};
use crate::core::analysis::usage::reading::{ByPod, Reading, busiest, map_pods};
use crate::core::analysis::usage::track::{Mean, Track, step_at_or_after};
use crate::core::analysis::usage::{
    CPU_MARGIN, Figure, HOUR, Incident, MEMORY_MARGIN, STARTUP, Signal, Timeline, Timelines,
};
use crate::core::model::resources::ResourceKey;

/// It covers the hour that a timeline has not completed, and some time before a run in that hour.
const RECENT_SPAN: Duration = Duration::from_hours(2);

/// At this age, a quarter of an hour does not reach back into a container's first minutes.
const SETTLED: Duration = Duration::from_mins(20);

/// A symptom is averaged over these seconds. A shorter window would make every start and burst one.
const QUARTER: i64 = 900;
const STEPS_PER_QUARTER: i64 = QUARTER / STEP;

pub(super) fn of(reading: &Reading<'_>, has_evictions: bool) -> Timelines {
    let mut builder = Builder { reading, lives: Lives::of(reading), timelines: Timelines::default() };
    for figure in &reading.target.figures {
        if let Figure::Timeline(signal) = figure {
            builder.add_hours(*signal);
        }
    }
    if reading.target.lowered.is_empty() {
        return builder.timelines;
    }

    builder.add_symptoms();
    builder.add_cpu_causes();
    builder.add_memory_causes(has_evictions);
    builder.add_incidents();
    builder.timelines
}

struct Builder<'a> {
    reading: &'a Reading<'a>,
    lives: Lives<'a>,
    timelines: Timelines,
}

impl Builder<'_> {
    fn lowers(&self, key: ResourceKey) -> bool {
        self.reading.target.lowered.contains(&key)
    }

    fn add_hours(&mut self, signal: Signal) {
        self.timelines.hourly.entry(signal).or_insert_with(|| hourly(self.reading, &self.lives, signal));
    }

    fn add_minutes(&mut self, signal: Signal) {
        let found = self.reading.find_in(UsageQuery::Minutes(signal), self.reading.last(RECENT_SPAN));
        let minutes = found.map(|found| (found.sample.time(), round_to_u64(found.sample.value * signal.scale())));
        self.timelines.recent.insert(signal, minutes.collect());
    }

    fn add_symptoms(&mut self) {
        for key in &self.reading.target.lowered {
            let signal = match key {
                ResourceKey::RequestsCpu => Signal::CpuPressure,
                ResourceKey::LimitsCpu => Signal::Throttling,
                ResourceKey::RequestsMemory | ResourceKey::LimitsMemory => Signal::MemoryPressure,
            };
            self.add_hours(signal);
            self.add_minutes(signal);
        }
    }

    /// The signals that tell what has caused CPU pressure, or that stand in for it.
    fn add_cpu_causes(&mut self) {
        if !self.lowers(ResourceKey::RequestsCpu) {
            return;
        }
        let waits_now = exceeds(self.timelines.recent(Signal::CpuPressure), CPU_MARGIN);
        let has_pressure = waits_now || exceeds(self.timelines.hourly(Signal::CpuPressure), CPU_MARGIN);

        if has_pressure {
            self.add_hours(Signal::Throttling);
            self.add_minutes(Signal::Throttling);
        }
        if has_pressure || self.lacks_psi() {
            self.add_hours(Signal::SteadyCpuPeak);
        }
        if waits_now {
            self.add_minutes(Signal::SteadyCpuPeak);
        }
    }

    fn lacks_psi(&self) -> bool {
        let pressure = self.timelines.hourly(Signal::CpuPressure);
        let lacking = self.timelines.hourly(Signal::PodsWithoutPsi);
        let hours = self.timelines.hourly(Signal::Pods);
        let with_psi = hours.keys().filter(|at| pressure.get(at) > Some(&0) && !lacking.contains_key(at));
        with_psi.count() * 10 < hours.len() * 9
    }

    fn add_memory_causes(&mut self, has_evictions: bool) {
        if has_evictions || exceeds(self.timelines.hourly(Signal::MemoryPressure), MEMORY_MARGIN) {
            self.add_hours(Signal::MemoryPeak);
        }
        if exceeds(self.timelines.recent(Signal::MemoryPressure), MEMORY_MARGIN) {
            self.add_minutes(Signal::MemoryPeak);
        }
    }

    fn add_incidents(&mut self) {
        let reading = self.reading;
        let lowers_request = self.lowers(ResourceKey::RequestsMemory);
        let lowers_limit = self.lowers(ResourceKey::LimitsMemory);
        let Timelines { incidents, restarts, .. } = &mut self.timelines;

        if reading.finds(UsageQuery::HasRestarted) {
            add_times(restarts, reading, Incident::Restart);
        }
        if (lowers_request || lowers_limit) && reading.finds(UsageQuery::OomReason) {
            add_times(incidents, reading, Incident::OomKill);
        }
        if lowers_limit && reading.finds(UsageQuery::HasChildKills) {
            add_times(incidents, reading, Incident::ChildOomKill);
        }
        if lowers_request && reading.finds(UsageQuery::WasEvicted) {
            add_times(incidents, reading, Incident::Eviction);
        }
    }
}

fn add_times(by_pod: &mut BTreeMap<Box<str>, BTreeSet<Timestamp>>, reading: &Reading<'_>, incident: Incident) {
    for found in reading.find(UsageQuery::Incidents(incident)) {
        by_pod.entry(found.pod.into()).or_default().insert(found.sample.time());
    }
}

fn exceeds(timeline: &Timeline, margin: u64) -> bool {
    timeline.values().any(|share| *share > margin)
}

pub(super) fn hourly(reading: &Reading<'_>, lives: &Lives<'_>, signal: Signal) -> Timeline {
    let hours = match signal {
        Signal::Pods => hourly_mean(mean(&running(reading, &reading.pods(PodSeries::Peak(MEMORY)))).count()),
        Signal::PodsWithoutPsi => hourly_mean(mean(&without_psi(reading)).count()),
        Signal::CpuMean => hourly_mean(&mean(&settled(lives, &cpu_by_quarter(reading))).track()),
        Signal::MemoryMean => hourly_mean(&mean(&running(reading, &reading.pods(PodSeries::WORKING_SET))).track()),
        Signal::CpuPeak => hourly_peak(&reading.pods(PodSeries::CPU), STEP),
        Signal::SteadyCpuPeak => hourly_peak(&lives.at_age(&reading.pods(PodSeries::CPU), STARTUP), STEP),
        Signal::MemoryPeak => hourly_peak(&reading.pods(PodSeries::Peak(MEMORY)), STEP),
        Signal::CpuPressure => pressure(reading, lives, CPU_WAITING, CPU_MARGIN, |rates| settled(lives, &rates)),
        Signal::MemoryPressure => pressure(reading, lives, MEMORY_STALLED, MEMORY_MARGIN, |rates| rates),
        Signal::Throttling => hourly_peak(&settled(lives, &throttled_share(reading, lives, QUARTER)), QUARTER),
    };

    let hours = hours.within(reading.period.range().steps(seconds(HOUR)));
    hours.map(|(hour, value)| (timestamp(hour * seconds(HOUR)), round_to_u64(value * signal.scale()))).collect()
}

/// The worst quarter of each hour, of those that `counted` leaves. Estimates suffice while they are well below `margin`.
fn pressure<'a>(
    reading: &Reading<'a>,
    lives: &Lives<'_>,
    metric: &'static str,
    margin: u64,
    counted: impl Fn(ByPod<'a>) -> ByPod<'a>,
) -> Track {
    let estimates = counted(estimated_rates(reading, lives, metric, QUARTER));
    let highest = busiest(&estimates).highest().unwrap_or(0.0);
    if round_to_u64(highest * Signal::CpuPressure.scale()) <= margin / 4 * 3 {
        return hourly_peak(&estimates, QUARTER);
    }
    hourly_peak(&counted(reading.pods(PodSeries::Rate { metric, step: QUARTER })), QUARTER)
}

/// Each pod's point at the end of each quarter, if it was still running then. A point outlives its pod by up to a step,
/// so the next step must have one too. The last step has no next one, and there the new pods are left out instead.
fn running<'a>(reading: &Reading<'_>, pods: &ByPod<'a>) -> ByPod<'a> {
    let last_step = reading.steps().end - 1;
    map_pods(pods, |_, track| {
        let ends = track.points().filter(|(step, _)| step % STEPS_PER_QUARTER == 0);
        let running = ends.filter(|(step, _)| track.has(if *step == last_step { step - 1 } else { step + 1 }));
        running.map(|(step, value)| (step / STEPS_PER_QUARTER, value)).collect()
    })
}

/// Without PSI, the counter is missing or stays at zero.
fn without_psi<'a>(reading: &Reading<'a>) -> ByPod<'a> {
    let waited = reading.pods(PodSeries::Value { metric: CPU_WAITING, step: QUARTER });
    map_pods(&running(reading, &reading.pods(PodSeries::Peak(MEMORY))), |pod, quarters| {
        let Some(waited) = waited.get(pod) else { return quarters.clone() };
        // A failed scrape hides the counter at one step.
        quarters
            .points()
            .filter(|(quarter, _)| !waited.values(quarter - 1..quarter + 2).any(|seconds| seconds > 0.0))
            .collect()
    })
}

fn cpu_by_quarter<'a>(reading: &Reading<'a>) -> ByPod<'a> {
    let rates = reading.pods(PodSeries::CPU);
    map_pods(&running(reading, &rates), |pod, quarters| {
        let means = mean_of_steps(&rates[pod], STEPS_PER_QUARTER);
        means.points().filter(|(quarter, _)| quarters.has(*quarter)).collect()
    })
}

fn settled<'a>(lives: &Lives<'_>, by_quarter: &ByPod<'a>) -> ByPod<'a> {
    map_pods(by_quarter, |pod, track| {
        track.points().filter(|(quarter, _)| lives.has_run_for(pod, quarter * STEPS_PER_QUARTER, SETTLED)).collect()
    })
}

fn mean(pods: &ByPod<'_>) -> Mean {
    let mut mean = Mean::default();
    for track in pods.values() {
        mean.add(track);
    }
    mean
}

/// The mean of the values in every `count` steps.
fn mean_of_steps(track: &Track, count: i64) -> Track {
    let sums = track.grouped(|step| step_at_or_after(step, count), |sum, value| sum + value);
    let means = sums.points().map(|(step, sum)| {
        let present = track.values((step - 1) * count + 1..step * count + 1).map(|_| 1.0).sum::<f64>();
        (step, sum / present)
    });
    means.collect()
}

fn hourly_mean(by_quarter: &Track) -> Track {
    mean_of_steps(by_quarter, seconds(HOUR) / QUARTER)
}

/// `step_length` is that of the pods' tracks.
fn hourly_peak(pods: &ByPod<'_>, step_length: i64) -> Track {
    busiest(pods).grouped(|step| step_at_or_after(step * step_length, seconds(HOUR)), f64::max)
}
