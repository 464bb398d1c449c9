//! Whether a responder of a pod is failing.
//!
//! The API has a state for a silent responder, after which the pod is deleted. It has none for a failed one, so
//! `kapr respond` stays active, and starts its message with a [`FailureReport`].

use std::fmt;

use serde::Serialize;

use super::event::PodEvent;
use super::pod_state::PodState;
use crate::core::eviction::objects::{ResponderState, ResponderView};
use crate::core::eviction::order::EVICTOR;
use crate::core::record::stored_text::responders::{FailureReport, reports_completed_failure};

/// After this many failures of a hook, another attempt is not worth the wait.
const MAX_FAILURES: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OnResponderFailure {
    /// Wait for a failing hook, and go on after a silent responder.
    Continue,
    /// Leave the pods of that workload.
    Stop,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct ResponderFailure {
    pub pod: Box<str>,
    pub responder: Box<str>,
    pub message: Box<str>,
    /// No further pod of its workload is evicted.
    #[serde(skip)]
    pub stops_workload: bool,
}

/// What the events of one pod have shown of its own responders.
#[derive(Default)]
pub(crate) struct ResponderHealth {
    /// `None` again once a hook has recovered.
    pub failure: Option<ResponderFailure>,
    /// Those of the active responder.
    failed_attempts: u32,
    /// The failed responder no longer keeps the pod.
    has_lost_its_turn: bool,
}

impl ResponderHealth {
    /// Returns whether the event shows a new failure.
    pub(crate) fn observe(&mut self, pod: &PodEvent) -> bool {
        // Until a responder is active, the status may be that of an earlier eviction.
        let is_stale = matches!(
            pod.state,
            PodState::Queued | PodState::Replacing | PodState::Requested | PodState::Withdrawing | PodState::Stays
        );
        if is_stale || self.has_lost_its_turn {
            return false;
        }

        let mut own = pod.responders.iter().filter(|responder| &*responder.name != EVICTOR);
        let found = own.find_map(|responder| Some((responder, failure_of(responder)?)));
        self.has_lost_its_turn = found.as_ref().is_some_and(|(responder, _)| responder.state != ResponderState::Active);
        let failure = found.map(|(responder, message)| ResponderFailure {
            pod: pod.name.clone(),
            responder: responder.name.clone(),
            message,
            stops_workload: false,
        });

        let [before, now] = [&self.failure, &failure].map(|failure| failure.as_ref().map(ToString::to_string));
        if before == now {
            return false;
        }
        self.failed_attempts = if failure.is_some() { self.failed_attempts + 1 } else { 0 };
        self.failure = failure;
        self.failure.is_some()
    }

    /// Whether a hook has failed, and its pod waits for another attempt.
    pub(crate) const fn is_failing(&self) -> bool {
        self.failure.is_some() && !self.has_lost_its_turn
    }

    pub(crate) const fn is_hopeless(&self) -> bool {
        self.has_lost_its_turn || self.failed_attempts >= MAX_FAILURES
    }
}

fn failure_of(responder: &ResponderView) -> Option<Box<str>> {
    match responder.state {
        ResponderState::Interrupted => Some("interrupted before it completed".into()),
        ResponderState::Completed if reports_completed_failure(&responder.message) => {
            Some("its hook has failed".into())
        }
        ResponderState::Active if responder.completed_at.is_none() => {
            let FailureReport { status, attempt } = FailureReport::starting(&responder.message)?;
            Some(format!("{status} in attempt {attempt}").into())
        }
        ResponderState::Active | ResponderState::Inactive | ResponderState::Canceled | ResponderState::Completed => {
            None
        }
    }
}

impl fmt::Display for ResponderFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed for {}: {}", self.responder, self.pod, self.message)
    }
}
