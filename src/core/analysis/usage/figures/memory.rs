//! The figures of memory usage.
//!
//! Where a pod has no RSS series, its whole working set counts as demand.
//!
//! Shared memory and `tmpfs` are demand, but the kernel counts them as cache. A recent cAdvisor tells them apart. With
//! an older one, a container's memory-backed `emptyDir` volumes are assumed to be full. Other shared memory, such as
//! the buffers of Postgres, then gets only a note.
//!
//! With `--overcommit-memory`, the share of time above the new request counts the 5-minute peaks of all pods' working
//! sets. It is an upper bound, because a peak up to 4% below the request may count.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::weeks::{Presence, Units, interval_peaks, quiet_level};
use crate::core::analysis::series::metric_names::{ACTIVE_FILE, CACHE, MEMORY, RSS};
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::usage::measured::ContainerUsage;
use crate::core::analysis::usage::period::{STEP, TimeRange};
use crate::core::analysis::usage::query_kind::{PodSeries, UsageQuery};
use crate::core::analysis::usage::reading::{ByPod, Reading, map_pods};
use crate::core::analysis::usage::recent::{Recent, held_levels};
use crate::core::analysis::usage::timeline::Signal;
use crate::core::analysis::usage::track::{Mean, Track};
use crate::core::analysis::usage::{Figure, Patterns, Peak, RECENT, UsageSummary};

pub(super) fn measure_peak(reading: &Reading<'_>, presence: &Presence<'_>, usage: &mut ContainerUsage) {
    let peaks = &presence.busiest;
    usage.summary.covered = peaks.covered(reading.period);
    usage.extent = peaks.extent(reading.period);
    usage.memory_chart = Some(peaks.chart(reading.period));

    let Some((peak, step)) = &peaks.overall else { return };
    let at = if reading.wants(Figure::MemoryPeakTime) { time_of(reading, peak, *step) } else { None };
    usage.summary.memory_peak = Some(peak.value);
    usage.memory_peak = Some(Peak { at, ..peak.clone() });
}

fn time_of(reading: &Reading<'_>, peak: &Peak, step: i64) -> Option<Timestamp> {
    let end = reading.period.range().end.min(step * STEP);
    let range = TimeRange { start: end - 2 * STEP, end };
    let samples = reading.find_in(UsageQuery::MemorySamples { pod: peak.pod.clone() }, range);
    let at_peak = samples.filter(|found| round_to_u64(found.sample.value) == peak.value);
    at_peak.map(|found| found.sample.time()).min()
}

pub(super) fn measure_levels(reading: &Reading<'_>, presence: &Presence<'_>, usage: &mut ContainerUsage) {
    let period = reading.period;
    let peaks = reading.pods(PodSeries::Peak(MEMORY));
    let weeks = presence.weeks(&peaks, units(reading));

    let summary = &mut usage.summary;
    if units(reading).percentile != Units::MEMORY.percentile {
        summary.memory_p95 = Some(presence.weeks(&peaks, Units::MEMORY).last_level());
    }
    summary.memory_steady = weeks.highest();
    summary.memory_last_week = weeks.last_week();
    summary.memory_typical = weeks.typical();
    if reading.wants(Figure::RecentLevels) {
        (summary.memory_recent, summary.memory_recurrence) = recent(reading).highest(period);
    }
    if reading.wants(Figure::MemoryTotalPeak) {
        summary.memory_total_peak = total(&peaks).values(reading.steps()).map(round_to_u64).max();
        let mut mean = Mean::default();
        for track in peaks.values() {
            mean.add(track);
        }
        summary.memory_quiet = quiet_level(reading, &mean.track(), 1.0);
    }
    if reading.wants(Figure::PageCache) {
        summary.page_cache = reading.highest(UsageQuery::PageCache, reading.last(RECENT), 1.0);
    }

    if let Some(threshold) = reading.target.cache_thresholds.get(reading.container) {
        if summary.memory_steady.zip(summary.memory_peak).is_some_and(|(steady, peak)| peak / 2 > steady) {
            let held = held_levels(&reading.pods(PodSeries::WORKING_SET), &reading.steps());
            summary.memory_lasting_peak = held.highest().map(round_to_u64);
        }
        if summary.memory_steady > Some(threshold.steady) || summary.memory_peak > Some(threshold.peak) {
            measure_without_cache(reading, presence, &peaks, summary);
        }
    }

    if reading.wants(Figure::MemoryHistogram) {
        for track in peaks.values() {
            usage.memory_histogram.add(&track.values(reading.steps()).collect::<Vec<_>>());
        }
    }
    let by_pod = presence.by_pod.values().map(|peaks| peaks.iter().map(|peak| round_to_u64(peak.value)).collect());
    usage.memory_patterns = Patterns::of(period, &presence.busiest.values, by_pod, weeks.last);
}

const fn units(reading: &Reading<'_>) -> Units {
    Units { percentile: reading.target.percentiles.memory, ..Units::MEMORY }
}

fn recent(reading: &Reading<'_>) -> Recent {
    let mut working_sets = ByPod::new();
    for range in Recent::needed_ranges(reading.period) {
        working_sets.extend(reading.pods_in(PodSeries::WORKING_SET, range));
    }
    Recent::of(&working_sets, reading.period, 1.0)
}

/// The sum of the pods' peaks. A pod and its replacement may both have one in a step, so this adds up those that ran at
/// its beginning, or else those that ran at its end. A pod that ran only within the step counts in both sums.
fn total(peaks: &ByPod<'_>) -> Track {
    let mut total = Track::default();
    for neighbor in [-1, 1] {
        let mut sum = Track::default();
        for track in peaks.values() {
            sum.add(
                &track.points().filter(|(step, _)| track.has(step + neighbor) || !track.has(step - neighbor)).collect(),
            );
        }
        total.merge(&sum);
    }
    total
}

fn measure_without_cache(
    reading: &Reading<'_>,
    presence: &Presence<'_>,
    peaks: &ByPod<'_>,
    summary: &mut UsageSummary,
) {
    let kinds = [RSS, CACHE, ACTIVE_FILE].map(|metric| reading.pods_until_now(PodSeries::Peak(metric)));
    let [rss, _, active_file] = &kinds;
    if !rss.values().any(|track| track.highest() > Some(0.0)) {
        return;
    }
    summary.knows_shared_memory = !active_file.is_empty();

    for (pod, working_sets) in &presence.by_pod {
        let by_interval = kinds.each_ref().map(|pods| {
            let peaks = pods.get(pod).into_iter().flat_map(|track| interval_peaks(track, reading.period));
            peaks.map(|peak| (peak.interval, peak.value)).collect::<BTreeMap<_, _>>()
        });
        for working_set in working_sets {
            let kinds = by_interval.each_ref().map(|peaks| peaks.get(&working_set.interval).copied());
            let uncached = round_to_u64(without_cache(working_set.value, kinds));
            summary.uncached_peak = summary.uncached_peak.max(Some(uncached));
        }
    }

    let uncached = map_pods(peaks, |pod, working_sets| {
        let tracks = kinds.each_ref().map(|pods| pods.get(pod));
        let points = working_sets.points();
        points.map(|(step, bytes)| (step, without_cache(bytes, tracks.map(|track| track?.get(step))))).collect()
    });
    let [_, last_week] = reading.period.weeks();
    if let Some(level) = presence.level(&uncached, units(reading), &last_week) {
        summary.uncached_steady = Some(level.value);
        summary.memory_typical = Some(level.typical);
    }
}

/// The highest of three lower bounds. RSS lacks kernel memory and shared memory, and the cache includes inactive pages
/// that the working set lacks. The differences may be near zero, so they say nothing without the RSS.
pub(super) fn without_cache(working_set: f64, [rss, cache, active_file]: [Option<f64>; 3]) -> f64 {
    let Some(rss) = rss.filter(|rss| *rss > 0.0) else { return working_set };
    [cache, active_file].into_iter().flatten().map(|files| working_set - files).fold(rss, f64::max)
}

pub(super) fn needed_now(reading: &Reading<'_>) -> Option<u64> {
    let range = reading.period.range();
    let stalled_percent = reading.highest(UsageQuery::Minutes(Signal::MemoryPressure), range, 100.0);
    reading.highest(UsageQuery::UncachedNow, range, 1.0).filter(|_| stalled_percent < Some(1))
}
