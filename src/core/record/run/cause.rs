//! The reason a run failed or was rolled back. Stored with the denial, so every variant carries its evidence.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::pod_state::PodState;
use crate::core::model::pod::resize_errors::{explain_resize_error, lacks_statistics, shorten_capacity_error};
use crate::core::model::recommendation::duration_text;
use crate::core::record::startup::StartupFailure;

/// Stands for an evaluator where pod status was inconclusive.
pub(crate) const HEALTH_CHECK: &str = "health-check";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all_fields = "camelCase")]
pub enum Cause {
    /// The values can never fit on the node: a 403 `NodeCapacity`, or the kubelet's Infeasible condition.
    Infeasible { pod: Box<str>, message: String },
    /// Deferred for longer than `--deferred-timeout`.
    DeferredTooLong {
        pod: Box<str>,
        message: String,
        #[serde(with = "duration_text")]
        waited: Duration,
        /// The node had room for this workload, but not for all workloads of the command.
        #[serde(default, rename = "contested", skip_serializing_if = "std::ops::Not::not")]
        is_contested: bool,
    },
    /// An eviction did not complete, or no replacement pod became ready in time.
    NotReplaced {
        pod: Box<str>,
        message: String,
        #[serde(with = "duration_text")]
        waited: Duration,
    },
    /// The kubelet failed to apply the resize, for example a memory limit below current usage.
    ResizeFailed {
        pod: Box<str>,
        message: String,
        /// The working set was known, and not above the memory limit.
        #[serde(default, rename = "fitsUsage", skip_serializing_if = "std::ops::Not::not")]
        fits_usage: bool,
    },
    /// The API server rejected the patch.
    Refused { pod: Box<str>, message: String },
    /// A `ResourceQuota` or `LimitRange` rejected the patch. This does not count against the revision.
    NamespaceLimit { pod: Box<str>, message: String },
    /// Not at target in time.
    ResizeTimeout {
        pod: Box<str>,
        state: StalledState,
        #[serde(with = "duration_text")]
        waited: Duration,
    },
    /// The patch kept failing or timing out. This does not count against the revision.
    NotSent {
        pod: Box<str>,
        #[serde(with = "duration_text")]
        waited: Duration,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        message: Option<Box<str>>,
    },
    /// The container's actual resources still differ from those that the kubelet allocated.
    Diverged { pod: Box<str>, message: String },
    /// At target, but not ready in time.
    NotReady {
        pod: Box<str>,
        #[serde(with = "duration_text")]
        waited: Duration,
    },
    /// A restart, crash or OOM kill that the resize does not explain.
    Unhealthy {
        pod: Box<str>,
        container: String,
        message: String,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        oom_killed: bool,
    },
    /// An evaluator failed the required number of measurements.
    Analysis {
        evaluator: String,
        /// The failing pods, with their values and thresholds.
        message: String,
        /// The Prometheus query; empty if the evaluator only reads pod status.
        query: String,
        /// The end time of each failed window.
        seen: Vec<Timestamp>,
        /// The containers in which a process was OOM-killed.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        oom_containers: BTreeSet<Box<str>>,
    },
    /// The analysis was inconclusive, but it measured harm or the policy requires a rollback.
    Inconclusive {
        evaluator: String,
        message: String,
        /// There was harm, and nothing ties it to the values.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        cause_unknown: bool,
    },
    /// A new pod did not start with the values.
    StartupFailed(StartupFailure),
    /// The startup check did not pass, for a reason unrelated to the values.
    StartupInconclusive { message: String },
    /// Since the confirmation, a heap has outgrown the new memory limit, or a container was OOM-killed at the old one.
    UnsafeDecrease { message: String },
    /// No pod is left to resize or to validate the change on. The message has details, if there are any.
    #[serde(rename = "NothingLeft")]
    NoPodsLeft {
        #[serde(default, skip_serializing_if = "String::is_empty")]
        message: String,
    },
    /// The scheduler preempted these pods (`namespace/name`) for the resize.
    #[serde(rename = "Displaces")]
    Preempted { pods: Vec<String> },
    /// The workload was deleted, or deleted and recreated.
    WorkloadGone { message: String },
    /// A user ran `rollback`.
    #[serde(rename = "Asked")]
    Requested { by: String },
}

/// The state in which a pod has not reached its target. Records have its name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StalledState {
    /// The kubelet has not seen the resize.
    #[serde(rename = "Pending")]
    Unacknowledged,
    #[serde(untagged)]
    Other(String),
}

impl From<PodState> for StalledState {
    fn from(state: PodState) -> Self {
        if state == PodState::Pending { Self::Unacknowledged } else { Self::Other(format!("{state:?}")) }
    }
}

impl fmt::Display for StalledState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unacknowledged => f.write_str(PodState::Pending.label()),
            Self::Other(name) => f.write_str(name),
        }
    }
}

impl Cause {
    /// A failure of pod status that may have another cause than the values. `doubt` says why.
    pub(crate) fn inconclusive_health(failure: &Self, doubt: &str) -> Self {
        let message = format!("{failure}; {doubt}, so the cause is unknown");
        Self::Inconclusive { evaluator: HEALTH_CHECK.to_owned(), message, cause_unknown: true }
    }

    /// Whether the kubelet resizes no such pod, whatever the amount: it has swap, or exclusive CPUs or memory under a
    /// static manager policy.
    pub(crate) fn needs_new_pods(&self) -> bool {
        let Self::Infeasible { message, .. } = self else { return false };
        // The memory manager's policy has a capital letter.
        let message = message.to_ascii_lowercase();
        message.contains("manager policy \"static\"") || message.contains("containers with swap")
    }

    /// Whether the revision is added to the deny-list: only if the values themselves caused the failure.
    pub(crate) fn denies_revision(&self) -> bool {
        match self {
            Self::ResizeFailed { message, .. } => !lacks_statistics(message),
            // A kubelet that never saw the values says nothing about them.
            Self::ResizeTimeout { state, .. } => *state != StalledState::Unacknowledged,
            Self::DeferredTooLong { is_contested, .. } => !is_contested,
            Self::Infeasible { .. }
            | Self::NotReplaced { .. }
            | Self::Refused { .. }
            | Self::Diverged { .. }
            | Self::NotReady { .. }
            | Self::Unhealthy { .. }
            | Self::Analysis { .. }
            | Self::StartupFailed(_) => true,
            Self::Inconclusive { .. }
            | Self::StartupInconclusive { .. }
            | Self::UnsafeDecrease { .. }
            | Self::NamespaceLimit { .. }
            | Self::NotSent { .. }
            | Self::NoPodsLeft { .. }
            | Self::Preempted { .. }
            | Self::WorkloadGone { .. }
            | Self::Requested { .. } => false,
        }
    }

    /// Whether the cause is insufficient node capacity.
    pub(crate) fn is_insufficient_capacity(&self) -> bool {
        !self.needs_new_pods()
            && matches!(
                self,
                Self::Infeasible { .. }
                    | Self::DeferredTooLong { .. }
                    | Self::NotReplaced { .. }
                    | Self::Preempted { .. }
            )
    }

    /// The pod that caused the failure, if it was a single one.
    pub fn pod(&self) -> Option<&str> {
        if let Self::Infeasible { pod, .. }
        | Self::DeferredTooLong { pod, .. }
        | Self::NotReplaced { pod, .. }
        | Self::ResizeFailed { pod, .. }
        | Self::Refused { pod, .. }
        | Self::NamespaceLimit { pod, .. }
        | Self::ResizeTimeout { pod, .. }
        | Self::NotSent { pod, .. }
        | Self::Diverged { pod, .. }
        | Self::NotReady { pod, .. }
        | Self::Unhealthy { pod, .. } = self
        {
            Some(pod)
        } else {
            None
        }
    }

    /// The detail shown next to the pod name, usually the kubelet's or API server's message. Empty if there is none.
    pub fn message(&self) -> String {
        if let Self::Infeasible { message, .. }
        | Self::DeferredTooLong { message, .. }
        | Self::ResizeFailed { message, .. }
        | Self::Refused { message, .. }
        | Self::NamespaceLimit { message, .. }
        | Self::Diverged { message, .. } = self
        {
            message.clone()
        } else if let Self::Unhealthy { container, message, .. } = self {
            format!("container {container} {message}")
        } else {
            String::new()
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format_wait = |d: &Duration| humantime::format_duration(Duration::from_secs(d.as_secs())).to_string();
        match self {
            Self::Infeasible { pod, message } => {
                write!(f, "pod {pod}: Infeasible on its node: {}", shorten_capacity_error(message))
            }
            Self::DeferredTooLong { pod, message, waited, is_contested } => {
                let message = shorten_capacity_error(message);
                let others = if *is_contested {
                    "; other workloads of the command have taken the room, so make room and try again"
                } else {
                    ""
                };
                write!(f, "pod {pod}: still Deferred after {}: {message}{others}", format_wait(waited))
            }
            Self::NotReplaced { pod, message, waited } => {
                write!(f, "pod {pod}: {message} after {}", format_wait(waited))
            }
            Self::ResizeFailed { pod, message, fits_usage } => {
                write!(f, "pod {pod}: the resize failed: {}", explain_resize_error(message, *fits_usage))
            }
            Self::Refused { pod, message } => write!(f, "pod {pod}: the API server rejected the resize: {message}"),
            Self::NamespaceLimit { pod, message } => {
                write!(f, "pod {pod}: rejected by a ResourceQuota or LimitRange: {message}")
            }
            Self::ResizeTimeout { pod, state, waited } => {
                write!(f, "pod {pod}: not at target after {}, still {state}", format_wait(waited))
            }
            Self::NotSent { pod, waited, message } => {
                write!(f, "pod {pod}: the patch could not be applied within {}", format_wait(waited))?;
                message.iter().try_for_each(|message| write!(f, ": {message}"))
            }
            Self::Diverged { pod, message } => write!(f, "pod {pod}: the node applied different values: {message}"),
            Self::NotReady { pod, waited } => {
                write!(f, "pod {pod}: at target but not ready after {}", format_wait(waited))
            }
            Self::Unhealthy { pod, container, message, .. } => write!(f, "pod {pod}, container {container}: {message}"),
            Self::Analysis { evaluator, message, seen, .. } => {
                let times = match seen.len() {
                    0 | 1 => String::new(),
                    2 => ", seen twice".to_owned(),
                    n => format!(", seen {n} times"),
                };
                write!(f, "{evaluator}: {message}{times}")
            }
            Self::Inconclusive { evaluator, message, .. } => write!(f, "{evaluator} was inconclusive: {message}"),
            Self::StartupFailed(failure) => write!(f, "startup check failed: {failure}"),
            Self::StartupInconclusive { message } => write!(f, "startup check inconclusive: {message}"),
            Self::NoPodsLeft { message } if message.is_empty() => write!(f, "no eligible pod is left to resize"),
            Self::NoPodsLeft { message } | Self::UnsafeDecrease { message } => f.write_str(message),
            Self::Preempted { pods } => write!(f, "the scheduler preempted other pods: {}", pods.join(", ")),
            Self::WorkloadGone { message } => write!(f, "{message}"),
            Self::Requested { by } => write!(f, "rollback requested by {by}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case(PodState::Pending, "Pending", false)]
    #[case(PodState::InProgress, "InProgress", true)]
    fn a_timeout_denies_only_values_that_the_kubelet_has_seen(
        #[case] state: PodState,
        #[case] name: &str,
        #[case] denies: bool,
    ) {
        let stored = json!({"reason": "ResizeTimeout", "pod": "web-0", "state": name, "waited": "2m"});
        let cause = Cause::ResizeTimeout { pod: "web-0".into(), state: state.into(), waited: Duration::from_mins(2) };

        assert_eq!(json!(cause), stored);
        assert_eq!(serde_json::from_value::<Cause>(stored).unwrap(), cause);
        assert_eq!(cause.denies_revision(), denies);
    }
}
