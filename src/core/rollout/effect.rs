//! Side effects of the state machine, as data. The engine performs them in order. `Record` always comes first, and no
//! other effect runs until that write has succeeded.

use jiff::Timestamp;

use crate::core::analysis::evaluator::QuerySet;
use crate::core::model::pod::pod_level;
use crate::core::model::pod::{ContainerRole, ContainerView, PodUid, PodView, Target};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::preflight::hazards::{Wanted, Write};
use crate::core::record::journal::Entry;
use crate::core::record::persist::PersistRequest;
use crate::core::record::startup::trial;
use crate::core::rollout::adopt;

/// The request for the samples that guard a lower CPU limit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CpuQuery {
    /// Each name with the time at which that pod got its limit.
    pub pods: Vec<(Box<str>, Timestamp)>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Append these entries to the record, in one write.
    Record(Vec<Entry>),
    /// Patch the pod's `resize` subresource with these keys and its UID.
    Resize(Resize),
    /// Read the current `disruptionsAllowed` of the `PodDisruptionBudget`s.
    ReadBudgets,
    /// Read the facts by which a decrease is judged. There is always an answer, at the latest after a few seconds.
    ReadHazards(Box<HazardQuery>),
    /// Read how their CPU limit affects the resized pods. There is always an answer, at the latest after two seconds.
    ReadCpu(Box<CpuQuery>),
    /// Evict the pod, honoring its responders and PDBs. Completion is observed through the pod watch.
    Evict(Target),
    /// Run these Prometheus queries; the results return as one batch.
    QueryMetrics(Vec<QuerySet>),
    /// Install the admission policies that persist the values, and verify that they take effect.
    Persist(Box<PersistRequest>),
    /// Read or update the pod template without replacing pods.
    Adopt(Box<adopt::AdoptionRequest>),
    /// Stop waiting for an external deploy to apply the manifest.
    StopAwaitingDeploy,
    /// Create, read or delete a pod of the startup check.
    Startup(Box<trial::Request>),
}

#[derive(Clone, PartialEq, Debug)]
pub struct HazardQuery {
    pub write: Write,
    pub wanted: Wanted,
    /// The cached template may be ten seconds old, or as old as the prompt.
    pub rereads_workload: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Resize {
    pub uid: PodUid,
    pub name: Box<str>,
    /// Only the keys that differ from the pod's current spec.
    pub changes: ContainerResources,
    /// The changes to `spec.resources` that `changes` require, see [`pod_level`].
    pub pod_level: Resources,
    /// The changed `containers`, in spec order. With any other order, the API server would reorder the containers to
    /// match the strategic merge patch, and return 422 `containers may not be renamed or reordered on resize`.
    pub regular: Vec<String>,
    /// The changed `initContainers`, in spec order.
    pub sidecars: Vec<String>,
    /// The expected spec of every container after the patch, absent concurrent writes.
    pub expected: ContainerResources,
    /// The pod's `metadata.generation` when the patch was computed.
    pub generation: i64,
    /// The patch restarts a container, so it counts against the PDB.
    pub restarts: bool,
}

impl Resize {
    /// `template` holds the pod-level resources of the pod template.
    pub fn new(view: &PodView, changes: ContainerResources, template: &Resources) -> Self {
        let mut positions = changes
            .keys()
            .filter_map(|name| {
                let container = view.containers.get(name.as_str())?;
                Some((container.position, container.role == ContainerRole::Regular, name.clone()))
            })
            .collect::<Vec<_>>();
        positions.sort();
        let names = |want_regular: bool| {
            positions
                .iter()
                .filter(|(_, is_regular, _)| *is_regular == want_regular)
                .map(|(_, _, name)| name.clone())
                .collect()
        };
        let (regular, sidecars) = (names(true), names(false));
        let patched = |name: &str, container: &ContainerView| {
            let changes = changes.get(name).copied().unwrap_or_default();
            container.desired.overlaid(&changes).with_implied_requests()
        };
        let expected = view.containers.iter().map(|(name, container)| (name.to_string(), patched(name, container)));
        let (expected, pod_level) =
            (expected.collect(), pod_level::after_resize(view, template, patched).changes_from(&view.pod_level));
        let (uid, name, generation) = (view.uid.clone(), view.name.clone(), view.generation);
        Self { uid, name, changes, pod_level, regular, sidecars, expected, generation, restarts: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::{containers, pod};

    #[test]
    fn containers_are_listed_in_spec_order() {
        let mut view = pod(&[("app", "requests.cpu=1"), ("zoo", "requests.cpu=1"), ("side", "requests.cpu=1")]);
        for (name, position) in [("zoo", 0), ("app", 1), ("side", 0)] {
            view.containers.get_mut(name).unwrap().position = position;
        }
        view.containers.get_mut("side").unwrap().role = ContainerRole::Sidecar;
        let changes = containers(&[("app", "requests.cpu=2"), ("side", "requests.cpu=2"), ("zoo", "requests.cpu=2")]);
        let resize = Resize::new(&view, changes, &Resources::default());
        assert_eq!((resize.regular, resize.sidecars), (vec!["zoo".into(), "app".into()], vec!["side".into()]));
    }
}
