//! The engine of `kapr respond`: watches Evictions and runs a task for each one in which this responder is active.
//! `core::respond::task` decides, and `hook` does the work.

mod task;

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::sync::watch;

use self::task::{ResponderTaskResult, ResponderTaskRunner};
use crate::clock::Clock;
use crate::cluster::WatchEvent;
use crate::cluster::eviction::Lifecycle;
use crate::cluster::eviction::assignments::{Assignment, Assignments};
use crate::core::respond::event::{Event, ResponderTaskState, ResponderTotals};
use crate::core::respond::task::is_active_responder;
use crate::core::rollout::types::event::Level;
use crate::hook::Hook;

/// Receives responder events.
pub type ResponderEventSink<'a> = &'a (dyn Fn(Timestamp, &Event) + Sync);

/// A responder's name, clients and pod scope.
pub struct Responder<'a, A, L, H> {
    pub name: &'a str,
    pub assignments: &'a A,
    pub lifecycle: &'a L,
    pub hook: &'a H,
    pub clock: &'a dyn Clock,
    /// `None` for all namespaces.
    pub namespace: Option<String>,
    /// Label selector of the pods; empty for all.
    pub selector: String,
    /// The kubeconfig context, for display.
    pub context: Option<String>,
}

/// The shutdown phase.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ShutdownPhase {
    Running,
    /// Start no new hooks; let running ones finish.
    Draining,
    /// Stop running hooks.
    Stopping,
}

/// A task's view of its Eviction; `None` once it is deleted.
type AssignmentReceiver = watch::Receiver<Option<Assignment>>;

impl<A: Assignments + Sync, L: Lifecycle + Sync, H: Hook> Responder<'_, A, L, H> {
    /// Runs until shutdown is requested and all tasks have ended.
    pub async fn respond(
        &self,
        mut shutdown: watch::Receiver<ShutdownPhase>,
        on_event: ResponderEventSink<'_>,
    ) -> ResponderTotals {
        let listening = Event::Listening {
            responder: self.name.into(),
            context: self.context.clone(),
            namespace: self.namespace.clone(),
            selector: self.selector.clone(),
        };
        on_event(self.clock.now(), &listening);
        let mut changes = self.assignments.watch_assignments(self.namespace.as_deref(), self.name);
        let mut views: BTreeMap<Box<str>, watch::Sender<Option<Assignment>>> = BTreeMap::new();
        // Evictions already handled or skipped.
        let mut handled: BTreeSet<Box<str>> = BTreeSet::new();
        let mut tasks = FuturesUnordered::new();
        let (mut totals, mut last_error) = (ResponderTotals::default(), None);
        while *shutdown.borrow() == ShutdownPhase::Running || !tasks.is_empty() {
            tokio::select! {
                Some(change) = changes.next() => {
                    let without_task = self.on_watch_event(change, &views, &mut handled, &mut last_error, on_event);
                    let is_running = *shutdown.borrow() == ShutdownPhase::Running;
                    let needs_task = |new: &Assignment| is_running && is_active_responder(&new.eviction, self.name);
                    for assignment in without_task.into_iter().filter(needs_task) {
                        let (sender, view) = watch::channel(Some(assignment.clone()));
                        views.insert(assignment.eviction.uid.clone(), sender);
                        tasks.push(ResponderTaskRunner { responder: self, on_event, assignment }.run(view, shutdown.clone()));
                    }
                }
                Some(ResponderTaskResult { uid, state, pod }) = tasks.next() => {
                    views.remove(&uid);
                    handled.insert(uid);
                    add_to_totals(&mut totals, state, pod);
                }
                Ok(()) = shutdown.changed() => {}
            }
        }
        totals
    }

    /// Forwards a watch event to the running tasks, and returns the Evictions that have no task.
    fn on_watch_event(
        &self,
        change: WatchEvent<Assignment>,
        views: &BTreeMap<Box<str>, watch::Sender<Option<Assignment>>>,
        handled: &mut BTreeSet<Box<str>>,
        last_error: &mut Option<String>,
        on_event: ResponderEventSink<'_>,
    ) -> Vec<Assignment> {
        let mut without_task = Vec::new();
        let mut dispatch = |assignment: Assignment, handled: &BTreeSet<Box<str>>| {
            if let Some(view) = views.get(&assignment.eviction.uid) {
                view.send_replace(Some(assignment));
            } else if !handled.contains(&assignment.eviction.uid) {
                without_task.push(assignment);
            }
        };
        match change {
            WatchEvent::Listed(assignments) => {
                *last_error = None;
                let listed: BTreeSet<Box<str>> =
                    assignments.iter().map(|assignment| assignment.eviction.uid.clone()).collect();
                handled.retain(|uid| listed.contains(uid));
                for assignment in assignments {
                    dispatch(assignment, handled);
                }
                for (_, view) in views.iter().filter(|(uid, _)| !listed.contains(*uid)) {
                    view.send_replace(None);
                }
            }
            WatchEvent::Applied(assignment) => dispatch(assignment, handled),
            WatchEvent::Deleted(uid) => {
                handled.remove(&*uid);
                if let Some(view) = views.get(&*uid) {
                    view.send_replace(None);
                }
            }
            // The watch keeps retrying, so warn once per reason.
            WatchEvent::Disconnected(reason) | WatchEvent::Forbidden(reason)
                if last_error.as_ref() != Some(&reason) =>
            {
                let message = format!("cannot watch Evictions: {reason}");
                on_event(self.clock.now(), &Event::Notice { level: Level::Warning, message });
                *last_error = Some(reason);
            }
            WatchEvent::Connected | WatchEvent::Disconnected(_) | WatchEvent::Forbidden(_) => {}
        }
        without_task
    }
}

fn add_to_totals(totals: &mut ResponderTotals, state: Option<ResponderTaskState>, pod: String) {
    match state {
        Some(ResponderTaskState::Done) => totals.done += 1,
        Some(ResponderTaskState::Declined) => totals.declined += 1,
        Some(ResponderTaskState::Stopped) => totals.stopped += 1,
        Some(ResponderTaskState::Started | ResponderTaskState::Working | ResponderTaskState::Retrying) => {
            totals.unfinished.push(pod);
        }
        None => {}
    }
}
