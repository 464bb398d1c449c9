//! Which patches go out now: never more pods on their way than the policy allows and a node takes, and never more away at once
//! than the policy and the budgets do.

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
use crate::core::time::Steady;

/// So many pods of a node are on their way at once: a kubelet takes one after the other.
const PER_NODE: usize = 10;

/// Pods on their way, by node.
struct Crowd {
    nodes: BTreeMap<Arc<str>, usize>,
    /// On the way back nobody waits for a node.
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

/// What holds pods back that could be patched otherwise.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct HeldBack {
    pub by_unavailable: bool,
    pub by_budget: bool,
    /// Nobody will ever say whether the pod may be away, and why.
    pub for_good: Option<String>,
}

/// The patches that go out now.
#[derive(Debug, Default)]
pub(super) struct Sending {
    pub resizes: Vec<Resize>,
    pub held: HeldBack,
}

/// `at_once`: so many patches may be without an answer.
pub(super) fn next(
    run: &Run,
    pods: &BTreeMap<PodUid, Pod>,
    sum: &Sum,
    at_once: usize,
    observation: &Observation<'_>,
) -> Sending {
    let mut out = Sending::default();
    let policy = &run.started.policy;
    let calls = at_once.saturating_sub(sum.sending);
    let mut room = policy.max_in_flight.saturating_sub(sum.flying);
    let mut turning = sum.turning;
    if sum.due == 0 || calls == 0 || room == 0 && turning == 0 {
        return out;
    }
    // While the place of a pod that had to leave is empty, nobody else goes away.
    let is_replacing = !run.is_rolling_back() && replace::waited(run, pods, observation).is_some();
    let mut away = if is_replacing { 0 } else { policy.max_unavailable.saturating_sub(sum.away) };
    if run.is_rolling_back() {
        // A pod that left may lack the room that only the rollback makes: that goes on pod by pod.
        let rest = policy.max_unavailable.saturating_sub(replace::missing(run, pods, observation));
        away = away.min(rest.max(usize::from(sum.away == 0)));
    }
    let mut budget = match &observation.budget {
        Budget::Unknown | Budget::Unreadable { .. } | Budget::Hopeless { .. } => 0,
        Budget::Unlimited => usize::MAX,
        // A pod that has not stopped yet is still counted as one that is there.
        Budget::Limited { allowed, .. } => allowed.saturating_sub(sum.leaving),
    };
    let mut crowd = Crowd::of(run, pods, observation);
    let template = observation.workload.own();
    let mut fresh = sum.idle - sum.over;
    for (uid, pod, again) in in_turn(run, pods) {
        if out.resizes.len() == calls || room == 0 && turning == 0 {
            break;
        }
        let turns = pod.seen.busy;
        if pod.is_idle() && fresh == 0 {
            continue;
        }
        turning -= usize::from(turns);
        if !turns && (room == 0 || !crowd.has_room(pod)) || again.is_some_and(|at| at > observation.steady) {
            continue;
        }
        let Some(view) = observation.pods.get(uid) else {
            continue;
        };
        let Some(changes) = due(run, uid, pod, view) else { continue };
        let restarts = restarts(view, &changes);
        // Restarting a pod that is not ready takes nobody away.
        if restarts && view.is_ready() && !pod.away {
            if budget == 0 {
                out.held.for_good = observation.budget.hopeless();
                out.held.by_budget = true;
                continue;
            }
            if away == 0 {
                out.held.by_unavailable = true;
                continue;
            }
            away -= 1;
            budget -= 1;
        }
        if !turns {
            crowd.add(pod);
            room -= 1;
        }
        fresh -= usize::from(pod.is_idle());
        out.resizes.push(Resize { restarts, ..Resize::new(view, changes, &template) });
    }
    out
}

/// The pods that are on their way, by node, beside `others`. One that waits for room keeps no kubelet busy.
pub(super) fn flying(pods: &BTreeMap<PodUid, Pod>, others: BTreeMap<Arc<str>, usize>) -> BTreeMap<Arc<str>, usize> {
    let waits = |pod: &Pod| matches!(pod.stand, Stand::Moving(ResizeState::Deferred(_)));
    let flying = pods.values().filter(|pod| pod.is_flying() && !waits(pod));
    flying.filter_map(|pod| pod.node.clone()).fold(others, |mut nodes, node| {
        *nodes.entry(node).or_default() += 1;
        nodes
    })
}

/// The pods to be patched, each with the moment before which it is not.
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

/// Who comes first: pods that ask for something else already, because it may still be given to them; then the one that failed the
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

/// Whether a container restarts for these changes. Taking back what the kubelet has not begun with changes nothing there.
fn restarts(view: &PodView, changes: &ContainerResources) -> bool {
    changes.iter().filter_map(|(name, block)| Some((view.containers.get(name.as_str())?, block))).any(
        |(container, block)| {
            let has = if view.resize_pending.is_some() { resize::given(container) } else { container.desired };
            container.restarts_for(&block.changes_from(&has))
        },
    )
}

/// The keys to change of a pod that is to be patched.
fn due(run: &Run, uid: &PodUid, pod: &Pod, view: &PodView) -> Option<ContainerResources> {
    let changes = changes(run, run.intents.get(uid)?, view, &pod.aim);
    (!changes.is_empty()).then_some(changes)
}
