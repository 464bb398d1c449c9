//! Responder hooks: a local command or an HTTP endpoint. Hooks have no cluster access or eviction logic.

mod command;
#[cfg_attr(unix, path = "group_unix.rs")]
#[cfg_attr(windows, path = "group_windows.rs")]
mod group;
mod http;
mod kubeconfig;
mod lines;

use std::fmt;

use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

pub use self::command::Command;
pub use self::http::Endpoint;
pub use self::kubeconfig::{Kubeconfig, KubeconfigSource};
use crate::core::eviction::objects::{EvictionView, TargetPod};
use crate::core::eviction::respond::task::HookOutcome;

/// The work that a responder does for a pod.
pub trait Hook: Send + Sync {
    /// Runs the hook once, sending its lines to `output`. Returns soon after `stop` is signaled or dropped.
    fn run(
        &self,
        input: &HookInput,
        output: mpsc::UnboundedSender<HookLine>,
        stop: oneshot::Receiver<()>,
    ) -> impl Future<Output = HookResult> + Send;
}

/// One line of hook output.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HookLine {
    pub text: String,
    /// Logged locally and not reported to the cluster. Set for stderr and for the body of an HTTP error.
    pub local_only: bool,
}

/// The outcome of a hook run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HookResult {
    pub outcome: HookOutcome,
    /// How a run that is not done has ended, such as `exit code 1`. The cluster gets it, so it quotes nothing.
    pub status: String,
}

impl HookResult {
    pub const DONE: Self = Self { outcome: HookOutcome::Done, status: String::new() };

    /// The details of the `error` stay in the local log.
    fn of_error(status: &str, error: impl fmt::Display, output: &mpsc::UnboundedSender<HookLine>) -> Self {
        let _ = output.send(HookLine { text: error.to_string(), local_only: true });
        Self { outcome: HookOutcome::Failed, status: status.to_owned() }
    }
}

/// The input of a hook run.
#[derive(Clone, Debug)]
pub struct HookInput {
    pub responder: Box<str>,
    pub namespace: Box<str>,
    pub pod: TargetPod,
    pub eviction: EvictionView,
    /// Starts at 1.
    pub attempt: u32,
}

impl HookInput {
    /// The input as environment variables.
    fn variables(&self) -> Vec<(&'static str, String)> {
        let (pod, eviction) = (&self.pod, &self.eviction);
        let labels = pod.labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        let requesters = eviction.requesters.iter().map(|requester| &*requester.name).collect::<Vec<_>>().join(",");
        vec![
            ("KAPR_POD_NAMESPACE", self.namespace.to_string()),
            ("KAPR_POD_NAME", pod.target.name.to_string()),
            ("KAPR_POD_UID", pod.target.uid.0.to_string()),
            ("KAPR_POD_NODE", pod.node.as_deref().unwrap_or_default().to_owned()),
            ("KAPR_POD_LABELS", labels),
            ("KAPR_POD_READY", pod.ready.to_string()),
            ("KAPR_EVICTION", eviction.name.to_string()),
            ("KAPR_REQUESTERS", requesters),
            ("KAPR_RESPONDER", self.responder.to_string()),
            ("KAPR_ATTEMPT", self.attempt.to_string()),
        ]
    }

    /// The input as a JSON request body.
    fn json(&self) -> Value {
        let (pod, eviction) = (&self.pod, &self.eviction);
        let requesters: Vec<&str> = eviction.requesters.iter().map(|requester| &*requester.name).collect();
        json!({
            "pod": {"namespace": self.namespace, "name": pod.target.name, "uid": pod.target.uid, "node": pod.node,
                "labels": pod.labels, "ready": pod.ready},
            "eviction": eviction.name, "requesters": requesters, "responder": self.responder, "attempt": self.attempt,
        })
    }
}
