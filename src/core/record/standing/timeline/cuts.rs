//! The changes that have led to an amount.
//!
//! A request starts at 1000m:
//!
//! | after | the cuts that have led to its amount |
//! |---|---|
//! | run 1 validates 400m | from 1000m, by run 1 |
//! | run 2 tries 200m, and is rolled back | the same |
//! | runs 3 and 4 validate 250m and 300m from a branch | the same, and from 400m, by run 4 |
//! | run 5 validates 500m | from 1000m, by run 1 |
//! | run 6 validates 1000m | none |

use std::collections::BTreeSet;
use std::ops::Range;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::period::{Author, Origin, Period, SetBy};
use super::{ValueTimeline, ValueTimelines};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::record::journal::RunStarted;

/// The newest periods that a compacted timeline keeps, whatever they are.
const RECENT_PERIODS: usize = 32;

/// The most cuts that are told apart: the first, and the newest ones.
const MAX_CUTS: usize = 32;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cut {
    pub slot: Slot,
    /// `None` if a limit was added.
    pub old: Option<u64>,
    /// The amount that the cut has led to, which later changes may have set.
    pub new: u64,
    pub by: Author,
    /// Until this time, the pods had the old amount.
    pub started: Timestamp,
    /// All of the run's pods had its amount from this time.
    pub completed: Timestamp,
    /// It has itself set `new`, and if it is a run, it is validated.
    pub stands: bool,
}

/// The earlier values of a change, which its last run has replaced or repeated.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplacedEdits {
    pub edits: ContainerResources,
    /// What the slots of `edits` had before the change.
    pub before: ContainerResources,
}

/// The indexes of the first and the last period of one change.
struct Change {
    first: usize,
    last: usize,
}

impl Cut {
    pub(crate) fn setting(&self) -> Setting {
        Setting { slot: self.slot.clone(), amount: self.new }
    }

    /// Whether the kubelet has evicted the pod for using more memory than this request.
    pub(crate) fn has_evicted(&self, pod: &PodView) -> bool {
        let Slot { container, key } = &self.slot;
        let has_value = pod.containers.get(container).is_some_and(|view| view.desired.get(*key) == Some(self.new));
        let was_above = pod.eviction.as_ref().is_some_and(|eviction| eviction.was_above_memory_request(container));
        *key == ResourceKey::RequestsMemory && has_value && was_above
    }
}

impl ValueTimeline {
    /// The last period before this index that no rollback has cancelled.
    pub(super) fn previous(&self, index: usize) -> Option<usize> {
        self.periods[..index].iter().rposition(|period| !period.is_cancelled())
    }

    /// Consecutive runs from a branch are one change, until the template gets one of them.
    pub(super) fn start_of_change(&self, mut index: usize) -> usize {
        while self.periods[index].set_by == SetBy::BranchRun
            && let Some(previous) = self.previous(index)
            && self.periods[previous].set_by == SetBy::BranchRun
            && !self.periods[previous].in_template
        {
            index = previous;
        }
        index
    }

    /// The cuts with an author, up to the period `last`, that no later change has taken back whole. Oldest first.
    fn cuts_until(&self, last: usize) -> Vec<Change> {
        let mut cuts = Vec::new();
        let mut highest_since = self.periods[last].amount;
        let mut next = Some(last);
        while let Some(last) = next {
            let first = self.start_of_change(last);
            let before = self.periods[first].before;
            highest_since = self.higher(highest_since, self.periods[last].amount);
            if self.periods[last].author_id().is_some() && self.is_cut(before, highest_since) {
                cuts.push(Change { first, last });
            }
            highest_since = self.higher(highest_since, before);
            next = self.previous(first);
        }
        cuts.reverse();
        if cuts.len() > MAX_CUTS {
            cuts.drain(1..=cuts.len() - MAX_CUTS);
        }
        cuts
    }

    /// The period of the newest cut that has led to the current amount.
    pub(super) fn last_cut(&self) -> Option<&Period> {
        let cut = self.cuts_until(self.previous(self.periods.len())?).pop()?;
        Some(&self.periods[cut.last])
    }

    /// The cuts that have led to `amount`, oldest first. There are none if the last one has no author.
    pub(crate) fn cuts_to(&self, amount: u64) -> Vec<Cut> {
        let has_amount = |period: &Period| period.amount == Some(amount) && !period.is_cancelled();
        let Some(last) = self.periods.iter().rposition(has_amount) else { return Vec::new() };
        if self.periods[last].author_id().is_none() && self.is_cut(self.periods[last].before, Some(amount)) {
            return Vec::new();
        }
        let cuts = self.cuts_until(last).into_iter().filter_map(|Change { first, last }| {
            let run = self.periods[last].run.as_ref();
            let started = self.periods[first].since.or(run.map(|run| run.completed))?;
            Some(Cut {
                slot: self.slot.clone(),
                old: self.periods[first].before,
                new: amount,
                by: run.map_or(Author::Release, |run| run.id.author()),
                started,
                completed: run.map_or(started, |run| run.completed.max(started)),
                stands: run.is_none_or(|run| run.is_validated) && has_amount(&self.periods[last]),
            })
        });
        cuts.collect()
    }

    /// When the value was lower than `amount`. Symptoms of those times say nothing about it. A period that has ended at an
    /// unknown time is left out, because it would hide every later symptom.
    pub(crate) fn times_below(&self, amount: Option<u64>) -> impl Iterator<Item = Range<Timestamp>> {
        let lower = self.periods.iter().filter(move |period| self.is_cut(amount, period.amount));
        lower.filter_map(|period| {
            let end = if period.ending.is_some() { period.until? } else { Timestamp::MAX };
            Some(period.since?..end)
        })
    }

    /// The period at a time. A change that nothing dates has not happened yet.
    pub(crate) fn at(&self, time: Timestamp) -> Option<&Period> {
        self.periods.iter().rfind(|period| period.since.is_some_and(|since| since <= time)).or(self.periods.first())
    }

    /// Where the series of validated runs began that had led to `amount` when `run` started.
    pub(crate) fn origin(&self, amount: Option<u64>, run: u32, started: Timestamp) -> Option<Origin> {
        let is_earlier = |period: &&Period| {
            let is_of_later_run = period.is_set_by_run() && period.run_number() >= Some(run);
            !period.is_cancelled() && !is_of_later_run && period.since.is_some_and(|since| since <= started)
        };
        self.periods.iter().rfind(is_earlier).filter(|period| period.amount == amount)?.origin
    }

    /// Keeps the newest periods, and the older ones that the cuts and the current change consist of.
    pub(super) fn prune(&mut self) {
        let count = self.periods.len();
        let mut kept = (count.saturating_sub(RECENT_PERIODS)..count).collect::<BTreeSet<_>>();
        if let Some(last) = self.previous(count) {
            let first = self.start_of_change(last);
            // A rollback of the current change would bring back the cuts before it.
            for last in self.previous(first).into_iter().chain([last]) {
                kept.extend([self.start_of_change(last), last]);
                kept.extend(self.cuts_until(last).into_iter().flat_map(|cut| [cut.first, cut.last]));
            }
        }
        // The period before a kept one tells where its change began.
        let predecessors = kept.iter().filter_map(|index| self.previous(*index)).collect::<Vec<_>>();
        kept.extend(predecessors);
        self.periods = kept.into_iter().map(|index| self.periods[index].clone()).collect();
    }
}

impl ValueTimelines {
    /// The earlier runs of the last run's branch.
    pub(crate) fn edits_replaced_by(&self, run: &RunStarted) -> Option<ReplacedEdits> {
        let mut replaced = ReplacedEdits::default();
        for setting in run.target.settings() {
            let Some(timeline) = self.get(&setting.slot) else { continue };
            let Some(edit) = timeline.edit_before(run, &setting) else { continue };
            let Some(edited) = timeline.setting_of(&timeline.periods[edit]) else { continue };
            // A resize cannot remove a value that the branch has added.
            if let Some(amount) = timeline.periods[timeline.start_of_change(edit)].before {
                replaced.edits.set(edited);
                replaced.before.set(Setting { amount, ..setting });
            }
        }
        (run.is_from_git() && !replaced.edits.is_empty()).then_some(replaced)
    }
}

impl ValueTimeline {
    /// The period of the branch's edit that the run has replaced with `setting`, or has repeated.
    fn edit_before(&self, run: &RunStarted, setting: &Setting) -> Option<usize> {
        let is_own = |period: &Period| period.is_set_by_run() && period.run_number() == Some(run.run);
        if let Some(own) = self.periods.iter().rposition(is_own) {
            return if self.start_of_change(own) < own { self.previous(own) } else { None };
        }
        let last = self.periods.iter().rposition(|period| period.is_set_by_run() && !period.is_cancelled())?;
        let period = &self.periods[last];
        let is_repeated = period.set_by == SetBy::BranchRun && period.amount == Some(setting.amount);
        (is_repeated && !run.template.gives(setting)).then_some(last)
    }
}
