//! The one listener for the signals of a command line.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::StreamExt as _;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cli::environment;
use crate::core::base::exit::SIGTERM;
use crate::core::record::run::outcome::StopReason;
use crate::engine::Shutdown;
use crate::error::{CommandError, CommandResult, ErrorKind};

pub(crate) const SIGHUP: i32 = 1;

/// The signals that the command line has received.
#[derive(Clone)]
pub(crate) struct Signals {
    /// Requested at the first signal.
    pub shutdown: Shutdown,
    pub received: Arc<watch::Sender<Vec<i32>>>,
}

impl Signals {
    pub(crate) fn listen() -> io::Result<Self> {
        let (mut source, mut last) = (environment::current().signals()?, None);
        let signals = Self { shutdown: Shutdown::default(), received: Arc::default() };
        let Self { shutdown, received } = signals.clone();
        environment::spawn(async move {
            while let Some(signal) = source.next().await {
                let now = Instant::now();
                if is_new(last, now) {
                    last = Some(now);
                    received.send_modify(|received| received.push(signal));
                    shutdown.request(StopReason::Interrupted { signal });
                }
            }
        });
        Ok(signals)
    }

    /// The number of the first signal. Returns at once if it has already arrived.
    pub(crate) async fn first(&self) -> i32 {
        self.nth(0).await
    }

    pub(crate) async fn second(&self) -> i32 {
        self.nth(1).await
    }

    async fn nth(&self, index: usize) -> i32 {
        let mut received = self.received.subscribe();
        received.wait_for(|received| received.len() > index).await.map_or(SIGTERM, |received| received[index])
    }

    /// Runs work that changes nothing, and fails with `message` at the first signal.
    pub(crate) async fn interruptible<T>(&self, message: &str, work: impl Future<Output = T>) -> CommandResult<T> {
        tokio::select! {
            biased;
            signal = self.first() => Err(CommandError::from_message(ErrorKind::from_signal(signal), message)),
            result = work => Ok(result),
        }
    }
}

/// Signals within this interval count as one, because timeout(1) signals both the process and its group.
const DEBOUNCE: Duration = Duration::from_millis(500);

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
