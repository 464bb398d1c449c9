//! The adoption loop (read the state, get the next write from the core, perform it).

mod gate;
mod hazards;
mod policies;
pub(crate) mod preflight;

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::iter;
use jiff::Timestamp;
use tokio::time::Instant;

pub(crate) use self::gate::DeployGate;
use crate::clock::Clock;
use crate::cluster::adopt::WriteOutcome;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::base::time::elapsed;
use crate::core::model::suggestion::hint;
use crate::core::record::journal::adoption::Adoption;
use crate::core::rollout::adopt::{
    AdoptionOutcome, AdoptionPlan, AdoptionRequest, AdoptionResponse, AdoptionStep, AdoptionTask, AdoptionWait,
    AdoptionWrite, WorkloadSnapshot, disown_strategy, disown_template, dry_run_writes, end_hold, plan_adoption,
    plan_undo, unused_revision,
};

/// How long to wait for a controller. It normally reacts within a second.
const CONTROLLER_TIMEOUT: Duration = Duration::from_mins(1);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A controller that is slow has many workloads to do, whose polls must not slow it further.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(4);

/// How often a held workload looks whether its manifest has come.
const MANIFEST_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// How long failing reads are retried. After that, `resume` has to release the workload.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(10);

/// How long failing reads are retried after a cancellation, when the user is waiting for the command to end.
const CANCELLED_OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of pod patches in flight.
const MAX_IN_FLIGHT: usize = 16;

/// An adoption needs at most five rounds of writes. Many more mean that a controller or a webhook reverts them.
const MAX_ROUNDS: usize = 20;

const HOLD_LOST: &str = "a user or an applied manifest ended the hold";

const NOT_AS_PREPARED: &str =
    "its manifest came too early, or writes the values in another form than the prepared revision";

const FIRST_POD_LOST: &str = "the first pod that was prepared for the manifest has been replaced or resized";

/// The time that a controller gets to see the writes of a preparation.
const REACTION_TIME: Duration = Duration::from_secs(2);

/// Executes the tasks of an adoption.
pub(super) struct AdoptionExecutor<'a> {
    pub cluster: &'a KubeCluster,
    pub clock: &'a dyn Clock,
    pub gate: &'a DeployGate,
}

impl AdoptionExecutor<'_> {
    pub(crate) async fn execute(&self, request: &AdoptionRequest) -> AdoptionResponse {
        let outcome = match &request.task {
            AdoptionTask::Plan { manifest_deadline } => self.plan(request, *manifest_deadline).await,
            AdoptionTask::PlanUndo(adoption) => {
                self.plan_when_observed(request, |snapshot| plan_undo(adoption, snapshot)).await
            }
            AdoptionTask::Perform(adoption) => {
                let outcome = match self.suspend_policies(request, adoption).await {
                    Ok(()) => self.perform_and_release(request, adoption).await,
                    Err(outcome) => outcome,
                };
                let policy_error = self.settle_policies(request, adoption, &outcome).await.err();
                return AdoptionResponse { outcome, policy_error };
            }
        };
        AdoptionResponse { outcome, policy_error: None }
    }

    async fn perform_and_release(&self, request: &AdoptionRequest, adoption: &Adoption) -> AdoptionOutcome {
        let outcome = match self.perform(request, adoption).await {
            // A preparation has nothing to release, and no pod may be resized while it has the prepared hash.
            AdoptionOutcome::Stuck(why) if adoption.is_undo && adoption.preparation.is_none() => {
                self.force_release(request, adoption, why).await
            }
            outcome => outcome,
        };
        let changes_strategy = !adoption.strategy.is_null();
        let may_still_be_held = matches!(outcome, AdoptionOutcome::Stuck(_) | AdoptionOutcome::ManifestNotApplied);
        if adoption.preparation.is_some() && !may_still_be_held {
            // Best effort: no pod refers to the revision any more, and the controller prunes it in time.
            let _ = self.write_until_done(request, |snapshot| unused_revision(adoption, snapshot)).await;
        } else if changes_strategy && !may_still_be_held {
            // Best effort: if this write fails, a later apply reports a field conflict whose message says how to
            // resolve it.
            let manager = &self.cluster.workload_manager;
            let _ = self.write_until_done(request, |snapshot| disown_strategy(snapshot, manager)).await;
        }
        if !self.gate.restored().is_empty() {
            let manager = &self.cluster.workload_manager;
            let _ = self.write_until_done(request, |snapshot| disown_template(snapshot, manager)).await;
        }
        outcome
    }

    async fn plan(&self, request: &AdoptionRequest, hold_until: Option<Timestamp>) -> AdoptionOutcome {
        let policies = match self.active_policies(request).await {
            Ok(policies) => policies,
            Err(error) => return AdoptionOutcome::Refused(error.message()),
        };
        let plan = |snapshot: &WorkloadSnapshot| {
            let mut plan = plan_adoption(snapshot, &request.values, hold_until);
            if let AdoptionPlan::Adoption(adoption) = &mut plan {
                adoption.policies.clone_from(&policies);
            }
            Some(plan)
        };
        self.plan_when_observed(request, plan).await
    }

    /// Plans once the controller has observed the current generation.
    async fn plan_when_observed(
        &self,
        request: &AdoptionRequest,
        plan: impl Fn(&WorkloadSnapshot) -> Option<AdoptionPlan>,
    ) -> AdoptionOutcome {
        let mut deadline = Instant::now() + CONTROLLER_TIMEOUT;
        loop {
            let snapshot = match self.snapshot(request, &mut deadline).await {
                Ok(snapshot) => snapshot,
                Err(outcome) => return outcome,
            };
            match plan(&snapshot) {
                None => return AdoptionOutcome::NothingToUndo,
                Some(AdoptionPlan::Refused(why)) => {
                    return AdoptionOutcome::Refused(hint![format!("{} ", request.workload), why]);
                }
                // The policies would mutate the dry run, so it waits until they are suspended.
                Some(AdoptionPlan::Adoption(adoption)) if !adoption.policies.is_empty() => {
                    return AdoptionOutcome::Planned(adoption);
                }
                Some(AdoptionPlan::Adoption(adoption)) => return self.dry_run(request, *adoption, &snapshot).await,
                Some(AdoptionPlan::NotObserved) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                Some(AdoptionPlan::NotObserved) => {
                    let why = format!("the controller of {} has not observed the latest generation", request.workload);
                    return AdoptionOutcome::Refused(why.into());
                }
            }
        }
    }

    /// Tries the writes as a dry run. A template that admission mutates would replace every pod.
    async fn dry_run(
        &self,
        request: &AdoptionRequest,
        adoption: Adoption,
        snapshot: &WorkloadSnapshot,
    ) -> AdoptionOutcome {
        let is_dry_run = true;
        for write in &dry_run_writes(&adoption, snapshot) {
            let started = Instant::now();
            let response = loop {
                match self.cluster.write(&request.workload, write, is_dry_run).await {
                    Err(ClusterError::Unknown { .. })
                        if started.elapsed() < CONTROLLER_TIMEOUT && !self.gate.is_cancelled() =>
                    {
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                    response => break response,
                }
            };
            match response {
                // An outage must not cancel an undo: the run stays open for `resume`.
                Err(error @ ClusterError::Unknown { .. }) if adoption.is_undo => {
                    return AdoptionOutcome::Stuck(error.to_string());
                }
                Err(error) => return AdoptionOutcome::Refused(error.message()),
                Ok(WriteOutcome::Refused(why)) => return AdoptionOutcome::Refused(why.into()),
                Ok(WriteOutcome::Done(object)) if adoption.is_mutated_by_admission(snapshot, write, &object) => {
                    let why = "an admission webhook or policy mutates the template, which would replace every pod";
                    return AdoptionOutcome::Refused(format!("{}: {why}", request.workload).into());
                }
                Ok(WriteOutcome::Done(_) | WriteOutcome::Retry) => {}
            }
        }
        AdoptionOutcome::Planned(Box::new(adoption))
    }

    async fn perform(&self, request: &AdoptionRequest, adoption: &Adoption) -> AdoptionOutcome {
        let workload = &request.workload;
        let (mut progress_at, mut rounds) = (Instant::now(), 0);
        // Both clocks bound the hold: the wall clock can be set back, and the monotonic one stops during system sleep.
        let deadline = adoption.manifest_deadline.map(|until| (until, progress_at + elapsed(self.clock.now(), until)));
        let has_given_up = || {
            self.gate.is_cancelled()
                || deadline.is_some_and(|(wall, monotonic)| self.clock.now() >= wall || Instant::now() >= monotonic)
        };
        let mut first_template = None;
        loop {
            let snapshot = match self.snapshot(request, &mut progress_at).await {
                Ok(snapshot) => snapshot,
                Err(outcome) => return outcome,
            };
            let (step, restored) = self.gate.step(adoption, &snapshot, &mut first_template);
            let needs_reaction = matches!(step, AdoptionStep::Prepare(_));
            match step {
                AdoptionStep::Done if adoption.is_in_template(&snapshot) => return AdoptionOutcome::Done,
                AdoptionStep::Done => {
                    let why = format!("{workload} was updated from its manifest with different values");
                    return AdoptionOutcome::Refused(why.into());
                }
                AdoptionStep::NormalRollout(why) => return normal_rollout(adoption, &snapshot, Some(why)),
                AdoptionStep::HoldLost => return normal_rollout(adoption, &snapshot, None),
                AdoptionStep::FirstPodLost => return AdoptionOutcome::Stuck(FIRST_POD_LOST.to_owned()),
                AdoptionStep::Wait(AdoptionWait::Manifest) => {
                    if has_given_up() {
                        return AdoptionOutcome::ManifestNotApplied;
                    }
                    self.wait_for_manifest(request, &snapshot, &has_given_up).await;
                    progress_at = Instant::now();
                }
                AdoptionStep::Wait(AdoptionWait::Controller) if progress_at.elapsed() >= CONTROLLER_TIMEOUT => {
                    let why = format!("the controller of {workload} does not report its pods as updated");
                    return AdoptionOutcome::Stuck(why);
                }
                AdoptionStep::Wait(AdoptionWait::Controller) => {
                    tokio::time::sleep((progress_at.elapsed() / 2).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
                }
                AdoptionStep::Write(_) | AdoptionStep::Prepare(_) if rounds == MAX_ROUNDS => {
                    let why = format!("a controller or webhook keeps reverting the changes to {workload}");
                    return AdoptionOutcome::Stuck(why);
                }
                AdoptionStep::Write(writes) | AdoptionStep::Prepare(writes) => match self
                    .try_write(request, writes)
                    .await
                    .inspect(|is_done| self.gate.note_restored(restored, *is_done))
                {
                    Ok(true) => (progress_at, rounds) = (Instant::now(), rounds + 1),
                    Ok(false) if progress_at.elapsed() < CONTROLLER_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
                    Ok(false) => return AdoptionOutcome::Stuck(format!("updates of {workload} keep failing")),
                    Err(why) => return AdoptionOutcome::Stuck(why),
                },
            }
            if needs_reaction {
                tokio::time::sleep(REACTION_TIME).await;
            }
        }
    }

    /// Releases a workload whose undo is stuck. A rollout is better than a workload that silently ignores every later
    /// deployment.
    async fn force_release(&self, request: &AdoptionRequest, adoption: &Adoption, why: String) -> AdoptionOutcome {
        match self.write_until_done(request, |snapshot| end_hold(adoption, snapshot)).await {
            Ok(snapshot) => AdoptionOutcome::Released { why, has_desired_values: adoption.is_in_template(&snapshot) },
            Err(outcome) => outcome,
        }
    }

    /// Performs the writes that `next_write` returns until there is none, and returns the state at that point.
    async fn write_until_done(
        &self,
        request: &AdoptionRequest,
        next_write: impl Fn(&WorkloadSnapshot) -> Option<AdoptionWrite>,
    ) -> Result<WorkloadSnapshot, AdoptionOutcome> {
        for _ in 0..MAX_ROUNDS {
            // This loop is bounded by rounds, so it has no timer to shift.
            let snapshot = self.snapshot(request, &mut Instant::now()).await?;
            let Some(write) = next_write(&snapshot) else { return Ok(snapshot) };
            if !self.try_write(request, vec![write]).await.map_err(AdoptionOutcome::Stuck)? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Err(AdoptionOutcome::Stuck(format!("cannot release {}: its updates keep failing", request.workload)))
    }

    /// Waits until the workload's generation changes or `has_given_up` returns true.
    async fn wait_for_manifest(
        &self,
        request: &AdoptionRequest,
        snapshot: &WorkloadSnapshot,
        has_given_up: impl Fn() -> bool,
    ) {
        loop {
            tokio::time::sleep(MANIFEST_POLL_INTERVAL).await;
            if has_given_up() {
                return;
            }
            let generation = self.cluster.recent_generation(&request.workload, &request.uid).await;
            if generation.is_none() || generation > snapshot.generation() {
                return;
            }
        }
    }

    /// Returns `true` if all writes succeeded, and `false` if one has to be retried. An error is not retryable.
    async fn try_write(&self, request: &AdoptionRequest, writes: Vec<AdoptionWrite>) -> Result<bool, String> {
        let is_dry_run = false;
        let send = |write| async move { self.cluster.write(&request.workload, &write, is_dry_run).await };
        let mut responses = iter(writes).map(send).buffer_unordered(MAX_IN_FLIGHT);
        let mut all_done = true;
        while let Some(response) = responses.next().await {
            match response {
                Ok(WriteOutcome::Done(_)) => {}
                Ok(WriteOutcome::Retry) => all_done = false,
                // The next read shows whether the write was applied.
                Err(ClusterError::Unknown { .. }) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    all_done = false;
                }
                Err(error) => return Err(error.to_string()),
                Ok(WriteOutcome::Refused(why)) => return Err(why),
            }
        }
        Ok(all_done)
    }

    /// Reads the state, retrying during an outage. Moves `timer`, from which the caller computes its controller
    /// timeout, forward by the time taken, so that an outage does not count toward that timeout.
    async fn snapshot(
        &self,
        request: &AdoptionRequest,
        timer: &mut Instant,
    ) -> Result<WorkloadSnapshot, AdoptionOutcome> {
        let started = Instant::now();
        let timeout = || if self.gate.is_cancelled() { CANCELLED_OUTAGE_TIMEOUT } else { OUTAGE_TIMEOUT };
        loop {
            let read = if matches!(request.task, AdoptionTask::Plan { manifest_deadline: Some(_) }) {
                self.cluster.snapshot_for_manifest(&request.workload).await
            } else {
                self.cluster.snapshot(&request.workload).await
            };
            match read {
                Ok(Some(snapshot)) if snapshot.uid() == request.uid => {
                    *timer += started.elapsed();
                    return Ok(snapshot);
                }
                Ok(_) => return Err(AdoptionOutcome::Refused(format!("{} is gone", request.workload).into())),
                Err(ClusterError::Unknown { .. }) if started.elapsed() < timeout() => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(AdoptionOutcome::Stuck(error.to_string())),
            }
        }
    }
}

/// Without a `reason`, the manifest is the expected one, and should have kept the pods.
fn normal_rollout(adoption: &Adoption, snapshot: &WorkloadSnapshot, reason: Option<String>) -> AdoptionOutcome {
    let loss = if adoption.preparation.is_some() { NOT_AS_PREPARED } else { HOLD_LOST };
    AdoptionOutcome::NormalRollout {
        is_hold_lost: reason.is_none(),
        why: reason.unwrap_or_else(|| loss.to_owned()),
        has_desired_values: adoption.is_in_template(snapshot),
    }
}
