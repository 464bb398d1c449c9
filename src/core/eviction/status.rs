//! The displayed status of a pod's eviction, which is the same in every mode.

use jiff::Timestamp;

use super::budget::BudgetView;
use super::cache::EvictionObservation;
use super::controller;
use super::event::{Blocked, PodEvent};
use super::objects::{EvictionView, ResponderView, TargetPod};
use super::order::EVICTOR;
use super::pod_state::PodState;
use super::requester::{DesiredEviction, PodEviction};
use crate::core::base::time::after;
use crate::core::record::stored_text::responders::{attempts, rejection_in};

/// Rejected eviction attempts, parsed from the evictor's status message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EvictionAttempts {
    pub count: u32,
    pub message: Box<str>,
    /// When the first rejection was observed.
    since: Timestamp,
    /// When the count last changed. Heartbeats do not update it.
    changed_at: Timestamp,
}

impl EvictionAttempts {
    /// Updates the count from the observed state. A briefly empty evictor message does not reset it.
    pub(crate) fn updated(previous: Option<Self>, observation: &EvictionObservation<'_>) -> Option<Self> {
        let evictor = active_evictor(observation)?;
        let Some(count) = attempts(&evictor.message) else { return previous.filter(|_| evictor.message.is_empty()) };
        if let Some(unchanged) = previous.as_ref().filter(|previous| previous.count == count) {
            return Some(unchanged.clone());
        }
        let since = previous.map_or(observation.now, |previous| previous.since);
        let changed_at = evictor.heartbeat_at.unwrap_or(observation.now);
        Some(Self { count, message: evictor.message.clone(), since, changed_at })
    }
}

fn active_evictor<'a>(observation: &EvictionObservation<'a>) -> Option<&'a ResponderView> {
    observation
        .open_evictions()
        .filter_map(EvictionView::active_responder)
        .find(|responder| &*responder.name == EVICTOR)
}

/// The pod's status event. Its `since` is carried over from `last`, the previous event, while the state is unchanged.
pub(crate) fn pod_event(
    pod_eviction: &PodEviction,
    observation: &EvictionObservation<'_>,
    budgets: &[BudgetView],
    last: Option<&PodEvent>,
) -> PodEvent {
    let state = state(pod_eviction, observation);
    let since = last.filter(|last| last.state == state).map_or(observation.now, |last| last.since);
    let eviction = controller::relevant_eviction(observation.evictions);
    // Keep the last responder status after the objects are garbage collected.
    let responders = match (eviction, last) {
        (None, Some(last)) if pod_eviction.is_finished() => last.responders.clone(),
        (eviction, _) => eviction.map_or_default(|eviction| eviction.responders.clone()),
    };
    let blocked = pod_eviction.attempts.as_ref().filter(|_| state == PodState::Blocked).map(|rejected| Blocked {
        attempts: rejected.count,
        since: rejected.since,
        next_try: after(rejected.changed_at, pod_eviction.retry_delay(rejected.count)),
        message: rejection_in(&rejected.message).to_owned(),
        budgets: budgets.to_vec(),
        by_unhealthy_pod_policy: is_blocked_while_unhealthy(observation, budgets, last),
    });
    let node = observation.pod.and_then(|pod| pod.node.clone()).or_else(|| last.and_then(|last| last.node.clone()));
    let message = match &pod_eviction.desired {
        DesiredEviction::Finished(outcome) => outcome.message().to_data(),
        DesiredEviction::Withdraw { reason, .. } if state == PodState::Withdrawing => reason.clone(),
        DesiredEviction::Queued | DesiredEviction::Evict | DesiredEviction::Withdraw { .. } => String::new(),
    };
    let (name, uid) = (pod_eviction.target.name.clone(), pod_eviction.target.uid.clone());
    PodEvent { namespace: None, name, uid, node, state, since, responders, blocked, message }
}

/// Whether the PDB blocks the eviction because the pod is unready. Stays true while the pod is blocked, because a
/// crash-looping pod is briefly ready.
fn is_blocked_while_unhealthy(
    observation: &EvictionObservation<'_>,
    budgets: &[BudgetView],
    last: Option<&PodEvent>,
) -> bool {
    let [budget] = budgets else { return false };
    let was_blocked =
        last.and_then(|last| last.blocked.as_ref()).is_some_and(|blocked| blocked.by_unhealthy_pod_policy);
    let is_unready = observation.pod.is_some_and(|pod| !pod.ready);
    (was_blocked && !budget.always_allows_unhealthy) || (is_unready && budget.blocks_unhealthy())
}

fn state(pod_eviction: &PodEviction, observation: &EvictionObservation<'_>) -> PodState {
    match &pod_eviction.desired {
        DesiredEviction::Queued => PodState::Queued,
        // A deletion cannot be withdrawn.
        DesiredEviction::Withdraw { .. } if observation.is_deleting() => PodState::Terminating,
        DesiredEviction::Withdraw { .. } => PodState::Withdrawing,
        DesiredEviction::Finished(outcome) => outcome.state(),
        DesiredEviction::Evict if !observation.pod.is_some_and(TargetPod::is_active) => PodState::Terminating,
        DesiredEviction::Evict => match observation.open_evictions().find_map(EvictionView::active_responder) {
            None => PodState::Requested,
            Some(active) if &*active.name != EVICTOR => PodState::Responding,
            Some(_) if pod_eviction.attempts.is_some() => PodState::Blocked,
            Some(_) => PodState::Evicting,
        },
    }
}
