//! The state of one pod in a run: its goal, progress and timers. `look.rs` computes the next state, and run-level
//! decisions are derived from the states of all pods.

use std::sync::Arc;
use std::time::Duration;

use super::cause::Cause;
use super::event::PodState;
use super::observation::ResizeAnswer;
use super::readiness::ReadinessLosses;
use crate::core::backoff::Backoff;
use crate::core::journal::Fate;
use crate::core::resize::ResizeState;
use crate::core::time::Steady;

const PATCH_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(15) };

/// How long the API server may still apply a request whose response was lost (its default `--request-timeout`).
pub(super) const SERVER_FORGETS: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Pod {
    /// The recorded disposition; `None` if this run has not selected the pod.
    pub fate: Option<Fate>,
    pub aim: Aim,
    pub stand: Stand,
    /// When the pod entered its current state.
    pub since: Steady,
    /// The next deadline, at which the pod must be reconciled again.
    pub until: Option<Steady>,
    /// When the current attempt started, excluding time spent Deferred.
    pub began: Option<Steady>,
    /// Until then, a patch whose response was lost may still be applied.
    pub lands: Option<Steady>,
    /// When its eviction was requested.
    pub asked: Option<Steady>,
    /// This run's resize restarts one of its containers.
    pub restarts: bool,
    /// That restart makes it unavailable, or is about to.
    pub away: bool,
    /// Admission mutated this run's patch, so the unexpected spec is not another client's change.
    pub altered: bool,
    pub seen: Seen,
    pub losses: ReadinessLosses,
    /// When this process saw the kubelet accept the resize.
    pub accepted: Option<Steady>,
    /// Set only for selected pods.
    pub node: Option<Arc<str>>,
}

/// Facts from the last observation that are aggregated across pods.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub(super) struct Seen {
    pub ready: bool,
    /// The last spec change is unacknowledged, in progress or pending.
    pub busy: bool,
    /// Created from an older template, so it will be replaced anyway.
    pub older: bool,
    /// It restarted after it was selected, but before the kubelet started the resize.
    pub restarted: bool,
    pub asks: Asks,
}

/// The values that the pod's spec matches.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Asks {
    Target,
    Baseline,
    #[default]
    Other,
}

/// The run's goal for a pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Aim {
    /// Leave it unchanged for now.
    Nothing,
    Target,
    Baseline,
    /// The run was aborted: keep the applied values and cancel any pending resize.
    Now,
    /// The same, because the restore failed for this reason.
    AsItIs(Box<str>),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Stand {
    /// Eligible and not selected.
    Free,
    /// Ineligible, possibly only temporarily, such as a pod that is starting.
    Barred {
        soon: bool,
    },
    /// Needs a patch. Has the number of failed attempts and the end of the backoff.
    Due {
        tries: u32,
        again: Option<Steady>,
    },
    /// A patch request is in flight. The goal may have changed since it was sent.
    Sent {
        tries: u32,
        turned: bool,
    },
    /// The spec has the values, but the status does not yet.
    Moving(ResizeState),
    /// Has the values. Tracks since when it is ready and, until it has been for `--min-ready`, since when that is
    /// awaited.
    There {
        ready: Option<Steady>,
        unproven: Option<Steady>,
    },
    /// Restored to its baseline.
    Back,
    /// Left with other values than intended, for this reason. Not retried.
    Kept(Box<str>),
    /// The pod fails the run.
    Bad(PodState, Box<Cause>),
    /// Does not fit on its node, and the policy is to skip or evict it.
    Misfit {
        state: PodState,
        cause: Box<Cause>,
        /// Evict it instead of skipping it.
        leaves: bool,
    },
    Gone(&'static str),
    /// Another client changed its resources.
    Foreign(Box<str>),
}

impl Stand {
    /// Whether both are the same state, ignoring messages and counters.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Moving(one), Self::Moving(two)) => std::mem::discriminant(one) == std::mem::discriminant(two),
            (one, two) => std::mem::discriminant(one) == std::mem::discriminant(two),
        }
    }
}

impl Pod {
    pub(super) fn new(fate: Option<Fate>, aim: Aim, stand: Stand, now: Steady) -> Self {
        Self {
            fate,
            aim,
            stand,
            since: now,
            until: None,
            began: None,
            lands: None,
            asked: None,
            restarts: false,
            away: false,
            altered: false,
            seen: Seen::default(),
            losses: ReadinessLosses::default(),
            accepted: None,
            node: None,
        }
    }

    pub(super) const fn is_gone(&self) -> bool {
        matches!(self.stand, Stand::Gone(_))
    }

    /// Another client reverted it to its baseline.
    pub(super) const fn is_reverted(&self) -> bool {
        matches!((self.fate, self.seen.asks), (Some(Fate::Foreign), Asks::Baseline)) && !self.is_gone()
    }

    /// Selected, but never patched.
    pub(super) const fn is_idle(&self) -> bool {
        matches!((&self.stand, &self.aim), (Stand::Due { tries: 0, .. }, Aim::Target))
    }

    /// Whether the pod counts toward `--max-in-flight`. A Deferred pod in a rollback does not, because restoring
    /// another pod may free the capacity that it needs.
    pub(super) const fn is_flying(&self) -> bool {
        let waits_back = matches!((&self.stand, &self.aim), (Stand::Moving(ResizeState::Deferred(_)), Aim::Baseline));
        let is_turned = matches!(self.stand, Stand::Due { .. }) && self.seen.busy;
        matches!(self.stand, Stand::Sent { .. } | Stand::Moving(_)) && !waits_back || is_turned
    }

    /// Whether its rollback or abort is complete.
    pub(super) const fn is_settled(&self) -> bool {
        let is_over = matches!(self.stand, Stand::Back | Stand::Kept(_) | Stand::Gone(_) | Stand::Foreign(_));
        let keeps = matches!((&self.stand, &self.aim), (Stand::There { .. }, Aim::Now));
        (is_over || keeps) && self.lands.is_none()
    }

    /// Marks a pod without a pending resize as final after an abort.
    pub(super) fn stay(&mut self) {
        self.aim = Aim::Now;
        if let Stand::Due { .. } | Stand::Free | Stand::Barred { .. } = self.stand {
            self.stand = Stand::There { ready: None, unproven: Some(self.since) };
        }
    }

    /// Whether an abort left it without the target values.
    fn keeps_others(&self) -> bool {
        matches!((&self.stand, &self.aim), (Stand::There { .. }, Aim::Now)) && self.seen.asks != Asks::Target
    }

    /// Whether it is being restored, or its pending resize is being cancelled.
    pub(super) const fn is_restoring(&self) -> bool {
        match self.aim {
            Aim::Nothing | Aim::Target => false,
            Aim::Now => !matches!(self.stand, Stand::There { .. }),
            Aim::Baseline | Aim::AsItIs(_) => true,
        }
    }

    /// The user-visible state; `None` if the run has not selected the pod.
    pub(super) fn state(&self) -> Option<PodState> {
        Some(match &self.stand {
            _ if self.keeps_others() => PodState::Skipped,
            Stand::Free | Stand::Barred { .. } => return None,
            Stand::Due { .. } | Stand::Sent { .. } if matches!(self.aim, Aim::AsItIs(_)) => PodState::NotRestored,
            Stand::Due { .. } | Stand::Sent { .. } => PodState::Chosen,
            Stand::Moving(state) => shown(state),
            Stand::There { unproven: None, .. } => PodState::Ready,
            Stand::There { .. } => PodState::Applied,
            Stand::Back => PodState::Restored,
            Stand::Kept(_) => PodState::NotRestored,
            Stand::Bad(state, _) | Stand::Misfit { state, .. } => *state,
            Stand::Gone(_) => PodState::Gone,
            Stand::Foreign(_) => PodState::Foreign,
        })
    }

    /// The user-visible state and its message.
    pub(super) fn shown(&self) -> Option<(PodState, String)> {
        let words = match (&self.stand, &self.aim) {
            _ if self.keeps_others() => "left at its current values, with no resize pending".to_owned(),
            (Stand::Due { .. } | Stand::Sent { .. }, Aim::AsItIs(why))
            | (Stand::Kept(why) | Stand::Foreign(why), _) => why.to_string(),
            (Stand::Moving(state), _) => words(state).to_owned(),
            (Stand::Bad(_, cause) | Stand::Misfit { cause, .. }, _) => cause.words(),
            (Stand::Gone(why), _) => (*why).to_owned(),
            _ => String::new(),
        };
        Some((self.state()?, words))
    }

    /// Handles the response to its patch. The next reconcile evaluates the result.
    pub(super) fn answered(&mut self, name: &str, answer: &ResizeAnswer, now: Steady) {
        let Stand::Sent { tries, turned } = self.stand else { return };
        if matches!(answer, ResizeAnswer::Lost { .. }) {
            self.lands = Some(now + SERVER_FORGETS);
        }
        self.altered |= matches!(answer, ResizeAnswer::Altered { .. });
        let again = |wait: Duration| Stand::Due { tries: tries + 1, again: Some(now + wait) };
        let refused = |message: &str, cause: fn(Box<str>, String) -> Cause, state: PodState| {
            Stand::Bad(state, Box::new(cause(name.into(), message.to_owned())))
        };
        self.stand = match answer {
            // The response is about a previous goal.
            _ if turned => Stand::Due { tries: 0, again: None },
            ResizeAnswer::Accepted => Stand::Moving(ResizeState::Pending),
            ResizeAnswer::NodeCapacity { message } => {
                refused(message, |pod, message| Cause::Infeasible { pod, message }, PodState::Infeasible)
            }
            ResizeAnswer::NamespaceLimit { message } => {
                refused(message, |pod, message| Cause::NamespaceLimit { pod, message }, PodState::Failed)
            }
            ResizeAnswer::Refused { message } | ResizeAnswer::Altered { message } => {
                refused(message, |pod, message| Cause::Refused { pod, message }, PodState::Failed)
            }
            // The pod watch reports a deletion, and a lost permission stops the process.
            ResizeAnswer::Gone | ResizeAnswer::Forbidden { .. } => again(Duration::from_secs(1)),
            // The throttle schedules the retry. Throttled time does not count toward the pod's timeout.
            ResizeAnswer::TooMany { .. } => {
                self.began = None;
                again(Duration::ZERO)
            }
            ResizeAnswer::Busy { .. } | ResizeAnswer::Lost { .. } => again(PATCH_BACKOFF.delay(tries)),
        };
    }
}

pub(super) const fn shown(state: &ResizeState) -> PodState {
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

/// The kubelet's message.
pub(super) fn words(state: &ResizeState) -> &str {
    if let ResizeState::Deferred(words) | ResizeState::Infeasible(words) | ResizeState::Failed(words) = state {
        words
    } else {
        ""
    }
}
