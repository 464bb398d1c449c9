//! The plan of `rollback --to-run`, which undoes every change since a run.

use std::collections::BTreeSet;

use super::{Origin, Row, UndoPlan};
use crate::core::record::journal::RunSummary;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::WorkloadFacts;
use crate::core::record::standing::timeline::ValueTimeline;

impl UndoPlan {
    /// `run` has this `number`. For the number 0, it is the oldest run, and the plan returns to the time before it.
    pub(crate) fn since_run(number: u32, run: &RunSummary, facts: &WorkloadFacts<'_>) -> Self {
        let runs = facts.record.all_runs();
        let rows = facts.standing().timelines.iter().filter_map(|timeline| {
            let then = amounts_then(number, timeline, run, &runs)?;
            let slot = &timeline.slot;

            let containers = facts.replicas.iter().filter_map(|pod| pod.containers.get(&slot.container));
            let on_pods = containers.filter_map(|container| container.desired.without_zero_limits().get(slot.key));
            let in_template = facts.workload.template.given(slot);
            let in_template = in_template.filter(|amount| number == 0 || !run.has_left_in_template(slot, *amount));
            let now = on_pods.chain(in_template).collect::<Vec<_>>();

            let is_set_since =
                runs.iter().any(|later| later.started.run > number && later.started.target.amount(slot).is_some());
            let is_changed = is_set_since || !now.iter().all(|amount| then.contains(&Some(*amount)));

            // If the pods differed, all get the highest amount, because a lower one may never have been tested.
            let old = then.last().copied().flatten();
            is_changed.then(|| (slot.clone(), Row::new(now, old, Origin::Resize)))
        });
        Self { rows: rows.collect() }
    }
}

/// The amounts that the pods had after the run. New pods got the template's amount, so that is one of them, unless an
/// earlier run had given all pods another.
fn amounts_then(
    number: u32,
    timeline: &ValueTimeline,
    run: &RunSummary,
    runs: &[RunSummary],
) -> Option<BTreeSet<Option<u64>>> {
    let slot = &timeline.slot;
    let target = run.started.target.amount(slot).filter(|_| number > 0 && run.leaves_values());
    if target.is_some() && has_reached_all_pods(run) {
        return Some([target].into());
    }

    let before = run.values_before().filter_map(|values| values.get(&slot.container));
    let mut amounts = before.map(|values| values.with_implied_requests().get(slot.key)).collect::<BTreeSet<_>>();
    if amounts.is_empty() {
        amounts.insert(timeline.at(run.at)?.amount);
    }

    let mut earlier = runs
        .iter()
        .filter(|other| other.started.run < run.started.run && other.leaves_values() && has_reached_all_pods(other));
    let is_replaced =
        earlier.any(|other| other.started.target.amount(slot).is_some_and(|amount| amounts.contains(&Some(amount))));
    let in_template = run.started.template.given(slot).filter(|_| !is_replaced && run.started.task.is_rollout());
    amounts.extend(target.into_iter().chain(in_template).map(Some));
    Some(amounts)
}

fn has_reached_all_pods(run: &RunSummary) -> bool {
    let eligible = run.started.eligible;
    let selects_all = run.started.policy.steps.shares().iter().any(|share| share.of(eligible) >= eligible);
    run.outcome == RunOutcome::Persisted || (run.is_validated() && selects_all)
}
