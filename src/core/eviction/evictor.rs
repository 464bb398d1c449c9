//! The logic of the Kubernetes 1.38 imperative evictor, every pod's last responder. It calls the eviction subresource
//! and retries with exponential backoff.

use std::time::Duration;

use jiff::Timestamp;

use super::cache::EvictionObservation;
use super::objects::{EvictionView, PodPresence, ResponderView, Target, TargetPod};
use super::order::EVICTOR;
use super::write::{EvictionAction, ResponderReport, Write};
use crate::core::time::after;

/// Maximum interval between heartbeats.
pub(crate) const HEARTBEAT: Duration = Duration::from_mins(3);

/// Backoff after a rejected eviction; doubles each time.
const BACKOFF_INITIAL: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_mins(10);

/// Delay before repeating an accepted eviction that the watch has not shown yet.
const ACCEPTED_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The response of the eviction subresource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EvictResponse {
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
    pending_message: Option<String>,
    /// The API server accepted the eviction, even if the watch has not shown it yet.
    pub was_accepted: bool,
}

impl Evictor {
    /// The next write, if the evictor is active.
    pub fn next(&self, target: &Target, observation: &EvictionObservation<'_>) -> EvictionAction {
        let active = observation.evictions.iter().find_map(|eviction| Some((eviction, active_entry(eviction)?)));
        let Some((eviction, entry)) = active else { return EvictionAction::nothing() };
        let report = |message: String, expected_at, completed_at| {
            let heartbeat_at = entry.last_heartbeat().max(Some(observation.now));
            let name = entry.name.clone();
            let report = ResponderReport {
                name,
                started_at: entry.started_at,
                heartbeat_at,
                expected_at,
                completed_at,
                message,
            };
            EvictionAction::write(Write::Report { eviction: eviction.into(), report })
        };
        let last_heartbeat = entry.heartbeat_at;
        let heartbeat_due = last_heartbeat.map_or(observation.now, |last| after(last, HEARTBEAT));
        match observation.pod {
            pod if pod.is_terminated() => {
                let now = entry.last_heartbeat().max(Some(observation.now));
                report(final_message(target, pod), now, now)
            }
            PodPresence::Present(pod) if pod.deleting_at.is_some() => {
                let message = terminating_message(target, entry);
                let expected = expected_end(pod, entry, observation.now);
                let has_changed = *message != *entry.message || expected != entry.expected_at;
                if has_changed || heartbeat_due <= observation.now {
                    return report(message, expected, None);
                }
                EvictionAction::wait_until(heartbeat_due)
            }
            PodPresence::Gone | PodPresence::Present(_) => {
                if let Some(pending) = &self.pending_message {
                    return report(pending.clone(), None, None);
                }
                if self.next_try.is_none_or(|at| at <= observation.now) {
                    return EvictionAction::write(Write::Evict(target.clone()));
                }
                if last_heartbeat.is_some() && heartbeat_due <= observation.now {
                    return report(entry.message.to_string(), None, None);
                }
                let requeue_at = self.next_try.into_iter().chain(last_heartbeat.map(|_| heartbeat_due)).min();
                EvictionAction { write: None, requeue_at }
            }
        }
    }

    /// Clears the pending message once it is observed, so that it never overwrites another evictor's later message.
    #[must_use]
    pub fn observe(self, observation: &EvictionObservation<'_>) -> Self {
        let entry = observation.evictions.iter().find_map(active_entry);
        let is_reported = |pending: &String| entry.is_some_and(|entry| **pending == *entry.message);
        Self { pending_message: self.pending_message.filter(|pending| !is_reported(pending)), ..self }
    }

    /// Handles the response to an eviction attempt.
    #[must_use]
    pub(crate) fn on_response(
        self,
        target: &Target,
        response: &EvictResponse,
        observation: &EvictionObservation<'_>,
    ) -> Self {
        let entry = observation.evictions.iter().find_map(active_entry);
        let previous_attempts =
            self.pending_message.as_deref().or(entry.map(|entry| &*entry.message)).and_then(attempts).unwrap_or(0);
        let pod = &target.name;
        match response {
            EvictResponse::Accepted => Self {
                next_try: Some(after(observation.now, ACCEPTED_RETRY_DELAY)),
                was_accepted: true,
                pending_message: Some(format!(
                    "\"{pod}\" pod has been marked for deletion via the /eviction subresource and will be terminated gracefully"
                )),
            },
            // Not retried.
            EvictResponse::Denied { .. } => self,
            EvictResponse::Gone => Self { next_try: Some(after(observation.now, Duration::from_secs(1))), ..self },
            EvictResponse::Refused { message, retry_after } => {
                let count = previous_attempts.saturating_add(1);
                let delay = backoff_after(count).max(retry_after.unwrap_or_default());
                let status_message = format!(
                    "\"{pod}\" pod deletion via the /eviction subresource failed (attempts={count}): {message}"
                );
                Self { next_try: Some(after(observation.now, delay)), pending_message: Some(status_message), ..self }
            }
        }
    }
}

/// The backoff after `attempts` rejections.
pub(crate) fn backoff_after(attempts: u32) -> Duration {
    let doubled = 2_u32.checked_pow(attempts.saturating_sub(1)).and_then(|factor| BACKOFF_INITIAL.checked_mul(factor));
    doubled.unwrap_or(BACKOFF_MAX).min(BACKOFF_MAX)
}

/// Parses the attempt count from a status message: `… (attempts=3): …`.
pub fn attempts(message: &str) -> Option<u32> {
    let (_, rest) = message.split_once("(attempts=")?;
    rest.split(')').next()?.parse().ok()
}

/// The evictor's status entry while it is active and has not completed.
fn active_entry(eviction: &EvictionView) -> Option<&ResponderView> {
    let active = eviction.active().filter(|responder| &*responder.name == EVICTOR)?;
    (!eviction.is_final() && active.completed_at.is_none()).then_some(active)
}

/// The status message for a terminating pod. It keeps any mention of the eviction subresource.
fn terminating_message(target: &Target, entry: &ResponderView) -> String {
    let via = if entry.message.contains("marked for deletion via") { " via the /eviction subresource" } else { "" };
    format!("\"{}\" pod has been marked for deletion{via} and is being terminated gracefully", target.name)
}

/// The end of the grace period. Once that has passed, the reported time no longer changes.
fn expected_end(pod: &TargetPod, entry: &ResponderView, now: Timestamp) -> Option<Timestamp> {
    let end = pod.deleting_at?;
    if end > now { Some(end) } else { entry.expected_at.or(Some(now)) }
}

fn final_message(target: &Target, pod: &PodPresence) -> String {
    let name = &target.name;
    let phase = |pod: &TargetPod| {
        pod.terminated.as_ref().map_or(String::new(), |ended| format!(" (pod phase=\"{}\")", ended.phase))
    };
    match pod {
        PodPresence::Gone => format!("\"{name}\" pod has been deleted and fully terminated"),
        PodPresence::Present(pod) if pod.deleting_at.is_some() => {
            format!("\"{name}\" pod has been deleted and fully terminated{}", phase(pod))
        }
        PodPresence::Present(pod) => format!("\"{name}\" pod has been fully terminated{}", phase(pod)),
    }
}
