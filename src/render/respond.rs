//! Output of `kapr respond`: log lines or JSON lines.

use std::io;

use jiff::Timestamp;

use super::format::json::Json;
use super::term::mode::{Mode, OutputFlag, Progress};
use super::term::sink::Sink;
use super::term::text;
use super::{Reporter, Streams, TeeReporter};
use crate::core::base::level::Level;
use crate::core::eviction::respond::event::{Event, ResponderTaskEvent, ResponderTaskState, ResponderTotals};

/// The maximum number of pods named in the result line.
const MAX_NAMES: usize = 10;

/// The reporter for a mode. A responder is a long-running daemon, so it has no live view.
pub(crate) fn reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter<Event>> {
    let output: Option<Box<dyn Reporter<Event>>> = match mode.output {
        OutputFlag::Text => None,
        OutputFlag::Json => Some(Box::new(Json::new(Sink::new(streams.stdout), streams.failures.clone()))),
    };
    let stderr = Sink::new(streams.stderr);
    let progress: Option<Box<dyn Reporter<Event>>> = match mode.progress {
        Progress::Live | Progress::Plain => Some(Box::new(Plain { sink: stderr })),
        Progress::Json => Some(Box::new(Json::new(stderr, streams.failures))),
        Progress::Quiet => None,
    };
    match (progress, output) {
        (Some(progress), Some(output)) => Box::new(TeeReporter(progress, output)),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => Box::new(Plain { sink: Sink::new(Box::new(io::sink())) }),
    }
}

struct Plain {
    sink: Sink,
}

impl Reporter<Event> for Plain {
    fn event(&mut self, at: Timestamp, event: &Event) {
        let (label, line) = match event {
            Event::Listening { responder, context, namespace, selector } => {
                let scope = namespace.as_ref().map_or("all namespaces".to_owned(), |name| format!("namespace {name}"));
                let context = context.as_ref().map_or(String::new(), |context| format!(", context {context}"));
                let filter = if selector.is_empty() { String::new() } else { format!(", pods {selector}") };
                ("respond", format!("as {responder} in {scope}{context}{filter}"))
            }
            Event::Task(task) => ("pod", task_message(task)),
            Event::Notice { level: Level::Info | Level::Caveat, message } => ("info", message.clone()),
            Event::Notice { level: Level::Warning, message } => ("warning", message.clone()),
            Event::Result(totals) => ("result", totals_message(totals)),
        };
        let line = text::sanitize(&line);
        self.sink.write(&text::log_line(at, label, &line));
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sink.finish()
    }
}

fn task_message(event: &ResponderTaskEvent) -> String {
    let state = match event.state {
        ResponderTaskState::Started => "started",
        ResponderTaskState::Working => "",
        ResponderTaskState::Retrying => "retrying",
        ResponderTaskState::Done => "done",
        ResponderTaskState::Stopped => "stopped",
    };
    // Omit the state if the message already starts with it.
    let state = if event.message.starts_with(state) { "" } else { state };
    let parts = [state, &event.message].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ");
    format!("{}/{}: {parts}", event.namespace, event.target.name)
}

fn totals_message(totals: &ResponderTotals) -> String {
    let ResponderTotals { done, stopped, unfinished, .. } = totals;
    let unfinished = match unfinished.as_slice() {
        [] => String::new(),
        pods => format!("; still active for: {}", text::list(pods.iter().map(String::as_str), MAX_NAMES)),
    };
    format!("{done} done, {stopped} stopped{unfinished}")
}
