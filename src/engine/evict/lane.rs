//! Per-pod state of the eviction loop: the in-flight write, backoff and requeue time.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::backoff::Backoff;
use crate::core::eviction::case::{Case, Wish, others};
use crate::core::eviction::event::{BudgetView, Mode, PodEvent};
use crate::core::eviction::outcome::{Fate, PodResult};
use crate::core::eviction::seen::Seen;
use crate::core::eviction::write::{Handle, Write};
use crate::core::time::after;

/// Backoff after a failed write.
const WRITE_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(200), max: Duration::from_secs(10) };

const MOST_TRIES: u32 = 5;

pub(super) struct Lane {
    pub case: Case,
    /// A write is in flight.
    pub busy: bool,
    /// An event arrived since the last reconcile.
    pub stale: bool,
    /// When to reconcile if no event arrives.
    pub wake_at: Option<Timestamp>,
    /// End of the write backoff.
    rest_until: Option<Timestamp>,
    failures: u32,
    /// When writes started failing with 403.
    pub forbidden_since: Option<Timestamp>,
    /// When the controllers stopped making progress.
    pub neglected_since: Option<Timestamp>,
    pub budgets: Vec<BudgetView>,
    /// When the PDBs were last requested.
    pub asked_at: Option<Timestamp>,
    pub last: Option<PodEvent>,
}

/// Extra time for controllers that have already written to this pod's `Eviction`: they exist, but may be slow.
const SLOW: Duration = Duration::from_secs(25);

impl Lane {
    /// Tracks how long the controllers have left work pending.
    pub fn note_neglect(&mut self, neglected: bool, seen: &Seen<'_>) {
        let from = if others(seen).is_empty() { seen.now } else { after(seen.now, SLOW) };
        self.neglected_since = neglected.then(|| self.neglected_since.unwrap_or(from));
    }

    pub(super) const fn new(case: Case) -> Self {
        Self {
            case,
            busy: false,
            stale: true,
            wake_at: None,
            rest_until: None,
            failures: 0,
            forbidden_since: None,
            neglected_since: None,
            budgets: Vec::new(),
            asked_at: None,
            last: None,
        }
    }

    /// Whether to reconcile now.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        let rests = self.rest_until.is_some_and(|until| now < until);
        !self.busy && !rests && (self.stale || self.wake_at.is_some_and(|at| at <= now))
    }

    /// Whether no writes remain. Cleanup writes are retried a limited number of times.
    pub(super) fn is_finished(&self) -> bool {
        self.case.is_over() && !self.busy && (!self.stale || self.failures > MOST_TRIES)
    }

    /// Whether the pod's eviction has completed.
    pub(super) fn has_left(&self) -> bool {
        matches!(&self.case.wish, Wish::Over(fate) if fate.is_evicted())
    }

    /// The next requeue time.
    pub(super) fn next_look(&self) -> Option<Timestamp> {
        if self.busy {
            return None;
        }
        match self.rest_until {
            Some(until) if self.stale => Some(until),
            Some(until) => self.wake_at.map(|at| at.max(until)),
            None if self.stale => Some(Timestamp::MIN),
            None => self.wake_at,
        }
    }

    pub(super) fn got_through(&mut self) {
        (self.failures, self.rest_until, self.forbidden_since) = (0, None, None);
    }

    /// Backs off exponentially.
    pub(super) fn rest(&mut self, now: Timestamp) {
        let pause = WRITE_BACKOFF.delay(self.failures);
        self.failures += 1;
        self.rest_until = Some(after(now, pause));
        self.stale = true;
    }

    /// The pod's outcome, including for an unfinished eviction.
    pub(super) fn result(&self, namespace: &str, mode: Mode) -> PodResult {
        let fate = match &self.case.wish {
            Wish::Over(fate) => fate.clone(),
            Wish::Queued | Wish::Leave => Fate::Stays { message: "its eviction had not started".to_owned() },
            // No request was created.
            Wish::Stay { why, .. } if self.last.is_none() => Fate::Stays { message: why.clone() },
            Wish::Stay { .. } => {
                let request = &self.case.request;
                let withdraw = match mode {
                    Mode::Api => String::new(),
                    Mode::Request | Mode::Drive => format!(": kubectl delete evictionrequest {request} -n {namespace}"),
                };
                Fate::Stays {
                    message: format!("the withdrawal was not confirmed, the pod may still be evicted{withdraw}"),
                }
            }
        };
        let (name, uid) = (self.case.target.name.clone(), self.case.target.uid.clone());
        PodResult { name, uid, node: self.last.as_ref().and_then(|last| last.node.clone()), fate }
    }
}

/// The existing object that a write modifies.
pub(super) const fn object(write: &Write) -> Option<&Handle> {
    match write {
        Write::Intend { request: object, .. }
        | Write::Answer { request: object, .. }
        | Write::Forget { request: object }
        | Write::Refresh { eviction: object, .. }
        | Write::Progress { eviction: object, .. }
        | Write::Report { eviction: object, .. } => Some(object),
        Write::Request(_) | Write::Create(_) | Write::Evict(_) => None,
    }
}
