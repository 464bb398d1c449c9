//! Why a container has no values that stand.
//!
//! Run 3 has validated 50m for a request, and a release has since set 300m. The container's [`Lapse`] is of run 3, with the
//! value 50m and the reason [`LapseReason::Overtaken`] by 300m.
//!
//! - The values of that run stand or fall together. If it set CPU and memory, a release that changes only the CPU
//!   overtakes both.
//! - An earlier run's value can get lost. Run 1 validates 50m of CPU, but is never adopted, and a restart brings back
//!   the template's 100m. Run 2 then validates a memory request on those pods. The 50m no longer stands, because the
//!   workload has moved on without it.
//! - A sidecar that is injected at admission is left out and named: set its values in the injector's configuration. Its
//!   values do not hide that a release has overtaken the others.
//! - Accepting a release needs a pod that can be resized. Without one, `status` does not suggest it.

use std::fmt;

use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Denial;

#[derive(Clone, PartialEq, Debug)]
pub struct Lapse {
    /// The last run that has a say in the container's values.
    pub run: u32,
    /// The container's values that do not stand.
    pub values: ContainerResources,
    pub reason: LapseReason,
}

#[derive(Clone, PartialEq, Debug)]
pub enum LapseReason {
    /// The run was aborted or superseded.
    NeverValidated,
    Unfinished,
    RolledBack,
    /// Another run with the same values has failed.
    Denied(Box<Denial>),
    /// The template had the values, and is back at earlier ones.
    Reverted,
    /// A release has put these values into the template.
    Overtaken(ContainerResources),
    /// The workload went on without them: it has the values of a later run, or no longer has the container.
    Lost,
}

impl Lapse {
    /// Whether the run had validated the values.
    pub(crate) const fn was_validated(&self) -> bool {
        !matches!(self.reason, LapseReason::NeverValidated | LapseReason::Unfinished | LapseReason::RolledBack)
    }
}

impl fmt::Display for Lapse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let run = self.run;
        match &self.reason {
            LapseReason::NeverValidated => write!(f, "run {run} did not validate its values"),
            LapseReason::Unfinished => write!(f, "run {run} has not finished"),
            LapseReason::RolledBack => write!(f, "run {run} was rolled back"),
            LapseReason::Denied(denial) => {
                write!(f, "run {run} was validated, but run {} denied its values: {}", denial.run, denial.cause)
            }
            LapseReason::Reverted => write!(f, "the template had the values of run {run}, and was reverted"),
            LapseReason::Overtaken(template) => {
                write!(f, "the template has changed since run {run}, and now sets {}", format_values(template))
            }
            LapseReason::Lost => write!(f, "neither the template nor a pod has the values of run {run} any more"),
        }
    }
}

/// Why a workload has no values to keep.
#[derive(Clone, PartialEq, Debug)]
pub enum ValuesError {
    /// `lapse` is that of the last run, if there is one. `on_pods` has what another client has resized the pods to.
    NoneStand { workload: WorkloadRef, lapse: Option<Box<Lapse>>, on_pods: ContainerResources },
    /// The run changed only containers that are injected at admission, which `message` names.
    OnlyInjected { message: String },
}
