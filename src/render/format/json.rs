//! The JSON Lines reporter: one `{"at":…,"kind":…}` object per event. The last one is the result.

use std::io;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::{eviction, respond, run};
use crate::render::Reporter;
use crate::render::term::sink::Sink;
use crate::render::term::text;

/// An event of a stream that ends with a result.
pub(crate) trait JsonEvent: Serialize {
    fn is_notice(&self) -> bool;
    fn is_result(&self) -> bool;
}

impl JsonEvent for run::event::Event {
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
    ends_with_result: bool,
}

impl Json {
    pub(crate) fn new(sink: Sink) -> Self {
        Self { sink, ends_with_result: false }
    }
}

/// An event with the time it was observed.
#[derive(Serialize)]
struct Line<'a, E> {
    at: Timestamp,
    #[serde(flatten)]
    event: &'a E,
}

impl<E: JsonEvent> Reporter<E> for Json {
    fn event(&mut self, at: Timestamp, event: &E) {
        // A signal can arrive while the command cleans up, and scripts read the result from the last line.
        if self.ends_with_result && event.is_notice() {
            return;
        }
        self.ends_with_result = event.is_result();
        let mut line = serde_json::to_string(&Line { at, event }).expect("an event has string keys and finite numbers");
        line.push('\n');
        self.sink.write(&text::sanitize_json(&line));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
