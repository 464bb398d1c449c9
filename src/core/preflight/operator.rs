//! Preflight errors for workloads whose resources an operator manages.

use super::error::PreflightError;
use crate::core::model::workload::operator_owner::{OperatorOwner, operator_managed_type, operator_owner};
use crate::core::model::workload::{WorkloadRef, WorkloadView};

/// The error for a workload whose resources an operator manages, or whose kind cannot be resized.
pub(crate) fn operator_managed_error(workload: &WorkloadView) -> Option<PreflightError> {
    if !workload.reference.kind.is_resizable() {
        return Some(PreflightError::NotResizable(workload.reference.clone()));
    }
    owner_error(operator_owner(workload)?, &workload.reference)
}

/// The error if `owner` sets the workload's resources.
pub(crate) fn owner_error(owner: &OperatorOwner, workload: &WorkloadRef) -> Option<PreflightError> {
    owner.managed_reason().map(|reason| PreflightError::OperatorManaged { workload: workload.clone(), reason })
}

/// The error for a `TYPE/NAME` argument whose type is an operator's custom resource.
pub(crate) fn managed_type_error(resource_type: &str, name: &str) -> Option<PreflightError> {
    let (kind, source) = operator_managed_type(resource_type)?;
    Some(PreflightError::OperatorManagedType { kind, name: name.to_owned(), source })
}
