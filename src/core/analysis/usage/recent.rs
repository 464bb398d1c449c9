//! The usage of the last hours, and how much of it is new.
//!
//! Recent usage is ignored if the same time a week ago reached four fifths of it. For example, a recent 500m does not
//! stop a cut if the pods used 400m a week earlier.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;

use super::period::{STEP, TimeRange, seconds, timestamp};
use super::reading::{ByPod, busiest, map_pods};
use super::track::{Track, quantile};
use super::{HOUR, Period, RECENT, Recurrence, WEEK};
use crate::core::analysis::series::round_to_u64;

const STEPS_PER_HOUR: i64 = seconds(HOUR) / STEP;

/// Three quarters of the steps of an hour.
const MIN_HELD_STEPS: usize = 9;

/// Usage is new if it is this many percent above that of a week earlier.
const NEW_LEVEL_PERCENT: u64 = 25;

/// A daily or weekly peak may start this much earlier or later.
const SHIFT: Duration = Duration::from_mins(30);

/// The level that the busiest pod had held at each time of the last hours, and of the same hours a week ago.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Recent(BTreeMap<Timestamp, u64>);

/// At each of `steps`, the highest level that a pod has held for three quarters of the last hour.
pub(super) fn held_levels(pods: &ByPod<'_>, steps: &Range<i64>) -> Track {
    busiest(&map_pods(pods, |_, track| {
        let own = track.steps();
        let levels = (steps.start.max(own.start)..steps.end.min(own.end + STEPS_PER_HOUR)).filter_map(|step| {
            let mut hour = track.values(step + 1 - STEPS_PER_HOUR..step + 1).collect::<Vec<_>>();
            let level = quantile(&mut hour, 25)?;
            (hour.len() >= MIN_HELD_STEPS).then_some((step, level))
        });
        levels.collect()
    }))
}

impl Recent {
    /// Each level needs the points of the hour before it.
    pub(super) fn needed_ranges(period: &Period) -> impl Iterator<Item = TimeRange> {
        let weeks = period.weeks().into_iter().filter(|week| !week.is_empty());
        weeks.map(|week| TimeRange::ending_at(period.range_of(&week).end, RECENT + HOUR))
    }

    /// `scale` converts the unit of the points.
    pub(super) fn of(pods: &ByPod<'_>, period: &Period, scale: f64) -> Self {
        let mut levels = BTreeMap::new();
        for range in Self::needed_ranges(period) {
            let held = held_levels(pods, &TimeRange::ending_at(range.end, RECENT).steps(STEP));
            levels.extend(held.points().map(|(step, level)| (timestamp(step * STEP), round_to_u64(level * scale))));
        }
        Self(levels)
    }

    /// The highest level, and whether it recurs. A daily or weekly peak is not new, or the values
    /// would depend on the hour at which they are asked for.
    pub(super) fn highest(&self, period: &Period) -> (Option<u64>, Recurrence) {
        let levels = || self.0.range(period.end - RECENT..);
        let is_new = |(at, level): &(&Timestamp, &u64)| {
            let week_ago = self.0.range(**at - WEEK - SHIFT..=**at - WEEK + SHIFT).map(|(_, level)| *level).max();
            week_ago.is_none_or(|usual| level.saturating_mul(100) > usual.saturating_mul(100 + NEW_LEVEL_PERCENT))
        };
        let highest = levels().map(|(_, level)| *level).max();
        let new = levels().filter(is_new).map(|(_, level)| *level).max();
        (highest, if new < highest { Recurrence::Recurs { highest_new: new } } else { Recurrence::New })
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// The usage is 900 in the given hours before the end, and 200 in the others.
    #[rstest]
    #[case::a_release(0..3, 0..0, Recurrence::New)]
    #[case::a_weekly_peak(2..4, 2..4, Recurrence::Recurs { highest_new: None })]
    #[case::a_release_and_an_earlier_incident(0..6, 2..4, Recurrence::New)]
    fn a_peak_that_recurs_is_not_new(#[case] now: Range<u64>, #[case] week_ago: Range<u64>, #[case] new: Recurrence) {
        let period = Period::new(Timestamp::UNIX_EPOCH, WEEK * 2);
        let points = [(Duration::ZERO, now), (WEEK, week_ago)].into_iter().flat_map(|(age, high)| {
            (0..6).map(move |hour| {
                (period.end - age - Duration::from_hours(hour), if high.contains(&hour) { 900 } else { 200 })
            })
        });
        assert_eq!(Recent(points.collect()).highest(&period), (Some(900), new));
    }
}
