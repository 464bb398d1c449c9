//! The values that a run has tried together, and that did not last.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::period::RunId;
use super::value::Revert;
use super::{FAILED_CUT_HOLD, Hold, HoldCause, ValueTimelines};
use crate::core::base::time::elapsed;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, contains_values};
use crate::core::record::journal::{RETAINED_RUNS, RunSummary};
use crate::core::record::run::cause::Cause;
use crate::core::record::standing::pod_only::uncompared_cuts;
use crate::core::record::standing::{Facts, lowered};

/// The newest rejections that are kept, apart from denials.
const MAX_REJECTIONS: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Rejection {
    pub run: RunId,
    /// For a revert that nothing dates, when the run was validated.
    pub at: Timestamp,
    pub kind: RejectionKind,
    pub values: ContainerResources,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RejectionKind {
    Denied(Cause),
    RolledBack {
        by: String,
    },
    /// The template had the values, and went back to those from before the run.
    Reverted,
    /// The run has failed for a cause that says nothing about its values, so they may be tried again.
    Inconclusive,
}

impl Rejection {
    /// Whether the values have failed no check, but the team has taken them back.
    pub(crate) const fn is_withdrawal(&self) -> bool {
        matches!(self.kind, RejectionKind::RolledBack { .. } | RejectionKind::Reverted)
    }

    /// Whether a manifest has all of the values. No manifest has those of a container that `template` lacks.
    pub(crate) fn is_repeated_by(&self, manifest: &ContainerResources, template: &ContainerResources) -> bool {
        let mut own = self.values.clone();
        own.retain(|name, _| template.contains_key(name));
        !own.is_empty() && contains_values(manifest, &own)
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let run = self.run.number;
        match &self.kind {
            RejectionKind::Denied(cause) => write!(f, "run {run} denied them: {cause}"),
            RejectionKind::RolledBack { by } => write!(f, "{by} rolled back run {run}"),
            RejectionKind::Reverted => write!(f, "the template had the values of run {run}, and was reverted"),
            RejectionKind::Inconclusive => write!(f, "run {run} was rolled back"),
        }
    }
}

impl ValueTimelines {
    /// Those that `allow` has not lifted: the denials, and then the others from the oldest.
    pub(crate) fn rejections(&self) -> &[Rejection] {
        &self.rejections
    }

    pub(super) fn update_rejections(&mut self, run: &RunSummary) {
        self.rejections.retain(|rejection| {
            let is_tried_again = contains_values(&run.started.target, &rejection.values);
            let is_retained = run.started.run.saturating_sub(rejection.run.number) as usize <= RETAINED_RUNS;
            if !rejection.is_withdrawal() {
                return is_retained && !is_tried_again;
            }
            let is_compared = !uncompared_cuts(run).settings().any(|cut| rejection.values.has(&cut));
            let is_overruled = is_tried_again && run.is_validated() && is_compared;
            !is_overruled && (is_retained || elapsed(rejection.at, run.at) < FAILED_CUT_HOLD)
        });
        let kind = match run.outcome.cause() {
            Some(Cause::Requested { .. }) if !run.started.can_be_kept() => RejectionKind::Inconclusive,
            Some(Cause::Requested { by }) => RejectionKind::RolledBack { by: by.clone() },
            Some(cause) if !cause.denies_revision() => RejectionKind::Inconclusive,
            Some(_) | None => return,
        };
        self.add_rejection(Rejection { run: RunId::of(run), at: run.ended, kind, values: run.started.target.clone() });
    }

    pub(super) fn add_revert(&mut self, Revert { run, setting, at }: Revert) {
        if let Some(known) = self.rejections.iter_mut().find(|known| known.run == run.id) {
            known.values.set(setting);
            return;
        }
        let values = [setting].into_iter().collect();
        self.add_rejection(Rejection {
            run: run.id,
            at: at.unwrap_or(run.completed),
            kind: RejectionKind::Reverted,
            values,
        });
    }

    fn add_rejection(&mut self, rejection: Rejection) {
        self.rejections.push(rejection);
        self.rejections.drain(..self.rejections.len().saturating_sub(MAX_REJECTIONS));
    }

    pub(super) fn add_denials(&mut self, facts: &Facts<'_>) {
        for (revision, denial) in facts.history.denied.iter().rev() {
            let Ok(revision) = Revision::try_from(revision.clone()) else { continue };
            let run = RunId { number: denial.run, revision };
            // An earlier version may have dropped the run. The template then stands in for its pods.
            let cuts = self.lowered.get(&denial.run).cloned();
            for cut in cuts.unwrap_or_else(|| lowered(&denial.target, [facts.template])).settings() {
                let hold =
                    Hold { run: run.clone(), amount: cut.amount, cause: HoldCause::DeniedCut, since: Some(denial.at) };
                self.entry(cut.slot).holds.push(hold);
            }
            let kind = RejectionKind::Denied(denial.cause.clone());
            self.rejections.insert(0, Rejection { run, at: denial.at, kind, values: denial.target.clone() });
        }
    }
}
