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

use super::live::Facts;
use super::timeline::retained::{baselines, is_target_of};
use super::undo_plan::{Past, UndoPlan, within_limits};
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::template_revision::{TemplateRevision, is_released_after};
use crate::core::record::journal::RunSummary;
use crate::core::record::run::outcome::RunOutcome;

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

/// A run whose values did not last.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Undone {
    run: u32,
    /// Without the amounts that a later run has validated.
    plan: UndoPlan,
    /// The first later run that has validated another amount. From then on, a tried one may be a deliberate release.
    replaced_by: BTreeMap<Slot, u32>,
    /// Its values were taken back. Otherwise they were only left unvalidated.
    is_rejected: bool,
    /// See [`is_part_deliberate`].
    is_part_deliberate: bool,
    /// It was a raise that has only lacked room, so a template with it moves the pods on purpose.
    only_lacked_room: bool,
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

/// Whether a template that has only some values of a rolled-back run has chosen them. If they were deployed before the
/// rollback, a hotfix of the others says nothing about them.
pub(crate) fn is_part_deliberate(run: &RunSummary, revisions: &[TemplateRevision]) -> bool {
    !run.has_passed() || run.started.target.settings().any(|tried| is_released_after(revisions, &tried, run.ended))
}

/// The numbers of the runs that have last validated a value.
pub(crate) fn runs_with_validated_values(runs: &[RunSummary]) -> BTreeSet<u32> {
    Ledger::of(runs, None).validated.values().map(|validated| validated.run).collect()
}

impl Ledger {
    /// `runs` is oldest first. `present` has the workload as it is now.
    pub(super) fn of(runs: &[RunSummary], present: Option<&Facts<'_>>) -> Self {
        let mut ledger = Self::default();
        for (index, run) in runs.iter().enumerate() {
            if run.is_validated() {
                ledger.validate(run, &runs[..index]);
            } else {
                ledger.undo(run, &runs[..index], present);
            }
        }
        ledger
    }

    /// The plans of the undone runs whose amounts in this slot no later run has replaced, newest first.
    pub(super) fn open_plans(&self, slot: &Slot) -> impl Iterator<Item = &UndoPlan> {
        self.undone.iter().rev().filter(|undone| !undone.replaced_by.contains_key(slot)).map(|undone| &undone.plan)
    }

    /// Whether a run has left this amount on the pods, without validating or rejecting it.
    pub(super) fn is_abandoned(&self, slot: &Slot, amount: u64) -> bool {
        self.undone.iter().rfind(|undone| undone.plan.replaces(slot, amount)).is_some_and(|undone| !undone.is_rejected)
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
        for undone in &mut self.undone {
            // The run that adopts the restored value ends the undo only if it succeeds.
            let is_restored = undone.plan.old_values().any(|old| old.slot == *slot && old.amount == amount);
            if !is_restored || run.outcome == RunOutcome::Persisted {
                undone.replaced_by.entry(slot.clone()).or_insert(run.started.run);
            }
        }
    }

    fn forget_undone(&mut self, slot: &Slot, tried: u64) {
        self.undone.iter_mut().for_each(|undone| undone.plan.spare(slot, tried));
    }

    /// Adds a run that does not count as validated, and returns its plan.
    pub(super) fn undo(&mut self, run: &RunSummary, earlier: &[RunSummary], present: Option<&Facts<'_>>) -> &UndoPlan {
        for edit in run.undone_edits.settings() {
            self.validated.remove(&edit.slot);
            let before_edits = inherited(run, earlier, &edit.slot).filter(|validated| validated.run != run.started.run);
            self.validated.extend(before_edits.map(|validated| (edit.slot, validated)));
        }
        for Setting { slot, .. } in run.started.target.settings().filter(|tried| !run.started.keeps(&tried.slot)) {
            if let Some(amount) = accepted_before(run, &slot) {
                self.forget_undone(&slot, amount);
            }
        }

        let plan = UndoPlan::of_run(run, &Past { earlier, ledger: self, present });
        let is_superseded = matches!(run.outcome, RunOutcome::Superseded { .. });
        let is_rejected = run.outcome.cause().is_some() || (run.has_passed() && is_superseded);

        // A validated value ends if the rollback does not lead back to it.
        if is_rejected && run.has_passed() && run.started.task.before().is_none() {
            for old in plan.old_values() {
                self.validated.retain(|slot, validated| *slot != old.slot || validated.amount == old.amount);
            }
        }

        let lacks_node = present.is_some_and(|facts| facts.pods.iter().any(|pod| pod.unschedulable.is_some()));
        let undone = Undone {
            run: run.started.run,
            plan,
            replaced_by: BTreeMap::new(),
            is_rejected,
            is_part_deliberate: present.is_some_and(|facts| is_part_deliberate(run, facts.revisions)),
            only_lacked_room: run.started.only_lacked_room(&run.outcome, &run.steps) && !lacks_node,
        };
        &self.undone.push_mut(undone).plan
    }

    /// The old values for the selected rejected ones. Of two runs on one slot, the later counts.
    pub(super) fn restored(&self, selection: Rejected<'_>) -> Option<Restored> {
        let mut last_run = None;
        let mut values = ContainerResources::new();
        for undone in self.undone.iter().filter(|undone| undone.is_rejected) {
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
        let is_in_force = |old: &Setting| self.is_in_force(undone, &old.slot);
        let (Self::InTemplate(source) | Self::InManifest { manifest: source, .. }) = self else {
            return undone.plan.old_values().filter(is_in_force).collect();
        };

        let has_chosen_some =
            undone.is_part_deliberate && undone.plan.old_values().filter(is_in_force).any(|old| source.gives(&old));
        if undone.only_lacked_room || has_chosen_some {
            return Vec::new();
        }
        undone.plan.replacing(source).filter(is_in_force).collect()
    }

    /// Whether the run's rejection of a value still counts.
    fn is_in_force(self, undone: &Undone, slot: &Slot) -> bool {
        let Some(&replaced_by) = undone.replaced_by.get(slot) else { return true };
        match self {
            Self::All => true,
            Self::Unreplaced | Self::InTemplate(_) => false,
            Self::InManifest { committed, standing, .. } => {
                let is_stale = committed.is_some_and(|committed| (undone.run..replaced_by).contains(&committed));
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

/// The amount that the run's rollback restores, even if an earlier run has rejected it: one that its task names, or that
/// the template and all pods had before it passed.
fn accepted_before(run: &RunSummary, slot: &Slot) -> Option<u64> {
    let named = run.started.task.before().and_then(|before| before.amount(slot));
    let in_template = run.started.template.given(slot).filter(|_| run.has_passed());
    named.or_else(|| in_template.filter(|amount| baselines(run, slot).all(|old| old == Some(*amount))))
}
