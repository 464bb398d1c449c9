//! Output rendering. The live view, plain lines, JSON Lines and the summary all consume the same event stream.
//!
//! Nothing here reads the cluster, the environment or the clock, or makes decisions about a run. Text from the cluster
//! must pass through `term::text::sanitize` before it reaches a terminal.

pub(crate) mod adopt;
pub(crate) mod analysis;
mod command_label;
pub(crate) mod commit_message;
pub(crate) mod connection_flags;
pub(crate) mod control;
pub(crate) mod decreases;
pub(crate) mod deploy;
pub(crate) mod eviction;
pub(crate) mod fleet;
pub(crate) mod followup;
pub(crate) mod format;
pub(crate) mod persist;
pub(crate) mod plan;
pub(crate) mod pools;
pub(crate) mod preflight;
pub(crate) mod prompt;
pub(crate) mod pull_request;
pub(crate) mod recommend;
pub(crate) mod report;
pub(crate) mod respond;
pub(crate) mod review;
pub(crate) mod rollout;
mod spreadsheet;
pub(crate) mod states;
pub(crate) mod status;
pub(crate) mod term;
mod usage;
pub(crate) mod value_change;

#[cfg(test)]
mod escaping_tests;
#[cfg(test)]
mod event_fixtures;
#[cfg(test)]
mod record_fixtures;

use std::io::{self, Write};
use std::time::Duration;

use jiff::Timestamp;

use self::connection_flags::ConnectionFlags;
use self::format::json::Json;
use self::rollout::caveats::Detail;
use self::rollout::plain::Plain;
use self::rollout::summary::{Place, Summary};
use self::rollout::view_model::{Position, RunViewModel};
use self::term::diagnostic::Said;
use self::term::live::{Live, LiveView, SizeFn};
use self::term::mode::{Mode, OutputFlag, Progress};
use self::term::sink::Sink;
use crate::core::rollout::event::Event;
use crate::render::format::json::FailureSource;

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
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The output streams.
pub struct Streams {
    /// Results: the summary, or the JSON lines of `-o json`.
    pub stdout: Box<dyn Write + Send>,
    /// The width of stdout, or `usize::MAX`.
    pub stdout_columns: usize,
    /// What a result need not repeat. It is empty if stdout is redirected, because the result then stands alone.
    pub said: Said,
    /// Progress output.
    pub stderr: Box<dyn Write + Send>,
    /// Returns the size of the terminal behind stderr.
    pub size: SizeFn,
    /// Set if this process only watches a run that another process drives.
    pub watching: bool,
    /// `-o wide` was given.
    pub is_wide: bool,
    /// The flags that suggested commands repeat.
    pub flags: ConnectionFlags,
    pub failures: FailureSource,
}

/// The reporter of a run.
pub(crate) fn reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter> {
    reporter_at(None, mode, streams)
}

/// The reporter of a run that may be one of a sequence.
pub(crate) fn reporter_at(position: Option<Position>, mode: Mode, streams: Streams) -> Box<dyn Reporter> {
    let mut view = RunViewModel::new(streams.watching, streams.flags.clone());
    view.position = position;
    let flags = streams.flags.clone();
    let detail = Detail::new(streams.is_wide, (streams.size)().map_or(usize::MAX, |(columns, _)| usize::from(columns)));
    let place = Place { columns: streams.stdout_columns, said: streams.said.clone(), position };
    select_reporter(mode, streams, view, Plain::new, Json::new, |sink| {
        Summary::new(sink, mode.color_stdout, flags, detail).at(place)
    })
}

/// Combines the progress output and the result output that `mode` selects.
fn select_reporter<E, V, P, J, S>(
    mode: Mode,
    streams: Streams,
    view: V,
    plain: impl FnOnce(Sink, ConnectionFlags) -> P,
    json: impl Fn(Sink, FailureSource) -> J,
    summary: impl FnOnce(Sink) -> S,
) -> Box<dyn Reporter<E>>
where
    E: 'static,
    V: LiveView<Event = E> + 'static,
    P: Reporter<E> + 'static,
    J: Reporter<E> + 'static,
    S: Reporter<E> + 'static,
{
    let (stdout, stderr) = (Sink::new(streams.stdout), Sink::new(streams.stderr));
    let output: Box<dyn Reporter<E>> = match mode.output {
        OutputFlag::Text => Box::new(summary(stdout)),
        OutputFlag::Json => Box::new(json(stdout, streams.failures.clone())),
    };
    let progress: Box<dyn Reporter<E>> = match mode.progress {
        Progress::Live => Box::new(Live::of(view, stderr, streams.size, mode.color_stderr)),
        Progress::Plain => Box::new(plain(stderr, streams.flags)),
        Progress::Json => Box::new(json(stderr, streams.failures)),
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
        // Finish both reporters even if the first one fails.
        let first = self.0.finish();
        self.1.finish().and(first)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::event_fixtures::{self, EventScript, SharedBuffer};
    use super::*;

    #[rstest]
    #[case("healthy", &event_fixtures::healthy())]
    #[case("deferred", &event_fixtures::deferred())]
    #[case("rolled_back", &event_fixtures::rolled_back())]
    #[case("many", &event_fixtures::large_run_in_progress(500))]
    fn plain(#[case] name: &str, #[case] script: &EventScript) {
        let buffer = SharedBuffer::default();
        event_fixtures::replay_events(
            script,
            &mut Plain::new(Sink::new(Box::new(buffer.clone())), ConnectionFlags::default()),
        );
        insta::assert_snapshot!(format!("plain_{name}"), buffer.text());
    }

    #[rstest]
    #[case("deferred", &event_fixtures::deferred())]
    #[case("rolled_back", &event_fixtures::rolled_back())]
    fn json(#[case] name: &str, #[case] script: &EventScript) {
        let buffer = SharedBuffer::default();
        event_fixtures::replay_events(
            script,
            &mut Json::new(Sink::new(Box::new(buffer.clone())), FailureSource::default()),
        );
        for line in buffer.text().lines() {
            let value: serde_json::Value = serde_json::from_str(line).unwrap();
            assert!(value["at"].is_string() && value["kind"].is_string(), "{line}");
        }
        insta::assert_snapshot!(format!("json_{name}"), buffer.text());
    }

    #[rstest]
    #[case("healthy", &event_fixtures::healthy())]
    #[case("deferred", &event_fixtures::deferred())]
    #[case("rolled_back", &event_fixtures::rolled_back())]
    fn summary(#[case] name: &str, #[case] script: &EventScript) {
        let buffer = SharedBuffer::default();
        event_fixtures::replay_events(
            script,
            &mut Summary::new(
                Sink::new(Box::new(buffer.clone())),
                false,
                ConnectionFlags::default(),
                Detail::Brief(usize::MAX),
            ),
        );
        insta::assert_snapshot!(format!("summary_{name}"), buffer.text());
    }

    /// Every line fits the terminal, except commands, which must stay copyable.
    #[rstest]
    #[case::healthy("healthy", &event_fixtures::healthy())]
    #[case::interrupted("interrupted", &event_fixtures::deferred())]
    #[case::failed("failed", &event_fixtures::rolled_back())]
    #[case::many("many", &event_fixtures::large_run_validated(500))]
    fn wrapped_summary(#[case] name: &str, #[case] script: &EventScript, #[values(80, 140)] columns: usize) {
        let buffer = SharedBuffer::default();
        event_fixtures::replay_events(
            script,
            &mut Summary::new(
                Sink::new(Box::new(buffer.clone())),
                false,
                ConnectionFlags::default(),
                Detail::Brief(usize::MAX),
            )
            .at(Place { columns, ..Place::default() }),
        );
        let text = buffer.text();
        let prose = text.lines().filter(|line| !line.contains("  kubectl "));
        let too_wide = prose.filter(|line| term::text::width(line) > columns);
        assert_eq!(too_wide.collect::<Vec<_>>(), [""; 0]);
        insta::assert_snapshot!(format!("wrapped_summary_{name}_{columns}"), text);
    }

    #[test]
    fn plain_lines_show_the_lease_holder_and_the_time_left() {
        let (buffer, started) = (SharedBuffer::default(), Timestamp::UNIX_EPOCH);
        let mut plain = Plain::new(Sink::new(Box::new(buffer.clone())), ConnectionFlags::default());
        plain.tick(started);
        plain.event(started, &event_fixtures::lease_wait_event("ann@laptop (pid 7)", started));
        for second in 1..=59 {
            plain.tick(started + jiff::SignedDuration::from_secs(second));
        }
        let held = "deployment/payments is locked by ann@laptop (pid 7); waiting for its lease to expire";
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
            failures: FailureSource::default(),
            stdout_columns: usize::MAX,
            said: Said::default(),
            stdout: Box::new(stdout.clone()),
            stderr: Box::new(stderr.clone()),
            size: Box::new(|| None),
            watching: false,
            is_wide: false,
            flags: ConnectionFlags::default(),
        };
        event_fixtures::replay_events(&event_fixtures::healthy(), &mut *reporter(mode, streams));
        assert!(
            stdout.text().starts_with("✔ 11 pods now have a CPU request of 250m and a memory limit of 256Mi\n"),
            "{}",
            stdout.text()
        );
        assert!(stderr.text().lines().all(|line| line.starts_with("2026-03-01T10:0")), "{}", stderr.text());

        let (stdout, stderr) = (SharedBuffer::default(), SharedBuffer::default());
        let mode = Mode { progress: Progress::Quiet, output: OutputFlag::Json, ..mode };
        let streams = Streams {
            failures: FailureSource::default(),
            stdout_columns: usize::MAX,
            said: Said::default(),
            stdout: Box::new(stdout.clone()),
            stderr: Box::new(stderr.clone()),
            size: Box::new(|| None),
            watching: false,
            is_wide: false,
            flags: ConnectionFlags::default(),
        };
        event_fixtures::replay_events(&event_fixtures::healthy(), &mut *reporter(mode, streams));
        let last: serde_json::Value = serde_json::from_str(stdout.text().lines().last().unwrap()).unwrap();
        assert_eq!((&last["kind"], &last["outcome"]), (&"Result".into(), &"ValidatedWithoutPersistence".into()));
        assert_eq!(stderr.text(), "");
    }

    #[test]
    fn no_notice_follows_the_json_result() {
        let buffer = SharedBuffer::default();
        let mut reporter = Json::new(Sink::new(Box::new(buffer.clone())), FailureSource::default());
        let notice = Event::Notice { level: crate::core::base::level::Level::Info, message: "stopping".into() };
        let mut script = event_fixtures::rolled_back();
        script.emit(notice.clone());
        event_fixtures::replay_events(&script, &mut reporter);
        reporter.event(Timestamp::UNIX_EPOCH, &notice);
        let output = buffer.text();
        assert!(output.lines().nth_back(1).unwrap().contains("stopping"), "{output}");
        assert!(output.lines().next_back().unwrap().contains(r#""kind":"Result""#), "{output}");
    }
}
