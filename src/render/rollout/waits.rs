//! The messages of a run's waits, sanitized.

use jiff::{SignedDuration, Timestamp};

use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
use crate::render::term::text;

/// What a wait is for, as `for …`, without its duration.
pub(crate) fn waiting_for(waiting: &WaitingOn) -> String {
    format!("for {}", text::sanitize(&waiting.reason.to_string()))
}

/// The condition that ends a wait, as `until …`.
pub(crate) fn waiting_until(waiting: &WaitingOn) -> String {
    format!("until {}", waiting.reason.ends_when())
}

/// The message of a wait that is a plain countdown: `1 pod must stay ready for 10s (3s left)`.
pub(crate) fn countdown(waiting: &WaitingOn, now: Timestamp) -> Option<String> {
    let message = match &waiting.reason {
        WaitReason::StayingReady { pods, min_ready } => {
            let duration = humantime::format_duration(*min_ready);
            format!("{} must stay ready for {duration}", text::plural(*pods, "pod"))
        }
        WaitReason::Pause => "the pause after the step".to_owned(),
        WaitReason::Lease { workload, holder } => {
            let (workload, holder) = (text::sanitize(workload), text::sanitize(holder));
            format!("{workload} is locked by {holder}; waiting for its lease to expire")
        }
        _ => return None,
    };
    let left = time_left(waiting, now).map_or(String::new(), |left| format!(" ({left})"));
    Some(format!("{message}{left}"))
}

/// `3s left` for a known end, or `at most 4m59s more` for a timeout. Rounded up, so that the elapsed and remaining
/// times add up to the total.
pub(crate) fn time_left(waiting: &WaitingOn, now: Timestamp) -> Option<String> {
    let left = time_until(waiting.until?, now);
    Some(if waiting.reason.has_timeout() { format!("at most {left} more") } else { format!("{left} left") })
}

/// Whether half of the timeout has elapsed. Always true for a wait without a deadline.
pub(crate) fn is_late(waiting: &WaitingOn, now: Timestamp) -> bool {
    waiting.until.is_none_or(|until| now.duration_since(waiting.since) * 2 >= until.duration_since(waiting.since))
}

pub(crate) fn time_until(end: Timestamp, now: Timestamp) -> String {
    text::age(end.duration_since(now) + SignedDuration::from_millis(999))
}

/// The time comes first, so that it is never truncated. Only a wait without an end counts up.
pub(crate) fn live_wait(waiting: &WaitingOn, now: Timestamp) -> String {
    let reason = waiting_for(waiting);
    let bound = if waiting.reason.has_timeout() { "at most " } else { "" };
    match waiting.until {
        Some(end) => format!("waiting {bound}{} more {reason}", time_until(end, now)),
        None => format!("waiting {} so far {reason}", text::age_at(waiting.since, now)),
    }
}
