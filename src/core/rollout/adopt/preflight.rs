//! Preflight rules of an adoption: when it is refused, and what to warn about.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::snapshot::WorkloadSnapshot;
use super::{AdoptionPlan, plan_adoption};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::error::{AdoptionError, PreflightError};
use crate::core::preflight::operator::owner_error;
use crate::core::record::persist::defaulting::with_live_requests;

/// Warnings for a hold that waits for another tool: requests that the manifest must also set, and suspended
/// autoscaling.
pub(super) fn hold_warnings(workload: &WorkloadView, values: &ContainerResources, pods: &[PodView]) -> Vec<String> {
    let required = with_live_requests(values.clone(), &workload.template, pods.iter().filter(|pod| workload.owns(pod)));
    let requests_warning = (required != *values).then(|| {
        format!(
            "a missing request defaults to the limit, so the pods are kept only if the manifest sets {}",
            format_values(&required)
        )
    });
    let scaling_warning = workload.reference.kind.is_argo_rollout().then(|| {
        "Argo Rollouts does not scale a paused Rollout, so autoscaling stops until the manifest is applied".to_owned()
    });
    requests_warning.into_iter().chain(scaling_warning).collect()
}

/// Why the workload cannot be adopted. `until` is set if another tool applies the manifest.
pub(crate) fn check_workload(
    snapshot: &WorkloadSnapshot,
    workload: &WorkloadRef,
    target: &ContainerResources,
    until: Option<Timestamp>,
) -> Option<PreflightError> {
    let template = snapshot.template();
    if let Some(error) = template.as_ref().and_then(|template| owner_error(template.owner.as_ref()?, workload)) {
        return Some(error);
    }
    let workload = workload.clone();
    let owner = template.as_ref().and_then(|template| template.owner.as_ref()).filter(|owner| owner.decides_template());
    let owner = owner.map(ToString::to_string);
    let deployer = template.and_then(|template| template.deployer).filter(|_| until.is_none());
    let error = if let Some(deployer) = deployer {
        AdoptionError::ManagedByTool {
            workload,
            deployer: Box::new(deployer),
            owner,
            values: target.clone(),
            chart_keys: BTreeMap::new(),
        }
    } else if let Some(field) = until.and_then(|_| snapshot.hold_field_in_manifest())
        && !snapshot.can_be_prepared()
    {
        AdoptionError::ManifestSetsHoldField { workload, field, obstacle: snapshot.preparation_obstacle() }
    } else if let AdoptionPlan::Refused(reason) = plan_adoption(snapshot, target, until) {
        AdoptionError::AdoptionRefused { workload, reason }
    } else {
        return None;
    };
    Some(PreflightError::Adoption(Box::new(error)))
}

/// A warning that Flux would end the hold early. `manager` is kapr's field manager.
pub(crate) fn early_release_warning(workload: &WorkloadView, manager: &str) -> Option<String> {
    (workload.managed_by == Some(ManagedBy::Flux) && manager.starts_with("kubectl")).then(|| {
        format!(
            "Flux reverts what field manager {manager:?} writes to {}, which replaces its pods: choose a \
             --field-manager that does not start with kubectl",
            workload.reference
        )
    })
}
