//! Execution of effects: record writes, patches and queries. A request to stop and lease renewal are still handled
//! while a record write is pending. No effect runs unless its entry was written.

use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::rollout::effect::CpuQuery;
use crate::engine::cpu_limit;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::StreamExt;
use tokio::time::Instant;

use super::{Input, RECONCILE_INTERVAL, RECORD_POLL_INTERVAL, ReconcileLoop, lost_to_unknown_holder};
use crate::cluster::{ClusterError, ResizeResponse, WriteMode};
use crate::core::base::level::Level;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::record::journal::{Entry, Run};
use crate::core::record::persist::PersistRequest;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::startup::trial;
use crate::core::rollout::adopt::AdoptionRequest;
use crate::core::rollout::effect::{Effect, Resize};
use crate::core::rollout::event::Event;
use crate::core::rollout::wait_reason::WaitingOn;
use crate::engine::adopt::AdoptionExecutor;
use crate::engine::analysis::measure;
use crate::engine::journal::{AppendResult, Journal};
use crate::engine::persist::install_policies;
use crate::engine::rollout::health_probe::{OnWebhookOutage, append_reporting_outage};
use crate::engine::rollout::{ADOPTION_STOP_GRACE, STOP_GRACE, WRITE_GRACE};
use crate::engine::{EngineError, RunEventSink};
use crate::store::{Store, StoreError};

/// The retry reason for a request that is not sent because the lease may have expired.
const LEASE_NOT_RENEWED: &str = "the lease must be renewed first";

/// How long an adoption waits to learn whether an expired lease was taken over. It then continues, because it must
/// release the workload in bounded time.
const MAX_ADOPTION_PAUSE: Duration = Duration::from_secs(10);

impl<S: Store + Sync> ReconcileLoop<'_, S> {
    /// Performs effects in order. Returns `false` if the process must stop, skipping the remaining effects.
    pub(super) async fn perform(
        &mut self,
        effects: Vec<Effect>,
        journal: &mut Journal,
        report: RunEventSink<'_>,
    ) -> Result<bool, EngineError> {
        for effect in effects {
            match effect {
                Effect::Record(_) if self.record_gone => {}
                Effect::Resize(resize) if self.record_gone => {
                    self.responses.push((resize.uid, ResizePatchResult::Gone));
                }
                Effect::Record(entries) => {
                    if !self.record(entries, journal, report).await? {
                        return Ok(false);
                    }
                }
                // If the lease expired during the record write, another process may have acquired it.
                Effect::Resize(resize) if !self.lease.is_valid() => {
                    let message = LEASE_NOT_RENEWED.to_owned();
                    self.responses.push((resize.uid, ResizePatchResult::Retryable { message }));
                }
                Effect::Resize(resize) => self.send_resize(resize),
                Effect::ReadBudgets => self.read_budgets(),
                Effect::ReadHazards(query) => self.read_hazard_facts(*query, journal),
                Effect::ReadCpu(query) => self.read_cpu(*query),
                Effect::Evict(target) => {
                    self.runner.evictor.into_iter().for_each(|evictor| evictor.begin(target.clone()));
                }
                Effect::Persist(request) => self.persist(request),
                Effect::Adopt(request) => self.adopt(request),
                Effect::Startup(request) => self.send_startup_request(*request),
                Effect::StopAwaitingDeploy => self.runner.deploy_gate.cancel(),
                Effect::QueryMetrics(query_sets) => {
                    let metrics = self.runner.metrics;
                    self.requests.push(async move { Input::Measured(measure(metrics, query_sets).await) }.boxed());
                }
            }
        }
        Ok(self.clear_failed_policy(journal, report).await)
    }

    /// Removes the run's own pending policy once a rollback has begun in this process, as after a failed startup check of
    /// `adopt`. It would give new pods the failed values. Returns `false` if the process must stop.
    async fn clear_failed_policy(&mut self, journal: &mut Journal, report: RunEventSink<'_>) -> bool {
        let is_rolling_back = journal.record.active().is_some_and(Run::is_rolling_back);
        if self.record_gone || !is_rolling_back || !journal.record.must_clear_policies() {
            return true;
        }
        let clear = self.lease.while_valid(self.runner.clear_pending_policies(journal, report));
        let message = "the admission policy with the failed values could not be removed".to_owned();
        self.stop = match self.shutdown.within(STOP_GRACE, Box::pin(clear)).await {
            Ok(Some(Ok(()))) => return true,
            Ok(Some(Err(_)) | None) => Some(StopReason::Refused { message }),
            Err(reason) => Some(reason),
        };
        false
    }

    /// Performs `Effect::Record`, and recreates the record if it was deleted. Returns `false` if the process must stop.
    async fn record(
        &mut self,
        entries: Vec<Entry>,
        journal: &mut Journal,
        report: RunEventSink<'_>,
    ) -> Result<bool, EngineError> {
        match self.try_append(entries.clone(), journal, report).await {
            None => return Ok(false),
            Some(Ok(AppendResult::Done)) => {}
            Some(Ok(AppendResult::Lost)) => self.stop = Some(lost_to_unknown_holder()),
            Some(Ok(AppendResult::RecordDeleted)) => self.restore_record(journal, entries, report).await?,
            Some(Err(error @ StoreError::Unreadable { .. })) => return Err(error.into()),
            // The earlier entries are intact, so the run can be resumed.
            Some(Err(error)) => self.stop = Some(StopReason::Refused { message: error.to_string() }),
        }
        self.record_poll.due = Instant::now() + RECORD_POLL_INTERVAL;
        Ok(self.stop.is_none())
    }

    /// Appends entries while renewing the lease. Returns `None` if the process had to stop or lost its lease first; the
    /// next process finds out whether the write succeeded.
    async fn try_append(
        &mut self,
        entries: Vec<Entry>,
        journal: &mut Journal,
        report: RunEventSink<'_>,
    ) -> Option<Result<AppendResult, StoreError>> {
        let (now, store, mut reported_wait) = (self.runner.clock.now(), self.runner.store, None);
        let report_wait = |on: WaitingOn| {
            report(now, &Event::Waiting { on: Some(on.clone()) });
            reported_wait = Some(on);
        };
        let grace = if journal.record.active().is_some_and(|run| run.adoption.is_some()) {
            ADOPTION_STOP_GRACE
        } else {
            WRITE_GRACE
        };
        let (mut queued_inputs, shutdown) = (Vec::new(), self.shutdown.clone());
        let written = {
            let append = append_reporting_outage(journal, store, entries, now, OnWebhookOutage::Wait, report_wait);
            let mut append = Box::pin(shutdown.within(grace, append));
            loop {
                self.renew_when_due();
                tokio::select! {
                    biased;
                    written = &mut append => match written {
                        Ok(written) => break Some(written),
                        Err(reason) => self.stop = Some(reason),
                    },
                    Some(input) = self.requests.next(), if !self.requests.is_empty() => match input {
                        Input::Renewed(lease, renewed) => self.handle_renewal(lease, renewed),
                        other => queued_inputs.push(other),
                    },
                    () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
                }
                if self.stop.is_some() {
                    break None;
                }
            }
        };
        if reported_wait.is_some() {
            self.reported_wait = reported_wait;
        }
        for input in queued_inputs {
            self.handle_input(input, journal);
        }
        written
    }

    /// Handles a deleted record: rewrites it from memory if the workload exists and the lease is still held. If the
    /// workload is gone, the record was deleted with it. Sets `stop` if the process cannot continue.
    pub(super) async fn restore_record(
        &mut self,
        journal: &mut Journal,
        entries: Vec<Entry>,
        report: RunEventSink<'_>,
    ) -> Result<(), EngineError> {
        self.record_needs_restore = false;
        let current = loop {
            match self.runner.cluster.workload(&self.reference).await {
                Err(ClusterError::Unknown { .. })
                    if self.lease.is_valid() && self.shutdown.overdue_reason(STOP_GRACE).is_none() =>
                {
                    tokio::time::sleep(RECONCILE_INTERVAL).await;
                }
                // The workload may still exist, and no pod may be resized without a record.
                Err(error) => {
                    let message = format!("the record was deleted during the run and cannot be recreated: {error}");
                    self.stop = Some(StopReason::Refused { message });
                    return Ok(());
                }
                Ok(current) => break current,
            }
        };
        let exists = current.is_some_and(|workload| workload.uid == journal.owner.uid && !workload.terminating);
        if !exists {
            self.handle_record_deleted();
            return Ok(());
        }
        if !self.lease.is_valid() {
            self.stop = Some(lost_to_unknown_holder());
            return Ok(());
        }
        journal.recreate_on_next_append();
        // This process has the only copy of the baselines, so the write is retried without a time limit.
        let written = self.try_append(entries, journal, report).await;
        let now = self.runner.clock.now();
        let mut warn = |message: &str| report(now, &Event::Notice { level: Level::Warning, message: message.into() });
        match written {
            None => warn("the record was deleted during the run and may not have been recreated"),
            Some(Ok(AppendResult::Done)) => warn("the record was deleted during the run and has been recreated"),
            Some(Ok(AppendResult::Lost | AppendResult::RecordDeleted)) => self.stop = Some(lost_to_unknown_holder()),
            Some(Err(StoreError::NamespaceTerminating { .. })) => {
                self.namespace_terminating = true;
                self.handle_record_deleted();
            }
            Some(Err(error @ StoreError::Unreadable { .. })) => return Err(error.into()),
            Some(Err(error)) => self.stop = Some(StopReason::Refused { message: error.to_string() }),
        }
        Ok(())
    }

    pub(super) fn renew_when_due(&mut self) {
        if self.renewal.try_start(Instant::now()) {
            let (store, mut lease) = (self.runner.store, self.lease.clone());
            let renew = async move {
                let renewed = lease.renew(store).await;
                Input::Renewed(lease, renewed)
            };
            self.requests.push(renew.boxed());
        }
    }

    fn persist(&mut self, request: Box<PersistRequest>) {
        let (cluster, lease) = (self.runner.cluster, self.lease.clone());
        let install =
            async move { lease.pause_while_expired(Duration::MAX, install_policies(cluster, &request)).await };
        self.requests.push(install.map(Input::Persisted).boxed());
    }

    fn adopt(&mut self, request: Box<AdoptionRequest>) {
        let (runner, lease) = (self.runner, self.lease.clone());
        let executor = AdoptionExecutor { cluster: runner.cluster, clock: runner.clock, gate: runner.deploy_gate };
        let adopt = async move { lease.pause_while_expired(MAX_ADOPTION_PAUSE, executor.execute(&request)).await };
        self.requests.push(adopt.map(Input::Adopted).boxed());
    }

    fn send_startup_request(&mut self, request: trial::Request) {
        let (cluster, lease) = (self.runner.cluster, self.lease.clone());
        let now = self.runner.clock.now();
        let trial_log = Arc::clone(&self.runner.trial_log);
        let send = async move {
            if let Some(log) = Box::pin(cluster.trial_log(&request)).await {
                trial_log.get_or_init(|| log);
            }
            if lease.is_valid() {
                cluster.startup_request(&request, now).await
            } else {
                trial::Response::Retry(LEASE_NOT_RENEWED.to_owned())
            }
        };
        self.requests.push(send.map(Input::Startup).boxed());
    }

    fn read_cpu(&mut self, query: CpuQuery) {
        let (cluster, workload) = (self.runner.cluster, self.cache.known_workload());
        let read = async move {
            let Some(workload) = workload else { return CurrentUsage::default() };
            cpu_limit::samples(cluster, &workload, &query).await
        };
        self.requests.push(read.map(Input::Cpu).boxed());
    }

    fn read_budgets(&mut self) {
        if let Some(workload) = self.cache.known_workload()
            && self.pdb_cache.try_start_read()
        {
            let (cluster, requested_at) = (self.runner.cluster, Instant::now());
            let read = async move { Input::Budget(requested_at, cluster.budget(&workload).await.ok()) };
            self.requests.push(read.boxed());
        }
    }

    fn send_resize(&mut self, resize: Resize) {
        if resize.restarts {
            self.pdb_cache.record_disruptions(1);
        }
        if let Some(preemptions) = &mut self.preemptions {
            preemptions.resized.push(resize.uid.clone());
        }
        let (cluster, namespace, lease) = (self.runner.cluster, self.reference.namespace.clone(), self.lease.clone());
        let send = async move {
            // Check again, since the process may have been suspended after the reconcile.
            if !lease.is_valid() {
                let message = LEASE_NOT_RENEWED.to_owned();
                return Input::Resized(resize.uid, ResizePatchResult::Retryable { message }, None);
            }
            let ResizeResponse { result, pod } = cluster.resize(&namespace, &resize, WriteMode::Real).await;
            match result {
                ResizePatchResult::Lost { message } => loop {
                    match cluster.pod(&namespace, &resize.name).await {
                        // Never retry the patch before the pod has been read.
                        Err(ClusterError::Unknown { .. }) => tokio::time::sleep(RECONCILE_INTERVAL).await,
                        read => break Input::ReadAgain(resize.uid, message, read),
                    }
                },
                result => Input::Resized(resize.uid, result, pod),
            }
        };
        self.requests.push(send.boxed());
    }
}
