//! Output rendering. The live view, plain lines, JSON Lines and the summary all consume the same event stream.
//!
//! Nothing here reads the cluster, the environment or the clock, or makes decisions about a run. Text from the cluster
//! must pass through `text::clean` before it reaches a terminal.

pub mod adopt;
mod change;
pub mod commit_message;
pub mod control;
pub mod document;
pub mod evict;
pub mod evidence;
pub mod fleet;
pub mod history_view;
pub mod json;
pub mod jsonpath;
pub mod live;
pub mod look;
mod look_line;
pub mod mode;
pub mod page;
pub mod paint;
mod past_view;
pub mod persist_view;
pub mod plain;
pub mod plan_view;
pub mod preflight_error;
pub mod report;
pub mod respond;
pub mod samples_view;
mod scene;
mod scene_analysis;
mod scene_lines;
mod scene_progress;
pub mod sink;
pub mod status_json;
pub mod status_list;
pub mod status_view;
pub mod summary;
pub mod table;
pub mod text;
pub mod wording;

#[cfg(test)]
mod hostile_tests;
#[cfg(test)]
mod pictures;
#[cfg(test)]
mod stories;

use std::io::{self, Write};
use std::time::Duration;

use jiff::Timestamp;

use self::json::Json;
use self::live::{Live, Size};
use self::mode::{Mode, OutputFlag, Progress};
use self::plain::Plain;
use self::sink::Sink;
use self::summary::Summary;
use crate::core::rollout::event::Event;

/// A consumer of events, by default those of a run. Write errors are deferred to `finish`.
pub trait Reporter<E = Event>: Send {
    /// `at` is the time of observation, and never decreases between calls.
    fn event(&mut self, at: Timestamp, event: &E);

    /// Must be called every `TICK`, with or without events.
    fn tick(&mut self, _now: Timestamp) {}

    /// Flushes remaining output and restores the terminal. `BrokenPipe` is not an error.
    fn finish(&mut self) -> io::Result<()>;
}

/// The interval of `Reporter::tick`, which is also the live view's minimum redraw interval.
pub const TICK: Duration = Duration::from_millis(100);

/// The output streams.
pub struct Streams {
    /// Results: the summary, or the JSON lines of `-o json`.
    pub stdout: Box<dyn Write + Send>,
    /// Progress output.
    pub stderr: Box<dyn Write + Send>,
    /// The terminal behind stderr (`live::stderr_size`).
    pub size: Size,
    /// Another process drives the run.
    pub watching: bool,
}

/// The reporter for a mode.
pub fn reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter> {
    let stdout = Sink::new(streams.stdout);
    let output: Box<dyn Reporter> = match mode.output {
        OutputFlag::Text => Box::new(Summary::new(stdout, mode.color_stdout)),
        OutputFlag::Json => Box::new(Json::new(stdout)),
    };
    let stderr = Sink::new(streams.stderr);
    let progress: Box<dyn Reporter> = match mode.progress {
        Progress::Live => Box::new(Live::new(stderr, streams.size, mode.color_stderr).watching(streams.watching)),
        Progress::Plain => Box::new(Plain::new(stderr)),
        Progress::Json => Box::new(Json::new(stderr)),
        Progress::Quiet => return output,
    };
    Box::new(TeeReporter(progress, output))
}

/// Forwards to two reporters, in order.
struct TeeReporter<E>(Box<dyn Reporter<E>>, Box<dyn Reporter<E>>);

impl<E> Reporter<E> for TeeReporter<E> {
    fn event(&mut self, at: Timestamp, event: &E) {
        self.0.event(at, event);
        self.1.event(at, event);
    }

    fn tick(&mut self, now: Timestamp) {
        self.0.tick(now);
        self.1.tick(now);
    }

    fn finish(&mut self) -> io::Result<()> {
        let first = self.0.finish();
        self.1.finish().and(first)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::stories::{self, EventScript, SharedBuffer};
    use super::*;

    #[rstest]
    #[case("healthy", &stories::healthy())]
    #[case("deferred", &stories::deferred())]
    #[case("rolled_back", &stories::rolled_back())]
    #[case("many", &stories::many(500))]
    fn plain(#[case] name: &str, #[case] script: &EventScript) {
        let buffer = SharedBuffer::default();
        stories::replay_events(script, &mut Plain::new(Sink::new(Box::new(buffer.clone()))));
        insta::assert_snapshot!(format!("plain_{name}"), buffer.text());
    }

    #[rstest]
    #[case("deferred", &stories::deferred())]
    #[case("rolled_back", &stories::rolled_back())]
    fn json(#[case] name: &str, #[case] script: &EventScript) {
        let buffer = SharedBuffer::default();
        stories::replay_events(script, &mut Json::new(Sink::new(Box::new(buffer.clone()))));
        for line in buffer.text().lines() {
            let value: serde_json::Value = serde_json::from_str(line).unwrap();
            assert!(value["at"].is_string() && value["kind"].is_string(), "{line}");
        }
        insta::assert_snapshot!(format!("json_{name}"), buffer.text());
    }

    #[rstest]
    #[case("healthy", &stories::healthy())]
    #[case("deferred", &stories::deferred())]
    #[case("rolled_back", &stories::rolled_back())]
    fn summary(#[case] name: &str, #[case] script: &EventScript) {
        let buffer = SharedBuffer::default();
        stories::replay_events(script, &mut Summary::new(Sink::new(Box::new(buffer.clone())), false));
        insta::assert_snapshot!(format!("summary_{name}"), buffer.text());
    }

    /// Every line fits the terminal, except commands, which must stay copyable.
    #[rstest]
    #[case::healthy("healthy", &stories::healthy())]
    #[case::interrupted("interrupted", &stories::deferred())]
    #[case::failed("failed", &stories::rolled_back())]
    #[case::many("many", &stories::many_ended(500))]
    fn last_words(#[case] name: &str, #[case] script: &EventScript, #[values(80, 140)] columns: usize) {
        let buffer = SharedBuffer::default();
        stories::replay_events(script, &mut Summary::new(Sink::new(Box::new(buffer.clone())), false));
        let text = text::wrap_hanging_lines(&buffer.text(), columns);
        let wide = text.lines().filter(|line| text::width(line) > columns && !line.contains("  kubectl "));
        assert_eq!(wide.collect::<Vec<_>>(), [""; 0]);
        insta::assert_snapshot!(format!("last_words_{name}_{columns}"), text);
    }

    #[test]
    fn plain_lines_show_the_lease_holder_and_the_time_left() {
        let (buffer, begun) = (SharedBuffer::default(), Timestamp::UNIX_EPOCH);
        let mut plain = Plain::new(Sink::new(Box::new(buffer.clone())));
        plain.tick(begun);
        plain.event(begun, &stories::held_by("ann@laptop (pid 7)", begun));
        for second in 1..=59 {
            plain.tick(begun + jiff::SignedDuration::from_secs(second));
        }
        let held = "deployment/payments is held by ann@laptop (pid 7); waiting for its lease to expire";
        let want = format!(
            "1970-01-01T00:00:01Z wait     {held} (at most 59s more)\n\
             1970-01-01T00:00:30Z status   {held} (at most 30s more)\n"
        );
        assert_eq!(buffer.text(), want);
    }

    #[test]
    fn results_go_to_stdout_and_progress_to_stderr() {
        let (stdout, stderr) = (SharedBuffer::default(), SharedBuffer::default());
        let mode =
            Mode { progress: Progress::Plain, output: OutputFlag::Text, color_stdout: false, color_stderr: false };
        let streams = Streams {
            stdout: Box::new(stdout.clone()),
            stderr: Box::new(stderr.clone()),
            size: Box::new(|| None),
            watching: false,
        };
        stories::replay_events(&stories::healthy(), &mut *reporter(mode, streams));
        assert!(
            stdout.text().starts_with("✔ 11 pods now have 250m CPU and a memory limit of 256Mi\n"),
            "{}",
            stdout.text()
        );
        assert!(stderr.text().lines().all(|line| line.starts_with("2026-03-01T10:0")), "{}", stderr.text());

        let (stdout, stderr) = (SharedBuffer::default(), SharedBuffer::default());
        let mode = Mode { progress: Progress::Quiet, output: OutputFlag::Json, ..mode };
        let streams = Streams {
            stdout: Box::new(stdout.clone()),
            stderr: Box::new(stderr.clone()),
            size: Box::new(|| None),
            watching: false,
        };
        stories::replay_events(&stories::healthy(), &mut *reporter(mode, streams));
        let last: serde_json::Value = serde_json::from_str(stdout.text().lines().last().unwrap()).unwrap();
        assert_eq!((&last["kind"], &last["outcome"]), (&"Result".into(), &"ValidatedWithoutPersistence".into()));
        assert_eq!(stderr.text(), "");
    }
}
