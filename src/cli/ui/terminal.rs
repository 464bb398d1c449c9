//! Sharing of stderr between the live view and a credential plugin. While the plugin runs, the view is cleared; it is
//! then redrawn below the plugin's output.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::cli::environment;
use crate::render::term::live::RESTORE;

/// The live view's writer to stderr, which can be suspended.
#[derive(Clone)]
pub(crate) struct Terminal(Arc<Mutex<State>>);

struct State {
    writer: Box<dyn Write + Send>,
    /// Whether a view is on screen.
    drawn: bool,
    suspended: bool,
}

impl Default for Terminal {
    fn default() -> Self {
        Self::with_writer(environment::current().stderr())
    }
}

impl Terminal {
    fn with_writer(writer: Box<dyn Write + Send>) -> Self {
        Self(Arc::new(Mutex::new(State { writer, drawn: false, suspended: false })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Suspends or resumes the live view.
    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        let mut state = self.lock();
        if is_suspended && state.drawn {
            // Write errors mean that the terminal is gone, so there is nothing to restore.
            let _ = state.writer.write_all(RESTORE.as_bytes()).and_then(|()| state.writer.flush());
            state.drawn = false;
        }
        state.suspended = is_suspended;
    }
}

/// Writes are dropped while suspended. This is safe, because the live view always writes whole frames.
impl Write for Terminal {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let mut state = self.lock();
        if !state.suspended {
            state.writer.write_all(text)?;
            // Every write is a frame, except `RESTORE`, which erases the view.
            state.drawn = text != RESTORE.as_bytes();
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.lock().writer.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::rollout::event::Event;
    use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
    use crate::render::term::live::Live;
    use crate::render::term::sink::Sink;
    use crate::render::{Reporter as _, TICK};

    /// An emulated terminal that the view and a plugin both write to.
    #[derive(Clone)]
    struct FakeTerminal(Arc<Mutex<vt100::Parser>>);

    impl Write for FakeTerminal {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().process(text);
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl FakeTerminal {
        fn text(&self) -> String {
            self.0.lock().unwrap().screen().contents()
        }
    }

    #[test]
    fn the_view_is_suspended_for_a_prompt_and_redrawn_below_it() {
        let mut screen = FakeTerminal(Arc::new(Mutex::new(vt100::Parser::default())));
        let terminal = Terminal::with_writer(Box::new(screen.clone()));
        let mut live = Live::new(Sink::new(Box::new(terminal.clone())), Box::new(|| Some((80, 10))), false);
        let mut now = jiff::Timestamp::UNIX_EPOCH;
        let reason = WaitReason::Lease { workload: "deployment/web".to_owned(), holder: "eve".to_owned() };
        live.event(now, &Event::Waiting { on: Some(WaitingOn { reason, since: now, until: None }) });
        let view = screen.text();
        assert!(view.contains("deployment/web"), "{view}");

        terminal.set_suspended(true);
        assert_eq!(screen.text().trim(), "");
        assert!(!screen.0.lock().unwrap().screen().hide_cursor());
        screen.write_all(b"Password for ann: ").unwrap();
        now += jiff::SignedDuration::from_secs(60);
        live.tick(now);
        assert_eq!(screen.text().trim_end(), "Password for ann:");
        screen.write_all(b"\r\n").unwrap();

        terminal.set_suspended(false);
        live.tick(now + TICK * 20);
        let resumed = screen.text();
        assert!(resumed.starts_with("Password for ann: \n"), "{resumed}");
        assert_eq!(resumed.matches("deployment/web").count(), 1, "{resumed}");
    }
}
