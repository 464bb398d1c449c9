//! The logic of the Kubernetes 1.38 imperative evictor, every pod's last responder. It calls the eviction subresource
//! and retries with exponential backoff.

use std::time::Duration;

use jiff::Timestamp;

use super::cache::EvictionObservation;
use super::objects::{EvictionView, ResponderView, TargetPod};
use super::order::EVICTOR;
use super::write::{EvictionAction, ResponderReport, Write};
use crate::core::base::backoff::Backoff;
use crate::core::base::time::after;
use crate::core::model::pod::Target;
use crate::core::record::stored_text::responders::{accepted_message, attempts, rejected_message, terminating_message};

/// Maximum interval between heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(3);

/// Backoff after a rejected eviction.
const BACKOFF: Backoff = Backoff { initial: Duration::from_secs(5), max: Duration::from_mins(10) };

/// The interval after a rejected eviction in API mode, as in `kubectl drain`.
const API_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Delay before repeating an accepted eviction that the watch has not shown yet.
const ACCEPTED_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Delay before repeating an eviction that found no pod, while the watch still shows it.
const GONE_RETRY_DELAY: Duration = Duration::from_secs(1);

const HELD_MESSAGE: &str = "waiting for ready pods before the deletion";

/// The response of the eviction subresource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum EvictResponse {
    /// The pod is being deleted.
    Accepted,
    /// The pod no longer exists.
    Gone,
    /// Rejected by a PDB, or failed with an error.
    Retryable { message: String, retry_after: Option<Duration> },
    /// Denied by an admission webhook or policy, or rejected as invalid.
    Denied { message: String },
}

/// The evictor's state between attempts. A new process retries at once and continues the attempt count from the last
/// report.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Evictor {
    next_try: Option<Timestamp>,
    /// The result of the last attempt, until it has been reported.
    pending_message: Option<String>,
    /// The API server accepted the eviction, even if the watch has not shown it yet.
    pub was_accepted: bool,
    /// Retries at a fixed interval, without the backoff of Kubernetes' evictor.
    pub has_fixed_interval: bool,
    /// Makes no attempt, because the deletion would exceed `--max-unavailable`.
    pub is_held: bool,
}

impl Evictor {
    /// The delay after `attempts` rejections.
    pub(super) fn retry_delay(&self, attempts: u32) -> Duration {
        if self.has_fixed_interval { API_RETRY_INTERVAL } else { BACKOFF.delay(attempts.saturating_sub(1)) }
    }

    /// The next write, if the evictor is active.
    pub(super) fn next(&self, target: &Target, observation: &EvictionObservation<'_>) -> EvictionAction {
        let Some((eviction, entry)) = active_entry(observation) else { return EvictionAction::nothing() };
        let now = observation.now;
        // The heartbeat must not go backwards if our clock lags.
        let heartbeat_at = entry.last_heartbeat().max(Some(now));
        let report = |message: String, expected_at, completed_at| {
            let (name, started_at) = (entry.name.clone(), entry.started_at);
            let report = ResponderReport { name, started_at, heartbeat_at, expected_at, completed_at, message };
            EvictionAction::write(Write::Report { eviction: eviction.into(), report })
        };
        if observation.is_terminated() {
            let (expected_at, completed_at) = (heartbeat_at, heartbeat_at);
            return report(final_message(target, observation.pod), expected_at, completed_at);
        }
        let heartbeat_due = entry.heartbeat_at.map(|last| after(last, HEARTBEAT_INTERVAL));
        if let Some(grace_period_end) = observation.pod.and_then(|pod| pod.deleting_at) {
            let message = terminating_message(&target.name, &entry.message);
            // Once the grace period has passed, the reported time no longer changes.
            let expected_at =
                if grace_period_end > now { Some(grace_period_end) } else { entry.expected_at.or(Some(now)) };
            let has_changed = *message != *entry.message || expected_at != entry.expected_at;
            if has_changed || heartbeat_due.is_none_or(|due| due <= now) {
                return report(message, expected_at, None);
            }
            return EvictionAction { write: None, requeue_at: heartbeat_due };
        }
        if let Some(pending) = &self.pending_message {
            return report(pending.clone(), None, None);
        }
        if self.is_held {
            if &*entry.message != HELD_MESSAGE || heartbeat_due.is_none_or(|due| due <= now) {
                return report(HELD_MESSAGE.to_owned(), None, None);
            }
            return EvictionAction { write: None, requeue_at: heartbeat_due };
        }
        if self.next_try.is_none_or(|at| at <= now) {
            return EvictionAction::write(Write::Evict(target.clone()));
        }
        if heartbeat_due.is_some_and(|due| due <= now) {
            return report(entry.message.to_string(), None, None);
        }
        EvictionAction { write: None, requeue_at: self.next_try.into_iter().chain(heartbeat_due).min() }
    }

    /// Clears the pending message once the status shows it, so that it never overwrites a later message from the
    /// evictor of another process.
    pub(super) fn observe(&mut self, observation: &EvictionObservation<'_>) {
        if self.pending_message.as_deref() == reported_message(observation) {
            self.pending_message = None;
        }
    }

    /// Handles the response to an eviction attempt.
    pub(super) fn on_response(&mut self, pod: &str, response: &EvictResponse, observation: &EvictionObservation<'_>) {
        match response {
            EvictResponse::Accepted => {
                self.next_try = Some(after(observation.now, ACCEPTED_RETRY_DELAY));
                self.was_accepted = true;
                self.pending_message = Some(accepted_message(pod));
            }
            // Not retried: the requester withdraws.
            EvictResponse::Denied { .. } => {}
            EvictResponse::Gone => self.next_try = Some(after(observation.now, GONE_RETRY_DELAY)),
            EvictResponse::Retryable { message, retry_after } => {
                let last_message = self.pending_message.as_deref().or(reported_message(observation));
                let count = last_message.and_then(attempts).unwrap_or(0).saturating_add(1);
                self.next_try =
                    Some(after(observation.now, self.retry_delay(count).max(retry_after.unwrap_or_default())));
                self.pending_message = Some(rejected_message(pod, count, message));
            }
        }
    }
}

/// The `Eviction` in which the evictor is active and has not completed, and the evictor's status entry.
fn active_entry<'a>(observation: &EvictionObservation<'a>) -> Option<(&'a EvictionView, &'a ResponderView)> {
    let mut active = observation.open_evictions().filter_map(|eviction| Some((eviction, eviction.active_responder()?)));
    active.find(|(_, entry)| &*entry.name == EVICTOR && entry.completed_at.is_none())
}

fn reported_message<'a>(observation: &EvictionObservation<'a>) -> Option<&'a str> {
    active_entry(observation).map(|(_, entry)| &*entry.message)
}

fn final_message(target: &Target, pod: Option<&TargetPod>) -> String {
    let deleted = if pod.is_none_or(|pod| pod.deleting_at.is_some()) { "deleted and " } else { "" };
    let termination = pod.and_then(|pod| pod.terminated.as_ref());
    let phase = termination.map_or(String::new(), |termination| format!(" (pod phase=\"{}\")", termination.phase));
    format!("\"{}\" pod has been {deleted}fully terminated{phase}", target.name)
}
