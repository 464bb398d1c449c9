//! One pod that we want to leave: what is still to be asked for it, what a driver has to write for it, and when it is over.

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

/// Who we are in `spec.requester`.
pub const REQUESTER: &str = "kapr.dev/cli";

/// Under these names a driver writes: one for each of its two roles, because a server-side apply takes away what the same
/// manager wrote before and leaves out now.
pub const CONTROLLER_MANAGER: &str = "kapr-evictionrequest-controller";
pub const EVICTOR_MANAGER: &str = "kapr-imperative-evictor";

/// How long the controllers may take to say that an ended pod was evicted.
const LAST_ANSWER: Duration = Duration::from_secs(10);

/// How long an ended pod may stay as an object before it is left to those who hold it.
const HELD: Duration = Duration::from_secs(30);

/// How long a withdrawal waits until the active responder has been told.
const WITHDRAWAL: Duration = Duration::from_secs(5);

/// What we want of the pod now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wish {
    /// Others go first.
    Queued,
    Leave,
    /// The eviction is taken back.
    Stay {
        why: String,
        since: Timestamp,
    },
    Over(Fate),
}

/// A pod that was chosen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Case {
    pub target: Target,
    /// The name of our `EvictionRequest`: the same for every process of this operator, so that a new one finds it.
    pub request: Box<str>,
    pub wish: Wish,
    pub tries: Option<Tries>,
    evictor: Evictor,
    /// While we drive: what others had written when we began.
    driving: Option<BTreeSet<Driver>>,
    /// The UID of our request once it was there: when it is not any more, somebody has taken the eviction back.
    asked: Option<Box<str>>,
    /// The UID of our request once its deletion was asked for: a new process may have made another one of that name.
    forgotten: Option<Box<str>>,
}

/// A case after a look, and what is to be done next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    pub case: Case,
    pub next: Move,
    /// Somebody else has begun to drive, so we have stopped.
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

    /// Asked to leave and not gone yet.
    pub const fn is_leaving(&self) -> bool {
        matches!(self.wish, Wish::Leave | Wish::Stay { .. })
    }

    /// Its turn has come.
    #[must_use]
    pub fn begin(self) -> Self {
        Self { wish: Wish::Leave, ..self }
    }

    /// Back to the end of the queue, unless something was done about the pod already.
    #[must_use]
    pub fn wait_again(self, seen: &Seen<'_>) -> Self {
        let is_untouched = seen.pod.pod().is_some_and(|pod| pod.deleting_at.is_none() && pod.ended.is_none());
        if self.wish == Wish::Leave && is_untouched { Self { wish: Wish::Queued, ..self } } else { self }
    }

    /// From now on we play the controllers for this pod.
    #[must_use]
    pub fn drive(self, seen: &Seen<'_>) -> Self {
        Self { driving: Some(others(seen)), ..self }
    }

    /// Somebody else drives.
    #[must_use]
    pub fn follow(self) -> Self {
        Self { driving: None, ..self }
    }

    /// Takes the wish back. What has not begun stays as it is.
    #[must_use]
    pub fn withdraw(self, why: &str, now: Timestamp) -> Self {
        match self.wish {
            Wish::Queued | Wish::Leave => Self { wish: Wish::Stay { why: why.to_owned(), since: now }, ..self },
            Wish::Stay { .. } | Wish::Over(_) => self,
        }
    }

    /// Admission does not let something in that has to be written. A withdrawal that gets no further is over.
    #[must_use]
    pub fn denied(self, message: &str, now: Timestamp) -> Self {
        if let Wish::Stay { why, .. } = &self.wish {
            let message = format!("{why}; the withdrawal was not let in: {message}");
            return Self { wish: Wish::Over(Fate::Stays { message }), ..self };
        }
        self.withdraw(message, now)
    }

    /// The API server's word on a try to evict.
    #[must_use]
    pub fn answered(self, answer: &EvictAnswer, seen: &Seen<'_>) -> Self {
        if let EvictAnswer::Denied { message } = answer {
            return self.withdraw(message, seen.now);
        }
        Self { evictor: self.evictor.answered(&self.target, answer, seen), ..self }
    }

    /// Looks at what there is and says what comes next.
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
            let why = "somebody else has withdrawn its eviction".to_owned();
            self.wish = Wish::Stay { why: why.clone(), since: seen.now };
            return self.stay(own, &why, seen.now, seen);
        }
        let Some(own) = own else {
            let (name, target) = (self.request.clone(), self.target.clone());
            return Move::write(Write::Request(NewRequest { name, target, requester: REQUESTER.into() }));
        };
        if own.deleting {
            // Left by a process that was on its way out; a new one follows.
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

    /// `kubectl delete evictionrequest` is how anybody stops an eviction: we do not ask again.
    fn is_taken_back(&self, own: Option<&RequestView>, seen: &Seen<'_>) -> bool {
        let Some(asked) = &self.asked else { return false };
        match own {
            Some(own) => own.uid == *asked && !own.wants_eviction(),
            None => seen.world.was_deleted(asked),
        }
    }

    /// The pod has ended: waits until that was said, and until the object is gone.
    fn see_off(&mut self, own: Option<&RequestView>, seen: &Seen<'_>) -> Move {
        let over_at = seen.over_at.unwrap_or(seen.now);
        let since = elapsed(over_at, seen.now);
        let is_said = controller::relevant(seen.evictions).is_none_or(|eviction| eviction.conditions.is_evicted());
        if !is_said && since < LAST_ANSWER {
            return self.drive_on(seen).or(|| Move::wait_until(after(over_at, LAST_ANSWER)));
        }
        let fate = match seen.pod {
            Sighting::Gone => Fate::Evicted,
            Sighting::Present(pod) if pod.deleting_at.is_none() => {
                let phase = pod.ended.as_ref().map_or("ended", |ended| ended.phase);
                Fate::Ended { message: format!("it had ended by itself ({phase})") }
            }
            Sighting::Present(_) if since < HELD => {
                return self.drive_on(seen).or(|| Move::wait_until(after(over_at, HELD)));
            }
            Sighting::Present(pod) => {
                let held = if pod.has_finalizers { "finalizers hold it" } else { "nobody has removed it yet" };
                Fate::Ended { message: format!("its containers have ended; the object is still there: {held}") }
            }
        };
        let last = self.drive_on(seen);
        if last.write.is_some() {
            return last;
        }
        self.wish = Wish::Over(fate);
        own.map_or(Move::nothing(), |own| self.forget(own))
    }

    /// Tells the responders that nobody wants the eviction any more, and forgets the request.
    fn stay(&mut self, own: Option<&RequestView>, why: &str, since: Timestamp, seen: &Seen<'_>) -> Move {
        let is_leaving = self.evictor.was_accepted || seen.pod.pod().is_some_and(|pod| pod.deleting_at.is_some());
        let fate = match seen.pod {
            Sighting::Gone => Fate::Evicted,
            Sighting::Present(pod) if is_leaving => Fate::Leaving { deadline: pod.deleting_at },
            Sighting::Present(_) => Fate::Stays { message: why.to_owned() },
        };
        let Some(own) = own.filter(|own| !own.deleting) else {
            // The garbage collector takes the Eviction; whoever is at work on it may hear of it before that.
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
        let is_told = own.conditions.is_final() && own.observed_generation == Some(own.generation);
        let nobody_began = seen.evictions.is_empty();
        if !is_evicted && !others_want && !is_told && !nobody_began && elapsed(since, seen.now) < WITHDRAWAL {
            let next = if self.driving.is_some() { controller::next(&self.target, seen) } else { Move::nothing() };
            return next.or(|| Move::wait_until(after(since, WITHDRAWAL)));
        }
        self.wish = Wish::Over(fate);
        self.forget(own)
    }

    /// Tells the active responder, if we drive and nobody wants the eviction any more.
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

    /// What a driver owes to other requesters when its own request is gone: labels that are true, and an answer. Not the
    /// next turn: that is for whoever goes on wanting it.
    fn tidy(&self, own: Option<&RequestView>, seen: &Seen<'_>) -> Move {
        // Its deletion did not get through.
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

    /// What the controllers would write now, if we play them. The evictor goes first: its last word saves the controller
    /// a write that says that it waits for it.
    fn drive_on(&self, seen: &Seen<'_>) -> Move {
        if self.driving.is_none() {
            return Move::nothing();
        }
        self.evictor.next(&self.target, seen).or(|| controller::next(&self.target, seen))
    }
}

/// What we want is ours alone to say, whatever was written in between.
fn intend(own: &RequestView, intent: Intent) -> Move {
    Move::write(Write::Intend { request: Handle { version: None, ..own.into() }, intent })
}

fn forget(own: &RequestView) -> Move {
    Move::write(Write::Forget { request: Handle { version: None, ..own.into() } })
}

/// The controllers will never evict this pod. `Failed` for any other reason is followed by the next `Eviction`.
fn refusal(own: &RequestView, seen: &Seen<'_>) -> Option<String> {
    let failed =
        own.conditions.failed.as_ref().filter(|failed| failed.holds && &*failed.reason == "EvictionInvalid")?;
    let is_current = own.observed_generation == Some(own.generation);
    let nobody_works = seen.evictions.iter().all(super::objects::EvictionView::is_final);
    (is_current && nobody_works).then(|| failed.message.to_string())
}

/// Everybody but us who has driven evictions of this pod, with the time of the last write.
pub fn others(seen: &Seen<'_>) -> BTreeSet<Driver> {
    let all = seen.evictions.iter().flat_map(|eviction| &eviction.drivers);
    all.filter(|driver| ![CONTROLLER_MANAGER, EVICTOR_MANAGER].contains(&&*driver.manager)).cloned().collect()
}

/// `kapr-POD-HASH`: readable in a list, one for each pod and operator.
fn request_name(target: &Target, operator: &str) -> Box<str> {
    let digest = Sha256::digest(format!("{operator}\n{}", target.uid));
    let hash = digest.iter().take(4).fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    // 253 characters are allowed; the hash tells pods apart whose names were cut.
    let name = target.name[..target.name.len().min(200)].trim_end_matches(['-', '.']);
    format!("kapr-{name}-{hash}").into()
}
