//! What the machine is told: the time, what was seen, what was answered, what was asked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::core::analysis::evaluator::Question;
use crate::core::analysis::series::Answer;
use crate::core::persist::{Delivery, Kept};
use crate::core::pod::{PodUid, PodView};
use crate::core::resources::Resources;
use crate::core::startup::trial;
use crate::core::time::Steady;
use crate::core::workload::WorkloadView;

/// Everything one step of the machine may know.
#[derive(Debug)]
pub struct Observation<'a> {
    /// For the record and for people.
    pub now: Timestamp,
    /// For every limit: the time during which the cluster could be seen.
    pub steady: Steady,
    /// The pods that the workload owns, each as it was last seen.
    pub pods: &'a BTreeMap<PodUid, PodView>,
    /// The pods that came, went or look otherwise than in the last step; `None`: any of them, or the workload does.
    pub changed: Option<&'a BTreeSet<PodUid>>,
    pub workload: &'a WorkloadSighting,
    /// Answers to resizes since the last step. The engine has put the answered pod into `pods`.
    pub answers: Vec<(PodUid, ResizeAnswer)>,
    /// Answers to a round of questions, in the order in which they were asked.
    pub measured: Option<Vec<Measured>>,
    /// The answer to the order to keep the values.
    pub kept: Option<Kept>,
    /// The response to the startup check's request.
    pub startup: Option<trial::Response>,
    /// The API server does not answer: since when, and its last words. While it lasts no time runs out.
    pub blind: Option<(Timestamp, String)>,
    pub budget: Budget,
    /// Pods of others that had to leave for those of this run, as `namespace/name`.
    pub displaced: Vec<String>,
    /// Pods that other runs of this process have on their way, by node.
    pub others: BTreeMap<Arc<str>, usize>,
    pub command: Option<Command>,
}

impl<'a> Observation<'a> {
    /// The pods and the workload, and nothing else that is new.
    pub fn new(now: Timestamp, pods: &'a BTreeMap<PodUid, PodView>, workload: &'a WorkloadSighting) -> Self {
        Self {
            now,
            steady: Steady::default(),
            pods,
            changed: None,
            workload,
            answers: Vec::new(),
            measured: None,
            kept: None,
            startup: None,
            blind: None,
            budget: Budget::Unlimited,
            displaced: Vec::new(),
            others: BTreeMap::new(),
            command: None,
        }
    }

    /// This moment on the wall clock.
    pub fn wall(&self, mark: Steady) -> Timestamp {
        mark.on(self.steady, self.now)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WorkloadSighting {
    Present(Box<WorkloadView>),
    /// Not there, being deleted, or another object under the same name; in words.
    Gone(String),
}

impl WorkloadSighting {
    /// Who brings its manifest.
    pub fn delivery(&self) -> Option<Delivery> {
        if let Self::Present(view) = self { view.delivery } else { None }
    }

    /// What the template names of the pods' own values.
    pub fn own(&self) -> Resources {
        if let Self::Present(view) = self { view.own } else { Resources::default() }
    }
}

/// What the `PodDisruptionBudget`s of these pods allow. Only restarts ask for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Budget {
    /// Not looked at yet, or not since a pod was sent away.
    Unknown,
    /// There is none.
    Unlimited,
    /// They may not be read, in the server's words: nobody knows whether a pod may be away.
    Unreadable { message: String },
    /// This one covers pods whose owner has no number of replicas, and so never allows one to go; in its own words.
    Hopeless { name: String, message: String },
    /// The tightest one allows this many pods to be away beyond those that are.
    Limited { name: String, allowed: usize },
}

impl Budget {
    /// Why it will never allow a pod to restart; `None` where it may.
    pub fn hopeless(&self) -> Option<String> {
        match self {
            Self::Unreadable { message } => Some(format!("its PodDisruptionBudgets cannot be read: {message}")),
            Self::Hopeless { name, message } => {
                Some(format!("PodDisruptionBudget {name} never lets it go: {message}; minAvailable as a number would"))
            }
            Self::Unknown | Self::Unlimited | Self::Limited { .. } => None,
        }
    }
}

/// What somebody outside asks of a running process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// A signal: start nothing new, let answers come in, stop.
    Interrupt { signal: i32 },
    /// `--timeout` has passed.
    TimedOut,
    /// A right that the run cannot do without is gone, in the server's words.
    Refused { message: String },
    /// Another operator's wish is in the record.
    Supersede { by: String },
    /// `kubectl kapr rollback`.
    RollBack { by: String },
    /// `kubectl kapr abort`.
    Abort { by: String },
}

/// A question to the metrics server and what came back.
#[derive(Clone, PartialEq, Debug)]
pub struct Measured {
    pub question: Question,
    pub answer: Result<Answer, NotMeasured>,
}

/// Nothing came back, or nothing that could be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NotMeasured {
    pub message: String,
    /// Asking again will not help.
    pub lasting: bool,
}

/// The API server's answer to one resize. A refusal is an answer; only `Lost` means that nobody knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResizeAnswer {
    /// 200. Proves that the spec was written, nothing more.
    Accepted,
    /// 200, and the pod asks for other values than were asked for, in words.
    Altered { message: String },
    /// 403 with cause `NodeCapacity` (Kubernetes >= 1.36): the same as the kubelet's Infeasible.
    NodeCapacity { message: String },
    /// A `ResourceQuota` or a `LimitRange` refused it.
    NamespaceLimit { message: String },
    /// 403 of an admission plugin, or 422: the object or the policy of the cluster does not allow it.
    Refused { message: String },
    /// 403 because the operator may not patch `pods/resize`.
    Forbidden { message: String },
    /// 404, or 422 because the UID is another one.
    Gone,
    /// 429: not done, and the server wants no patch of ours for so long.
    TooMany { message: String, wait: Duration },
    /// A conflict, a silent webhook, a server that cannot be reached: not done, try again.
    Busy { message: String },
    /// The connection broke or timed out: it may have been done. The pod was read again before this was said.
    Lost { message: String },
}
