//! The period of a usage history, divided into equal intervals.

use std::ops::Range;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::{CPU_RATE_WINDOW, WEEK};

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

    /// Subqueries are evaluated at multiples of their step. This is the time from the period's end to the next
    /// multiple.
    pub(super) fn alignment(&self) -> SignedDuration {
        SignedDuration::from_secs((-self.end.as_second()).rem_euclid(self.interval.as_secs().cast_signed()))
    }
}
