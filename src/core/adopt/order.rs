//! What a run asks for, and what came of it.

use jiff::Timestamp;

use super::Adoption;
use crate::core::resources::ContainerResources;
use crate::core::workload::WorkloadRef;

/// One task on the template of a workload.
#[derive(Clone, PartialEq, Debug)]
pub struct Order {
    pub workload: WorkloadRef,
    pub uid: String,
    pub task: Task,
    /// What was proven.
    pub values: ContainerResources,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Task {
    /// Say what would be done; only reads. `until`: somebody else brings the manifest.
    Begin { until: Option<Timestamp> },
    /// The same, to take an earlier one back.
    Undo(Adoption),
    /// Do it. It has been recorded.
    Perform(Adoption),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Answer {
    /// To be recorded, and then performed.
    Begun(Box<Adoption>),
    /// The template has no value that could be taken back.
    Nothing,
    /// The template is as it was wanted, and no pod was replaced for it.
    Done,
    /// Nobody holds the workload, and its controller replaces the pods as always. `has`: the template has the values.
    Rolls { why: String, has: bool },
    /// An undo could not finish, so the workload was released as it is. `has`: the template has the old values.
    Released { why: String, has: bool },
    /// It cannot begin, and nothing was changed.
    Refused(String),
    /// It cannot go on, and the workload may be held.
    Stuck(String),
    /// The manifest did not come in time, or is not waited for any more.
    NotDelivered,
}
