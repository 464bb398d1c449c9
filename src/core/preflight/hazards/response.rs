//! The table that says what each path does about a hazard. docs/reference/runs.md has it for users.

use super::{Evidence, Excuse, Hazard, Objection};
use crate::core::preflight::next_pod::AdmissionObjection;
use crate::core::record::journal::Harm;

/// How a write comes about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WritePath {
    /// `plan`, and a `rollout` that starts a run.
    Start,
    /// A confirmed run: its steps, and `resume`.
    Continue,
    /// `adopt` and `--persist`.
    Persist,
    /// A merge or deploy that brings values without a hold: to a `CronJob`, a workload without pods, or one that is not selected.
    Merge,
    /// `rollback`, and the `adopt` that writes its values to the template. `returns_to_run` is set for `--to-run`.
    Undo { returns_to_run: bool },
    /// An `adopt` whose manifest finishes an undo, so that it cannot leave a value out.
    DeployUndo { returns_to_run: bool },
    /// The rollback of a run that has failed. Its patches do not wait for the facts.
    AutomaticRollback,
    /// `commit`, `inject`, `export` and `evict`. The first three change no pod, and a drain must finish.
    Output,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Warn,
    /// The write is not made.
    Refuse,
    /// The run stays open, and denies nothing.
    Stop,
    /// The run resizes the other pods.
    LeavePod,
    /// The run is rolled back, and adds nothing to the deny-list.
    RollBack,
    /// The other values are written.
    KeepValue,
}

impl Hazard {
    pub(crate) fn response(&self, path: WritePath) -> Response {
        use Evidence as E;
        use WritePath as P;

        let is_judged = self.excuse.is_none();
        let is_known_harm = is_judged && self.harm().is_some();
        match (path, &self.evidence) {
            (P::Start | P::Continue | P::Persist | P::Merge | P::DeployUndo { .. }, _)
                if self.excuse == Some(Excuse::Forced) =>
            {
                Response::Warn
            }
            (P::Start | P::Persist | P::Merge, _) if is_known_harm => Response::Refuse,
            // A kill at the new limit fails the run instead, which denies the value.
            (P::Continue, E::Killed { is_new: false, .. } | E::KilledInRun { .. }) => Response::Warn,
            (P::Continue, E::Known { harm: Harm::Kill { limit, .. }, .. }) if *limit == self.value.amount => {
                Response::Warn
            }
            (P::Continue, _) if is_known_harm => Response::RollBack,
            // These hold for an increase and for a revert too.
            (P::Start, E::Heap { is_certain: true, is_in_place: true, .. })
            | (P::Start | P::Persist | P::Merge, E::Heap { is_certain: true, has_grown: true, .. }) => Response::Refuse,
            (P::Undo { returns_to_run: true } | P::DeployUndo { returns_to_run: true }, E::Failed { .. })
                if !self.is_below_failure() =>
            {
                Response::Refuse
            }
            // The increase may be what the value lacked.
            (_, E::Failed { .. }) if self.is_beside_increase => Response::Warn,
            (P::Start | P::Persist | P::Merge, E::Failed { is_blamed: true, .. }) if is_judged => Response::Refuse,
            (P::Start, E::Failed { is_blamed: true, .. }) if !self.is_below_failure() => Response::Refuse,
            (P::Continue | P::Persist, E::RaisedInTemplate { is_since_confirmation: true, .. }) => Response::Stop,
            (P::Continue, E::RaisedOnPods { is_since_confirmation: true, .. }) => Response::LeavePod,
            (P::Continue, E::Heap { is_certain: true, has_grown: true, .. } | E::Killed { is_new: true, .. }) => {
                Response::RollBack
            }
            (P::Undo { .. }, _) if self.is_rejected() || self.has_outgrown_limit() => Response::KeepValue,
            (P::DeployUndo { .. }, _) if self.is_rejected() => Response::Refuse,
            // The increase may end an incident.
            (P::DeployUndo { .. }, _) if self.has_outgrown_limit() && !self.is_beside_increase => Response::Refuse,
            _ => Response::Warn,
        }
    }

    /// Whether admission rejects new pods.
    pub(crate) const fn is_rejected(&self) -> bool {
        matches!(
            &self.evidence,
            Evidence::NotAdmitted(Objection { objection: AdmissionObjection::Rejected { .. }, .. })
        )
    }

    /// Whether a fixed heap has outgrown the limit. Any other heap shrinks at the next start.
    fn has_outgrown_limit(&self) -> bool {
        matches!(
            &self.evidence,
            Evidence::Heap { check, is_certain: true, has_grown: true, .. } if !check.heap.follows_limit()
        )
    }
}
