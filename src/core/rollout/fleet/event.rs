//! The events and results of a fleet. Events refer to a member by its index in `FleetStarted::members`.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Serialize, Serializer};

use super::{FleetMember, MaxFailed, RequestsDelta};
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{Hint, Purpose, Suggestion, hint};
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::cuts::CutEvidence;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::event::Event as RunEvent;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::run_result::RunResult;
use crate::core::rollout::undo::Decrease;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct FleetStarted {
    pub members: Vec<FleetMember>,
    pub parallel: usize,
    /// `parallel` grows as workloads pass.
    pub grows: bool,
    pub max_failed: MaxFailed,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum FleetEvent {
    Started(FleetStarted),
    /// An event from a workload's run.
    Run {
        member: usize,
        event: RunEvent,
    },
    /// A workload finished.
    Ended {
        member: usize,
        outcome: Box<WorkloadOutcome>,
    },
    /// The failure budget is exceeded, so no further workload starts.
    BudgetExceeded,
    /// A message for the user.
    Notice(String),
    /// The last event.
    Total(Box<FleetTotals>),
}

/// The result for one workload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WorkloadOutcome {
    pub outcome: Outcome,
    pub reason: Hint,
    /// The run's first suggested command.
    pub next: Option<Suggestion>,
    /// The flags of the follow-up check, if the run suggests one.
    pub follow_up_flags: Option<String>,
    /// The step of an undo that no command takes.
    pub remaining_edit: Option<String>,
    /// What a rollback has left in effect.
    pub other_decreases: Vec<Decrease>,
    /// The custom resource that controls the workload, as `Kind name`.
    pub owner: Option<String>,
    /// The number of the run, if one ended.
    pub run: Option<u32>,
    /// Only if a run ended.
    pub checks: Option<Box<(Checks, CheckScope)>>,
    /// The run was rolled back for harm that nothing ties to its values.
    pub is_cause_unknown: bool,
}

impl Serialize for WorkloadOutcome {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let check_scope = self.checks.as_deref().map(|(_, scope)| scope).filter(|scope| !scope.is_empty());
        Fields { exit_code: self.outcome.exit(), outcome: self.outcome.label(), reason: &self.reason, check_scope }
            .serialize(serializer)
    }
}

/// The serialized form of a [`WorkloadOutcome`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Fields<'a> {
    exit_code: Exit,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Hint::is_empty")]
    reason: &'a Hint,
    #[serde(skip_serializing_if = "Option::is_none")]
    check_scope: Option<&'a CheckScope>,
}

impl WorkloadOutcome {
    pub(crate) fn new(outcome: Outcome, reason: impl Into<Hint>) -> Self {
        Self {
            outcome,
            reason: reason.into(),
            next: None,
            follow_up_flags: None,
            remaining_edit: None,
            other_decreases: Vec::new(),
            owner: None,
            run: None,
            checks: None,
            is_cause_unknown: false,
        }
    }

    /// Harm of unknown cause may come from another workload's new values.
    pub(crate) fn name_other_changes(&mut self, others: &[String]) {
        if self.is_cause_unknown && !others.is_empty() {
            self.reason = hint![&self.reason, "; also changed at that time: ", others.join(", ")];
        }
    }

    pub(crate) fn of(result: &RunResult) -> Self {
        let excluded =
            result.pods.iter().filter(|pod| matches!(pod.state, PodState::Skipped | PodState::Foreign)).count();
        let exclusions = if excluded == 0 { String::new() } else { format!("except for {excluded} of its pods") };
        let reason = match &result.conclusion {
            Conclusion::Ended(outcome) => match outcome {
                RunOutcome::RolledBack { cause: Cause::Requested { by } } if result.outcome == Outcome::Failed => {
                    format!("by {by}")
                }
                RunOutcome::ValidatedWithoutPersistence
                | RunOutcome::ValidatedAwaitingPersistence
                | RunOutcome::Persisted
                | RunOutcome::RolledBack { cause: Cause::Requested { .. } } => exclusions,
                RunOutcome::RolledBack { cause } | RunOutcome::RollbackIncomplete { cause } => cause.to_string(),
                RunOutcome::Aborted { by } => format!("by {by}"),
                RunOutcome::Superseded { by_run } => format!("by run {by_run}"),
            },
            Conclusion::Stopped(stop) => match stop {
                StopReason::Interrupted { .. } | StopReason::TimedOut | StopReason::AwaitingApproval { .. } => {
                    String::new()
                }
                StopReason::SupersedeRequested { by } => format!("by {by}"),
                StopReason::LostLease { holder, takeover } => {
                    takeover.clone().unwrap_or_else(|| format!("now locked by {holder}"))
                }
                StopReason::Inconclusive { evaluator, message, .. } => {
                    format!("{evaluator} was inconclusive: {message}")
                }
                StopReason::Refused { message } => message.clone(),
            },
        };
        let findings = result.contradiction.iter().map(ToString::to_string).chain(result.final_notes());
        let findings = findings.chain(result.check_time.clone());
        let held = result.holds_workload.then(|| "the workload may still be held".to_owned());
        let parts = std::iter::once(reason).filter(|reason| !reason.is_empty()).chain(findings).chain(held);
        let reason = parts.collect::<Vec<_>>().join("; ");
        let checks = Some(Box::new((result.checks, result.check_scope.clone())));
        Self {
            outcome: result.outcome.clone(),
            reason: reason.into(),
            next: result.next.iter().find(|next| next.purpose != Purpose::KeepEarlier && !next.measures()).cloned(),
            follow_up_flags: result
                .next
                .iter()
                .find(|next| next.is_follow_up() || next.measures())
                .map(|check| check.flags.clone()),
            remaining_edit: result.remaining_edit.clone(),
            other_decreases: result.other_decreases.clone(),
            owner: result.owner.clone(),
            run: Some(result.run),
            checks,
            is_cause_unknown: matches!(
                result.conclusion.cause(),
                Some(Cause::Inconclusive { cause_unknown: true, .. })
            ),
        }
    }

    pub(crate) const fn is_success(&self) -> bool {
        self.outcome.is_success()
    }
}

impl FleetItem {
    /// `None` unless its run has validated a decrease.
    pub(crate) fn cut_evidence(&self) -> Option<CutEvidence> {
        let (checks, scope) = self.outcome.checks.as_deref()?;
        let is_validated = matches!(
            self.outcome.outcome,
            Outcome::Done(Goal::Validated | Goal::Persisted) | Outcome::Partial(Goal::Validated | Goal::Persisted)
        );
        (is_validated && self.member.is_cut).then(|| CutEvidence::of(*checks, scope, self.member.is_single))
    }
}

/// How a suggested command selects the same workloads.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Reselection {
    /// The flags that select them by their files.
    pub files: Option<String>,
    /// The flags that select them by their labels.
    pub labels: Option<String>,
    /// The source has changes that were not read, or were refused before the survey.
    pub lacks_changes: bool,
    /// The command that continues with the unfinished ones.
    pub command_line: Option<String>,
    /// What that command has beyond the user's own, so that it gets further.
    pub added_flag: &'static str,
    /// With `--keep-going`, the command that takes the blocked workloads out of the branch. Set if that lets others merge.
    pub drop_blocked: Option<Suggestion>,
    /// The command that also takes out the decreases whose canary had no data. Set if that lets others merge.
    pub drop_unmeasured: Option<Suggestion>,
}

/// The fleet result: the last line of `-o json`, and the summary table.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FleetTotals {
    #[serde(rename = "exitCode")]
    pub exit: Exit,
    pub began: Timestamp,
    pub items: Vec<FleetItem>,
    /// Only for a plan: how long the run would take at least.
    #[serde(skip)]
    pub planned_duration: Option<Duration>,
    #[serde(skip)]
    pub again: Reselection,
    /// Summed over the workloads that have the new values.
    #[serde(rename = "asks")]
    pub requests_delta: RequestsDelta,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct FleetItem {
    #[serde(flatten)]
    pub member: FleetMember,
    #[serde(flatten)]
    pub outcome: WorkloadOutcome,
}
