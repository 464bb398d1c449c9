//! Selection of the patches to send now, within `--max-in-flight`, the per-node limit, `--max-unavailable` and the
//! PDBs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::counts::PodCounts;
use super::desired::{changes, desired_resources};
use super::patch_order;
use super::restart_limits::RestartLimits;
use super::state::{PodGoal, PodProgress, TrackedRunPod};
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::resize;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::{Run, Stage};
use crate::core::rollout::effect::Resize;
use crate::core::rollout::observation::Observation;

/// Maximum resizes in flight per node. A kubelet applies them serially.
const MAX_IN_FLIGHT_PER_NODE: usize = 10;

/// Resizes in flight, by node.
struct NodeSlots {
    nodes: BTreeMap<Arc<str>, usize>,
    /// A rollback ignores the per-node limit.
    is_rollback: bool,
}

impl NodeSlots {
    fn of(run: &Run, pods: &BTreeMap<PodUid, TrackedRunPod>, observation: &Observation<'_>) -> Self {
        let nodes = in_flight_by_node(pods, observation.other_runs_in_flight.clone());
        Self { nodes, is_rollback: run.is_rolling_back() }
    }

    fn has_slot(&self, pod: &TrackedRunPod) -> bool {
        let count = pod.node.as_ref().and_then(|node| self.nodes.get(node));
        self.is_rollback || count.is_none_or(|count| *count < MAX_IN_FLIGHT_PER_NODE)
    }

    fn add(&mut self, pod: &TrackedRunPod) {
        if let Some(node) = &pod.node {
            *self.nodes.entry(Arc::clone(node)).or_default() += 1;
        }
    }
}

/// The limits that block otherwise sendable patches.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PatchBlockers {
    /// Blocked by `--max-unavailable`.
    pub by_unavailable: bool,
    /// Blocked by a PDB.
    pub by_budget: bool,
    /// Why the PDB will never allow a restart, if that is the case.
    pub permanent: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PatchLimits {
    /// The limit on concurrent requests.
    pub concurrency: usize,
    /// The run's decreases are not judged yet.
    pub holds_decreases: bool,
}

/// The patches to send now.
#[derive(Debug, Default)]
pub(crate) struct PatchBatch {
    pub resizes: Vec<Resize>,
    pub blockers: PatchBlockers,
}

/// Selects the patches to send now.
pub(crate) fn next_patches(
    run: &Run,
    pods: &BTreeMap<PodUid, TrackedRunPod>,
    counts: &PodCounts,
    limits: PatchLimits,
    server_minor: u32,
    observation: &Observation<'_>,
) -> PatchBatch {
    let mut out = PatchBatch::default();
    let policy = &run.started.policy;
    let request_slots = limits.concurrency.saturating_sub(counts.requests_in_flight);
    let mut in_flight_slots = policy.max_in_flight.saturating_sub(counts.in_flight);
    let mut resends_left = counts.resends;
    if counts.needs_patch == 0 || request_slots == 0 || (in_flight_slots == 0 && resends_left == 0) {
        return out;
    }
    let mut restart_limits = RestartLimits::of(run, pods, counts, observation);
    let mut node_slots = NodeSlots::of(run, pods, observation);
    let template_pod_level = observation.workload.pod_level();
    let mut first_patches_left = counts.unpatched - counts.surplus;
    for (uid, pod, retry_at) in patch_queue(run, pods) {
        if out.resizes.len() == request_slots || (in_flight_slots == 0 && resends_left == 0) {
            break;
        }
        let is_resend = pod.observed.resize_outstanding;
        // The kubelet of an unready node could apply the resize after the run has ended.
        let is_unreachable = pod.goal == PodGoal::Target && pod.observed.is_node_unready;
        if is_unreachable || (pod.is_unpatched() && first_patches_left == 0) {
            continue;
        }
        resends_left -= usize::from(is_resend);
        let has_slot = is_resend || (in_flight_slots > 0 && node_slots.has_slot(pod));
        let is_backing_off = retry_at.is_some_and(|at| at > observation.connected_now);
        if !has_slot || is_backing_off {
            continue;
        }
        let Some((view, recorded)) = observation.pods.get(uid).zip(run.pods.get(uid)) else { continue };
        let changes = changes(desired_resources(run, recorded, view, pod, server_minor), view);
        let changes =
            patch_order::next_part(run, pod, view, changes, limits.holds_decreases, observation.connected_now);
        if changes.is_empty() {
            continue;
        }
        let restarts = restarts_container(view, &changes);
        // Restarting an unready pod is not a disruption.
        if restarts && view.is_ready() && !restart_limits.admit(pod, view, &mut out.blockers) {
            continue;
        }
        if !is_resend {
            node_slots.add(pod);
            in_flight_slots -= 1;
        }
        first_patches_left -= usize::from(pod.is_unpatched());
        out.resizes.push(Resize { restarts, ..Resize::new(view, changes, &template_pod_level) });
    }
    if out.blockers.by_budget {
        out.blockers.permanent = observation.budget.permanent_block();
    }
    out
}

/// Adds this run's resizes in flight to the counts in `nodes`. A Deferred resize does not occupy the kubelet.
pub(crate) fn in_flight_by_node(
    pods: &BTreeMap<PodUid, TrackedRunPod>,
    mut nodes: BTreeMap<Arc<str>, usize>,
) -> BTreeMap<Arc<str>, usize> {
    let in_flight = pods.values().filter(|pod| pod.is_in_flight() && !pod.progress.is_deferred());
    for node in in_flight.filter_map(|pod| pod.node.clone()) {
        *nodes.entry(node).or_default() += 1;
    }
    nodes
}

/// The pods that need a patch, in priority order, each with the end of its backoff.
fn patch_queue<'a>(
    run: &Run,
    pods: &'a BTreeMap<PodUid, TrackedRunPod>,
) -> impl Iterator<Item = (&'a PodUid, &'a TrackedRunPod, Option<ConnectedInstant>)> {
    let mut queues = [const { Vec::new() }; 3];
    for (uid, pod) in pods {
        if let PodProgress::NeedsPatch { retry_at, .. } = pod.progress {
            queues[patch_priority(run, uid, pod)].push((uid, pod, retry_at));
        }
    }
    queues.into_iter().flatten()
}

/// The pod's queue, where 0 is first: pods with an outstanding resize, which might still be applied, then the pod that
/// failed the run, then all others.
fn patch_priority(run: &Run, uid: &PodUid, pod: &TrackedRunPod) -> usize {
    let name = || run.pods.get(uid).map(|recorded| &*recorded.name);
    let failed =
        || matches!(&run.stage, Stage::RollingBack { cause, .. } if cause.pod().is_some() && cause.pod() == name());
    if pod.observed.resize_outstanding {
        0
    } else if failed() {
        1
    } else {
        2
    }
}

/// Whether these changes restart a container. A pending resize is admitted as a whole, so its other values count too,
/// and reverting it restarts nothing.
pub(super) fn restarts_container(view: &PodView, changes: &ContainerResources) -> bool {
    view.containers.iter().any(|(name, container)| {
        let desired = changes.get(&**name).map_or(container.desired, |changes| container.desired.overlaid(changes));
        let current =
            if view.resize_pending.is_some() { resize::applied_resources(container) } else { container.desired };
        container.restarts_for(&desired.changes_from(&current))
    })
}
