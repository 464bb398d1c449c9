//! Reads what the owners of the selected pods say about their replicas.

use crate::cluster::ClusterError;
use crate::cluster::eviction::Lifecycle;
use crate::core::eviction::objects::{ControllerRef, OwnerRef};
use crate::core::eviction::owner::OwnerState;
use crate::core::model::workload::WorkloadKind;

/// The state of a workload, and the denial that hid a part of it.
pub(super) struct OwnerReading {
    pub controller: ControllerRef,
    pub state: OwnerState,
    pub denial: Option<ClusterError>,
}

/// Reads a workload and the direct owners of its pods. Fails if an owner of a known kind may become readable.
pub(super) async fn read(
    lifecycle: &impl Lifecycle,
    namespace: &str,
    controller: ControllerRef,
    mut owners: Vec<OwnerRef>,
) -> Result<OwnerReading, ClusterError> {
    let is_known_kind = matches!(controller, ControllerRef::Workload(_));
    let (mut states, mut denial) = (Vec::new(), None);
    match &controller {
        // Its ReplicaSets stand in for it. With blue-green or traffic routing, they add up to more than its replicas,
        // and the pods of one cannot serve for the other.
        ControllerRef::Workload(workload) if workload.kind == WorkloadKind::Rollout => states.push(OwnerState::Gone),
        ControllerRef::Workload(workload) => {
            owners.retain(|_| workload.kind.has_replica_sets());
            let (api_version, kind) = (WorkloadKind::APPS_API_VERSION.into(), workload.kind.name().into());
            owners.insert(0, OwnerRef { api_version, kind, name: workload.name.as_str().into() });
        }
        ControllerRef::Other(_) => {}
    }
    for owner in &owners {
        states.push(match lifecycle.owner(namespace, owner).await {
            Ok(view) => view.map_or(OwnerState::Gone, OwnerState::Found),
            Err(error @ ClusterError::Unknown { .. }) if is_known_kind => return Err(error),
            Err(error) => {
                denial.get_or_insert(error);
                OwnerState::Unreadable
            }
        });
    }
    let state = match &states[..] {
        [] => OwnerState::Unreadable,
        [only] => *only,
        [deployment, sets @ ..] => deployment.with_replica_sets(sets),
    };
    Ok(OwnerReading { controller, state, denial: denial.filter(|_| is_known_kind && state == OwnerState::Unreadable) })
}
