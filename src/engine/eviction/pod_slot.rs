//! Per-pod state of the eviction loop: the in-flight write, backoff and requeue time.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::backoff::Backoff;
use crate::core::base::time::after;
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::cache::EvictionObservation;
use crate::core::eviction::event::PodEvent;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{ControllerRef, TargetPod};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::outcome::{PodEvictionOutcome, PodResult};
use crate::core::eviction::pod_state::PodState;
use crate::core::eviction::requester::{DesiredEviction, PodEviction, other_driver_writes};
use crate::core::eviction::responder_failure::ResponderHealth;
use crate::core::eviction::surge::PodMove;
use crate::core::model::suggestion::{Suggestion, hint};

/// Backoff after a failed write.
const WRITE_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(200), max: Duration::from_secs(10) };

/// Retries of a failed write after the eviction has finished, such as the deletion of its request.
const MAX_CLEANUP_RETRIES: u32 = 5;

/// Extra time for controllers that have already written to this pod's `Eviction`: they exist, but may be slow.
const SLOW_CONTROLLER_GRACE: Duration = Duration::from_secs(25);

pub(super) struct PodSlot {
    pub eviction: PodEviction,
    /// Set if its replacement starts first.
    pub pod_move: Option<PodMove>,
    pub is_writing: bool,
    /// The write in flight calls the eviction subresource.
    pub is_deleting: bool,
    /// An event arrived since the last reconcile.
    pub dirty: bool,
    /// When to reconcile if no event arrives.
    pub requeue_at: Option<Timestamp>,
    /// End of the write backoff.
    backoff_until: Option<Timestamp>,
    failures: u32,
    /// When writes started failing with 403.
    pub forbidden_since: Option<Timestamp>,
    /// When the controllers stopped making progress. It may be in the future, because it includes any
    /// [`SLOW_CONTROLLER_GRACE`].
    pub stalled_since: Option<Timestamp>,
    /// The PDBs that cover the pod. They are polled only while it is blocked.
    pub budgets: Vec<BudgetView>,
    /// When the PDBs were last requested.
    pub budgets_polled_at: Option<Timestamp>,
    pub last_event: Option<PodEvent>,
    /// Kept after the pod is gone. `None` until it has been seen.
    pub workload: Option<Scope>,
    pub responders: ResponderHealth,
}

impl PodSlot {
    pub(super) fn new(eviction: PodEviction) -> Self {
        Self {
            eviction,
            is_writing: false,
            pod_move: None,
            is_deleting: false,
            dirty: true,
            requeue_at: None,
            backoff_until: None,
            failures: 0,
            forbidden_since: None,
            stalled_since: None,
            budgets: Vec::new(),
            budgets_polled_at: None,
            last_event: None,
            workload: None,
            responders: ResponderHealth::default(),
        }
    }

    /// Tracks how long the controllers have left work pending.
    pub(super) fn track_stall(&mut self, is_stalled: bool, observation: &EvictionObservation<'_>) {
        let grace = if other_driver_writes(observation).is_empty() { Duration::ZERO } else { SLOW_CONTROLLER_GRACE };
        self.stalled_since = is_stalled.then(|| self.stalled_since.unwrap_or(after(observation.now, grace)));
    }

    pub(super) fn is_moving(&self) -> bool {
        self.pod_move.as_ref().is_some_and(PodMove::is_under_way)
    }

    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        let is_backing_off = self.backoff_until.is_some_and(|until| now < until);
        !self.is_writing && !is_backing_off && (self.dirty || self.requeue_at.is_some_and(|at| at <= now))
    }

    /// Whether the eviction has finished and no write remains to be sent or retried.
    pub(super) fn is_finished(&self) -> bool {
        self.eviction.is_finished() && !self.is_moving() && !self.is_writing && (!self.dirty || self.keeps_failing())
    }

    /// Whether the eviction finished with the pod gone or terminated.
    pub(super) fn is_evicted(&self) -> bool {
        matches!(&self.eviction.desired, DesiredEviction::Finished(outcome) if outcome.is_evicted())
    }

    /// When the next reconcile is due; `Timestamp::MIN` means at once.
    pub(super) fn next_reconcile(&self) -> Option<Timestamp> {
        if self.is_writing {
            return None;
        }
        match self.backoff_until {
            Some(until) if self.dirty => Some(until),
            Some(until) => self.requeue_at.map(|at| at.max(until)),
            None if self.dirty => Some(Timestamp::MIN),
            None => self.requeue_at,
        }
    }

    pub(super) const fn keeps_failing(&self) -> bool {
        self.failures > MAX_CLEANUP_RETRIES
    }

    pub(super) fn reset_backoff(&mut self) {
        (self.failures, self.backoff_until, self.forbidden_since) = (0, None, None);
    }

    /// Backs off exponentially.
    pub(super) fn back_off(&mut self, now: Timestamp) {
        let delay = WRITE_BACKOFF.delay(self.failures);
        self.failures += 1;
        self.backoff_until = Some(after(now, delay));
        self.dirty = true;
    }

    /// The pod's outcome, including for an unfinished eviction.
    pub(super) fn result(&self, namespace: &str, mode: Mode) -> PodResult {
        let not_evicted = |message: &str| PodEvictionOutcome::NotEvicted { message: message.into() };
        let unconfirmed = "the withdrawal was not confirmed, so the pod may still be evicted";
        let outcome = match &self.eviction.desired {
            DesiredEviction::Finished(outcome) => outcome.clone(),
            DesiredEviction::Queued => not_evicted("its eviction had not started"),
            DesiredEviction::Evict
                if self.last_event.as_ref().is_some_and(|last| last.state == PodState::Terminating) =>
            {
                PodEvictionOutcome::Terminating { deadline: None }
            }
            DesiredEviction::Evict => not_evicted("its eviction has not finished"),
            // The pod was never reconciled, so no request was created.
            DesiredEviction::Withdraw { reason, .. } if self.last_event.is_none() => not_evicted(reason),
            DesiredEviction::Withdraw { .. } if mode == Mode::Api => not_evicted(unconfirmed),
            DesiredEviction::Withdraw { .. } => {
                let delete =
                    Suggestion::kubectl("delete").operand("evictionrequest").operand(&self.eviction.request_name);
                let message = hint![unconfirmed, "; to withdraw it, run: ", delete.in_namespace(namespace)];
                PodEvictionOutcome::NotEvicted { message }
            }
        };
        let (name, uid) = (self.eviction.target.name.clone(), self.eviction.target.uid.clone());
        let responders = self.last_event.iter().flat_map(|last| &last.responders);
        let responders = responders.filter(|responder| &*responder.name != EVICTOR).cloned().collect();
        PodResult {
            is_irreplaceable: false,
            is_stranded: false,
            responder_failure: self.responders.failure.clone(),
            namespace: None,
            name,
            uid,
            node: self.last_event.as_ref().and_then(|last| last.node.clone()),
            outcome,
            responders,
        }
    }
}

/// The pods that share one `--max-unavailable`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    All,
    Workload(ControllerRef),
    /// By the UID of an owner that keeps no replicas, such as a Job. The pods without an owner share one.
    OtherOwner(Option<String>),
}

impl Scope {
    pub(super) fn workload_of(pod: &TargetPod) -> Self {
        let other_owner = pod.direct_controller_uid.as_deref().map(str::to_owned);
        pod.controller.clone().map_or(Self::OtherOwner(other_owner), Self::Workload)
    }
}
