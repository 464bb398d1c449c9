//! API server health probe: a small read every two seconds. A watch stays open and idle when etcd or the network fails,
//! so only a request can distinguish an outage from a quiet cluster.

use std::cell::RefCell;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::journal::{Appended, Journal, RETRY};
use crate::core::journal::Entry;
use crate::core::rollout::waiting::{WaitReason, WaitingOn};
use crate::store::{Store, StoreError, Subject};

/// The probe interval.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// A probe that is pending for this long indicates an outage. With [`ASK_EVERY`], that is reported within 5 s.
const PATIENCE: Duration = Duration::from_secs(2);

const SILENT: &str = "no response";

/// Probe timeout. The connection may be dead, and the next probe uses a new one.
const GIVE_UP: Duration = Duration::from_secs(5);

/// The start of an outage, and its error message.
pub(super) type Silence = (Timestamp, String);

#[derive(Debug)]
pub(super) struct Pulse {
    /// When the pending probe was sent.
    asked: Option<Instant>,
    next: Instant,
    /// When the API server last responded.
    pub heard: Instant,
    pub silence: Option<Silence>,
}

impl Pulse {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { asked: None, next: now + ASK_EVERY, heard: now, silence: None }
    }

    /// Whether to probe now. If so, the probe counts as sent.
    pub(super) fn asks(&mut self) -> bool {
        let now = Instant::now();
        let asks = self.asked.is_none() && now >= self.next;
        if asks {
            self.asked = Some(now);
        }
        asks
    }

    /// Handles the probe's result.
    pub(super) fn note<T>(&mut self, answer: &Result<T, StoreError>, now: Timestamp) {
        self.asked = None;
        self.next = Instant::now() + ASK_EVERY;
        match answer {
            // The error may not have come from the API server.
            Err(error @ StoreError::Unknown { .. }) => {
                self.silence.get_or_insert_with(|| (now, error.to_string()));
            }
            // A rejection also shows that the server is reachable.
            Ok(_) | Err(_) => self.hear(),
        }
    }

    /// Records any response from the API server.
    pub(super) fn hear(&mut self) {
        self.heard = Instant::now();
        self.silence = None;
    }

    /// Starts an outage at `now` if the probe is overdue.
    pub(super) fn look(&mut self, now: Timestamp) {
        if self.overdue_at().is_some_and(|at| Instant::now() >= at) {
            self.silence = Some((now, SILENT.to_owned()));
        }
    }

    /// When the pending probe becomes overdue; `None` during a known outage.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        self.asked.filter(|_| self.silence.is_none()).map(|asked| asked.max(self.heard) + PATIENCE)
    }
}

/// Sends one probe.
pub(super) async fn ask_for_life(store: &impl Store, subject: &Subject) -> Result<(), StoreError> {
    let answer = tokio::time::timeout(GIVE_UP, store.sign_of_life(subject)).await;
    let timed_out =
        |_| StoreError::Unknown { operation: "cannot read the lease".to_owned(), reason: SILENT.to_owned() };
    answer.map_err(timed_out)?
}

/// Appends entries. The loop is blocked meanwhile, so an outage is reported from here, once.
pub(super) async fn append_telling(
    journal: &mut Journal,
    store: &impl Store,
    entries: Vec<Entry>,
    now: Timestamp,
    report: impl FnMut(WaitingOn),
) -> Result<Appended, StoreError> {
    let report = RefCell::new(Some(report));
    let report_once = |message: String| {
        if let Some(mut report) = report.borrow_mut().take() {
            report(WaitingOn { reason: WaitReason::Cluster { message }, since: now, until: None });
        }
    };
    let append = async {
        loop {
            match journal.append(store, entries.clone(), now, |error| report_once(error.to_string())).await {
                // An active run waits out a webhook timeout like an API server outage.
                Err(error @ StoreError::WebhookSilent { .. }) => {
                    report_once(error.to_string());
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
        () = tokio::time::sleep(PATIENCE) => report_once(SILENT.to_owned()),
    }
    append.await
}
