//! The live view, redrawn in place on stderr.
//!
//! The cursor rests at the top of the view, so a redraw overwrites the old lines and erases the rest without counting
//! them. That survives a terminal resize that rewraps lines, and output from other writers. Progress bar libraries
//! count lines back from the bottom, which breaks in both cases.

use std::fmt::Write as _;
use std::io;

use anstream::adapter::strip_str;
use jiff::{SignedDuration, Timestamp};

use super::diagnostic::Diagnostic;
use super::sink::Sink;
use super::text;
use crate::core::rollout::event::Event;
use crate::render::Reporter;
use crate::render::rollout::view_model::RunViewModel;

/// Returns the terminal's columns and rows, if known. Called before each draw.
pub(crate) type SizeFn = Box<dyn Fn() -> Option<(u16, u16)> + Send>;

/// A view model that folds events into lines.
pub(crate) trait LiveView: Send {
    type Event;

    fn apply(&mut self, at: Timestamp, event: &Self::Event);

    /// At most `height` lines of at most `width` columns, as they are at `now`.
    fn lines(&self, width: usize, height: usize, now: Timestamp, colored: bool) -> Vec<String>;

    /// Whether the summary replaces the view after this event.
    fn ends_with(event: &Self::Event) -> bool;

    /// What remains on the terminal above the summary.
    fn lasting_warnings(&self) -> Vec<Diagnostic> {
        Vec::new()
    }
}

impl LiveView for RunViewModel {
    type Event = Event;

    fn apply(&mut self, at: Timestamp, event: &Event) {
        self.apply(at, event);
    }

    fn lines(&self, width: usize, height: usize, now: Timestamp, colored: bool) -> Vec<String> {
        self.lines(width, height, now, colored)
    }

    fn ends_with(event: &Event) -> bool {
        matches!(event, Event::Result(_))
    }

    fn lasting_warnings(&self) -> Vec<Diagnostic> {
        self.warnings().cloned().map(Diagnostic::warning).collect()
    }
}

/// The reporter that draws a `LiveView` on the terminal.
pub(crate) struct Live<V = RunViewModel> {
    sink: Sink,
    size: SizeFn,
    colored: bool,
    view: V,
    last_draw: Option<Timestamp>,
    /// The width of each line in the last draw.
    widths: Vec<usize>,
    /// An event arrived since the last draw.
    dirty: bool,
    /// The view was cleared and is not drawn again.
    closed: bool,
}

/// The minimum interval between draws.
const MIN_DRAW_INTERVAL: SignedDuration = SignedDuration::from_millis(100);
/// The maximum interval between draws, to keep ages current.
const MAX_DRAW_INTERVAL: SignedDuration = SignedDuration::from_secs(1);
/// The fallback terminal size.
const DEFAULT_SIZE: (u16, u16) = (80, 24);

const HIDE_CURSOR: &str = "\x1b[?25l";
/// Synchronized output. Terminals without support ignore it.
const BEGIN_UPDATE: &str = "\x1b[?2026h";
const END_UPDATE: &str = "\x1b[?2026l";
/// Moves the cursor to the top left corner of the screen.
const HOME: &str = "\x1b[H";
const ERASE_LINE: &str = "\x1b[K";
const ERASE_BELOW: &str = "\x1b[J";

/// Erases the view and shows the cursor. Write it to stderr before exiting without unwinding.
pub(crate) const RESTORE: &str = "\r\x1b[J\x1b[?2026l\x1b[?25h";

#[cfg(test)]
impl Live {
    pub(crate) fn new(sink: Sink, size: SizeFn, colored: bool) -> Self {
        Self::of(RunViewModel::default(), sink, size, colored)
    }
}

impl<V: LiveView> Live<V> {
    fn draw_if_due(&mut self, now: Timestamp) {
        let interval = if self.dirty { MIN_DRAW_INTERVAL } else { MAX_DRAW_INTERVAL };
        if !self.closed && self.last_draw.is_none_or(|last| now.duration_since(last) >= interval) {
            self.draw(now);
        }
    }

    fn draw(&mut self, now: Timestamp) {
        let (columns, rows) = (self.size)().filter(|(c, r)| *c > 0 && *r > 0).unwrap_or(DEFAULT_SIZE);
        // Leave one column and one row free: a full last column wraps in some terminals, and a full screen scrolls.
        let (width, height) = (usize::from(columns) - 1, usize::from(rows) - 1);
        let lines = self.view.lines(width, height, now, self.colored);
        if lines.is_empty() {
            return;
        }
        let home = if self.overflows(usize::from(columns), usize::from(rows)) { HOME } else { "\r" };
        let mut out = format!("{BEGIN_UPDATE}{HIDE_CURSOR}{home}");
        for (i, line) in lines.iter().enumerate() {
            let _ = write!(out, "{}{line}{ERASE_LINE}", if i == 0 { "" } else { "\r\n" });
        }
        out.push_str(ERASE_BELOW);
        if lines.len() > 1 {
            // Move the cursor up to the first line.
            let _ = write!(out, "\x1b[{}A", lines.len() - 1);
        }
        let _ = write!(out, "\r{END_UPDATE}");
        self.sink.write(&out);
        self.widths = lines.iter().map(|line| text::width(&strip_str(line).to_string())).collect();
        self.last_draw = Some(now);
        self.dirty = false;
    }
}

impl<V> Live<V> {
    /// A live view of any view model.
    pub(crate) fn of(view: V, sink: Sink, size: SizeFn, colored: bool) -> Self {
        Self { sink, size, colored, view, last_draw: None, widths: Vec::new(), dirty: false, closed: false }
    }

    /// Whether the last draw, rewrapped at the new width, exceeds the screen. Its top has then scrolled away and the
    /// cursor position is unknown, so the whole screen is redrawn.
    fn overflows(&self, columns: usize, rows: usize) -> bool {
        self.widths.iter().map(|width| width.div_ceil(columns).max(1)).sum::<usize>() > rows
    }

    fn clear(&mut self) {
        if self.last_draw.take().is_some() {
            self.sink.write(RESTORE);
        }
        self.closed = true;
    }
}

impl<V: LiveView> Reporter<V::Event> for Live<V> {
    fn event(&mut self, at: Timestamp, event: &V::Event) {
        self.view.apply(at, event);
        self.dirty = true;
        if V::ends_with(event) {
            // The summary replaces the view.
            self.clear();
            let columns = (self.size)().map_or(usize::MAX, |(columns, _)| usize::from(columns));
            for warning in self.view.lasting_warnings() {
                self.sink.write(&warning.wrap(columns).replace('\n', "\r\n"));
            }
        } else {
            self.draw_if_due(at);
        }
    }

    fn tick(&mut self, now: Timestamp) {
        self.draw_if_due(now);
    }

    fn finish(&mut self) -> io::Result<()> {
        self.clear();
        self.sink.finish()
    }
}

impl<V> Drop for Live<V> {
    /// A panic or an early return must not leave a terminal without a cursor.
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::render::event_fixtures::{self, EventScript, SharedBuffer};

    /// A live view on an emulated terminal.
    struct TestTerminal {
        live: Live,
        output: SharedBuffer,
        processed_bytes: usize,
        size: Arc<Mutex<(u16, u16)>>,
        terminal: vt100::Parser,
    }

    impl TestTerminal {
        fn new(columns: u16, rows: u16) -> Self {
            let (output, size) = (SharedBuffer::default(), Arc::new(Mutex::new((columns, rows))));
            let shared_size = Arc::clone(&size);
            let live = Live::new(
                Sink::new(Box::new(output.clone())),
                Box::new(move || Some(*shared_size.lock().unwrap())),
                false,
            );
            Self {
                live,
                output,
                processed_bytes: 0,
                size,
                terminal: vt100::Parser::new(rows.try_into().unwrap(), columns.try_into().unwrap(), 100),
            }
        }

        fn resize(&mut self, columns: u16, rows: u16) {
            *self.size.lock().unwrap() = (columns, rows);
            self.terminal.screen_mut().set_size(rows.try_into().unwrap(), columns.try_into().unwrap());
        }

        fn replay(&mut self, script: &EventScript) {
            for (at, event) in &script.events {
                self.live.event(*at, event);
            }
        }

        /// Feeds the view's new output to the emulator.
        fn process_output(&mut self) {
            let text = self.output.text();
            self.terminal.process(&text.as_bytes()[self.processed_bytes..]);
            self.processed_bytes = text.len();
        }

        /// The visible screen contents.
        fn screen(&mut self) -> String {
            self.process_output();
            self.terminal.screen().contents()
        }
    }

    fn run_without_result() -> EventScript {
        let mut script = event_fixtures::deferred();
        script.events.pop();
        script
    }

    #[test]
    fn the_first_event_is_drawn_at_once_and_the_rest_in_place() {
        let script = run_without_result();
        let mut term = TestTerminal::new(80, 24);
        term.live.event(script.events[0].0, &script.events[0].1);
        assert!(term.screen().starts_with("░░░"), "{}", term.screen());
        term.replay(&script);
        term.live.tick(script.now());
        let screen = term.screen();
        assert_eq!(screen.matches("deployment/payments").count(), 1, "{screen}");
        assert!(screen.contains("waiting at most 8m25s more for node capacity"), "{screen}");
        assert!(term.terminal.screen().hide_cursor());
    }

    #[test]
    fn the_lease_holder_is_shown_before_the_run_starts() {
        let (mut term, started) = (TestTerminal::new(80, 24), Timestamp::UNIX_EPOCH);
        let after = |seconds| started + SignedDuration::from_secs(seconds);
        term.live.event(started, &event_fixtures::lease_wait_event("ann@laptop (pid 7)", started));
        let held = "◷ deployment/payments is locked by ann@laptop (pid 7); waiting for its lease to\n  expire";
        assert!(term.screen().starts_with(&format!("{held} (at most 60s more)")), "{}", term.screen());
        term.live.tick(after(50));
        assert!(term.screen().starts_with(&format!("{held} (at most 10s more)")), "{}", term.screen());
        term.live.event(after(60), &Event::Waiting { on: None });
        term.live.event(after(61), &run_without_result().events[0].1);
        assert!(term.screen().starts_with("░░░"), "{}", term.screen());
        assert!(!term.screen().contains("is locked by"), "{}", term.screen());
    }

    #[test]
    fn a_resized_terminal_is_redrawn() {
        let script = run_without_result();
        let mut term = TestTerminal::new(140, 40);
        term.replay(&script);
        term.process_output();
        for (i, (columns, rows)) in [(60, 20), (100, 10), (80, 24)].into_iter().enumerate() {
            term.resize(columns, rows);
            // The ticks are more than `MAX_DRAW_INTERVAL` apart, so that each one draws.
            term.live.tick(script.now() + SignedDuration::from_secs(2 * i64::try_from(i).unwrap()));
            let screen = term.screen();
            assert_eq!(screen.matches("deployment/payments").count(), 1, "{screen}");
            assert_eq!(screen.matches("2/11 pods · step 2/4").count(), 1, "{screen}");
        }
    }

    #[test]
    fn a_window_that_is_too_small_for_the_old_block_is_cleared() {
        let mut term = TestTerminal::new(80, 24);
        let script = run_without_result();
        term.replay(&script);
        term.process_output();
        // Emulate a terminal that keeps the last lines, moving the top of the view and the cursor.
        term.resize(80, 10);
        term.terminal.process(b"\x1b[5;9H");
        term.live.tick(script.now());
        let screen = term.screen();
        assert!(screen.starts_with("███░"), "{screen}");
        assert_eq!(screen.matches("deployment/payments").count(), 1, "{screen}");
    }

    #[test]
    fn output_of_other_writers_stays_above_the_view() {
        let script = run_without_result();
        let mut term = TestTerminal::new(80, 24);
        term.replay(&script);
        term.process_output();
        term.terminal.process(b"warning from elsewhere\x1b[K\r\n");
        term.live.tick(script.now());
        let screen = term.screen();
        assert!(screen.starts_with("warning from elsewhere\n███░"), "{screen}");
        assert_eq!(screen.matches("deployment/payments").count(), 1, "{screen}");
    }

    #[test]
    fn the_result_clears_the_view_and_restores_the_cursor() {
        let mut term = TestTerminal::new(80, 24);
        term.replay(&event_fixtures::deferred());
        term.live.finish().unwrap();
        let screen = term.screen();
        assert!(screen.starts_with("Warning: 1 pod is not eligible"), "warnings must remain: {screen}");
        assert!(!screen.contains("deployment/payments"), "{screen}");
        assert!(!term.terminal.screen().hide_cursor());
    }

    #[test]
    fn dropping_the_view_restores_the_cursor() {
        let mut term = TestTerminal::new(80, 24);
        term.replay(&run_without_result());
        // The assignment drops the old view.
        term.live = Live::new(Sink::new(Box::new(SharedBuffer::default())), Box::new(|| None), false);
        assert_eq!(term.screen().trim(), "");
        assert!(!term.terminal.screen().hide_cursor());
    }

    #[test]
    fn draws_are_limited_to_ten_per_second() {
        let mut script = EventScript::begin(10_000, "100%");
        let pods = script.step(0);
        let mut term = TestTerminal::new(80, 24);
        term.replay(&script);
        let started = script.now();
        for (i, pod) in pods.enumerate() {
            let event = crate::core::rollout::event::PodEvent {
                name: EventScript::name(pod),
                node: None,
                step: 0,
                state: crate::core::record::run::pod_state::PodState::Ready,
                message: String::new(),
                restoring: false,
            };
            let at = started + SignedDuration::from_micros(100 * i64::try_from(i).unwrap());
            term.live.event(at, &Event::Pod(event));
        }
        let draws = term.output.text().matches(BEGIN_UPDATE).count();
        assert!((9..=11).contains(&draws), "{draws} draws in a second");
    }
}
