//! Which values of a workload stand, and what is left to do. Every command that keeps values or reports on them asks here.
//!
//! `ledger` replays the runs, and `live` compares each validated value with the template and the pods.

mod lapse;
mod ledger;
mod live;
mod proposal;

use std::collections::{BTreeMap, BTreeSet};

pub use self::lapse::{Lapse, LapseReason};
use self::ledger::Ledger;
pub use self::ledger::Restored;
pub(crate) use self::live::{Facts, pod_has};
pub(crate) use self::proposal::Verdict;
use super::journal::{Record, Run, RunSummary, Stage};
use super::model::pod::PodView;
use super::model::resize;
use super::model::resources::{ContainerResources, ResourceKey, entries, from_entries, restrict_to_keys, value_of};
use super::model::workload::{WorkloadRef, WorkloadView};
use super::preflight::eligibility::has_older_template;
use super::preflight::error::ValuesError;
use super::run::outcome::RunOutcome;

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

/// The values of a manifest that no run has seen, and that are above those that would replace them. They may be a release
/// or an old difference from the cluster; in doubt, the higher value is the safe one. There are none once the record has
/// dropped its oldest run, which may have seen them.
pub(crate) fn unseen_raises(
    record: &Record,
    manifest: &ContainerResources,
    values: &ContainerResources,
) -> ContainerResources {
    let runs = record.all_runs();
    let is_whole = runs.first().is_some_and(|run| run.started.run == 1);
    from_entries(entries(manifest).filter(|value @ (name, key, amount)| {
        is_whole
            && value_of(values, name, *key).is_some_and(|own| own < *amount)
            && !runs.iter().any(|run| had_before(run, *value) || is_target_of(run, *value))
    }))
}

/// The values of a manifest that the run did not start from, and that no run has tried.
pub(crate) fn foreign_values(record: &Record, run: &RunSummary, manifest: &ContainerResources) -> ContainerResources {
    let runs = record.all_runs();
    let is_known = |value| had_before(run, value) || runs.iter().any(|run| is_target_of(run, value));
    from_entries(entries(manifest).filter(|value| !is_known(*value)))
}

fn is_target_of(run: &RunSummary, (name, key, value): live::Value<'_>) -> bool {
    value_of(&run.started.target, name, key) == Some(value)
}

/// Whether the template or a pod had the value when the run started.
fn had_before(run: &RunSummary, (name, key, value): live::Value<'_>) -> bool {
    value_of(&run.started.template, name, key) == Some(value)
        || ledger::baselines(run, name, key).any(|old| old == Some(value))
}

impl Standing {
    /// `workload` is `None` if it is gone. `pods` may include pods of other workloads.
    pub fn of<'a>(record: &Record, workload: Option<&WorkloadView>, pods: impl Iterator<Item = &'a PodView>) -> Self {
        let is_live =
            |pod: &&PodView| workload.is_some_and(|workload| workload.owns(pod)) && resize::gone_reason(pod).is_none();
        let (pods, none) = (pods.filter(is_live).collect::<Vec<_>>(), ContainerResources::new());
        let runs =
            record.compacted.runs.iter().cloned().chain(record.run.as_ref().and_then(settled)).collect::<Vec<_>>();
        let template = workload.map_or(&none, |workload| &workload.template);
        let mut standing =
            Self::of_facts(&Facts { runs: &runs, denied: &record.compacted.denied, template, pods: &pods });
        if let Some(run) = record.active().filter(|run| !run.is_validated()) {
            standing.add_lapses(&run.started.target, run.started.run, &LapseReason::Unfinished, |_| true);
        }
        standing
    }

    pub(crate) fn of_facts(facts: &Facts<'_>) -> Self {
        let ledger = Ledger::of(facts.runs);
        let mut standing =
            Self { restored: ledger.restored(Some(facts.template), |_, _| false), ledger, ..Self::default() };
        let names = standing.ledger.validated.keys().map(|(name, _)| name.clone()).collect::<BTreeSet<_>>();
        for name in &names {
            standing.judge_container(name, facts);
        }
        for run in facts.runs.iter().filter(|run| !run.is_validated()) {
            let reason =
                if run.outcome.cause().is_some() { LapseReason::RolledBack } else { LapseReason::NeverValidated };
            standing.add_lapses(&run.started.target, run.started.run, &reason, |earlier| !earlier.was_validated());
        }
        let is_lacking = |value: &live::Value<'_>| facts.pods.iter().any(|pod| !pod_has(pod, *value));
        standing.lacking = from_entries(entries(&standing.values()).filter(is_lacking));
        standing.todo = standing.find_todo(facts);
        standing
    }

    /// The values of a container's last validated run stand or lapse together, and take those of earlier runs with them.
    fn judge_container(&mut self, name: &String, facts: &Facts<'_>) {
        let judge = |key| {
            let (value, run) = *self.ledger.validated.get(&(name.clone(), key))?;
            let is_restored =
                self.restored.as_ref().is_some_and(|restored| value_of(&restored.values, name, key).is_some());
            Some((run, (name, key, value), facts.lapse((name, key, value), run, is_restored)))
        };
        let judged = ResourceKey::ALL.into_iter().filter_map(judge).collect::<Vec<_>>();
        let last = judged.iter().map(|(run, ..)| *run).max().unwrap_or_default();
        let reasons = judged.iter().filter(|(run, ..)| *run == last).filter_map(|(.., reason)| reason.as_ref());
        let overtaking = reasons
            .clone()
            .filter_map(|reason| if let LapseReason::Overtaken(values) = reason { Some(values) } else { None });
        let overtaking = from_entries(overtaking.flat_map(entries));
        let reason = if overtaking.is_empty() {
            reasons.clone().next().cloned()
        } else {
            Some(LapseReason::Overtaken(overtaking))
        };
        if let Some(reason) = reason {
            let values =
                judged.iter().filter(|(run, _, lapse)| *run == last || lapse.is_none()).map(|(_, value, _)| *value);
            self.lapsed.insert(name.clone(), Lapse { run: last, values: from_entries(values), reason });
            return;
        }
        for (run, (_, key, value), _) in judged.into_iter().filter(|(.., lapse)| lapse.is_none()) {
            self.validated.entry(run).or_default().entry(name.clone()).or_default().set(key, Some(value));
        }
    }

    /// Gives the target's containers this reason, unless they have values or a reason that it may not replace.
    fn add_lapses(
        &mut self,
        target: &ContainerResources,
        run: u32,
        reason: &LapseReason,
        replaces: fn(&Lapse) -> bool,
    ) {
        for (name, values) in target {
            if self.validated.values().all(|values| !values.contains_key(name))
                && self.lapsed.get(name).is_none_or(replaces)
            {
                let values = [(name.clone(), *values)].into();
                self.lapsed.insert(name.clone(), Lapse { run, values, reason: reason.clone() });
            }
        }
    }

    fn find_todo(&self, facts: &Facts<'_>) -> Todo {
        let last = facts.runs.iter().rfind(|run| run.is_validated()).map(|run| run.started.run);
        let is_replaced = |lapse: &&Lapse| {
            Some(lapse.run) == last && matches!(lapse.reason, LapseReason::Reverted | LapseReason::Overtaken(_))
        };
        let replaced = self.lapsed.values().filter(is_replaced).flat_map(|lapse| entries(&lapse.values));
        let replaced = from_entries(replaced.filter(|value| !facts.is_in_template(*value)));
        // A template that lacks the keys is accepted by its other values.
        let whole = || from_entries(entries(facts.template).filter(|(name, ..)| replaced.contains_key(*name)));
        let accepted =
            Some(restrict_to_keys(facts.template, &replaced)).filter(|values| !values.is_empty()).unwrap_or_else(whole);
        if self.restored.is_some() {
            Todo::Restore
        } else if !accepted.is_empty() {
            Todo::Accept(accepted)
        } else if self.missing_from(facts.template).is_empty() {
            Todo::Nothing
        } else {
            Todo::Keep
        }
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

    /// Drops the values of injected containers if only they have outlasted a lapse. No template can keep them, so the
    /// lapse is why there is nothing to keep.
    #[must_use]
    pub(crate) fn for_template(mut self, template: &ContainerResources) -> Self {
        if !self.lapsed.is_empty() && !self.has_values_for(template) {
            self.validated.clear();
        }
        self
    }

    /// Whether values stand for a container of the template.
    pub(crate) fn has_values_for(&self, template: &ContainerResources) -> bool {
        self.values().keys().any(|name| template.contains_key(name))
    }

    /// The values that the template should have.
    pub fn values(&self) -> ContainerResources {
        self.values_with(self.restored.as_ref())
    }

    /// The validated values, and for other keys the restored ones.
    pub(crate) fn values_with(&self, restored: Option<&Restored>) -> ContainerResources {
        let restored = restored.map(|restored| &restored.values);
        from_entries(restored.into_iter().chain(self.validated.values()).flat_map(entries))
    }

    /// The values to write to a manifest that has every rejected value.
    pub(crate) fn values_with_all_restored(&self) -> ContainerResources {
        self.values_with(self.ledger.restored(None, |_, _| true).as_ref())
    }

    /// The values that rollbacks have restored, and that no later run has replaced.
    pub(crate) fn all_restored(&self) -> Option<Restored> {
        self.ledger.restored(None, |_, _| false)
    }

    /// The values that rollbacks have restored, where a manifest has the rejected ones. `committed` is the last run whose
    /// values were written to it.
    pub(crate) fn restored_in(&self, manifest: &ContainerResources, committed: Option<u32>) -> Option<Restored> {
        let validated = self.values_with(None);
        self.ledger.restored(Some(manifest), |(name, key), runs| {
            committed.is_some_and(|run| runs.contains(&run)) && value_of(&validated, name, *key).is_none()
        })
    }

    /// The values that the template lacks. An injected container is in no template.
    pub(crate) fn missing_from(&self, template: &ContainerResources) -> ContainerResources {
        let is_missing =
            |(name, key, value): &live::Value<'_>| template.get(*name).is_some_and(|own| own.get(*key) != Some(*value));
        from_entries(entries(&self.values()).filter(is_missing))
    }

    /// Whether deploying the values would replace pods that have them, and that no release is replacing anyway.
    pub(crate) fn needs_hold(&self, workload: &WorkloadView, pods: &[PodView]) -> bool {
        let missing = self.missing_from(&workload.template);
        let stays = |pod: &&PodView| {
            workload.owns(pod)
                && resize::gone_reason(pod).is_none()
                && !has_older_template(pod, workload.template_hash.as_deref())
        };
        pods.iter().filter(stays).any(|pod| entries(&missing).any(|value| pod_has(pod, value)))
    }

    /// Why no values stand: the reason of the last run. `None` if there has been no run.
    pub(crate) fn last_lapse(&self) -> Option<&Lapse> {
        self.lapsed.values().max_by_key(|lapse| lapse.run)
    }

    /// The refusal for a named workload without values.
    pub(crate) fn refusal(&self, workload: &WorkloadRef) -> ValuesError {
        ValuesError::NoneStand { workload: workload.clone(), lapse: self.last_lapse().cloned().map(Box::new) }
    }

    /// A note for each container whose validated values no longer stand.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let lapsed = self.lapsed.iter().filter(|(_, lapse)| lapse.was_validated());
        lapsed.map(|(name, lapse)| format!("container {name} is left out: {lapse}"))
    }
}

#[cfg(test)]
mod tests;
