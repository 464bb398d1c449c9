//! Wait reasons, with their messages and end conditions.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::node_words::brief;
use crate::core::policy::duration_text;

/// A run's current wait.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitingOn {
    #[serde(flatten)]
    pub reason: WaitReason,
    pub since: Timestamp,
    /// The deadline of the wait, if it has one.
    pub until: Option<Timestamp>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "reason", rename_all_fields = "camelCase")]
pub enum WaitReason {
    /// Pods are being resized; `pod` has been in flight the longest.
    Resizing { pods: usize, pod: Box<str>, state: &'static str, message: String },
    /// The kubelet deferred the resize until the node has capacity.
    Deferred { pods: usize, pod: Box<str>, message: String },
    /// At target and not ready.
    Readiness { pods: usize, pod: Box<str> },
    /// Pods have a startup CPU boost that another controller will revert.
    Boosted { pods: usize, pod: Box<str> },
    /// At target and ready, but not yet for `--min-ready`.
    StayingReady {
        pods: usize,
        #[serde(with = "duration_text")]
        min_ready: Duration,
    },
    /// The pause after a step.
    Pause,
    /// Pods must be at target, ready and without restarts for the whole analysis window. `pod` is the last to settle.
    Settling { pod: Box<str> },
    /// A Prometheus query is in flight.
    Metrics,
    /// The evaluator failed once. The failure must repeat in a non-overlapping window.
    SecondLook { evaluator: String },
    /// The last measurement was inconclusive and will be repeated.
    AnotherLook { evaluator: String, message: String },
    /// A Prometheus query failed and will be retried.
    MetricsAgain { errors: u32, message: String },
    /// The resize restarts a pod, and `--max-unavailable` is reached.
    Unavailable { max_unavailable: usize },
    /// Pods that do not fit on their nodes are being evicted; `pod` is one of them.
    Evicting { pods: usize, pod: Box<str> },
    /// The replacement of this evicted pod is not ready.
    Successor { pod: Box<str> },
    /// The trial pod or the replacement pod of the startup check is starting.
    Startup { pod: Box<str> },
    /// The trial pod is terminating.
    TrialDeletion { pod: Box<str> },
    /// The startup check has evicted this pod, and no new pod exists yet.
    Replacement { pod: Box<str> },
    /// A `PodDisruptionBudget` allows no disruption.
    Budget { name: String },
    /// The workload currently has no eligible pod.
    NoPods,
    /// The persistence policies are being installed and verified.
    Persistence,
    /// The pod template is being updated while pod replacement is paused.
    Template,
    /// Pod replacement is paused until an external deploy applies the manifest.
    Delivery,
    /// Pods are being restored to their baselines.
    Restoring { pods: usize, pod: Box<str>, state: &'static str, message: String },
    /// The run has not started: another process holds the lease and may have died.
    Holder { workload: String, holder: String },
    /// The run's process has stopped, and none has resumed it.
    Operator,
    /// The API server is unreachable.
    Cluster { message: String },
    /// Patch requests are still in flight.
    Answers { pods: usize },
}

impl WaitReason {
    /// Whether `until` is a timeout rather than the expected end.
    pub const fn has_limit(&self) -> bool {
        matches!(
            self,
            Self::Resizing { .. }
                | Self::Deferred { .. }
                | Self::Readiness { .. }
                | Self::Boosted { .. }
                | Self::AnotherLook { .. }
                | Self::MetricsAgain { .. }
                | Self::NoPods
                | Self::Evicting { .. }
                | Self::Successor { .. }
                | Self::Holder { .. }
                | Self::Restoring { .. }
        )
    }

    /// The end condition, phrased to follow "until".
    pub fn ends_when(&self) -> &'static str {
        match self {
            Self::Resizing { .. } => "pod status shows the new values or --resize-timeout expires",
            Self::Deferred { .. } => "the node has capacity or --deferred-timeout expires",
            Self::Readiness { .. } => "the readiness probes pass or --resize-timeout expires",
            Self::Boosted { .. } => "the boost is reverted or --resize-timeout expires",
            Self::StayingReady { .. } => "that time has elapsed",
            Self::Pause => "the pause is over",
            Self::Settling { .. } => "every resized pod has been at target and ready for the whole window",
            Self::Metrics => "Prometheus responds",
            Self::SecondLook { .. } => "a second, non-overlapping window has passed",
            Self::AnotherLook { .. } | Self::MetricsAgain { .. } => {
                "a measurement is conclusive or --analysis-timeout expires"
            }
            Self::Unavailable { .. } => "a restarting pod is ready again",
            Self::Evicting { .. } => "they are gone or --deferred-timeout expires",
            Self::Successor { .. } => "it is ready or --deferred-timeout expires",
            Self::Startup { .. } => "it stays ready, it fails, or --resize-timeout expires",
            Self::TrialDeletion { .. } => "it is gone or --resize-timeout expires",
            Self::Replacement { .. } => "a new pod exists or --deferred-timeout expires",
            Self::Budget { .. } => "the PodDisruptionBudget allows a disruption",
            Self::NoPods => "there is an eligible pod or --resize-timeout expires",
            Self::Persistence => "a dry run shows that they are active",
            Self::Template => "its controller treats the pods as up to date",
            Self::Delivery => "it is applied or --hold-timeout expires",
            Self::Restoring { .. } => "pod status shows them",
            Self::Holder { .. } => "it is renewed or expires",
            Self::Operator => "you run kubectl kapr resume, rollback or abort",
            Self::Cluster { .. } => "the API server responds again",
            Self::Answers { .. } => "the API server responds",
        }
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Resizing { pods, pod, state, message } => {
                write!(f, "the node to resize {pod}{}{}", others(*pods), doing(state, message))
            }
            Self::Deferred { pods, pod, message } => {
                write!(f, "node capacity for {pod}{}{}", others(*pods), tail(&brief(message)))
            }
            Self::Readiness { pods: 1, pod } => write!(f, "pod {pod} to be ready"),
            Self::Readiness { pods, pod } => write!(f, "{} to be ready, including {pod}", count(*pods)),
            Self::Boosted { pods, pod } => {
                write!(f, "{} with a startup CPU boost, including {pod}", count(*pods))
            }
            Self::StayingReady { pods, min_ready } => {
                write!(f, "{} to stay ready for {}", count(*pods), humantime::format_duration(*min_ready))
            }
            Self::Pause => write!(f, "the pause after the step"),
            Self::Settling { pod } if pod.is_empty() => write!(f, "pods to settle before the analysis"),
            Self::Settling { pod } => write!(f, "pods to settle before the analysis, {pod} last"),
            Self::Metrics => write!(f, "Prometheus"),
            Self::SecondLook { evaluator } => write!(f, "a second measurement: {evaluator} failed once"),
            Self::AnotherLook { evaluator, message } => {
                write!(f, "another measurement of {evaluator}{}", tail(message))
            }
            Self::MetricsAgain { errors, message } => {
                write!(f, "Prometheus to respond ({errors} failed so far{})", aside(message))
            }
            Self::Unavailable { max_unavailable } => {
                write!(f, "restarting pods to be ready (at most {max_unavailable} at a time)")
            }
            Self::Startup { pod } => write!(f, "pod {pod} to start"),
            Self::TrialDeletion { pod } => write!(f, "trial pod {pod} to terminate"),
            Self::Replacement { pod } => write!(f, "pod {pod} to be replaced"),
            Self::Successor { pod } => write!(f, "the replacement of pod {pod}"),
            Self::Evicting { pods: 1, pod } => write!(f, "pod {pod} to be evicted"),
            Self::Evicting { pods, pod } => write!(f, "{} to be evicted, including {pod}", count(*pods)),
            Self::Budget { name } => write!(f, "PodDisruptionBudget {name:?}, which allows no disruption now"),
            Self::NoPods => write!(f, "an eligible pod: the workload currently has none"),
            Self::Persistence => write!(f, "the admission policies that persist the values"),
            Self::Template => write!(f, "the template to be updated without replacing pods"),
            Self::Delivery => write!(f, "the manifest with the values; pod replacement is paused"),
            Self::Restoring { pods, pod, state, message } => {
                write!(f, "the old values of {pod}{}{}", others(*pods), doing(state, message))
            }
            Self::Holder { workload, holder } => write!(f, "the lease on {workload}, held by {holder}"),
            Self::Operator => write!(f, "the run to be resumed: no process is running it"),
            Self::Cluster { message } => write!(f, "the API server{}", tail(message)),
            Self::Answers { pods } => write!(f, "the response to the patch of {}", count(*pods)),
        }
    }
}

/// The suffix after one pod's name: ` and 2 more`.
fn others(pods: usize) -> String {
    if pods > 1 { format!(" and {} more", pods - 1) } else { String::new() }
}

/// The state, unless it is Pending or InProgress, and the kubelet's message.
fn doing(state: &str, message: &str) -> String {
    match (state, message) {
        ("Pending" | "InProgress", message) => tail(&brief(message)),
        (state, "") => format!(" ({state})"),
        (state, message) => format!(" ({state}: {})", brief(message)),
    }
}

fn count(pods: usize) -> String {
    if pods == 1 { "1 pod".to_owned() } else { format!("{pods} pods") }
}

fn aside(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

fn tail(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(" ({message})") }
}
