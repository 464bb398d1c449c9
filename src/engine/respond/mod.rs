//! The engine of `kapr respond`: watches Evictions and runs a task for each one in which this responder is active.
//! `core::eviction::respond::task` decides, and `hook` does the work.

mod task;

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::sync::watch;

use self::task::{EvictionUpdates, ResponderTaskResult, ResponderTaskRunner};
use crate::clock::Clock;
use crate::cluster::eviction::assignments::{Assignment, KubeAssignments};
use crate::cluster::{KubeLifecycle, WatchEvent};
use crate::core::base::level::Level;
use crate::core::eviction::objects::EvictionView;
use crate::core::eviction::respond::event::{Event, ResponderTaskState, ResponderTotals};
use crate::core::eviction::respond::task::is_active_responder;
use crate::core::model::pod::PodUid;
use crate::hook::Hook;

/// Receives responder events.
pub(crate) type ResponderEventSink<'a> = &'a (dyn Fn(Timestamp, &Event) + Sync);

/// A responder's name, clients and pod scope.
pub(crate) struct Responder<'a, H> {
    pub name: &'a str,
    pub assignments: &'a KubeAssignments,
    pub lifecycle: &'a KubeLifecycle,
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
pub(crate) enum ShutdownPhase {
    Running,
    /// Start no new hooks; let running ones finish.
    Draining,
    /// Stop running hooks.
    Stopping,
}

impl<H: Hook> Responder<'_, H> {
    /// Runs until shutdown is requested and all tasks have ended.
    pub(crate) async fn respond(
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
        let mut changes = self.assignments.watch(self.namespace.as_deref(), self.name);
        let mut dispatcher = Dispatcher::default();
        let mut tasks = FuturesUnordered::new();
        let (mut totals, mut last_error) = (ResponderTotals::default(), None);
        while *shutdown.borrow() == ShutdownPhase::Running || !tasks.is_empty() {
            tokio::select! {
                Some(change) = changes.next() => {
                    if let Some(message) = watch_warning(&change, &mut last_error) {
                        on_event(self.clock.now(), &Event::Notice { level: Level::Warning, message });
                    }
                    let may_start = *shutdown.borrow() == ShutdownPhase::Running;
                    let needs_task = |new: &Assignment| may_start && is_active_responder(&new.eviction, self.name);
                    for assignment in dispatcher.dispatch(change).into_iter().filter(needs_task) {
                        let (updates, predecessors) = dispatcher.register(&assignment.eviction);
                        let runner = ResponderTaskRunner { responder: self, on_event, assignment };
                        tasks.push(runner.run(predecessors, updates, shutdown.clone()));
                    }
                }
                Some(ResponderTaskResult { uid, state, pod }) = tasks.next() => {
                    dispatcher.running.remove(&uid);
                    dispatcher.handled.insert(uid);
                    add_to_totals(&mut totals, state, pod);
                }
                Ok(()) = shutdown.changed() => {}
            }
        }
        totals
    }
}

/// Routes watch events to the tasks, by Eviction UID.
#[derive(Default)]
struct Dispatcher {
    running: BTreeMap<Box<str>, RunningTask>,
    /// Evictions already handled or skipped.
    handled: BTreeSet<Box<str>>,
}

struct RunningTask {
    pod: PodUid,
    /// Sends the task its Eviction, or `None` once that is deleted. It closes when the task ends.
    updates: watch::Sender<Option<EvictionView>>,
}

impl Dispatcher {
    /// Returns the updates for a new task, and a future that ends with the pod's earlier tasks.
    fn register(&mut self, eviction: &EvictionView) -> (EvictionUpdates, impl Future<Output = ()> + use<>) {
        let pod = eviction.target.uid.clone();
        let earlier =
            self.running.values().filter(|task| task.pod == pod).map(|task| task.updates.clone()).collect::<Vec<_>>();
        let (updates, receiver) = watch::channel(Some(eviction.clone()));
        self.running.insert(eviction.uid.clone(), RunningTask { pod, updates });
        let predecessors = async move {
            for updates in earlier {
                updates.closed().await;
            }
        };
        (receiver, predecessors)
    }

    /// Forwards a watch event to the running tasks, and returns the Evictions that have had no task yet.
    fn dispatch(&mut self, change: WatchEvent<Assignment>) -> Vec<Assignment> {
        match change {
            WatchEvent::Listed(assignments) => {
                let listed = assignments.iter().map(|assignment| &assignment.eviction.uid).collect::<BTreeSet<_>>();
                self.handled.retain(|uid| listed.contains(uid));
                for (_, task) in self.running.iter().filter(|(uid, _)| !listed.contains(uid)) {
                    task.updates.send_replace(None);
                }
                assignments.into_iter().filter_map(|assignment| self.forward(assignment)).collect()
            }
            WatchEvent::Applied(assignment) => self.forward(assignment).into_iter().collect(),
            WatchEvent::Deleted(uid) => {
                self.handled.remove(&*uid);
                if let Some(task) = self.running.get(&*uid) {
                    task.updates.send_replace(None);
                }
                Vec::new()
            }
            WatchEvent::Connected | WatchEvent::Disconnected(_) | WatchEvent::Forbidden(_) => Vec::new(),
        }
    }

    /// Sends the Eviction to its running task, or returns it if it has had no task yet.
    fn forward(&self, assignment: Assignment) -> Option<Assignment> {
        if let Some(task) = self.running.get(&assignment.eviction.uid) {
            task.updates.send_replace(Some(assignment.eviction));
            return None;
        }
        (!self.handled.contains(&assignment.eviction.uid)).then_some(assignment)
    }
}

/// The warning for a failed watch. The watch keeps retrying, so there is one warning per reason.
fn watch_warning(change: &WatchEvent<Assignment>, last_error: &mut Option<String>) -> Option<String> {
    match change {
        WatchEvent::Disconnected(reason) | WatchEvent::Forbidden(reason) if last_error.as_ref() != Some(reason) => {
            *last_error = Some(reason.clone());
            return Some(format!("cannot watch Evictions: {reason}"));
        }
        WatchEvent::Listed(_) => *last_error = None,
        _ => {}
    }
    None
}

fn add_to_totals(totals: &mut ResponderTotals, state: Option<ResponderTaskState>, pod: String) {
    match state {
        Some(ResponderTaskState::Done) => totals.done += 1,
        Some(ResponderTaskState::Stopped) => totals.stopped += 1,
        Some(ResponderTaskState::Started | ResponderTaskState::Working | ResponderTaskState::Retrying) => {
            totals.unfinished.push(pod);
        }
        None => {}
    }
}
