//! The period of a usage history, divided into equal intervals.

use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;

use super::{CPU_RATE_WINDOW, WEEK};

/// The seconds between the points of a pod.
pub(super) const STEP: i64 = seconds(CPU_RATE_WINDOW);

/// The most columns that a usage chart has.
const MAX_COLUMNS: u64 = 28;

/// Chosen so that a 14-day history with 28 columns has one-hour intervals.
const MAX_INTERVALS_PER_COLUMN: u64 = 12;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Period {
    /// Truncated to whole seconds.
    pub end: Timestamp,
    pub span: Duration,
    /// The length of one interval.
    pub(super) interval: Duration,
    /// The number of intervals.
    pub(super) intervals: usize,
    pub(super) intervals_per_column: usize,
}

impl Period {
    /// An interval is no shorter than the CPU rate window, so that it has samples at any usual scrape interval.
    pub fn new(now: Timestamp, span: Duration) -> Self {
        let windows = span.as_secs() / CPU_RATE_WINDOW.as_secs();
        let columns = windows.clamp(1, MAX_COLUMNS);
        let per_column = (windows / columns).clamp(1, MAX_INTERVALS_PER_COLUMN);
        let to_usize = |count: u64| usize::try_from(count).unwrap_or(1);
        Self {
            end: Timestamp::from_second(now.as_second()).unwrap_or(now),
            span,
            interval: Duration::from_secs(span.as_secs().div_ceil(columns * per_column).max(1)),
            intervals: to_usize(columns * per_column),
            intervals_per_column: to_usize(per_column),
        }
    }

    pub fn start(&self) -> Timestamp {
        self.end_of(&(0..0))
    }

    /// The first interval of the last week.
    pub(super) fn last_week(&self) -> usize {
        let intervals = (WEEK + self.interval / 2).as_secs() / self.interval.as_secs();
        self.intervals.saturating_sub(usize::try_from(intervals).unwrap_or(usize::MAX).max(1))
    }

    /// The length of this many intervals.
    pub(super) fn length(&self, intervals: usize) -> Duration {
        self.interval.saturating_mul(u32::try_from(intervals).unwrap_or(u32::MAX))
    }

    /// The end of a range of intervals, which are numbered oldest first.
    pub(super) fn end_of(&self, intervals: &Range<usize>) -> Timestamp {
        self.end.checked_sub(self.length(self.intervals - intervals.end)).unwrap_or(Timestamp::MIN)
    }

    /// The interval that contains `at`. An interval includes its end, as a `PromQL` range does.
    pub(super) fn index_of(&self, at: Timestamp) -> Option<usize> {
        let from_end = u64::try_from(self.end.as_second() - at.as_second()).ok()? / self.interval.as_secs();
        (self.intervals - 1).checked_sub(usize::try_from(from_end).ok()?)
    }

    /// The interval in which a step ends. The step that has not ended belongs to the last.
    pub(super) fn interval_of(&self, step: i64) -> Option<usize> {
        let age = u64::try_from(self.end.as_second() - step * STEP).unwrap_or(0);
        (self.intervals - 1).checked_sub(usize::try_from(age / self.interval.as_secs()).ok()?)
    }

    pub(super) fn range_of(&self, intervals: &Range<usize>) -> TimeRange {
        TimeRange { start: self.end_of(&(0..intervals.start)).as_second(), end: self.end_of(intervals).as_second() }
    }

    pub(super) fn range(&self) -> TimeRange {
        self.range_of(&(0..self.intervals))
    }

    /// The intervals before the last week, and those in it.
    pub(super) fn weeks(&self) -> [Range<usize>; 2] {
        [0..self.last_week(), self.last_week()..self.intervals]
    }
}

/// Unix seconds. Like a `PromQL` range, it includes its end but not its start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TimeRange {
    pub start: i64,
    pub end: i64,
}

impl TimeRange {
    pub(super) const fn ending_at(end: i64, length: Duration) -> Self {
        Self { start: end - seconds(length), end }
    }

    pub(super) const fn length(self) -> i64 {
        self.end - self.start
    }

    pub(super) const fn contains(self, second: i64) -> bool {
        self.start < second && second <= self.end
    }

    /// The numbers of the steps of this length that end in it.
    pub(super) const fn steps(self, length: i64) -> Range<i64> {
        self.start.div_euclid(length) + 1..self.end.div_euclid(length) + 1
    }

    /// Equal parts, of which none is longer than `longest`.
    pub(super) fn parts(self, longest: i64) -> impl Iterator<Item = Self> {
        let count = (self.length() + longest - 1) / longest;
        (0..count).map(move |part| Self {
            start: self.start + self.length() * part / count,
            end: self.start + self.length() * (part + 1) / count,
        })
    }

    pub(super) fn without(self, other: Self) -> impl Iterator<Item = Self> {
        let before = Self { end: self.end.min(other.start), ..self };
        let after = Self { start: self.start.max(other.end), ..self };
        [before, after].into_iter().filter(|part| part.length() > 0)
    }
}

pub(super) const fn seconds(duration: Duration) -> i64 {
    duration.as_secs().cast_signed()
}

pub(super) fn timestamp(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap_or(Timestamp::MIN)
}
