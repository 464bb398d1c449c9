//! The engine of `kapr respond`: watches Evictions and runs a task for each one in which this responder is active.
//! `core::eviction::duty` decides, and `hook` does the work.

mod attend;

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::sync::watch;

use self::attend::{Attended, Post};
use crate::clock::Clock;
use crate::cluster::assignments::{Assignment, Assignments};
use crate::cluster::lifecycle::{Change, Lifecycle};
use crate::core::eviction::duty::is_our_turn;
use crate::core::eviction::duty_event::{DutyState, Event, Tally};
use crate::core::rollout::event::Level;
use crate::hook::Hook;

/// Receives responder events.
pub type Tell<'a> = &'a (dyn Fn(Timestamp, &Event) + Sync);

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
pub enum Closing {
    Open,
    /// Start no new hooks; let running ones finish.
    Finishing,
    /// Stop running hooks.
    Stopping,
}

/// A task's view of its Eviction; `None` once it is deleted.
type View = watch::Receiver<Option<Assignment>>;

impl<A: Assignments + Sync, L: Lifecycle + Sync, H: Hook> Responder<'_, A, L, H> {
    /// Runs until shutdown is requested and all tasks have ended.
    pub async fn respond(&self, mut closing: watch::Receiver<Closing>, tell: Tell<'_>) -> Tally {
        let listening = Event::Listening {
            responder: self.name.into(),
            context: self.context.clone(),
            namespace: self.namespace.clone(),
            selector: self.selector.clone(),
        };
        tell(self.clock.now(), &listening);
        let mut changes = self.assignments.watch_assignments(self.namespace.as_deref(), self.name);
        let mut views: BTreeMap<Box<str>, watch::Sender<Option<Assignment>>> = BTreeMap::new();
        // Evictions already handled or skipped.
        let mut passed: BTreeSet<Box<str>> = BTreeSet::new();
        let mut duties = FuturesUnordered::new();
        let (mut tally, mut last_error) = (Tally::default(), None);
        while *closing.borrow() == Closing::Open || !duties.is_empty() {
            tokio::select! {
                Some(change) = changes.next() => {
                    let fresh = self.see(change, &views, &mut passed, &mut last_error, tell);
                    let is_open = *closing.borrow() == Closing::Open;
                    for assignment in fresh.into_iter().filter(|one| is_open && is_our_turn(&one.eviction, self.name)) {
                        let (sender, view) = watch::channel(Some(assignment.clone()));
                        views.insert(assignment.eviction.uid.clone(), sender);
                        duties.push(Post { by: self, tell, assignment }.attend(view, closing.clone()));
                    }
                }
                Some(Attended { uid, state, place }) = duties.next() => {
                    views.remove(&uid);
                    passed.insert(uid);
                    count(&mut tally, state, place);
                }
                Ok(()) = closing.changed() => {}
            }
        }
        tally
    }

    /// Forwards a watch event to the running tasks, and returns the Evictions that have no task.
    fn see(
        &self,
        change: Change<Assignment>,
        views: &BTreeMap<Box<str>, watch::Sender<Option<Assignment>>>,
        passed: &mut BTreeSet<Box<str>>,
        last_error: &mut Option<String>,
        tell: Tell<'_>,
    ) -> Vec<Assignment> {
        let mut fresh = Vec::new();
        let mut show = |assignment: Assignment, passed: &BTreeSet<Box<str>>| {
            if let Some(view) = views.get(&assignment.eviction.uid) {
                view.send_replace(Some(assignment));
            } else if !passed.contains(&assignment.eviction.uid) {
                fresh.push(assignment);
            }
        };
        match change {
            Change::Listed(all) => {
                *last_error = None;
                let there: BTreeSet<Box<str>> = all.iter().map(|one| one.eviction.uid.clone()).collect();
                passed.retain(|uid| there.contains(uid));
                for assignment in all {
                    show(assignment, passed);
                }
                for (_, view) in views.iter().filter(|(uid, _)| !there.contains(*uid)) {
                    view.send_replace(None);
                }
            }
            Change::Seen(assignment) => show(assignment, passed),
            Change::Deleted(uid) => {
                passed.remove(&uid);
                if let Some(view) = views.get(&uid) {
                    view.send_replace(None);
                }
            }
            // The watch keeps retrying, so warn once per reason.
            Change::Blind { reason, .. } if last_error.as_ref() != Some(&reason) => {
                let message = format!("cannot watch Evictions: {reason}");
                tell(self.clock.now(), &Event::Notice { level: Level::Warning, message });
                *last_error = Some(reason);
            }
            Change::Blind { .. } => {}
        }
        fresh
    }
}

fn count(tally: &mut Tally, state: Option<DutyState>, place: String) {
    match state {
        Some(DutyState::Done) => tally.done += 1,
        Some(DutyState::Declined) => tally.declined += 1,
        Some(DutyState::Stopped) => tally.stopped += 1,
        Some(DutyState::Begun | DutyState::Working | DutyState::Resting) => tally.left.push(place),
        None => {}
    }
}
