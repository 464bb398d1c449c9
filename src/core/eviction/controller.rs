//! The logic of the Kubernetes 1.38 evictionrequest-controller: creates the `Eviction` for a pod, activates its
//! responders and updates the requests' status. Returns one write at a time.
//!
//! Every write must pass the API server's validation, which enforces the same rules.

use std::time::Duration;

use jiff::Timestamp;

use super::cache::EvictionObservation;
use super::conditions::EvictionVerdict;
use super::metadata::{new_metadata, updated_metadata};
use super::objects::{EvictionView, Intent, RequestView, Requester, ResponderState, ResponderView};
use super::order::{EVICTOR, activation_order};
use super::requester::other_driver_writes;
use super::write::{EvictionAction, EvictionStatusPatch, Write};
use crate::core::base::time::{after, elapsed};
use crate::core::model::pod::Target;

/// A responder that sends no heartbeat for this long is interrupted.
pub(crate) const HEARTBEAT_DEADLINE: Duration = Duration::from_mins(20);

/// Timeout for the active responder's final report after the pod has terminated.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of `status.requesters`.
const MAX_REQUESTERS: usize = 100;

/// The spec of an `Eviction` never changes, so this is its only generation.
const EVICTION_GENERATION: i64 = 1;

/// The next write for this pod.
pub(crate) fn next(target: &Target, observation: &EvictionObservation<'_>) -> EvictionAction {
    let relevant = relevant_eviction(observation.evictions);
    let invalid = invalid_verdict(observation);
    let is_in_progress_or_evicted = relevant.is_some_and(|eviction| !eviction.conditions.has_failed());
    if observation.is_requested() && !is_in_progress_or_evicted && invalid.is_none() {
        return EvictionAction::write(Write::CreateEviction(new_metadata(target, observation)));
    }
    if !observation.requests.is_empty()
        && let Some((eviction, metadata)) =
            observation.evictions.iter().find_map(|eviction| Some((eviction, updated_metadata(eviction, observation)?)))
    {
        return EvictionAction::write(Write::UpdateMetadata { eviction: eviction.into(), metadata });
    }
    let updates = observation.open_evictions().map(|eviction| {
        if relevant.is_some_and(|relevant| relevant.uid == eviction.uid) {
            advance(eviction, observation)
        } else {
            fail_duplicate(eviction, observation)
        }
    });
    // The first write, or else the earliest requeue time.
    let update = updates.fold(EvictionAction::nothing(), |combined, action| combined.or(|| action));
    update.or(|| sync_request_status(relevant, invalid, observation))
}

/// Whether no controller appears to be running: work that controllers do at once is pending, or only kapr has driven
/// this eviction. If this persists, the cluster has no controllers.
pub(crate) fn is_stalled(observation: &EvictionObservation<'_>) -> bool {
    let has_unobserved_request = observation.requests.iter().any(|request| {
        !request.deleting && request.observed_generation.is_none_or(|observed| observed < request.generation)
    });
    let awaits_controller = |active: &ResponderView| {
        let is_silent_evictor = &*active.name == EVICTOR && active.heartbeat_at.is_none();
        active.completed_at.is_some() || is_silent_evictor
    };
    let mut open = observation.open_evictions().peekable();
    let is_driven_only_by_kapr = open.peek().is_some() && other_driver_writes(observation).is_empty();
    has_unobserved_request
        || is_driven_only_by_kapr
        || open.filter_map(EvictionView::active_responder).any(awaits_controller)
}

/// The `Eviction` that represents the pod: a successful one, else the oldest in progress, else the latest failed one.
pub(crate) fn relevant_eviction(evictions: &[EvictionView]) -> Option<&EvictionView> {
    let succeeded = evictions.iter().filter(|eviction| eviction.conditions.is_evicted());
    let in_progress = evictions.iter().filter(|eviction| !eviction.is_final());
    let failed = evictions.iter().filter(|eviction| eviction.conditions.has_failed());
    succeeded
        .max_by_key(|eviction| eviction.conditions.evicted.as_ref().map(|evicted| evicted.since))
        .or_else(|| in_progress.min_by_key(|eviction| (eviction.created_at, &eviction.name)))
        .or_else(|| failed.max_by_key(|eviction| eviction.conditions.failed.as_ref().map(|failed| failed.since)))
}

/// The reason no `Eviction` can be created for this pod.
fn invalid_verdict(observation: &EvictionObservation<'_>) -> Option<EvictionVerdict> {
    match observation.pod {
        None if observation.evictions.is_empty() => Some(EvictionVerdict::Invalid("Target pod not found.")),
        Some(pod) if pod.has_scheduling_group => Some(EvictionVerdict::Invalid(
            "Target pod references a SchedulingGroup. Eviction is currently not supported.",
        )),
        None | Some(_) => None,
    }
}

/// Fails a duplicate `Eviction` that has not started.
fn fail_duplicate(eviction: &EvictionView, observation: &EvictionObservation<'_>) -> EvictionAction {
    if !eviction.responders.is_empty() {
        // The API server rejects a final condition while a responder is active.
        return EvictionAction::nothing();
    }
    let verdict = EvictionVerdict::Invalid("Active Eviction already exists for the same target.");
    let conditions = eviction.conditions.with_verdict(verdict, observation.now);
    let status = EvictionStatusPatch {
        observed_generation: EVICTION_GENERATION,
        conditions,
        requesters: Vec::new(),
        responders: Vec::new(),
    };
    EvictionAction::write(Write::UpdateStatus { eviction: eviction.into(), status })
}

/// The next status update of the relevant `Eviction`, or the time to requeue.
fn advance(eviction: &EvictionView, observation: &EvictionObservation<'_>) -> EvictionAction {
    let mut responders = eviction.responders.clone();
    let (verdict, requeue_at) = match (observation.pod, invalid_verdict(observation)) {
        // The responders are listed once the eviction has started.
        _ if !responders.is_empty() => transition(&mut responders, observation),
        (_, Some(invalid)) => (invalid, None),
        (None, None) => (EvictionVerdict::Deleted, None),
        (Some(pod), None) => {
            responders = activation_order(&pod.responders).into_iter().map(ResponderView::new).collect();
            transition(&mut responders, observation)
        }
    };
    let conditions = eviction.conditions.with_verdict(verdict, observation.now);
    let requesters = requesters(observation.requests, &eviction.requesters);
    let has_changed = responders != eviction.responders
        || conditions != eviction.conditions
        || requesters != eviction.requesters
        || eviction.observed_generation != Some(EVICTION_GENERATION);
    let status = EvictionStatusPatch { observed_generation: EVICTION_GENERATION, conditions, requesters, responders };
    EvictionAction { write: has_changed.then(|| Write::UpdateStatus { eviction: eviction.into(), status }), requeue_at }
}

/// Applies one transition to the responder states, and returns the verdict and the time to requeue. Precedence: pod
/// termination, then withdrawal, then responder progress.
fn transition(
    responders: &mut [ResponderView],
    observation: &EvictionObservation<'_>,
) -> (EvictionVerdict, Option<Timestamp>) {
    let now = observation.now;
    let active = responders.iter_mut().find(|responder| responder.state == ResponderState::Active);
    let had_active = active.is_some();
    let is_complete = active.as_ref().is_some_and(|active| active.completed_at.is_some());
    let final_state = if is_complete { ResponderState::Completed } else { ResponderState::Interrupted };
    if observation.is_terminated() {
        if let Some(active) = active {
            let deadline = after(observation.terminated_at.unwrap_or(now), FINAL_REPORT_TIMEOUT);
            if !is_complete && now < deadline {
                return (EvictionVerdict::AwaitingFinalReport, Some(deadline));
            }
            active.state = final_state;
        }
        return (if observation.pod.is_some() { EvictionVerdict::Terminal } else { EvictionVerdict::Deleted }, None);
    }
    if !observation.is_requested() {
        if let Some(active) = active {
            active.state = ResponderState::Canceled;
        }
        return (EvictionVerdict::Canceled, None);
    }
    if let Some(active) = active {
        let last_heartbeat = active.last_heartbeat().unwrap_or(now);
        if !is_complete && elapsed(last_heartbeat, now) < HEARTBEAT_DEADLINE {
            return (EvictionVerdict::InProgress, Some(after(last_heartbeat, HEARTBEAT_DEADLINE)));
        }
        active.state = final_state;
    }
    match responders.iter_mut().find(|responder| responder.state == ResponderState::Inactive) {
        Some(next) => {
            (next.state, next.started_at) = (ResponderState::Active, Some(now));
            (EvictionVerdict::InProgress, Some(after(now, HEARTBEAT_DEADLINE)))
        }
        // Record the last responder's end now, and `NoFurtherResponder` in the next write.
        None if had_active => (EvictionVerdict::InProgress, None),
        None => (EvictionVerdict::NoFurtherResponder, None),
    }
}

/// `status.requesters`: current requesters, those that want the eviction first, then past ones, deduplicated by name.
fn requesters(requests: &[RequestView], existing: &[Requester]) -> Vec<Requester> {
    let mut current = requests.iter().collect::<Vec<_>>();
    current.sort_by_key(|request| (request.deleting, request.intent, request.created_at, request.name.clone()));
    let intent = |request: &RequestView| if request.wants_eviction() { Intent::Eviction } else { Intent::Withdrawn };
    let current =
        current.into_iter().map(|request| Requester { name: request.requester.clone(), intent: intent(request) });
    let past = existing.iter().map(|old| Requester { name: old.name.clone(), intent: Intent::Withdrawn });
    let mut unique: Vec<Requester> = Vec::new();
    for requester in current.chain(past) {
        if !unique.iter().any(|known| known.name == requester.name) {
            unique.push(requester);
        }
    }
    unique.truncate(MAX_REQUESTERS);
    unique
}

/// Updates the status of the first request that is out of date.
fn sync_request_status(
    relevant: Option<&EvictionView>,
    invalid: Option<EvictionVerdict>,
    observation: &EvictionObservation<'_>,
) -> EvictionAction {
    for request in observation.requests.iter().filter(|request| !request.deleting) {
        let conditions = match relevant {
            Some(eviction) => eviction.conditions.copied_to(&request.conditions, observation.now),
            None => request.conditions.with_verdict(invalid.unwrap_or(EvictionVerdict::NotStarted), observation.now),
        };
        let observed_generation = request.generation;
        if conditions != request.conditions || request.observed_generation != Some(observed_generation) {
            return EvictionAction::write(Write::UpdateRequestStatus {
                request: request.into(),
                observed_generation,
                conditions,
            });
        }
    }
    EvictionAction::nothing()
}
