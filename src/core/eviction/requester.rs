//! The requester's state machine for one pod, including the controller writes that kapr makes in drive mode.
//!
//! In drive mode, kapr also acts as the evictionrequest-controller and the imperative evictor.
//!
//! Commands from the same account on the same machine share a pod's request, so either can withdraw it.
//!
//! If a StatefulSet has reused the pod's name within the hour, a rerun after a crash skips the new pod. Run the command
//! once more to evict that pod.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::cache::EvictionObservation;
use super::controller;
use super::evictor::{EvictResponse, Evictor};
use super::objects::{DriverWrite, EvictionView, Intent, RequestView, TargetPod};
use super::outcome::PodEvictionOutcome;
use super::status::EvictionAttempts;
use super::write::{EvictionAction, Write};
use crate::core::base::digest::hex_digest;
use crate::core::base::time::{after, elapsed};
use crate::core::model::pod::Target;

/// kapr's value of `spec.requester`.
pub(crate) const REQUESTER: &str = "kapr.dev/cli";

/// Field managers in drive mode. Each role needs its own, because server-side apply removes the fields that a manager
/// set earlier and now omits.
pub(crate) const CONTROLLER_MANAGER: &str = "kapr-evictionrequest-controller";
pub(crate) const EVICTOR_MANAGER: &str = "kapr-imperative-evictor";

/// Why a mirror pod is not evicted. The API server would accept it, but its containers would keep running.
pub(crate) const MIRROR_REFUSAL: &str = "it mirrors a static pod: remove its manifest from the node to stop it";

/// Timeout for the controllers to report a terminated pod as evicted.
const EVICTED_STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a terminated pod's object to be deleted. Finalizers can hold it indefinitely.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a withdrawal to reach the active responder.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The desired state of the pod's eviction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum DesiredEviction {
    /// Waiting for other pods to be evicted first.
    Queued,
    Evict,
    /// The eviction is being withdrawn.
    Withdraw {
        reason: String,
        since: Timestamp,
    },
    Finished(PodEvictionOutcome),
}

/// The eviction of one selected pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PodEviction {
    pub target: Target,
    /// Name of our `EvictionRequest`. It depends only on the pod and the operator, so a restarted process finds it.
    pub request_name: Box<str>,
    pub desired: DesiredEviction,
    /// `Some` while the API server rejects the evictor's attempts.
    pub attempts: Option<EvictionAttempts>,
    evictor: Evictor,
    /// The writes that other drivers made before kapr began to drive; `None` unless kapr is driving. kapr stops driving
    /// when it sees any other write of theirs.
    prior_writes: Option<BTreeSet<DriverWrite>>,
    /// UID of our request once observed. If that request disappears, the eviction was withdrawn externally.
    request_uid: Option<Box<str>>,
    /// UID of the request we tried to delete. A new process may since have created another with the same name.
    deleted_request_uid: Option<Box<str>>,
}

/// The result of one reconcile.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EvictionStep {
    pub next: EvictionAction,
    /// The field manager that took over driving from us.
    pub yielded_to: Option<Box<str>>,
}

impl PodEviction {
    pub(crate) fn new(target: Target, operator: &str) -> Self {
        Self {
            request_name: request_name(&target, operator),
            target,
            desired: DesiredEviction::Queued,
            attempts: None,
            evictor: Evictor::default(),
            prior_writes: None,
            request_uid: None,
            deleted_request_uid: None,
        }
    }

    /// Retries a rejected eviction as `kubectl drain` does. For API mode.
    pub(crate) const fn retry_at_fixed_interval(&mut self) {
        self.evictor.has_fixed_interval = true;
    }

    /// Keeps kapr from deleting the pod. The cluster's own evictor cannot be held.
    pub(crate) fn set_held(&mut self, is_held: bool) {
        self.evictor.is_held = is_held && self.can_be_held();
    }

    pub(crate) const fn is_held(&self) -> bool {
        self.evictor.is_held
    }

    /// Whether the eviction has started, and it is still up to kapr to delete the pod.
    pub(crate) fn can_be_held(&self) -> bool {
        self.desired == DesiredEviction::Evict && self.is_driving() && !self.was_accepted()
    }

    /// Whether the API server has accepted kapr's deletion of the pod.
    pub(crate) const fn was_accepted(&self) -> bool {
        self.evictor.was_accepted
    }

    pub(super) fn retry_delay(&self, attempts: u32) -> Duration {
        self.evictor.retry_delay(attempts)
    }

    pub(crate) const fn is_finished(&self) -> bool {
        matches!(self.desired, DesiredEviction::Finished(_))
    }

    /// Whether the eviction has started and not finished.
    pub(crate) const fn is_in_flight(&self) -> bool {
        matches!(self.desired, DesiredEviction::Evict | DesiredEviction::Withdraw { .. })
    }

    /// Requeues the pod, unless it is already terminating or terminated.
    pub(crate) fn requeue(&mut self, observation: &EvictionObservation<'_>) {
        if self.desired == DesiredEviction::Evict && observation.pod.is_some_and(TargetPod::is_active) {
            self.desired = DesiredEviction::Queued;
        }
    }

    const fn is_driving(&self) -> bool {
        self.prior_writes.is_some()
    }

    /// Starts acting as the controllers for this pod.
    pub(crate) fn drive(&mut self, observation: &EvictionObservation<'_>) {
        self.prior_writes = Some(other_driver_writes(observation));
    }

    pub(crate) fn stop_driving(&mut self) {
        self.prior_writes = None;
    }

    /// Withdraws the eviction, unless it is already withdrawn or finished.
    pub(crate) fn withdraw(&mut self, reason: &str, now: Timestamp) {
        if matches!(self.desired, DesiredEviction::Queued | DesiredEviction::Evict) {
            self.desired = DesiredEviction::Withdraw { reason: reason.to_owned(), since: now };
        }
    }

    /// Handles an admission denial of a write by withdrawing the eviction. A denied withdrawal is final.
    pub(crate) fn on_denied(&mut self, message: &str, now: Timestamp) {
        if let DesiredEviction::Withdraw { reason, .. } = &self.desired {
            let message = format!("{reason}; the withdrawal was denied: {message}");
            self.desired = DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: message.into() });
        } else {
            self.withdraw(message, now);
        }
    }

    /// Handles the response of the eviction subresource.
    pub(crate) fn on_evict_response(&mut self, response: &EvictResponse, observation: &EvictionObservation<'_>) {
        if let EvictResponse::Denied { message } = response {
            self.withdraw(message, observation.now);
        }
        self.evictor.on_response(&self.target.name, response, observation);
    }

    /// Reconciles the observed state and returns the next action.
    pub(crate) fn reconcile(&mut self, observation: &EvictionObservation<'_>) -> EvictionStep {
        self.attempts = EvictionAttempts::updated(self.attempts.take(), observation);
        self.evictor.observe(observation);
        let is_wanted = matches!(self.desired, DesiredEviction::Queued | DesiredEviction::Evict);
        if is_wanted && observation.pod.is_some_and(|pod| pod.is_mirror) {
            let message = MIRROR_REFUSAL.to_owned();
            self.desired = DesiredEviction::Finished(PodEvictionOutcome::Refused { message: message.into() });
        }
        let mut yielded_to = None;
        if let Some(prior) = &self.prior_writes
            && let Some(other) = other_driver_writes(observation).into_iter().find(|driver| !prior.contains(driver))
        {
            self.prior_writes = None;
            yielded_to = Some(other.manager);
        }
        let request = observation.requests.iter().find(|request| request.name == self.request_name);
        let next = match self.desired.clone() {
            DesiredEviction::Queued => EvictionAction::nothing(),
            DesiredEviction::Finished(_) => self.clean_up(request, observation),
            DesiredEviction::Evict => self.reconcile_evict(request, observation),
            DesiredEviction::Withdraw { reason, since } => {
                self.reconcile_withdraw(request, &reason, since, observation)
            }
        };
        EvictionStep { next, yielded_to }
    }

    fn reconcile_evict(
        &mut self,
        request: Option<&RequestView>,
        observation: &EvictionObservation<'_>,
    ) -> EvictionAction {
        if observation.is_terminated() {
            return self.await_deletion(request, observation);
        }
        if self.is_withdrawn_externally(request, observation) {
            let reason = "its eviction request was withdrawn externally";
            self.withdraw(reason, observation.now);
            return self.reconcile_withdraw(request, reason, observation.now, observation);
        }
        let Some(request) = request else {
            let (name, target) = (self.request_name.clone(), self.target.clone());
            return EvictionAction::write(Write::CreateRequest { name, target });
        };
        if request.deleting {
            // An earlier process was deleting it. Wait, then create a new one.
            return EvictionAction::nothing();
        }
        if request.intent == Intent::Withdrawn {
            return EvictionAction::write(Write::set_intent(request, Intent::Eviction));
        }
        self.request_uid = Some(request.uid.clone());
        if let Some(message) = invalid_reason(request, observation) {
            self.desired = DesiredEviction::Finished(PodEvictionOutcome::Refused { message: message.into() });
            return self.delete_own_request(request);
        }
        self.next_evictor_or_controller_write(observation)
    }

    /// Whether our request was deleted or withdrawn externally. That is how users stop an eviction, so the request is
    /// not recreated.
    fn is_withdrawn_externally(&self, request: Option<&RequestView>, observation: &EvictionObservation<'_>) -> bool {
        let Some(request_uid) = &self.request_uid else { return false };
        match request {
            Some(request) => request.uid == *request_uid && !request.wants_eviction(),
            None => observation.cache.was_deleted(request_uid),
        }
    }

    /// Waits for a terminated pod to be reported as evicted and for its object to be deleted.
    fn await_deletion(
        &mut self,
        request: Option<&RequestView>,
        observation: &EvictionObservation<'_>,
    ) -> EvictionAction {
        let terminated_at = observation.terminated_at.unwrap_or(observation.now);
        let waited = elapsed(terminated_at, observation.now);
        let is_reported = controller::relevant_eviction(observation.evictions)
            .is_none_or(|eviction| eviction.conditions.is_evicted());
        let next = self.next_evictor_or_controller_write(observation);
        if next.write.is_some() {
            return next;
        }
        if !is_reported && waited < EVICTED_STATUS_TIMEOUT {
            return next.or(|| EvictionAction::wait_until(after(terminated_at, EVICTED_STATUS_TIMEOUT)));
        }
        let outcome = match observation.pod {
            None => PodEvictionOutcome::Evicted,
            Some(pod) if pod.deleting_at.is_none() => {
                let phase = pod.terminated.as_ref().map_or("ended", |termination| termination.phase);
                PodEvictionOutcome::Terminated { message: format!("it had already terminated ({phase})") }
            }
            Some(_) if waited < DELETION_TIMEOUT => {
                return next.or(|| EvictionAction::wait_until(after(terminated_at, DELETION_TIMEOUT)));
            }
            Some(pod) => {
                let cause = if pod.has_finalizers { "it has finalizers" } else { "it has not been deleted yet" };
                PodEvictionOutcome::Terminated {
                    message: format!("its containers have terminated, but the pod still exists: {cause}"),
                }
            }
        };
        self.desired = DesiredEviction::Finished(outcome);
        request.map_or(EvictionAction::nothing(), |request| self.delete_own_request(request))
    }

    /// Withdraws the request, waits for the responders to be canceled, then deletes the request.
    fn reconcile_withdraw(
        &mut self,
        request: Option<&RequestView>,
        reason: &str,
        since: Timestamp,
        observation: &EvictionObservation<'_>,
    ) -> EvictionAction {
        let is_terminating = self.evictor.was_accepted || observation.is_deleting();
        let outcome = match observation.pod {
            None => PodEvictionOutcome::Evicted,
            Some(pod) if is_terminating => PodEvictionOutcome::Terminating { deadline: pod.deleting_at },
            Some(_) => PodEvictionOutcome::NotEvicted { message: reason.into() },
        };
        let Some(request) = request.filter(|request| !request.deleting) else {
            // Try to cancel the active responder before the garbage collector deletes the Eviction.
            let cancellation = self.cancel_responder(observation);
            if cancellation.write.is_none() {
                self.desired = DesiredEviction::Finished(outcome);
            }
            return cancellation;
        };
        let is_evicted = observation.evictions.iter().any(|eviction| eviction.conditions.is_evicted());
        if request.intent == Intent::Eviction && !is_evicted {
            return EvictionAction::write(Write::set_intent(request, Intent::Withdrawn));
        }
        let is_wanted_by_others = observation.is_requested();
        let is_acknowledged = request.conditions.is_final() && request.observed_generation == Some(request.generation);
        let has_started = !observation.evictions.is_empty();
        let awaits_cancellation = has_started && !is_evicted && !is_wanted_by_others && !is_acknowledged;
        if awaits_cancellation && elapsed(since, observation.now) < WITHDRAWAL_TIMEOUT {
            let next = self.next_controller_write(observation);
            return next.or(|| EvictionAction::wait_until(after(since, WITHDRAWAL_TIMEOUT)));
        }
        self.desired = DesiredEviction::Finished(outcome);
        self.delete_own_request(request)
    }

    /// In drive mode, cancels the active responder once no requester wants the eviction.
    fn cancel_responder(&self, observation: &EvictionObservation<'_>) -> EvictionAction {
        if observation.is_requested() {
            return EvictionAction::nothing();
        }
        let next = self.next_controller_write(observation);
        if matches!(next.write, Some(Write::UpdateStatus { .. })) { next } else { EvictionAction::nothing() }
    }

    fn delete_own_request(&mut self, request: &RequestView) -> EvictionAction {
        self.deleted_request_uid = Some(request.uid.clone());
        EvictionAction::write(Write::delete_request(request))
    }

    /// Retries a failed deletion of our request. Once it is gone, drive mode still updates the labels and the other
    /// requests' status, but leaves activating the next responder to the remaining requesters.
    fn clean_up(&self, request: Option<&RequestView>, observation: &EvictionObservation<'_>) -> EvictionAction {
        if let Some(request) =
            request.filter(|request| !request.deleting && self.deleted_request_uid.as_ref() == Some(&request.uid))
        {
            return EvictionAction::write(Write::delete_request(request));
        }
        if request.is_some() || observation.requests.is_empty() {
            return EvictionAction::nothing();
        }
        let next = self.next_controller_write(observation);
        match next.write {
            Some(Write::UpdateMetadata { .. } | Write::UpdateRequestStatus { .. }) => next,
            _ => EvictionAction::nothing(),
        }
    }

    /// The evictionrequest-controller's next write in drive mode.
    fn next_controller_write(&self, observation: &EvictionObservation<'_>) -> EvictionAction {
        if self.is_driving() { controller::next(&self.target, observation) } else { EvictionAction::nothing() }
    }

    /// The next write in drive mode. The evictor goes first, because its final report saves the
    /// evictionrequest-controller an interim status update.
    fn next_evictor_or_controller_write(&self, observation: &EvictionObservation<'_>) -> EvictionAction {
        if !self.is_driving() {
            return EvictionAction::nothing();
        }
        self.evictor.next(&self.target, observation).or(|| controller::next(&self.target, observation))
    }
}

/// The message of an `EvictionInvalid` failure, which means that the controllers will never evict this pod. After any
/// other failure they create a new `Eviction`.
fn invalid_reason(request: &RequestView, observation: &EvictionObservation<'_>) -> Option<String> {
    let failed =
        request.conditions.failed.as_ref().filter(|failed| failed.is_true && &*failed.reason == "EvictionInvalid")?;
    let is_current = request.observed_generation == Some(request.generation);
    let none_active = observation.evictions.iter().all(EvictionView::is_final);
    (is_current && none_active).then(|| failed.message.to_string())
}

/// The field managers, other than kapr's, that have driven this pod's evictions.
pub(crate) fn other_driver_writes(observation: &EvictionObservation<'_>) -> BTreeSet<DriverWrite> {
    let driver_writes = observation.evictions.iter().flat_map(|eviction| &eviction.driver_writes);
    driver_writes.filter(|driver| ![CONTROLLER_MANAGER, EVICTOR_MANAGER].contains(&&*driver.manager)).cloned().collect()
}

/// `kapr-POD-HASH`, unique per pod and operator.
pub(crate) fn request_name(target: &Target, operator: &str) -> Box<str> {
    let hash = hex_digest(format!("{operator}\n{}", target.uid), 8);
    // Names are limited to 253 characters. The hash keeps truncated names distinct.
    let name = target.name[..target.name.len().min(200)].trim_end_matches(['-', '.']);
    format!("kapr-{name}-{hash}").into()
}
