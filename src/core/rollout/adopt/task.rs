//! The requests that a run sends to the engine during an adoption, and their results.

use jiff::Timestamp;

use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::adoption::Adoption;

/// One operation on a workload's template.
#[derive(Clone, PartialEq, Debug)]
pub struct AdoptionRequest {
    pub workload: WorkloadRef,
    /// The workload's UID.
    pub uid: String,
    pub task: AdoptionTask,
    /// The validated values.
    pub values: ContainerResources,
    /// The run is being rolled back, aborted or superseded.
    pub is_withdrawn: bool,
    /// The startup check may still undo the adoption.
    pub is_provisional: bool,
}

/// What becomes of the policies that an adoption has suspended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PolicyAction {
    /// The adoption is not over.
    KeepSuspended,
    Remove,
    Resume,
}

impl AdoptionRequest {
    /// What to do with the suspended policies once carrying out `adoption` has ended with `outcome`.
    pub(crate) const fn policy_action(&self, adoption: &Adoption, outcome: &AdoptionOutcome) -> PolicyAction {
        match outcome {
            AdoptionOutcome::Planned(_) | AdoptionOutcome::Stuck(_) | AdoptionOutcome::ManifestNotApplied => {
                PolicyAction::KeepSuspended
            }
            _ if adoption.is_undo => PolicyAction::Resume,
            AdoptionOutcome::Done if self.is_provisional => PolicyAction::KeepSuspended,
            AdoptionOutcome::Done | AdoptionOutcome::NormalRollout { has_desired_values: true, .. } => {
                PolicyAction::Remove
            }
            AdoptionOutcome::NormalRollout { .. }
            | AdoptionOutcome::NothingToUndo
            | AdoptionOutcome::Released { .. }
            | AdoptionOutcome::Refused(_) => PolicyAction::Resume,
        }
    }
}

/// The result of an [`AdoptionRequest`].
#[derive(Clone, PartialEq, Debug)]
pub struct AdoptionResponse {
    pub outcome: AdoptionOutcome,
    /// Why the suspended policies could not be resumed or removed. They have no effect then.
    pub policy_error: Option<Hint>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum AdoptionTask {
    /// Plan the adoption. `manifest_deadline` is set if another tool applies the manifest.
    Plan { manifest_deadline: Option<Timestamp> },
    /// Plan to undo a finished adoption.
    PlanUndo(Adoption),
    /// Carry out a recorded plan.
    Perform(Adoption),
}

#[derive(Clone, PartialEq, Debug)]
pub enum AdoptionOutcome {
    /// The plan, to be recorded and then carried out.
    Planned(Box<Adoption>),
    /// The template has no values to undo.
    NothingToUndo,
    /// The template has the desired values, and no pod was replaced.
    Done,
    /// The workload is released and a normal rollout replaces its pods. `has_desired_values` refers to the template.
    /// `is_hold_lost` is set if the pods would have been kept had the hold lasted.
    NormalRollout { why: String, has_desired_values: bool, is_hold_lost: bool },
    /// An undo could not finish, so the workload was released as it is. `has_desired_values` is set if the template
    /// has the old values.
    Released { why: String, has_desired_values: bool },
    /// Refused before any change.
    Refused(Hint),
    /// Cannot continue; the workload may still be held.
    Stuck(String),
    /// The deadline passed, or the adoption was canceled, before the manifest was applied.
    ManifestNotApplied,
}
