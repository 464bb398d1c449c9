//! Whether the API server answers at all: a small read every two seconds. A watch stays open and silent while the storage
//! behind the server, or the network in between, is gone; only a question that must be answered tells silence from quiet.

use std::cell::RefCell;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::journal::{Appended, Journal, RETRY};
use crate::core::journal::Entry;
use crate::core::rollout::waiting::{WaitReason, WaitingOn};
use crate::store::{Store, StoreError, Subject};

/// How often is asked while nothing else is heard.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// A question that is not answered for this long means that the server does not answer. With [`ASK_EVERY`] it is said
/// within 5 s.
const PATIENCE: Duration = Duration::from_secs(2);

const SILENT: &str = "it does not answer";

/// A question is given up after this long: the connection it went out on may be dead, the next one gets another.
const GIVE_UP: Duration = Duration::from_secs(5);

/// Since when the API server has been silent, and in which words.
pub(super) type Silence = (Timestamp, String);

#[derive(Debug)]
pub(super) struct Pulse {
    /// When the question was sent that is not answered yet.
    asked: Option<Instant>,
    next: Instant,
    /// When the API server last said something.
    pub heard: Instant,
    pub silence: Option<Silence>,
}

impl Pulse {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { asked: None, next: now + ASK_EVERY, heard: now, silence: None }
    }

    /// Whether to ask now; if so, the question counts as sent.
    pub(super) fn asks(&mut self) -> bool {
        let now = Instant::now();
        let asks = self.asked.is_none() && now >= self.next;
        if asks {
            self.asked = Some(now);
        }
        asks
    }

    /// The question came back.
    pub(super) fn note<T>(&mut self, answer: &Result<T, StoreError>, now: Timestamp) {
        self.asked = None;
        self.next = Instant::now() + ASK_EVERY;
        match answer {
            // Nobody knows whether that was the server.
            Err(error @ StoreError::Unknown { .. }) => {
                self.silence.get_or_insert_with(|| (now, error.to_string()));
            }
            // A refusal is an answer too.
            Ok(_) | Err(_) => self.hear(),
        }
    }

    /// The API server said something, whatever it was.
    pub(super) fn hear(&mut self) {
        self.heard = Instant::now();
        self.silence = None;
    }

    /// Notices silence; `now` is its beginning when it is new.
    pub(super) fn look(&mut self, now: Timestamp) {
        if self.overdue_at().is_some_and(|at| Instant::now() >= at) {
            self.silence = Some((now, SILENT.to_owned()));
        }
    }

    /// When the present question will have been unanswered for too long; `None` once that was noticed.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        self.asked.filter(|_| self.silence.is_none()).map(|asked| asked.max(self.heard) + PATIENCE)
    }
}

/// The question itself.
pub(super) async fn ask_for_life(store: &impl Store, subject: &Subject) -> Result<(), StoreError> {
    let answer = tokio::time::timeout(GIVE_UP, store.sign_of_life(subject)).await;
    let nothing = |_| StoreError::Unknown { operation: "cannot read the lease".to_owned(), reason: SILENT.to_owned() };
    answer.map_err(nothing)?
}

/// Writes entries. Nothing else is looked at meanwhile, so a server that does not answer is told of here, once.
pub(super) async fn append_telling(
    journal: &mut Journal,
    store: &impl Store,
    entries: Vec<Entry>,
    now: Timestamp,
    tell: impl FnMut(WaitingOn),
) -> Result<Appended, StoreError> {
    let tell = RefCell::new(Some(tell));
    let say = |message: String| {
        if let Some(mut tell) = tell.borrow_mut().take() {
            tell(WaitingOn { reason: WaitReason::Cluster { message }, since: now, until: None });
        }
    };
    let append = async {
        loop {
            match journal.append(store, entries.clone(), now, |error| say(error.to_string())).await {
                // A run that is at work waits for it, as for the API server.
                Err(error @ StoreError::WebhookSilent { .. }) => {
                    say(error.to_string());
                    tokio::time::sleep(RETRY).await;
                }
                appended => return appended,
            }
        }
    };
    tokio::pin!(append);
    tokio::select! {
        biased;
        appended = &mut append => return appended,
        () = tokio::time::sleep(PATIENCE) => say(SILENT.to_owned()),
    }
    append.await
}
