//! The timeline of one request or limit, and what a run, a template and the pods add to it.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::changes::ReleasedValue;
use super::holds::Hold;
use super::period::{Ending, Origin, Period, PeriodRun, SetBy};
use crate::core::model::resources::{ContainerResources, Resources, Setting, Slot};
use crate::core::model::workload::template_revision::TemplateRevision;
use crate::core::record::journal::RunSummary;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::Direction;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ValueTimeline {
    pub slot: Slot,
    /// Oldest first.
    pub periods: Vec<Period>,
    /// Oldest first. They may have expired.
    pub holds: Vec<Hold>,
    /// What the template had when it was last seen.
    template: Option<u64>,
    /// What new pods get. Admission can make that differ from the template.
    for_new_pods: Option<u64>,
    last_persisted: Option<Persisted>,
    /// No run has been for its container yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_only_releases: bool,
    /// Those that [`Changes`](super::Changes) does not have yet.
    #[serde(skip)]
    pub(super) released: Vec<ReleasedValue>,
}

/// A run that has put its value into the template.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Persisted {
    run: u32,
    /// What the template had.
    replaced: Option<u64>,
}

/// The template had this amount at this time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Sighting {
    /// Orders the releases of one second. The template itself comes last.
    pub revision: u64,
    pub amount: Option<u64>,
    pub at: Option<Timestamp>,
    /// It got the amount at that time. Otherwise it may have had it for long.
    pub is_revision: bool,
}

/// A release has taken back this value of a run.
pub(super) struct Revert {
    pub run: PeriodRun,
    pub setting: Setting,
    pub at: Option<Timestamp>,
}

impl ValueTimeline {
    pub(super) const fn new(slot: Slot) -> Self {
        Self {
            slot,
            periods: Vec::new(),
            holds: Vec::new(),
            template: None,
            for_new_pods: None,
            last_persisted: None,
            has_only_releases: false,
            released: Vec::new(),
        }
    }

    /// Begins a timeline that no run has begun, unless the `sightings` show no change.
    pub(super) fn of_releases(mut self, sightings: &[Sighting]) -> Option<Self> {
        let (first, later) = sightings.split_first()?;
        self.begin_in_template(first.amount);

        for sighting in later {
            self.see_template(*sighting);
        }
        (self.periods.len() > 1).then_some(self)
    }

    pub(super) fn begin_in_template(&mut self, amount: Option<u64>) {
        self.has_only_releases = true;
        self.push(Period::new(SetBy::Unknown, amount, amount, None));
        self.mark_in_template(0);
    }

    /// What the template had in these revisions, and at the time `seen`.
    pub(super) fn sightings(
        &self,
        revisions: &[TemplateRevision],
        template: &ContainerResources,
        seen: Option<Timestamp>,
    ) -> Vec<Sighting> {
        let mut sightings = Vec::new();
        for TemplateRevision { number, since, template, .. } in revisions {
            let Some(values) = template.get(&self.slot.container) else { continue };
            sightings.push(Sighting {
                revision: *number,
                amount: self.amount_of(values),
                at: *since,
                is_revision: since.is_some(),
            });
        }
        if let Some(values) = template.get(&self.slot.container) {
            sightings.push(Sighting {
                revision: u64::MAX,
                amount: self.amount_of(values),
                at: seen,
                is_revision: false,
            });
        }

        // An undated change gets the latest time that is possible, so that no hold ends too early.
        let mut latest = seen;
        for sighting in sightings.iter_mut().rev() {
            latest = sighting.at.or(latest);
            sighting.at = latest;
        }
        sightings
    }

    /// The current period, if another client has begun it by resizing the pods to less.
    pub(crate) fn foreign_cut(&self) -> Option<&Period> {
        self.current().filter(|period| period.set_by == SetBy::Resize && self.is_cut(period.before, period.amount))
    }

    pub(crate) fn current(&self) -> Option<&Period> {
        self.periods.last()
    }

    pub(crate) fn amount(&self) -> Option<u64> {
        self.current()?.amount
    }

    pub(super) fn setting_of(&self, period: &Period) -> Option<Setting> {
        Some(Setting { slot: self.slot.clone(), amount: period.amount? })
    }

    /// The amount that a container with these values gets.
    pub(super) fn amount_of(&self, values: &Resources) -> Option<u64> {
        values.with_implied_requests().without_zero_limits().get(self.slot.key)
    }

    pub(super) fn is_cut(&self, old: Option<u64>, new: Option<u64>) -> bool {
        Direction::of(self.slot.key, old, new) == Direction::Cut
    }

    pub(super) fn higher(&self, one: Option<u64>, other: Option<u64>) -> Option<u64> {
        if self.is_cut(one, other) { one } else { other }
    }

    /// Whether the template has had the amount since a run last set it.
    pub(crate) fn was_in_template(&self, amount: u64) -> bool {
        let has_amount = |period: &Period| period.amount == Some(amount);
        let is_start = |period: &Period| {
            let is_validated_resize = period.set_by == SetBy::Resize && period.run.is_some();
            has_amount(period) && (period.is_set_by_run() || is_validated_resize) && !period.is_cancelled()
        };
        let start =
            self.periods.iter().rposition(|period| is_start(period) || period.set_by == SetBy::Unknown).unwrap_or(0);
        self.periods[start..].iter().any(|period| has_amount(period) && period.in_template)
    }

    fn push(&mut self, mut period: Period) {
        if let Some(last) = self.periods.last_mut() {
            // Revisions are dated in whole seconds, and a release can precede the rollback of the run before it.
            if period.since.is_some() {
                period.since = period.since.max(last.since);
            }
            last.ending.get_or_insert(Ending::Replaced);
            last.until = period.since;
        }
        self.periods.push(period);
    }

    pub(super) fn add_run(&mut self, run: &RunSummary) {
        let containers = run.values_before().filter_map(|values| values.get(&self.slot.container));
        let befores = containers.map(|values| self.amount_of(values)).collect::<Vec<_>>();
        let selected = run.baselines.iter().map(|(_, pods)| *pods).fold(0, usize::saturating_add);
        // Its baselines are then those from before the edits.
        let undoes_edits = run.undone_edits.amount(&self.slot).is_some();
        // The undo of a release continues its timeline.
        self.has_only_releases &= !undoes_edits;
        if self.periods.is_empty() || self.has_only_releases {
            self.begin(run, befores.first().copied().flatten());
        } else if selected >= run.started.eligible.max(1) && !undoes_edits {
            self.see_pods(&befores, Some(run.at), None);
        }
        let Some(amount) = run.started.target.amount(&self.slot) else { return };
        let previous = self.amount();
        let mut others = befores.iter().copied().filter(|before| *before != Some(amount));
        let is_unclaimed = self.current().is_some_and(|period| period.set_by == SetBy::Unknown);
        let is_change = previous != Some(amount) || (is_unclaimed && others.next().is_some());
        self.drop_holds_against(run, amount);
        if is_change {
            self.change(run, amount, &befores);
        } else if run.is_validated() {
            self.confirm(run);
        }
        if run.outcome.cause().is_some() {
            self.hold_after_rollback(run, amount);
            if undoes_edits {
                self.roll_back(self.start_of_last_change(), run, befores.first().copied().flatten());
            } else if is_change {
                self.roll_back(self.periods.len() - 1, run, previous);
            }
        }
        // The superseding run replaces or restores the amount. An unfinished run names itself here.
        let is_superseded = matches!(run.outcome, RunOutcome::Superseded { by_run } if by_run != run.started.run);
        if is_change && is_superseded && !run.is_validated() {
            self.roll_back(self.periods.len() - 1, run, previous);
        }
        if run.outcome == RunOutcome::Persisted && run.started.template_target().amount(&self.slot).is_some() {
            self.last_persisted = Some(Persisted { run: run.started.run, replaced: self.template });
            self.mark_in_template(self.periods.len() - 1);
        }
    }

    fn begin(&mut self, run: &RunSummary, amount: Option<u64>) {
        let in_template = run.started.template.get(&self.slot.container).map(|values| self.amount_of(values));
        self.template = in_template.unwrap_or(amount);
        self.for_new_pods = amount;
        let since = std::mem::take(&mut self.has_only_releases).then_some(run.at);
        let first = Period::new(SetBy::Unknown, amount, amount, since);
        self.push(Period { in_template: in_template == Some(amount), ..first });
    }

    fn change(&mut self, run: &RunSummary, amount: u64, befores: &[Option<u64>]) {
        let others = befores.iter().copied().filter(|before| *before != Some(amount));
        let before = others.clone().reduce(|one, other| self.higher(one, other)).unwrap_or(self.amount());
        let set_by = if run.started.is_from_git() { SetBy::BranchRun } else { SetBy::Run };
        let mut period =
            Period { run: Some(PeriodRun::of(run)), ..Period::new(set_by, before, Some(amount), Some(run.at)) };
        if run.is_validated() {
            let own = Origin { run: run.started.run, amount: others.min().unwrap_or(before) };
            let previous = self.periods.iter().rfind(|period| !period.is_cancelled());
            period.origin = previous.and_then(|period| period.origin).or(Some(own));
        }
        // A reviewer's raise counts although the whole change is rolled back.
        if run.is_validated() || run.leaves_values() || run.undone_edits.amount(&self.slot).is_some() {
            self.hold_after(&period);
        }
        self.push(period);
    }

    /// The run has validated the amount that was in force.
    fn confirm(&mut self, run: &RunSummary) {
        let Some(period) = self.periods.iter_mut().rfind(|period| !period.is_cancelled()) else { return };
        if period.amount != run.started.target.amount(&self.slot) {
            return;
        }
        if let Some(own) = &mut period.run {
            own.is_validated = true;
        } else if matches!(period.set_by, SetBy::Release | SetBy::Resize) {
            period.run = Some(PeriodRun::of(run));
        }
    }

    /// The first run for a container begins a period even if it repeats the amount of a release.
    fn start_of_last_change(&self) -> usize {
        let last = self.previous(self.periods.len()).unwrap_or_default();
        let is_repeat = self.periods[last].set_by == SetBy::Unknown;
        self.start_of_change(self.previous(last).filter(|_| is_repeat).unwrap_or(last))
    }

    /// Cancels the periods from the index `first` on.
    fn roll_back(&mut self, first: usize, run: &RunSummary, restored: Option<u64>) {
        for period in &mut self.periods[first..] {
            period.ending = Some(Ending::RolledBack);
        }
        let cancelled = self.periods[first..].iter().filter_map(Period::run_number).collect::<Vec<_>>();
        // The run's own hold stands for those of the edits, so that one `allow` is enough.
        let is_own = |hold: &Hold| hold.follows_cut() && hold.run.number == run.started.run;
        let has_own = self.holds.iter().any(is_own);
        self.holds
            .retain(|hold| is_own(hold) || !cancelled.contains(&hold.run.number) || (hold.follows_cut() && !has_own));
        self.push(Period::new(SetBy::Rollback, self.amount(), restored, Some(run.ended)));
    }

    fn mark_in_template(&mut self, index: usize) {
        // A rollback continues the period that it has returned to.
        if self.periods[index].set_by == SetBy::Rollback
            && let Some(restored) = self.previous(index)
            && self.periods[restored].amount == self.periods[index].amount
        {
            self.periods[restored].in_template = true;
        }
        let period = &mut self.periods[index];
        period.in_template = true;
        if self.template != period.amount {
            self.template = period.amount;
            self.for_new_pods = period.amount;
        }
    }

    /// The period with this amount that a deploy may still bring into the template.
    fn awaiting_deploy(&self, amount: Option<u64>) -> Option<usize> {
        let mut waiting = self.periods.iter().enumerate().rev().take_while(|(_, period)| !period.in_template);
        waiting.find(|(_, period)| period.amount == amount).map(|(index, _)| index)
    }

    pub(super) fn see_edited_revision(&mut self, amount: Option<u64>) {
        if amount == self.template {
            // No newer revision has preceded the adoption.
            self.last_persisted = None;
        }
        if amount != self.template
            && let Some(index) = self.awaiting_deploy(amount)
            && self.periods[index].is_set_by_run()
        {
            self.mark_in_template(index);
        }
    }

    /// `sightings` are those since the start of run `last_run`, oldest first.
    pub(super) fn see_templates(&mut self, sightings: &[Sighting], last_run: u32) -> Vec<Revert> {
        // A persisted run is in the template at once, but releases of other changes may have preceded its adoption.
        let is_replaced =
            |one: &Sighting| self.last_persisted == Some(Persisted { run: last_run, replaced: one.amount });
        let adoption = sightings.iter().position(|one| !is_replaced(one));
        let adoption = adoption.filter(|index| sightings[*index].amount == self.template);
        let since_adoption = &sightings[adoption.unwrap_or(0)..];
        let mut reverts = since_adoption.iter().filter_map(|sighting| self.see_template(*sighting)).collect::<Vec<_>>();
        reverts.retain(|revert| self.is_reverted(&revert.run));
        if !sightings.is_empty()
            && let Some(current) = self.periods.last_mut()
        {
            current.in_template |= current.amount == self.template;
        }
        reverts
    }

    /// A revert that has raised the value may itself have been taken back.
    fn is_reverted(&self, run: &PeriodRun) -> bool {
        let mut own = self.periods.iter().filter(|period| period.run_number() == Some(run.id.number));
        own.any(|period| period.ending == Some(Ending::Reverted))
    }

    fn see_template(&mut self, sighting: Sighting) -> Option<Revert> {
        let Sighting { amount, at, is_revision, .. } = sighting;
        if amount == self.template {
            return None;
        }
        if let Some(index) = self.awaiting_deploy(amount) {
            self.mark_in_template(index);
            // A later deploy of an earlier period's amount replaces the pods.
            let is_later = self.current().is_some_and(|current| at > current.since && is_revision);
            if amount == self.amount() || !is_later {
                return None;
            }
        }
        if let Some(first) = self.increase_reverted_by(sighting) {
            self.forget_periods(first);
            self.template = amount;
            self.for_new_pods = amount;
            return None;
        }
        self.released.push(ReleasedValue { slot: self.slot.clone(), old: self.template, new: sighting });

        let mut period = Period::new(SetBy::Release, self.amount(), amount, at);
        period.is_dated_release = is_revision;
        let last_of_run = self.periods.iter().rposition(|period| period.is_set_by_run() && !period.is_cancelled());
        let revert = last_of_run.and_then(|index| self.revert(index, &period));
        // A release that brings back the amount of the last run continues that run's change.
        if let Some(earlier) = last_of_run.map(|index| &self.periods[index]).filter(|earlier| earlier.amount == amount)
        {
            period.run.clone_from(&earlier.run);
            period.origin = earlier.origin;
        }
        self.hold_after(&period);
        self.push(period);
        self.mark_in_template(self.periods.len() - 1);
        revert
    }

    /// Ends the period of a run as reverted, if the release returns to what the pods or the template had before it.
    fn revert(&mut self, index: usize, release: &Period) -> Option<Revert> {
        let period = &self.periods[index];
        let run = period.run.clone()?;
        let earlier_template = self.periods[..index].iter().rfind(|earlier| earlier.in_template);
        let was_in_earlier_template = earlier_template.is_some_and(|earlier| earlier.amount == release.amount);
        let goes_back = release.amount != period.amount && (period.before == release.amount || was_in_earlier_template);
        if !run.is_validated || !period.in_template || !goes_back {
            return None;
        }
        let setting = self.setting_of(period)?;
        self.periods[index].ending = Some(Ending::Reverted);
        Some(Revert { run, setting, at: release.since })
    }

    /// `amounts` are those of all pods. A period lasts while any pod has its amount. `created` is when the oldest
    /// was created.
    pub(super) fn see_pods(&mut self, amounts: &[Option<u64>], at: Option<Timestamp>, created: Option<Timestamp>) {
        let Some(current) = self.current() else { return };
        let Some(amount) = amounts.iter().copied().reduce(|one, other| self.higher(one, other)) else { return };
        let is_from_template = amount == self.template || amount == self.for_new_pods;
        let is_under_way = matches!(current.set_by, SetBy::Release | SetBy::Rollback) && amount == current.before;
        if amounts.contains(&current.amount) || (is_under_way && !is_from_template) {
            return;
        }
        if is_from_template {
            self.push(Period::new(SetBy::NewPods, current.amount, amount, created.or(at)));
        } else {
            let period = Period::new(SetBy::Resize, current.amount, amount, at);
            self.hold_after(&period);
            self.push(period);
        }
    }
}
