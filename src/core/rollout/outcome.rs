//! What a command did to one workload. Exit codes, labels, the failure budget and promotion all derive from it.

use serde::{Serialize, Serializer};

use super::fleet::approval::Incomplete;
use crate::core::base::exit::Exit;
use crate::core::record::run::outcome::StopReason;

/// The state that a command was asked to reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    Validated,
    Persisted,
    Undone,
    Aborted,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// A plan or a dry run found work to do.
    Planned,
    /// Every eligible pod already has the values.
    Unchanged,
    /// No pod needs a resize, but some are not ready with the values that a run gave them.
    Unhealthy,
    /// There is no run to act on.
    NothingToDo,
    Done(Goal),
    /// Done, except for the pods or the template that the result names.
    Partial(Goal),
    /// Every step passed, but the requested startup check did not run.
    Unchecked(Goal),
    /// The pods keep a raised memory limit, although some were OOM-killed at it.
    Outgrown,
    /// Every step passed, but the final check found unready pods, or none with the values.
    Unconfirmed,
    /// The run ended, but the cluster could not be read afterwards.
    Unknown,
    /// Every step passed, and the process had to stop before the values were persisted.
    StoppedWhilePersisting(StopReason),
    /// The startup check was inconclusive, and the run ended in this state.
    StartupInconclusive(Goal),
    /// The values were requested, and the run was rolled back.
    Failed,
    RollbackIncomplete,
    Superseded,
    /// The process stopped, and the run can be resumed.
    Unfinished(StopReason),
    /// `resume` cannot complete the workload's rollout.
    Incomplete(Incomplete),
    /// The workload could not be read, or its turn never came.
    NotTried,
    Refused,
    /// Another process holds the lease.
    Busy,
    /// The input does not apply to this workload.
    Invalid,
    Error,
}

impl Outcome {
    /// Like [`Self::label`], for people. To them, only a workload during `adopt` is held.
    pub(crate) fn text(&self) -> &'static str {
        if matches!(self, Self::Unfinished(StopReason::Inconclusive { .. })) { "inconclusive" } else { self.label() }
    }

    pub const fn exit(&self) -> Exit {
        match self {
            Self::Unchanged | Self::NothingToDo | Self::Done(_) => Exit::Done,
            Self::Planned => Exit::ChangesPending,
            Self::Partial(_) | Self::Unchecked(_) | Self::Unconfirmed | Self::Unhealthy | Self::Outgrown => {
                Exit::PartiallyDone
            }
            Self::Unknown | Self::Error => Exit::Unexpected,
            Self::StartupInconclusive(_) => Exit::Inconclusive,
            Self::Failed => Exit::RolledBack,
            Self::RollbackIncomplete => Exit::RollbackIncomplete,
            Self::Superseded | Self::Busy => Exit::LeaseHeld,
            Self::Incomplete(_) | Self::NotTried | Self::Refused => Exit::Refused,
            Self::Invalid => Exit::Usage,
            Self::Unfinished(stop) | Self::StoppedWhilePersisting(stop) => match stop {
                StopReason::Interrupted { signal } => Exit::from_signal(*signal),
                StopReason::TimedOut => Exit::TimedOut,
                StopReason::Inconclusive { .. } => Exit::Inconclusive,
                StopReason::AwaitingApproval { .. } => Exit::Paused,
                StopReason::SupersedeRequested { .. } | StopReason::LostLease { .. } => Exit::LeaseHeld,
                StopReason::Refused { .. } => Exit::Refused,
            },
        }
    }

    /// One or two words, for tables and for `outcome` in a fleet's JSON.
    pub const fn label(&self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Unchanged => "unchanged",
            Self::Unhealthy | Self::Outgrown => "unhealthy",
            Self::NothingToDo => "nothing to do",
            Self::Done(goal) | Self::Partial(goal) | Self::Unchecked(goal) | Self::StartupInconclusive(goal) => {
                goal.label()
            }
            Self::StoppedWhilePersisting(_) => Goal::Validated.label(),
            Self::Unconfirmed => "unconfirmed",
            Self::Unknown => "unknown",
            Self::Failed => Goal::Undone.label(),
            Self::RollbackIncomplete => "rollback incomplete",
            Self::Superseded => "superseded",
            Self::Unfinished(StopReason::Interrupted { .. }) => "interrupted",
            Self::Unfinished(StopReason::TimedOut) => "out of time",
            Self::Unfinished(StopReason::AwaitingApproval { .. }) => "paused",
            Self::Unfinished(StopReason::SupersedeRequested { .. } | StopReason::LostLease { .. }) => "taken over",
            Self::Unfinished(StopReason::Inconclusive { .. }) => "held",
            Self::Unfinished(StopReason::Refused { .. }) => "stopped",
            Self::Incomplete(Incomplete::NotStarted) => "not started",
            Self::Incomplete(Incomplete::RollingBack | Incomplete::NotValidated) => "not validated",
            Self::Incomplete(Incomplete::NotPersisted | Incomplete::PodsLackValues(_)) => "incomplete",
            Self::Incomplete(Incomplete::OtherValues) | Self::Refused => "refused",
            Self::NotTried => "not tried",
            Self::Busy => "busy",
            Self::Invalid | Self::Error => "failed",
        }
    }

    /// Whether the workload is in the requested state, without exceptions.
    pub const fn is_success(&self) -> bool {
        matches!(self, Self::Unchanged | Self::NothingToDo | Self::Done(_))
    }

    pub(crate) const fn awaits_approval(&self) -> bool {
        matches!(self, Self::Unfinished(StopReason::AwaitingApproval { .. }))
    }

    /// Whether the run is held only for idle pods or too little traffic, which says nothing about other workloads.
    pub(crate) const fn lacks_load(&self) -> bool {
        matches!(self, Self::Unfinished(StopReason::Inconclusive { lacks_load: true, .. }))
    }

    /// Whether it counts against a fleet's failure budget: the values failed or could not be judged. A workload that
    /// was refused or is locked by another process is reported but not counted.
    pub(crate) const fn counts_as_failure(&self) -> bool {
        matches!(
            self,
            Self::Failed
                | Self::RollbackIncomplete
                | Self::Unconfirmed
                | Self::StartupInconclusive(_)
                | Self::Unfinished(StopReason::Inconclusive { .. })
                | Self::Unknown
                | Self::Error
        )
    }

    /// Serializes the outcome as its exit code.
    pub(crate) fn serialize_exit<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.exit().serialize(serializer)
    }
}

impl Goal {
    const fn label(self) -> &'static str {
        match self {
            Self::Validated => "validated",
            Self::Persisted => "persisted",
            Self::Undone => "rolled back",
            Self::Aborted => "aborted",
        }
    }
}
