//! An increase from outside kapr that is taken back within a day is not a change, and taking it back is not a decrease.
//!
//! During an incident, someone raises a memory limit from 512Mi to 2Gi with kubectl, and Argo CD's self-healing restores
//! 512Mi a minute later. The timeline then has one period of 512Mi, so `rollback` does not return to 2Gi. The increase
//! still keeps `recommend` from lowering the value for a while.

use std::time::Duration;

use super::ValueTimeline;
use super::period::{Period, SetBy};
use super::value::Sighting;
use crate::core::base::time::elapsed;

const MAX_DURATION: Duration = Duration::from_hours(24);

impl ValueTimeline {
    /// The index of the first period of such an increase, if this release takes it back.
    pub(super) fn increase_reverted_by(&self, release: Sighting) -> Option<usize> {
        let is_part = |period: &Period| period.is_from_outside() && self.is_cut(period.amount, release.amount);
        let first = self.periods.iter().rposition(|period| !is_part(period))? + 1;
        let increase = self.periods.get(first).filter(|period| period.is_dated_release)?;

        let earlier_template = self.periods[..first].iter().rfind(|period| period.in_template)?;
        let is_recent = elapsed(increase.since?, release.at?) <= MAX_DURATION;
        (is_recent && earlier_template.amount == release.amount).then_some(first)
    }

    /// Drops the periods from the index `first` on, so that the one before them lasts.
    pub(super) fn forget_periods(&mut self, first: usize) {
        let dropped = self.periods.split_off(first);
        while self
            .released
            .last()
            .is_some_and(|release| dropped.iter().any(|period| period.amount == release.new.amount))
        {
            self.released.pop();
        }

        if let Some(last) = self.periods.last_mut() {
            last.ending = None;
            last.until = None;
        }
    }
}

impl Period {
    /// Whether a release has set the amount, and no run has validated it since. The first run for a container repeats the
    /// amount in a period of its own.
    fn is_from_outside(&self) -> bool {
        let is_validated = self.run.as_ref().is_some_and(|run| Some(run.completed) >= self.since);
        matches!(self.set_by, SetBy::Release | SetBy::Unknown) && !is_validated
    }
}
