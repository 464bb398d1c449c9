//! Selection of the patches to send now, within `--max-in-flight`, the per-node limit, `--max-unavailable` and the
//! PDBs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::effect::Resize;
use super::observation::{Budget, Observation};
use super::pod::{Pod, Stand};
use super::replace;
use super::sum::Sum;
use super::values::changes;
use crate::core::journal::{Run, Stage};
use crate::core::pod::{PodUid, PodView};
use crate::core::resize::{self, ResizeState};
use crate::core::resources::ContainerResources;
use crate::core::startup::StartupCheck;
use crate::core::time::Steady;

/// Maximum resizes in flight per node. A kubelet applies them serially.
const PER_NODE: usize = 10;

/// Resizes in flight, by node.
struct Crowd {
    nodes: BTreeMap<Arc<str>, usize>,
    /// A rollback ignores the per-node limit.
    is_urgent: bool,
}

impl Crowd {
    fn of(run: &Run, pods: &BTreeMap<PodUid, Pod>, observation: &Observation<'_>) -> Self {
        let nodes = flying(pods, observation.others.clone());
        Self { nodes, is_urgent: run.is_rolling_back() }
    }

    fn has_room(&self, pod: &Pod) -> bool {
        let count = pod.node.as_ref().and_then(|node| self.nodes.get(node));
        self.is_urgent || count.is_none_or(|count| *count < PER_NODE)
    }

    fn add(&mut self, pod: &Pod) {
        if let Some(node) = &pod.node {
            *self.nodes.entry(Arc::clone(node)).or_default() += 1;
        }
    }
}

/// The limits that block otherwise sendable patches.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct HeldBack {
    pub by_unavailable: bool,
    pub by_budget: bool,
    /// Why the PDB will never allow a restart, if so.
    pub for_good: Option<String>,
}

/// The patches to send now.
#[derive(Debug, Default)]
pub(super) struct Sending {
    pub resizes: Vec<Resize>,
    pub held: HeldBack,
}

/// `concurrency` is the limit on concurrent requests.
pub(super) fn next(
    run: &Run,
    pods: &BTreeMap<PodUid, Pod>,
    sum: &Sum,
    concurrency: usize,
    observation: &Observation<'_>,
) -> Sending {
    let mut out = Sending::default();
    let policy = &run.started.policy;
    let request_slots = concurrency.saturating_sub(sum.sending);
    let mut slots = policy.max_in_flight.saturating_sub(sum.flying);
    let mut resends = sum.turning;
    if sum.due == 0 || request_slots == 0 || slots == 0 && resends == 0 {
        return out;
    }
    // No restarts while an evicted pod awaits its replacement.
    let is_replacing = !run.is_rolling_back() && replace::waited(run, pods, observation).is_some();
    let mut restart_slots = if is_replacing { 0 } else { policy.max_unavailable.saturating_sub(sum.away) };
    if run.is_rolling_back() {
        // A replacement may need capacity that only the rollback frees, so always allow one restart at a time.
        let missing = replace::missing(run, pods, observation) + usize::from(lacks_replacement(run, observation));
        let rest = restart_slots.saturating_sub(missing);
        restart_slots = restart_slots.min(rest.max(usize::from(sum.away == 0)));
    }
    let mut budget = match &observation.budget {
        Budget::Unknown | Budget::Unreadable { .. } | Budget::Hopeless { .. } => 0,
        Budget::Unlimited => usize::MAX,
        // The PDB still counts a pod that is about to restart as healthy.
        Budget::Limited { allowed, .. } => allowed.saturating_sub(sum.leaving),
    };
    let mut node_slots = Crowd::of(run, pods, observation);
    let template = observation.workload.own();
    let mut unpatched = sum.idle - sum.over;
    for (uid, pod, again) in in_turn(run, pods) {
        if out.resizes.len() == request_slots || slots == 0 && resends == 0 {
            break;
        }
        let is_resend = pod.seen.busy;
        if pod.is_idle() && unpatched == 0 {
            continue;
        }
        resends -= usize::from(is_resend);
        if !is_resend && (slots == 0 || !node_slots.has_room(pod)) || again.is_some_and(|at| at > observation.steady) {
            continue;
        }
        let Some(view) = observation.pods.get(uid) else {
            continue;
        };
        let Some(changes) = due(run, uid, pod, view) else { continue };
        let restarts = restarts(view, &changes);
        // Restarting an unready pod is not a disruption.
        if restarts && view.is_ready() && !pod.away {
            if budget == 0 {
                out.held.for_good = observation.budget.hopeless();
                out.held.by_budget = true;
                continue;
            }
            if restart_slots == 0 {
                out.held.by_unavailable = true;
                continue;
            }
            restart_slots -= 1;
            budget -= 1;
        }
        if !is_resend {
            node_slots.add(pod);
            slots -= 1;
        }
        unpatched -= usize::from(pod.is_idle());
        out.resizes.push(Resize { restarts, ..Resize::new(view, changes, &template) });
    }
    out
}

/// Adds this run's resizes in flight to `others`, by node. A Deferred resize does not occupy the kubelet.
pub(super) fn flying(pods: &BTreeMap<PodUid, Pod>, others: BTreeMap<Arc<str>, usize>) -> BTreeMap<Arc<str>, usize> {
    let is_deferred = |pod: &Pod| matches!(pod.stand, Stand::Moving(ResizeState::Deferred(_)));
    let flying = pods.values().filter(|pod| pod.is_flying() && !is_deferred(pod));
    flying.filter_map(|pod| pod.node.clone()).fold(others, |mut nodes, node| {
        *nodes.entry(node).or_default() += 1;
        nodes
    })
}

/// Whether the pod that the startup check evicted has no ready replacement.
fn lacks_replacement(run: &Run, observation: &Observation<'_>) -> bool {
    let Some(StartupCheck::Replacing(replacement)) = &run.startup else { return false };
    !observation
        .pods
        .values()
        .any(|pod| pod.is_ready() && (pod.uid == replacement.uid || replacement.is_new(pod)) && !pod.terminating)
}

/// The pods that need a patch, in priority order, each with the end of its backoff.
fn in_turn<'a>(
    run: &Run,
    pods: &'a BTreeMap<PodUid, Pod>,
) -> impl Iterator<Item = (&'a PodUid, &'a Pod, Option<Steady>)> {
    let mut queues = [const { Vec::new() }; 3];
    for (uid, pod) in pods {
        if let Stand::Due { again, .. } = pod.stand {
            queues[turn_of(run, uid, pod)].push((uid, pod, again));
        }
    }
    queues.into_iter().flatten()
}

/// Patch priority: first pods with an outstanding resize, which might still be applied, then the pod that failed the
/// run.
fn turn_of(run: &Run, uid: &PodUid, pod: &Pod) -> usize {
    let name = || run.intents.get(uid).map(|intent| &*intent.name);
    let failed =
        || matches!(&run.stage, Stage::RollingBack { cause, .. } if cause.pod().is_some() && cause.pod() == name());
    if pod.seen.busy {
        0
    } else if failed() {
        1
    } else {
        2
    }
}

/// Whether these changes restart a container. Reverting a pending resize does not.
fn restarts(view: &PodView, changes: &ContainerResources) -> bool {
    changes.iter().filter_map(|(name, block)| Some((view.containers.get(name.as_str())?, block))).any(
        |(container, block)| {
            let has = if view.resize_pending.is_some() { resize::given(container) } else { container.desired };
            container.restarts_for(&block.changes_from(&has))
        },
    )
}

/// The keys to patch, if any.
fn due(run: &Run, uid: &PodUid, pod: &Pod, view: &PodView) -> Option<ContainerResources> {
    let changes = changes(run, run.intents.get(uid)?, view, &pod.aim);
    (!changes.is_empty()).then_some(changes)
}
