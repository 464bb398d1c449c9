//! The result of a run: its end, and what the state of its workload adds to that.

use super::{CurrentState, Next, NextStep};
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Suggestion, add_helm_upgrade, follow_up};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Run;
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::control::lowered_by_run;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::intent::RunIntent;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::run_result::{RunEnd, RunResult};

/// What was read after the end of a run.
pub(crate) struct Aftermath<'a> {
    pub check: FinalCheck,
    /// `None` if the workload is gone, or cannot be read.
    pub state: Option<&'a CurrentState<'a>>,
    pub next: Next,
    /// For the commands of a plain Helm release.
    pub helm_upgrade: Option<Suggestion>,
}

impl Aftermath<'_> {
    pub(crate) fn without_workload(check: FinalCheck, workload: &WorkloadRef, run: &Run) -> Self {
        let is_gone = check == FinalCheck::WorkloadGone;
        let next = if is_gone { Next::default() } else { Next::of_record(workload, run, &LeaseHolder::Vacant) };
        Self { check, state: None, next, helm_upgrade: None }
    }
}

impl RunResult {
    /// `intent` is `None` for a command that only watches.
    pub(crate) fn of(end: RunEnd, run: &Run, aftermath: Aftermath<'_>, intent: Option<&RunIntent>) -> Self {
        let Aftermath { check, state, next, helm_upgrade } = aftermath;
        let mut end = end.checked(&check, run.started.policy.allow_unhealthy);
        let is_requested_rollback = matches!(end.conclusion.cause(), Some(Cause::Requested { .. }));
        let undo = state.map(|state| &state.undo).filter(|_| is_requested_rollback);

        if end.outcome == Outcome::Done(Goal::Undone) && undo.is_some_and(|undo| !undo.unremovable_values().is_empty())
        {
            end.outcome = Outcome::Partial(Goal::Undone);
        }
        let (outcome, shortfall) = intent.and_then(|intent| intent.shortfall(&end, &check, &run.started)).unzip();

        let mut commands = next.commands();
        let is_settled = state.is_some() && !matches!(next.step, NextStep::Undo(_) | NextStep::Fix(_));
        if end.conclusion.is_validated() && is_settled && !commands.iter().any(Suggestion::measures) {
            commands.extend(follow_up_of(run, &end.workload));
        }
        if let Some(upgrade) = &helm_upgrade {
            add_helm_upgrade(&mut commands, upgrade);
        }

        let new_pod_values = state.map_or_else(|| end.new_pod_values.clone(), |state| new_pod_values(&end, state));
        Self {
            end: RunEnd { outcome: outcome.unwrap_or(end.outcome), new_pod_values, ..end },
            final_check: Some(check),
            remaining_edit: next.edit,
            check_time: next.check_time,
            other_decreases: undo.map_or_default(|undo| undo.decreases_beside(&undo.restored_values())),
            next: commands,
            shortfall,
        }
    }

    /// A process that has to stop reads nothing more.
    pub(crate) fn of_stopped(end: RunEnd, reason: &StopReason) -> Self {
        let next = Next::after_stop(&end, reason).commands();
        Self {
            end,
            final_check: None,
            remaining_edit: None,
            check_time: None,
            other_decreases: Vec::new(),
            next,
            shortfall: None,
        }
    }
}

fn new_pod_values(end: &RunEnd, state: &CurrentState<'_>) -> ContainerResources {
    let pod_only = &state.standing.pod_only;
    if end.conclusion.is_validated() {
        return pod_only.replacements(&end.target);
    }
    end.new_pod_values.settings().chain(pod_only.replacements(&ContainerResources::new()).settings()).collect()
}

/// `None` unless the run has lowered a value and knows a Prometheus.
pub(super) fn follow_up_of(run: &Run, workload: &WorkloadRef) -> Option<Suggestion> {
    let prometheus = &run.started.policy.analysis.prometheus;
    let is_cut = !lowered_by_run(run).is_empty();
    (prometheus.is_configured() && is_cut)
        .then(|| follow_up().with_flags(&prometheus.as_url_flag().unwrap_or_default()).on(workload))
}
