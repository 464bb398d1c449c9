//! A spinner or progress bar on stderr for every wait that has no live view, such as connecting or planning.
//! A log gets a line now and then instead.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, interval_at};

use super::streams::write_stderr;
use crate::render::TICK;
use crate::render::term::mode::{Mode, Progress};

/// Shorter waits show nothing.
const DELAY: Duration = Duration::from_secs(1);

const LOG_INTERVAL: Duration = Duration::from_secs(20);

tokio::task_local! {
    /// The count of a wait that is logged. Its bar is never drawn.
    static LOGGED: ProgressBar;
}

/// A process has one terminal, so there is at most one bar.
static CURRENT: Mutex<Option<ProgressBar>> = Mutex::new(None);

fn current() -> MutexGuard<'static, Option<ProgressBar>> {
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes the bar when a wait completes or is cancelled.
struct ClearOnDrop;

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        clear();
    }
}

/// Shows `message` on a terminal while `work` runs, with a bar if there is a `total`. Pass `Some(0)` if `work` sets the
/// total later, with [`update`]. Nested calls show nothing. `work` may print only inside [`suspend`], and must call
/// [`clear`] before it reads from the terminal.
pub(crate) async fn during<T>(
    mode: Mode,
    message: &'static str,
    total: Option<usize>,
    work: impl Future<Output = T>,
) -> T {
    let mut work = Box::pin(work);
    if mode.progress == Progress::Plain && LOGGED.try_with(|_| ()).is_err() {
        return logging(message, total, work).await;
    }
    if mode.progress != Progress::Live || current().is_some() {
        return work.await;
    }
    let template = if total.is_some() {
        "{spinner} {msg} {bar:20} {pos}/{len} ({elapsed})"
    } else {
        "{spinner} {msg} ({elapsed})"
    };
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    let bar = ProgressBar::with_draw_target(total.map(|total| total as u64), ProgressDrawTarget::hidden());
    *current() = Some(bar.with_style(style).with_message(message).with_finish(ProgressFinish::AndClear));
    let _guard = ClearOnDrop;
    let mut ticks = interval_at(Instant::now() + DELAY, TICK);
    loop {
        tokio::select! {
            result = &mut work => return result,
            _ = ticks.tick() => draw(),
        }
    }
}

async fn logging<T>(message: &str, total: Option<usize>, work: impl Future<Output = T>) -> T {
    let count = ProgressBar::with_draw_target(total.map(|total| total as u64), ProgressDrawTarget::hidden());
    let began = Instant::now();
    let mut work = std::pin::pin!(LOGGED.scope(count.clone(), work));
    loop {
        if let Ok(result) = tokio::time::timeout(LOG_INTERVAL, &mut work).await {
            return result;
        }
        if !count.is_finished() {
            let total = count.length().filter(|total| *total > 0);
            let done = total.map_or_default(|total| format!(": {} of {total}", count.position()));
            write_stderr(&format!("{message}{done} ({}s)\n", began.elapsed().as_secs()));
        }
    }
}

fn counted() -> Option<ProgressBar> {
    LOGGED.try_with(Clone::clone).ok().or_else(|| current().clone())
}

fn draw() {
    if let Some(bar) = &*current() {
        if bar.is_hidden() {
            bar.set_draw_target(ProgressDrawTarget::stderr());
        }
        bar.tick();
    }
}

/// Counts one item of the total as done.
pub(crate) fn advance() {
    if let Some(bar) = counted() {
        bar.inc(1);
    }
}

/// Sets the position of a bar whose total is not known in advance.
pub(crate) fn update(done: usize, total: usize) {
    if let Some(bar) = counted() {
        bar.set_length(total as u64);
        bar.set_position(done as u64);
    }
}

/// Removes the bar, for example before a prompt.
pub(crate) fn clear() {
    // Dropping the bar erases it (`ProgressFinish::AndClear`).
    current().take();
    let _ = LOGGED.try_with(ProgressBar::finish);
}

/// Hides the bar while `print` writes to the terminal.
pub(crate) fn suspend(print: impl FnOnce()) {
    match &*current() {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::render::term::mode::OutputFlag;

    #[tokio::test(start_paused = true)]
    async fn a_dropped_wait_clears_its_bar() {
        let mode =
            Mode { progress: Progress::Live, output: OutputFlag::Text, color_stdout: false, color_stderr: false };
        let mut wait = Box::pin(during(mode, "waiting", None, std::future::pending::<()>()));
        assert!(wait.as_mut().now_or_never().is_none());
        assert!(current().is_some());
        drop(wait);
        assert!(current().is_none());
    }
}
