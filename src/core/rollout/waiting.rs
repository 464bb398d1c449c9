//! Why nothing is being done: each way of waiting, since when, and what would end it.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::node_words::brief;
use crate::core::policy::duration_text;

/// What a run waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitingOn {
    #[serde(flatten)]
    pub reason: WaitReason,
    pub since: Timestamp,
    /// When the wait ends by itself, one way or the other.
    pub until: Option<Timestamp>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(tag = "reason", rename_all_fields = "camelCase")]
pub enum WaitReason {
    /// Pods are being resized; `pod` is the one that is on its way the longest.
    Resizing { pods: usize, pod: Box<str>, state: &'static str, message: String },
    /// The kubelet has put the resize off until there is room on the node.
    Deferred { pods: usize, pod: Box<str>, message: String },
    /// At target and not ready.
    Readiness { pods: usize, pod: Box<str> },
    /// They have more CPU for their start, which somebody takes back.
    Boosted { pods: usize, pod: Box<str> },
    /// At target and ready, and not for `--min-ready` yet.
    StayingReady {
        pods: usize,
        #[serde(with = "duration_text")]
        min_ready: Duration,
    },
    /// The pause after a step.
    Pause,
    /// Pods have to be at target, ready and without a restart for the whole window of the analysis; `pod` is the one
    /// that is so the shortest.
    Settling { pod: Box<str> },
    /// The metrics server has been asked.
    Metrics,
    /// The evaluator failed once; it has to fail again in a window that does not overlap the first.
    SecondLook { evaluator: String },
    /// The last look could not tell; it is repeated.
    AnotherLook { evaluator: String, message: String },
    /// The metrics server could not be asked; it is tried again.
    MetricsAgain { errors: u32, message: String },
    /// A pod restarts when it is resized, and no more may be away at the same time.
    Unavailable { max_unavailable: usize },
    /// Pods leave because they cannot have the values where they run; `pod` is one of them.
    Evicting { pods: usize, pod: Box<str> },
    /// A pod has left, and its successor is not ready.
    Successor { pod: Box<str> },
    /// The trial pod or the replacement pod of the startup check is starting.
    Startup { pod: Box<str> },
    /// The trial pod is terminating.
    TrialDeletion { pod: Box<str> },
    /// The startup check has evicted this pod, and no new pod exists yet.
    Replacement { pod: Box<str> },
    /// A `PodDisruptionBudget` allows no pod to be away.
    Budget { name: String },
    /// The workload has no pod at the moment that the run may resize.
    NoPods,
    /// The policies that keep the values are being written, and have to be seen to act.
    Persistence,
    /// The template is being changed while the workload is held.
    Template,
    /// The workload is held, and somebody else brings its manifest.
    Delivery,
    /// Pods are on their way back to their baselines.
    Restoring { pods: usize, pod: Box<str>, state: &'static str, message: String },
    /// Nothing has begun: another operator holds the workload and may have died.
    Holder { workload: String, holder: String },
    /// The process that worked on the run has stopped, and nobody has taken the run up.
    Operator,
    /// The API server does not answer.
    Cluster { message: String },
    /// Requests that were sent have not been answered yet.
    Answers { pods: usize },
}

impl WaitReason {
    /// Whether `until` is the latest end and no forecast: most waits end sooner, and fail then.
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

    /// What would end the wait, as the rest of the sentence "… until".
    pub fn ends_when(&self) -> &'static str {
        match self {
            Self::Resizing { .. } => "pod status shows the new values, or --resize-timeout ends it",
            Self::Deferred { .. } => "the node has room, or --deferred-timeout ends it",
            Self::Readiness { .. } => "the readiness probes pass, or --resize-timeout ends it",
            Self::Boosted { .. } => "that is taken back, or --resize-timeout ends it",
            Self::StayingReady { .. } => "that time is over",
            Self::Pause => "the pause is over",
            Self::Settling { .. } => "every resized pod has been at target and ready for the whole window",
            Self::Metrics => "the metrics server has answered",
            Self::SecondLook { .. } => "a second window has passed that does not overlap the first",
            Self::AnotherLook { .. } | Self::MetricsAgain { .. } => "a look can tell, or --analysis-timeout ends it",
            Self::Unavailable { .. } => "a restarting pod is ready again",
            Self::Evicting { .. } => "they have left, or --deferred-timeout ends it",
            Self::Successor { .. } => "it is ready, or --deferred-timeout ends it",
            Self::Startup { .. } => "it stays ready or fails, or --resize-timeout ends it",
            Self::TrialDeletion { .. } => "it is gone, or --resize-timeout ends it",
            Self::Replacement { .. } => "a new pod exists, or --deferred-timeout ends it",
            Self::Budget { .. } => "the PodDisruptionBudget allows a disruption",
            Self::NoPods => "there is an eligible pod, or --resize-timeout ends it",
            Self::Persistence => "a dry run shows that they act",
            Self::Template => "its controller takes the pods for those of the new template",
            Self::Delivery => "it has come, or --hold-timeout ends it",
            Self::Restoring { .. } => "pod status shows them",
            Self::Holder { .. } => "it is seen to live, or was silent for all that time",
            Self::Operator => "kubectl kapr resume, rollback or abort takes it up",
            Self::Cluster { .. } => "the API server answers again",
            Self::Answers { .. } => "the API server has answered",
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
                write!(f, "room on a node for {pod}{}{}", others(*pods), tail(&brief(message)))
            }
            Self::Readiness { pods: 1, pod } => write!(f, "pod {pod} to be ready"),
            Self::Readiness { pods, pod } => write!(f, "{} to be ready, {pod} among them", count(*pods)),
            Self::Boosted { pods, pod } => {
                write!(f, "{} with more CPU for the start, {pod} among them", count(*pods))
            }
            Self::StayingReady { pods, min_ready } => {
                write!(f, "{} to stay ready for {}", count(*pods), humantime::format_duration(*min_ready))
            }
            Self::Pause => write!(f, "the pause after the step"),
            Self::Settling { pod } if pod.is_empty() => write!(f, "the settle gate of the analysis"),
            Self::Settling { pod } => write!(f, "the settle gate of the analysis, {pod} the last"),
            Self::Metrics => write!(f, "the metrics server"),
            Self::SecondLook { evaluator } => write!(f, "a second look: {evaluator} failed once"),
            Self::AnotherLook { evaluator, message } => write!(f, "another look at {evaluator}{}", tail(message)),
            Self::MetricsAgain { errors, message } => {
                write!(f, "the metrics server to answer ({errors} failed so far{})", aside(message))
            }
            Self::Unavailable { max_unavailable } => {
                write!(f, "restarting pods to come back (at most {max_unavailable} at a time)")
            }
            Self::Startup { pod } => write!(f, "pod {pod} to start"),
            Self::TrialDeletion { pod } => write!(f, "trial pod {pod} to terminate"),
            Self::Replacement { pod } => write!(f, "pod {pod} to be replaced"),
            Self::Successor { pod } => write!(f, "the successor of pod {pod}"),
            Self::Evicting { pods: 1, pod } => write!(f, "pod {pod} to leave for another node"),
            Self::Evicting { pods, pod } => write!(f, "{} to leave for other nodes, {pod} among them", count(*pods)),
            Self::Budget { name } => write!(f, "PodDisruptionBudget {name:?}, which allows no disruption now"),
            Self::NoPods => write!(f, "an eligible pod: the workload has none at the moment"),
            Self::Persistence => write!(f, "the admission policies that keep the values"),
            Self::Template => write!(f, "the template to take the values, without a pod being replaced"),
            Self::Delivery => write!(f, "the manifest with the values; no pod is replaced meanwhile"),
            Self::Restoring { pods, pod, state, message } => {
                write!(f, "the old values of {pod}{}{}", others(*pods), doing(state, message))
            }
            Self::Holder { workload, holder } => write!(f, "a sign of life of {holder}, who holds {workload}"),
            Self::Operator => write!(f, "somebody to go on with the run: nobody works on it"),
            Self::Cluster { message } => write!(f, "the API server{}", tail(message)),
            Self::Answers { pods } => write!(f, "the answer to the patch of {}", count(*pods)),
        }
    }
}

/// After the name of one of them.
fn others(pods: usize) -> String {
    if pods > 1 { format!(" and {} more", pods - 1) } else { String::new() }
}

/// The state where it says more than that something is waited for, and the kubelet's words.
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
