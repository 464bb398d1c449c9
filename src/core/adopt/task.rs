//! The requests that a run sends to the engine during an adoption, and their results.

use jiff::Timestamp;

use super::Adoption;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;

/// One operation on a workload's template.
#[derive(Clone, PartialEq, Debug)]
pub struct AdoptionRequest {
    pub workload: WorkloadRef,
    /// The workload's UID.
    pub uid: String,
    pub task: AdoptionTask,
    /// The validated values.
    pub values: ContainerResources,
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
    NormalRollout { why: String, has_desired_values: bool },
    /// An undo could not finish, so the workload was released as it is. `has_desired_values` is set if the template
    /// has the old values.
    Released { why: String, has_desired_values: bool },
    /// Refused before any change.
    Refused(String),
    /// Cannot continue; the workload may still be held.
    Stuck(String),
    /// The deadline passed, or the adoption was canceled, before the manifest was applied.
    ManifestNotApplied,
}
