//! The logic of the Kubernetes 1.38 imperative evictor, every pod's last responder. It calls the eviction subresource
//! and retries with exponential backoff.

use std::time::Duration;

use jiff::Timestamp;

use super::objects::{EvictionView, ResponderView, Sighting, Target, TargetPod};
use super::order::EVICTOR;
use super::seen::Seen;
use super::write::{Move, Report, Write};
use crate::core::time::after;

/// Maximum interval between heartbeats.
pub const HEARTBEAT: Duration = Duration::from_mins(3);

/// Backoff after a rejected eviction; doubles each time.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_mins(10);

/// Delay before repeating an accepted eviction that the watch has not shown yet.
const PATIENCE: Duration = Duration::from_secs(10);

/// The response of the eviction subresource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EvictAnswer {
    /// The pod is being deleted.
    Accepted,
    /// The pod no longer exists.
    Gone,
    /// A retryable rejection, by a PDB or an error.
    Refused { message: String, retry_after: Option<Duration> },
    /// Denied by an admission webhook or policy.
    Denied { message: String },
}

/// The evictor's state between attempts. A new process retries at once and continues the attempt count from the last
/// report.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Evictor {
    next_try: Option<Timestamp>,
    /// The result of the last attempt, until it has been reported.
    owed: Option<String>,
    /// The API server accepted the eviction, even if the watch has not shown it yet.
    pub was_accepted: bool,
}

impl Evictor {
    /// The next write, if the evictor is active.
    pub fn next(&self, target: &Target, seen: &Seen<'_>) -> Move {
        let turn = seen.evictions.iter().find_map(|eviction| Some((eviction, its_turn(eviction)?)));
        let Some((eviction, entry)) = turn else { return Move::nothing() };
        let report = |message: String, expected_at, completed_at| {
            let heartbeat_at = entry.last_sign().max(Some(seen.now));
            let name = entry.name.clone();
            let report =
                Report { name, started_at: entry.started_at, heartbeat_at, expected_at, completed_at, message };
            Move::write(Write::Report { eviction: eviction.into(), report })
        };
        let last_sign = entry.heartbeat_at;
        let heartbeat_due = last_sign.map_or(seen.now, |last| after(last, HEARTBEAT));
        match seen.pod {
            pod if pod.is_over() => {
                let now = entry.last_sign().max(Some(seen.now));
                report(last_words(target, pod), now, now)
            }
            Sighting::Present(pod) if pod.deleting_at.is_some() => {
                let message = leaving(target, entry);
                let expected = expected_end(pod, entry, seen.now);
                let has_changed = *message != *entry.message || expected != entry.expected_at;
                if has_changed || heartbeat_due <= seen.now {
                    return report(message, expected, None);
                }
                Move::wait_until(heartbeat_due)
            }
            Sighting::Gone | Sighting::Present(_) => {
                if let Some(owed) = &self.owed {
                    return report(owed.clone(), None, None);
                }
                if self.next_try.is_none_or(|at| at <= seen.now) {
                    return Move::write(Write::Evict(target.clone()));
                }
                if last_sign.is_some() && heartbeat_due <= seen.now {
                    return report(entry.message.to_string(), None, None);
                }
                let wake_at = self.next_try.into_iter().chain(last_sign.map(|_| heartbeat_due)).min();
                Move { write: None, wake_at }
            }
        }
    }

    /// Clears the pending message once it is observed, so that it never overwrites another evictor's later message.
    #[must_use]
    pub fn heard(self, seen: &Seen<'_>) -> Self {
        let entry = seen.evictions.iter().find_map(its_turn);
        let is_reported = |owed: &String| entry.is_some_and(|entry| **owed == *entry.message);
        Self { owed: self.owed.filter(|owed| !is_reported(owed)), ..self }
    }

    /// Handles the response to an eviction attempt.
    #[must_use]
    pub fn answered(self, target: &Target, answer: &EvictAnswer, seen: &Seen<'_>) -> Self {
        let entry = seen.evictions.iter().find_map(its_turn);
        let before = self.owed.as_deref().or(entry.map(|entry| &*entry.message)).and_then(attempts).unwrap_or(0);
        let pod = &target.name;
        match answer {
            EvictAnswer::Accepted => Self {
                next_try: Some(after(seen.now, PATIENCE)),
                was_accepted: true,
                owed: Some(format!(
                    "\"{pod}\" pod has been marked for deletion via the /eviction subresource and will be terminated gracefully"
                )),
            },
            // Not retried.
            EvictAnswer::Denied { .. } => self,
            EvictAnswer::Gone => Self { next_try: Some(after(seen.now, Duration::from_secs(1))), ..self },
            EvictAnswer::Refused { message, retry_after } => {
                let count = before.saturating_add(1);
                let pause = pause_after(count).max(retry_after.unwrap_or_default());
                let said = format!(
                    "\"{pod}\" pod deletion via the /eviction subresource failed (attempts={count}): {message}"
                );
                Self { next_try: Some(after(seen.now, pause)), owed: Some(said), ..self }
            }
        }
    }
}

/// The backoff after `attempts` rejections.
pub fn pause_after(attempts: u32) -> Duration {
    let doubled = 2_u32.checked_pow(attempts.saturating_sub(1)).and_then(|factor| FIRST_PAUSE.checked_mul(factor));
    doubled.unwrap_or(LONGEST_PAUSE).min(LONGEST_PAUSE)
}

/// Parses the attempt count from a status message: `… (attempts=3): …`.
pub fn attempts(message: &str) -> Option<u32> {
    let (_, rest) = message.split_once("(attempts=")?;
    rest.split(')').next()?.parse().ok()
}

/// The evictor's status entry while it is active and has not completed.
fn its_turn(eviction: &EvictionView) -> Option<&ResponderView> {
    let active = eviction.active().filter(|responder| &*responder.name == EVICTOR)?;
    (!eviction.is_final() && active.completed_at.is_none()).then_some(active)
}

/// The status message for a terminating pod. It keeps any mention of the eviction subresource.
fn leaving(target: &Target, entry: &ResponderView) -> String {
    let via = if entry.message.contains("marked for deletion via") { " via the /eviction subresource" } else { "" };
    format!("\"{}\" pod has been marked for deletion{via} and is being terminated gracefully", target.name)
}

/// The end of the grace period. Once that has passed, the reported time no longer changes.
fn expected_end(pod: &TargetPod, entry: &ResponderView, now: Timestamp) -> Option<Timestamp> {
    let end = pod.deleting_at?;
    if end > now { Some(end) } else { entry.expected_at.or(Some(now)) }
}

fn last_words(target: &Target, pod: &Sighting) -> String {
    let name = &target.name;
    let phase =
        |pod: &TargetPod| pod.ended.as_ref().map_or(String::new(), |ended| format!(" (pod phase=\"{}\")", ended.phase));
    match pod {
        Sighting::Gone => format!("\"{name}\" pod has been deleted and fully terminated"),
        Sighting::Present(pod) if pod.deleting_at.is_some() => {
            format!("\"{name}\" pod has been deleted and fully terminated{}", phase(pod))
        }
        Sighting::Present(pod) => format!("\"{name}\" pod has been fully terminated{}", phase(pod)),
    }
}
