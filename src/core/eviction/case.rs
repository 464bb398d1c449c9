//! The requester's state machine for one pod, including the controller writes that kapr makes in drive mode.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use sha2::{Digest, Sha256};

use super::controller;
use super::evictor::{EvictAnswer, Evictor};
use super::objects::{Driver, Intent, RequestView, Sighting, Target};
use super::outcome::Fate;
use super::seen::Seen;
use super::standing::Tries;
use super::write::{Handle, Move, NewRequest, Write};
use crate::core::time::{after, elapsed};

/// kapr's value of `spec.requester`.
pub const REQUESTER: &str = "kapr.dev/cli";

/// Field managers in drive mode. Each role needs its own, because server-side apply removes the fields that a manager
/// set earlier and now omits.
pub const CONTROLLER_MANAGER: &str = "kapr-evictionrequest-controller";
pub const EVICTOR_MANAGER: &str = "kapr-imperative-evictor";

/// Timeout for the controllers to report a terminated pod as evicted.
const LAST_ANSWER: Duration = Duration::from_secs(10);

/// Timeout for a terminated pod's object to be deleted. Finalizers can hold it indefinitely.
const HELD: Duration = Duration::from_secs(30);

/// Timeout for a withdrawal to reach the active responder.
const WITHDRAWAL: Duration = Duration::from_secs(5);

/// The desired state of the pod's eviction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wish {
    /// Waiting for other pods to be evicted first.
    Queued,
    Leave,
    /// The eviction is being withdrawn.
    Stay {
        why: String,
        since: Timestamp,
    },
    Over(Fate),
}

/// The eviction of one selected pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Case {
    pub target: Target,
    /// Name of our `EvictionRequest`. It depends only on the pod and the operator, so a restarted process finds it.
    pub request: Box<str>,
    pub wish: Wish,
    pub tries: Option<Tries>,
    evictor: Evictor,
    /// Set in drive mode: the other drivers' writes at the time we started.
    driving: Option<BTreeSet<Driver>>,
    /// UID of our request once observed. If that request disappears, the eviction was withdrawn externally.
    asked: Option<Box<str>>,
    /// UID of the request we tried to delete. A new process may since have created another with the same name.
    forgotten: Option<Box<str>>,
}

/// The result of one reconcile: the new state and the next action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    pub case: Case,
    pub next: Move,
    /// The field manager that took over driving from us.
    pub yielded_to: Option<Box<str>>,
}

impl Case {
    pub fn new(target: Target, operator: &str) -> Self {
        let request = request_name(&target, operator);
        let evictor = Evictor::default();
        Self { target, request, wish: Wish::Queued, tries: None, evictor, driving: None, asked: None, forgotten: None }
    }

    pub const fn is_over(&self) -> bool {
        matches!(self.wish, Wish::Over(_))
    }

    /// Whether the eviction has started and not finished.
    pub const fn is_leaving(&self) -> bool {
        matches!(self.wish, Wish::Leave | Wish::Stay { .. })
    }

    /// Starts the eviction.
    #[must_use]
    pub fn begin(self) -> Self {
        Self { wish: Wish::Leave, ..self }
    }

    /// Requeues the pod, unless it is already terminating or terminated.
    #[must_use]
    pub fn wait_again(self, seen: &Seen<'_>) -> Self {
        let is_untouched = seen.pod.pod().is_some_and(|pod| pod.deleting_at.is_none() && pod.ended.is_none());
        if self.wish == Wish::Leave && is_untouched { Self { wish: Wish::Queued, ..self } } else { self }
    }

    /// Starts acting as the controllers for this pod.
    #[must_use]
    pub fn drive(self, seen: &Seen<'_>) -> Self {
        Self { driving: Some(others(seen)), ..self }
    }

    /// Stops acting as the controllers.
    #[must_use]
    pub fn follow(self) -> Self {
        Self { driving: None, ..self }
    }

    /// Withdraws the eviction, unless it is already withdrawn or finished.
    #[must_use]
    pub fn withdraw(self, why: &str, now: Timestamp) -> Self {
        match self.wish {
            Wish::Queued | Wish::Leave => Self { wish: Wish::Stay { why: why.to_owned(), since: now }, ..self },
            Wish::Stay { .. } | Wish::Over(_) => self,
        }
    }

    /// Handles an admission denial of a write. A denied withdrawal is final.
    #[must_use]
    pub fn denied(self, message: &str, now: Timestamp) -> Self {
        if let Wish::Stay { why, .. } = &self.wish {
            let message = format!("{why}; the withdrawal was denied: {message}");
            return Self { wish: Wish::Over(Fate::Stays { message }), ..self };
        }
        self.withdraw(message, now)
    }

    /// Handles the response of the eviction subresource.
    #[must_use]
    pub fn answered(self, answer: &EvictAnswer, seen: &Seen<'_>) -> Self {
        if let EvictAnswer::Denied { message } = answer {
            return self.withdraw(message, seen.now);
        }
        Self { evictor: self.evictor.answered(&self.target, answer, seen), ..self }
    }

    /// Reconciles the observed state and returns the next action.
    pub fn step(mut self, seen: &Seen<'_>) -> Step {
        self.tries = Tries::of(self.tries, seen);
        self.evictor = self.evictor.heard(seen);
        let mut yielded_to = None;
        if let Some(known) = &self.driving
            && let Some(other) = others(seen).into_iter().find(|driver| !known.contains(driver))
        {
            self.driving = None;
            yielded_to = Some(other.manager);
        }
        let own = seen.requests.iter().find(|request| request.name == self.request);
        let next = match self.wish.clone() {
            Wish::Queued => Move::nothing(),
            Wish::Over(_) => self.tidy(own, seen),
            Wish::Leave => self.leave(own, seen),
            Wish::Stay { why, since } => self.stay(own, &why, since, seen),
        };
        Step { case: self, next, yielded_to }
    }

    fn leave(&mut self, own: Option<&RequestView>, seen: &Seen<'_>) -> Move {
        if seen.pod.is_over() {
            return self.see_off(own, seen);
        }
        if self.is_taken_back(own, seen) {
            let why = "its eviction request was withdrawn externally".to_owned();
            self.wish = Wish::Stay { why: why.clone(), since: seen.now };
            return self.stay(own, &why, seen.now, seen);
        }
        let Some(own) = own else {
            let (name, target) = (self.request.clone(), self.target.clone());
            return Move::write(Write::Request(NewRequest { name, target, requester: REQUESTER.into() }));
        };
        if own.deleting {
            // An earlier process was deleting it. Wait, then create a new one.
            return Move::nothing();
        }
        if own.intent == Intent::Withdrawn {
            return intend(own, Intent::Eviction);
        }
        self.asked = Some(own.uid.clone());
        if let Some(message) = refusal(own, seen) {
            self.wish = Wish::Over(Fate::Refused { message });
            return self.forget(own);
        }
        self.drive_on(seen)
    }

    /// Whether our request was deleted or withdrawn externally. That is how users stop an eviction, so it is not
    /// recreated.
    fn is_taken_back(&self, own: Option<&RequestView>, seen: &Seen<'_>) -> bool {
        let Some(asked) = &self.asked else { return false };
        match own {
            Some(own) => own.uid == *asked && !own.wants_eviction(),
            None => seen.world.was_deleted(asked),
        }
    }

    /// Waits for a terminated pod to be reported as evicted and for its object to be deleted.
    fn see_off(&mut self, own: Option<&RequestView>, seen: &Seen<'_>) -> Move {
        let over_at = seen.over_at.unwrap_or(seen.now);
        let since = elapsed(over_at, seen.now);
        let is_reported = controller::relevant(seen.evictions).is_none_or(|eviction| eviction.conditions.is_evicted());
        if !is_reported && since < LAST_ANSWER {
            return self.drive_on(seen).or(|| Move::wait_until(after(over_at, LAST_ANSWER)));
        }
        let fate = match seen.pod {
            Sighting::Gone => Fate::Evicted,
            Sighting::Present(pod) if pod.deleting_at.is_none() => {
                let phase = pod.ended.as_ref().map_or("ended", |ended| ended.phase);
                Fate::Ended { message: format!("it had already terminated ({phase})") }
            }
            Sighting::Present(_) if since < HELD => {
                return self.drive_on(seen).or(|| Move::wait_until(after(over_at, HELD)));
            }
            Sighting::Present(pod) => {
                let held = if pod.has_finalizers { "it has finalizers" } else { "it has not been deleted yet" };
                Fate::Ended { message: format!("its containers have terminated, but the pod still exists: {held}") }
            }
        };
        let last = self.drive_on(seen);
        if last.write.is_some() {
            return last;
        }
        self.wish = Wish::Over(fate);
        own.map_or(Move::nothing(), |own| self.forget(own))
    }

    /// Withdraws the request, waits for the responders to be canceled, then deletes the request.
    fn stay(&mut self, own: Option<&RequestView>, why: &str, since: Timestamp, seen: &Seen<'_>) -> Move {
        let is_leaving = self.evictor.was_accepted || seen.pod.pod().is_some_and(|pod| pod.deleting_at.is_some());
        let fate = match seen.pod {
            Sighting::Gone => Fate::Evicted,
            Sighting::Present(pod) if is_leaving => Fate::Leaving { deadline: pod.deleting_at },
            Sighting::Present(_) => Fate::Stays { message: why.to_owned() },
        };
        let Some(own) = own.filter(|own| !own.deleting) else {
            // Try to cancel the active responder before the garbage collector deletes the Eviction.
            let canceled = self.cancel(seen);
            if canceled.write.is_none() {
                self.wish = Wish::Over(fate);
            }
            return canceled;
        };
        let is_evicted = seen.evictions.iter().any(|eviction| eviction.conditions.is_evicted());
        if own.intent == Intent::Eviction && !is_evicted {
            return intend(own, Intent::Withdrawn);
        }
        let others_want = seen.requests.iter().any(RequestView::wants_eviction);
        let is_acknowledged = own.conditions.is_final() && own.observed_generation == Some(own.generation);
        let not_started = seen.evictions.is_empty();
        if !is_evicted && !others_want && !is_acknowledged && !not_started && elapsed(since, seen.now) < WITHDRAWAL {
            let next = if self.driving.is_some() { controller::next(&self.target, seen) } else { Move::nothing() };
            return next.or(|| Move::wait_until(after(since, WITHDRAWAL)));
        }
        self.wish = Wish::Over(fate);
        self.forget(own)
    }

    /// In drive mode, cancels the active responder once no requester wants the eviction.
    fn cancel(&self, seen: &Seen<'_>) -> Move {
        if self.driving.is_none() || seen.requests.iter().any(RequestView::wants_eviction) {
            return Move::nothing();
        }
        let next = controller::next(&self.target, seen);
        if matches!(next.write, Some(Write::Progress { .. })) { next } else { Move::nothing() }
    }

    fn forget(&mut self, own: &RequestView) -> Move {
        self.forgotten = Some(own.uid.clone());
        forget(own)
    }

    /// In drive mode, updates labels and the other requesters' status after our request is gone. Activating the next
    /// responder is left to the remaining requesters.
    fn tidy(&self, own: Option<&RequestView>, seen: &Seen<'_>) -> Move {
        // Retry a failed deletion.
        if let Some(own) = own.filter(|own| !own.deleting && self.forgotten.as_ref() == Some(&own.uid)) {
            return forget(own);
        }
        if self.driving.is_none() || own.is_some() || seen.requests.is_empty() {
            return Move::nothing();
        }
        let next = controller::next(&self.target, seen);
        match next.write {
            Some(Write::Refresh { .. } | Write::Answer { .. }) => next,
            _ => Move::nothing(),
        }
    }

    /// The controllers' next write in drive mode. The evictor goes first, because its final report saves the controller
    /// an interim status update.
    fn drive_on(&self, seen: &Seen<'_>) -> Move {
        if self.driving.is_none() {
            return Move::nothing();
        }
        self.evictor.next(&self.target, seen).or(|| controller::next(&self.target, seen))
    }
}

/// Sets the intent without a resourceVersion precondition, since only the requester writes it.
fn intend(own: &RequestView, intent: Intent) -> Move {
    Move::write(Write::Intend { request: Handle { version: None, ..own.into() }, intent })
}

fn forget(own: &RequestView) -> Move {
    Move::write(Write::Forget { request: Handle { version: None, ..own.into() } })
}

/// The reason the controllers will never evict this pod. After any other `Failed` reason they create a new `Eviction`.
fn refusal(own: &RequestView, seen: &Seen<'_>) -> Option<String> {
    let failed =
        own.conditions.failed.as_ref().filter(|failed| failed.holds && &*failed.reason == "EvictionInvalid")?;
    let is_current = own.observed_generation == Some(own.generation);
    let none_active = seen.evictions.iter().all(super::objects::EvictionView::is_final);
    (is_current && none_active).then(|| failed.message.to_string())
}

/// The field managers, other than kapr's, that have driven this pod's evictions.
pub fn others(seen: &Seen<'_>) -> BTreeSet<Driver> {
    let all = seen.evictions.iter().flat_map(|eviction| &eviction.drivers);
    all.filter(|driver| ![CONTROLLER_MANAGER, EVICTOR_MANAGER].contains(&&*driver.manager)).cloned().collect()
}

/// `kapr-POD-HASH`, unique per pod and operator.
fn request_name(target: &Target, operator: &str) -> Box<str> {
    let digest = Sha256::digest(format!("{operator}\n{}", target.uid));
    let hash = digest.iter().take(4).fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    // Names are limited to 253 characters. The hash keeps truncated names distinct.
    let name = target.name[..target.name.len().min(200)].trim_end_matches(['-', '.']);
    format!("kapr-{name}-{hash}").into()
}
