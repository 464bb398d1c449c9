//! Text shared by the eviction views. Every returned string is sanitized (`text::sanitize`).

use std::fmt::Write as _;

use jiff::{SignedDuration, Timestamp};

use crate::core::base::time::{after, elapsed};
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::controller::HEARTBEAT_DEADLINE;
use crate::core::eviction::event::{Blocked, PodEvent, Started};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{ResponderState, ResponderView};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::pod_state::PodState;
use crate::render::rollout::state_style::{BAD, CLOCK, GOOD, IN_FLIGHT};
use crate::render::term::style::TextStyle;
use crate::render::term::text;

pub(super) fn pace(started: &Started) -> String {
    let scope = if started.node.is_some() { " of each workload" } else { "" };
    format!("{}{scope} at a time", started.max_unavailable)
}

/// `shop/web-0` if the command spans several namespaces.
pub(crate) fn pod_name(namespace: Option<&str>, name: &str) -> String {
    text::sanitize(&namespace.map_or_else(|| name.to_owned(), |namespace| format!("{namespace}/{name}"))).into_owned()
}

/// Symbol, color and label of a pod state.
pub(super) const fn pod_style(state: PodState) -> (&'static str, TextStyle, &'static str) {
    match state {
        PodState::Queued => ("·", TextStyle::Faint, "Queued"),
        PodState::Replacing => (IN_FLIGHT, TextStyle::InFlight, "Replacing"),
        PodState::Requested => (IN_FLIGHT, TextStyle::InFlight, "Requested"),
        PodState::Responding => (IN_FLIGHT, TextStyle::InFlight, "Responding"),
        PodState::Evicting => (IN_FLIGHT, TextStyle::InFlight, "Evicting"),
        PodState::Blocked => (CLOCK, TextStyle::Attention, "Blocked"),
        PodState::Terminating => (IN_FLIGHT, TextStyle::InFlight, "Terminating"),
        PodState::Withdrawing => (IN_FLIGHT, TextStyle::Attention, "Withdrawing"),
        PodState::Evicted => (GOOD, TextStyle::Good, "Evicted"),
        PodState::Stays => (BAD, TextStyle::Bad, "Stays"),
    }
}

/// Symbol, color and label of a responder state. The first inactive responder is labeled `Next`.
pub(super) const fn responder_style(state: ResponderState, is_next: bool) -> (&'static str, TextStyle, &'static str) {
    match state {
        ResponderState::Inactive if is_next => ("·", TextStyle::Plain, "Next"),
        ResponderState::Inactive => ("·", TextStyle::Faint, "Inactive"),
        ResponderState::Active => (IN_FLIGHT, TextStyle::InFlight, "Active"),
        ResponderState::Interrupted => (BAD, TextStyle::Bad, "Interrupted"),
        ResponderState::Canceled => (BAD, TextStyle::Attention, "Canceled"),
        ResponderState::Completed => (GOOD, TextStyle::Good, "Completed"),
    }
}

pub(super) const fn mode(mode: Mode) -> &'static str {
    match mode {
        Mode::Request => "driven by the cluster's controllers",
        Mode::Drive => "driven by kapr",
        Mode::Api => "through the eviction subresource",
    }
}

/// Details of the state, without elapsed times: `a.example.com/x: copied 3 of 10 shards`.
pub(super) fn detail(pod: &PodEvent) -> String {
    if let Some(blocked) = &pod.blocked {
        return blocker(blocked);
    }
    match (pod.state, pod.active_responder()) {
        (PodState::Responding, Some(active)) if active.message.is_empty() => text::sanitize(&active.name).into_owned(),
        (PodState::Responding, Some(active)) => {
            format!("{}: {}", text::sanitize(&active.name), text::sanitize(&active.message))
        }
        _ => text::sanitize(&pod.message).into_owned(),
    }
}

/// [`detail`], with the next attempt, the silence of a responder, or what the evictor waits for.
pub(super) fn timed_detail(pod: &PodEvent, now: Timestamp) -> String {
    let detail = detail(pod);
    match (&pod.blocked, unresponsive_responder(pod)) {
        (Some(blocked), _) => format!("{detail} ({})", next_try(blocked, now)),
        (None, Some((_, since))) => format!("{detail} (no response for {})", text::age_at(since, now)),
        (None, None) if pod.state == PodState::Evicting && detail.is_empty() => {
            pod.active_responder().map_or(detail, |evictor| text::sanitize(&evictor.message).into_owned())
        }
        (None, None) => detail,
    }
}

/// The PDBs that block the eviction, or else the API server's message.
pub(super) fn blocker(blocked: &Blocked) -> String {
    let advice = if blocked.by_unhealthy_pod_policy { UNHEALTHY_ADVICE } else { "" };
    let reason = describe_budgets(blocked, |budget| {
        let pods = if budget.needed == 1 { "pod" } else { "pods" };
        let name = text::sanitize(&budget.name);
        if !budget.sync_error.is_empty() {
            return text::sanitize(&budget.sync_failure()).into_owned();
        }
        format!("PodDisruptionBudget {name} needs {} healthy {pods} and has {}", budget.needed, budget.healthy)
    });
    reason + advice
}

const UNHEALTHY_ADVICE: &str = "; to evict pods that are not ready, set its unhealthyPodEvictionPolicy to AlwaysAllow";

/// The short form of [`blocker`]: `PDB web needs 3 healthy, has 3`.
pub(super) fn short_blocker(blocked: &Blocked) -> String {
    describe_budgets(blocked, |budget| {
        if !budget.sync_error.is_empty() {
            return format!("PDB {}: {}", text::sanitize(&budget.name), text::sanitize(&budget.sync_error));
        }
        let policy = if blocked.by_unhealthy_pod_policy { " (see unhealthyPodEvictionPolicy)" } else { "" };
        format!("PDB {} needs {} healthy, has {}{policy}", text::sanitize(&budget.name), budget.needed, budget.healthy)
    })
}

/// Applies `describe` to the pod's PDB if it allows no disruptions. Otherwise returns the API server's message.
fn describe_budgets(blocked: &Blocked, describe: impl Fn(&BudgetView) -> String) -> String {
    // The API server rejects the eviction of a pod with several PDBs, even if they all allow disruptions.
    if blocked.budgets.len() > 1 {
        let names = blocked.budgets.iter().map(|budget| text::sanitize(&budget.name)).collect::<Vec<_>>().join(", ");
        return format!("cannot evict a pod with more than one PodDisruptionBudget: {names}");
    }
    let exhausted = blocked.budgets.iter().filter(|budget| budget.allowed <= 0).map(describe).collect::<Vec<_>>();
    if exhausted.is_empty() { text::sanitize(&blocked.message).into_owned() } else { exhausted.join("; ") }
}

/// `next try in 12s, blocked for 1m15s`.
pub(super) fn retry_status(blocked: &Blocked, now: Timestamp) -> String {
    format!("{}, blocked for {}", next_try(blocked, now), text::age_at(blocked.since, now))
}

/// `next try in 12s`.
pub(super) fn next_try(blocked: &Blocked, now: Timestamp) -> String {
    match elapsed(now, blocked.next_try).as_secs() {
        0 => "next try now".to_owned(),
        seconds => {
            let wait = SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(0));
            format!("next try in {}", text::age(wait))
        }
    }
}

/// When a responder's status changes to "no response". A running responder sends its first heartbeat at once.
const SHOW_NO_RESPONSE_AFTER: SignedDuration = SignedDuration::from_secs(30);

/// The active responder's name and start time, if it has never reported.
pub(super) fn unresponsive_responder(pod: &PodEvent) -> Option<(&str, Timestamp)> {
    let active = pod.active_responder()?;
    unresponsive_since(active).map(|since| (&*active.name, since))
}

/// The start time of a responder that has never reported. The evictor is excluded because users cannot run it.
fn unresponsive_since(active: &ResponderView) -> Option<Timestamp> {
    let is_silent = active.heartbeat_at.is_none() && active.message.is_empty() && &*active.name != EVICTOR;
    active.started_at.filter(|_| is_silent && active.state == ResponderState::Active)
}

/// A responder's message, expected completion and last heartbeat. The heartbeat is omitted if the text would
/// exceed `max_width` columns.
pub(super) fn responder_status(responder: &ResponderView, now: Timestamp, max_width: usize) -> String {
    let mut progress = text::sanitize(&responder.message).into_owned();
    if responder.state != ResponderState::Active {
        return progress;
    }
    if let Some(end) = responder.expected_at.filter(|end| *end > now) {
        let separator = if progress.is_empty() { "" } else { ", " };
        let _ = write!(progress, "{separator}done in {}", text::age(end.duration_since(now)));
    }
    let Some(heartbeat_at) = responder.last_heartbeat() else { return progress };
    let liveness = match unresponsive_since(responder).map(|since| now.duration_since(since)) {
        Some(silence) if silence >= SHOW_NO_RESPONSE_AFTER => {
            progress = format!("no response for {}", text::age(silence));
            format!("times out in {}", text::age(after(heartbeat_at, HEARTBEAT_DEADLINE).duration_since(now)))
        }
        Some(_) => format!("started {} ago", text::age_at(heartbeat_at, now)),
        None => format!("heartbeat {} ago", text::age_at(heartbeat_at, now)),
    };
    if progress.is_empty() {
        return liveness;
    }
    let combined = format!("{progress}, {liveness}");
    if text::width(&combined) <= max_width { combined } else { progress }
}
