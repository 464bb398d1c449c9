//! The JSON Lines reporter: one `{"at":…,"kind":…}` object per event. The last one is the result.

use std::io;

use jiff::Timestamp;
use serde::Serialize;

use crate::render::Reporter;
use crate::render::term::sink::Sink;
use crate::render::term::text;

/// Writes every event in full, with terminal control characters escaped.
pub(crate) struct Json {
    sink: Sink,
}

impl Json {
    pub(crate) fn new(sink: Sink) -> Self {
        Self { sink }
    }
}

/// An event with the time it was observed.
#[derive(Serialize)]
struct Line<'a, E> {
    at: Timestamp,
    #[serde(flatten)]
    event: &'a E,
}

impl<E: Serialize> Reporter<E> for Json {
    fn event(&mut self, at: Timestamp, event: &E) {
        let mut line = serde_json::to_string(&Line { at, event }).expect("an event has string keys and finite numbers");
        line.push('\n');
        self.sink.write(&text::sanitize_json(&line));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}
