//! The request to stop a command or one of its runs. It keeps its first reason and time, so no wait can miss it.
//!
//! After a signal, kapr waits for pending responses and releases the lease. A second signal, more than half a second
//! later, exits at once.
//!
//! A signal or `--timeout` also ends a command during an outage: within about 15 s, or a minute if the workload is held
//! for an adoption. If a patch is still unanswered then, the lease is left to expire, so that the next process cannot
//! race it. Each run has the whole `--timeout`, counted from the end of its preflight, which may itself take 30 s
//! longer than that. With several workloads, the preflight includes the workload's part of the plan.

use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use tokio::sync::watch;
use tokio::time::Instant;

use super::sleep_until_deadline;
use crate::core::record::run::outcome::StopReason;

type Request = Option<(Instant, StopReason)>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Shutdown {
    own: Arc<watch::Sender<Request>>,
    /// The requests of the enclosing scopes, which stop this one too.
    inherited: Vec<Arc<watch::Sender<Request>>>,
    /// When `--timeout` expires.
    deadline: Option<Instant>,
}

impl Shutdown {
    /// A scope that also stops after `timeout`. Stopping it leaves this one running.
    #[must_use]
    pub(crate) fn child(&self, timeout: Option<Duration>) -> Self {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let deadline = deadline.into_iter().chain(self.deadline).min();
        Self { own: Arc::default(), inherited: self.senders().cloned().collect(), deadline }
    }

    /// Does nothing if a stop was already requested.
    pub(crate) fn request(&self, reason: StopReason) {
        self.own.send_if_modified(|request| request.is_none() && request.replace((Instant::now(), reason)).is_none());
    }

    /// Why to stop, if that was requested.
    pub(crate) fn reason(&self) -> Option<StopReason> {
        self.first_request().map(|(_, reason)| reason)
    }

    /// Why to stop, if that was requested at least `grace` ago.
    pub(crate) fn overdue_reason(&self, grace: Duration) -> Option<StopReason> {
        self.first_request().filter(|(at, _)| at.elapsed() >= grace).map(|(_, reason)| reason)
    }

    /// Waits until a stop is requested. Returns at once if it already is.
    pub(crate) async fn requested(&self) -> StopReason {
        let mut receivers = self.senders().map(|sender| sender.subscribe()).collect::<Vec<_>>();
        loop {
            if let Some(reason) = self.reason() {
                return reason;
            }
            tokio::select! {
                biased;
                _ = select_all(receivers.iter_mut().map(|receiver| Box::pin(receiver.changed()))) => {}
                () = sleep_until_deadline(self.deadline) => {}
            }
        }
    }

    /// Runs `work`, unless a stop is requested first.
    pub(crate) async fn unless_requested<T>(&self, work: impl Future<Output = T>) -> Result<T, StopReason> {
        tokio::select! {
            biased;
            reason = self.requested() => Err(reason),
            result = work => Ok(result),
        }
    }

    /// Runs `work`, and abandons it once it has continued for `grace` while a stop is requested.
    pub(crate) async fn within<T>(&self, grace: Duration, work: impl Future<Output = T>) -> Result<T, StopReason> {
        let overdue = async {
            let reason = self.requested().await;
            tokio::time::sleep(grace).await;
            reason
        };
        tokio::select! {
            biased;
            result = work => Ok(result),
            reason = overdue => Err(reason),
        }
    }

    fn senders(&self) -> impl Iterator<Item = &Arc<watch::Sender<Request>>> {
        self.inherited.iter().chain([&self.own])
    }

    fn first_request(&self) -> Request {
        let expired = self.deadline.filter(|deadline| Instant::now() >= *deadline).map(|at| (at, StopReason::TimedOut));
        self.senders().filter_map(|sender| sender.borrow().clone()).chain(expired).min_by_key(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGTERM: StopReason = StopReason::Interrupted { signal: 15 };
    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_request_reaches_later_scopes_and_a_timeout_only_its_own() {
        let command = Shutdown::default();
        let first_run = command.child(Some(SECOND));
        assert_eq!(first_run.requested().await, StopReason::TimedOut);
        assert_eq!(command.reason(), None);

        tokio::time::advance(SECOND).await;
        command.request(SIGTERM);
        command.request(StopReason::Interrupted { signal: 2 });
        assert_eq!(command.child(None).unless_requested(async {}).await, Err(SIGTERM));
        assert_eq!(first_run.reason(), Some(StopReason::TimedOut));
    }

    #[tokio::test(start_paused = true)]
    async fn work_gets_its_grace_also_after_the_request() {
        let shutdown = Shutdown::default();
        shutdown.request(SIGTERM);
        assert_eq!(shutdown.within(SECOND * 2, tokio::time::sleep(SECOND)).await, Ok(()));
        assert_eq!(shutdown.within(SECOND * 2, tokio::time::sleep(SECOND * 3)).await, Err(SIGTERM));
    }
}
