//! Polled state of an eviction: the PDBs that block a pod, and the workloads' desired replicas.

use std::time::Duration;

use futures::stream::StreamExt as _;
use jiff::Timestamp;
use tokio::time::Instant;

use super::Loop;
use crate::cluster::ClusterError;
use crate::cluster::lifecycle::{Lifecycle, Selection, Written};
use crate::core::eviction::case::Wish;
use crate::core::eviction::event::{BudgetView, Mode, PodState};
use crate::core::eviction::objects::Keeper;
use crate::core::eviction::outcome::Stop;
use crate::core::eviction::write::Write;
use crate::core::pod::PodUid;
use crate::core::rollout::event::Level;
use crate::core::time::after;
use crate::engine::evict::lane::Lane;
use crate::engine::evict::watches::Watches;

const EVERY: Duration = Duration::from_secs(5);

/// Poll interval for values that rarely change.
const NOW_AND_THEN: Duration = Duration::from_secs(30);

/// How long to wait for a replacement pod to become ready before telling the user.
const SUCCESSION: Duration = Duration::from_secs(30);

/// Timeout for the last replacement pods to be scheduled.
const SCHEDULING: Duration = Duration::from_secs(3);

/// The response to an in-flight request.
pub(super) enum Answer {
    Written(PodUid, Box<(Write, Written)>),
    Budgets(PodUid, Result<Vec<BudgetView>, ClusterError>),
    /// Each workload's desired replicas; `None` if unknown.
    Wanted(Result<Vec<(Keeper, Option<usize>)>, ClusterError>),
    /// The result of a read permission check.
    Read(Result<(), ClusterError>),
}

/// Polling state for the pods' workloads.
#[derive(Default)]
pub(super) struct Workloads {
    /// Desired replicas were read, or reading them is forbidden.
    is_known: bool,
    /// When to poll next.
    due: Option<Timestamp>,
    /// When to tell the user that evictions are waiting for unready pods.
    tell_at: Option<Timestamp>,
    /// Whether the user was told.
    is_told: bool,
}

impl Workloads {
    pub(super) fn next_look(&self) -> Option<Timestamp> {
        self.due.into_iter().chain(self.tell_at.filter(|_| !self.is_told)).min()
    }
}

impl<L: Lifecycle + Sync> Loop<'_, L> {
    pub(super) fn told(&mut self, answer: Answer) {
        let now = self.by.clock.now();
        match answer {
            Answer::Written(uid, answered) => self.written(&uid, &answered.0, answered.1),
            Answer::Budgets(uid, budgets) => {
                self.budgets_due = Some(after(now, EVERY));
                // If PDBs cannot be read, only the API server's message is shown.
                if let (Some(lane), Ok(budgets)) = (self.lanes.get_mut(&uid), budgets) {
                    (lane.budgets, lane.stale) = (budgets, true);
                }
            }
            Answer::Wanted(wanted) => self.hear_workloads(now, wanted),
            Answer::Read(Ok(())) => self.sees_again(),
            Answer::Read(Err(ClusterError::Forbidden { .. })) if self.stopped.is_none() => {
                self.stop(Stop::Refused {
                    message: "permission to list pods or eviction requests was denied".to_owned(),
                });
            }
            Answer::Read(Err(_)) => self.forbidden_since = Some(now),
        }
    }

    /// Checks read permission with a list, because a watch that recovers from a 403 emits no event.
    pub(super) fn ask_to_read(&mut self, now: Timestamp) {
        self.forbidden_since = Some(after(now, EVERY * 10));
        let (by, has_objects) = (self.by, self.intention.mode != Mode::Api);
        let name = self.intention.targets.first().map(|target| target.name.to_string());
        self.answers.push(Box::pin(async move {
            let selection = Selection { labels: String::new(), name };
            let mut read = by.lifecycle.targets(&by.namespace, &selection).await.map(drop);
            if has_objects && read.is_ok() {
                read = by.lifecycle.requests(&by.namespace).await.map(drop);
            }
            Answer::Read(read)
        }));
    }

    /// Refreshes the PDBs of blocked pods, one pod at a time.
    pub(super) fn ask_budgets(&mut self, now: Timestamp) {
        if self.budgets_due.is_some_and(|due| now < due) {
            return;
        }
        let blocked = |lane: &&mut Lane| lane.last.as_ref().is_some_and(|last| last.state == PodState::Blocked);
        let lane = self.lanes.values_mut().filter(blocked).min_by_key(|lane| lane.asked_at);
        let seen = lane.as_ref().map(|lane| self.world.of(&lane.case.target, now));
        let labels = seen.and_then(|seen| seen.pod.pod()).map(|pod| pod.labels.clone());
        let (Some(lane), Some(labels)) = (lane, labels) else {
            self.budgets_due = None;
            return;
        };
        lane.asked_at = Some(now);
        // Reset when the response arrives.
        self.budgets_due = Some(after(now, EVERY * 10));
        let (by, uid) = (self.by, lane.case.target.uid.clone());
        self.answers.push(Box::pin(async move {
            let budgets = by.lifecycle.budgets(&by.namespace, &labels).await;
            Answer::Budgets(uid, budgets)
        }));
    }

    /// Whether availability is tracked.
    fn counts(&self) -> bool {
        self.intention.max_unavailable.is_some() && self.crowd.keepers().next().is_some()
    }

    /// Whether the desired replicas are known or not needed.
    pub(super) fn knows_workloads(&self) -> bool {
        self.workloads.is_known || !self.counts()
    }

    /// Polls the workloads' desired replicas while pods are queued.
    pub(super) fn ask_workloads(&mut self, now: Timestamp) {
        let is_queued = self.lanes.values().any(|lane| lane.case.wish == Wish::Queued);
        if !is_queued || self.stopped.is_some() || !self.counts() {
            (self.workloads.due, self.workloads.tell_at) = (None, None);
            return;
        }
        self.tell_shortage(now);
        if self.workloads.due.is_some_and(|due| now < due) {
            return;
        }
        // Reset when the response arrives.
        self.workloads.due = Some(after(now, NOW_AND_THEN * 2));
        let (by, keepers) = (self.by, self.crowd.keepers().cloned().collect::<Vec<_>>());
        self.answers.push(Box::pin(async move {
            let mut all = Vec::new();
            for keeper in keepers {
                let wanted = match &keeper {
                    Keeper::Workload(workload) => by.lifecycle.wanted(workload).await.map(Some),
                    Keeper::Other(_) => Ok(None),
                };
                match wanted {
                    // A deleted workload has zero desired replicas.
                    Ok(wanted) => all.push((keeper, wanted.map(Option::unwrap_or_default))),
                    Err(error) => return Answer::Wanted(Err(error)),
                }
            }
            Answer::Wanted(Ok(all))
        }));
    }

    fn hear_workloads(&mut self, now: Timestamp, answer: Result<Vec<(Keeper, Option<usize>)>, ClusterError>) {
        let is_short = self.workloads.tell_at.is_some();
        let mut again = if is_short { EVERY } else { NOW_AND_THEN };
        match answer {
            Ok(wanted) => {
                for (keeper, wanted) in wanted {
                    self.crowd.want(&keeper, wanted);
                }
                self.workloads.is_known = true;
            }
            // Without read permission, the peak ready count is used instead.
            Err(ClusterError::Forbidden { .. }) => self.workloads.is_known = true,
            Err(error @ ClusterError::Unknown { .. }) => {
                again = EVERY;
                if !self.workloads.is_known {
                    self.notice(Level::Warning, format!("{error}; evictions wait until the replica count is known"));
                }
            }
        }
        self.workloads.due = Some(after(now, again));
    }

    /// Reports once that evictions are waiting only for unready pods.
    fn tell_shortage(&mut self, now: Timestamp) {
        let is_leaving = self.lanes.values().any(|lane| lane.case.is_leaving());
        if is_leaving || self.crowd.missing() == 0 {
            (self.workloads.tell_at, self.workloads.is_told) = (None, false);
            return;
        }
        if self.workloads.tell_at.is_none() {
            // The workloads may have scaled down.
            self.workloads.due = self.workloads.due.map(|due| due.min(after(now, EVERY)));
        }
        // If nothing was evicted yet, the unready pods are not replacements: report at once.
        let patience = match self.crowd.unschedulable().next() {
            _ if !self.lanes.values().any(Lane::has_left) => Duration::ZERO,
            Some(_) => EVERY,
            None => SUCCESSION,
        };
        let tell_at = after(now, patience);
        let tell_at = self.workloads.tell_at.map_or(tell_at, |at| at.min(tell_at));
        self.workloads.tell_at = Some(tell_at);
        if !self.workloads.is_told && tell_at <= now {
            self.workloads.is_told = true;
            let (ready, expected) = self.crowd.ready_of();
            let short = format!("waiting for ready pods before the next eviction: {ready} of {expected} ready");
            let message = std::iter::once(short).chain(self.crowd.unschedulable()).collect::<Vec<_>>().join("; ");
            self.notice(Level::Info, message);
        }
    }

    /// After the last eviction, warns about unschedulable replacement pods.
    pub(super) async fn see_successors(&mut self, watches: &mut Watches) {
        if self.intention.max_unavailable.is_none() || !self.lanes.values().any(Lane::has_left) {
            return;
        }
        let end = Instant::now() + SCHEDULING;
        while self.stopped.is_none() && !self.crowd.is_placed() {
            tokio::select! {
                biased;
                Some(stop) = self.intention.stops.recv() => self.stop(stop),
                Some(change) = watches.pods.next() => self.see_pods(change),
                () = tokio::time::sleep_until(end) => break,
            }
        }
        for message in self.crowd.unschedulable().collect::<Vec<_>>() {
            self.notice(Level::Warning, message);
        }
    }
}
