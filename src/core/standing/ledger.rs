//! What the runs of a record say about each request and limit, without regard to the cluster.

use std::collections::BTreeMap;
use std::ops::Range;

use super::is_target_of;
use crate::core::journal::RunSummary;
use crate::core::model::resources::{
    ContainerResources, ResourceKey, contains_values, entries, from_entries, value_of,
};
use crate::core::run::outcome::RunOutcome;

/// A container, and one of its requests or limits.
pub(super) type Slot = (String, ResourceKey);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Ledger {
    /// Each slot's last validated value, and the number of the run that validated it.
    pub validated: BTreeMap<Slot, (u64, u32)>,
    /// Oldest first.
    undone: Vec<Undone>,
}

/// A run whose values did not last, without those that a later run has validated.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Undone {
    run: u32,
    /// Its values were taken back. Otherwise they were only left unvalidated.
    is_rejected: bool,
    changes: BTreeMap<Slot, Change>,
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

impl Ledger {
    /// `runs` is oldest first.
    pub(super) fn of(runs: &[RunSummary]) -> Self {
        let mut ledger = Self::default();
        for (index, run) in runs.iter().enumerate() {
            if run.is_validated() { ledger.validate(run, &runs[..index]) } else { ledger.undo(run) }
        }
        ledger
    }

    /// A run validates its target together with the values that earlier runs had left on all of its pods. Validated values
    /// that some of its pods have stay.
    fn validate(&mut self, run: &RunSummary, earlier: &[RunSummary]) {
        for (name, target) in &run.started.target {
            for key in ResourceKey::ALL {
                let (slot, olds) = ((name.clone(), key), baselines(run, name, key).collect::<Vec<_>>());
                let inherited = |value: u64| {
                    let source = earlier.iter().rfind(|source| {
                        (source.is_validated() || source.leaves_values()) && is_target_of(source, (name, key, value))
                    })?;
                    let is_on_all = olds.iter().all(|old| *old == Some(value));
                    let run = if source.is_validated() { Some(source) } else { is_on_all.then_some(run) };
                    Some((value, run?.started.run))
                };
                let claim = match target.get(key) {
                    Some(value) => Some((value, run.started.run)),
                    // It has selected no pod.
                    None if olds.is_empty() => continue,
                    None => olds.iter().flatten().copied().filter_map(inherited).max_by_key(|(_, run)| *run),
                };
                self.validated.remove(&slot);
                if let Some(claim) = claim {
                    // A rejection outlasts the earlier value that its rollback has restored.
                    for undone in self.undone.iter_mut().filter(|_| claim.1 == run.started.run) {
                        undone.changes.retain(|other, change| *other != slot || change.tried != claim.0);
                        // The run that adopts the restored value ends the undo only if it succeeds.
                        let is_replaced =
                            |change: &&mut Change| change.old != claim.0 || run.outcome == RunOutcome::Persisted;
                        if let Some(change) = undone.changes.get_mut(&slot).filter(is_replaced) {
                            change.replaced_by.get_or_insert(claim.1);
                        }
                    }
                    self.validated.insert(slot, claim);
                }
            }
        }
    }

    fn undo(&mut self, run: &RunSummary) {
        let was_validated = run.validated_at().is_some();
        let is_superseded = matches!(run.outcome, RunOutcome::Superseded { .. });
        let is_rejected = run.outcome.cause().is_some() || (is_superseded && was_validated);
        // Such a run only takes values into the template.
        let changes_no_pod = run.baselines.iter().all(|(old, _)| contains_values(old, &run.started.target));
        let mut changes = BTreeMap::new();
        for (name, key, tried) in entries(&run.started.target) {
            let (slot, in_template) = ((name.clone(), key), value_of(&run.started.template, name, key));
            // What the template and all pods had before a validated run is what its rollback restores.
            if was_validated && baselines(run, name, key).all(|old| old == in_template) {
                for undone in &mut self.undone {
                    undone.changes.retain(|other, change| *other != slot || Some(change.tried) != in_template);
                }
            }
            let is_template_old = run.baselines.is_empty() || (changes_no_pod && was_validated);
            let olds = baselines(run, name, key).flatten().chain(in_template.filter(|_| is_template_old));
            let olds = olds.map(|old| self.trace_back(&slot, old)).filter(|old| *old != tried).collect::<Vec<_>>();
            let Some(usual) = olds.first() else { continue };
            let earlier = self.validated.get(&slot).map(|(value, _)| *value);
            let kept = earlier.filter(|value| olds.contains(value));
            if is_rejected && was_validated && kept.is_none() {
                self.validated.remove(&slot);
            } else if earlier == Some(tried) {
                continue;
            }
            changes.insert(slot, Change { tried, old: kept.unwrap_or(*usual), replaced_by: None });
        }
        self.undone.push(Undone { run: run.started.run, is_rejected, changes });
    }

    /// What `value` has replaced, if it is only that of an undone run.
    fn trace_back(&self, slot: &Slot, value: u64) -> u64 {
        let mut changes = self.undone.iter().rev().filter_map(|undone| undone.changes.get(slot));
        changes.find(|change| change.tried == value && change.replaced_by.is_none()).map_or(value, |change| change.old)
    }

    /// The old values for the rejected ones that a template or manifest has, or for all of them. A source that has some
    /// of a run's values and the old ones for others was edited on purpose.
    ///
    /// A value that a later run has replaced counts only if the source `is_stale`: it dates from this range of runs.
    pub(super) fn restored(
        &self,
        source: Option<&ContainerResources>,
        is_stale: impl Fn(&Slot, Range<u32>) -> bool,
    ) -> Option<Restored> {
        let current = |(name, key): &Slot| source?.get(name)?.with_implied_requests().get(*key);
        let is_stale = &is_stale;
        let by_run = self.undone.iter().filter(|undone| undone.is_rejected).map(|undone| {
            let changes = undone.changes.iter().map(|(slot, change)| (undone.run, slot, change));
            changes.filter(move |(run, slot, change)| change.replaced_by.is_none_or(|by| is_stale(slot, *run..by)))
        });
        let changes = by_run
            .filter(|changes| changes.clone().all(|(_, slot, change)| current(slot) != Some(change.old)))
            .flatten();
        let changes = changes.filter(|(_, slot, change)| source.is_none() || current(slot) == Some(change.tried));
        let run = changes.clone().map(|(run, ..)| run).max()?;
        Some(Restored { run, values: from_entries(changes.map(|(_, (name, key), change)| (name, *key, change.old))) })
    }
}

/// The values that the run's pods had before it, most frequent first.
pub(super) fn baselines(run: &RunSummary, name: &str, key: ResourceKey) -> impl Iterator<Item = Option<u64>> {
    run.baselines.iter().map(move |(baseline, _)| value_of(baseline, name, key))
}
