//! What a workload's record says about its values: those that must not be lowered for a while.

use std::time::Duration;

use jiff::Timestamp;

use super::sizing::MIN_HISTORY_FOR_DEEP_CUTS;
use crate::core::journal::{Record, RunSummary};
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::model::revision::SHORT_LENGTH;
use crate::core::model::workload::WorkloadView;
use crate::core::review::withdrawal::{WithdrawalKind, withdrawals};
use crate::core::suggestion::command;

const AFTER_FAILED_CUT: Duration = Duration::from_hours(90 * 24);

/// Long enough for a monthly peak to come again.
const AFTER_RAISE: Duration = Duration::from_hours(28 * 24);

/// A value that is not lowered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Hold {
    pub slot: Slot,
    pub kind: HoldKind,
    pub reason: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum HoldKind {
    FailedCut {
        /// The command that lifts it.
        allow: String,
    },
    Raise,
    /// A raise that took back the whole cut of an earlier run, as after a regression.
    UndoneCut,
    /// It applies only on a short history, which would otherwise halve the value every day.
    RecentCut,
}

/// The holds that have not expired at `now`.
pub(super) fn holds(record: &Record, workload: &WorkloadView, now: Timestamp) -> Vec<Hold> {
    let template = &workload.template;
    let mut holds = Vec::new();
    let mut add = |slot: Slot, kind: HoldKind, since: Timestamp, event: String| {
        let duration = match kind {
            HoldKind::FailedCut { .. } | HoldKind::UndoneCut => AFTER_FAILED_CUT,
            HoldKind::Raise => AFTER_RAISE,
            HoldKind::RecentCut => MIN_HISTORY_FOR_DEEP_CUTS,
        };
        let until = since.checked_add(duration).unwrap_or(Timestamp::MAX);
        if now < until {
            let reason = format!("not lowered until {}: {event}", until.strftime("%Y-%m-%d"));
            holds.push(Hold { slot, kind, reason });
        }
    };
    for Failure { run, at, values, revision, how } in failures(record, template) {
        let summary = record.summary_of(run);
        for setting in values.settings().filter(|setting| is_cut(setting, summary.as_ref(), template)) {
            let amount = setting.slot.key.display(setting.amount);
            let revision = &revision[..revision.len().min(SHORT_LENGTH)];
            let event = format!("the cut to {amount} in run {run} was {how}");
            let allow = command("allow", &workload.reference).operand(revision).to_string();
            add(setting.slot, HoldKind::FailedCut { allow }, at, event);
        }
    }
    let runs = record.all_runs();
    let runs = runs.iter().filter(|run| run.is_validated() || run.leaves_values()).collect::<Vec<_>>();
    for (index, run) in runs.iter().copied().enumerate() {
        let ended = run.first_ended.unwrap_or(run.ended);
        let number = run.started.run;
        for setting in run.started.target.settings() {
            if amounts_before(run, &setting.slot).any(|before| before < setting.amount) {
                match undone_cut(&runs[..index], &setting) {
                    Some(cut) => add(
                        setting.slot,
                        HoldKind::UndoneCut,
                        ended,
                        format!("run {number} undid the cut of run {cut}"),
                    ),
                    None => add(setting.slot, HoldKind::Raise, ended, format!("run {number} raised it")),
                }
            } else if is_cut(&setting, Some(run), template) {
                add(setting.slot, HoldKind::RecentCut, ended, format!("run {number} lowered it on too little data"));
            }
        }
    }
    holds
}

/// The last of the runs that set the value, if it was a cut from this very amount.
fn undone_cut(earlier: &[&RunSummary], setting: &Setting) -> Option<u32> {
    let last = earlier.iter().rfind(|run| run.started.target.amount(&setting.slot).is_some())?;
    let is_lower = last.started.target.amount(&setting.slot) < Some(setting.amount);
    let is_from_amount = amounts_before(last, &setting.slot).any(|before| before == setting.amount);
    (is_lower && is_from_amount).then_some(last.started.run)
}

/// Values that were denied, rolled back by hand or reverted.
struct Failure {
    run: u32,
    at: Timestamp,
    values: ContainerResources,
    revision: String,
    how: &'static str,
}

fn failures(record: &Record, template: &ContainerResources) -> impl Iterator<Item = Failure> {
    let denied = record.compacted.denied.iter().map(|(revision, denial)| Failure {
        run: denial.run,
        at: denial.at,
        values: denial.target.clone(),
        revision: revision.clone(),
        how: "denied",
    });
    let withdrawn = withdrawals(record, template).into_iter().map(|withdrawal| Failure {
        run: withdrawal.run,
        at: withdrawal.at,
        revision: withdrawal.revision.full().to_owned(),
        how: match withdrawal.kind {
            WithdrawalKind::RolledBack { .. } => "rolled back",
            WithdrawalKind::Reverted => "reverted",
        },
        values: withdrawal.values,
    });
    denied.chain(withdrawn)
}

/// What the pods that a run changed had before it.
fn amounts_before(run: &RunSummary, slot: &Slot) -> impl Iterator<Item = u64> {
    run.baselines.iter().filter_map(move |(baseline, _)| baseline.amount(slot))
}

/// A denial can outlast its run, and a run can fail before it changes a pod. The template then stands in for the pods.
fn is_cut(setting: &Setting, run: Option<&RunSummary>, template: &ContainerResources) -> bool {
    let on_pods = run.and_then(|run| amounts_before(run, &setting.slot).max());
    on_pods.or(template.amount(&setting.slot)).is_some_and(|before| setting.amount < before)
}
