//! The amounts that someone has raised since the user, a run or git last saw them.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::kills::killed_at;
use super::{Evidence, Facts};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{Confirmed, Record, Run, RunSummary};
use crate::core::record::standing::Direction;

/// The amounts that a write is meant to replace.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(super) amounts: Confirmed,
    /// The template's amounts are those of a confirmation.
    has_confirmed_template: bool,
    /// So are the others.
    pub(super) is_confirmed: bool,
}

/// What a run of `target` records when it is confirmed now.
pub(crate) fn confirm(
    target: &ContainerResources,
    workload: &WorkloadView,
    replicas: &[&PodView],
    record: &Record,
    at: Timestamp,
) -> Confirmed {
    let mut template = workload.template.clone();
    let mut on_pods = replicas.iter().map(|pod| pod.desired_of(target.keys())).collect::<Vec<_>>();
    // The process of a superseded run may still resize pods, and its adoption is undone.
    on_pods.extend(record.unpassed().into_iter().flat_map(Run::distinct_baselines));
    if let Some(run) = record.active().filter(|run| run.adoption.is_some()) {
        template = ContainerResources::highest([&template, &run.started.template]);
    }

    let mut pods = ContainerResources::highest(&on_pods);
    if let Some(run) = record.active() {
        pods.raise_to(&run.started.target);
    }
    pods.retain(|name, _| target.contains_key(name));
    template.retain(|name, _| target.contains_key(name));
    if let Some(run) = record.active() {
        withhold_raises(&mut template, run, &workload.template);
    }
    let kills = replicas.iter().flat_map(|pod| target.keys().filter_map(|name| killed_at(pod, name)));
    Confirmed { at, template, pods, heaps: BTreeMap::new(), last_kill: kills.max() }
}

/// A raise that stops a run also stops the one that supersedes it, because CI may retry with slightly different values.
fn withhold_raises(confirmed: &mut ContainerResources, superseded: &Run, template: &ContainerResources) {
    if !is_in_first_pass(superseded) {
        return;
    }

    let seen = Seen::at_confirmation(superseded);
    for value in superseded.started.target.settings() {
        if let Some(Evidence::RaisedInTemplate { before, .. }) = in_template(&value, &seen, template)
            && let Some(values) = confirmed.get_mut(&value.slot.container)
        {
            values.set(value.slot.key, before);
        }
    }
}

/// Whether the run would stop again, because the template has a raise that may be a hotfix.
pub(crate) fn is_raised_since_confirmation(run: &Run, workload: &WorkloadView) -> bool {
    let seen = Seen::at_confirmation(run);
    let mut values = run.started.target.settings();
    is_in_first_pass(run) && values.any(|value| in_template(&value, &seen, &workload.template).is_some())
}

/// `adopt` and `rollback` have a confirmation of their own.
fn is_in_first_pass(run: &Run) -> bool {
    run.started.task.is_rollout() && run.first_ended.is_none() && !run.is_rolling_back()
}

impl Seen {
    pub(crate) const fn of(amounts: Confirmed) -> Self {
        Self { amounts, has_confirmed_template: true, is_confirmed: true }
    }

    /// Older records have only the template, and the pods that the run has selected.
    pub(crate) fn at_confirmation(run: &Run) -> Self {
        let is_confirmed = run.started.confirmed.is_some();
        let amounts = run.started.confirmed.clone().unwrap_or_else(|| Confirmed {
            at: run.at,
            template: run.started.template.clone(),
            pods: ContainerResources::highest(&run.distinct_baselines()),
            ..Confirmed::default()
        });
        Self { amounts, has_confirmed_template: true, is_confirmed }
    }

    /// The highest amounts that any run or the `source` has had. Where neither has one, the template stands in.
    pub(crate) fn by_runs(runs: &[RunSummary], source: &ContainerResources, workload: &WorkloadView) -> Self {
        let of_runs = runs.iter().flat_map(|run| run.values_before().chain([&run.started.template]));
        let mut known = ContainerResources::highest(of_runs.chain([source]));
        for run in runs {
            known.raise_to(&run.started.target);
        }

        let template = ContainerResources::highest([&workload.template]).settings().chain(known.settings()).collect();
        let amounts = Confirmed { at: Timestamp::MAX, template, pods: known, ..Confirmed::default() };
        Self { amounts, has_confirmed_template: false, is_confirmed: false }
    }
}

pub(super) fn find(value: &Setting, facts: &Facts<'_>) -> Vec<Evidence> {
    let Some(seen) = facts.seen else { return Vec::new() };
    [in_template(value, seen, &facts.workload.template), on_pods(value, seen, facts)].into_iter().flatten().collect()
}

fn in_template(value: &Setting, seen: &Seen, template: &ContainerResources) -> Option<Evidence> {
    let slot = &value.slot;
    let before = seen.amounts.template.get(&slot.container)?.with_implied_requests().get(slot.key);
    let amount = template.get(&slot.container)?.with_implied_requests().get(slot.key);
    // A limit that only a run has had was never removed.
    if amount.is_none() && !seen.has_confirmed_template {
        return None;
    }

    let is_raised = Direction::of(slot.key, before, amount) == Direction::Raise;
    let is_lowered = Direction::of(slot.key, amount, Some(value.amount)) == Direction::Cut;
    let is_since_confirmation = seen.has_confirmed_template;
    (is_raised && is_lowered).then_some(Evidence::RaisedInTemplate { before, amount, is_since_confirmation })
}

fn on_pods(value: &Setting, seen: &Seen, facts: &Facts<'_>) -> Option<Evidence> {
    let mut pods = Vec::new();
    let mut highest = None;
    for pod in facts.pods {
        let Some(amount) = seen.amounts.raise_on(pod, value) else { continue };
        pods.push(pod.name.clone());
        highest = highest.max(Some(amount));
    }

    pods.sort();
    Some(Evidence::RaisedOnPods { pods, amount: highest?, is_since_confirmation: seen.is_confirmed })
}
