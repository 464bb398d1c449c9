//! The logic of the Kubernetes 1.38 evictionrequest-controller: creates the `Eviction` for a pod, activates its
//! responders and updates the requests' status. Returns one write at a time; docs/eviction.md lists them all.
//!
//! Every write must pass the API server's validation, which enforces the same rules.

use std::time::Duration;

use jiff::Timestamp;

use super::case::others;
use super::conditions::{Conditions, LAST_WORD, NO_EVICTION_YET, Verdict};
use super::frame::{new_frame, refreshed};
use super::objects::{EvictionView, Intent, RequestView, Requester, ResponderView, Sighting, Target, Turn};
use super::order::{EVICTOR, in_order};
use super::seen::Seen;
use super::write::{Move, Progress, TurnOf, Write};
use crate::core::time::{after, elapsed};

/// A responder that sends no heartbeat for this long is interrupted.
pub const LONGEST_SILENCE: Duration = Duration::from_mins(20);

/// Timeout for the active responder's final report after the pod has terminated.
pub const LAST_WORD_WITHIN: Duration = Duration::from_secs(5);

/// Maximum length of `status.requesters`.
const MOST_REQUESTERS: usize = 100;

/// The next write for this pod.
pub fn next(target: &Target, seen: &Seen<'_>) -> Move {
    let is_wanted = seen.requests.iter().any(RequestView::wants_eviction);
    let relevant = relevant(seen.evictions);
    let invalid = invalid(seen);
    let is_open = relevant.is_some_and(|eviction| !eviction.conditions.has_failed());
    if is_wanted && !is_open && invalid.is_none() {
        return Move::write(Write::Create(new_frame(target, seen)));
    }
    if !seen.requests.is_empty()
        && let Some((eviction, frame)) =
            seen.evictions.iter().find_map(|eviction| Some((eviction, refreshed(eviction, seen)?)))
    {
        return Move::write(Write::Refresh { eviction: eviction.into(), frame });
    }
    let progress = seen.evictions.iter().filter(|eviction| !eviction.is_final()).map(|eviction| {
        if relevant.is_some_and(|relevant| relevant.uid == eviction.uid) {
            progress(eviction, seen, is_wanted)
        } else {
            duplicate(eviction, seen)
        }
    });
    let progress = progress.fold(Move::nothing(), |all, one| all.or(|| one));
    progress.or(|| answer(relevant, invalid.as_ref(), seen))
}

/// Whether the controllers have pending work that they normally do at once, or only kapr has ever driven this eviction.
/// If this persists, the cluster has no controllers.
pub fn is_neglected(seen: &Seen<'_>) -> bool {
    let unanswered = seen.requests.iter().any(|request| {
        !request.deleting && request.observed_generation.is_none_or(|observed| observed < request.generation)
    });
    let open = seen.evictions.iter().filter(|eviction| !eviction.is_final());
    let waits = |active: &ResponderView| {
        let is_silent_evictor = &*active.name == EVICTOR && active.heartbeat_at.is_none();
        active.completed_at.is_some() || is_silent_evictor
    };
    let mut open = open.peekable();
    let is_ours = open.peek().is_some() && others(seen).is_empty();
    unanswered || is_ours || open.filter_map(EvictionView::active).any(waits)
}

/// The `Eviction` that represents the pod: a successful one, else the oldest in progress, else the latest failed one.
pub fn relevant(evictions: &[EvictionView]) -> Option<&EvictionView> {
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
fn invalid(seen: &Seen<'_>) -> Option<Verdict> {
    let message = match seen.pod {
        Sighting::Gone if seen.evictions.is_empty() => "Target pod not found.",
        Sighting::Present(pod) if pod.in_group => {
            "Target pod references a SchedulingGroup. Eviction is currently not supported."
        }
        Sighting::Gone | Sighting::Present(_) => return None,
    };
    Some(Verdict::Invalid { message: message.to_owned() })
}

/// Fails a duplicate `Eviction` that has not started.
fn duplicate(eviction: &EvictionView, seen: &Seen<'_>) -> Move {
    if !eviction.responders.is_empty() {
        // The API server rejects a final condition while a responder is active.
        return Move::nothing();
    }
    let verdict = Verdict::Invalid { message: "Active Eviction already exists for the same target.".to_owned() };
    let conditions = eviction.conditions.judged(&verdict, seen.now);
    let progress = Progress { observed_generation: 1, conditions, requesters: Vec::new(), turns: Vec::new() };
    Move::write(Write::Progress { eviction: eviction.into(), progress })
}

/// The next status update of the relevant `Eviction`, or the time to requeue.
fn progress(eviction: &EvictionView, seen: &Seen<'_>, is_wanted: bool) -> Move {
    let had = eviction.responders.iter().map(|responder| TurnOf {
        name: responder.name.clone(),
        priority: responder.priority,
        turn: responder.turn,
        started_at: responder.started_at,
    });
    let had = had.collect::<Vec<_>>();
    let Transition { turns, verdict, wake_at } = match (seen.pod, invalid(seen)) {
        (_, Some(verdict)) if had.is_empty() => Transition { turns: Vec::new(), verdict, wake_at: None },
        (Sighting::Gone, _) if had.is_empty() => {
            Transition { turns: Vec::new(), verdict: Verdict::Deleted, wake_at: None }
        }
        (Sighting::Present(pod), _) if had.is_empty() => {
            let all = in_order(&pod.responders).into_iter();
            let turns = all.map(|responder| TurnOf {
                name: responder.name,
                priority: responder.priority,
                turn: Turn::Inactive,
                started_at: None,
            });
            turn(eviction, turns.collect(), seen, is_wanted)
        }
        _ => turn(eviction, had.clone(), seen, is_wanted),
    };
    let conditions = eviction.conditions.judged(&verdict, seen.now);
    let requesters = requesters(seen.requests, &eviction.requesters);
    let is_new = turns != had
        || conditions != eviction.conditions
        || requesters != eviction.requesters
        || eviction.observed_generation != Some(1);
    if !is_new {
        return Move { write: None, wake_at };
    }
    let progress = Progress { observed_generation: 1, conditions, requesters, turns };
    Move { write: Some(Write::Progress { eviction: eviction.into(), progress }), wake_at }
}

/// The new responder states and conditions, and when to requeue.
struct Transition {
    turns: Vec<TurnOf>,
    verdict: Verdict,
    wake_at: Option<Timestamp>,
}

/// Computes one transition. Precedence: pod termination, then withdrawal, then responder progress.
fn turn(eviction: &EvictionView, mut turns: Vec<TurnOf>, seen: &Seen<'_>, is_wanted: bool) -> Transition {
    let now = seen.now;
    let active = turns.iter().position(|turn| turn.turn == Turn::Active);
    let is_complete = eviction.active().is_some_and(|responder| responder.completed_at.is_some());
    if seen.pod.is_over() {
        let ending = if seen.pod.pod().is_some() { Verdict::Terminal } else { Verdict::Deleted };
        let deadline = after(seen.over_at.unwrap_or(now), LAST_WORD_WITHIN);
        if let Some(active) = active {
            if !is_complete && now < deadline {
                return Transition {
                    turns,
                    verdict: Verdict::Awaiting { message: LAST_WORD },
                    wake_at: Some(deadline),
                };
            }
            turns[active].turn = if is_complete { Turn::Completed } else { Turn::Interrupted };
        }
        return Transition { turns, verdict: ending, wake_at: None };
    }
    if !is_wanted {
        if let Some(active) = active {
            turns[active].turn = Turn::Canceled;
        }
        return Transition { turns, verdict: Verdict::Canceled, wake_at: None };
    }
    let mut wake_at = None;
    if let Some(active) = active {
        let last_sign = eviction.active().and_then(ResponderView::last_sign).unwrap_or(now);
        let is_silent = elapsed(last_sign, now) >= LONGEST_SILENCE;
        if !is_complete && !is_silent {
            let wake_at = Some(after(last_sign, LONGEST_SILENCE));
            return Transition { turns, verdict: Verdict::Awaiting { message: "" }, wake_at };
        }
        turns[active].turn = if is_complete { Turn::Completed } else { Turn::Interrupted };
    }
    let verdict = match turns.iter_mut().find(|turn| turn.turn == Turn::Inactive) {
        Some(next) => {
            (next.turn, next.started_at) = (Turn::Active, Some(now));
            wake_at = Some(after(now, LONGEST_SILENCE));
            Verdict::Awaiting { message: "" }
        }
        // Record the last responder's end now, and `NoFurtherResponder` in the next write.
        None if active.is_some() => Verdict::Awaiting { message: "" },
        None => Verdict::NoFurtherResponder,
    };
    Transition { turns, verdict, wake_at }
}

/// `status.requesters`: current requesters by relevance, then past ones, deduplicated by name.
fn requesters(requests: &[RequestView], had: &[Requester]) -> Vec<Requester> {
    let mut live = requests.iter().collect::<Vec<_>>();
    live.sort_by_key(|request| (request.deleting, request.intent, request.created_at, request.name.clone()));
    let intent = |request: &RequestView| if request.wants_eviction() { Intent::Eviction } else { Intent::Withdrawn };
    let live = live.into_iter().map(|request| Requester { name: request.requester.clone(), intent: intent(request) });
    let remembered = had.iter().map(|old| Requester { name: old.name.clone(), intent: Intent::Withdrawn });
    let mut all: Vec<Requester> = Vec::new();
    for requester in live.chain(remembered) {
        if !all.iter().any(|known| known.name == requester.name) {
            all.push(requester);
        }
    }
    all.truncate(MOST_REQUESTERS);
    all
}

/// Updates the status of the first request that is out of date.
fn answer(relevant: Option<&EvictionView>, invalid: Option<&Verdict>, seen: &Seen<'_>) -> Move {
    let now = seen.now;
    let told = |request: &RequestView| -> Conditions {
        match (relevant, invalid) {
            (Some(eviction), _) => eviction.conditions.copied_to(&request.conditions, now),
            (None, Some(verdict)) => request.conditions.judged(verdict, now),
            (None, None) => request.conditions.judged(&Verdict::Awaiting { message: NO_EVICTION_YET }, now),
        }
    };
    let answers = seen.requests.iter().filter(|request| !request.deleting).map(|request| (request, told(request)));
    let mut news = answers.filter(|(request, conditions)| {
        *conditions != request.conditions || request.observed_generation != Some(request.generation)
    });
    news.next().map_or(Move::nothing(), |(request, conditions)| {
        let observed_generation = request.generation;
        Move::write(Write::Answer { request: request.into(), observed_generation, conditions })
    })
}
