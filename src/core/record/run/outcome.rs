//! How a run ends (`RunOutcome`) or its process stops early (`StopReason`).

use crate::core::analysis::cpu_limit::Throttling;
use serde::{Deserialize, Serialize};

use super::cause::Cause;

/// How a finished run ended. Stored in the record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub enum RunOutcome {
    /// Every step passed; the values exist only on the running pods.
    ValidatedWithoutPersistence,
    /// Every step passed; an admission policy adds the values to the next pod template change.
    ValidatedAwaitingPersistence,
    /// The pod template has the values.
    Persisted,
    /// Every selected pod was observed at its baseline, is gone, or was changed by another client.
    RolledBack { cause: Cause },
    /// At least one pod could not be restored.
    RollbackIncomplete { cause: Cause },
    /// `abort`: the run ended and the pods were left as they are.
    Aborted { by: String },
    /// A run of another revision took over.
    Superseded { by_run: u32 },
}

impl RunOutcome {
    /// Why the run was rolled back, if it was.
    pub const fn cause(&self) -> Option<&Cause> {
        match self {
            Self::RolledBack { cause } | Self::RollbackIncomplete { cause } => Some(cause),
            Self::ValidatedWithoutPersistence
            | Self::ValidatedAwaitingPersistence
            | Self::Persisted
            | Self::Aborted { .. }
            | Self::Superseded { .. } => None,
        }
    }

    /// Whether every step passed.
    pub const fn is_validated(&self) -> bool {
        matches!(self, Self::ValidatedWithoutPersistence | Self::ValidatedAwaitingPersistence | Self::Persisted)
    }
}

/// Why a process stopped before its run finished. The run can be resumed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all_fields = "camelCase")]
pub enum StopReason {
    /// SIGINT, SIGTERM or SIGHUP.
    Interrupted { signal: i32 },
    /// `--timeout`.
    TimedOut,
    /// Another process requested to supersede the run.
    #[serde(rename = "SupersedeWished")]
    SupersedeRequested { by: String },
    /// Another process acquired the lease. `takeover` describes what it did with the run, if the record shows that.
    #[serde(rename = "LostLock")]
    LostLease {
        holder: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[serde(rename = "became")]
        takeover: Option<String>,
    },
    /// The analysis was inconclusive. Resized pods stay at target until the user decides.
    Inconclusive {
        evaluator: String,
        message: String,
        /// Only idle pods or too little traffic prevented a pass.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        lacks_load: bool,
    },
    /// This step passed its checks, and the run needs approval to go on: with `--pause manual`, or after `throttling`.
    AwaitingApproval {
        step: usize,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        throttling: Option<Box<Throttling>>,
    },
    /// A permission was revoked, or the cluster rejects writes.
    Refused { message: String },
}

/// The state of a run when its process exits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
pub enum Conclusion {
    Ended(RunOutcome),
    Stopped(StopReason),
}

impl Conclusion {
    /// Why the run was rolled back, if it was.
    pub const fn cause(&self) -> Option<&Cause> {
        if let Self::Ended(outcome) = self { outcome.cause() } else { None }
    }

    /// Whether the run ended and every step passed.
    pub(crate) const fn is_validated(&self) -> bool {
        matches!(self, Self::Ended(outcome) if outcome.is_validated())
    }
}
