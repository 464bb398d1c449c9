//! API server health probe: a small read every two seconds. A watch stays open and idle when etcd or the network fails,
//! so only a request can distinguish an outage from a quiet cluster. No probe runs during a record write, so
//! `append_reporting_outage` detects an outage there.

use std::cell::RefCell;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use crate::core::record::journal::Entry;
use crate::core::rollout::wait_reason::WaitingOn;
use crate::engine::journal::{AppendResult, Journal, WRITE_RETRY_DELAY};
use crate::store::{RecordOwner, Store, StoreError};

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A probe that is pending for this long indicates an outage. Together with [`PROBE_INTERVAL`], this reports an outage
/// within 5 s.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(2);

const NO_RESPONSE: &str = "no response";

/// Probe timeout. The connection may be dead, and the next probe uses a new one.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The start of an outage, and its error message.
pub(crate) type ApiOutage = (Timestamp, String);

#[derive(Debug)]
pub(crate) struct ApiHealthProbe {
    /// When the pending probe was sent.
    sent_at: Option<Instant>,
    due: Instant,
    /// When the API server last responded.
    pub last_response: Instant,
    pub outage: Option<ApiOutage>,
}

impl ApiHealthProbe {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { sent_at: None, due: now + PROBE_INTERVAL, last_response: now, outage: None }
    }

    /// Whether to probe now. If so, the probe counts as sent.
    pub(crate) fn try_start(&mut self) -> bool {
        let now = Instant::now();
        let is_due = self.sent_at.is_none() && now >= self.due;
        if is_due {
            self.sent_at = Some(now);
        }
        is_due
    }

    pub(crate) fn handle_result<T>(&mut self, response: &Result<T, StoreError>, now: Timestamp) {
        self.sent_at = None;
        self.due = Instant::now() + PROBE_INTERVAL;
        match response {
            // This error may come from the network or a proxy, so it does not show that the API server is reachable.
            Err(error @ StoreError::Unknown { .. }) => {
                self.outage.get_or_insert_with(|| (now, error.to_string()));
            }
            // A rejection also shows that the server is reachable.
            Ok(_) | Err(_) => self.mark_reachable(),
        }
    }

    /// Records any response from the API server.
    pub(crate) fn mark_reachable(&mut self) {
        self.last_response = Instant::now();
        self.outage = None;
    }

    /// Starts an outage at `now` if the probe is overdue.
    pub(crate) fn check_overdue(&mut self, now: Timestamp) {
        if self.overdue_at().is_some_and(|at| Instant::now() >= at) {
            self.outage = Some((now, NO_RESPONSE.to_owned()));
        }
    }

    /// When the pending probe becomes overdue; `None` during a known outage.
    pub(crate) fn overdue_at(&self) -> Option<Instant> {
        self.sent_at.filter(|_| self.outage.is_none()).map(|sent_at| sent_at.max(self.last_response) + OUTAGE_THRESHOLD)
    }
}

pub(crate) async fn send_probe(store: &impl Store, subject: &RecordOwner) -> Result<(), StoreError> {
    let response = tokio::time::timeout(PROBE_TIMEOUT, store.probe(subject)).await;
    let timed_out =
        |_| StoreError::Unknown { operation: "cannot read the lease".to_owned(), reason: NO_RESPONSE.to_owned() };
    response.map_err(timed_out)?
}

/// What a record write does when an admission webhook does not respond.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OnWebhookOutage {
    /// Return the error. Used before the run starts.
    Fail,
    /// Retry, as during an API server outage. Used by an active run.
    Wait,
}

/// Appends entries. No probe runs meanwhile, so an outage is reported from here, once.
pub(crate) async fn append_reporting_outage(
    journal: &mut Journal,
    store: &impl Store,
    entries: Vec<Entry>,
    now: Timestamp,
    on_webhook_outage: OnWebhookOutage,
    report: impl FnMut(WaitingOn),
) -> Result<AppendResult, StoreError> {
    let report = RefCell::new(Some(report));
    let report_once = |message: String| {
        if let Some(mut report) = report.borrow_mut().take() {
            report(WaitingOn::api_server(message, now));
        }
    };
    let append = async {
        loop {
            match journal.append(store, entries.clone(), now, |error| report_once(error.to_string())).await {
                Err(error @ StoreError::WebhookUnavailable { .. }) if on_webhook_outage == OnWebhookOutage::Wait => {
                    report_once(error.to_string());
                    tokio::time::sleep(WRITE_RETRY_DELAY).await;
                }
                appended => return appended,
            }
        }
    };
    tokio::pin!(append);
    tokio::select! {
        biased;
        appended = &mut append => return appended,
        () = tokio::time::sleep(OUTAGE_THRESHOLD) => report_once(NO_RESPONSE.to_owned()),
    }
    append.await
}
