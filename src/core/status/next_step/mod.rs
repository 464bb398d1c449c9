//! What to do next about a workload. A run's result, `status`, `report` and `persist status` only render this.
//!
//! [`CurrentState::next_step`] takes the first that applies:
//!
//! 1. A finding has a fix.
//! 2. A run is unfinished.
//! 3. An undo is unfinished.
//! 4. The last run has harmed the pods or has not helped them, or its values cannot be kept.
//! 5. Another client has resized the pods.
//! 6. The pods or the template lack values that stand.
//!
//! The cluster does not show what git has, so `commit` decides its own further steps.

mod after_rollback;
mod failed_raise;
mod keeping;
mod result;
mod state;

pub(crate) use self::keeping::admission_objection;
pub(crate) use self::result::Aftermath;
pub(crate) use self::state::{CurrentState, Observed};
use super::remedy::Remedy;
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Run;
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::run_result::RunEnd;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum NextStep {
    #[default]
    Nothing,
    Fix(Box<Remedy>),
    /// A process is running it.
    Watch(Suggestion),
    /// Resumes a run, or rolls it back.
    Finish(Suggestion),
    /// The commands that take a change back, in order.
    Undo(Vec<Suggestion>),
    /// A rollout of values that the pods, or the template, have from someone else.
    Validate(Suggestion),
    /// A rollout to the pods that lack the values.
    Resize(Suggestion),
    /// The commands that bring the values into the template, in order.
    Keep(Vec<Suggestion>),
    /// Only the custom resource that controls the template can keep the values.
    EditOwner(Suggestion),
    /// An admission policy writes the values with the next deploy. The command checks the policy.
    Deploy(Suggestion),
    /// Nothing is left to do in the cluster. Git may need this `commit`.
    CheckGit(Suggestion),
    /// Nothing is left to do, and the command shows what has happened.
    Review(Suggestion),
}

/// One step, and at most one alternative.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Next {
    pub step: NextStep,
    alternative: Option<Suggestion>,
    /// What no command does, as a sentence without its period.
    pub edit: Option<String>,
    /// When a suggested check will be meaningful, in the same form.
    pub check_time: Option<String>,
}

impl NextStep {
    pub(crate) fn commands(&self) -> &[Suggestion] {
        match self {
            Self::Nothing => &[],
            Self::Fix(remedy) => remedy.commands(),
            Self::Undo(commands) | Self::Keep(commands) => commands,
            Self::Watch(command)
            | Self::Finish(command)
            | Self::Validate(command)
            | Self::Resize(command)
            | Self::EditOwner(command)
            | Self::Deploy(command)
            | Self::CheckGit(command)
            | Self::Review(command) => std::slice::from_ref(command),
        }
    }

    /// Whether the cluster shows that something is left to do.
    pub(crate) const fn is_due(&self) -> bool {
        !matches!(self, Self::Nothing | Self::CheckGit(_) | Self::Review(_))
    }

    fn first_keeping_command(&mut self) -> Option<&mut Suggestion> {
        if let Self::Keep(commands) = self {
            return commands.first_mut();
        }
        if let Self::Resize(rollout) = self { Some(rollout) } else { None }
    }

    fn or(self, alternative: Option<Suggestion>) -> Next {
        let alternative = alternative.filter(|other| matches!(self.commands(), [only] if only != other));
        Next { step: self, alternative, edit: None, check_time: None }
    }
}

impl From<NextStep> for Next {
    fn from(step: NextStep) -> Self {
        step.or(None)
    }
}

impl Next {
    /// Those of the step, and then the alternative.
    pub(crate) fn commands(&self) -> Vec<Suggestion> {
        self.step.commands().iter().chain(&self.alternative).cloned().collect()
    }

    /// What the record alone shows: all for an unfinished run, and nothing for one that has ended.
    pub(crate) fn of_record(workload: &WorkloadRef, run: &Run, holder: &LeaseHolder) -> Self {
        if run.is_ended() {
            NextStep::Review(command("status", workload)).into()
        } else if holder.may_be_alive() {
            NextStep::Watch(command("status -w", workload)).into()
        } else {
            Self::of_stopped(workload, run.is_rolling_back(), run.is_inconclusive())
        }
    }

    /// For a process that may have been unable to record why it has stopped.
    fn after_stop(result: &RunEnd, reason: &StopReason) -> Self {
        let workload = &result.workload;
        if matches!(reason, StopReason::LostLease { .. } | StopReason::SupersedeRequested { .. }) {
            return NextStep::Watch(command("status -w", workload)).into();
        }
        if result.is_overtaken {
            return Self::of_overtaken(workload);
        }
        Self::of_stopped(workload, result.is_rolling_back, matches!(reason, StopReason::Inconclusive { .. }))
    }

    /// A run that would take a hotfix off the pods is not offered for `resume`.
    fn of_overtaken(workload: &WorkloadRef) -> Self {
        NextStep::Finish(command("abort", workload)).into()
    }

    fn of_stopped(workload: &WorkloadRef, is_rolling_back: bool, is_inconclusive: bool) -> Self {
        let resume = command("resume", workload);
        let rollback = command("rollback", workload);
        if is_rolling_back {
            NextStep::Finish(resume).into()
        } else if is_inconclusive {
            NextStep::Finish(rollback).or(Some(resume))
        } else {
            NextStep::Finish(resume).or(Some(rollback))
        }
    }
}
