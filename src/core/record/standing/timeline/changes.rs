//! The last changes of a workload's values, of which `rollback` undoes one.
//!
//! A CPU request starts at 300m:
//!
//! | after | the last change |
//! |---|---|
//! | run 1 validates 200m | 300m to 200m, by run 1 |
//! | run 2 gives 200m to a new pod, and is adopted | the same |
//! | a release sets 100m | 200m to 100m, by a release |
//! | `rollback`, and the adoption of 200m | the same, undone |
//!
//! The record stores none of this, so a change is forgotten with its run.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::period::{Author, Period, SetBy};
use super::releases::MAX_AGE;
use super::value::Sighting;
use super::{ValueTimeline, ValueTimelines};
use crate::core::base::time::elapsed;
use crate::core::model::resources::{ContainerResources, Setting, Slot, contains_values};
use crate::core::record::journal::{RunSummary, RunTask};
use crate::core::record::standing::Direction;
use crate::core::record::standing::timeline::retained::changes_no_pod;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Changes {
    pub by_run: Option<Change>,
    /// The cuts since then, oldest first.
    pub by_releases: Vec<Change>,
    /// Every value that releases have changed since then, also upward.
    released: BTreeMap<Slot, NetChange>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct NetChange {
    old: Option<u64>,
    new: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Change {
    pub by: Author,
    /// The earliest time that is possible, if any is known.
    pub since: Option<Timestamp>,
    /// Without those that a later release has set to a third amount.
    pub(crate) values: Vec<ChangedValue>,
    /// The run whose own rollback undoes all of it, and nothing else.
    pub(crate) run: Option<u32>,
    pub(crate) progress: UndoProgress,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UndoProgress {
    NotBegun,
    /// Its run has failed, or was rolled back before it had passed.
    Cancelled,
    TakenBack,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChangedValue {
    pub new: Setting,
    /// `None` if it was added, which no resize can undo.
    pub old: Option<u64>,
    /// The pods of [`Change::run`] may have had the new amount before that run.
    pub is_repeated: bool,
}

/// A release has changed one value of the template.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ReleasedValue {
    pub slot: Slot,
    pub old: Option<u64>,
    pub new: Sighting,
}

impl ChangedValue {
    pub(crate) fn restored(&self) -> Option<Setting> {
        Some(Setting { slot: self.new.slot.clone(), amount: self.old? })
    }
}

impl Change {
    /// The values that can go back.
    pub(crate) fn new_values(&self) -> ContainerResources {
        self.values.iter().filter(|value| value.old.is_some()).map(|value| value.new.clone()).collect()
    }

    pub(crate) fn old_values(&self) -> ContainerResources {
        self.values.iter().filter_map(ChangedValue::restored).collect()
    }

    pub(crate) fn added_values(&self) -> ContainerResources {
        self.values.iter().filter(|value| value.old.is_none()).map(|value| value.new.clone()).collect()
    }

    pub(crate) fn is_recent(&self, now: Timestamp) -> bool {
        self.since.is_some_and(|since| elapsed(since, now) <= MAX_AGE)
    }

    pub(crate) fn is_undone(&self) -> bool {
        self.progress != UndoProgress::NotBegun
    }

    /// Whether a later run only takes this change, or its undo, to further pods.
    fn is_continued_by(&self, later: &ChangedValue) -> bool {
        let Some(own) = self.values.iter().find(|own| own.new.slot == later.new.slot) else { return false };
        if self.is_undone() {
            own.old == Some(later.new.amount) && (later.is_repeated || later.old == Some(own.new.amount))
        } else {
            own.new == later.new && (later.is_repeated || later.old == own.old)
        }
    }

    /// Adds a run that has made no change of its own. `values` are those that it has set on any pod.
    fn add_repeat(&mut self, run: &RunSummary, values: &[ChangedValue]) {
        let has_all = !self.values.is_empty() && contains_values(&run.started.target, &self.new_values());
        let has_others = !values.iter().all(|value| self.is_continued_by(value));
        if self.is_undone() || !has_all || has_others || run.baselines.is_empty() {
            return;
        }

        let is_rolled_back = run.outcome.cause().is_some();
        let has_made_it_again = !values.is_empty() && values.iter().all(|value| !value.is_repeated);
        if is_rolled_back && run.undone_edits.is_empty() && !has_made_it_again {
            return;
        }

        self.run = Some(run.started.run);
        self.progress = UndoProgress::of(run);
        self.values.iter_mut().for_each(|value| value.is_repeated = true);
    }
}

impl UndoProgress {
    fn of(run: &RunSummary) -> Self {
        if run.is_taken_back() {
            Self::TakenBack
        } else if run.outcome.cause().is_some() {
            Self::Cancelled
        } else {
            Self::NotBegun
        }
    }
}

impl Changes {
    fn add_run(&mut self, run: &RunSummary, mut values: Vec<ChangedValue>) {
        let by = match &run.started.task {
            RunTask::Adoption { .. } => return,
            RunTask::Undo { of_run, .. } => of_run.map_or(Author::Release, Author::Run),
            RunTask::Rollout if self.is_repeated_by(run, &values) => {
                self.by_run.iter_mut().for_each(|change| change.add_repeat(run, &values));
                return;
            }
            RunTask::Rollout => Author::Run(run.started.run),
        };

        values.extend(self.earlier_edits(run, &values));
        values.extend(self.added_beside(run));
        let progress = UndoProgress::of(run);
        self.by_run = Some(Change { by, since: Some(run.at), values, run: Some(run.started.run), progress });
        self.by_releases.clear();
        self.released.clear();
    }

    /// What a release has added beside the values that this run undoes.
    fn added_beside(&self, run: &RunSummary) -> Vec<ChangedValue> {
        let is_undo = matches!(run.started.task, RunTask::Undo { of_run: None, .. });
        let mut changes = self.by_run.iter().chain(&self.by_releases);
        let undone = changes.rfind(|change| is_undo && change.new_values() == run.started.target);
        undone.iter().flat_map(|change| &change.values).filter(|value| value.old.is_none()).cloned().collect()
    }

    /// What an earlier run of the same pull request has changed, beside this run's `own` values.
    fn earlier_edits(&self, run: &RunSummary, own: &[ChangedValue]) -> Vec<ChangedValue> {
        let Some(last) = self.by_run.as_ref().filter(|last| run.started.is_from_git() && !last.is_undone()) else {
            return Vec::new();
        };
        let edits = last.values.iter().filter(|edit| {
            let is_unmerged = run.started.target.has(&edit.new) && !run.started.template.gives(&edit.new);
            let shares_fate = run.outcome.cause().is_none() || run.undone_edits.has(&edit.new);
            is_unmerged && shares_fate && own.iter().all(|value| value.new.slot != edit.new.slot)
        });
        edits.map(|edit| ChangedValue { is_repeated: true, ..edit.clone() }).collect()
    }

    fn is_repeated_by(&self, run: &RunSummary, values: &[ChangedValue]) -> bool {
        if values.is_empty() && changes_no_pod(run) {
            // A script may call `rollback` after any failed run, and must not undo an unrelated change with that.
            let mut known = self.by_run.iter().chain(&self.by_releases).flat_map(|change| &change.values);
            return run.is_validated() || known.any(|value| run.started.target.has(&value.new));
        }

        self.by_run.as_ref().is_some_and(|last| {
            values.iter().any(|value| last.is_continued_by(value))
                && values.iter().all(|value| value.is_repeated || last.is_continued_by(value))
        })
    }

    fn add_release(&mut self, values: &[ReleasedValue], since: Option<Timestamp>) {
        for change in self.by_run.iter_mut().chain(&mut self.by_releases) {
            change
                .values
                .retain(|own| !values.iter().any(|later| later.slot == own.new.slot && later.new.amount != own.old));
        }

        for ReleasedValue { slot, old, new } in values {
            self.released.entry(slot.clone()).or_insert(NetChange { old: *old, new: None }).new = new.amount;
        }

        let cuts = values.iter().filter_map(ReleasedValue::cut).collect::<Vec<_>>();
        if !cuts.is_empty() {
            self.by_releases.push(Change {
                by: Author::Release,
                since,
                values: cuts,
                run: None,
                progress: UndoProgress::NotBegun,
            });
        }
    }
}

impl ReleasedValue {
    fn cut(&self) -> Option<ChangedValue> {
        let new = Setting { slot: self.slot.clone(), amount: self.new.amount? };
        let is_cut = Direction::of(self.slot.key, self.old, self.new.amount) == Direction::Cut;
        is_cut.then_some(ChangedValue { new, old: self.old, is_repeated: false })
    }
}

/// A branch's canary also takes pods from an earlier cut back to the template. That is no part of the branch's change.
fn without_ended_cuts(run: &RunSummary, mut values: Vec<ChangedValue>) -> Vec<ChangedValue> {
    let is_own = |value: &ChangedValue| !run.started.template.is_return_from_cut(value.old, &value.new);
    if run.started.is_from_git() && values.iter().any(is_own) {
        values.retain(is_own);
    }
    values
}

impl ValueTimelines {
    /// The values that another client has resized since the last change by a run, and the others that a release has
    /// changed.
    pub(crate) fn changed_since_run(&self) -> BTreeSet<Slot> {
        let released =
            self.changes.released.iter().filter(|(_, change)| change.old != change.new).map(|(slot, _)| slot);
        let is_resized = |period: &Period| period.set_by == SetBy::Resize && period.since.is_none();
        let resized = self.iter().filter(|timeline| timeline.current().is_some_and(is_resized));

        let own = self.changes.by_run.iter().flat_map(|change| &change.values).map(|value| &value.new.slot);
        let own = own.collect::<BTreeSet<_>>();
        released.filter(|slot| !own.contains(slot)).chain(resized.map(|timeline| &timeline.slot)).cloned().collect()
    }

    /// For the run that was just added.
    pub(super) fn note_run(&mut self, run: &RunSummary) {
        let values = run.started.target.settings().filter_map(|new| self.get(&new.slot)?.change_by(run, new));
        let values = without_ended_cuts(run, values.collect());
        self.changes.add_run(run, values);
    }

    /// For the templates that were just added.
    pub(super) fn note_releases(&mut self) {
        let mut releases = BTreeMap::<_, Vec<_>>::new();
        for value in self.values.iter_mut().flat_map(|timeline| timeline.released.drain(..)) {
            releases.entry((value.new.at.unwrap_or(Timestamp::MAX), value.new.revision)).or_default().push(value);
        }

        let last_run = self.last_run.map(|run| run.started);
        for values in releases.values() {
            let sighting = values[0].new;
            let since = if sighting.is_revision { sighting.at } else { last_run };
            // A run that has not recorded the revisions leaves those from before it.
            if since.map(Timestamp::as_second) >= last_run.map(Timestamp::as_second) {
                self.changes.add_release(values, since);
            }
        }
    }
}

impl ValueTimeline {
    /// `None` if the run, which is the last one added, has found the value on all of its pods.
    fn change_by(&self, run: &RunSummary, new: Setting) -> Option<ChangedValue> {
        if let Some(before) = run.started.task.before() {
            return Some(ChangedValue { old: before.amount(&new.slot), new, is_repeated: false });
        }

        let number = Some(run.started.run);
        let own = self.periods.iter().rposition(|period| period.is_set_by_run() && period.run_number() == number);
        let mut on_pods = run.baselines.iter().map(|(baseline, _)| baseline.amount(&new.slot));
        let replaced = on_pods.find(|old| *old != Some(new.amount));
        let index = own.or_else(|| self.previous(self.periods.len()))?;
        let period = &self.periods[index];
        let before_change = self.periods[self.start_of_change(index)].before.or(period.before);

        if own.is_some() {
            let old =
                if run.outcome.cause().is_some() && !run.baselines.is_empty() { replaced? } else { before_change };
            // A branch may take back its own earlier edit.
            return (old != Some(new.amount)).then_some(ChangedValue { new, old, is_repeated: false });
        }
        if period.is_set_by_run() && period.amount == Some(new.amount) {
            return replaced.map(|_| ChangedValue { new, old: before_change, is_repeated: true });
        }

        // The run may take another client's resize into the template.
        let is_foreign = matches!(self.current()?.set_by, SetBy::Resize | SetBy::Unknown);
        let in_template = run.started.template.given(&new.slot).filter(|amount| is_foreign && *amount != new.amount);
        Some(ChangedValue { old: replaced.or(in_template.map(Some))?, new, is_repeated: false })
    }
}
