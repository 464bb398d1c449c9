//! The figures of CPU usage.

use super::lives::{StartPattern, Starts};
use super::weeks::{Presence, Units, Weeks, interval_peaks, quiet_level};
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::usage::bursts::BURST_STEP;
use crate::core::analysis::usage::measured::ContainerUsage;
use crate::core::analysis::usage::peaks::IntervalPeaks;
use crate::core::analysis::usage::period::{STEP, TimeRange, seconds, timestamp};
use crate::core::analysis::usage::query_kind::{PodSeries, UsageQuery};
use crate::core::analysis::usage::reading::{ByPod, Reading, busiest, map_pods};
use crate::core::analysis::usage::recent::Recent;
use crate::core::analysis::usage::track::{Track, step_at_or_after};
use crate::core::analysis::usage::{ChosenLevel, Figure, MILLICORES_PER_CORE, Patterns, STARTUP};

fn millicores(cores: f64) -> u64 {
    round_to_u64(cores * MILLICORES_PER_CORE)
}

fn total(rates: &ByPod<'_>) -> Track {
    let mut total = Track::default();
    for track in rates.values() {
        total.add(track);
    }
    total
}

pub(super) fn measure_samples(reading: &Reading<'_>, usage: &mut ContainerUsage) {
    // The chart must show the rates that the level is taken from.
    let rates = if reading.wants(Figure::ShortRuns) {
        let five_minute_step = |step| step_at_or_after(step * BURST_STEP, STEP);
        map_pods(&reading.short_runs(), |_, track| track.grouped(five_minute_step, f64::max))
    } else {
        reading.pods(PodSeries::CPU)
    };
    for cores in busiest(&rates).values(reading.steps()) {
        *usage.cpu_histogram.entry(millicores(cores)).or_default() += 1;
    }

    let mut peaks = IntervalPeaks::default();
    for (pod, track) in &rates {
        for peak in interval_peaks(track, reading.period) {
            peaks.add(reading.period, peak.step, millicores(peak.value), pod);
        }
    }
    usage.cpu_peak = peaks.peak().cloned();
    usage.cpu_chart = Some(peaks.chart(reading.period));
}

pub(super) fn measure_levels(
    reading: &Reading<'_>,
    presence: &Presence<'_>,
    starts: &Starts<'_>,
    usage: &mut ContainerUsage,
) {
    let rates = reading.pods(PodSeries::CPU);
    let steady = starts.lives.at_age(&rates, STARTUP);
    let short_runs = reading.wants(Figure::ShortRuns).then(|| reading.short_runs());
    let (tracks, units) = match &short_runs {
        Some(runs) => (runs, Units { step: BURST_STEP, ..Units::CPU }),
        None if starts.pattern == StartPattern::Frequent => (&steady, Units::CPU),
        None => (&rates, Units::CPU),
    };
    let weeks = presence.weeks(tracks, units);

    let summary = &mut usage.summary;
    let percentile = reading.target.percentiles.cpu;
    if percentile != units.percentile {
        let chosen = presence.weeks(tracks, Units { percentile, ..units });
        summary.cpu_chosen = chosen.highest().map(|highest| ChosenLevel {
            highest,
            last_week: chosen.last_week(),
            typical: chosen.typical(),
        });
    }
    summary.cpu_p95 = weeks.highest();
    summary.cpu_last_week = weeks.last_week();
    summary.cpu_typical = weeks.typical();
    if reading.wants(Figure::RecentLevels) {
        let pods = if starts.pattern == StartPattern::ShortLived { &rates } else { &steady };
        let recent = Recent::of(pods, reading.period, MILLICORES_PER_CORE);
        (summary.cpu_recent, summary.cpu_recurrence) = recent.highest(reading.period);
    }
    if reading.wants(Figure::CpuPeak) {
        summary.cpu_peak = reading.burst_peaks().of_a_pod.map(millicores);
    }
    if reading.wants(Figure::CpuTotalPeak) {
        summary.cpu_total_peak = reading.burst_peaks().total.map(millicores);
        summary.cpu_total_quiet = quiet_level(reading, &total(&rates), MILLICORES_PER_CORE);
    }
    if reading.wants(Figure::CpuStartup) {
        summary.cpu_startup = last_startup(reading, &rates, starts, summary.cpu_p95);
    }

    measure_interval_peaks(reading, &rates, starts, weeks, usage);
}

fn measure_interval_peaks(
    reading: &Reading<'_>,
    rates: &ByPod<'_>,
    starts: &Starts<'_>,
    weeks: Weeks,
    usage: &mut ContainerUsage,
) {
    let period = reading.period;
    let interval = seconds(period.interval);
    let peaks = busiest(rates).grouped(|step| step_at_or_after(step * STEP, interval), f64::max);
    let steps = period.range().steps(interval);
    usage.cpu_covered = period.length(peaks.within(steps.clone()).count());

    let mut without_starts = vec![None; period.intervals];
    for (step, cores) in peaks.within(steps) {
        // A start's first minutes may fall into the next interval.
        let has_start = starts.intervals.range(step - 1..=step).next().is_some();
        if !has_start && let Some(index) = period.index_of(timestamp(step * interval)) {
            without_starts[index] = Some(millicores(cores));
        }
    }

    usage.summary.cpu_busiest = without_starts.iter().copied().max().flatten().max(weeks.highest());
    usage.cpu_patterns = Patterns::of(period, &without_starts, std::iter::empty(), weeks.last);
}

/// The highest usage of the containers that started in the last interval with a start.
fn last_startup(reading: &Reading<'_>, rates: &ByPod<'_>, starts: &Starts<'_>, level: Option<u64>) -> Option<u64> {
    let period = reading.period;
    let end = starts.intervals.last()? * seconds(period.interval) + seconds(STARTUP);
    let range = TimeRange::ending_at(end.min(period.range().end), period.interval + STARTUP * 2);

    let starting = rates.iter().flat_map(|(pod, track)| {
        track.within(range.steps(STEP)).filter(|(step, _)| !starts.lives.has_run_for(pod, *step, STARTUP))
    });
    let highest = starting.map(|(_, cores)| millicores(cores)).max();

    // Two steps may share a burst. One of twice the level has more than the level in one of them.
    if highest <= level {
        return highest;
    }
    reading.highest(UsageQuery::CpuStartup, range, MILLICORES_PER_CORE).max(highest)
}
