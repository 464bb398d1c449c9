//! How much of the week before a cut is left, and which later hours it can be compared with.
//!
//! Prometheus keeps ten days, and the cut was on a Monday:
//!
//! | day | left of the week before | baseline |
//! |---|---|---|
//! | 3 | all of it | `Whole` |
//! | 8 | the weekend | `Partial`: it covers later weekends, and no Tuesday |
//! | 12 | nothing | `Gone`: the last week is judged by itself |
//!
//! Prometheus may have only a part of the week before the cut left. That part is compared with the hours that have up
//! to 125% of its highest total CPU usage. From day 7, they must also be the same hours of the week.
//!
//! Incidents, which are OOM kills, evictions and restarts, are compared with that part only if three of them would have
//! fallen into it.
//!
//! Levels are compared only if there is a day of history from before the run. On the first day, any history is enough
//! for the rule about the last five minutes. Incidents need no history on that day, because their timing ties them to
//! the cut.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::autoscaler::total_usage;
use super::windows::{Sample, Sides, length, worst};
use super::{BASELINE, Cut, MAX_WEEKS};
use crate::core::analysis::usage::{HOUR, MIN_HISTORY, Signal, Timelines};
use crate::core::base::time::elapsed;

/// A week that lacks no more than this is whole.
const MAX_LACKING: Duration = Duration::from_hours(6);

/// A baseline covers this percentage of its highest load.
const COVERED_LOAD: u64 = 125;

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Baseline {
    Whole,
    Partial {
        /// The hours since the cut whose load it does not cover.
        uncovered: BTreeSet<Timestamp>,
    },
    Gone,
}

/// Whether the week before the cut is within the history that is read.
pub(super) fn is_within_reach(cut: &Cut, now: Timestamp) -> bool {
    elapsed(cut.started, now) + BASELINE <= BASELINE * MAX_WEEKS
}

impl Baseline {
    pub(super) fn of(timelines: &Timelines, cut: &Cut, now: Timestamp) -> Self {
        let hours = Sides::of(timelines.hourly(Signal::Pods), cut);
        let history = length(&hours.before);
        if history < MIN_HISTORY || !is_within_reach(cut, now) {
            return Self::Gone;
        }
        if history + MAX_LACKING >= BASELINE {
            return Self::Whole;
        }
        let load = total_usage(timelines, Signal::CpuMean);
        let highest =
            worst(&Sides::of(&load, cut).before).map_or(0, |peak| peak.value.saturating_mul(COVERED_LOAD) / 100);
        // The load of its neighbors follows the week too. After a week, each hour that is left has come again.
        let is_first_week = elapsed(cut.started, now) < BASELINE;
        let hour_of_week = |hour: &Sample| hour.at.as_second().unsigned_abs() % BASELINE.as_secs() / HOUR.as_secs();
        let known = hours.before.iter().map(hour_of_week).collect::<BTreeSet<_>>();
        let is_covered = |hour: &Sample| {
            load.get(&hour.at) <= Some(&highest) && (is_first_week || known.contains(&hour_of_week(hour)))
        };
        Self::Partial { uncovered: hours.after.iter().filter(|hour| !is_covered(hour)).map(|hour| hour.at).collect() }
    }

    /// Whether a symptom at this time can be compared with it. The minutes since the last hour count as that hour.
    pub(super) fn covers(&self, time: Timestamp) -> bool {
        match self {
            Self::Whole => true,
            Self::Partial { uncovered } => {
                uncovered.iter().all(|hour| elapsed(time.min(*hour), time.max(*hour)) >= HOUR)
            }
            Self::Gone => false,
        }
    }
}
