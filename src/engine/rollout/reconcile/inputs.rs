//! Input handling of the reconcile loop: responses, watch events and outages are stored for the next reconcile.

use tokio::time::Instant;

use super::{
    Input, RECONCILE_INTERVAL, RECORD_POLL_INTERVAL, RELIST_GRACE, ReconcileLoop, SUSPENSION_THRESHOLD,
    WORKLOAD_POLL_INTERVAL, lost_to_unknown_holder,
};
use crate::clock::DualInstant;
use crate::cluster::{ClusterError, WatchEvent};
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::record::lease::format_holder;
use crate::core::record::run::outcome::StopReason;
use crate::engine::journal::{AppendResult, Journal};
use crate::engine::lease::{HeldLease, RenewResult};
use crate::engine::rollout::periodic_task::PeriodicTask;
use crate::store::{Store, StoreError};

impl<S: Store + Sync> ReconcileLoop<'_, S> {
    pub(super) fn handle_input(&mut self, input: Input, journal: &mut Journal) {
        match input {
            Input::Resized(uid, result, pod) => {
                if let Some(pod) = pod {
                    self.cache.upsert(pod);
                }
                self.responses.push((uid, result));
            }
            Input::ReadAgain(uid, message, read) => {
                if let Ok(pod) = read {
                    self.cache.apply_get(&uid, pod);
                }
                self.responses.push((uid, ResizePatchResult::Lost { message }));
            }
            Input::Renewed(lease, renewed) => self.handle_renewal(lease, renewed),
            Input::Measured(measured) => self.measured.get_or_insert_default().extend(measured),
            Input::Persisted(outcome) => self.persist_outcome = Some(outcome),
            Input::Adopted(outcome) => self.adoption_outcome = Some(outcome),
            Input::Startup(response) => self.startup_response = Some(response),
            Input::Hazards(answer) => self.receive_hazard_facts(*answer),
            Input::Cpu(readings) => self.cpu = Some(readings),
            Input::Probe(result) => self.probe.handle_result(&result, self.runner.clock.now()),
            Input::Budget(requested_at, budget) => self.pdb_cache.store(requested_at, budget),
            Input::Workload(workload, preempted) => {
                self.workload_poll.finish(WORKLOAD_POLL_INTERVAL);
                if let (Some(tracker), Some(preempted)) = (&mut self.preemptions, preempted) {
                    tracker.update(preempted);
                }
                if let Err(error @ ClusterError::Forbidden { .. }) = &*workload {
                    self.handle_forbidden(error.to_string());
                }
                if let Ok(workload) = *workload {
                    self.cache.update_workload(workload);
                    let has_outlived_record = self.record_gone && self.cache.known_workload().is_some();
                    if has_outlived_record && self.namespace_terminating {
                        // The workload is about to be deleted too, so read it again soon.
                        self.workload_poll.due = Instant::now() + RECONCILE_INTERVAL;
                    } else if has_outlived_record {
                        let message = "the record was deleted during the run".to_owned();
                        self.stop = Some(StopReason::Refused { message });
                    }
                }
            }
            Input::Record(version, read) => {
                self.record_poll.finish(RECORD_POLL_INTERVAL);
                match *read {
                    Err(error @ StoreError::Forbidden { .. }) => self.handle_forbidden(error.to_string()),
                    // Ignore a read that predates this process's last write.
                    Ok(Some(stored)) if version == journal.version => match journal.merge_read(stored) {
                        AppendResult::Done => {}
                        AppendResult::Lost => self.stop = Some(lost_to_unknown_holder()),
                        AppendResult::RecordDeleted => self.record_needs_restore = true,
                    },
                    _ => {}
                }
            }
        }
    }

    pub(super) fn handle_pod_change(&mut self, change: WatchEvent) {
        if !matches!(change, WatchEvent::Disconnected(_)) {
            self.probe.mark_reachable();
        }
        self.cache.apply(change, self.runner.clock.now());
    }

    /// After a suspension, relists the pods. Nothing is evaluated or sent until that completes.
    pub(super) fn detect_suspension(&mut self) {
        let (last_instant, last_timestamp) =
            std::mem::replace(&mut self.last_reconcile, (DualInstant::now(), self.runner.clock.now()));
        let gap = last_instant.elapsed();
        if gap >= SUSPENSION_THRESHOLD
            && let Some(workload) = self.cache.known_workload()
        {
            self.pod_watch = self.runner.cluster.watch(&workload, None);
            let message = format!("no pod updates were processed for {}s; relisting pods", gap.as_secs());
            self.cache.apply(WatchEvent::Disconnected(message), last_timestamp);
            self.relist_grace_until = Some(Instant::now() + RELIST_GRACE);
        }
    }

    /// Checks for an overdue probe and an expired lease, then advances the connected clock.
    pub(super) fn detect_outage(&mut self) {
        let now = self.runner.clock.now();
        self.probe.check_overdue(now);
        if self.lease.is_valid() {
            self.lease_expired = None;
        } else {
            self.lease_expired.get_or_insert_with(|| (now, "the lease was not renewed in time".to_owned()));
        }
        self.connected_clock.advance(self.outage().is_some(), self.probe.last_response, SUSPENSION_THRESHOLD);
    }

    /// Stops writing because the record is being deleted with its workload or namespace, and polls the workload now.
    pub(super) fn handle_record_deleted(&mut self) {
        self.record_gone = true;
        self.workload_poll.due = Instant::now();
    }

    /// Handles a revoked permission: drains pending requests and records the stop if possible. Without a pod list or a
    /// valid lease, stops immediately.
    pub(super) fn handle_forbidden(&mut self, message: String) {
        if self.cache.listed && self.lease.is_valid() {
            self.shutdown.request(StopReason::Refused { message });
        } else {
            self.stop = Some(StopReason::Refused { message });
        }
    }

    pub(super) fn handle_renewal(&mut self, lease: HeldLease, renewed: RenewResult) {
        self.lease = lease;
        // A failed renewal is retried soon.
        let mut next = Instant::now() + RECONCILE_INTERVAL;
        match renewed {
            RenewResult::Renewed => {
                self.renewal_outage = None;
                next = self.lease.next_renewal();
            }
            RenewResult::Refused(message) => self.handle_forbidden(message),
            RenewResult::NamespaceTerminating => {
                self.namespace_terminating = true;
                self.handle_record_deleted();
            }
            RenewResult::Unknown(message) => {
                self.renewal_outage.get_or_insert((self.runner.clock.now(), message));
            }
            RenewResult::Lost(None) => self.stop = Some(lost_to_unknown_holder()),
            RenewResult::Lost(Some(holder)) => {
                self.stop = Some(StopReason::LostLease { holder: format_holder(&holder), takeover: None });
            }
        }
        self.renewal = PeriodicTask::at(next);
    }
}
