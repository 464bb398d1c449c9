//! Whether a validated value has outlasted the changes of its workload.
//!
//! Run 1 has validated 50m for a request that was 100m:
//!
//! | the template has | and | 50m |
//! |---|---|---|
//! | 50m | | stands |
//! | 100m | has never had 50m | stands: it is not deployed yet |
//! | 100m | has had 50m | is reverted |
//! | 100m | run 2 has put other values in place, and no pod has 50m | is lost |
//! | 300m | | is overtaken |
//! | any amount | run 2 has tried the same values, and denied them | is denied |

use super::LapseReason;
use super::timeline::ValueTimelines;
use super::timeline::retained::RetainedRuns;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::model::workload::template_revision::{TemplateRevision, is_released_after};
use crate::core::record::journal::{CompactedHistory, RunSummary};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::retained::had_before;

/// A record and its workload.
pub(crate) struct Facts<'a> {
    /// The runs that have ended, oldest first.
    pub runs: &'a [RunSummary],
    /// The run whose steps are open.
    pub unfinished: Option<&'a RunSummary>,
    /// For all but its runs.
    pub history: &'a CompactedHistory,
    /// Empty if the workload is gone.
    pub template: &'a ContainerResources,
    pub revisions: &'a [TemplateRevision],
    pub pods: &'a [&'a PodView],
}

/// Whether the pod's spec has the value.
pub(crate) fn is_on_pod(pod: &PodView, setting: &Setting) -> bool {
    let container = pod.containers.get(&setting.slot.container);
    container.is_some_and(|container| container.desired.get(setting.slot.key) == Some(setting.amount))
}

impl Facts<'_> {
    /// Why a value that run `number` has validated does not stand. `restored` has the old values for the rejected ones
    /// in the template.
    pub(super) fn lapse(
        &self,
        value: &Setting,
        number: u32,
        restored: &ContainerResources,
        timelines: &ValueTimelines,
    ) -> Option<LapseReason> {
        let runs = RetainedRuns(self.runs);
        let run = runs.get(number)?;
        if let Some(denial) = self.history.denied.get(run.started.revision.full()) {
            return Some(LapseReason::Denied(Box::new(denial.clone())));
        }
        let is_workload_gone = self.template.is_empty();
        // A rejected value in the template is about to be taken out, so it replaces nothing.
        let has_rejected_value = restored.amount(&value.slot).is_some();
        if is_workload_gone || has_rejected_value || self.template.gives(value) {
            return None;
        }
        if let Some(amount) = self.template.amount(&value.slot) {
            let current = Setting { slot: value.slot.clone(), amount };
            if !runs.predates(&current, number) {
                return Some(LapseReason::Overtaken([current].into_iter().collect()));
            }
        }
        if self.template.contains_key(&value.slot.container)
            && timelines.get(&value.slot).is_some_and(|timeline| timeline.was_in_template(value.amount))
        {
            return Some(LapseReason::Reverted);
        }
        self.is_lost(value, run, timelines).then_some(LapseReason::Lost)
    }

    /// Whether the template had its amount when a user took back a run after this one. That user has moved on from it.
    pub(super) fn has_undo_left(&self, slot: &Slot, run: Option<u32>) -> bool {
        let taken_back = self.runs.iter().rfind(|later| Some(later.started.run) > run && later.is_taken_back());
        let Some((undone, amount)) = taken_back.zip(self.template.given(slot)) else { return false };
        let current = Setting { slot: slot.clone(), amount };

        let is_dated = self.revisions.last().is_some_and(|revision| revision.template.gives(&current));
        had_before(undone, &current) || (is_dated && !is_released_after(self.revisions, &current, undone.ended))
    }

    /// Whether the workload went on without a value that the template does not have.
    fn is_lost(&self, value: &Setting, run: &RunSummary, timelines: &ValueTimelines) -> bool {
        let name = &value.slot.container;
        let has_container =
            self.template.contains_key(name) || self.pods.iter().any(|pod| pod.containers.get(name).is_some());
        if !has_container {
            return true;
        }
        let mut later = RetainedRuns(self.runs).validated_after(run.started.run);
        let mut taken_back =
            self.runs.iter().filter(|other| other.started.run > run.started.run && other.is_taken_back());
        let has_moved_on = later.any(|run| self.has_taken_effect(run))
            || taken_back.any(|undone| self.went_on_without(value, run.started.run, undone, timelines));
        let is_superseded = matches!(run.outcome, RunOutcome::Superseded { .. });
        (has_moved_on || is_superseded) && !self.is_on_a_pod(value)
    }

    /// Whether a value of run `number`, which no pod has, was lost before this later run was taken back. An undo does not
    /// bring it back.
    fn went_on_without(&self, value: &Setting, number: u32, run: &RunSummary, timelines: &ValueTimelines) -> bool {
        let began_without = run.started.target.contains_key(&value.slot.container) && !had_before(run, value);
        let ended_without = self.pods.iter().any(|pod| pod.created_at.is_some_and(|at| at <= run.ended));
        let mut periods = timelines.iter().flat_map(|timeline| &timeline.periods);
        // The run may only have repeated the one whose values were deployed.
        let since = Some(number + 1)..=Some(run.started.run);
        let was_deployed = periods.any(|period| period.in_template && since.contains(&period.run_number()));
        began_without || ended_without || was_deployed || !run.started.task.is_rollout()
    }

    fn has_taken_effect(&self, run: &RunSummary) -> bool {
        let is_present = |setting: Setting| self.template.gives(&setting) || self.is_on_a_pod(&setting);
        run.outcome == RunOutcome::Persisted || run.started.target.settings().any(is_present)
    }

    fn is_on_a_pod(&self, value: &Setting) -> bool {
        self.pods.iter().any(|pod| is_on_pod(pod, value))
    }
}
