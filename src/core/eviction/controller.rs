//! The logic of the Kubernetes 1.38 evictionrequest-controller: creates the `Eviction` for a pod, activates its
//! responders and updates the requests' status. Returns one write at a time.
//!
//! Every write must pass the API server's validation, which enforces the same rules.

use std::time::Duration;

use jiff::Timestamp;

use super::cache::EvictionObservation;
use super::conditions::{AWAITING_FINAL_REPORT, Conditions, EvictionVerdict, NO_EVICTION_YET};
use super::metadata::{new_metadata, updated_metadata};
use super::objects::{
    EvictionView, Intent, PodPresence, RequestView, Requester, ResponderState, ResponderView, Target,
};
use super::order::{EVICTOR, in_order};
use super::requester::other_drivers;
use super::write::{EvictionAction, EvictionStatusPatch, TargetResponderPatch, Write};
use crate::core::time::{after, elapsed};

/// A responder that sends no heartbeat for this long is interrupted.
pub(crate) const HEARTBEAT_DEADLINE: Duration = Duration::from_mins(20);

/// Timeout for the active responder's final report after the pod has terminated.
pub(crate) const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of `status.requesters`.
const MAX_REQUESTERS: usize = 100;

/// The next write for this pod.
pub(crate) fn next(target: &Target, observation: &EvictionObservation<'_>) -> EvictionAction {
    let is_wanted = observation.requests.iter().any(RequestView::wants_eviction);
    let relevant = relevant(observation.evictions);
    let invalid = invalid_verdict(observation);
    let is_open = relevant.is_some_and(|eviction| !eviction.conditions.has_failed());
    if is_wanted && !is_open && invalid.is_none() {
        return EvictionAction::write(Write::CreateEviction(new_metadata(target, observation)));
    }
    if !observation.requests.is_empty()
        && let Some((eviction, metadata)) =
            observation.evictions.iter().find_map(|eviction| Some((eviction, updated_metadata(eviction, observation)?)))
    {
        return EvictionAction::write(Write::UpdateMetadata { eviction: eviction.into(), metadata });
    }
    let progress = observation.evictions.iter().filter(|eviction| !eviction.is_final()).map(|eviction| {
        if relevant.is_some_and(|relevant| relevant.uid == eviction.uid) {
            advance(eviction, observation, is_wanted)
        } else {
            fail_duplicate(eviction, observation)
        }
    });
    let progress = progress.fold(EvictionAction::nothing(), |combined, action| combined.or(|| action));
    progress.or(|| sync_request_status(relevant, invalid.as_ref(), observation))
}

/// Whether no controller appears to be running: work that controllers do at once is pending, or only kapr has driven
/// this eviction. If this persists, the cluster has no controllers.
pub(crate) fn is_stalled(observation: &EvictionObservation<'_>) -> bool {
    let unanswered = observation.requests.iter().any(|request| {
        !request.deleting && request.observed_generation.is_none_or(|observed| observed < request.generation)
    });
    let open = observation.evictions.iter().filter(|eviction| !eviction.is_final());
    let awaits_controller = |active: &ResponderView| {
        let is_silent_evictor = &*active.name == EVICTOR && active.heartbeat_at.is_none();
        active.completed_at.is_some() || is_silent_evictor
    };
    let mut open = open.peekable();
    let is_driven_only_by_kapr = open.peek().is_some() && other_drivers(observation).is_empty();
    unanswered || is_driven_only_by_kapr || open.filter_map(EvictionView::active).any(awaits_controller)
}

/// The `Eviction` that represents the pod: a successful one, else the oldest in progress, else the latest failed one.
pub(crate) fn relevant(evictions: &[EvictionView]) -> Option<&EvictionView> {
    let since = |eviction: &EvictionView, evicted: bool| {
        let conditions = &eviction.conditions;
        let condition = if evicted { &conditions.evicted } else { &conditions.failed };
        condition.as_ref().map(|condition| condition.since)
    };
    let succeeded = evictions.iter().filter(|eviction| eviction.conditions.is_evicted());
    let active = evictions.iter().filter(|eviction| !eviction.is_final());
    let failed = evictions.iter().filter(|eviction| eviction.conditions.has_failed());
    succeeded
        .max_by_key(|eviction| since(eviction, true))
        .or_else(|| active.min_by_key(|eviction| (eviction.created_at, &eviction.name)))
        .or_else(|| failed.max_by_key(|eviction| since(eviction, false)))
}

/// The reason no `Eviction` can be created for this pod.
fn invalid_verdict(observation: &EvictionObservation<'_>) -> Option<EvictionVerdict> {
    let message = match observation.pod {
        PodPresence::Gone if observation.evictions.is_empty() => "Target pod not found.",
        PodPresence::Present(pod) if pod.has_scheduling_group => {
            "Target pod references a SchedulingGroup. Eviction is currently not supported."
        }
        PodPresence::Gone | PodPresence::Present(_) => return None,
    };
    Some(EvictionVerdict::Invalid { message: message.to_owned() })
}

/// Fails a duplicate `Eviction` that has not started.
fn fail_duplicate(eviction: &EvictionView, observation: &EvictionObservation<'_>) -> EvictionAction {
    if !eviction.responders.is_empty() {
        // The API server rejects a final condition while a responder is active.
        return EvictionAction::nothing();
    }
    let verdict =
        EvictionVerdict::Invalid { message: "Active Eviction already exists for the same target.".to_owned() };
    let conditions = eviction.conditions.with_verdict(&verdict, observation.now);
    let progress =
        EvictionStatusPatch { observed_generation: 1, conditions, requesters: Vec::new(), responders: Vec::new() };
    EvictionAction::write(Write::UpdateStatus { eviction: eviction.into(), progress })
}

/// The next status update of the relevant `Eviction`, or the time to requeue.
fn advance(eviction: &EvictionView, observation: &EvictionObservation<'_>, is_wanted: bool) -> EvictionAction {
    let existing = eviction.responders.iter().map(|responder| TargetResponderPatch {
        name: responder.name.clone(),
        priority: responder.priority,
        state: responder.state,
        started_at: responder.started_at,
    });
    let existing = existing.collect::<Vec<_>>();
    let Transition { responders, verdict, requeue_at } = match (observation.pod, invalid_verdict(observation)) {
        (_, Some(verdict)) if existing.is_empty() => Transition { responders: Vec::new(), verdict, requeue_at: None },
        (PodPresence::Gone, _) if existing.is_empty() => {
            Transition { responders: Vec::new(), verdict: EvictionVerdict::Deleted, requeue_at: None }
        }
        (PodPresence::Present(pod), _) if existing.is_empty() => {
            let ordered = in_order(&pod.responders).into_iter();
            let responders = ordered.map(|responder| TargetResponderPatch {
                name: responder.name,
                priority: responder.priority,
                state: ResponderState::Inactive,
                started_at: None,
            });
            next_transition(eviction, responders.collect(), observation, is_wanted)
        }
        _ => next_transition(eviction, existing.clone(), observation, is_wanted),
    };
    let conditions = eviction.conditions.with_verdict(&verdict, observation.now);
    let requesters = requesters(observation.requests, &eviction.requesters);
    let has_changed = responders != existing
        || conditions != eviction.conditions
        || requesters != eviction.requesters
        || eviction.observed_generation != Some(1);
    if !has_changed {
        return EvictionAction { write: None, requeue_at };
    }
    let progress = EvictionStatusPatch { observed_generation: 1, conditions, requesters, responders };
    EvictionAction { write: Some(Write::UpdateStatus { eviction: eviction.into(), progress }), requeue_at }
}

/// The new responder states and conditions, and when to requeue.
struct Transition {
    responders: Vec<TargetResponderPatch>,
    verdict: EvictionVerdict,
    requeue_at: Option<Timestamp>,
}

/// Computes one transition. Precedence: pod termination, then withdrawal, then responder progress.
fn next_transition(
    eviction: &EvictionView,
    mut responders: Vec<TargetResponderPatch>,
    observation: &EvictionObservation<'_>,
    is_wanted: bool,
) -> Transition {
    let now = observation.now;
    let active = responders.iter().position(|responder| responder.state == ResponderState::Active);
    let is_complete = eviction.active().is_some_and(|responder| responder.completed_at.is_some());
    if observation.pod.is_terminated() {
        let verdict =
            if observation.pod.pod().is_some() { EvictionVerdict::Terminal } else { EvictionVerdict::Deleted };
        let deadline = after(observation.terminated_at.unwrap_or(now), FINAL_REPORT_TIMEOUT);
        if let Some(active) = active {
            if !is_complete && now < deadline {
                return Transition {
                    responders,
                    verdict: EvictionVerdict::Awaiting { message: AWAITING_FINAL_REPORT },
                    requeue_at: Some(deadline),
                };
            }
            responders[active].state =
                if is_complete { ResponderState::Completed } else { ResponderState::Interrupted };
        }
        return Transition { responders, verdict, requeue_at: None };
    }
    if !is_wanted {
        if let Some(active) = active {
            responders[active].state = ResponderState::Canceled;
        }
        return Transition { responders, verdict: EvictionVerdict::Canceled, requeue_at: None };
    }
    let mut requeue_at = None;
    if let Some(active) = active {
        let last_heartbeat = eviction.active().and_then(ResponderView::last_heartbeat).unwrap_or(now);
        let is_silent = elapsed(last_heartbeat, now) >= HEARTBEAT_DEADLINE;
        if !is_complete && !is_silent {
            let requeue_at = Some(after(last_heartbeat, HEARTBEAT_DEADLINE));
            return Transition { responders, verdict: EvictionVerdict::Awaiting { message: "" }, requeue_at };
        }
        responders[active].state = if is_complete { ResponderState::Completed } else { ResponderState::Interrupted };
    }
    let verdict = match responders.iter_mut().find(|responder| responder.state == ResponderState::Inactive) {
        Some(next) => {
            (next.state, next.started_at) = (ResponderState::Active, Some(now));
            requeue_at = Some(after(now, HEARTBEAT_DEADLINE));
            EvictionVerdict::Awaiting { message: "" }
        }
        // Record the last responder's end now, and `NoFurtherResponder` in the next write.
        None if active.is_some() => EvictionVerdict::Awaiting { message: "" },
        None => EvictionVerdict::NoFurtherResponder,
    };
    Transition { responders, verdict, requeue_at }
}

/// `status.requesters`: current requesters by relevance, then past ones, deduplicated by name.
fn requesters(requests: &[RequestView], existing: &[Requester]) -> Vec<Requester> {
    let mut live = requests.iter().collect::<Vec<_>>();
    live.sort_by_key(|request| (request.deleting, request.intent, request.created_at, request.name.clone()));
    let intent = |request: &RequestView| if request.wants_eviction() { Intent::Eviction } else { Intent::Withdrawn };
    let live = live.into_iter().map(|request| Requester { name: request.requester.clone(), intent: intent(request) });
    let past = existing.iter().map(|old| Requester { name: old.name.clone(), intent: Intent::Withdrawn });
    let mut unique: Vec<Requester> = Vec::new();
    for requester in live.chain(past) {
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
    invalid: Option<&EvictionVerdict>,
    observation: &EvictionObservation<'_>,
) -> EvictionAction {
    let now = observation.now;
    let reported = |request: &RequestView| -> Conditions {
        match (relevant, invalid) {
            (Some(eviction), _) => eviction.conditions.copied_to(&request.conditions, now),
            (None, Some(verdict)) => request.conditions.with_verdict(verdict, now),
            (None, None) => {
                request.conditions.with_verdict(&EvictionVerdict::Awaiting { message: NO_EVICTION_YET }, now)
            }
        }
    };
    let conditions_by_request =
        observation.requests.iter().filter(|request| !request.deleting).map(|request| (request, reported(request)));
    let mut changed = conditions_by_request.filter(|(request, conditions)| {
        *conditions != request.conditions || request.observed_generation != Some(request.generation)
    });
    changed.next().map_or(EvictionAction::nothing(), |(request, conditions)| {
        let observed_generation = request.generation;
        EvictionAction::write(Write::UpdateRequestStatus { request: request.into(), observed_generation, conditions })
    })
}
