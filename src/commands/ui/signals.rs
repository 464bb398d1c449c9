//! Signal handling: the first signal requests a graceful stop, and the second exits immediately.

use std::time::Duration;

use futures::stream::{BoxStream, StreamExt as _};
use tokio::time::Instant;

use super::screen::Screen;
use crate::commands::environment;
use crate::commands::session::write_stderr;
use crate::core::exit::SIGTERM;
use crate::render::term::text::sanitize;

pub(crate) const SIGHUP: i32 = 1;

pub(crate) const STOPPING_NOTICE: &str = "stopping after the requests in flight; a second signal stops at once";

/// On the first signal, reports `notice` and calls `stop`. On the second, prints `exit_message` and exits. With an
/// embedded cluster, the first signal exits.
pub(crate) async fn forward<E: 'static>(screen: Screen<E>, notice: E, stop: impl FnOnce(i32), exit_message: String) {
    let Ok(mut signals) = Signals::listen() else { return };
    let first = signals.next().await;
    if screen.is_embedded() {
        finish_and_exit(&screen, first, EMBEDDED_EXIT_MESSAGE);
    }
    screen.report_now(&notice);
    stop(first);
    let second = signals.next().await;
    finish_and_exit(&screen, second, &exit_message)
}

/// The exit message for an embedded cluster, where a graceful stop has nothing to save.
const EMBEDDED_EXIT_MESSAGE: &str = "stopped; the embedded cluster has shut down, and no real cluster was changed";

/// Exits the demo on a signal, even between runs.
pub(crate) async fn exit_demo_on_signal() {
    let Ok(mut signals) = Signals::listen() else { return };
    let signal = signals.next().await;
    // Give an active run time to restore the terminal and exit first.
    tokio::time::sleep(Duration::from_millis(200)).await;
    exit_with_signal(signal, EMBEDDED_EXIT_MESSAGE)
}

fn finish_and_exit<E: 'static>(screen: &Screen<E>, signal: i32, exit_message: &str) -> ! {
    // Hold the lock, so that nothing draws over the exit message.
    let mut reporter = screen.lock();
    let _ = reporter.finish();
    exit_with_signal(signal, exit_message)
}

/// Prints a message and exits with 128 plus the signal number. SIGHUP counts as SIGTERM.
pub(crate) fn exit_with_signal(signal: i32, exit_message: &str) -> ! {
    write_stderr(&format!("{}\n", sanitize(exit_message)));
    let code = 128 + if signal == SIGHUP { SIGTERM } else { signal };
    environment::current().exit(u8::try_from(code).unwrap_or(u8::MAX))
}

/// Signals within this interval count as one, because timeout(1) signals both the process and its group.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// A debounced stream of termination signals.
pub(crate) struct Signals {
    source: BoxStream<'static, i32>,
    last: Option<Instant>,
}

impl Signals {
    pub(crate) fn listen() -> std::io::Result<Self> {
        Ok(Self { source: environment::current().signals()?, last: None })
    }

    /// Waits for the next signal and returns its number.
    pub(crate) async fn next(&mut self) -> i32 {
        loop {
            let Some(signal) = self.source.next().await else { return std::future::pending().await };
            let now = Instant::now();
            if is_new(self.last, now) {
                self.last = Some(now);
                return signal;
            }
        }
    }
}

fn is_new(last: Option<Instant>, now: Instant) -> bool {
    last.is_none_or(|last| now - last >= DEBOUNCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rapid_signals_count_as_one() {
        let first = Instant::now();
        assert!(is_new(None, first));
        assert!(!is_new(Some(first), first + Duration::from_millis(20)));
        assert!(is_new(Some(first), first + Duration::from_secs(1)));
    }
}
