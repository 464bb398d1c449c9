//! Which amount to write for each request and limit, by the runs alone.
//!
//! The timelines cannot answer that. They follow the cluster, where a release or new pods end a period. A manifest may be
//! ahead of the cluster or behind it, and must still get a validated value, and lose a rejected one.
//!
//! One request starts at 100m:
//!
//! | after | validated | undone | a template with 40m is restored to |
//! |---|---|---|---|
//! | run 1 validates 50m | 50m, by run 1 | | |
//! | run 2 tries 40m, and is rolled back | 50m, by run 1 | 40m, which was 50m before | 50m |
//! | run 3 validates 60m | 60m, by run 3 | the same, replaced by run 3 | nothing: 40m may now be a release |
//! | run 4 validates 40m | 40m, by run 4 | | nothing |

use std::collections::{BTreeMap, BTreeSet};

use super::live::{Facts, is_on_pod};
use super::timeline::retained::{baselines, changes_no_pod, is_target_of};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::template_revision::{TemplateRevision, is_released_after};
use crate::core::record::journal::{Run, RunSummary};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::retained::RetainedRuns;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Ledger {
    /// Each slot's last validated value.
    pub validated: BTreeMap<Slot, Validated>,
    /// Oldest first.
    undone: Vec<Undone>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Validated {
    pub amount: u64,
    /// The number of the run that validated it.
    pub run: u32,
}

/// A run whose values did not last, without those that a later run has validated.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Undone {
    run: u32,
    fate: Fate,
    changes: BTreeMap<Slot, Change>,
    /// See [`is_part_deliberate`].
    is_part_deliberate: bool,
    /// See [`RunStarted::only_lacked_room`](crate::core::record::journal::RunStarted::only_lacked_room).
    only_lacked_room: bool,
}

/// What became of the values of a run that does not count as validated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    /// The run was aborted or superseded before its last step passed.
    Abandoned,
    /// It was rolled back before its last step passed.
    Failed,
    /// Its last step had passed, and then its values were taken back.
    Retracted,
    /// Its last step had passed, and then its rollback was aborted.
    AbandonedAfterPassing,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Change {
    tried: u64,
    /// The value before it, or before the undone runs that led to it.
    old: u64,
    /// The first later run that has validated another value. From then on, `tried` may be a deliberate release.
    replaced_by: Option<u32>,
}

/// The values that a rollback has restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The last run that was rolled back.
    pub run: u32,
    pub values: ContainerResources,
}

/// Selects the rejected values for which [`Ledger::restored`] returns the old ones.
#[derive(Clone, Copy)]
pub(super) enum Rejected<'a> {
    All,
    /// Those that no later run has replaced.
    Unreplaced,
    /// The unreplaced ones that the template has.
    InTemplate(&'a ContainerResources),
    /// The unreplaced ones that a manifest has, and replaced ones if it was last written before their replacement.
    InManifest {
        manifest: &'a ContainerResources,
        /// The last run whose values were written to it.
        committed: Option<u32>,
        /// The validated values that stand. They are written over a replaced value anyway.
        standing: &'a ContainerResources,
    },
}

impl Fate {
    fn of(run: &RunSummary) -> Self {
        let has_passed = run.has_passed();
        let is_rolled_back = run.outcome.cause().is_some();
        let is_superseded = matches!(run.outcome, RunOutcome::Superseded { .. });
        if has_passed && (is_rolled_back || is_superseded) {
            Self::Retracted
        } else if has_passed {
            Self::AbandonedAfterPassing
        } else if is_rolled_back {
            Self::Failed
        } else {
            Self::Abandoned
        }
    }

    const fn has_passed(self) -> bool {
        matches!(self, Self::Retracted | Self::AbandonedAfterPassing)
    }

    /// Whether the values were taken back. Otherwise they were only left unvalidated.
    const fn is_rejection(self) -> bool {
        matches!(self, Self::Failed | Self::Retracted)
    }
}

/// Whether a template that has only some values of a rolled-back run has chosen them. If they were deployed before the
/// rollback, a hotfix of the others says nothing about them.
pub(crate) fn is_part_deliberate(run: &RunSummary, revisions: &[TemplateRevision]) -> bool {
    !run.has_passed() || run.started.target.settings().any(|tried| is_released_after(revisions, &tried, run.ended))
}

/// Drops the old limits that are below a request which has been raised since. The other values can still go back.
pub(crate) fn within_limits(mut old: ContainerResources, current: &ContainerResources) -> ContainerResources {
    for (name, values) in &mut old {
        let current = current.get(name).copied().unwrap_or_default();
        while let Some((_, limit)) = current.overlaid(values).without_zero_limits().request_above_limit()
            && values.get(limit).is_some()
        {
            values.set(limit, None);
        }
    }
    old.retain(|_, values| !values.is_empty());
    old
}

/// The numbers of the runs that have last validated a value.
pub(crate) fn runs_with_validated_values(runs: &[RunSummary]) -> BTreeSet<u32> {
    Ledger::of(runs).validated.values().map(|validated| validated.run).collect()
}

/// The validated values of the `earlier` runs that stand once `run` is rolled back. Of those that it undoes, only the ones
/// that its pods had count.
pub(crate) fn left_by_earlier_runs(run: &Run, earlier: &[RunSummary]) -> ContainerResources {
    let summary = run.summary(run.started.run, run.at);
    // Such a task names the amounts to restore.
    let returns_to_baselines = run.started.task.before().is_none();

    let mut left = ContainerResources::new();
    for (slot, last) in Ledger::of(earlier).validated {
        let before =
            inherited(&summary, earlier, &slot).filter(|one| one.run != run.started.run && returns_to_baselines);
        if let Some(Validated { amount, .. }) = if run.undoes(&slot) { before } else { Some(last) } {
            left.set(Setting { slot, amount });
        }
    }
    left
}

impl Ledger {
    /// `runs` is oldest first.
    pub(super) fn of(runs: &[RunSummary]) -> Self {
        let mut ledger = Self::default();
        for (index, run) in runs.iter().enumerate() {
            if run.is_validated() { ledger.validate(run, &runs[..index]) } else { ledger.undo(run, &runs[..index]) }
        }
        ledger
    }

    /// Notes the undone runs of which a later release has brought some values.
    pub(super) fn with_releases(mut self, runs: &[RunSummary], revisions: &[TemplateRevision]) -> Self {
        for undone in &mut self.undone {
            let Some(run) = RetainedRuns(runs).get(undone.run) else { continue };
            undone.is_part_deliberate = is_part_deliberate(run, revisions);
        }
        self
    }

    /// A raise that has lacked room is rejected after all while a pod finds no node.
    pub(super) fn with_pods(mut self, pods: &[&PodView]) -> Self {
        if pods.iter().any(|pod| pod.unschedulable.is_some()) {
            self.undone.iter_mut().for_each(|undone| undone.only_lacked_room = false);
        }
        self
    }

    /// An undo does not bring back an earlier cut that the pods have lost, as after `helm rollback`. It returns to the
    /// template's amount, which the pods now have.
    pub(super) fn without_lost_cuts(mut self, facts: &Facts<'_>) -> Self {
        for undone in &mut self.undone {
            let Some(run) = RetainedRuns(facts.runs).get(undone.run) else { continue };
            // Such a task names the amounts to restore.
            if run.started.task.before().is_some() || facts.pods.is_empty() {
                continue;
            }

            for (slot, change) in &mut undone.changes {
                let Some(amount) = run.started.template.given(slot) else { continue };
                let original = Setting { slot: slot.clone(), amount };
                let is_back = facts.template.gives(&original) && facts.pods.iter().all(|pod| is_on_pod(pod, &original));
                if is_back && amount > change.old && amount != change.tried {
                    change.old = amount;
                }
            }
        }
        self
    }

    /// A run decides on every slot of its containers: it validates its target, and the other slots keep only what its
    /// pods have [`inherited`].
    fn validate(&mut self, run: &RunSummary, earlier: &[RunSummary]) {
        let has_selected_pods = !run.baselines.is_empty();
        for (container, target) in &run.started.target {
            for key in ResourceKey::ALL {
                let slot = Slot { container: container.clone(), key };
                let validated = match target.get(key) {
                    Some(amount) => Some(Validated { amount, run: run.started.run }),
                    None if has_selected_pods => inherited(run, earlier, &slot),
                    None => continue,
                };
                let Some(validated) = validated else {
                    self.validated.remove(&slot);
                    continue;
                };
                // A rejection outlasts the earlier value that its rollback has restored.
                if validated.run == run.started.run {
                    self.overrule_undone(run, &slot, validated.amount);
                }
                self.validated.insert(slot, validated);
            }
        }
    }

    /// The run has validated this amount. Undone runs that tried it are forgotten, and those that tried another are
    /// replaced.
    fn overrule_undone(&mut self, run: &RunSummary, slot: &Slot, amount: u64) {
        self.forget_undone(slot, amount);
        for change in self.undone.iter_mut().filter_map(|undone| undone.changes.get_mut(slot)) {
            // The run that adopts the restored value ends the undo only if it succeeds.
            if change.old != amount || run.outcome == RunOutcome::Persisted {
                change.replaced_by.get_or_insert(run.started.run);
            }
        }
    }

    fn forget_undone(&mut self, slot: &Slot, tried: u64) {
        for undone in &mut self.undone {
            if undone.changes.get(slot).is_some_and(|change| change.tried == tried) {
                undone.changes.remove(slot);
            }
        }
    }

    fn undo(&mut self, run: &RunSummary, earlier: &[RunSummary]) {
        for edit in run.undone_edits.settings() {
            self.validated.remove(&edit.slot);
            let before_edits = inherited(run, earlier, &edit.slot).filter(|validated| validated.run != run.started.run);
            self.validated.extend(before_edits.map(|validated| (edit.slot, validated)));
        }
        let fate = Fate::of(run);
        let mut changes = BTreeMap::new();
        // No manifest gets an old value that the rollback has found dangerous.
        for tried in run.started.target.settings().filter(|tried| !run.started.keeps(&tried.slot)) {
            if let Some(change) = self.undo_setting(run, fate, &tried) {
                changes.insert(tried.slot, change);
            }
        }
        let only_lacked_room = run.started.only_lacked_room(&run.outcome, &run.steps);
        self.undone.push(Undone { run: run.started.run, only_lacked_room, fate, changes, is_part_deliberate: false });
        self.undo_runs_between(run, earlier);
    }

    /// After `--to-run`, the template or a manifest may have the amounts of any run since then.
    fn undo_runs_between(&mut self, run: &RunSummary, earlier: &[RunSummary]) {
        let task = &run.started.task;
        let Some((number, before)) = task.returns_to().zip(task.before()) else { return };
        let destination = RetainedRuns(earlier).get(number);
        let between = earlier.iter().filter(|other| other.started.run > number).map(|other| &other.started.target);

        for source in between.chain([&run.started.template]) {
            let mut changes = BTreeMap::new();
            for Setting { slot, .. } in run.started.target.settings().filter(|one| !run.started.keeps(&one.slot)) {
                let Some((tried, old)) = source.amount(&slot).zip(before.amount(&slot)) else { continue };
                if tried != old && !destination.is_some_and(|run| run.has_left_in_template(&slot, tried)) {
                    changes.insert(slot, Change { tried, old, replaced_by: None });
                }
            }
            self.undone.push(Undone {
                run: run.started.run,
                fate: Fate::of(run),
                changes,
                is_part_deliberate: false,
                only_lacked_room: false,
            });
        }
    }

    /// `None` if the run has changed nothing in this slot, or has only tried the validated value again.
    fn undo_setting(&mut self, run: &RunSummary, fate: Fate, tried: &Setting) -> Option<Change> {
        let slot = &tried.slot;
        if let Some(old) = run.started.task.before().and_then(|before| before.amount(slot)) {
            self.forget_undone(slot, old);
            return Some(Change { tried: tried.amount, old, replaced_by: None });
        }

        // What the template and all pods had before a validated run is what its rollback restores.
        if fate.has_passed()
            && let Some(in_template) = run.started.template.given(slot)
            && baselines(run, slot).all(|old| old == Some(in_template))
        {
            self.forget_undone(slot, in_template);
        }
        let olds = amounts_before(run, fate, slot).into_iter().map(|old| self.trace_back(slot, old));
        let olds = olds.filter(|old| *old != tried.amount).collect::<Vec<_>>();
        let most_frequent = *olds.first()?;
        let validated = self.validated.get(slot).map(|validated| validated.amount);
        let validated_old = validated.filter(|amount| olds.contains(amount));
        if run.started.template.is_return_from_cut(validated_old, tried) {
            return None;
        }
        if fate == Fate::Retracted && validated_old.is_none() {
            // The rollback does not lead back to the validated value.
            self.validated.remove(slot);
        } else if validated == Some(tried.amount) {
            return None;
        }
        Some(Change { tried: tried.amount, old: validated_old.unwrap_or(most_frequent), replaced_by: None })
    }

    /// What `amount` has replaced, if it is only that of an undone run.
    fn trace_back(&self, slot: &Slot, amount: u64) -> u64 {
        let mut changes = self.undone.iter().rev().filter_map(|undone| undone.changes.get(slot));
        let change = changes.find(|change| change.tried == amount && change.replaced_by.is_none());
        change.map_or(amount, |change| change.old)
    }

    /// The old values for the selected rejected ones. Of two runs on one slot, the later counts.
    pub(super) fn restored(&self, selection: Rejected<'_>) -> Option<Restored> {
        let mut last_run = None;
        let mut values = ContainerResources::new();
        for undone in self.undone.iter().filter(|undone| undone.fate.is_rejection()) {
            for old in selection.old_values(undone) {
                last_run = last_run.max(Some(undone.run));
                values.set(old);
            }
        }
        if let Rejected::InTemplate(source) | Rejected::InManifest { manifest: source, .. } = selection {
            values = within_limits(values, source);
        }
        Some(Restored { run: last_run.filter(|_| !values.is_empty())?, values })
    }
}

impl Rejected<'_> {
    /// The old values for the selected changes of one run.
    fn old_values(self, undone: &Undone) -> Vec<Setting> {
        if undone.only_lacked_room && matches!(self, Self::InTemplate(_) | Self::InManifest { .. }) {
            return Vec::new();
        }

        let changes = undone.changes.iter().filter(|(slot, change)| self.is_in_force(undone.run, slot, change));
        let mut changes = changes.collect::<Vec<_>>();
        if let Self::InTemplate(source) | Self::InManifest { manifest: source, .. } = self {
            let current = |slot: &Slot| source.given(slot);
            if undone.is_part_deliberate && changes.iter().any(|(slot, change)| current(slot) == Some(change.old)) {
                return Vec::new();
            }
            changes.retain(|(slot, change)| current(slot) == Some(change.tried));
        }
        changes.into_iter().map(|(slot, change)| Setting { slot: slot.clone(), amount: change.old }).collect()
    }

    /// Whether the rejection of a change by this run still counts.
    fn is_in_force(self, run: u32, slot: &Slot, change: &Change) -> bool {
        let Some(replaced_by) = change.replaced_by else { return true };
        match self {
            Self::All => true,
            Self::Unreplaced | Self::InTemplate(_) => false,
            Self::InManifest { committed, standing, .. } => {
                let is_stale = committed.is_some_and(|committed| (run..replaced_by).contains(&committed));
                is_stale && standing.amount(slot).is_none()
            }
        }
    }
}

/// The value of an earlier run that a validated run's pods had, in a slot outside its target. A validated value stays if
/// some of them had it. The value of an aborted run is validated with this one if all of them had it. The newest counts.
fn inherited(run: &RunSummary, earlier: &[RunSummary], slot: &Slot) -> Option<Validated> {
    let candidates = baselines(run, slot).flatten().filter_map(|amount| {
        let setting = Setting { slot: slot.clone(), amount };
        let has_left_it =
            |source: &&RunSummary| (source.is_validated() || source.leaves_values()) && is_target_of(source, &setting);
        let source = earlier.iter().rfind(has_left_it)?;
        if source.is_validated() {
            Some(Validated { amount, run: source.started.run })
        } else if baselines(run, slot).all(|old| old == Some(amount)) {
            Some(Validated { amount, run: run.started.run })
        } else {
            None
        }
    });
    candidates.max_by_key(|validated| validated.run)
}

/// The amounts that an undone run has replaced in a slot, most frequent first.
fn amounts_before(run: &RunSummary, fate: Fate, slot: &Slot) -> Vec<u64> {
    let mut amounts = baselines(run, slot).flatten().collect::<Vec<_>>();
    // What a pod only happened to have is not for a manifest.
    if !fate.has_passed()
        && let Some(by_hand) = run.started.resized_by_hand.amount(slot)
    {
        let in_template = run.started.template.given(slot);
        amounts = amounts.into_iter().filter_map(|old| if old <= by_hand { in_template } else { Some(old) }).collect();
    }

    // Such a run only takes values into the template.
    if run.baselines.is_empty() || (changes_no_pod(run) && fate.has_passed()) {
        amounts.extend(run.started.template.given(slot));
    }
    amounts
}
