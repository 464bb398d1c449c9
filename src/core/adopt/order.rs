//! The requests that a run sends to the engine during an adoption, and their results.

use jiff::Timestamp;

use super::Adoption;
use crate::core::resources::ContainerResources;
use crate::core::workload::WorkloadRef;

/// One operation on a workload's template.
#[derive(Clone, PartialEq, Debug)]
pub struct Order {
    pub workload: WorkloadRef,
    pub uid: String,
    pub task: Task,
    /// The validated values.
    pub values: ContainerResources,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Task {
    /// Plan the adoption. `until` is the deadline for a manifest that another tool applies.
    Begin { until: Option<Timestamp> },
    /// Plan to undo a finished adoption.
    Undo(Adoption),
    /// Carry out a recorded plan.
    Perform(Adoption),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    /// The plan, to be recorded and then carried out.
    Begun(Box<Adoption>),
    /// The template has no values to undo.
    Nothing,
    /// The template has the desired values, and no pod was replaced.
    Done,
    /// The workload is released and a normal rollout replaces its pods. `has`: the template has the values.
    Rolls { why: String, has: bool },
    /// An undo could not finish, so the workload was released as it is. `has`: the template has the old values.
    Released { why: String, has: bool },
    /// Refused before any change.
    Refused(String),
    /// Cannot continue; the workload may still be held.
    Stuck(String),
    /// The manifest was not applied before the deadline or a cancellation.
    NotDelivered,
}
