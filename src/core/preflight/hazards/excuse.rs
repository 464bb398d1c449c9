//! Why a known harm does not stop a value.

use jiff::Timestamp;

use super::{Evidence, Hazard};
use crate::core::model::resources::ResourceKey;
use crate::core::record::journal::{Harm, Nature, Override, RunSummary};
use crate::core::record::run::outcome::RunOutcome;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Excuse {
    /// `--force` overrides it, in this command or in the run that has set the value.
    Forced,
    /// The write is an increase or an undo, or the start of its run has already weighed the finding.
    Exempt,
}

impl Hazard {
    /// What `--force` can override. A denial is not among it.
    pub(crate) fn harm(&self) -> Option<Harm> {
        match &self.evidence {
            Evidence::Known { harm, .. } => Some(*harm),
            Evidence::Killed { limit, recent, .. } => recent.map(|at| Harm::Kill { limit: *limit, at: Some(at) }),
            Evidence::KilledInRun { limit, at, .. } => Some(Harm::Kill { limit: *limit, at: Some(*at) }),
            Evidence::Heap { check, is_certain, fills_limit, .. } => {
                check.heap.max.bytes().filter(|_| *is_certain || *fills_limit).map(|bytes| Harm::Heap { bytes })
            }
            Evidence::Failed { .. }
            | Evidence::RaisedInTemplate { .. }
            | Evidence::RaisedOnPods { .. }
            | Evidence::NotAdmitted(_)
            | Evidence::Usage(_)
            | Evidence::NotChecked(_) => None,
        }
    }

    pub(crate) fn force(&mut self) {
        if self.harm().is_some() {
            self.excuse = Some(Excuse::Forced);
        }
    }

    pub(crate) fn is_covered_by(&self, overrides: &[Override]) -> bool {
        let mut of_value =
            overrides.iter().filter(|one| one.slot == self.value.slot && one.amount == self.value.amount);
        self.harm().is_some_and(|harm| of_value.any(|one| one.covers(harm)))
    }

    /// What the record says about it. `runs` are oldest first.
    pub(super) fn excuse_in(&self, runs: &[RunSummary]) -> Option<Excuse> {
        // A summary has the unfinished run as superseded, which the last one cannot be.
        let active = runs.last().filter(|run| matches!(run.outcome, RunOutcome::Superseded { .. }));
        let slot = &self.value.slot;
        let has_slot = |run: &&RunSummary| {
            run.started.target.amount(slot).is_some()
                || run.started.judgement.overrides.iter().any(|one| one.slot == *slot)
        };
        let validated = runs.iter().rev().filter(|run| run.is_validated());
        let author = active.into_iter().chain(validated).find(has_slot).map(|run| &run.started);

        if author.is_some_and(|run| self.is_covered_by(&run.judgement.overrides)) {
            return Some(Excuse::Forced);
        }

        let is_reverted =
            author.is_some_and(|run| run.judgement.nature == Nature::Revert && run.target.has(&self.value));
        let is_unjudged_run =
            active.filter(|run| run.first_ended.is_none()).is_some_and(|run| match run.started.judgement.nature {
                Nature::Unjudged => true,
                Nature::Decrease => false,
                // It also persists the values of earlier runs.
                Nature::Increase | Nature::Revert => run.started.target.has(&self.value) || self.is_taken_back,
            });
        let is_page_cache = matches!(self.harm(), Some(Harm::Usage { .. }))
            && slot.key == ResourceKey::LimitsMemory
            && active.is_some_and(|run| run.started.judgement.page_cache.contains(&slot.container));
        (is_reverted || is_unjudged_run || is_page_cache).then_some(Excuse::Exempt)
    }
}

/// What the record keeps of the hazards that are forced.
pub(crate) fn overrides(hazards: &[Hazard], at: Timestamp) -> Vec<Override> {
    let forced = hazards.iter().filter(|hazard| hazard.excuse == Some(Excuse::Forced));
    let overrides = forced.filter_map(|hazard| {
        let (slot, amount) = (hazard.value.slot.clone(), hazard.value.amount);
        let harm = hazard.harm()?;
        // The clock of a node may be ahead.
        let at = if let Harm::Kill { at: Some(kill), .. } = harm { at.max(kill) } else { at };
        Some(Override { slot, amount, harm, at, message: hazard.to_string() })
    });
    overrides.collect()
}
