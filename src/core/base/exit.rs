//! Exit codes, and the generator of docs/reference/exit-codes.md.

use std::cmp::Ordering;

use serde::Serialize;

pub(crate) const SIGINT: i32 = 2;
pub(crate) const SIGTERM: i32 = 15;

/// A process exit code. The numbers are stable. Codes are ordered by severity, so `max` gives the worst of several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Unexpected = 1,
    Usage = 2,
    RolledBack = 3,
    RollbackIncomplete = 4,
    TimedOut = 5,
    LeaseHeld = 6,
    Refused = 7,
    PartiallyDone = 8,
    Paused = 9,
    ChangesPending = 10,
    Inconclusive = 11,
    Interrupted = 130,
    Terminated = 143,
}

impl Exit {
    pub(crate) const ALL: [Self; 14] = [
        Self::Done,
        Self::Unexpected,
        Self::Usage,
        Self::RolledBack,
        Self::RollbackIncomplete,
        Self::TimedOut,
        Self::LeaseHeld,
        Self::Refused,
        Self::PartiallyDone,
        Self::Paused,
        Self::ChangesPending,
        Self::Inconclusive,
        Self::Interrupted,
        Self::Terminated,
    ];

    pub const fn code(self) -> u8 {
        self as u8
    }

    /// The exit with this code. An unknown code is `Unexpected`.
    pub(crate) fn from_code(code: u8) -> Self {
        Self::ALL.into_iter().find(|exit| exit.code() == code).unwrap_or(Self::Unexpected)
    }

    const fn severity(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::ChangesPending => 1,
            Self::PartiallyDone => 2,
            Self::Paused => 3,
            Self::Refused => 4,
            Self::Usage => 5,
            Self::LeaseHeld => 6,
            Self::TimedOut => 7,
            Self::Inconclusive => 8,
            Self::Unexpected => 9,
            Self::RolledBack => 10,
            Self::RollbackIncomplete => 11,
            // A shell or a Job must learn that the process was signalled, whatever else happened.
            Self::Interrupted => 12,
            Self::Terminated => 13,
        }
    }

    /// `Interrupted` for SIGINT, and `Terminated` for any other signal.
    pub(crate) const fn from_signal(signal: i32) -> Self {
        if signal == SIGINT { Self::Interrupted } else { Self::Terminated }
    }

    pub(crate) const fn meaning(self) -> &'static str {
        match self {
            Self::Done => "done, or nothing to do",
            Self::Unexpected => "unexpected error, or the result is unknown because the final read failed",
            Self::Usage => "invalid usage, or confirmation is required (no terminal and no --yes)",
            Self::RolledBack => "the run failed, and the rollback of every pod was verified",
            Self::RollbackIncomplete => {
                "a rollback is incomplete: it could not restore the listed pods, or has kept a value that is unsafe to lower"
            }
            Self::TimedOut => "--timeout expired; the run can be resumed",
            Self::LeaseHeld => "another kapr process holds the workload's lease",
            Self::Refused => "refused, or stopped because someone has raised a value in the template",
            Self::PartiallyDone => {
                "partly done: the listed pods were not resized or are not ready, or the values were not persisted"
            }
            Self::Paused => "--pause manual: a step passed; run `resume` to approve the next one",
            Self::ChangesPending => {
                "plan --exit-code: there are changes to make; status --exit-code: a run needs attention; with =all, also any workload in trouble"
            }
            Self::Inconclusive => {
                "the analysis was inconclusive and the run can be resumed, or the startup check was inconclusive and its changes were undone"
            }
            Self::Interrupted => "stopped by SIGINT; the run can be resumed",
            Self::Terminated => "stopped by SIGTERM or SIGHUP; the run can be resumed",
        }
    }

    /// The state of the cluster after this exit.
    pub(crate) const fn cluster_state(self) -> &'static str {
        match self {
            Self::Done => "the pods have the new values",
            Self::Unexpected => "see the error message",
            Self::Usage | Self::ChangesPending => "unchanged",
            Self::LeaseHeld => "unchanged, unless the lease was lost during the run: see `status`",
            Self::Refused => "unchanged, unless the run had begun: see `status`",
            Self::RolledBack => "as before the run",
            Self::RollbackIncomplete => "the listed pods may still have the new values",
            Self::TimedOut | Self::Inconclusive | Self::Interrupted | Self::Terminated => {
                "some pods may have the new values; `status` lists them"
            }
            Self::PartiallyDone => {
                "all but the listed pods have the new values; the result shows which values new pods get"
            }
            Self::Paused => "the pods of the completed steps have the new values",
        }
    }
}

impl Ord for Exit {
    fn cmp(&self, other: &Self) -> Ordering {
        self.severity().cmp(&other.severity())
    }
}

impl PartialOrd for Exit {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Serialize for Exit {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(self.code())
    }
}

/// The text of docs/reference/exit-codes.md.
pub fn reference() -> String {
    let mut text = String::from(
        "# Exit codes\n\nGenerated from `src/core/base/exit.rs`; do not edit. `-o json` also reports the code as `exitCode`, \
         because `kubectl` on Windows\ndoes not propagate it. If a command fails before it has a result, its last JSON line has the kind `Error`.\n\nThe table describes \
         a run. Some codes have other meanings for [`evict`](../guides/eviction.md#how-it-ends), [`adopt`](../guides/adopt.md), \
         [`commit`](commit.md#git-behavior) and [many workloads](../guides/fleet.md).\n\
         After code 3, the values may be [denied](runs.md#the-deny-list) until you `allow` them.\n\n| code | meaning | cluster state |\n|---|---|---|\n",
    );
    let rows = Exit::ALL.map(|exit| format!("| {} | {} | {} |\n", exit.code(), exit.meaning(), exit.cluster_state()));
    text.push_str(&rows.concat());
    text
}
