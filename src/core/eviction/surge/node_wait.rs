//! The wait of a replacement that the scheduler finds no node for.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::after;

/// After this time, the user learns how to do without a new node.
const PATIENCE: Duration = Duration::from_mins(1);

/// Enough for a pod that is terminating to free its room, in most cases.
const SHORT_WAIT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeWait {
    /// Nobody has asked for this surge, and no autoscaler will add a node.
    pub is_short: bool,
    since: Option<Timestamp>,
    is_reported: bool,
}

impl NodeWait {
    pub(super) fn observe(&mut self, is_unschedulable: bool, now: Timestamp) {
        self.since = is_unschedulable.then(|| self.since.unwrap_or(now));
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn ends_at(&self) -> Option<Timestamp> {
        self.since.filter(|_| self.is_short).map(|since| after(since, SHORT_WAIT))
    }

    pub(super) fn report_at(&self) -> Option<Timestamp> {
        self.since.filter(|_| !self.is_reported && !self.is_short).map(|since| after(since, PATIENCE))
    }

    /// True once.
    pub(crate) fn take_report(&mut self, now: Timestamp) -> bool {
        let is_due = self.report_at().is_some_and(|at| at <= now);
        self.is_reported |= is_due;
        is_due
    }
}
