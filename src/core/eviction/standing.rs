//! The displayed status of a pod's eviction, which is the same in every mode.

use jiff::Timestamp;

use super::case::{Case, Wish};
use super::controller;
use super::event::{Blocked, BudgetView, PodEvent, PodState};
use super::evictor::{attempts, pause_after};
use super::objects::{EvictionView, ResponderView, Sighting};
use super::order::EVICTOR;
use super::outcome::Fate;
use super::seen::Seen;
use crate::core::time::after;

/// Rejected eviction attempts, parsed from the evictor's status message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tries {
    pub count: u32,
    pub message: Box<str>,
    /// When the first rejection was observed.
    since: Timestamp,
    /// When the count last changed. Heartbeats do not update it.
    last: Timestamp,
}

impl Tries {
    /// Updates the count from the observed state. A briefly empty evictor message does not reset it.
    pub fn of(before: Option<Self>, seen: &Seen<'_>) -> Option<Self> {
        let entry = evictor(seen)?;
        let Some(count) = attempts(&entry.message) else { return before.filter(|_| entry.message.is_empty()) };
        if let Some(before) = before.as_ref().filter(|before| before.count == count) {
            return Some(before.clone());
        }
        let since = before.map_or(seen.now, |before| before.since);
        Some(Self { count, message: entry.message.clone(), since, last: entry.heartbeat_at.unwrap_or(seen.now) })
    }
}

/// The evictor's status entry while it is active.
fn evictor<'a>(seen: &Seen<'a>) -> Option<&'a ResponderView> {
    let open = seen.evictions.iter().filter(|eviction| !eviction.is_final());
    open.filter_map(EvictionView::active).find(|responder| &*responder.name == EVICTOR)
}

/// The pod's status event. `since` is carried over from `last` while the state is unchanged.
pub fn picture(case: &Case, seen: &Seen<'_>, budgets: &[BudgetView], last: Option<&PodEvent>) -> PodEvent {
    let state = state(case, seen);
    let since = last.filter(|last| last.state == state).map_or(seen.now, |last| last.since);
    let eviction = controller::relevant(seen.evictions);
    // Keep the last responder status after the objects are garbage collected.
    let responders = match (eviction, last) {
        (None, Some(last)) if case.is_over() => last.responders.clone(),
        (eviction, _) => eviction.map(|eviction| eviction.responders.clone()).unwrap_or_default(),
    };
    let blocked = case.tries.as_ref().filter(|_| state == PodState::Blocked).map(|tries| Blocked {
        attempts: tries.count,
        since: tries.since,
        next_try: after(tries.last, pause_after(tries.count)),
        message: tries.message.split_once("): ").map_or(&*tries.message, |(_, words)| words).to_owned(),
        budgets: budgets.to_vec(),
        by_unhealthy_pod_policy: is_blocked_while_unhealthy(seen, budgets, last),
    });
    let node = seen.pod.pod().and_then(|pod| pod.node.clone()).or_else(|| last.and_then(|last| last.node.clone()));
    let message = match &case.wish {
        Wish::Over(fate) => fate.message(),
        Wish::Stay { why, .. } if state == PodState::Withdrawing => why.clone(),
        Wish::Queued | Wish::Leave | Wish::Stay { .. } => String::new(),
    };
    let (name, uid) = (case.target.name.clone(), case.target.uid.clone());
    PodEvent { name, uid, node, state, since, responders, blocked, message }
}

/// Stays true while the pod is blocked, because a crash-looping pod is ready for moments.
fn is_blocked_while_unhealthy(seen: &Seen<'_>, budgets: &[BudgetView], last: Option<&PodEvent>) -> bool {
    let [budget] = budgets else { return false };
    let was_blocked =
        last.and_then(|last| last.blocked.as_ref()).is_some_and(|blocked| blocked.by_unhealthy_pod_policy);
    let is_unready = seen.pod.pod().is_some_and(|pod| !pod.ready);
    was_blocked && !budget.always_allows_unhealthy || is_unready && budget.blocks_unhealthy()
}

fn state(case: &Case, seen: &Seen<'_>) -> PodState {
    match &case.wish {
        Wish::Queued => return PodState::Queued,
        // A deletion cannot be withdrawn.
        Wish::Stay { .. } if seen.pod.pod().is_some_and(|pod| pod.deleting_at.is_some()) => {
            return PodState::Terminating;
        }
        Wish::Stay { .. } => return PodState::Withdrawing,
        Wish::Over(Fate::Evicted | Fate::Ended { .. }) => return PodState::Evicted,
        Wish::Over(Fate::Leaving { .. }) => return PodState::Terminating,
        Wish::Over(Fate::Stays { .. } | Fate::Refused { .. }) => return PodState::Stays,
        Wish::Leave => {}
    }
    let is_ending = match seen.pod {
        Sighting::Gone => true,
        Sighting::Present(pod) => pod.deleting_at.is_some() || pod.ended.is_some(),
    };
    let active = seen.evictions.iter().filter(|eviction| !eviction.is_final()).find_map(EvictionView::active);
    match active {
        _ if is_ending => PodState::Terminating,
        None => PodState::Requested,
        Some(active) if &*active.name != EVICTOR => PodState::Responding,
        Some(_) if case.tries.is_some() => PodState::Blocked,
        Some(_) => PodState::Evicting,
    }
}
