//! The event stream of a run, consumed by the live view and the plain and JSON reporters.
//!
//! Events are self-contained. Text from the cluster is passed through unchanged; reporters must sanitize it.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::run_result::RunResult;
use super::wait_reason::WaitingOn;
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::measurement::figure::DisplayedFigure;
use crate::core::base::level::Level;
use crate::core::model::recommendation::duration_text;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::recommendation::steps::Share;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::pod_state::PodState;

#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(tag = "kind", rename_all_fields = "camelCase")]
pub enum Event {
    /// A run starts or resumes.
    Started(Box<Started>),
    /// A step starts, or selects substitutes for deleted pods.
    StepStarted {
        /// Zero-based.
        step: usize,
        share: Share,
        /// Pods that must be at target at the end of this step.
        wanted: usize,
        /// Pods that are currently eligible for this run.
        eligible: usize,
        /// Names of the pods that are new in this step.
        pods: Vec<Box<str>>,
    },
    /// A pod of the run changed its state.
    Pod(PodEvent),
    /// Every pod of the step is at target and ready; the pause starts.
    StepAtTarget {
        step: usize,
        pods: usize,
    },
    /// The pause is over. These evaluators run once the pods have settled.
    AnalysisStarted {
        step: usize,
        evaluators: Vec<String>,
    },
    /// One measurement by one evaluator.
    #[serde(rename = "Looked")]
    Measured {
        step: usize,
        #[serde(rename = "look")]
        measurement: Box<Measurement>,
    },
    /// The values of a short window. They are not recorded, and are no verdict.
    Figures {
        step: usize,
        figures: Vec<DisplayedFigure>,
        /// When the first full window is complete, if the pods stay as they are.
        until: Option<Timestamp>,
    },
    StepPassed {
        step: usize,
        share: Share,
        pods: usize,
    },
    /// The run failed or a rollback was requested; every selected pod returns to its baseline.
    RollbackStarted {
        cause: Cause,
        pods: usize,
    },
    /// The current wait, sent whenever it changes.
    Waiting {
        on: Option<WaitingOn>,
    },
    /// An informational message or a warning.
    Notice {
        level: Level,
        message: Hint,
    },
    /// The final event: the run ended or this process stopped.
    Result(Box<RunResult>),
}

#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Started {
    pub workload: WorkloadRef,
    pub run: u32,
    pub revision: Revision,
    /// The kubeconfig context, if any.
    pub context: Option<String>,
    /// The `user@host` that last worked on the run.
    pub operator: String,
    /// Resumed from the record of an earlier process.
    pub resumed: bool,
    /// This process performs a new or resumed rollback.
    #[serde(rename = "undoes")]
    pub is_rollback: bool,
    /// The run that this one supersedes.
    pub supersedes: Option<u32>,
    pub steps: Vec<Share>,
    /// The minimum duration of a step.
    #[serde(with = "duration_text")]
    #[serde(rename = "stepTakes")]
    pub min_step_duration: Duration,
    /// Progress of the steps that began before a resume. No step events are replayed for them.
    #[serde(rename = "begun")]
    pub resumed_steps: Vec<ResumedStep>,
    /// The number of eligible pods.
    pub eligible: usize,
    /// Ineligible pods, with the reason.
    #[serde(rename = "refused")]
    pub ineligible: Vec<IneligiblePod>,
    /// The recommendation.
    pub target: ContainerResources,
    /// The distinct baselines, most frequent first.
    #[serde(rename = "before")]
    pub baselines: Vec<ContainerResources>,
    /// The pod template's resources.
    pub template: ContainerResources,
}

/// A step that an earlier process worked on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ResumedStep {
    /// Pods at target at the end of the step; 0 if it has not reached its target.
    pub pods: usize,
    pub passed: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct IneligiblePod {
    pub name: Box<str>,
    /// A stable kebab-case code.
    pub code: &'static str,
    pub message: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodEvent {
    pub name: Box<str>,
    pub node: Option<Arc<str>>,
    /// The zero-based step that selected the pod.
    pub step: usize,
    #[serde(flatten, serialize_with = "PodState::serialize_with_resize")]
    pub state: PodState,
    /// The kubelet's or API server's message, if any.
    pub message: String,
    /// The pod is being rolled back to its baseline.
    pub restoring: bool,
}
