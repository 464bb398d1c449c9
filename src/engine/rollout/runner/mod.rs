//! The lifecycle of a run in one process: acquire the lease, read the record, write the first entries, reconcile,
//! check the result, release.

mod acquire;
mod stuck_deploy;

use tokio::time::Instant;

use super::health_probe::{OnWebhookOutage, append_reporting_outage};
use super::reconcile::run_reconcile_loop;
use super::request::{RunRequest, Runner};
use crate::core::record::lease::LeaseHolder;
use crate::core::status::next_step::{Aftermath, CurrentState, Observed};
use crate::core::status::reports::Reports;

use super::{STOP_GRACE, WRITE_GRACE};
use crate::cluster::PodListing;
use crate::cluster::persist::PolicyClient as _;
use crate::core::base::level::Level;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::consent::ConsentDecision;
use crate::core::preflight::plan::{Plan, plan};
use crate::core::record::journal::{Entry, Record, Run, Stage, StepRecord, most_frequent};
use crate::core::record::persist::supports_policies;
use crate::core::record::run::outcome::{Conclusion, StopReason};
use crate::core::rollout::event::{Event, IneligiblePod, ResumedStep, Started};
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::intent::{Declined, RunIntent};
use crate::core::rollout::machine::{FACTS_LIFETIME, Rollout};
use crate::core::rollout::run_result::{RunEnd, RunResult};
use crate::core::rollout::wait_reason::WaitingOn;
use crate::engine::journal::{AppendResult, Journal};
use crate::engine::lease::{HeldLease, LeaseError, RenewResult, acquire};
use crate::engine::persist::{read_policies, remove_pending_policy};
use crate::engine::{EngineError, RunEventSink};
use crate::engine::{final_check, next_step};
use crate::store::{RecordOwner, Store};

/// Why a run has no result.
#[derive(Debug)]
pub enum RunError {
    /// The lease was not acquired, and nothing was changed.
    Lease(LeaseError),
    Declined(WorkloadRef, Declined),
    /// A cluster or store request failed.
    Engine(EngineError),
    /// The workload `with`, which shares its pods with `workload`, has an unfinished run.
    RelatedRunActive {
        workload: WorkloadRef,
        with: Box<WorkloadRef>,
        run: u32,
        by: String,
    },
    /// Another process wrote to the record while the run was starting.
    ConcurrentWrite {
        workload: WorkloadRef,
    },
    /// The lease was not renewed in time while the run was starting.
    LeaseExpired {
        workload: WorkloadRef,
    },
    /// There is no run to continue.
    NoRun,
    /// The process had to stop while the run was starting.
    Stopped(StopReason),
}

/// A run whose first entries are recorded.
struct Begun {
    journal: Journal,
    run: Run,
    listing: PodListing,
    is_resumed: bool,
}

impl<F: Into<EngineError>> From<F> for RunError {
    fn from(error: F) -> Self {
        Self::Engine(error.into())
    }
}

impl<S: Store + Sync> Runner<'_, S> {
    /// Runs until the run ends or this process must stop, and releases the lease.
    pub(crate) async fn run(
        &self,
        request: RunRequest,
        consent: &ConsentDecision,
        report: RunEventSink<'_>,
    ) -> Result<RunResult, RunError> {
        let acquire = self.shutdown.unless_requested(self.acquire_lease(&request, consent, report));
        let lease = acquire.await.map_err(RunError::Stopped)??;
        // `run_with_lease` does not return the lease with an error, but it must be released then too.
        let acquired = lease.clone();
        let (outcome, lease) = match self.run_with_lease(request, lease, report).await {
            Ok((result, lease)) => (Ok(result), lease),
            Err(error) => (Err(error), Some(acquired)),
        };
        if let Some(lease) = lease {
            lease.release(self.store).await;
        }
        outcome
    }

    /// Returns the lease if it may be released.
    async fn run_with_lease(
        &self,
        mut request: RunRequest,
        mut lease: HeldLease,
        report: RunEventSink<'_>,
    ) -> Result<(RunResult, Option<HeldLease>), RunError> {
        let prepare = self.shutdown.within(STOP_GRACE, Box::pin(self.prepare(&mut request, &mut lease, report)));
        let Begun { mut journal, run, listing, is_resumed } = prepare.await.map_err(RunError::Stopped)??;
        let (was_held, eviction_targets) = (run.may_hold_workload(), run.eviction_targets());
        let delete_orphaned_requests = || {
            if let Some(evictor) = self.evictor.filter(|_| !eviction_targets.is_empty()) {
                evictor.delete_orphaned_requests(eviction_targets.clone());
            }
        };
        // An eviction request left by a crashed process would evict a pod during or after a rollback or abort.
        if run.is_rolling_back() {
            delete_orphaned_requests();
        }
        let is_preflight_fresh = !is_resumed && request.read_at.is_some_and(|at| at.elapsed() < FACTS_LIFETIME);
        let rollout = Rollout::new(request.workload.reference.clone(), run, self.server_minor)
            .with_history(&journal.record)
            .guarded(&request.hazards, is_resumed, is_preflight_fresh)
            .showing_figures(self.in_flight.is_none());
        let (end, lease) = run_reconcile_loop(self, &request, listing, rollout, &mut journal, lease, report).await?;
        let result = if let Conclusion::Stopped(reason) = end.conclusion.clone() {
            RunResult::of_stopped(end, &reason)
        } else {
            delete_orphaned_requests();
            Box::pin(self.check_end(end, &request.intent, &journal, was_held)).await?
        };

        if let Some(message) = result.shortfall.clone() {
            report(self.clock.now(), &Event::Notice { level: Level::Warning, message: message.into() });
        }
        report(self.clock.now(), &Event::Result(Box::new(result.clone())));
        Ok((result, lease))
    }

    /// Reads the workload and its pods again.
    async fn check_end(
        &self,
        end: RunEnd,
        intent: &RunIntent,
        journal: &Journal,
        was_held: bool,
    ) -> Result<RunResult, RunError> {
        let record = &journal.record;
        let run = record.run.as_ref().ok_or(RunError::NoRun)?;

        let live = self.shutdown.within(WRITE_GRACE, final_check::read_after_run(self.cluster, &journal.owner)).await;
        let live =
            live.unwrap_or_else(|_| Err(FinalCheck::Unknown { reason: "the command had to stop first".to_owned() }));
        let (workload, pods) = match live {
            Ok(live) => live,
            Err(check) => {
                let aftermath = Aftermath::without_workload(check, &end.workload, run);
                return Ok(RunResult::of(end, run, aftermath, Some(intent)));
            }
        };

        let observed = Observed {
            workload: &workload,
            record,
            holder: &LeaseHolder::Vacant,
            reports: &Reports::default(),
            server_minor: self.server_minor,
            now: self.clock.now(),
        };
        let mut state = CurrentState::of(observed, &pods);
        let check = if was_held { state.check.clone().expecting_release(&workload) } else { state.check.clone() };

        let facts = self.shutdown.within(WRITE_GRACE, next_step::remedy_facts(self.cluster, &mut state)).await;
        let next = state.next_step(&facts.unwrap_or_default());
        let helm_upgrade = next_step::helm_upgrade(self.cluster, &state, &next).await;
        Ok(RunResult::of(end, run, Aftermath { check, state: Some(&state), next, helm_upgrade }, Some(intent)))
    }

    /// Records the request, reads the pods and reports the start.
    async fn prepare(
        &self,
        request: &mut RunRequest,
        lease: &mut HeldLease,
        report: RunEventSink<'_>,
    ) -> Result<Begun, RunError> {
        let (subject, operator) = (RecordOwner::of(&request.workload), &self.process.operator);
        let journal = match request.cached_record.take() {
            Some(stored) => Journal::from_stored(subject.clone(), stored, operator),
            None => Journal::open(self.store, subject.clone(), operator).await?,
        };
        let begun = match self.begin(journal, request, lease, report).await? {
            // The record was stale, so read it again and retry once.
            None => {
                let journal = Journal::open(self.store, subject.clone(), operator).await?;
                self.begin(journal, request, lease, report).await?
            }
            begun => begun,
        };
        let (mut journal, resumed) = begun.ok_or(RunError::ConcurrentWrite { workload: subject.workload })?;
        let workload = &mut request.workload;
        // The run may have ended while this process waited for the lease.
        let Some(run) = journal.record.active().cloned() else { return Err(RunError::NoRun) };
        let is_rollback = matches!(run.stage, Stage::RollingBack { is_abort: false, .. });
        // After a takeover, the template may have changed during the wait for the lease, or through an admission policy
        // that was only now removed.
        if resumed || run.started.supersedes.is_some() {
            let current = self.cluster.workload(&workload.reference).await?;
            if let Some(current) = current.filter(|current| current.uid == workload.uid) {
                *workload = current;
            }
            workload.conflicting_controllers.extend(self.cluster.conflicting_controllers(&workload.reference).await);
        }
        let listing = self.cluster.pods(workload).await?;
        let owned = listing.pods.iter().filter(|pod| workload.owns(pod));
        let plan = plan(workload, owned, &run.started.target, &run.started.policy, self.server_minor);
        let started = self.started(&run, workload, &plan, resumed, is_rollback);
        report(self.clock.now(), &Event::Started(Box::new(started)));
        Box::pin(self.end_stuck_deploy(&mut journal, workload, &listing.pods, report)).await;
        let run = journal.record.active().cloned().unwrap_or(run);
        Ok(Begun { journal, run, listing, is_resumed: resumed })
    }

    fn first_entries(&self, request: &RunRequest, record: &Record) -> Result<Vec<Entry>, RunError> {
        let entries =
            request.intent.first_entries(record, &request.workload.reference, &self.process.operator, self.clock.now());
        entries.map_err(|declined| RunError::Declined(request.workload.reference.clone(), declined))
    }

    /// Records the start or resume of the run. Returns the journal and whether the run was resumed, or `None` if the
    /// record changed concurrently.
    async fn begin(
        &self,
        mut journal: Journal,
        request: &RunRequest,
        lease: &mut HeldLease,
        report: RunEventSink<'_>,
    ) -> Result<Option<(Journal, bool)>, RunError> {
        let (workload, entries) = (&request.workload, self.first_entries(request, &journal.record)?);
        let is_ended = journal.record.active().is_none();
        let opens_run = |entry: &Entry| {
            matches!(entry, Entry::RunStarted(_)) || is_ended && matches!(entry, Entry::RollbackStarted { .. })
        };
        let (mut parent_lease, mut may_have_policy) = (None, false);
        if entries.iter().any(opens_run) {
            may_have_policy = self.may_have_pending_policy(&journal).await?;
            parent_lease = self.ensure_no_related_run(workload).await?;
        }
        let (mut entries, resumed) = journal.record.with_resumed_entry(entries);
        entries.extend(request.reconfirmation());
        if !entries.is_empty() {
            let write = self.write_first_entries(&mut journal, entries, lease, report);
            // If the write is abandoned, its outcome is unknown, but no pod was patched.
            let written = self.shutdown.within(WRITE_GRACE, write).await;
            if let Some(parent_lease) = parent_lease {
                parent_lease.release(self.store).await;
            }
            if written.map_err(RunError::Stopped)?? != AppendResult::Done {
                return Ok(None);
            }
        }
        if may_have_policy || journal.record.must_clear_policies() {
            if Instant::now() >= lease.next_renewal() {
                // If this fails, the lease keeps its earlier expiry.
                let _ = lease.renew(self.store).await;
            }
            // Stop if the lease expires: after a takeover, the pending policy may belong to a newer run.
            let cleared = lease.while_valid(self.clear_pending_policies(&mut journal, report)).await;
            cleared.ok_or_else(|| RunError::LeaseExpired { workload: workload.reference.clone() })??;
        }
        if let Some(message) = journal.take_redaction_warning() {
            report(self.clock.now(), &Event::Notice { level: Level::Warning, message: message.into() });
        }
        Ok(Some((journal, resumed)))
    }

    /// Appends the entries that start or resume the run, reporting a wait while the API server is unreachable.
    async fn write_first_entries(
        &self,
        journal: &mut Journal,
        entries: Vec<Entry>,
        lease: &mut HeldLease,
        report: RunEventSink<'_>,
    ) -> Result<AppendResult, RunError> {
        // Compare-and-swap does not fence a process that read the record after losing its lease, and its write would
        // stop the new holder.
        if !lease.is_valid() && lease.renew(self.store).await != RenewResult::Renewed {
            return Err(RunError::LeaseExpired { workload: journal.owner.workload.clone() });
        }
        let (now, mut reported) = (self.clock.now(), false);
        let report_wait = |on: WaitingOn| {
            reported = true;
            report(now, &Event::Waiting { on: Some(on) });
        };
        let written =
            append_reporting_outage(journal, self.store, entries, now, OnWebhookOutage::Fail, report_wait).await;
        if reported {
            report(self.clock.now(), &Event::Waiting { on: None });
        }
        Ok(written?)
    }

    /// A Deployment and its ReplicaSet share pods, so only one may have an unfinished run. A ReplicaSet's run is
    /// recorded while also holding the Deployment's lease, which serializes concurrent starts. Returns that lease.
    async fn ensure_no_related_run(&self, workload: &WorkloadView) -> Result<Option<HeldLease>, RunError> {
        let mut parent_lease = None;
        for related in &workload.related {
            let subject = RecordOwner { workload: related.reference.clone(), uid: related.uid.clone() };
            if workload.reference.kind.may_have_parent() {
                parent_lease =
                    Some(acquire(self.store, &subject, self.process, None, |_| {}).await.map_err(RunError::Lease)?);
            }
            let conflict = match self.store.read(&subject).await {
                Ok(stored) => stored.record.active().map(|run| RunError::RelatedRunActive {
                    workload: workload.reference.clone(),
                    with: Box::new(subject.workload.clone()),
                    run: run.started.run,
                    by: run.by.clone(),
                }),
                Err(error) => Some(error.into()),
            };
            if let Some(error) = conflict {
                if let Some(parent_lease) = parent_lease {
                    parent_lease.release(self.store).await;
                }
                return Err(error);
            }
        }
        Ok(parent_lease)
    }

    /// Whether a persistence policy may be pending. Fails before any write if one is active and the user cannot read
    /// it.
    async fn may_have_pending_policy(&self, journal: &Journal) -> Result<bool, RunError> {
        if !supports_policies(self.server_minor) {
            return Ok(false);
        }
        let (workload, recorded) = (&journal.owner.workload, pending_revision(&journal.record));
        // The cache may be stale, but a policy that was installed since would be in the record.
        if recorded.is_none() && self.cluster.cached_as_absent(workload).await {
            return Ok(false);
        }
        let installed = read_policies(self.cluster, workload, recorded.as_deref()).await?;
        Ok(recorded.is_some() || !installed.is_empty())
    }

    /// Removes pending persistence policies, so that their values cannot reach the template during a new run or a
    /// rollback.
    pub(super) async fn clear_pending_policies(
        &self,
        journal: &mut Journal,
        report: RunEventSink<'_>,
    ) -> Result<(), RunError> {
        if !supports_policies(self.server_minor) {
            return Ok(());
        }
        let workload = journal.owner.workload.clone();
        let recorded = pending_revision(&journal.record);
        let cleared = remove_pending_policy(self.cluster, &workload, recorded.as_deref()).await?;
        let now = self.clock.now();
        if recorded.is_some()
            && journal.append(self.store, vec![Entry::PersistenceCleared], now, |_| {}).await? != AppendResult::Done
        {
            return Err(RunError::ConcurrentWrite { workload });
        }
        if let Some(revision) = cleared {
            let message = format!("cancelled the pending persistence of revision {revision} for {workload}");
            report(now, &Event::Notice { level: Level::Info, message: message.into() });
        }
        Ok(())
    }

    fn started(&self, run: &Run, workload: &WorkloadView, plan: &Plan, resumed: bool, is_rollback: bool) -> Started {
        let ineligible = plan.ineligible().filter(|_| !is_rollback).map(|(pod, reason)| IneligiblePod {
            name: pod.name.clone(),
            code: reason.code(),
            message: reason.to_string(),
        });
        Started {
            workload: workload.reference.clone(),
            run: run.started.run,
            revision: run.started.revision.clone(),
            context: self.context.clone(),
            operator: self.process.operator.clone(),
            resumed,
            is_rollback,
            supersedes: run.started.supersedes,
            steps: run.started.policy.steps.shares().to_vec(),
            min_step_duration: run.started.policy.min_step_duration(plan.effect()),
            resumed_steps: run.steps.iter().map(|step| resumed_step(run, step)).collect(),
            eligible: plan.eligible().count(),
            ineligible: ineligible.collect(),
            target: run.started.target.clone(),
            // A rollback affects only touched pods.
            baselines: if is_rollback && !run.distinct_baselines().is_empty() {
                run.distinct_baselines()
            } else {
                planned_baselines(run, plan)
            },
            template: workload.template.clone(),
        }
    }
}

/// The revision with pending persistence, according to the record.
fn pending_revision(record: &Record) -> Option<String> {
    record.pending_persistence().map(|pending| pending.revision.short().to_owned())
}

fn resumed_step(run: &Run, step: &StepRecord) -> ResumedStep {
    // A step that lost pods after reaching its target is in progress again.
    let is_in_progress = matches!(run.stage, Stage::Stepping { step: current } if current == step.step);
    let pods = if is_in_progress || step.at_target.is_none() { 0 } else { step.pods };
    ResumedStep { pods, passed: step.passed.is_some() }
}

/// The distinct baselines, most frequent first: recorded values for touched pods, current values for the rest.
fn planned_baselines(run: &Run, plan: &Plan) -> Vec<ContainerResources> {
    let baselines = plan.eligible().map(|(pod, _)| {
        let mut baseline = (*pod.before).clone();
        if let Some(recorded) = run.pods.get(&pod.uid) {
            baseline.extend(recorded.baseline.iter().map(|(name, resources)| (name.clone(), *resources)));
        }
        baseline
    });
    most_frequent(baselines).into_iter().map(|(baseline, _)| baseline).collect()
}
