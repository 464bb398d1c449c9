//! A workload's validated values, and what is left to do about them.
//!
//! The last run alone does not say which values a workload should have, because a rollback or a deploy may have
//! replaced them since. This module compares the record with the template and the pods. Every command that keeps values
//! or reports on them asks here, so that all commands agree.
//!
//! In this example, a request starts at 100m, and a GitOps tool deploys the template:
//!
//! | after | template | pods | validated value | [`Todo`] |
//! |---|---|---|---|---|
//! | run 1 validates 50m | 100m | 50m | 50m | `Keep` |
//! | 50m is deployed | 50m | 50m | 50m | `Nothing` |
//! | run 1 is rolled back | 50m | 100m | 100m, as restored | `Restore` |
//! | 100m is deployed, and run 2 validates 70m | 100m | 70m | 70m | `Keep` |
//! | a deploy sets 300m | 300m | 300m | none: 70m is overwritten | `Accept` 300m |
//!
//! [`timeline`] has the past of each value. `ledger` picks the values to write, and `live` compares each validated
//! value with the template and the pods.
//!
//! # Who answers what
//!
//! | question | answered by |
//! |---|---|
//! | Is a change a decrease? | `Direction::of`, and `lowered` for several values |
//! | Which decreases have led to this amount? | `Standing::cuts` |
//! | Has a deploy lowered a value, without any run? | `has_recent_cut`, from the revisions alone |
//! | Was a value deployed before its canary? | `EarlyDeploy::find` |
//! | Was a value denied, rolled back or reverted? | `ValueTimelines::rejections` |
//! | May `recommend` lower a value? | `ValueTimelines::holds` |
//! | What does a rollback undo, and which steps remain? | `Undo::of` in `core/rollout/undo/`, from `timeline/changes.rs` |
//! | To which amount does an undo return? | `UndoPlan` |
//! | Has git replaced a value, before any deploy? | `SourceHistory`, which only `commit` can read |
//! | Since when has a container had its values? | `RetainedRuns::time_in_force` |
//! | Which values and metrics is a canary compared with? | `RetainedRuns::trace` |
//! | Has a run tried a value, seen it or brought it? | `RetainedRuns` |
//! | What do the pods have that a new pod would lack? | `PodOnlyValues` |
//! | Which amount must a manifest get? | `Ledger` |
//!
//! `RetainedRuns` sees only the runs that the record still has, because its answers depend on single pods, and on runs
//! that repeat an amount.
//!
//! `Ledger` is separate from the timelines because the timelines follow the cluster, and a manifest may be ahead of the
//! cluster or behind it.

mod direction;
pub(crate) mod lapse;
mod ledger;
mod live;
mod manifest;
mod pod_only;
mod proposal;
pub(crate) mod source_history;
pub(crate) mod timeline;
pub(crate) mod undo_plan;
mod workload_facts;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::direction::{Direction, lowered, raised};
use self::lapse::ValuesError;
pub(crate) use self::lapse::{Lapse, LapseReason};
pub(crate) use self::ledger::Restored;
use self::ledger::{Ledger, Rejected};
pub(crate) use self::ledger::{is_part_deliberate, runs_with_validated_values};
use self::live::Facts;
pub(crate) use self::live::is_on_pod;
pub(crate) use self::manifest::{foreign_values, unseen_raises};
pub(crate) use self::proposal::ProposalVerdict;
use self::timeline::{Cut, ValueTimelines, without_old_releases};
pub(crate) use self::undo_plan::{UndoPlan, within_limits};
pub(crate) use self::workload_facts::WorkloadFacts;
use super::journal::{CompactedHistory, Record, Run, RunSummary, Stage};
use super::run::outcome::RunOutcome;
use crate::core::model::pod::{PodView, has_older_template};
use crate::core::model::resources::{ContainerResources, Setting, restrict_to_keys};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::KeptValue;
use crate::core::record::standing::pod_only::PodOnlyValues;
use crate::core::record::standing::timeline::retained::RetainedRuns;

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Standing {
    /// The validated values that stand, by the run that validated them.
    pub validated: BTreeMap<u32, ContainerResources>,
    /// The values that a rollback has restored, where the template still has the rejected ones.
    pub restored: Option<Restored>,
    /// The containers that a run was for, and that have no validated values that stand.
    pub lapsed: BTreeMap<String, Lapse>,
    /// The values that stand, and that a pod does not have.
    pub lacking: ContainerResources,
    pub todo: Todo,
    /// The template has rolled-back values, and no rollout has been validated since.
    pub(crate) is_undoing: bool,
    /// The validated values of pull requests that the template has never had.
    pub(crate) unmerged: ContainerResources,
    /// The validated values that a command has dropped.
    pub(crate) left_out: ContainerResources,
    pub(crate) pod_only: PodOnlyValues,
    /// The validated decreases that the template lacks, and that the pods had from another client before their run.
    pub(crate) uncompared: ContainerResources,
    pub(crate) timelines: ValueTimelines,
    ledger: Ledger,
}

/// What is left to do once the last run has ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Todo {
    #[default]
    Nothing,
    /// The template lacks validated values.
    Keep,
    /// The template has values that were rolled back.
    Restore,
    /// These values of the template have replaced those of the last validated run. A rollout of them accepts that.
    Accept(ContainerResources),
}

/// The run as it has ended or is about to. `None` while its steps are open.
fn settled(run: &Run) -> Option<RunSummary> {
    let outcome = match &run.stage {
        Stage::Ended { outcome, .. } => outcome.clone(),
        _ if run.is_validated() => RunOutcome::ValidatedWithoutPersistence,
        Stage::RollingBack { cause, is_abort: false, .. } => RunOutcome::RolledBack { cause: cause.clone() },
        Stage::RollingBack { .. }
        | Stage::Stepping { .. }
        | Stage::Pausing { .. }
        | Stage::Analyzing { .. }
        | Stage::Persisting { .. } => return None,
    };
    Some(RunSummary { outcome, ..run.summary(run.started.run, run.last_entry_at) })
}

/// A validated value, compared with the workload.
struct Judged {
    setting: Setting,
    /// The run that validated it.
    run: u32,
    /// `None` if it has lasted.
    lapse: Option<LapseReason>,
}

/// One reason for the values of a run: all that have overtaken them, or else the first reason.
fn common_reason<'a>(values: impl Iterator<Item = &'a Judged>) -> Option<LapseReason> {
    let reasons = values.filter_map(|value| value.lapse.as_ref()).collect::<Vec<_>>();
    let mut overtaking = ContainerResources::new();
    for reason in &reasons {
        if let LapseReason::Overtaken(values) = reason {
            values.settings().for_each(|setting| overtaking.set(setting));
        }
    }
    if overtaking.is_empty() { reasons.first().copied().cloned() } else { Some(LapseReason::Overtaken(overtaking)) }
}

impl Standing {
    /// For a workload that is gone, or cannot be read. Any other has [`WorkloadFacts::standing`].
    pub(crate) fn of_record_alone(record: &Record) -> Self {
        Self::of(record, None, &[])
    }

    /// As it will be once the run under way has ended as `last`. The state machine does not watch the revisions.
    pub(crate) fn after_run(
        last: RunSummary,
        history: &CompactedHistory,
        template: &ContainerResources,
        replicas: &[&PodView],
    ) -> Self {
        let runs = &[&history.runs[..], &[last]].concat();
        Self::of_facts(&Facts { runs, unfinished: None, history, revisions: &[], template, pods: replicas })
    }

    fn of(record: &Record, workload: Option<&WorkloadView>, replicas: &[&PodView]) -> Self {
        let runs =
            record.compacted.runs.iter().cloned().chain(record.run.as_ref().and_then(settled)).collect::<Vec<_>>();
        let no_template = ContainerResources::new();
        let template = workload.map_or(&no_template, |workload| &workload.template);
        let unfinished = record.active().filter(|run| settled(run).is_none());
        let unfinished = unfinished.map(|run| run.summary(run.started.run, run.last_entry_at));
        let mut standing = Self::of_facts(&Facts {
            runs: &runs,
            unfinished: unfinished.as_ref(),
            history: &record.compacted,
            template,
            revisions: workload.and_then(|workload| workload.revisions.as_deref()).unwrap_or_default(),
            pods: replicas,
        });
        if let Some(run) = record.active().filter(|run| !run.is_validated()) {
            standing.add_lapses(&run.started.target, run.started.run, &LapseReason::Unfinished);
        }
        standing
    }

    fn of_facts(facts: &Facts<'_>) -> Self {
        let ledger = Ledger::of(facts.runs, Some(facts));
        let restored = ledger.restored(Rejected::InTemplate(facts.template));
        let containers = ledger.validated.keys().map(|slot| slot.container.clone()).collect::<BTreeSet<_>>();
        let mut standing = Self { restored, timelines: ValueTimelines::of(facts), ledger, ..Self::default() };
        for container in &containers {
            standing.judge_container(container, facts);
        }
        for run in facts.runs.iter().filter(|run| !run.is_validated()) {
            let reason =
                if run.outcome.cause().is_some() { LapseReason::RolledBack } else { LapseReason::NeverValidated };
            standing.add_lapses(&run.started.target, run.started.run, &reason);
        }
        let is_lacking = |setting: &Setting| facts.pods.iter().any(|pod| !is_on_pod(pod, setting));
        let values = standing.values();
        standing.lacking = values.settings().filter(is_lacking).collect();
        standing.todo = standing.find_todo(facts);
        standing.unmerged = standing.find_unmerged(facts);
        standing.pod_only = PodOnlyValues::of(facts);
        standing.uncompared = standing.find_uncompared(facts);
        standing.is_undoing = standing.restored.as_ref().is_some_and(|restored| {
            RetainedRuns(facts.runs).validated_after(restored.run).all(|run| run.started.task.is_adoption())
        });
        standing
    }

    fn find_unmerged(&self, facts: &Facts<'_>) -> ContainerResources {
        let of_branches = facts.runs.iter().filter(|run| run.started.is_from_git());
        let validated =
            of_branches.filter_map(|run| self.validated.get(&run.started.run)).flat_map(ContainerResources::settings);
        let undeployed = validated.filter(|value| !facts.template.gives(value) && !self.is_restored(value));
        undeployed.collect()
    }

    fn is_restored(&self, value: &Setting) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.values.has(value))
    }

    /// Drops the restored values that an undo must not write.
    #[must_use]
    pub(crate) fn keeping(mut self, kept: &[KeptValue]) -> Self {
        if let Some(restored) = &mut self.restored {
            restored.values =
                restored.values.settings().filter(|value| kept.iter().all(|kept| kept.slot != value.slot)).collect();
        }
        self
    }

    /// Drops these validated values.
    #[must_use]
    pub(crate) fn without(mut self, dropped: &ContainerResources) -> Self {
        for values in self.validated.values_mut() {
            *values = values.settings().filter(|value| !dropped.has(value)).collect();
        }
        self.validated.retain(|_, values| !values.is_empty());
        self.left_out = self.left_out.settings().chain(dropped.settings()).collect();
        self
    }

    /// The values of a container's last validated run stand or lapse together, and take those of earlier runs with them.
    fn judge_container(&mut self, container: &str, facts: &Facts<'_>) {
        let judged = self.judge_values(container, facts);
        let Some(last_run) = judged.iter().map(|value| value.run).max() else { return };
        if let Some(reason) = common_reason(judged.iter().filter(|value| value.run == last_run)) {
            let lapsing = judged.into_iter().filter(|value| value.run == last_run || value.lapse.is_none());
            let values = lapsing.map(|value| value.setting).collect();
            self.lapsed.insert(container.to_owned(), Lapse { run: last_run, values, reason });
            return;
        }
        for value in judged.into_iter().filter(|value| value.lapse.is_none()) {
            self.validated.entry(value.run).or_default().set(value.setting);
        }
    }

    /// Judges each validated value of the container on its own.
    fn judge_values(&self, container: &str, facts: &Facts<'_>) -> Vec<Judged> {
        let none_restored = ContainerResources::new();
        let restored = self.restored.as_ref().map_or(&none_restored, |restored| &restored.values);
        let own = self.ledger.validated.iter().filter(|(slot, _)| slot.container == container);
        let judged = own.map(|(slot, validated)| {
            let setting = Setting { slot: slot.clone(), amount: validated.amount };
            let lapse = facts.lapse(&setting, validated.run, restored, &self.timelines);
            Judged { setting, run: validated.run, lapse }
        });
        judged.collect()
    }

    /// Gives the reason of an unvalidated run to those of its containers that have no values. Why validated values have
    /// lapsed matters more, unless the run is unfinished.
    fn add_lapses(&mut self, target: &ContainerResources, run: u32, reason: &LapseReason) {
        for (name, values) in target {
            let has_values = self.validated.values().any(|values| values.contains_key(name));
            let keeps_reason =
                *reason != LapseReason::Unfinished && self.lapsed.get(name).is_some_and(Lapse::was_validated);
            if !has_values && !keeps_reason {
                let values = [(name.clone(), *values)].into();
                self.lapsed.insert(name.clone(), Lapse { run, values, reason: reason.clone() });
            }
        }
    }

    fn find_todo(&self, facts: &Facts<'_>) -> Todo {
        if self.restored.is_some() {
            return Todo::Restore;
        }
        let replacements = self.replacements(facts);
        if !replacements.is_empty() {
            Todo::Accept(replacements)
        } else if self.missing_from(facts.template).is_empty() {
            Todo::Nothing
        } else {
            Todo::Keep
        }
    }

    /// The values of the template that a release or a revert has put in place of those of the last validated run.
    fn replacements(&self, facts: &Facts<'_>) -> ContainerResources {
        let last_run = facts.runs.iter().rfind(|run| run.is_validated()).map(|run| run.started.run);
        let is_replaced = |lapse: &&Lapse| {
            Some(lapse.run) == last_run && matches!(lapse.reason, LapseReason::Reverted | LapseReason::Overtaken(_))
        };
        let lapsed = self.lapsed.values().filter(is_replaced).flat_map(|lapse| lapse.values.settings());
        let replaced =
            lapsed.filter(|setting| !facts.template.gives(setting) && !facts.has_undo_left(&setting.slot, last_run));
        let replaced = replaced.collect::<ContainerResources>();
        let in_same_slots = restrict_to_keys(facts.template, &replaced);
        if !in_same_slots.is_empty() {
            return in_same_slots;
        }
        // A template that lacks the keys is accepted by its other values.
        facts.template.settings().filter(|setting| replaced.contains_key(&setting.slot.container)).collect()
    }

    /// Takes up the reverted values of the last run again, for a user who has named the workload.
    #[must_use]
    pub fn revived(mut self, record: &Record) -> Self {
        let last = record.run.as_ref().map(|run| run.started.run);
        let is_revived = |lapse: &Lapse| lapse.reason == LapseReason::Reverted && Some(lapse.run) == last;
        for (_, lapse) in self.lapsed.extract_if(.., |_, lapse| is_revived(lapse)) {
            self.validated.entry(lapse.run).or_default().extend(lapse.values);
        }
        self
    }

    /// What a manifest or the template is to get. An undo carries nothing else.
    ///
    /// Drops the values of injected containers if only they have outlasted a lapse. No template can keep them, so the
    /// lapse is why there is nothing to keep.
    #[must_use]
    pub(crate) fn for_template(mut self, template: &ContainerResources) -> Self {
        if self.is_undoing {
            let validated = self.values_with(None);
            let others =
                validated.settings().filter(|value| !template.gives(value) && !self.is_restored(value)).collect();
            self = self.without(&others);
        }
        if !self.lapsed.is_empty() && !self.has_values_for(template) {
            self.validated.clear();
        }
        self
    }

    /// Whether values stand for a container of the template.
    pub(crate) fn has_values_for(&self, template: &ContainerResources) -> bool {
        self.values().keys().any(|name| template.contains_key(name))
    }

    /// The cuts that have led to each value that stands or is in force. Ordered by container, key and time.
    pub(crate) fn cuts(&self, now: jiff::Timestamp) -> Vec<Cut> {
        let validated = self.values_with(None);
        let mut cuts = Vec::new();
        for timeline in self.timelines.iter() {
            let Some(current) = timeline.current() else { continue };
            let amount = validated.amount(&timeline.slot).or(current.amount);
            cuts.extend(amount.into_iter().flat_map(|amount| without_old_releases(timeline.cuts_to(amount), now)));
            // An aborted or unfinished run may have lowered it further.
            if current.amount != amount
                && current.is_set_by_run()
                && let Some(in_force) = current.amount
            {
                cuts.extend(timeline.cuts_to(in_force).into_iter().filter(|cut| cut.by.run() == current.run_number()));
            }
        }
        cuts
    }

    /// The values that the template should have.
    pub fn values(&self) -> ContainerResources {
        self.values_with(self.restored.as_ref())
    }

    /// The validated values, and for other keys the restored ones.
    pub(crate) fn values_with(&self, restored: Option<&Restored>) -> ContainerResources {
        let restored = restored.map(|restored| &restored.values);
        restored.into_iter().chain(self.validated.values()).flat_map(ContainerResources::settings).collect()
    }

    /// The values to write to a manifest that has every rejected value.
    pub(crate) fn values_with_all_restored(&self) -> ContainerResources {
        self.values_with(self.ledger.restored(Rejected::All).as_ref())
    }

    /// The values that rollbacks have restored, and that no later run has replaced.
    pub(crate) fn all_restored(&self) -> Option<Restored> {
        self.ledger.restored(Rejected::Unreplaced)
    }

    /// The values that rollbacks have restored, where a manifest has the rejected ones. `committed` is the last run whose
    /// values were written to it.
    pub(crate) fn restored_in(&self, manifest: &ContainerResources, committed: Option<u32>) -> Option<Restored> {
        let standing = self.values_with(None);
        self.ledger.restored(Rejected::InManifest { manifest, committed, standing: &standing })
    }

    /// The values that the template lacks. An injected container is in no template.
    pub(crate) fn missing_from(&self, template: &ContainerResources) -> ContainerResources {
        let mut missing = self.values();
        for (name, values) in &mut missing {
            *values = template.get(name).map_or_default(|own| own.lacking(values));
        }
        missing.retain(|_, values| !values.is_empty());
        missing
    }

    /// These values, and the raises that stand, which the pods would lose with a change of the template.
    pub(crate) fn beside_raises(
        &self,
        values: &ContainerResources,
        template: &ContainerResources,
    ) -> ContainerResources {
        raised(&self.missing_from(template), [template]).settings().chain(values.settings()).collect()
    }

    /// Whether deploying the values would replace pods that have them, and that no release is replacing anyway.
    pub(crate) fn needs_hold(&self, workload: &WorkloadView, pods: &[PodView]) -> bool {
        let missing = self.missing_from(&workload.template);
        let stays = |pod: &&PodView| workload.has_replica(pod) && !has_older_template(pod, workload.current_template());
        pods.iter().filter(stays).any(|pod| missing.settings().any(|setting| is_on_pod(pod, &setting)))
    }

    /// Why no values stand: the reason of the last run. `None` if there has been no run.
    pub(crate) fn last_lapse(&self) -> Option<&Lapse> {
        self.lapsed.values().max_by_key(|lapse| lapse.run)
    }

    /// The refusal for a named workload without values.
    pub(crate) fn refusal(&self, workload: &WorkloadRef) -> ValuesError {
        ValuesError::NoneStand {
            workload: workload.clone(),
            on_pods: self.unvalidated(&self.pod_only.by_hand),
            lapse: self.last_lapse().cloned().map(Box::new),
        }
    }

    /// A note for each container whose validated values no longer stand.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let lapsed = self.lapsed.iter().filter(|(_, lapse)| lapse.was_validated());
        lapsed.map(|(name, lapse)| format!("container {name} is left out: {lapse}"))
    }
}

#[cfg(test)]
mod tests;
