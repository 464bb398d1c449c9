//! The state of one pod in a run: its goal, progress and timers. `pod_reconciler` computes the next state, and
//! run-level decisions are derived from the states of all pods.

use std::sync::Arc;
use std::time::Duration;

use crate::core::base::backoff::Backoff;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::resize::ResizeState;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::record::journal::{ExclusionReason, PodDisposition};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::machine::health::readiness::ReadinessLosses;

const PATCH_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(15) };

/// How long the API server may still apply a request whose response was lost (its default `--request-timeout`).
pub(crate) const SERVER_REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the pod")]
pub(crate) struct TrackedRunPod {
    /// The recorded disposition; `None` if this run has not selected the pod.
    pub disposition: Option<PodDisposition>,
    pub goal: PodGoal,
    pub progress: PodProgress,
    /// When the pod entered its current state.
    pub since: ConnectedInstant,
    /// The next deadline, at which the pod must be reconciled again.
    pub deadline: Option<ConnectedInstant>,
    /// When the current resize attempt started, not counting time spent Deferred.
    pub attempt_started: Option<ConnectedInstant>,
    /// When an unselected pod that was observed starting became ready. `None` once it is eligible.
    pub starting_ready_since: Option<ConnectedInstant>,
    /// The time until which a patch whose response was lost may still be applied.
    pub lost_patch_until: Option<ConnectedInstant>,
    /// Why its last patch has failed, if that is retried.
    pub patch_error: Option<Box<str>>,
    /// Set if this process requested its eviction.
    pub eviction: Option<RequestedEviction>,
    /// This run's resize restarts one of its containers.
    pub needs_restart: bool,
    /// The pod is unavailable, or soon will be, because the resize restarts a container.
    pub unavailable: bool,
    /// Admission mutated this run's patch, so the unexpected spec is not another client's change.
    pub mutated: bool,
    /// Its restore has failed, and is tried once more without the increases that the template could not get.
    pub skips_kept_increases: bool,
    pub observed: PodFacts,
    /// The pod's observed transitions from ready to not ready.
    pub losses: ReadinessLosses,
    /// When a pod that the run has not changed last restarted after it was ready.
    pub restarted_at: Option<ConnectedInstant>,
    /// Its node was not ready at some time since its selection.
    pub had_unready_node: bool,
    /// When this process saw the kubelet accept the resize.
    pub accepted_at: Option<ConnectedInstant>,
    /// Set only for selected pods.
    pub node: Option<Arc<str>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestedEviction {
    pub at: ConnectedInstant,
    /// The workload's ready pods at that time.
    pub ready_pods: usize,
}

/// Facts from the last observation that are aggregated across pods.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub(crate) struct PodFacts {
    pub ready: bool,
    pub is_node_unready: bool,
    /// Of all its containers.
    pub restarts: u32,
    /// The last spec change is unacknowledged, in progress or pending.
    pub resize_outstanding: bool,
    /// An outstanding resize will restart a container when the kubelet applies it.
    pub restart_pending: bool,
    /// Created from an older template, so it will be replaced anyway.
    pub old_template: bool,
    /// It restarted after it was selected, but before the kubelet started the resize.
    pub restarted_early: bool,
    /// It was OOM-killed at the higher limit of a rescue, so the run no longer waits for it to be ready.
    pub has_outgrown: bool,
    /// It was unwell before its resize, and has not recovered, so its metrics say nothing about the values.
    pub is_recovering: bool,
    /// The run no longer waits for that.
    pub stays_unwell: bool,
    /// It stays unwell, although it was ready at its old values.
    pub is_down_since_resize: bool,
    /// It is healthy, and the run leaves it alone because of a pod that is down since its resize.
    pub is_spared: bool,
    /// It was ready before its raise, and a container that was already restarting has stopped again.
    pub has_crashed_again: bool,
    pub spec: SpecMatches,
}

/// The values that the pod's spec matches.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum SpecMatches {
    Target,
    Baseline,
    #[default]
    Other,
}

/// The run's goal for a pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PodGoal {
    /// Leave it unchanged for now.
    Unchanged,
    Target,
    Baseline,
    /// The run was aborted: keep the applied values and cancel any pending resize.
    Current,
    /// The restore failed for this reason. Otherwise like `Current`.
    RestoreAbandoned(Box<str>),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum PodProgress {
    /// Eligible and not selected.
    Eligible,
    /// Ineligible, possibly only temporarily, such as a pod that is starting.
    Ineligible { temporary: bool },
    /// Needs a patch. `tries` counts the failed attempts, and `retry_at` is the end of the backoff.
    NeedsPatch { tries: u32, retry_at: Option<ConnectedInstant> },
    /// A patch request is in flight. `goal_changed` is set if the goal has changed since it was sent.
    PatchSent { tries: u32, goal_changed: bool },
    /// The spec has the values, but the status does not yet.
    Resizing(ResizeState),
    /// The status shows the goal's values. With [`PodGoal::Current`], these may differ from the run's target.
    AtTarget {
        /// `None` while the pod is not ready.
        ready_since: Option<ConnectedInstant>,
        /// When the wait for readiness began; `None` once the pod has been ready for `--min-ready`.
        awaiting_ready_since: Option<ConnectedInstant>,
    },
    /// Restored to its baseline.
    Restored,
    /// Left with other values than intended, for this reason. Not retried.
    NotRestored(Box<str>),
    /// The pod fails the run.
    Failed(PodState, Box<Cause>),
    /// Does not fit on its node, and the policy is to skip or evict it.
    DoesNotFit {
        state: PodState,
        cause: Box<Cause>,
        /// Evict it instead of skipping it.
        evict: bool,
    },
    /// The pod has left the run, for example because it was deleted. Holds the reason.
    Gone(&'static str),
    /// Another client changed its resources.
    Foreign(Box<str>),
}

impl PodProgress {
    /// Needs a patch, with no failed attempt so far.
    pub(crate) const NEEDS_FIRST_PATCH: Self = Self::NeedsPatch { tries: 0, retry_at: None };

    pub(crate) const fn is_deferred(&self) -> bool {
        matches!(self, Self::Resizing(ResizeState::Deferred(_)))
    }

    /// Whether both are the same state, ignoring messages and counters.
    pub(crate) fn is_same_state(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Resizing(left), Self::Resizing(right)) => {
                std::mem::discriminant(left) == std::mem::discriminant(right)
            }
            (left, right) => std::mem::discriminant(left) == std::mem::discriminant(right),
        }
    }
}

impl TrackedRunPod {
    pub(crate) fn new(
        disposition: Option<PodDisposition>,
        goal: PodGoal,
        progress: PodProgress,
        now: ConnectedInstant,
    ) -> Self {
        Self {
            disposition,
            goal,
            progress,
            since: now,
            deadline: None,
            attempt_started: None,
            starting_ready_since: None,
            lost_patch_until: None,
            patch_error: None,
            eviction: None,
            needs_restart: false,
            unavailable: false,
            mutated: false,
            skips_kept_increases: false,
            observed: PodFacts::default(),
            losses: ReadinessLosses::default(),
            restarted_at: None,
            had_unready_node: false,
            accepted_at: None,
            node: None,
        }
    }

    /// Whether a step has selected the pod, and it still exists.
    pub(crate) const fn is_selected_and_present(&self) -> bool {
        matches!(self.disposition, Some(PodDisposition::Selected { .. })) && !self.is_gone()
    }

    pub(crate) const fn is_gone(&self) -> bool {
        matches!(self.progress, PodProgress::Gone(_))
    }

    /// Another client reverted it to its baseline.
    pub(crate) const fn is_reverted(&self) -> bool {
        matches!((self.disposition, self.observed.spec), (Some(PodDisposition::Foreign), SpecMatches::Baseline))
            && !self.is_gone()
    }

    /// Why the run must now record the pod as excluded, if it must.
    pub(crate) const fn unrecorded_exclusion(&self) -> Option<ExclusionReason> {
        match (&self.progress, self.disposition) {
            (PodProgress::Foreign(_), disposition) if !matches!(disposition, Some(PodDisposition::Foreign)) => {
                Some(ExclusionReason::Foreign)
            }
            (PodProgress::DoesNotFit { evict: true, .. }, _) => Some(ExclusionReason::Evicted),
            (PodProgress::DoesNotFit { .. }, _) => Some(ExclusionReason::Skipped),
            _ => None,
        }
    }

    /// Selected, but never patched.
    pub(crate) const fn is_unpatched(&self) -> bool {
        matches!((&self.progress, &self.goal), (PodProgress::NeedsPatch { tries: 0, .. }, PodGoal::Target))
    }

    /// Whether the pod counts toward `--max-in-flight`. A Deferred pod in a rollback does not, because restoring
    /// another pod may free the capacity that it needs.
    pub(crate) const fn is_in_flight(&self) -> bool {
        let is_deferred_restore = self.progress.is_deferred() && matches!(self.goal, PodGoal::Baseline);
        let needs_resend = matches!(self.progress, PodProgress::NeedsPatch { .. }) && self.observed.resize_outstanding;
        let awaits_kubelet = matches!(self.progress, PodProgress::Resizing(_)) && !self.observed.is_node_unready;
        let is_resizing = awaits_kubelet || matches!(self.progress, PodProgress::PatchSent { .. });
        (is_resizing && !is_deferred_restore) || needs_resend
    }

    /// Whether its rollback or abort is complete.
    pub(crate) const fn is_rollback_complete(&self) -> bool {
        let is_final = matches!(
            self.progress,
            PodProgress::Restored | PodProgress::NotRestored(_) | PodProgress::Gone(_) | PodProgress::Foreign(_)
        );
        let is_kept_in_place = matches!((&self.progress, &self.goal), (PodProgress::AtTarget { .. }, PodGoal::Current));
        (is_final || is_kept_in_place) && self.lost_patch_until.is_none()
    }

    /// The time in which its node was not ready counts toward no timeout.
    pub(crate) fn restart_timeouts(&mut self, now: ConnectedInstant) {
        self.since = now;
        self.attempt_started = self.attempt_started.and(Some(now));
        if let PodProgress::AtTarget { awaiting_ready_since, .. } = &mut self.progress {
            *awaiting_ready_since = Some(now);
        }
    }

    /// After an abort, makes the pod's current values its goal. A pod with no patch in flight has reached that goal.
    pub(crate) fn freeze(&mut self) {
        self.goal = PodGoal::Current;
        if let PodProgress::NeedsPatch { .. } | PodProgress::Eligible | PodProgress::Ineligible { .. } = self.progress {
            self.progress = PodProgress::AtTarget { ready_since: None, awaiting_ready_since: Some(self.since) };
        }
    }

    /// Whether an abort left it without the target values.
    fn is_aborted_off_target(&self) -> bool {
        matches!((&self.progress, &self.goal), (PodProgress::AtTarget { .. }, PodGoal::Current))
            && self.observed.spec != SpecMatches::Target
    }

    /// Whether it is being restored, or its pending resize is being cancelled.
    pub(crate) const fn is_restoring(&self) -> bool {
        match self.goal {
            PodGoal::Unchanged | PodGoal::Target => false,
            PodGoal::Current => !matches!(self.progress, PodProgress::AtTarget { .. }),
            PodGoal::Baseline | PodGoal::RestoreAbandoned(_) => true,
        }
    }

    /// The user-visible state; `None` if the run has not selected the pod.
    pub(crate) fn state(&self) -> Option<PodState> {
        Some(match &self.progress {
            _ if self.is_aborted_off_target() => PodState::Skipped,
            PodProgress::Eligible | PodProgress::Ineligible { .. } => return None,
            PodProgress::NeedsPatch { .. } | PodProgress::PatchSent { .. }
                if matches!(self.goal, PodGoal::RestoreAbandoned(_)) =>
            {
                PodState::NotRestored
            }
            PodProgress::NeedsPatch { .. } | PodProgress::PatchSent { .. } => PodState::Chosen,
            PodProgress::Resizing(state) => to_pod_state(state),
            PodProgress::AtTarget { .. } if self.observed.has_outgrown || self.observed.stays_unwell => {
                PodState::Unhealthy
            }
            PodProgress::AtTarget { awaiting_ready_since: None, .. } => PodState::Ready,
            PodProgress::AtTarget { .. } => PodState::Applied,
            PodProgress::Restored => PodState::Restored,
            PodProgress::NotRestored(_) => PodState::NotRestored,
            PodProgress::Failed(state, _) | PodProgress::DoesNotFit { state, .. } => *state,
            PodProgress::Gone(_) => PodState::Gone,
            PodProgress::Foreign(_) => PodState::Foreign,
        })
    }

    /// The user-visible state and its message.
    pub(crate) fn state_and_message(&self) -> Option<(PodState, String)> {
        let message = match (&self.progress, &self.goal) {
            _ if self.is_aborted_off_target() => "left at its current values, with no resize pending".to_owned(),
            (PodProgress::NeedsPatch { .. } | PodProgress::PatchSent { .. }, PodGoal::RestoreAbandoned(reason))
            | (PodProgress::NotRestored(reason) | PodProgress::Foreign(reason), _) => reason.to_string(),
            (PodProgress::Resizing(_) | PodProgress::AtTarget { .. }, _) if self.observed.is_node_unready => {
                NODE_NOT_READY.to_owned()
            }
            (PodProgress::AtTarget { .. }, _) if self.observed.has_outgrown => "OOM-killed at the new limit".to_owned(),
            (PodProgress::AtTarget { .. }, _) if self.observed.stays_unwell => "the increase has not helped".to_owned(),
            (PodProgress::Resizing(state), _) => kubelet_message(state).to_owned(),
            (PodProgress::Failed(_, cause) | PodProgress::DoesNotFit { cause, .. }, _) => cause.message(),
            (PodProgress::Gone(reason), _) => (*reason).to_owned(),
            _ => String::new(),
        };
        Some((self.state()?, message))
    }

    /// The error of its last patch, as the end of a sentence.
    pub(crate) fn patch_error_suffix(&self) -> String {
        self.patch_error.as_ref().map_or_default(|error| format!(": {error}"))
    }

    /// Handles the response to its patch. The next reconcile evaluates the result.
    pub(crate) fn handle_response(&mut self, name: &str, response: &ResizePatchResult, now: ConnectedInstant) {
        let PodProgress::PatchSent { tries, goal_changed } = self.progress else { return };
        if matches!(response, ResizePatchResult::Lost { .. }) {
            self.lost_patch_until = Some(now + SERVER_REQUEST_TIMEOUT);
        }
        self.patch_error =
            if let ResizePatchResult::Retryable { message } | ResizePatchResult::Lost { message } = response {
                Some(message.as_str().into())
            } else {
                None
            };
        self.mutated |= matches!(response, ResizePatchResult::Mutated { .. });
        // The kubelet gets the whole resize timeout, however long the failed attempts took.
        if tries > 0 && matches!(response, ResizePatchResult::Accepted) {
            self.attempt_started = Some(now);
        }
        let retry_after = |wait: Duration| PodProgress::NeedsPatch { tries: tries + 1, retry_at: Some(now + wait) };
        let refused = |message: &str, cause: fn(Box<str>, String) -> Cause, state: PodState| {
            PodProgress::Failed(state, Box::new(cause(name.into(), message.to_owned())))
        };
        self.progress = match response {
            // The response is about a previous goal.
            _ if goal_changed => PodProgress::NEEDS_FIRST_PATCH,
            ResizePatchResult::Accepted => PodProgress::Resizing(ResizeState::Pending),
            ResizePatchResult::NodeCapacity { message } => {
                refused(message, |pod, message| Cause::Infeasible { pod, message }, PodState::Infeasible)
            }
            ResizePatchResult::NamespaceLimit { message } => {
                refused(message, |pod, message| Cause::NamespaceLimit { pod, message }, PodState::Failed)
            }
            ResizePatchResult::Refused { message } | ResizePatchResult::Mutated { message } => {
                refused(message, |pod, message| Cause::Refused { pod, message }, PodState::Failed)
            }
            // Neither fails the pod: the pod watch reports a deletion, and a lost permission stops the process.
            ResizePatchResult::Gone | ResizePatchResult::Forbidden { .. } => retry_after(Duration::from_secs(1)),
            // The throttle schedules the retry. Throttled time does not count toward the pod's timeout.
            ResizePatchResult::Throttled { .. } => {
                self.attempt_started = None;
                retry_after(Duration::ZERO)
            }
            ResizePatchResult::Retryable { .. } | ResizePatchResult::Lost { .. } => {
                retry_after(PATCH_BACKOFF.delay(tries))
            }
        };
    }
}

pub(crate) const NODE_NOT_READY: &str = "its node is not ready";

pub(crate) const fn to_pod_state(state: &ResizeState) -> PodState {
    match state {
        ResizeState::Pending => PodState::Pending,
        ResizeState::InProgress | ResizeState::Unsettled(_) => PodState::InProgress,
        ResizeState::Deferred(_) => PodState::Deferred,
        ResizeState::Infeasible(_) => PodState::Infeasible,
        ResizeState::Failed(_) => PodState::Failed,
        ResizeState::Applied => PodState::Applied,
        ResizeState::Foreign(_) => PodState::Foreign,
        ResizeState::Gone(_) => PodState::Gone,
    }
}

/// The message of the kubelet's resize condition; empty if the state has none.
pub(crate) fn kubelet_message(state: &ResizeState) -> &str {
    if let ResizeState::Deferred(message) | ResizeState::Infeasible(message) | ResizeState::Failed(message) = state {
        message
    } else {
        ""
    }
}
