//! A reporter shared by a command, its redraw timer and its signal handler.

use crate::cli::ui::streams::say_not_read;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;

use crate::cli::environment;
use crate::clock::{Clock, CorrectedClock};
use crate::core::rollout::event::Event;
use crate::render::{Reporter, TICK};

pub struct Screen<E = Event> {
    reporter: Arc<Mutex<Box<dyn Reporter<E>>>>,
    clock: CorrectedClock,
    /// Whether the cluster runs inside this process.
    is_embedded: bool,
}

impl<E> Clone for Screen<E> {
    fn clone(&self) -> Self {
        Self { reporter: Arc::clone(&self.reporter), clock: self.clock.clone(), is_embedded: self.is_embedded }
    }
}

impl<E: 'static> Screen<E> {
    /// Names the failed reads first, because the view then owns the terminal.
    pub fn new(reporter: Box<dyn Reporter<E>>, clock: CorrectedClock) -> Self {
        say_not_read();
        Self { reporter: Arc::new(Mutex::new(reporter)), clock, is_embedded: false }
    }

    /// Sets whether the cluster runs inside this process.
    #[must_use]
    pub fn embedded(self, is_embedded: bool) -> Self {
        Self { is_embedded, ..self }
    }

    pub(crate) const fn is_embedded(&self) -> bool {
        self.is_embedded
    }

    /// Locks the reporter. Poisoning is ignored, because the reporter must still restore the terminal after a panic.
    pub fn lock(&self) -> MutexGuard<'_, Box<dyn Reporter<E>>> {
        self.reporter.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn event(&self, at: Timestamp, event: &E) {
        self.lock().event(at, event);
    }

    /// Reports an event with the current time.
    pub(crate) fn report_now(&self, event: &E) {
        self.event(self.clock.now(), event);
    }

    /// Redraws periodically while `work` runs.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let screen = self.clone();
        let ticking = environment::spawn(async move {
            let mut interval = tokio::time::interval(TICK);
            loop {
                interval.tick().await;
                screen.lock().tick(screen.clock.now());
            }
        });
        let result = work.await;
        ticking.abort();
        result
    }

    pub fn finish(&self) -> io::Result<()> {
        self.lock().finish()
    }
}
