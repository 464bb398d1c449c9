//! How a command treats several workloads. `plan`, a dry run and the rollout derive the same mode from the same arguments.

use super::{MaxFailed, Parallel};

/// What the arguments of a rollout say about its workloads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ModeRequest {
    pub workloads: usize,
    pub parallel: Option<Parallel>,
    /// That of `--max-failed` or `--keep-going`.
    pub budget: Option<MaxFailed>,
    /// One of those flags was given, or `--waves` or `--contexts`.
    pub has_fleet_flag: bool,
    /// The cluster decides which workloads there are, so the user cannot leave out one that is refused.
    pub is_listed: bool,
    /// Any of the workloads has `--verify`.
    pub verifies: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RunMode {
    pub after_refusal: AfterRefusal,
    pub after_failure: AfterFailure,
    pub order: Order,
    pub view: View,
    pub parallel: Parallel,
}

/// What follows if a workload is refused before the first one starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AfterRefusal {
    /// Nothing is changed. Only denied values and those that need new pods are left out.
    StopAll,
    /// The workload is left out. If no other has work, the refusal is the error of the command.
    LeaveOutUnlessAll,
    LeaveOut,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AfterFailure {
    /// The first workload that does not succeed ends the command, and gives it its exit code.
    EndCommand,
    /// No further workload starts, because no flag says otherwise.
    StopStarting,
    Tolerate {
        budget: MaxFailed,
        /// A workload that is held for lack of load counts against the budget.
        counts_idle: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Given,
    /// Increases before decreases, and small workloads first. Those that lack room start last.
    ByRisk,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum View {
    /// Each run has the output of a single run, and handles signals itself.
    EachRun,
    /// One view shows all runs.
    Board,
}

impl RunMode {
    /// One workload, or several without a fleet flag.
    const SEQUENCE: Self = Self {
        after_refusal: AfterRefusal::StopAll,
        after_failure: AfterFailure::EndCommand,
        order: Order::Given,
        view: View::EachRun,
        parallel: Parallel::Count(1),
    };

    pub(crate) fn of_rollout(request: ModeRequest) -> Self {
        let is_several = request.workloads > 1;
        let is_fleet = request.has_fleet_flag || (is_several && (request.verifies || request.is_listed));
        if !is_fleet {
            return Self::SEQUENCE;
        }

        let default_parallel = if is_several && request.verifies { Parallel::Growing } else { Parallel::Count(1) };
        let after_failure = match request.budget {
            None => AfterFailure::StopStarting,
            Some(budget) => AfterFailure::Tolerate { budget, counts_idle: budget != MaxFailed::UntilCommonCause },
        };
        Self {
            after_refusal: if request.has_fleet_flag {
                AfterRefusal::LeaveOut
            } else {
                AfterRefusal::LeaveOutUnlessAll
            },
            after_failure,
            order: Order::ByRisk,
            view: View::Board,
            parallel: request.parallel.unwrap_or(default_parallel),
        }
    }

    /// The indexes of a Job run independently of each other.
    pub(crate) fn of_job() -> Self {
        Self::of_rollout(ModeRequest { has_fleet_flag: true, ..ModeRequest::default() })
    }

    /// For `resume`, `rollback` and `abort`. By default, one failure does not stop the other workloads.
    pub(crate) fn of_control(parallel: Option<Parallel>, max_failed: Option<MaxFailed>) -> Self {
        let budget = max_failed.unwrap_or(MaxFailed::Percent(100));
        Self {
            after_refusal: AfterRefusal::LeaveOut,
            after_failure: AfterFailure::Tolerate { budget, counts_idle: max_failed.is_some() },
            order: Order::ByRisk,
            view: View::Board,
            parallel: parallel.unwrap_or(Parallel::Auto),
        }
    }
}

impl AfterFailure {
    pub(crate) fn budget(self) -> MaxFailed {
        match self {
            Self::EndCommand | Self::StopStarting => MaxFailed::default(),
            Self::Tolerate { budget, .. } => budget,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    #[test]
    fn each_request_has_one_mode() {
        let plain = ModeRequest::default();
        let flagged = ModeRequest { has_fleet_flag: true, ..plain };
        let requests = [
            ("no flag", plain),
            ("-l", ModeRequest { is_listed: true, ..plain }),
            ("--verify", ModeRequest { verifies: true, ..plain }),
            ("--contexts", flagged),
            ("--contexts --verify", ModeRequest { verifies: true, ..flagged }),
            ("--parallel 3 --verify", ModeRequest { parallel: Some(Parallel::Count(3)), verifies: true, ..flagged }),
            ("--max-failed 2", ModeRequest { budget: Some(MaxFailed::Count(2)), ..flagged }),
            ("--keep-going", ModeRequest { budget: Some(MaxFailed::UntilCommonCause), ..flagged }),
        ];

        let mut table = String::new();
        for (flags, request) in requests {
            for workloads in [1, 2] {
                let RunMode { after_refusal, after_failure, order, view, parallel } =
                    RunMode::of_rollout(ModeRequest { workloads, ..request });
                writeln!(
                    table,
                    "{workloads}, {flags}: {after_refusal:?}, {after_failure:?}, {order:?}, {view:?}, {parallel:?}"
                )
                .unwrap();
            }
        }
        insta::assert_snapshot!(table);
    }
}
