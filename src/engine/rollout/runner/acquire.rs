//! Acquires the lease for a run, after asking its holder to stop if the run supersedes another.

use std::time::Duration;

use tokio::time::Instant;

use super::RunError;

use crate::core::base::level::Level;
use crate::core::base::time::after;
use crate::core::preflight::consent::ConsentDecision;
use crate::core::record::journal::Entry;
use crate::core::record::lease::format_holder;
use crate::core::rollout::event::Event;
use crate::core::rollout::intent::Declined;
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
use crate::engine::RunEventSink;
use crate::engine::journal::{AppendResult, Journal};
use crate::engine::lease::{AcquireWait, HeldLease, LeaseError, acquire};
use crate::engine::rollout::request::{RunRequest, Runner};
use crate::store::{LeaseClaim, RecordOwner, Store, Version};

/// How long a supersede request waits for the holder to stop. The holder polls the record every 5 s and then only
/// drains its requests.
const SUPERSEDE_TIMEOUT: Duration = Duration::from_mins(2);

impl<S: Store + Sync> Runner<'_, S> {
    /// Acquires the workload's lease, after asking its holder to stop if `consent` allows that.
    pub(super) async fn acquire_lease(
        &self,
        request: &RunRequest,
        consent: &ConsentDecision,
        report: RunEventSink<'_>,
    ) -> Result<HeldLease, RunError> {
        let (owner, supersedes) =
            (&RecordOwner::of(&request.workload), matches!(consent, ConsentDecision::TakeOver(_)));
        // The lease's likely state saves the first read: without a record there is usually no lease, and with one it is
        // usually released.
        let is_absent = request.cached_record.as_ref().map(|cached| cached.version == Version::Absent);
        let mut expected_claim = is_absent.map(|is_absent| if is_absent { LeaseClaim::New } else { LeaseClaim::Free });
        let mut requested_at = Instant::now();
        // Request the takeover before acquiring: a live holder stops sooner, and a dead one is unaffected.
        if supersedes {
            self.request_supersede(request, consent, report).await?;
        }
        let mut reported = None::<WaitReason>;
        loop {
            let report_wait = |wait: AcquireWait<'_>| {
                let now = self.clock.now();
                let on = match wait {
                    AcquireWait::Server(error) => WaitingOn::api_server(error.to_string(), now),
                    AcquireWait::Holder(lease, left) => {
                        let holder = format_holder(lease.holder.as_deref().unwrap_or_default());
                        let reason = WaitReason::Lease { workload: owner.workload.to_string(), holder };
                        WaitingOn { reason, since: now, until: Some(after(now, left)) }
                    }
                };
                // Report each reason once; the reporter counts down by itself.
                if reported.as_ref() != Some(&on.reason) {
                    reported = Some(on.reason.clone());
                    report(now, &Event::Waiting { on: Some(on) });
                }
            };
            match acquire(self.store, owner, self.process, expected_claim.take(), report_wait).await {
                Ok(acquired) => {
                    if reported.is_some() {
                        report(self.clock.now(), &Event::Waiting { on: None });
                    }
                    return Ok(acquired);
                }
                Err(error @ LeaseError::Held { .. }) => {
                    if !supersedes {
                        return Err(RunError::Lease(error));
                    }
                    // If the request is gone, another process won the lease and cleared it, so request again.
                    if self.store.read(owner).await?.record.supersede_request.is_none() {
                        self.request_supersede(request, consent, report).await?;
                        requested_at = Instant::now();
                    } else if requested_at.elapsed() >= SUPERSEDE_TIMEOUT {
                        return Err(RunError::Lease(error));
                    }
                }
                Err(error @ LeaseError::Store(_)) => return Err(RunError::Lease(error)),
            }
        }
    }

    /// Records a supersede request if the lease is held. The holder polls the record for it.
    async fn request_supersede(
        &self,
        request: &RunRequest,
        consent: &ConsentDecision,
        report: RunEventSink<'_>,
    ) -> Result<(), RunError> {
        let owner = &RecordOwner::of(&request.workload);
        loop {
            let mut journal = Journal::open(self.store, owner.clone(), &self.process.operator).await?;
            // Read the lease after the record, so that the request reaches only this holder: a later one starts with
            // a write, which conflicts with the request or clears it.
            let Some(lease) = self.store.read_lease(owner).await? else { return Ok(()) };
            let Some(holder) = &lease.holder else { return Ok(()) };
            if !consent.may_supersede(holder) {
                return Err(RunError::Declined(
                    request.workload.reference.clone(),
                    Declined::UnconfirmedHolder(holder.clone()),
                ));
            }
            // Check that the new run could start before stopping the current one. The entries are not written yet.
            self.first_entries(request, &journal.record)?;
            let entry = Entry::SupersedeRequested { revision: request.revision.clone() };
            let now = self.clock.now();
            // The holder writes too, so retry on a conflict.
            if journal.append(self.store, vec![entry], now, |_| {}).await? == AppendResult::Done {
                let message = match lease.last_seen(now) {
                    None => "requested a takeover; waiting for the lease holder to stop".to_owned(),
                    Some(last_seen) => format!("{} was {last_seen}: it may have died", format_holder(holder)),
                };
                report(now, &Event::Notice { level: Level::Info, message: message.into() });
                return Ok(());
            }
        }
    }
}
