//! One pod of a run is one value: what it shall have, where it stands, since when, and until when at most. `look` makes the next
//! one from what was seen; what follows for the run is read from the stands of all pods.

use std::sync::Arc;
use std::time::Duration;

use super::cause::Cause;
use super::event::PodState;
use super::observation::ResizeAnswer;
use super::readiness::ReadinessLosses;
use crate::core::journal::Fate;
use crate::core::resize::ResizeState;
use crate::core::time::Steady;

/// The longest wait between two tries of a patch that was not answered or was answered "busy".
const LONGEST_RETRY: Duration = Duration::from_secs(15);

/// How long an API server may still carry out a request whose answer was lost: its own `--request-timeout` is 1 minute.
pub(super) const SERVER_FORGETS: Duration = Duration::from_mins(1);

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Pod {
    /// What the record says of it; `None`: this run has not touched it.
    pub fate: Option<Fate>,
    pub aim: Aim,
    pub stand: Stand,
    /// Since when it stands so.
    pub since: Steady,
    /// When time alone changes that.
    pub until: Option<Steady>,
    /// When the present attempt began, without the time in which it waited for room.
    pub began: Option<Steady>,
    /// A patch whose answer was lost may still be carried out until then.
    pub lands: Option<Steady>,
    /// Since when it has been asked to leave.
    pub asked: Option<Steady>,
    /// The change of this run restarts one of its containers.
    pub restarts: bool,
    /// It is not ready, or about to be so, because of that.
    pub away: bool,
    /// The cluster's admission made other values of the run's patch: what it asks for is nobody else's will.
    pub altered: bool,
    pub seen: Seen,
    pub losses: ReadinessLosses,
    /// When this process saw the kubelet accept the resize.
    pub accepted: Option<Steady>,
    /// Of a pod that the run has touched.
    pub node: Option<Arc<str>>,
}

/// What the last view said that counts for all pods together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is seen by itself")]
pub(super) struct Seen {
    pub ready: bool,
    /// The kubelet has not answered the last change of its spec, is carrying it out, or has no room for it.
    pub busy: bool,
    /// Of an older template: it will be replaced, whatever this run does.
    pub older: bool,
    /// It restarted after its intent was recorded and before the kubelet began with the patch.
    pub restarted: bool,
    pub asks: Asks,
}

/// Whose values the spec of a pod has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Asks {
    Target,
    /// What the run found.
    Baseline,
    #[default]
    Other,
}

/// What the run wants of a pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Aim {
    /// To be left as it is, for now.
    Nothing,
    Target,
    Baseline,
    /// To keep what it has, because the run was aborted. What it asks for and was not given is taken back.
    Now,
    /// The same, because it could not come back; with the reason.
    AsItIs(Box<str>),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Stand {
    /// Could be taken.
    Free,
    /// May not be taken; `soon`: it may become free by itself, such as a pod that is starting.
    Barred {
        soon: bool,
    },
    /// To be patched, after `tries` that did not get through and not before `again`.
    Due {
        tries: u32,
        again: Option<Steady>,
    },
    /// A patch is on its way. `turned`: the run wants something else since.
    Sent {
        tries: u32,
        turned: bool,
    },
    /// Asks for the values; status does not show them.
    Moving(ResizeState),
    /// Has the values. `ready`: since when it has been ready; `unproven`: since when it has not been so for long enough.
    There {
        ready: Option<Steady>,
        unproven: Option<Steady>,
    },
    /// Back at its baseline.
    Back,
    /// Nothing more is tried: it keeps other values than it should have.
    Kept(Box<str>),
    /// The run fails because of it.
    Bad(PodState, Box<Cause>),
    /// It cannot have the values where it is, and the policy has an answer to that.
    Misfit {
        state: PodState,
        cause: Box<Cause>,
        /// Otherwise it is left out.
        leaves: bool,
    },
    Gone(&'static str),
    /// Somebody else has changed its resources.
    Foreign(Box<str>),
}

impl Stand {
    /// The same state; words and counts may differ.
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

    /// Taken, and nothing was sent to it yet.
    pub(super) const fn is_idle(&self) -> bool {
        matches!((&self.stand, &self.aim), (Stand::Due { tries: 0, .. }, Aim::Target))
    }

    /// Patched and not where it shall be, or on its way for another reason: takes room of `--max-in-flight`. On the way back
    /// a pod that waits for room holds nobody up: it may be one of the others that makes the room.
    pub(super) const fn is_flying(&self) -> bool {
        let waits_back = matches!((&self.stand, &self.aim), (Stand::Moving(ResizeState::Deferred(_)), Aim::Baseline));
        let is_turned = matches!(self.stand, Stand::Due { .. }) && self.seen.busy;
        matches!(self.stand, Stand::Sent { .. } | Stand::Moving(_)) && !waits_back || is_turned
    }

    /// Nothing more is expected of it on the way back.
    pub(super) const fn is_settled(&self) -> bool {
        let is_over = matches!(self.stand, Stand::Back | Stand::Kept(_) | Stand::Gone(_) | Stand::Foreign(_));
        let keeps = matches!((&self.stand, &self.aim), (Stand::There { .. }, Aim::Now));
        (is_over || keeps) && self.lands.is_none()
    }

    /// The run was aborted, and nothing is on its way to the pod.
    pub(super) fn stay(&mut self) {
        self.aim = Aim::Now;
        if let Stand::Due { .. } | Stand::Free | Stand::Barred { .. } = self.stand {
            self.stand = Stand::There { ready: None, unproven: Some(self.since) };
        }
    }

    /// Stays without the values.
    fn keeps_others(&self) -> bool {
        matches!((&self.stand, &self.aim), (Stand::There { .. }, Aim::Now)) && self.seen.asks != Asks::Target
    }

    /// On its way back, or to what it has by now.
    pub(super) const fn is_restoring(&self) -> bool {
        match self.aim {
            Aim::Nothing | Aim::Target => false,
            Aim::Now => !matches!(self.stand, Stand::There { .. }),
            Aim::Baseline | Aim::AsItIs(_) => true,
        }
    }

    /// The state as it is told; `None` for a pod that the run has not touched.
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

    /// The same with its words.
    pub(super) fn shown(&self) -> Option<(PodState, String)> {
        let words = match (&self.stand, &self.aim) {
            _ if self.keeps_others() => "it keeps what it has, and asks for nothing more".to_owned(),
            (Stand::Due { .. } | Stand::Sent { .. }, Aim::AsItIs(why))
            | (Stand::Kept(why) | Stand::Foreign(why), _) => why.to_string(),
            (Stand::Moving(state), _) => words(state).to_owned(),
            (Stand::Bad(_, cause) | Stand::Misfit { cause, .. }, _) => cause.words(),
            (Stand::Gone(why), _) => (*why).to_owned(),
            _ => String::new(),
        };
        Some((self.state()?, words))
    }

    /// Takes in the answer to its patch. The next look says what came of it.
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
            // It says nothing about what is wanted now.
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
            // Gone shows in the pods themselves; a lost right ends the process.
            ResizeAnswer::Gone | ResizeAnswer::Forbidden { .. } => again(Duration::from_secs(1)),
            // The pace of the run says when. That wait is the server's, and no fault of the pod.
            ResizeAnswer::TooMany { .. } => {
                self.began = None;
                again(Duration::ZERO)
            }
            ResizeAnswer::Busy { .. } | ResizeAnswer::Lost { .. } => {
                again(Duration::from_millis(500 << tries.min(8)).min(LONGEST_RETRY))
            }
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

/// The kubelet's.
pub(super) fn words(state: &ResizeState) -> &str {
    if let ResizeState::Deferred(words) | ResizeState::Infeasible(words) | ResizeState::Failed(words) = state {
        words
    } else {
        ""
    }
}
