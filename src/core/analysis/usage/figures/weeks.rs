//! When the pods ran, and their levels in the last week and before it.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::core::analysis::series::metric_names::MEMORY;
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::usage::levels::{Level, Pods, levels};
use crate::core::analysis::usage::peaks::IntervalPeaks;
use crate::core::analysis::usage::period::STEP;
use crate::core::analysis::usage::query_kind::PodSeries;
use crate::core::analysis::usage::reading::{ByPod, Reading};
use crate::core::analysis::usage::track::{Track, quantile};
use crate::core::analysis::usage::{LastWeek, MILLICORES_PER_CORE, MIN_HISTORY, Period, WEEK};
use crate::core::model::team_settings::percentiles::DEFAULT_PERCENTILE;

/// The step of some tracks in seconds, and the factor from their values to millicores, bytes or percent.
#[derive(Clone, Copy)]
pub(super) struct Units {
    pub step: i64,
    pub scale: f64,
    /// That of their level.
    pub percentile: u8,
}

impl Units {
    pub(super) const CPU: Self = Self { step: STEP, scale: MILLICORES_PER_CORE, percentile: DEFAULT_PERCENTILE };
    pub(super) const MEMORY: Self = Self { step: STEP, scale: 1.0, percentile: DEFAULT_PERCENTILE };
}

/// A pod's highest point in one interval.
#[derive(Clone, Copy)]
pub(super) struct IntervalPeak {
    pub interval: usize,
    pub step: i64,
    pub value: f64,
}

/// Oldest first.
pub(super) fn interval_peaks(track: &Track, period: &Period) -> Vec<IntervalPeak> {
    let mut peaks = Vec::<IntervalPeak>::new();
    for (step, value) in track.points() {
        let Some(interval) = period.interval_of(step) else { continue };
        let point = IntervalPeak { interval, step, value };
        match peaks.last_mut().filter(|peak| peak.interval == interval) {
            Some(peak) if value > peak.value => *peak = point,
            Some(_) => {}
            None => peaks.push(point),
        }
    }
    peaks
}

/// The usage in the quietest tenth of the last week.
pub(super) fn quiet_level(reading: &Reading<'_>, track: &Track, scale: f64) -> Option<u64> {
    const QUIET_PERCENTILE: usize = 10;
    let steps = reading.last(WEEK.min(reading.period.span)).steps(STEP);
    let level = quantile(&mut track.values(steps).collect::<Vec<_>>(), QUIET_PERCENTILE)?;
    Some(round_to_u64(level * scale))
}

/// The peaks of the working set by interval. They also show when the pods ran.
pub(super) struct Presence<'a> {
    period: &'a Period,
    pub by_pod: BTreeMap<&'a str, Vec<IntervalPeak>>,
    pub busiest: IntervalPeaks,
}

pub(super) struct Weeks {
    pub earlier: Option<Level>,
    pub last: Option<Level>,
}

impl<'a> Presence<'a> {
    pub(super) fn of(reading: &Reading<'a>) -> Self {
        let period = reading.period;
        let mut presence = Self { period, by_pod: BTreeMap::new(), busiest: IntervalPeaks::default() };
        for (pod, track) in reading.pods_until_now(PodSeries::Peak(MEMORY)) {
            let peaks = interval_peaks(&track, period);
            for peak in &peaks {
                presence.busiest.add(period, peak.step, round_to_u64(peak.value), pod);
            }
            presence.by_pod.insert(pod, peaks);
        }
        presence
    }

    /// A pod without memory data counts for all the intervals.
    fn part<'p>(&self, tracks: &ByPod<'p>, units: Units, intervals: &Range<usize>) -> Pods<'p> {
        let steps = self.period.range_of(intervals).steps(units.step);
        let mut pods = Pods::new(units.percentile);
        for (pod, track) in tracks {
            let life = match self.by_pod.get(*pod) {
                Some(peaks) => {
                    peaks.iter().map(|peak| peak.interval).filter(|index| intervals.contains(index)).collect()
                }
                None => intervals.clone().collect(),
            };
            pods.add(pod, life, track.values(steps.clone()).map(|value| value * units.scale).collect());
        }
        pods
    }

    pub(super) fn level(&self, tracks: &ByPod<'_>, units: Units, intervals: &Range<usize>) -> Option<Level> {
        let [level] = levels(&[self.part(tracks, units, intervals)]);
        level
    }

    /// Less than a day before the last week says too little, unless that week has no pods.
    pub(super) fn weeks(&self, tracks: &ByPod<'_>, units: Units) -> Weeks {
        let [earlier, last] = self.period.weeks();
        let first = self.busiest.values.iter().position(Option::is_some).unwrap_or(0);
        let has_earlier_day = self.period.length(earlier.end.saturating_sub(first)) >= MIN_HISTORY;

        let last = self.part(tracks, units, &last);
        let earlier = if has_earlier_day || last.is_empty() {
            self.part(tracks, units, &earlier)
        } else {
            Pods::new(units.percentile)
        };
        let [earlier, last] = levels(&[earlier, last]);
        Weeks { earlier, last }
    }
}

impl Weeks {
    pub(super) fn highest(&self) -> Option<u64> {
        self.earlier.iter().chain(&self.last).map(|level| level.value).max()
    }

    pub(super) fn last_week(&self) -> LastWeek {
        let last = self.last.as_ref().map(|level| level.value);
        if last < self.highest() { last.map_or(LastWeek::NoPods, LastWeek::Lower) } else { LastWeek::Highest }
    }

    pub(super) fn last_level(&self) -> u64 {
        self.last.as_ref().map_or(0, |level| level.value)
    }

    /// The level of the median pod in the last week.
    pub(super) fn typical(&self) -> Option<u64> {
        self.last.as_ref().map(|level| level.typical)
    }
}
