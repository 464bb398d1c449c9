//! The usage of the last hours, and how much of it is new.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::{Period, RECENT, Recurrence, WEEK};

/// Usage is new if it is this many percent above that of a week earlier.
const NEW_LEVEL_PERCENT: u64 = 25;

/// A daily or weekly peak may start this much earlier or later.
const SHIFT: Duration = Duration::from_mins(30);

/// The level that the busiest pod had held at each time of the last hours, and of the same hours a week ago.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Recent(pub BTreeMap<Timestamp, u64>);

impl Recent {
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
    fn a_peak_that_recurs_is_not_new(
        #[case] now: std::ops::Range<u64>,
        #[case] week_ago: std::ops::Range<u64>,
        #[case] new: Recurrence,
    ) {
        let period = Period::new(Timestamp::UNIX_EPOCH, WEEK * 2);
        let points = [(Duration::ZERO, now), (WEEK, week_ago)].into_iter().flat_map(|(age, high)| {
            (0..6).map(move |hour| {
                (period.end - age - Duration::from_hours(hour), if high.contains(&hour) { 900 } else { 200 })
            })
        });
        assert_eq!(Recent(points.collect()).highest(&period), (Some(900), new));
    }
}
