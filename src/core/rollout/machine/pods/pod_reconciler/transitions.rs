//! Health checks and timeouts, which decide when a pod fails or its restore is abandoned.

use std::time::Duration;

use super::{MIN_READY_AFTER_RESTART, PodReconciler, is_unwell};
use crate::core::base::time::{ConnectedInstant, Deadlines};
use crate::core::model::pod::PodView;
use crate::core::model::pod::pod_health;
use crate::core::model::pod::resize::{self, ResizeState};
use crate::core::model::pod::resize_errors::lacks_statistics;
use crate::core::record::journal::RecordedPod;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::pod_state::PodState;
use crate::core::record::run::policy::{OnDeferred, OnInfeasible};
use crate::core::rollout::machine::health::unwell;
use crate::core::rollout::machine::health::{recovery, rescue};
use crate::core::rollout::machine::pods::desired::{expected_restarts, kept_values};
use crate::core::rollout::machine::pods::state::{
    NODE_NOT_READY, PodGoal, PodProgress, TrackedRunPod, kubelet_message, to_pod_state,
};

/// How long a resize error is tolerated. The kubelet retries on every sync (10 s), and a container that has just
/// started has no memory usage statistics to check a limit against.
const RESIZE_ERROR_GRACE: Duration = Duration::from_secs(10);

enum PodTransition {
    Unchanged,
    To(PodProgress),
    AbandonRestore(Box<str>),
}

impl PodTransition {
    fn failed(state: PodState, cause: Cause) -> Self {
        Self::To(PodProgress::Failed(state, Box::new(cause)))
    }
}

const CANCEL_FAILED: &str = "its pending resize could not be cancelled";

impl PodReconciler<'_> {
    /// Applies health checks and timeouts to the pod's progress.
    pub(super) fn evaluate(
        &self,
        recorded: &RecordedPod,
        view: Option<&PodView>,
        mut pod: TrackedRunPod,
    ) -> TrackedRunPod {
        let mut deadlines = Deadlines::at(self.now);
        pod.lost_patch_until = pod.lost_patch_until.filter(|at| !deadlines.reached(*at));
        if let PodProgress::NeedsPatch { retry_at: Some(at), .. } = pod.progress {
            // Called for its side effect: it schedules a reconcile at the end of the backoff.
            deadlines.reached(at);
        }
        if let Some(view) = view {
            let transition = match &pod.goal {
                PodGoal::Unchanged => PodTransition::Unchanged,
                PodGoal::Target if view.is_node_unready => PodTransition::Unchanged,
                PodGoal::Target => self.evaluate_rollout(recorded, view, &mut pod, &mut deadlines),
                PodGoal::Baseline => self.evaluate_restore(recorded, view, &mut pod, &mut deadlines),
                PodGoal::Current => self.evaluate_cancellation(CANCEL_FAILED, &pod, &mut deadlines),
                PodGoal::RestoreAbandoned(reason) => self.evaluate_cancellation(reason, &pod, &mut deadlines),
            };
            match transition {
                PodTransition::Unchanged => {}
                PodTransition::To(progress) if progress.is_same_state(&pod.progress) => pod.progress = progress,
                PodTransition::To(progress) => (pod.progress, pod.since) = (progress, self.now),
                PodTransition::AbandonRestore(reason) => {
                    let skips_kept_increases = pod.skips_kept_increases;
                    let TrackedRunPod { lost_patch_until, needs_restart, mutated, observed, eviction, node, .. } = pod;
                    let goal = PodGoal::RestoreAbandoned(reason);
                    let next = TrackedRunPod::new(pod.disposition, goal, PodProgress::NEEDS_FIRST_PATCH, self.now);
                    let mut pod =
                        TrackedRunPod { lost_patch_until, eviction, needs_restart, mutated, observed, node, ..next };
                    pod.skips_kept_increases = skips_kept_increases;
                    pod.progress = self.observed_progress(recorded, Some(view), &pod);
                    return self.with_availability(pod, deadlines);
                }
            }
        }
        self.with_availability(pod, deadlines)
    }

    /// Gives up with `reason` if cancelling the pod's pending resize fails or times out.
    fn evaluate_cancellation(&self, reason: &str, pod: &TrackedRunPod, deadlines: &mut Deadlines) -> PodTransition {
        let timed_out = !matches!(pod.progress, PodProgress::AtTarget { .. })
            && pod
                .attempt_started
                .is_some_and(|since| deadlines.has_elapsed(since, self.run.started.policy.resize_timeout));
        if timed_out || matches!(pod.progress, PodProgress::Failed(..)) {
            PodTransition::To(PodProgress::NotRestored(reason.into()))
        } else {
            PodTransition::Unchanged
        }
    }

    /// Why the pod fails the run, if it has crashed since its resize. Notes a kill that a rescue tolerates.
    fn check_health(&self, recorded: &RecordedPod, view: &PodView, pod: &mut TrackedRunPod) -> Option<Cause> {
        let is_patched = matches!(pod.progress, PodProgress::Resizing(_) | PodProgress::AtTarget { .. });
        if !is_patched || self.restart_predates_resize(recorded, view, pod) {
            return None;
        }

        let expected = expected_restarts(self.run, recorded, view);
        let (kills, failures) = pod_health::unhealthy_containers(view, &recorded.restarts, &expected)
            .partition::<Vec<_>, _>(|unhealthy| rescue::has_outgrown(self.run, recorded, view, unhealthy));
        if !kills.is_empty() {
            pod.observed.has_outgrown = true;
            pod.losses.at_target = 0;
        }

        if is_unwell(recorded, pod) && !pod.observed.has_outgrown && unwell::keeps_crashing(recorded, view, &expected) {
            pod.observed.stays_unwell = true;
        }

        let failure =
            failures.into_iter().find(|unhealthy| !unwell::is_as_before(self.run, recorded, view, unhealthy))?;
        let cause = recovery::cause(self.run, recorded, view, failure, self.server_minor);
        // A node that reboots restarts every container.
        if pod.had_unready_node && matches!(cause, Cause::Unhealthy { oom_killed: false, .. }) {
            return Some(Cause::inconclusive_health(&cause, "its node was not ready"));
        }
        Some(cause)
    }

    /// Health checks and timeouts of a pod whose goal is the target.
    fn evaluate_rollout(
        &self,
        recorded: &RecordedPod,
        view: &PodView,
        pod: &mut TrackedRunPod,
        deadlines: &mut Deadlines,
    ) -> PodTransition {
        let policy = &self.run.started.policy;
        let name = view.name.clone();
        if let Some(cause) = self.check_health(recorded, view, pod) {
            return PodTransition::failed(PodState::Unhealthy, cause);
        }
        let attempt_started = pod.attempt_started.unwrap_or(self.now);
        if matches!(pod.progress, PodProgress::NeedsPatch { tries: 1.., .. })
            && deadlines.has_elapsed(attempt_started, policy.resize_timeout)
        {
            let cause =
                Cause::NotSent { pod: name, waited: self.now.since(attempt_started), message: pod.patch_error.clone() };
            return PodTransition::failed(PodState::Chosen, cause);
        }
        if let PodProgress::Resizing(state) = &pod.progress {
            return self.evaluate_resizing(view, state, (pod.since, attempt_started), deadlines);
        }
        // A `NodeCapacity` rejection is equivalent to the kubelet's Infeasible.
        if let PodProgress::Failed(PodState::Infeasible, cause) = &pod.progress {
            return self.does_not_fit(PodState::Infeasible, (**cause).clone());
        }
        let is_unwell = is_unwell(recorded, pod);
        if let PodProgress::AtTarget { ready_since, awaiting_ready_since } = &mut pod.progress
            && let Some(since) = *awaiting_ready_since
        {
            let is_recovering = is_unwell || recovery::is_recovering(self.run, recorded, view);
            let after_restart = if is_recovering { MIN_READY_AFTER_RESTART } else { Duration::ZERO };
            let to_outlive = unwell::time_to_outlive(self.run, recorded, view, self.wall_now);
            let min_ready = policy.min_ready.max(after_restart).max(to_outlive);
            let has_stayed_ready = ready_since.is_some_and(|ready_since| deadlines.has_elapsed(ready_since, min_ready));
            if has_stayed_ready || pod.observed.has_outgrown || pod.observed.stays_unwell {
                *awaiting_ready_since = None;
            } else if deadlines.has_elapsed(since, policy.resize_timeout.saturating_add(min_ready)) {
                if !unwell::was_failing(self.run, recorded) {
                    let cause = Cause::NotReady { pod: name, waited: self.now.since(since) };
                    return PodTransition::failed(PodState::Applied, cause);
                }
                *awaiting_ready_since = None;
                pod.observed.stays_unwell = true;
            }
        }

        let has_settled = matches!(pod.progress, PodProgress::AtTarget { awaiting_ready_since: None, .. });
        let has_not_recovered = recorded.was_unwell && (!has_settled || pod.observed.stays_unwell);
        pod.observed.is_down_since_resize =
            pod.observed.stays_unwell && unwell::was_ready_at_old_values(self.run, recorded);
        pod.observed.is_recovering = has_not_recovered || pod.observed.has_crashed_again;
        PodTransition::Unchanged
    }

    /// Timeouts of a resize in flight.
    fn evaluate_resizing(
        &self,
        view: &PodView,
        state: &ResizeState,
        (state_since, attempt_started): (ConnectedInstant, ConnectedInstant),
        deadlines: &mut Deadlines,
    ) -> PodTransition {
        let policy = &self.run.started.policy;
        let pod = view.name.clone();
        match state {
            ResizeState::Infeasible(message) => {
                self.does_not_fit(PodState::Infeasible, Cause::Infeasible { pod, message: message.to_string() })
            }
            ResizeState::Deferred(message) => {
                if !deadlines.has_elapsed(state_since, policy.deferred_timeout) {
                    return PodTransition::Unchanged;
                }
                let (message, waited) = (message.to_string(), self.now.since(state_since));
                let is_contested =
                    view.node.as_deref().is_some_and(|node| self.run.started.contested_nodes.contains(node));
                self.does_not_fit(PodState::Deferred, Cause::DeferredTooLong { pod, message, waited, is_contested })
            }
            ResizeState::Failed(message) => {
                // Statistics may still arrive.
                let is_final = deadlines.has_elapsed(attempt_started, policy.resize_timeout)
                    || (!lacks_statistics(message) && deadlines.has_elapsed(state_since, RESIZE_ERROR_GRACE));
                if !is_final {
                    return PodTransition::Unchanged;
                }
                let fits_usage = self.run.started.limits_fit_usage;
                PodTransition::failed(
                    PodState::Failed,
                    Cause::ResizeFailed { pod, message: message.to_string(), fits_usage },
                )
            }
            ResizeState::Unsettled(message) if deadlines.has_elapsed(state_since, resize::DIVERGENCE_GRACE) => {
                PodTransition::failed(PodState::Diverged, Cause::Diverged { pod, message: message.clone() })
            }
            _ if !deadlines.has_elapsed(attempt_started, policy.resize_timeout) => PodTransition::Unchanged,
            ResizeState::Pending
            | ResizeState::InProgress
            | ResizeState::Unsettled(_)
            | ResizeState::Applied
            | ResizeState::Foreign(_)
            | ResizeState::Gone(_) => {
                let pod_state = if *state == ResizeState::Pending { PodState::Pending } else { PodState::InProgress };
                let waited = self.now.since(attempt_started);
                PodTransition::failed(pod_state, Cause::ResizeTimeout { pod, state: pod_state.into(), waited })
            }
        }
    }

    /// Applies `--on-deferred` or `--on-infeasible` to a pod that does not fit on its node.
    fn does_not_fit(&self, state: PodState, cause: Cause) -> PodTransition {
        let policy = &self.run.started.policy;
        let is_deferred = state == PodState::Deferred;
        let evicts = if is_deferred {
            policy.on_deferred == OnDeferred::Evict
        } else {
            policy.on_infeasible == OnInfeasible::Evict
        };
        let skips = is_deferred && policy.on_deferred == OnDeferred::Skip;
        if skips || evicts {
            PodTransition::To(PodProgress::DoesNotFit { state, cause: Box::new(cause), evict: evicts })
        } else {
            PodTransition::failed(state, cause)
        }
    }

    /// Completes or abandons the restore of a pod whose goal is its baseline.
    fn evaluate_restore(
        &self,
        recorded: &RecordedPod,
        view: &PodView,
        pod: &mut TrackedRunPod,
        deadlines: &mut Deadlines,
    ) -> PodTransition {
        let policy = &self.run.started.policy;
        let attempt_started = pod.attempt_started.unwrap_or(self.now);
        if let PodProgress::AtTarget { .. } = pod.progress {
            let kept = kept_values(self.run, recorded, view);
            return PodTransition::To(kept.map_or(PodProgress::Restored, |kept| PodProgress::NotRestored(kept.into())));
        }
        if let PodProgress::Failed(_, cause) = &pod.progress {
            return PodTransition::AbandonRestore(cause.message().into());
        }
        if matches!(pod.progress, PodProgress::NeedsPatch { tries: 1.., .. })
            && deadlines.has_elapsed(attempt_started, policy.resize_timeout)
        {
            return PodTransition::AbandonRestore(
                format!("the patch could not be applied{}", pod.patch_error_suffix()).into(),
            );
        }
        // The patch stays in place for the kubelet's return.
        if matches!(pod.progress, PodProgress::Resizing(_)) && view.is_node_unready {
            return PodTransition::To(PodProgress::NotRestored(NODE_NOT_READY.into()));
        }
        if let PodProgress::Resizing(state) = &pod.progress {
            let (since, timeout) = if pod.progress.is_deferred() {
                (pod.since, policy.deferred_timeout)
            } else {
                (attempt_started, policy.resize_timeout)
            };
            if deadlines.has_elapsed(since, timeout) {
                let (pod_state, message) = (to_pod_state(state).label(), kubelet_message(state));
                let colon = if message.is_empty() { "" } else { ": " };
                return PodTransition::AbandonRestore(
                    format!("still {pod_state} after {}s{colon}{message}", timeout.as_secs()).into(),
                );
            }
        }
        PodTransition::Unchanged
    }
}
