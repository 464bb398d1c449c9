//! The JSON Lines reporter: one `{"at":…,"kind":…}` object per event. The last one is the result.

use std::io;
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use crate::core::eviction;
use crate::core::eviction::respond;
use crate::core::model::failed_requests::Failures;
use crate::core::rollout;
use crate::render::Reporter;
use crate::render::term::sink::Sink;
use crate::render::term::text;

/// An event of a stream that ends with a result.
pub(crate) trait JsonEvent: Serialize {
    fn is_notice(&self) -> bool;
    fn is_result(&self) -> bool;
}

impl JsonEvent for rollout::event::Event {
    fn is_notice(&self) -> bool {
        matches!(self, Self::Notice { .. })
    }

    fn is_result(&self) -> bool {
        matches!(self, Self::Result(_))
    }
}

impl JsonEvent for eviction::event::Event {
    fn is_notice(&self) -> bool {
        matches!(self, Self::Notice { .. })
    }

    fn is_result(&self) -> bool {
        matches!(self, Self::Result(_))
    }
}

impl JsonEvent for respond::event::Event {
    fn is_notice(&self) -> bool {
        matches!(self, Self::Notice { .. })
    }

    fn is_result(&self) -> bool {
        matches!(self, Self::Result(_))
    }
}

/// Writes every event in full, with terminal control characters escaped.
pub(crate) struct Json {
    sink: Sink,
    failures: FailureSource,
    /// Scripts read the result from the last line, so it waits for the notices of the cleanup, such as a signal's.
    held_result: Option<String>,
    /// The stream has ended with its result, so a signal has nothing left to stop.
    is_complete: bool,
}

impl Json {
    pub(crate) fn new(sink: Sink, failures: FailureSource) -> Self {
        Self { sink, failures, held_result: None, is_complete: false }
    }

    fn release_result(&mut self) {
        if let Some(line) = self.held_result.take() {
            self.sink.write(&line);
        }
    }
}

impl Drop for Json {
    fn drop(&mut self) {
        self.release_result();
    }
}

/// Asks which requests have failed so far.
#[derive(Clone, Default)]
pub struct FailureSource(Option<Arc<dyn Fn() -> Failures + Send + Sync>>);

impl FailureSource {
    pub(crate) fn new(read: impl Fn() -> Failures + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(read)))
    }

    pub(crate) fn failures(&self) -> Failures {
        self.0.as_ref().map_or_default(|read| read())
    }
}

/// Adds `notRead` and `lastError` to the object of a result, if there is something to report.
pub(crate) fn add_failures(result: &mut Value, failures: &Failures) {
    if let (Value::Object(fields), Value::Object(failures)) = (result, json!(failures)) {
        fields.extend(failures);
    }
}

/// An event with the time it was observed.
#[derive(Serialize)]
struct Line<'a, E> {
    at: Timestamp,
    #[serde(flatten)]
    event: &'a E,
    #[serde(flatten)]
    failures: Failures,
}

impl<E: JsonEvent> Reporter<E> for Json {
    fn event(&mut self, at: Timestamp, event: &E) {
        if !event.is_notice() {
            self.release_result();
        } else if self.is_complete {
            return;
        }
        let failures = if event.is_result() { self.failures.failures() } else { Failures::default() };
        let mut line =
            serde_json::to_string(&Line { at, event, failures }).expect("an event has string keys and finite numbers");
        line.push('\n');
        let line = text::sanitize_json(&line);
        if event.is_result() {
            self.held_result = Some(line.into_owned());
        } else {
            self.sink.write(&line);
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.is_complete |= self.held_result.is_some();
        self.release_result();
        self.sink.finish()
    }
}
