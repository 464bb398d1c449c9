//! The times before and after a cut, and the level that a symptom has in one of them.

use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;

use super::{BASELINE, Cut};
use crate::core::analysis::usage::{HOUR, Timeline, Timelines};
use crate::core::base::time::{after, elapsed};

const HOURS_PER_DAY: usize = 24;

/// One value of a timeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Sample {
    pub at: Timestamp,
    pub value: u64,
}

/// The times that say nothing about an amount, because a lower one was in force.
pub(super) struct OtherTimes(pub Vec<Range<Timestamp>>);

impl OtherTimes {
    /// Whether any of them overlaps the `window` that ends `at` this time.
    pub(super) fn overlaps(&self, at: Timestamp, window: Duration) -> bool {
        self.0.iter().any(|other| other.start < at && at < after(other.end, window))
    }

    pub(super) fn remove_from(&self, timelines: &Timelines) -> Timelines {
        timelines.filtered(|at, window| !self.overlaps(at, window))
    }

    /// The length of a span without them.
    pub(super) fn rest_of(&self, span: Range<Timestamp>) -> Duration {
        let mut others = self.0.clone();
        others.sort_by_key(|other| other.start);
        let mut rest = Duration::ZERO;
        let mut position = span.start;
        for other in others {
            rest += elapsed(position, other.start.min(span.end));
            position = position.max(other.end);
        }
        rest + elapsed(position, span.end)
    }
}

/// The hours on either side of a cut. The hour in which its run started belongs to neither.
pub(super) struct Sides {
    pub before: Vec<Sample>,
    pub after: Vec<Sample>,
}

pub(super) fn samples<'a>(points: impl Iterator<Item = (&'a Timestamp, &'a u64)>) -> Vec<Sample> {
    points.map(|(at, value)| Sample { at: *at, value: *value }).collect()
}

impl Sides {
    pub(super) fn of(timeline: &Timeline, cut: &Cut) -> Self {
        Self::around(timeline, cut.started, cut.started)
    }

    /// The week before `first`, and everything since `last`.
    pub(super) fn around(timeline: &Timeline, first: Timestamp, last: Timestamp) -> Self {
        let start = first.checked_sub(BASELINE).unwrap_or(Timestamp::MIN);
        Self { before: samples(timeline.range(start..=first)), after: samples(timeline.range(after(last, HOUR)..)) }
    }
}

/// The highest value, and the latest of equal ones.
pub(super) fn worst(samples: &[Sample]) -> Option<Sample> {
    samples.iter().copied().max_by_key(|sample| sample.value)
}

pub(super) fn length(hours: &[Sample]) -> Duration {
    HOUR.saturating_mul(u32::try_from(hours.len()).unwrap_or(u32::MAX))
}

/// The highest value outside the worst two adjacent hours of each week. Every cluster has a noisy hour now and then, and
/// it may lie in two hours of the timeline.
pub(super) fn recurring_level(hours: &[Sample]) -> u64 {
    let weeks = ((length(hours) + BASELINE / 2).as_secs() / BASELINE.as_secs()).max(1);
    let mut rest = hours.to_vec();
    for _ in 0..weeks {
        let Some(noisy) = worst(&rest) else { break };
        let is_adjacent = |other: &Sample| elapsed(other.at.min(noisy.at), other.at.max(noisy.at)) == HOUR;
        let neighbor = worst(&rest.iter().copied().filter(is_adjacent).collect::<Vec<_>>());
        rest.retain(|sample| *sample != noisy && Some(*sample) != neighbor);
    }
    worst(&rest).map_or(0, |sample| sample.value)
}

/// The lower median of the days' highest values. No single incident moves it.
pub(super) fn daily_level(hours: &[Sample]) -> u64 {
    let mut peaks = hours.chunks(HOURS_PER_DAY).filter_map(worst).map(|peak| peak.value).collect::<Vec<_>>();
    peaks.sort_unstable();
    peaks.get(peaks.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// Whether two of the hours are at the same time of different weeks.
pub(super) fn repeats_weekly(hours: &[Sample]) -> bool {
    let is_a_week_later = |first: &Sample, second: &Sample| elapsed(first.at, second.at).abs_diff(BASELINE) <= HOUR;
    hours.iter().any(|first| hours.iter().any(|second| is_a_week_later(first, second)))
}
