//! How far the search for the edits has come: a bar on a terminal, and elsewhere a line now and then.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::write_stderr;
use crate::render::term::mode::Progress;
use crate::render::term::text::plural;
use crate::repository::Tools;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A workload is counted when it has been rendered ahead, or else when its edit is planned.
#[derive(Debug)]
pub(super) struct Tally {
    done: AtomicUsize,
    total: usize,
}

impl Tally {
    pub(super) fn new(total: usize) -> Arc<Self> {
        Arc::new(Self { done: AtomicUsize::new(0), total })
    }

    pub(super) fn add_rendered(&self) {
        progress::update(self.done.fetch_add(1, Ordering::Relaxed) + 1, self.total);
    }

    pub(super) fn set_planned(&self, planned: usize) {
        progress::update(self.done.fetch_max(planned, Ordering::Relaxed).max(planned), self.total);
    }

    /// Shows the tally while `work` runs.
    pub(super) async fn during<T>(&self, session: &Session, tools: &Tools, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        if session.mode().progress == Progress::Live {
            return progress::during(session.mode(), "rendering", Some(self.total), work).await;
        }
        loop {
            if let Ok(result) = tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
                return result;
            }
            let done = self.done.load(Ordering::Relaxed);
            let renders = plural(tools.runs.load(Ordering::Relaxed), "render");
            write_stderr(&format!("rendering: {done} of {}, after {renders}\n", plural(self.total, "workload")));
        }
    }
}
