//! The events after which `recommend` does not lower a value for a while.
//!
//! - A cut by a release counts like that of a run, as long as the revisions show it.
//! - A revert, a hotfix, a run and a resize by hand are all raises. New pods that get the old template's values are
//!   not.
//! - A further raise during the hold after a cut starts that hold again. So does one to a higher amount after `allow`.
//! - A run that validates the amount of the cut again ends the hold, unless the cut was denied.
//!
//! A hold without any date does not expire. That is the case for a resize by hand, until the next run.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::period::{Author, Period, RunId, SetBy};
use super::{ValueTimeline, ValueTimelines};
use crate::core::base::time::after;
use crate::core::model::resources::{ResourceKey, Slot};
use crate::core::record::journal::{CompactedHistory, RunSummary};
use crate::core::record::run::cause::Cause;
use crate::core::record::standing::pod_only::uncompared_cuts;
use crate::core::record::standing::{Direction, lowered};

pub(crate) const FAILED_CUT_HOLD: Duration = Duration::from_hours(90 * 24);

/// Long enough for a monthly peak to come again.
const RAISE_HOLD: Duration = Duration::from_hours(28 * 24);

/// The newest holds of a value that are kept. An older one matters only after `allow` has lifted all of them.
const MAX_HOLDS: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hold {
    /// The run or release whose revision `allow` takes.
    pub run: RunId,
    /// The amount of that run, or of the proposal that it overrules.
    pub amount: u64,
    pub cause: HoldCause,
    /// `None` if nothing dates it. It does not expire until a run has seen it.
    pub since: Option<Timestamp>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all_fields = "camelCase")]
pub(crate) enum HoldCause {
    DeniedCut,
    RolledBackCut,
    /// A reviewer has chosen more than the amount.
    OverruledProposal,
    RaisedCut {
        /// `None` if a limit was removed.
        to: Option<u64>,
        by: SetBy,
    },
    /// The run has raised a value that no cut had lowered.
    Raise,
}

impl Hold {
    /// `None` if it does not expire yet.
    pub(crate) fn until(&self) -> Option<Timestamp> {
        Some(after(self.since?, if self.follows_cut() { FAILED_CUT_HOLD } else { RAISE_HOLD }))
    }

    pub(crate) fn lasts_at(&self, time: Timestamp) -> bool {
        self.until().is_none_or(|until| time < until)
    }

    /// Only such a hold is lifted by `allow`.
    pub(crate) fn follows_cut(&self) -> bool {
        self.cause != HoldCause::Raise
    }

    /// `allow` lifts the raises that it has seen. A later one to a higher amount holds again.
    pub(super) fn is_lifted(&self, slot: &Slot, history: &CompactedHistory) -> bool {
        if self.run.author() == Author::Release {
            return history.allowed_releases.contains(&self.run.revision);
        }
        let is_allowed = history.allowed_runs.contains(&self.run.number);
        match self.cause {
            HoldCause::RolledBackCut | HoldCause::OverruledProposal => is_allowed,
            HoldCause::RaisedCut { to, .. } => {
                let seen = history.allowed_amounts.get(&self.run.number);
                is_allowed && seen.is_none_or(|seen| Direction::of(slot.key, seen.amount(slot), to) != Direction::Raise)
            }
            HoldCause::DeniedCut | HoldCause::Raise => false,
        }
    }

    /// `the cut to 50m in run 3 was denied`.
    pub(crate) fn event(&self, key: ResourceKey) -> String {
        let run = self.run.number;
        let cut = match self.run.author() {
            Author::Run(_) => format!("the decrease to {} in run {run}", key.display(self.amount)),
            Author::Release => format!("the decrease to {} by a deploy", key.display(self.amount)),
        };
        match self.cause {
            HoldCause::DeniedCut => format!("{cut} was denied"),
            HoldCause::RolledBackCut => format!("{cut} was rolled back"),
            HoldCause::RaisedCut { to, by } => {
                let actor = match by {
                    SetBy::Run | SetBy::BranchRun | SetBy::Rollback => "a run",
                    SetBy::Release | SetBy::NewPods => "a deploy",
                    SetBy::Resize | SetBy::Unknown => "another client",
                };
                let change =
                    to.map_or_else(|| "removed it".to_owned(), |to| format!("raised it to {}", key.display(to)));
                format!("{actor} {change} after {cut}")
            }
            HoldCause::OverruledProposal => {
                format!("a reviewer chose more than the proposed {} for run {run}", key.display(self.amount))
            }
            HoldCause::Raise => format!("run {run} raised it"),
        }
    }
}

impl ValueTimeline {
    /// Holds the value if the period that is about to begin raises it.
    pub(super) fn hold_after(&mut self, next: &Period) {
        if Direction::of(self.slot.key, self.amount(), next.amount) != Direction::Raise {
            return;
        }
        let hold_of = |period: &Period, cause| {
            Some(Hold { run: period.author_id()?, amount: period.amount?, cause, since: next.since })
        };
        let cause = HoldCause::RaisedCut { to: next.amount, by: next.set_by };
        // The cut may be gone, as when a revert was not enough.
        let renewed = || {
            let lasts = |hold: &&Hold| hold.follows_cut() && next.since.is_none_or(|since| hold.lasts_at(since));
            self.holds.iter().rfind(lasts).map(|hold| Hold { cause, since: next.since, ..hold.clone() })
        };
        let after_cut = self.last_cut().and_then(|cut| hold_of(cut, cause)).or_else(renewed);
        let Some(hold) = after_cut.or_else(|| hold_of(next, HoldCause::Raise)) else { return };

        // An ordinary raise by a release holds nothing. Without a run, a hold that nothing dates would never end.
        if hold.run.author() != Author::Release || (hold.follows_cut() && hold.since.is_some()) {
            self.add_hold(hold);
        }
    }

    pub(super) fn hold_after_rollback(&mut self, run: &RunSummary, amount: u64) {
        let is_requested = matches!(run.outcome.cause(), Some(Cause::Requested { .. }));
        let is_cut = lowered(&run.started.target, run.values_before()).amount(&self.slot).is_some();
        if is_requested && is_cut && run.started.can_be_kept() {
            self.add_hold(Hold {
                run: RunId::of(run),
                amount,
                cause: HoldCause::RolledBackCut,
                since: Some(run.ended),
            });
        }
    }

    pub(super) fn hold_after_review(&mut self, run: &RunSummary) {
        if run.is_validated()
            && let Some(amount) = run.started.overruled.amount(&self.slot)
        {
            self.add_hold(Hold {
                run: RunId::of(run),
                amount,
                cause: HoldCause::OverruledProposal,
                since: Some(run.ended),
            });
        }
    }

    /// A run that validates the amount of a cut again overrules what had spoken against it.
    pub(super) fn drop_holds_against(&mut self, run: &RunSummary, amount: u64) {
        let is_compared = uncompared_cuts(run).amount(&self.slot).is_none();
        if run.is_validated() && is_compared && self.is_cut(self.amount(), Some(amount)) {
            self.holds.retain(|hold| !hold.follows_cut() || hold.amount != amount);
        }
    }

    fn add_hold(&mut self, hold: Hold) {
        let is_outlasted = |older: &Hold| if hold.follows_cut() { older.run == hold.run } else { !older.follows_cut() };
        self.holds.retain(|older| !is_outlasted(older));
        self.holds.push(hold);
        self.holds.drain(..self.holds.len().saturating_sub(MAX_HOLDS));
    }

    /// The period of the last run that changed the value, if that was a cut.
    pub(crate) fn recent_cut(&self) -> Option<&Period> {
        let last = self.periods.iter().rfind(|period| period.is_set_by_run() && !period.is_cancelled())?;
        self.is_cut(last.before, last.amount).then_some(last)
    }
}

impl ValueTimelines {
    /// The holds of the cuts that were denied, and have not expired at `time`.
    pub(crate) fn denied_cuts(&self, time: Timestamp) -> Vec<(Slot, Hold)> {
        let denied = self.holds(time).filter(|(_, hold)| hold.cause == HoldCause::DeniedCut);
        denied.map(|(slot, hold)| (slot.clone(), hold.clone())).collect()
    }

    /// The holds that have not expired at `now`, each with its slot.
    pub(crate) fn holds(&self, now: Timestamp) -> impl Iterator<Item = (&Slot, &Hold)> {
        let all = self.iter().flat_map(|timeline| timeline.holds.iter().map(|hold| (&timeline.slot, hold)));
        all.filter(move |(_, hold)| hold.lasts_at(now))
    }
}
