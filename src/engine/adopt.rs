//! The adoption loop: read the state, get the next write from the core, perform it.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::iter;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::Instant;

use super::keep::clear;
use crate::clock::Clock;
use crate::cluster::adoptions::Wrote;
use crate::cluster::{Cluster, ClusterError};
use crate::core::adopt::{
    Adoption, Answer, Awaited, Begun, Next, Order, Scene, Task, Write, begin, disown_strategy, next, preview, undo,
    unpause,
};

/// How long to wait for a controller. It normally reacts within a second.
const PATIENCE: Duration = Duration::from_mins(1);

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The poll interval while a manifest is awaited, which can take minutes for hundreds of workloads.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The delay before a failed request is retried.
const RETRY: Duration = Duration::from_secs(2);

/// How long failing reads are retried. After that, `resume` has to release the workload.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(10);

/// The same after a cancellation, when the user is waiting for the command to end.
const CANCELLED_OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of pod patches in flight.
const AT_ONCE: usize = 16;

/// An adoption needs at most five rounds of writes. Many more mean that a controller or a webhook reverts them.
const MAX_ROUNDS: usize = 20;

/// Tells the deploy command when the workload is held and applying its manifest is safe.
#[derive(Clone, Debug)]
pub struct Door {
    /// Whether applying the manifest is safe; `None` until that is known.
    shut: watch::Sender<Option<bool>>,
    let_go: watch::Sender<bool>,
}

impl Default for Door {
    fn default() -> Self {
        Self { shut: watch::Sender::new(None), let_go: watch::Sender::new(false) }
    }
}

impl Door {
    /// Waits until it is known whether applying the manifest replaces no pod.
    pub async fn is_shut(&self) -> bool {
        self.shut.subscribe().wait_for(Option::is_some).await.is_ok_and(|shut| *shut == Some(true)) && !self.is_let_go()
    }

    /// Only the first call has an effect.
    pub fn answer(&self, is_shut: bool) {
        self.shut.send_if_modified(|shut| shut.is_none() && shut.replace(is_shut).is_none());
    }

    /// Cancels the wait for the manifest.
    pub fn let_go(&self) {
        self.let_go.send_replace(true);
    }

    pub fn is_let_go(&self) -> bool {
        *self.let_go.borrow()
    }
}

/// Executes the tasks of an adoption.
pub(super) struct Hands<'a, C> {
    pub cluster: &'a C,
    pub clock: &'a dyn Clock,
    pub door: &'a Door,
}

impl<C: Cluster + Sync> Hands<'_, C> {
    pub async fn carry_out(&self, order: &Order) -> Answer {
        match &order.task {
            Task::Begin { until } => self.begin(order, *until).await,
            Task::Undo(earlier) => self.undo(order, earlier).await,
            Task::Perform(adoption) => {
                let answer = match self.perform(order, adoption).await {
                    Answer::Stuck(why) if adoption.undoes => self.force_release(order, adoption, why).await,
                    answer => answer,
                };
                if !adoption.strategy.is_null() && !matches!(answer, Answer::Stuck(_) | Answer::NotDelivered) {
                    // Best effort: the only consequence of a failure is a conflict that names its own remedy.
                    let _ = self
                        .write_until_done(order, |seen| disown_strategy(seen, self.cluster.workload_manager()))
                        .await;
                }
                answer
            }
        }
    }

    async fn begin(&self, order: &Order, until: Option<Timestamp>) -> Answer {
        // A persistence policy would mutate the template too. For a user who cannot list policies, the dry run detects
        // it.
        if let Err(error @ ClusterError::Unknown { .. }) = clear(self.cluster, &order.workload).await {
            return Answer::Refused(error.to_string());
        }
        self.begun(order, |seen| Some(begin(seen, &order.values, until))).await
    }

    async fn undo(&self, order: &Order, earlier: &Adoption) -> Answer {
        self.begun(order, |seen| undo(earlier, seen)).await
    }

    /// Plans once the controller has observed the current generation.
    async fn begun(&self, order: &Order, of: impl Fn(&Scene) -> Option<Begun>) -> Answer {
        let mut until = Instant::now() + PATIENCE;
        loop {
            let seen = match self.scene(order, &mut until).await {
                Ok(seen) => seen,
                Err(answer) => return answer,
            };
            match of(&seen) {
                None => return Answer::Nothing,
                Some(Begun::Refused(why)) => return Answer::Refused(format!("{} {why}", order.workload)),
                Some(Begun::Adoption(adoption)) => return self.rehearsed(order, *adoption, &seen).await,
                Some(Begun::NotYet) if Instant::now() < until => tokio::time::sleep(LOOK_EVERY).await,
                Some(Begun::NotYet) => {
                    let why = format!("the controller of {} has not observed its current generation", order.workload);
                    return Answer::Refused(why);
                }
            }
        }
    }

    /// Tries the writes as a dry run. A template that admission mutates would replace every pod.
    async fn rehearsed(&self, order: &Order, adoption: Adoption, seen: &Scene) -> Answer {
        for write in &preview(&adoption, seen) {
            let started = Instant::now();
            let response = loop {
                match self.cluster.write(&order.workload, write, true).await {
                    Err(ClusterError::Unknown { .. }) if started.elapsed() < PATIENCE && !self.door.is_let_go() => {
                        tokio::time::sleep(RETRY).await;
                    }
                    response => break response,
                }
            };
            match response {
                // An outage must not cancel an undo: the run stays open for `resume`.
                Err(error @ ClusterError::Unknown { .. }) if adoption.undoes => {
                    return Answer::Stuck(error.to_string());
                }
                Err(error) => return Answer::Refused(error.to_string()),
                Ok(Wrote::Refused(why)) => return Answer::Refused(why),
                Ok(Wrote::Done(answer)) if adoption.is_altered(seen, write, &answer) => {
                    let why = "an admission webhook or policy mutates the template, which would replace every pod";
                    return Answer::Refused(format!("{}: {why}", order.workload));
                }
                Ok(Wrote::Done(_) | Wrote::Again) => {}
            }
        }
        Answer::Begun(Box::new(adoption))
    }

    async fn perform(&self, order: &Order, adoption: &Adoption) -> Answer {
        let (mut progress, mut rounds) = (Instant::now(), 0);
        loop {
            let seen = match self.scene(order, &mut progress).await {
                Ok(seen) => seen,
                Err(answer) => return answer,
            };
            if adoption.until.is_some() && seen.is_held() {
                self.door.answer(true);
            }
            match next(adoption, &seen) {
                Next::Done if adoption.is_in(&seen) => return Answer::Done,
                Next::Done => {
                    let why = format!("{} has new values from its manifest", order.workload);
                    return Answer::Refused(why);
                }
                Next::Rolls(why) => return Answer::Rolls { why, has: adoption.is_in(&seen) },
                Next::Wait(Awaited::Delivery) => {
                    let is_late = adoption.until.is_some_and(|until| self.clock.now() >= until);
                    if is_late || self.door.is_let_go() {
                        return Answer::NotDelivered;
                    }
                    self.wait_for_delivery(order, &seen, adoption.until).await;
                    progress = Instant::now();
                }
                Next::Wait(Awaited::Controller) if progress.elapsed() >= PATIENCE => {
                    return Answer::Stuck(format!(
                        "the controller of {} does not report its pods as updated",
                        order.workload
                    ));
                }
                Next::Wait(Awaited::Controller) => tokio::time::sleep(LOOK_EVERY).await,
                Next::Write(_) if rounds == MAX_ROUNDS => {
                    return Answer::Stuck(format!(
                        "a controller or webhook keeps reverting the changes to {}",
                        order.workload
                    ));
                }
                Next::Write(writes) => match self.write(order, writes).await {
                    Ok(true) => (progress, rounds) = (Instant::now(), rounds + 1),
                    Ok(false) if progress.elapsed() < PATIENCE => tokio::time::sleep(LOOK_EVERY).await,
                    Ok(false) => return Answer::Stuck(format!("updates of {} keep failing", order.workload)),
                    Err(why) => return Answer::Stuck(why),
                },
            }
        }
    }

    /// Releases a workload whose undo is stuck. A rollout is better than a workload that silently ignores every later deployment.
    async fn force_release(&self, order: &Order, adoption: &Adoption, why: String) -> Answer {
        match self.write_until_done(order, |seen| unpause(adoption, seen)).await {
            Ok(seen) => Answer::Released { why, has: adoption.is_in(&seen) },
            Err(answer) => answer,
        }
    }

    /// Performs `write` until it returns `None`, and returns the state at that point.
    async fn write_until_done(&self, order: &Order, write: impl Fn(&Scene) -> Option<Write>) -> Result<Scene, Answer> {
        for _ in 0..MAX_ROUNDS {
            let seen = self.scene(order, &mut Instant::now()).await?;
            let Some(write) = write(&seen) else { return Ok(seen) };
            if !self.write(order, vec![write]).await.map_err(Answer::Stuck)? {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Err(Answer::Stuck(format!("cannot release {}: its updates keep failing", order.workload)))
    }

    /// Returns when the workload's generation changes, at the deadline, or on cancellation.
    async fn wait_for_delivery(&self, order: &Order, seen: &Scene, until: Option<Timestamp>) {
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let is_late = until.is_some_and(|until| self.clock.now() >= until);
            if is_late || self.door.is_let_go() || self.cluster.generation(&order.workload).await != seen.generation() {
                return;
            }
        }
    }

    /// Returns `false` if a write has to be retried.
    async fn write(&self, order: &Order, writes: Vec<Write>) -> Result<bool, String> {
        let write = |write| async move { self.cluster.write(&order.workload, &write, false).await };
        let mut answers = iter(writes).map(write).buffer_unordered(AT_ONCE);
        let mut all = true;
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Wrote::Done(_)) => {}
                Ok(Wrote::Again) => all = false,
                // The next read shows whether the write was applied.
                Err(ClusterError::Unknown { .. }) => {
                    tokio::time::sleep(RETRY).await;
                    all = false;
                }
                Err(error) => return Err(error.to_string()),
                Ok(Wrote::Refused(why)) => return Err(why),
            }
        }
        Ok(all)
    }

    fn outage_timeout(&self) -> Duration {
        if self.door.is_let_go() { CANCELLED_OUTAGE_TIMEOUT } else { OUTAGE_TIMEOUT }
    }

    /// Reads the state, retrying during an outage. Advances `since` by the time taken, which does not count against the
    /// controller.
    async fn scene(&self, order: &Order, since: &mut Instant) -> Result<Scene, Answer> {
        let begun = Instant::now();
        loop {
            match self.cluster.scene(&order.workload).await {
                Ok(Some(seen)) if seen.uid() == order.uid => {
                    *since += begun.elapsed();
                    return Ok(seen);
                }
                Ok(_) => return Err(Answer::Refused(format!("{} is gone", order.workload))),
                Err(ClusterError::Unknown { .. }) if begun.elapsed() < self.outage_timeout() => {
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => return Err(Answer::Stuck(error.to_string())),
            }
        }
    }
}
