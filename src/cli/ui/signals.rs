//! Signal handling: the first signal requests a graceful stop, and the second exits immediately.
//!
//! A command line has one listener, from its first call of [`current`] to its end. After that call, every wait must
//! select on the first signal.

use std::convert::Infallible;
use std::io;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::screen::Screen;
use super::streams::write_stderr;
use crate::cli::environment::signals::{SIGHUP, Signals};
use crate::cli::environment::{self, Scope};
use crate::core::base::exit::SIGTERM;
use crate::render::term::text::sanitize;

pub(crate) const STOPPING_NOTICE: &str = "stopping after the requests in flight; a second signal stops at once";

/// The signals of the running command line.
pub(crate) fn current() -> io::Result<Signals> {
    let scope = Scope::current();
    let mut signals = scope.signals.lock().unwrap_or_else(PoisonError::into_inner);
    match &*signals {
        Some(signals) => Ok(signals.clone()),
        None => Ok(signals.insert(Signals::listen()?).clone()),
    }
}

/// Starts a task that exits at the first signal. `None` if signals still end the process by themselves.
pub(crate) fn exit_at_first(message: &'static str) -> Option<JoinHandle<()>> {
    let signals = Scope::current().signals.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
    Some(environment::spawn(async move { exit_with_signal(signals.first().await, message) }))
}

impl Signals {
    /// Runs work that stops by itself at the first signal. Reports `notice` at that signal, and prints `exit_message`
    /// and exits at the second. With an embedded cluster, the first signal exits.
    pub(crate) async fn graceful<E: 'static, T>(
        &self,
        screen: &Screen<E>,
        notice: E,
        exit_message: &str,
        work: impl Future<Output = T>,
    ) -> T {
        let announce = async {
            let first = self.first().await;
            if screen.is_embedded() {
                finish_and_exit(screen, first, EMBEDDED_EXIT_MESSAGE);
            }
            screen.report_now(&notice);
            finish_and_exit(screen, self.second().await, exit_message)
        };
        let result = alongside(announce, work).await;
        // The work may have seen the signal and ended before `announce` was polled again.
        let first = self.received.borrow().first().copied();
        if let Some(signal) = first.filter(|_| screen.is_embedded()) {
            finish_and_exit(screen, signal, EMBEDDED_EXIT_MESSAGE);
        }
        result
    }
}

/// Runs `work`, and `background` until `work` ends.
pub(crate) async fn alongside<T>(background: impl Future<Output = ()>, work: impl Future<Output = T>) -> T {
    let endless = async {
        background.await;
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        never = endless => match never {},
        result = work => result,
    }
}

/// The exit message for an embedded cluster, where a graceful stop has nothing to save.
const EMBEDDED_EXIT_MESSAGE: &str = "stopped; the embedded cluster has shut down, and no real cluster was changed";

/// Exits the demo on a signal, even between runs.
pub(crate) async fn exit_demo_on_signal() {
    let Ok(signals) = current() else { return };
    let signal = signals.first().await;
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
