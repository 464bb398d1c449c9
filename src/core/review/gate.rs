//! What each command does with the state of the checkout and with a decision. `tests/gate.rs` has the whole table.

use super::{Decision, Review, Untested};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::suggestion::{Hint, hint};
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::objection::Objection;
use crate::core::record::evidence::recheck;

/// The most fields that a warning lists.
pub(crate) const MAX_FIELDS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Gate {
    /// `plan`, `rollout` and `job` with `--from git`.
    Rollout { require_canary: bool },
    /// `adopt --from git`.
    Merge { require_canary: bool },
    /// `commit` without a file.
    Commit,
}

/// What a command does with one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Pass,
    /// Starts a run of [`Review::target`]. Its preflight has checks of its own.
    RollOut,
    Hold,
    /// Writes the values of the merge base in place of these.
    TakeOut {
        values: ContainerResources,
        reasons: Vec<Hint>,
    },
    Refuse(Objection),
}

/// What a command does with the branch as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Passage {
    Open,
    /// If nothing is to be held, the command may merge another branch, whose validated values wait.
    AskIfValuesWait,
    /// A forge would merge another commit than HEAD.
    NotPushed,
}

impl Gate {
    pub(crate) const fn requires_canary(self) -> bool {
        matches!(self, Self::Rollout { require_canary: true } | Self::Merge { require_canary: true })
    }

    pub(crate) const fn passage(self, checkout: Checkout) -> Passage {
        match self {
            Self::Merge { .. } if !checkout.is_pushed() => Passage::NotPushed,
            Self::Merge { .. } if checkout.is_deployed_branch() => Passage::AskIfValuesWait,
            Self::Rollout { .. } | Self::Merge { .. } | Self::Commit => Passage::Open,
        }
    }

    pub(crate) fn action(self, review: &Review) -> Action {
        if self.requires_canary()
            && let Some(objection) = review.strict_objection()
        {
            return Action::Refuse(objection);
        }
        match self {
            Self::Rollout { .. } => review.for_rollout(),
            Self::Merge { require_canary: true } => review.for_strict_merge(),
            Self::Merge { require_canary: false } => review.for_merge(),
            // The commits there are those of runs, or have the trailers of `commit -f`.
            Self::Commit if review.checkout.is_deployed_branch() => Action::Pass,
            Self::Commit => review.for_commit(),
        }
    }

    /// What the command says about an object that it does not refuse.
    pub(crate) fn warnings(self, review: &Review) -> Vec<Hint> {
        let untested =
            |prefix: Hint| review.untested.iter().map(|what| hint![&prefix, format!(": {what}")]).collect::<Vec<_>>();
        let effect = match review.new_pods {
            None | Some(NewPods::Replaced) => "the merge replaces its pods".into(),
            Some(other) => other.message(),
        };
        let mut warnings = match self {
            Self::Commit => return Vec::new(),
            Self::Rollout { .. } => untested("not rolled out".into()),
            Self::Merge { .. } if matches!(review.decision, Decision::CannotBeTested(Untested::UnknownRevision(_))) => {
                untested("the merge may replace its pods".into())
            }
            Self::Merge { .. } if review.new_pods.is_some_and(NewPods::has_pods) => {
                untested(hint![&effect, ", with untested values"])
            }
            Self::Merge { .. } => untested("the branch has untested values".into()),
        };
        let is_passed_over = self.action(review) == Action::Pass;
        if let Decision::Refused(_) | Decision::OutsideSelection | Decision::CannotBeTested(Untested::RemovedWorkload) =
            review.decision
            && is_passed_over
        {
            warnings.push(review.decision.message());
        }
        warnings.extend(recheck::describe(&review.outgrown).map(Hint::from));
        if self == (Self::Merge { require_canary: true }) {
            warnings.extend(review.unmeasured.warnings().into_iter().map(Hint::from));
        }
        if !review.merged_early.is_empty() {
            let values = format_values(&review.merged_early);
            warnings.push(format!("the template already has {values}, which no canary has validated").into());
        }
        warnings.extend(review.not_held.iter().map(|reason| hint![&effect, ": ", reason]));
        if let Some(condition) = &review.hold_doubt {
            warnings
                .push(format!("with read-only access, kapr cannot tell whether it keeps its pods: {condition}").into());
        }
        if let Some(pinned) = &review.pinned {
            warnings.push(format!("its owner syncs revision {pinned}, so a merge deploys nothing").into());
        }
        // The preflight of a run names a pin itself.
        if !matches!(self, Self::Rollout { .. }) {
            warnings.extend(review.pin_violations.iter().map(Hint::from));
            if !review.other_changes.is_empty() && review.pinned.is_none() {
                let fields = name_list(review.other_change_names(), MAX_FIELDS);
                let link = if review.new_pods.is_none_or(NewPods::replaces_pods) { "so" } else { "and" };
                warnings.push(hint![format!("the branch also changes {fields}, {link} "), effect]);
            }
        }
        warnings
    }
}

impl Review {
    /// What a reviewer must know besides the decision.
    pub(crate) fn caveats(&self) -> Vec<Hint> {
        let mut caveats = Gate::Rollout { require_canary: false }.warnings(self);
        caveats.extend(self.pin_violations.iter().map(Hint::from));
        caveats.extend(self.unmeasured.notes().map(Hint::from));
        caveats
    }

    /// What `--require-canary` refuses.
    fn strict_objection(&self) -> Option<Objection> {
        // A run may be what ends the obstacle to a hold.
        if let Decision::Refused(objection) = &self.decision
            && !matches!(objection, Objection::NotHeldNow(_))
        {
            Some(objection.clone())
        } else if !self.pin_violations.is_empty() {
            Some(Objection::BelowPin(self.pin_violations.clone()))
        } else if let Some(Untested::UnknownRevision(revision)) = &self.untested_cut {
            Some(Objection::UnknownRevision(revision.clone()))
        } else if let Some(Untested::NoPods(values)) = &self.untested_cut {
            Some(Objection::NoPods(values.clone()))
        } else if !self.uncompared.is_empty() {
            let values = format_values(&self.uncompared);
            Some(Objection::UntestedCut(format!(
                "every pod had {values} before its canary; first roll out the template's values"
            )))
        } else {
            self.untested_cut.as_ref().map(|cut| Objection::UntestedCut(cut.to_string()))
        }
    }

    fn for_rollout(&self) -> Action {
        match &self.decision {
            Decision::Refused(objection) if objection.stops_rollout() || !self.rejections.is_empty() => {
                Action::Refuse(objection.clone())
            }
            _ if self.target.is_empty() => Action::Pass,
            // Pods may lack validated values.
            Decision::NeedsCanary(_)
            | Decision::Validated
            | Decision::AlreadyDeployed
            | Decision::CannotBeTested(_)
            | Decision::Refused(_) => Action::RollOut,
            Decision::OutsideSelection => Action::Pass,
        }
    }

    fn for_merge(&self) -> Action {
        match &self.decision {
            Decision::Refused(objection) => Action::Refuse(objection.clone()),
            Decision::NeedsCanary(unvalidated) => Action::Refuse(Objection::Unvalidated(unvalidated.clone())),
            Decision::Validated | Decision::AlreadyDeployed if self.pinned.is_none() && self.not_held.is_none() => {
                Action::Hold
            }
            // A hold would wait for a manifest with only the validated values.
            Decision::Validated
            | Decision::AlreadyDeployed
            | Decision::CannotBeTested(_)
            | Decision::OutsideSelection => Action::Pass,
        }
    }

    /// Refusing a branch that is merged already would only cost its pods their hold.
    fn for_strict_merge(&self) -> Action {
        let action = self.for_merge();
        let values = &self.unmeasured.without_data;
        if values.is_empty() || self.new_pods().is_none() || matches!(action, Action::Refuse(_)) {
            return action;
        }
        Action::Refuse(Objection::Unmeasured(values.clone()))
    }

    fn for_commit(&self) -> Action {
        if let Decision::Refused(objection @ Objection::EmptyUndo { needs_new_branch: true, .. }) = &self.decision {
            return Action::Refuse(objection.clone());
        }
        if let Decision::Refused(objection) = &self.decision
            && self.loses_increase
        {
            // Only its values can be taken out, and they need not be all that changes its template.
            return if self.other_changes.is_empty() {
                Action::TakeOut { values: self.changes.clone(), reasons: vec![objection.message()] }
            } else {
                Action::Refuse(objection.clone())
            };
        }
        if let Some(reason) = self.overtaking.clone().filter(|_| !self.droppable.values.is_empty()) {
            return Action::TakeOut { values: self.droppable.values.clone(), reasons: vec![reason.into()] };
        }
        if self.rejections.is_empty() {
            return Action::Pass;
        }
        Action::TakeOut {
            values: self.rejections.iter().flat_map(|rejection| rejection.values.settings()).collect(),
            reasons: self.rejections.iter().map(|rejection| Hint::from(&rejection.reason)).collect(),
        }
    }
}
