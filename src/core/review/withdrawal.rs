//! Values that did not fail a check, but that the team has taken back: by `rollback`, or by reverting the template.
//!
//! They are derived from the record's runs, so they last as long as it retains them, or until `allow`.

use std::fmt;

use jiff::Timestamp;

use crate::core::journal::{Record, RunSummary};
use crate::core::model::resources::{ContainerResources, Setting, contains_values};
use crate::core::model::revision::Revision;
use crate::core::run::cause::Cause;
use crate::core::run::outcome::RunOutcome;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Withdrawal {
    pub run: u32,
    pub revision: Revision,
    /// When the run ended. A revert came later, at an unknown time.
    pub at: Timestamp,
    pub kind: WithdrawalKind,
    pub values: ContainerResources,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WithdrawalKind {
    RolledBack {
        by: String,
    },
    /// The template had the values, and went back to those from before the run.
    Reverted,
}

/// Oldest first. `template` is that of the live workload.
pub(crate) fn withdrawals(record: &Record, template: &ContainerResources) -> Vec<Withdrawal> {
    let runs = record.all_runs();
    let mut found = Vec::new();
    for (index, run) in runs.iter().enumerate() {
        if record.compacted.allowed_runs.contains(&run.started.run) {
            continue;
        }
        let later = &runs[index + 1..];
        let (kind, values) = if let Some(Cause::Requested { by }) = run.outcome.cause() {
            (WithdrawalKind::RolledBack { by: by.clone() }, run.started.target.clone())
        } else {
            let reverted = run.started.target.settings().filter(|setting| is_reverted(setting, run, later, template));
            (WithdrawalKind::Reverted, reverted.collect())
        };
        let validates_again =
            |later: &RunSummary| later.is_validated() && contains_values(&later.started.target, &values);
        if !values.is_empty() && !later.iter().any(validates_again) {
            let revision = run.started.revision.clone();
            found.push(Withdrawal { run: run.started.run, revision, at: run.ended, kind, values });
        }
    }
    found
}

/// Follows a validated value through the templates that later runs have recorded, and then the live one.
fn is_reverted(setting: &Setting, run: &RunSummary, later: &[RunSummary], template: &ContainerResources) -> bool {
    let slot = &setting.slot;
    let on_pods = run.baselines.iter().filter_map(|(baseline, _)| baseline.amount(slot));
    let mut before = on_pods.filter(|amount| *amount != setting.amount).collect::<Vec<_>>();
    // A run that changed no pod only took restored values into the template.
    if !run.is_validated() || before.is_empty() {
        return false;
    }
    before.extend(run.started.template.amount(slot).filter(|amount| *amount != setting.amount));
    let mut was_in_template = run.outcome == RunOutcome::Persisted;
    for next in later {
        match next.started.template.amount(slot) {
            Some(amount) if amount == setting.amount => was_in_template = true,
            Some(amount) if was_in_template => return before.contains(&amount),
            Some(_) | None => {}
        }
        if next.is_validated() && next.started.target.amount(slot).is_some() {
            return false;
        }
    }
    was_in_template && template.amount(slot).is_some_and(|amount| before.contains(&amount))
}

impl fmt::Display for Withdrawal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            WithdrawalKind::RolledBack { by } => write!(f, "{by} rolled back run {}", self.run),
            WithdrawalKind::Reverted => write!(f, "the template had the values of run {}, and was reverted", self.run),
        }
    }
}
