//! The plan that undoes one run.

use std::collections::BTreeMap;

use super::{Origin, Reason, Row, UndoPlan};
use crate::core::model::resources::{Setting, Slot};
use crate::core::record::journal::{Run, RunSummary};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::ledger::Ledger;
use crate::core::record::standing::live::{Facts, is_on_pod};
use crate::core::record::standing::timeline::retained::{RetainedRuns, baselines, changes_no_pod};

/// What the plan of a run depends on, besides that run.
pub(in crate::core::record::standing) struct Past<'a> {
    /// The runs before it, oldest first.
    pub earlier: &'a [RunSummary],
    /// What those runs have validated and undone.
    pub ledger: &'a Ledger,
    /// The workload as it is now, if that is known.
    pub present: Option<&'a Facts<'a>>,
}

impl UndoPlan {
    /// The plan of the run's rollback, whether or not that has begun. `earlier` is oldest first.
    pub(crate) fn of_rollback(run: &Run, earlier: &[RunSummary]) -> Self {
        let number = run.started.run;
        let outcome = RunOutcome::Superseded { by_run: number };
        let undone = RunSummary { outcome, keeps_validation: false, ..run.summary(number, run.at) };

        let mut ledger = Ledger::of(earlier, None);
        let mut plan = ledger.undo(&undone, earlier, None).clone();
        for slot in ledger.validated.into_keys() {
            plan.rows
                .entry(slot)
                .or_insert(Row { stays: Some(Reason::OfEarlierRun), ..Row::new([], None, Origin::Resize) });
        }
        plan
    }

    pub(in crate::core::record::standing) fn of_run(run: &RunSummary, past: &Past<'_>) -> Self {
        let mut rows = BTreeMap::new();
        for tried in run.started.target.settings() {
            let Some(mut row) = named_row(run, &tried, past).or_else(|| derived_row(run, &tried, past)) else {
                continue;
            };
            if run.started.keeps(&tried.slot) {
                row.stays = Some(Reason::Hazard);
            }
            rows.insert(tried.slot, row);
        }
        Self { rows }
    }
}

/// The run of an undo names the amounts to restore. After `--to-run`, they replace those of any run since then.
fn named_row(run: &RunSummary, tried: &Setting, past: &Past<'_>) -> Option<Row> {
    let slot = &tried.slot;
    let old = run.started.task.before()?.amount(slot);

    let mut amounts = vec![tried.amount];
    if let Some(number) = run.started.task.returns_to() {
        let between = past.earlier.iter().filter(|other| other.started.run > number).map(|other| &other.started.target);
        let found = between.chain([&run.started.template]).filter_map(|values| values.amount(slot));
        let destination = RetainedRuns(past.earlier).get(number);
        amounts.extend(found.filter(|amount| !destination.is_some_and(|run| run.has_left_in_template(slot, *amount))));
    }
    Some(Row::new(amounts, old, Origin::Resize))
}

/// `None` if no pod of the run had the container.
fn derived_row(run: &RunSummary, tried: &Setting, past: &Past<'_>) -> Option<Row> {
    let slot = &tried.slot;
    let validated = past.ledger.validated.get(slot).map(|validated| validated.amount);
    let has_validated = run.has_passed() && !matches!(run.outcome, RunOutcome::Aborted { .. });

    // A failed or aborted repeat of the validated amount leaves that amount in force.
    if validated == Some(tried.amount) && !has_validated {
        return Some(Row::new([], validated, Origin::Resize));
    }

    let candidates = amounts_before(run, slot).into_iter().map(|amount| past.before_undone_runs(run, slot, amount));
    let candidates = candidates.filter(|amount| *amount != tried.amount).collect::<Vec<_>>();
    let Some(old) = validated.filter(|amount| candidates.contains(amount)).or(candidates.first().copied()) else {
        return unchanged_or_added(run, tried, past);
    };

    let origin = past.origin_of(run, slot, old);
    if origin == Origin::Resize && run.started.template.is_return_from_cut(Some(old), tried) {
        return Some(Row { stays: Some(Reason::ReturnFromDecrease), ..Row::new([], Some(old), origin) });
    }

    let regained = past.regained_amount(run, slot).filter(|amount| *amount > old && *amount != tried.amount);
    Some(Row::new([tried.amount], regained.or(Some(old)), origin))
}

fn unchanged_or_added(run: &RunSummary, tried: &Setting, past: &Past<'_>) -> Option<Row> {
    let containers = run.baselines.iter().filter_map(|(baseline, _)| baseline.get(&tried.slot.container));
    let lowest = containers.map(|values| values.get(tried.slot.key)).min()?;

    let old = lowest.and(Some(tried.amount));
    let origin = old.map_or(Origin::Creation, |amount| past.origin_of(run, &tried.slot, amount));
    Some(Row::new([tried.amount], old, origin))
}

/// The amounts that the run has replaced, most frequent first.
fn amounts_before(run: &RunSummary, slot: &Slot) -> Vec<u64> {
    let in_template = run.started.template.given(slot);
    let mut amounts = baselines(run, slot).flatten().collect::<Vec<_>>();

    // A run that has failed has not validated what its pods had from a resize by hand, so the template's amount counts.
    if let Some(by_hand) = run.started.resized_by_hand.amount(slot).filter(|_| !run.has_passed()) {
        amounts = amounts.into_iter().filter_map(|old| if old <= by_hand { in_template } else { Some(old) }).collect();
    }

    // Such a run only takes values into the template.
    if run.baselines.is_empty() || (changes_no_pod(run) && run.has_passed()) {
        amounts.extend(in_template);
    }
    amounts
}

impl Past<'_> {
    /// What the amount has replaced, if it is only that of an undone run. The pods may need the increase of an aborted run.
    fn before_undone_runs(&self, run: &RunSummary, slot: &Slot, amount: u64) -> u64 {
        let mut olds =
            self.ledger.open_plans(slot).filter(|plan| plan.replaces(slot, amount)).flat_map(UndoPlan::old_values);
        let old = olds.find(|old| old.slot == *slot).map_or(amount, |old| old.amount);

        if run.has_passed() && self.ledger.is_abandoned(slot, amount) { old.max(amount) } else { old }
    }

    fn origin_of(&self, run: &RunSummary, slot: &Slot, amount: u64) -> Origin {
        let is_validated = self.ledger.validated.get(slot).is_some_and(|validated| validated.amount == amount);
        let is_by_hand = run.started.resized_by_hand.amount(slot) == Some(amount);

        // The rollback of an earlier run has resized the pods to the amount, perhaps away from the template's.
        let in_template = run.started.template.given(slot);
        let mut undone = self.ledger.open_plans(slot).filter_map(|plan| plan.rows.get(slot));
        let is_restored = undone.any(|row| {
            let template_has_tried = in_template.is_some_and(|tried| row.tried.contains(&tried));
            row.old == Some(amount) && (row.origin == Origin::Resize || template_has_tried)
        });

        let is_abandoned = self.ledger.is_abandoned(slot, amount);
        if is_validated || is_by_hand || is_restored || is_abandoned { Origin::Resize } else { Origin::Creation }
    }

    /// The template's amount from before the run, if the template and all pods have it again, as after `helm rollback`. An
    /// undo then brings back no earlier decrease.
    fn regained_amount(&self, run: &RunSummary, slot: &Slot) -> Option<u64> {
        let Facts { template, pods, .. } = self.present.filter(|facts| !facts.pods.is_empty())?;
        let original = Setting { slot: slot.clone(), amount: run.started.template.given(slot)? };
        (template.gives(&original) && pods.iter().all(|pod| is_on_pod(pod, &original))).then_some(original.amount)
    }
}
