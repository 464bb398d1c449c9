//! The startup check (`--verify-startup`), which tests that a new pod can start with the values. A resize only tests a
//! process that is already running.
//!
//! This module has the recorded state and the rules. `rollout/machine/startup/` runs the check.

pub(crate) mod monitor;
pub(crate) mod trial;
pub(crate) mod trial_blocker;

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::model::pod::{PodUid, PodView};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StartupMode {
    /// Start an extra trial pod before anything else changes.
    Pod,
    /// Evict one pod once the template has the values, and watch its replacement.
    Replace,
}

/// The recorded state of a run's startup check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "phase", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum StartupCheck {
    /// Requested, with no verdict yet. In `Pod` mode, this includes the time in which the trial pod runs.
    Pending {
        mode: StartupMode,
    },
    /// The trial pod failed. A control pod with the old values decides whether the new ones were the cause.
    Control(StartupFailure),
    /// `Replace` mode is evicting a pod or watching its replacement.
    Replacing(Replacement),
    Passed,
    Failed(StartupFailure),
    Inconclusive {
        message: String,
    },
}

impl StartupCheck {
    /// The control pod did not start either, so `failure` cannot be attributed to the values.
    pub(crate) fn control_failed(failure: &StartupFailure, control_problem: &str) -> Self {
        Self::Inconclusive {
            message: format!("{failure}, but a pod with the old values did not start either: {control_problem}"),
        }
    }
}

/// A container that did not start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StartupFailure {
    pub pod: Box<str>,
    pub container: String,
    /// Completes the sentence "container NAME …".
    pub message: String,
    /// Absent in records of 0.3.0 and earlier.
    #[serde(rename = "oomKilled", default, skip_serializing_if = "std::ops::Not::not")]
    pub oom_killed: bool,
}

impl fmt::Display for StartupFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "container {} of pod {} {}", self.container, self.pod, self.message)
    }
}

/// The pod that `replace` mode evicts, and what identifies its replacement after a `resume`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replacement {
    pub pod: Box<str>,
    pub uid: PodUid,
    /// The latest `creationTimestamp` before the eviction. It comes from the API server, so clock skew does not matter.
    cutoff: Option<Timestamp>,
    /// The pods whose `creationTimestamp` equals `cutoff`. Timestamps have a resolution of one second.
    at_cutoff: Vec<PodUid>,
}

impl Replacement {
    pub fn new<'a>(evicted: &PodView, existing: impl Iterator<Item = &'a PodView> + Clone) -> Self {
        let cutoff = existing.clone().filter_map(|pod| pod.created_at).max();
        let at_cutoff = existing.filter(|pod| pod.created_at == cutoff).map(|pod| pod.uid.clone()).collect();
        Self { pod: evicted.name.clone(), uid: evicted.uid.clone(), cutoff, at_cutoff }
    }

    /// Whether the pod was created after the check began.
    pub fn is_new(&self, pod: &PodView) -> bool {
        pod.created_at >= self.cutoff && !self.at_cutoff.contains(&pod.uid)
    }
}
