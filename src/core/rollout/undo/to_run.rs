//! `rollback --to-run N`: all changes since a run, as one change to undo.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::start::{SelectedRollback, start_run};
use super::{Change, Obstacle, UndoProgress};
use crate::core::model::pod::PodView;
use crate::core::model::resources::Setting;
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::Standing;
use crate::core::record::standing::timeline::{Author, ChangedValue, ValueTimeline};
use crate::core::rollout::control::ControlError;
use crate::core::rollout::final_check::rollback::with_current_pods;

/// The values to which `--to-run` returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destination {
    After(u32),
    /// For `--to-run 0`: the oldest run that the record still has.
    Before(u32),
}

impl Destination {
    pub(crate) fn of(number: u32, record: &Record) -> Self {
        let oldest = record.all_runs().first().map_or(1, |run| run.started.run);
        if number == 0 { Self::Before(oldest) } else { Self::After(number) }
    }
}

pub(crate) struct ReturnToRun<'a> {
    /// Zero for the time before the first recorded run.
    pub number: u32,
    pub record: &'a Record,
    pub standing: &'a Standing,
    pub workload: &'a WorkloadView,
    pub pods: &'a [PodView],
    pub now: Timestamp,
}

impl ReturnToRun<'_> {
    pub(crate) fn select(&self) -> Result<SelectedRollback, ControlError> {
        let Self { number, record, workload, pods, now, .. } = *self;
        let runs = record.all_runs();
        let last = runs.last().ok_or(ControlError::NoRun)?.started.run;
        let Some(run) = runs.iter().find(|run| number == 0 || run.started.run == number) else {
            return Err(ControlError::UnknownRun {
                run: number,
                recorded: runs.iter().map(|run| run.started.run).collect(),
            });
        };
        if record.active().is_some() || record.pending_persistence().is_some() {
            return Err(ControlError::NotSettled { run: last, has_policy: record.active().is_none() });
        }

        let values =
            self.standing.timelines.iter().filter_map(|timeline| self.changed_value(timeline, run, &runs)).collect();
        let by = if number == last { Author::Release } else { Author::Run(last) };
        let change = Change { by, since: None, values, run: None, progress: UndoProgress::NotBegun };
        let added = change.added_values();
        if change.new_values().is_empty() && added.is_empty() {
            return Err(ControlError::AlreadyAt(Destination::of(number, record)));
        }
        if change.new_values().is_empty() {
            return Err(ControlError::Blocked(Box::new(Obstacle::Irreversible { by, added })));
        }

        let SelectedRollback { run, intent } = start_run(&change, Some(number), record, workload, pods, now)?;
        Ok(SelectedRollback { run: with_current_pods(&run, workload, pods), intent: intent.leaving(added) })
    }

    /// Adds to the error of a repeated rollback the way to undo the last run that stands. A rollback never goes there by
    /// itself, because CI retries it. `number` is ignored.
    pub(crate) fn with_earlier_run(&self, error: ControlError) -> ControlError {
        let is_repeated = matches!(error, ControlError::RolledBack { .. } | ControlError::Undone);
        let Some(&run) = self.standing.validated.keys().max().filter(|_| is_repeated) else { return error };

        let mut runs = self.record.all_runs();
        // Any other run has only taken values into the template, such as those that an undo has restored.
        if !runs.iter().any(|one| one.started.run == run && one.started.task.is_rollout()) {
            return error;
        }

        runs.retain(|one| one.started.run < run && (one.leaves_values() || one.started.task.before().is_some()));
        let to_run = runs.iter().map(|one| one.started.run).max().unwrap_or(0);
        let would_work = ReturnToRun { number: to_run, ..*self }.select().is_ok();
        if would_work { ControlError::EarlierRunStands { run, to_run } } else { error }
    }

    /// `None` if the pods and the template have what they had then. If they differed, all get the highest amount, because
    /// a lower one may never have been tested.
    fn changed_value(&self, timeline: &ValueTimeline, run: &RunSummary, runs: &[RunSummary]) -> Option<ChangedValue> {
        let slot = &timeline.slot;
        let then = self.amounts_then(timeline, run, runs)?;
        let old = then.last().copied().flatten();

        let replicas = self.pods.iter().filter(|pod| self.workload.has_replica(pod));
        let on_pods =
            replicas.filter_map(|pod| pod.containers.get(&slot.container)?.desired.without_zero_limits().get(slot.key));
        let in_template = self
            .workload
            .template
            .given(slot)
            .filter(|amount| self.number == 0 || !run.has_left_in_template(slot, *amount));
        let now = on_pods.collect::<BTreeSet<_>>().into_iter().chain(in_template).collect::<Vec<_>>();

        let is_set_since =
            runs.iter().any(|later| later.started.run > self.number && later.started.target.amount(slot).is_some());
        if !is_set_since && now.iter().all(|amount| then.contains(&Some(*amount))) {
            return None;
        }

        let amount = now.into_iter().find(|amount| Some(*amount) != old)?;
        Some(ChangedValue { new: Setting { slot: slot.clone(), amount }, old, is_repeated: false })
    }

    /// The amounts of the pods, and that of the template unless a run had replaced it on all of them.
    fn amounts_then(
        &self,
        timeline: &ValueTimeline,
        run: &RunSummary,
        runs: &[RunSummary],
    ) -> Option<BTreeSet<Option<u64>>> {
        let slot = &timeline.slot;
        let target = run.started.target.amount(slot).filter(|_| self.number > 0 && run.leaves_values());
        if target.is_some() && has_reached_all_pods(run) {
            return Some([target].into());
        }

        let before = run.values_before().filter_map(|values| values.get(&slot.container));
        let mut amounts = before.map(|values| values.with_implied_requests().get(slot.key)).collect::<BTreeSet<_>>();
        if amounts.is_empty() {
            amounts.insert(timeline.at(run.at)?.amount);
        }

        let mut earlier = runs.iter().filter(|other| {
            other.started.run < run.started.run && other.leaves_values() && has_reached_all_pods(other)
        });
        let is_replaced = earlier
            .any(|other| other.started.target.amount(slot).is_some_and(|amount| amounts.contains(&Some(amount))));
        let in_template = run.started.template.given(slot).filter(|_| !is_replaced && run.started.task.is_rollout());
        amounts.extend(target.into_iter().chain(in_template).map(Some));
        Some(amounts)
    }
}

fn has_reached_all_pods(run: &RunSummary) -> bool {
    let eligible = run.started.eligible;
    let selects_all = run.started.policy.steps.shares().iter().any(|share| share.of(eligible) >= eligible);
    run.outcome == RunOutcome::Persisted || (run.is_validated() && selects_all)
}
