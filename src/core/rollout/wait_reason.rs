//! Wait reasons, with their messages and end conditions.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::model::pod::resize_errors::shorten_capacity_error;
use crate::core::model::recommendation::duration_text;

/// What a run is waiting for, and since when.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitingOn {
    #[serde(flatten)]
    pub reason: WaitReason,
    pub since: Timestamp,
    /// The deadline of the wait, if it has one.
    pub until: Option<Timestamp>,
}

impl WaitingOn {
    /// `None` for a timeout.
    pub(crate) fn expected_end(&self) -> Option<Timestamp> {
        self.until.filter(|_| !self.reason.has_timeout())
    }

    /// The wait for an unreachable API server, which has no deadline.
    pub(crate) const fn api_server(message: String, since: Timestamp) -> Self {
        Self { reason: WaitReason::ApiServer { message }, since, until: None }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "reason", rename_all_fields = "camelCase")]
pub enum WaitReason {
    /// Pods are being resized; `pod` has been in flight the longest.
    Resizing { pods: usize, pod: Box<str>, state: &'static str, message: String },
    /// The API server has answered the patch with an error.
    PatchRetry { pod: Box<str>, message: Box<str> },
    /// The kubelet deferred the resize until the node has capacity.
    Deferred { pods: usize, pod: Box<str>, message: String },
    /// At target and not ready.
    Readiness { pods: usize, pod: Box<str> },
    /// Pods have a startup CPU boost that another controller will revert.
    Boosted { pods: usize, pod: Box<str> },
    /// Pods are at target and ready, but have not yet stayed ready for `--min-ready`.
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
    /// A window showed harm. Further non-overlapping windows confirm or outweigh it.
    #[serde(rename = "SecondLook")]
    SecondMeasurement { evaluator: String },
    /// The last measurement was inconclusive and will be repeated.
    #[serde(rename = "AnotherLook")]
    RepeatMeasurement { evaluator: String, message: String },
    /// A Prometheus query failed and will be retried.
    #[serde(rename = "MetricsAgain")]
    MetricsRetry { errors: u32, message: String },
    /// The resize restarts a pod, and `--max-unavailable` is reached.
    Unavailable { max_unavailable: usize },
    /// Pods that do not fit on their nodes are being evicted; `pod` is one of them.
    Evicting { pods: usize, pod: Box<str> },
    /// This pod was evicted because it did not fit on its node, and its replacement is not ready.
    #[serde(rename = "Successor")]
    EvictedReplacement { pod: Box<str> },
    /// The trial pod or the replacement pod of the startup check is starting.
    Startup { pod: Box<str> },
    /// The trial pod lacks a node or quota while other trial pods run.
    TrialRoom { pod: Box<str> },
    /// The trial pod is terminating.
    TrialDeletion { pod: Box<str> },
    /// The startup check has evicted this pod, and no new pod exists yet.
    #[serde(rename = "Replacement")]
    StartupReplacement { pod: Box<str> },
    /// A `PodDisruptionBudget` allows no disruption.
    Budget { name: String },
    /// The workload currently has no eligible pod.
    NoPods,
    /// The persistence policies are being installed and verified.
    Persistence,
    /// The pod template is being updated while pod replacement is paused.
    Template,
    /// Pod replacement is paused until an external deploy applies the manifest.
    #[serde(rename = "Delivery")]
    Deploy,
    /// Pods are being restored to their baselines.
    Restoring { pods: usize, pod: Box<str>, state: &'static str, message: String },
    /// The run has not started: another process holds the lease and may have died.
    #[serde(rename = "Holder")]
    Lease { workload: String, holder: String },
    /// The run's process has stopped, and none has resumed it.
    #[serde(rename = "Operator")]
    Resume,
    /// The API server is unreachable.
    #[serde(rename = "Cluster")]
    ApiServer { message: String },
    /// Patch requests are still in flight.
    #[serde(rename = "Answers")]
    Responses { pods: usize },
}

impl WaitReason {
    /// Whether `WaitingOn::until` is a timeout rather than the expected end.
    pub(crate) const fn has_timeout(&self) -> bool {
        matches!(
            self,
            Self::Resizing { .. }
                | Self::PatchRetry { .. }
                | Self::Deferred { .. }
                | Self::Readiness { .. }
                | Self::Boosted { .. }
                | Self::RepeatMeasurement { .. }
                | Self::MetricsRetry { .. }
                | Self::NoPods
                | Self::Evicting { .. }
                | Self::EvictedReplacement { .. }
                | Self::Lease { .. }
                | Self::Restoring { .. }
                | Self::Startup { .. }
                | Self::Deploy
        )
    }

    /// The end condition, phrased to follow "until".
    pub(crate) fn ends_when(&self) -> &'static str {
        match self {
            Self::Resizing { .. } => "pod status shows the new values or --resize-timeout expires",
            Self::PatchRetry { .. } => "a retry succeeds or --resize-timeout expires",
            Self::Deferred { .. } => "the node has capacity or --deferred-timeout expires",
            Self::Readiness { .. } => "the readiness probes pass or --resize-timeout expires",
            Self::Boosted { .. } => "the boost is reverted or --resize-timeout expires",
            Self::StayingReady { .. } => "that time has elapsed",
            Self::Pause => "the pause is over",
            Self::Settling { .. } => "every resized pod has been at target and ready for the whole window",
            Self::Metrics => "Prometheus responds",
            Self::SecondMeasurement { .. } => "the next non-overlapping window has passed",
            Self::RepeatMeasurement { .. } | Self::MetricsRetry { .. } => {
                "a measurement is conclusive or --analysis-timeout expires"
            }
            Self::Unavailable { .. } => "a restarting pod is ready again",
            Self::Evicting { .. } => "they are gone or --deferred-timeout expires",
            Self::EvictedReplacement { .. } => "it is ready or --deferred-timeout expires",
            Self::Startup { .. } => "it stays ready, it fails, or --resize-timeout expires",
            Self::TrialRoom { .. } => "other trial pods make room for it, or all have ended",
            Self::TrialDeletion { .. } => "it is gone or --resize-timeout expires",
            Self::StartupReplacement { .. } => {
                "a new pod exists or the longer of --deferred-timeout and --resize-timeout expires"
            }
            Self::Budget { .. } => "the PodDisruptionBudget allows a disruption",
            Self::NoPods => "there is an eligible pod or --resize-timeout expires",
            Self::Persistence => "a dry run shows that they are active",
            Self::Template => "its controller treats the pods as up to date",
            Self::Deploy => "it is applied or --hold-timeout expires",
            Self::Restoring { .. } => "pod status shows them",
            Self::Lease { .. } => "it is renewed or expires",
            Self::Resume => "you resume, roll back or abort it",
            Self::ApiServer { .. } => "the API server responds again",
            Self::Responses { .. } => "the API server responds",
        }
    }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Resizing { pods, pod, state, message } => {
                write!(f, "the node to resize {pod}{}{}", and_more(*pods), state_suffix(state, message))
            }
            Self::PatchRetry { pod, message } => write!(f, "the API server to accept the patch of {pod} ({message})"),
            Self::Deferred { pods, pod, message } => {
                let message = shorten_capacity_error(message);
                write!(f, "node capacity for {pod}{}{}", and_more(*pods), paren_suffix(&message))
            }
            Self::Readiness { pods: 1, pod } => write!(f, "pod {pod} to be ready"),
            Self::Readiness { pods, pod } => write!(f, "{} to be ready, including {pod}", pod_count(*pods)),
            Self::Boosted { pods, pod } => {
                write!(f, "{} with a startup CPU boost, including {pod}", pod_count(*pods))
            }
            Self::StayingReady { pods, min_ready } => {
                write!(f, "{} to stay ready for {}", pod_count(*pods), humantime::format_duration(*min_ready))
            }
            Self::Pause => write!(f, "the pause after the step"),
            Self::Settling { pod } if pod.is_empty() => write!(f, "pods to settle before the analysis"),
            Self::Settling { pod } => write!(f, "pods to settle before the analysis, {pod} last"),
            Self::Metrics => write!(f, "Prometheus"),
            Self::SecondMeasurement { evaluator } => write!(f, "another window: {evaluator} failed in an earlier one"),
            Self::RepeatMeasurement { evaluator, message } => {
                write!(f, "another measurement of {evaluator}{}", paren_suffix(message))
            }
            Self::MetricsRetry { errors, message } => {
                write!(f, "Prometheus to respond ({errors} failed so far{})", colon_suffix(message))
            }
            Self::Unavailable { max_unavailable } => {
                write!(f, "restarting pods to be ready (at most {max_unavailable} at a time)")
            }
            Self::Startup { pod } => write!(f, "pod {pod} to start"),
            Self::TrialRoom { pod } => write!(f, "room for trial pod {pod}"),
            Self::TrialDeletion { pod } => write!(f, "trial pod {pod} to terminate"),
            Self::StartupReplacement { pod } => write!(f, "pod {pod} to be replaced"),
            Self::EvictedReplacement { pod } => write!(f, "the replacement of pod {pod}"),
            Self::Evicting { pods: 1, pod } => write!(f, "pod {pod} to be evicted"),
            Self::Evicting { pods, pod } => write!(f, "{} to be evicted, including {pod}", pod_count(*pods)),
            Self::Budget { name } => write!(f, "PodDisruptionBudget {name:?}, which allows no disruption now"),
            Self::NoPods => write!(f, "an eligible pod: the workload currently has none"),
            Self::Persistence => write!(f, "the admission policies that persist the values"),
            Self::Template => write!(f, "the template to be updated without replacing pods"),
            Self::Deploy => write!(f, "the manifest with the values; pod replacement is paused"),
            Self::Restoring { pods, pod, state, message } => {
                write!(f, "the old values of {pod}{}{}", and_more(*pods), state_suffix(state, message))
            }
            Self::Lease { workload, holder } => write!(f, "the lease on {workload}, which {holder} has"),
            Self::Resume => write!(f, "the run to be resumed: no process is running it"),
            Self::ApiServer { message } => write!(f, "the API server{}", paren_suffix(message)),
            Self::Responses { pods } => write!(f, "the response to the patch of {}", pod_count(*pods)),
        }
    }
}

/// The suffix after one pod's name: ` and 2 more`.
fn and_more(pods: usize) -> String {
    if pods > 1 { format!(" and {} more", pods - 1) } else { String::new() }
}

/// The state, unless it is Pending or InProgress, and the kubelet's message.
fn state_suffix(state: &str, message: &str) -> String {
    match (state, message) {
        ("Pending" | "InProgress", message) => paren_suffix(&shorten_capacity_error(message)),
        (state, "") => format!(" ({state})"),
        (state, message) => format!(" ({state}: {})", shorten_capacity_error(message)),
    }
}

fn pod_count(pods: usize) -> String {
    if pods == 1 { "1 pod".to_owned() } else { format!("{pods} pods") }
}

fn colon_suffix(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

fn paren_suffix(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(" ({message})") }
}
