//! The past of each request and limit. Whether a value was cut, rejected or reverted is answered here.
//!
//! A CPU request starts at 1000m. Its timeline has one `Period` for each amount:
//!
//! | day | event | amount | set by | in the template | ending |
//! |---|---|---|---|---|---|
//! | | | 1000m | `Unknown` | yes | `Replaced` |
//! | 0 | run 1 is validated and adopted | 400m | `Run` | yes | `Replaced` |
//! | 7 | run 2 is validated | 200m | `Run` | no | `RolledBack` |
//! | 10 | `rollback` | 400m | `Rollback` |  | `Replaced` |
//! | 30 | a hotfix is deployed | 750m | `Release` | yes | |
//!
//! On day 20, the [`Cut`] of run 1 stands, and the symptoms of days 7 to 10 are not its own. Run 2 has left a
//! `Rejection` of 200m, and a `Hold` until day 100. The hotfix adds a hold until day 120.
//!
//! The timelines are a fold over the runs, and then over the live workload. When the record drops a run, it stores the
//! state of that fold, from which later readers continue. `retained` answers the questions that need whole runs.
//!
//! # Dates
//!
//! - A release is dated by its ReplicaSet or `ControllerRevision`. These also show a merge without `adopt` that was
//!   reverted.
//! - Each run records the revisions since the run before it, because Kubernetes keeps only the last ten.
//! - If a release's revision is gone, the release gets the latest possible date: that of the next revision or run. So
//!   accept a release to fix its date.
//! - If a merge and its revert have both left the revisions before a run has seen them, only `commit` finds them, in
//!   git.

mod changes;
mod cuts;
mod early_deploy;
mod holds;
mod period;
mod rejections;
mod releases;
pub(crate) mod retained;
mod reverted_increase;
mod value;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub(crate) use self::changes::Change;
pub(crate) use self::changes::{ChangedValue, Changes, UndoProgress};
pub(crate) use self::cuts::{Cut, ReplacedEdits};
pub(crate) use self::early_deploy::EarlyDeploy;
pub(crate) use self::holds::{FAILED_CUT_HOLD, Hold, HoldCause};
pub(crate) use self::period::Author;
pub(crate) use self::period::Period;
pub(crate) use self::rejections::{Rejection, RejectionKind};
pub(crate) use self::releases::{MAX_AGE, has_recent_cut, without_old_releases};
pub(crate) use self::value::ValueTimeline;
use super::{Facts, lowered};
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::symptom::Symptom;
use crate::core::model::workload::template_revision::TemplateRevision;
use crate::core::record::journal::{Acceptance, CompactedHistory, RunSummary};

/// The timelines of the containers that any run was for, and of the other values that a release has changed.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ValueTimelines {
    last_run: Option<LastRun>,
    /// Ordered by slot.
    values: Vec<ValueTimeline>,
    /// Oldest first. The stored form has no denials, because the deny-list has them.
    rejections: Vec<Rejection>,
    /// What each run has lowered. The stored form has only the runs on the deny-list.
    lowered: BTreeMap<u32, ContainerResources>,
    #[serde(skip)]
    accepted: Vec<Acceptance>,
    #[serde(skip)]
    pub(crate) changes: Changes,
}

/// How far the fold has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LastRun {
    number: u32,
    started: Timestamp,
    /// The workload's newest revision at that time, if the run has recorded it.
    template_revision: Option<u64>,
}

impl LastRun {
    fn precedes(self, revision: &TemplateRevision) -> bool {
        match self.template_revision {
            Some(number) => revision.number > number,
            None => revision.since.is_none_or(|since| since > self.started),
        }
    }

    /// The revision that was the newest when the run started. A revert to it has moved it among the `newer` ones.
    fn found_revision<'a>(
        self,
        older: &'a [TemplateRevision],
        newer: &'a [TemplateRevision],
    ) -> Option<&'a TemplateRevision> {
        let has_moved =
            self.template_revision.is_some() && older.last().map(|last| last.number) != self.template_revision;
        let reused = newer.iter().filter(|revision| revision.first_released.is_some_and(|at| at <= self.started));
        reused.max_by_key(|revision| revision.first_released).filter(|_| has_moved).or(older.last())
    }
}

impl ValueTimelines {
    pub(super) fn of(facts: &Facts<'_>) -> Self {
        let mut timelines = facts.history.timelines.clone();
        for run in facts.runs.iter().chain(facts.unfinished) {
            timelines.add_run(run);
        }
        timelines.add_templates(facts.revisions, facts.template, None);
        if facts.unfinished.is_none() {
            let created = facts.pods.iter().filter_map(|pod| pod.created_at).min();
            for timeline in &mut timelines.values {
                let containers = facts.pods.iter().filter_map(|pod| pod.containers.get(&timeline.slot.container));
                let amounts = containers.map(|container| timeline.amount_of(&container.desired)).collect::<Vec<_>>();
                timeline.see_pods(&amounts, None, created);
            }
        }
        timelines.accepted.clone_from(&facts.history.accepted);
        timelines.lift_allowed(facts.history);
        timelines.add_denials(facts);
        timelines
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.last_run.is_none()
    }

    pub(crate) fn get(&self, slot: &Slot) -> Option<&ValueTimeline> {
        self.values.iter().find(|timeline| timeline.slot == *slot)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ValueTimeline> {
        self.values.iter()
    }

    /// The highest amount of each value that `allow` sees: the one in force, or that of a raise which is held.
    pub(crate) fn amounts(&self) -> ContainerResources {
        let highest = self.iter().filter_map(|timeline| {
            let raises = timeline
                .holds
                .iter()
                .filter_map(|hold| if let HoldCause::RaisedCut { to, .. } = hold.cause { Some(to) } else { None });
            let amount = raises.fold(timeline.amount(), |one, other| timeline.higher(one, other))?;
            Some(Setting { slot: timeline.slot.clone(), amount })
        });
        highest.collect()
    }

    /// When `allow` last accepted this symptom of a value, unless the value has changed since.
    pub(crate) fn accepted_at(&self, value: &Setting, symptom: Symptom) -> Option<Timestamp> {
        let mut of_value = self.accepted.iter().filter(|one| one.slot == value.slot && one.amount == value.amount);
        let at = of_value.rfind(|one| one.symptom.is_none_or(|accepted| accepted == symptom))?.at;
        let is_change = |period: &Period| !period.is_cancelled() && period.since > Some(at);
        (!self.get(&value.slot)?.periods.iter().any(is_change)).then_some(at)
    }

    /// Does nothing if the fold has already passed the run.
    fn add_run(&mut self, run: &RunSummary) {
        let started = &run.started;
        if self.last_run.is_some_and(|last| last.number >= started.run) {
            return;
        }
        // A superseding run takes back the adoption that it finds in the template.
        if started.supersedes.is_none() {
            self.add_templates(&started.template_revisions, &started.template, Some(run.at));
        }
        for container in started.target.keys() {
            for key in ResourceKey::ALL {
                self.entry(Slot { container: container.clone(), key }).add_run(run);
            }
        }
        self.note_run(run);
        self.hold_overruled(run);
        self.lowered.insert(started.run, lowered(&started.target, run.values_before()));
        self.update_rejections(run);
        let template_revision = started.template_revisions.last().map(|revision| revision.number);
        self.last_run = Some(LastRun { number: started.run, started: run.at, template_revision });
    }

    fn hold_overruled(&mut self, run: &RunSummary) {
        for Setting { slot, .. } in run.started.overruled.settings() {
            // The run has not touched a container that the reviewer has restored.
            if self.get(&slot).is_none() {
                let newest = run.started.template_revisions.last();
                let Some(amount) = newest.and_then(|revision| revision.template.amount(&slot)) else { continue };
                self.entry(slot.clone()).begin_in_template(Some(amount));
            }
            self.entry(slot).hold_after_review(run);
        }
    }

    fn entry(&mut self, slot: Slot) -> &mut ValueTimeline {
        let index = self.values.binary_search_by(|timeline| timeline.slot.cmp(&slot)).unwrap_or_else(|index| {
            self.values.insert(index, ValueTimeline::new(slot));
            index
        });
        &mut self.values[index]
    }

    /// Follows the template through its revisions since the last run, up to what it had at the time `seen`.
    fn add_templates(
        &mut self,
        revisions: &[TemplateRevision],
        template: &ContainerResources,
        seen: Option<Timestamp>,
    ) {
        if let Some(last_run) = self.last_run {
            self.continue_since(last_run, revisions, template, seen);
        }
        self.begin_from_releases(revisions, template, seen);
        self.note_releases();
    }

    fn continue_since(
        &mut self,
        last_run: LastRun,
        revisions: &[TemplateRevision],
        template: &ContainerResources,
        seen: Option<Timestamp>,
    ) {
        let first_new = revisions.iter().rposition(|revision| !last_run.precedes(revision)).map_or(0, |old| old + 1);
        let (older, newer) = revisions.split_at(first_new);
        let found = last_run.found_revision(older, newer);
        let releases = releases::with_first_releases(newer, Some(last_run.started));

        let mut reverts = Vec::new();
        for timeline in &mut self.values {
            // An adoption edits a ReplicaSet in place, so the revision that the run has found may have changed.
            if let Some(values) = found.and_then(|revision| revision.template.get(&timeline.slot.container)) {
                timeline.see_edited_revision(timeline.amount_of(values));
            }
            let sightings = timeline.sightings(&releases, template, seen);
            reverts.extend(timeline.see_templates(&sightings, last_run.number));
        }
        for revert in reverts {
            self.add_revert(revert);
        }
    }

    /// Folds a run that leaves the record, and drops what no question needs.
    pub(crate) fn compact(&mut self, run: &RunSummary, denied_runs: &BTreeSet<u32>) {
        self.add_run(run);
        self.changes = Changes::default();
        self.lowered.retain(|run, _| denied_runs.contains(run));
        self.values.iter_mut().for_each(ValueTimeline::prune);
    }

    /// The runs for which `allow` can still matter.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &period::RunId> {
        let of_periods = self.iter().flat_map(|timeline| &timeline.periods).filter_map(|period| period.run.as_ref());
        let of_holds = self.iter().flat_map(|timeline| &timeline.holds).map(|hold| &hold.run);
        let of_holds = of_holds.filter(|run| run.author() != Author::Release);
        of_periods.map(|run| &run.id).chain(of_holds).chain(self.rejections.iter().map(|rejection| &rejection.run))
    }

    fn lift_allowed(&mut self, history: &CompactedHistory) {
        self.rejections
            .retain(|rejection| !rejection.is_withdrawal() || !history.allowed_runs.contains(&rejection.run.number));
        for ValueTimeline { slot, holds, .. } in &mut self.values {
            holds.retain(|hold| !hold.is_lifted(slot, history));
        }
    }
}

#[cfg(test)]
mod properties;
#[cfg(test)]
pub(crate) mod story;
#[cfg(test)]
mod tests;
