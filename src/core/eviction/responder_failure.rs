//! Whether a responder has failed.
//!
//! The API has a state for a silent responder, but none for a failed one. `kapr respond` therefore completes with a
//! message of the form `declined with STATUS`, where the status is that of a process or of an HTTP response. The writer
//! and the reader may be different versions, so this form must not change.

use std::fmt;

use serde::Serialize;

use super::event::PodEvent;
use super::pod_state::PodState;
use crate::core::eviction::objects::ResponderState;
use crate::core::eviction::order::EVICTOR;
use crate::core::record::stored_text::responders::is_failure_report;

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct ResponderFailure {
    pub pod: Box<str>,
    pub responder: Box<str>,
    pub message: Box<str>,
    /// No further pod of its workload is evicted.
    #[serde(skip)]
    pub stops_workload: bool,
}

impl ResponderFailure {
    /// The first among the pod's own responders.
    pub(crate) fn of(pod: &PodEvent) -> Option<Self> {
        // Until a responder is active, the status may be that of an earlier eviction.
        if matches!(
            pod.state,
            PodState::Queued | PodState::Replacing | PodState::Requested | PodState::Withdrawing | PodState::Stays
        ) {
            return None;
        }

        pod.responders.iter().filter(|responder| &*responder.name != EVICTOR).find_map(|responder| {
            let message = match responder.state {
                ResponderState::Interrupted => "interrupted before it completed".into(),
                ResponderState::Completed if is_failure_report(&responder.message) => responder.message.clone(),
                ResponderState::Inactive
                | ResponderState::Active
                | ResponderState::Canceled
                | ResponderState::Completed => return None,
            };
            Some(Self { pod: pod.name.clone(), responder: responder.name.clone(), message, stops_workload: false })
        })
    }
}

impl fmt::Display for ResponderFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed for {}: {}", self.responder, self.pod, self.message)
    }
}
