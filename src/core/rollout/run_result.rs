//! The result of a run, which is its last event.

use std::ops::Deref;
use std::sync::Arc;

use serde::Serialize;

use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::problem::{NamedPod, Problem};
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::OomKill;
use crate::core::record::run::outcome::Conclusion;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::outcome::Outcome;
use crate::core::rollout::undo::Decrease;

/// The last event of a run, and the last line of `-o json`. `RunResult::of` in `core/status/next_step/` builds it.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RunResult {
    /// With the outcome and the pods that the final check has confirmed.
    #[serde(flatten)]
    pub end: RunEnd,
    /// The workload and its pods as they were read after the run had ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub final_check: Option<FinalCheck>,
    /// The step of an undo that no command takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_edit: Option<String>,
    /// When the check among the next commands will be meaningful.
    #[serde(skip)]
    pub check_time: Option<String>,
    /// After a requested rollback, the decreases that are still in effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_decreases: Vec<Decrease>,
    /// The commands of the next step, its alternative, and the follow-up check.
    pub next: Vec<Suggestion>,
    /// Why the result is less than the command has asked for.
    #[serde(skip)]
    pub shortfall: Option<String>,
}

impl Deref for RunResult {
    type Target = RunEnd;

    fn deref(&self) -> &RunEnd {
        &self.end
    }
}

/// What the state machine knows when its run ends, or its process stops.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, most of them JSON fields")]
pub struct RunEnd {
    #[serde(flatten)]
    pub conclusion: Conclusion,
    /// Serialized as the process's exit code (docs/reference/exit-codes.md).
    #[serde(rename = "exitCode", serialize_with = "Outcome::serialize_exit")]
    pub outcome: Outcome,
    pub workload: WorkloadRef,
    pub run: u32,
    pub revision: Revision,
    /// The recommendation.
    pub target: ContainerResources,
    pub pods: Vec<PodResult>,
    pub checks: Checks,
    #[serde(skip_serializing_if = "CheckScope::is_empty")]
    pub check_scope: CheckScope,
    /// A limit was lowered, and no container has been started with the lower limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub startup_untested: bool,
    /// The template values that differ from the target, per container. New pods get these.
    #[serde(rename = "bornWith")]
    pub new_pod_values: ContainerResources,
    /// The restored values that differ from the template, most frequent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old_values: Vec<OldValues>,
    /// This process reverted an adopted pod template.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub template_restored: bool,
    /// The values to revert the manifest to. Set if the startup check did not pass and the template has the new values.
    #[serde(skip_serializing_if = "ContainerResources::is_empty")]
    pub revert_manifest_to: ContainerResources,
    /// Values that an earlier run's admission policy persists again after this rollback.
    #[serde(skip_serializing_if = "ContainerResources::is_empty")]
    #[serde(rename = "keptAgain")]
    pub restored_persistence: ContainerResources,
    /// Pods that the scheduler preempted for this run, as `namespace/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preempted: Vec<String>,
    /// Those during a rescue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub oom_kills: Vec<OomKill>,
    /// The first problem of the final check that the run itself had not seen.
    #[serde(skip)]
    pub contradiction: Option<Problem>,
    /// The process stopped during an adoption, so the workload may still be held.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub holds_workload: bool,
    #[serde(skip)]
    pub has_several_containers: bool,
    /// New pods get every value of the target.
    #[serde(skip)]
    pub is_in_template: bool,
    /// This process has adopted the values, and that has restarted or replaced no pod.
    #[serde(skip)]
    pub has_kept_pods: bool,
    /// The process stopped during a rollback.
    #[serde(skip)]
    pub is_rolling_back: bool,
    /// The custom resource that controls the workload, as `Kind name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The pods that were unwell before the raise, and still are.
    #[serde(skip)]
    pub still_unwell: Vec<NamedPod>,
    /// The pods that were not ready when a rollback began to lower their values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unready_before_rollback: Vec<NamedPod>,
    /// Someone has raised a value in the template since the run was confirmed, so `resume` would refuse.
    #[serde(skip)]
    pub is_overtaken: bool,
}

impl RunEnd {
    pub const fn exit_code(&self) -> u8 {
        self.outcome.exit().code()
    }
}

/// Values that a rollback restored, limited to the keys of the recommendation that differ from the template.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OldValues {
    pub values: ContainerResources,
    /// The number of pods restored to them.
    pub pods: usize,
    /// The earlier run that set them, if any.
    pub left_by: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodResult {
    pub name: Box<str>,
    pub uid: Box<str>,
    #[serde(flatten, serialize_with = "PodState::serialize_with_resize")]
    pub state: PodState,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The pod's baseline; empty if the run did not touch it.
    #[serde(skip_serializing_if = "ContainerResources::is_empty")]
    #[serde(rename = "before")]
    pub baseline: Arc<ContainerResources>,
}

impl PodResult {
    /// Whether a completed rollback counts this pod as restored.
    pub(crate) const fn counts_as_restored(&self) -> bool {
        !matches!(self.state, PodState::Gone | PodState::Foreign | PodState::Skipped)
    }
}
