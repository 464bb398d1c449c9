//! Watch streams as JSON lines, read in batches from the storage log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::reads::WatchStart;
use crate::sandbox::apiserver::encode::ResponseFormat;
use crate::sandbox::apiserver::error::StatusError;
use crate::sandbox::apiserver::registry::Kind;
use crate::sandbox::apiserver::service::Shared;
use crate::sandbox::apiserver::storage::Change;

/// A real server closes watches after 30 to 60 minutes.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(45);
/// A server sends bookmarks about once a minute.
const BOOKMARK_INTERVAL: Duration = Duration::from_mins(1);

struct Watch {
    shared: Arc<Shared>,
    kind: &'static Kind,
    format: ResponseFormat,
    /// The request's parameters, updated in place: initial events are removed once sent, and `version` advances to
    /// the last position read from the storage log.
    start: WatchStart,
    /// Signals each new resourceVersion.
    versions: tokio::sync::watch::Receiver<u64>,
    deadline: Instant,
    next_bookmark: Instant,
    has_ended: bool,
}

/// The events of a watch, until it times out or its resourceVersion expires.
pub(crate) fn lines(
    shared: Arc<Shared>,
    kind: &'static Kind,
    format: ResponseFormat,
    start: WatchStart,
) -> impl Stream<Item = Bytes> + Send {
    let now = Instant::now();
    let deadline = now + start.timeout_seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    let (versions, next_bookmark) = (shared.versions(), now + BOOKMARK_INTERVAL);
    let watch = Watch { shared, kind, format, start, versions, deadline, next_bookmark, has_ended: false };
    stream::unfold(watch, |mut watch| async move {
        let chunk = watch.next().await?;
        Some((chunk, watch))
    })
}

impl Watch {
    async fn next(&mut self) -> Option<Bytes> {
        if self.has_ended {
            return None;
        }
        loop {
            // Mark the version as seen before reading the log, so that no change is missed.
            self.versions.borrow_and_update();
            let chunk = self.encode_pending_events();
            if !chunk.is_empty() {
                return Some(Bytes::from(chunk));
            }
            let wake = self.deadline.min(self.next_bookmark);
            tokio::select! {
                biased;
                changed = self.versions.changed() => changed.ok()?,
                () = tokio::time::sleep_until(wake) => {
                    if Instant::now() >= self.deadline {
                        return None;
                    }
                    self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
                    if self.start.allow_bookmarks {
                        return Some(Bytes::from(self.bookmark_line(false)));
                    }
                }
            }
        }
    }

    fn encode_pending_events(&mut self) -> Vec<u8> {
        let mut chunk = Vec::new();
        for object in std::mem::take(&mut self.start.initial_objects) {
            self.write_event(&mut chunk, "ADDED", &object);
        }
        if std::mem::take(&mut self.start.mark_initial_events_end) {
            chunk.extend(self.bookmark_line(true));
        }
        let (id, version) = (self.kind.id, self.start.version);
        match self.shared.with_state(|state| (state.store.changes_since(id, version), state.store.version())) {
            (Ok(changes), newest) => {
                for change in &changes {
                    self.write_change(&mut chunk, change);
                }
                self.start.version = newest;
            }
            (Err(error), _) => {
                self.has_ended = true;
                chunk.extend(error_line(&error).into_bytes());
            }
        }
        chunk
    }

    fn write_change(&self, chunk: &mut Vec<u8>, change: &Change) {
        let filter = &self.start.filter;
        let matches_now = !change.deleted && filter.matches(&change.object);
        let matched_before = change.before.as_ref().is_some_and(|b| filter.matches(b));
        match (matched_before, matches_now) {
            (false, true) => self.write_event(chunk, "ADDED", &change.object),
            (true, true) => self.write_event(chunk, "MODIFIED", &change.object),
            (true, false) => self.write_event(chunk, "DELETED", &change.object),
            (false, false) => {}
        }
    }

    fn write_event(&self, chunk: &mut Vec<u8>, event_type: &str, object: &Value) {
        chunk.extend_from_slice(format!("{{\"type\":\"{event_type}\",\"object\":").as_bytes());
        let now = self.shared.with_state(|state| state.clock.wall().as_second());
        self.format.write_one(self.kind, object, now, chunk);
        chunk.extend_from_slice(b"}\n");
    }

    fn bookmark_line(&self, ends_initial_events: bool) -> Vec<u8> {
        let mut metadata = json!({"resourceVersion": self.start.version.to_string(), "creationTimestamp": null});
        if ends_initial_events {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let object = json!({"kind": self.kind.kind, "apiVersion": self.kind.api_version(), "metadata": metadata});
        format!("{}\n", json!({"type": "BOOKMARK", "object": object})).into_bytes()
    }
}

/// The event that ends a watch with an error.
pub(crate) fn error_line(error: &StatusError) -> String {
    format!("{}\n", json!({"type": "ERROR", "object": error.body()}))
}
