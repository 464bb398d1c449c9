//! The recent past of a value, in the detail that only the runs in the record have.
//!
//! A stored period has one amount for the whole workload, and begins only if that amount changes. These questions also
//! depend on what single pods had, and on runs that have repeated an amount or left it alone.
//!
//! A run sets `requests.cpu` of `app` to 50m. When it starts, the template and two pods have 100m, and one pod has 80m.
//! Its [`baselines`] for that slot are 100m and 80m, it [`had_before`] both of them, and 50m [`is_target_of`] it.

pub(crate) mod in_force;
pub(crate) mod reference;

use crate::core::model::resources::{Setting, Slot, contains_values};
use crate::core::record::journal::RunSummary;

/// Oldest first.
#[derive(Clone, Copy)]
pub(crate) struct RetainedRuns<'a>(pub &'a [RunSummary]);

impl<'a> RetainedRuns<'a> {
    pub(crate) fn get(self, number: u32) -> Option<&'a RunSummary> {
        self.0.iter().rfind(|run| run.started.run == number)
    }

    pub(crate) fn validated_after(self, number: u32) -> impl Iterator<Item = &'a RunSummary> {
        let later = self.0.iter().rev().take_while(move |run| run.started.run != number);
        later.filter(|run| run.is_validated())
    }

    pub(crate) fn have_tried(self, value: &Setting) -> bool {
        self.0.iter().any(|run| is_target_of(run, value))
    }

    /// Whether a run has tried the value, or has found it in the template or on a pod.
    pub(crate) fn have_seen(self, value: &Setting) -> bool {
        self.have_tried(value) || self.0.iter().any(|run| had_before(run, value))
    }

    /// Whether a run has brought this value of the template, or has started from it.
    pub(crate) fn account_for(self, value: &Setting) -> bool {
        self.0.iter().any(|run| {
            let started = &run.started;
            if !is_target_of(run, value) {
                return started.template.gives(value);
            }
            let only_accepts = started.template.gives_all(&started.target) && changes_no_pod(run);
            !only_accepts
        })
    }

    /// Whether this value of the template is older than a run. A manifest that was not updated yet brings it back.
    pub(crate) fn predates(self, value: &Setting, number: u32) -> bool {
        let mut backwards = self.0.iter().rev().skip_while(|run| run.started.run != number);
        let Some(run) = backwards.next() else { return false };
        let previous = backwards.clone().next();

        had_before(run, value)
            // The run's start has taken back the adoption of the run that it supersedes.
            || (run.started.supersedes.is_some() && previous.is_some_and(|run| had_before(run, value)))
            // An older version did not record the template, which the pods had before one of the earlier runs.
            || (run.started.template.is_empty() && backwards.any(|run| is_baseline_of(run, value)))
            // Up to 0.3.0, the run that adopts restored values repeats the template of the rolled-back one.
            || previous.is_some_and(|run| run.outcome.cause().is_some() && is_target_of(run, value))
    }
}

/// Whether every pod that the run has selected already had its values.
pub(crate) fn changes_no_pod(run: &RunSummary) -> bool {
    run.baselines.iter().all(|(old, _)| contains_values(old, &run.started.target))
}

/// The amounts that the run's pods had before it, most frequent first. `None` stands for pods without the value.
pub(crate) fn baselines(run: &RunSummary, slot: &Slot) -> impl Iterator<Item = Option<u64>> {
    run.baselines.iter().map(|(baseline, _)| baseline.amount(slot))
}

/// Whether the run has tried the value.
pub(crate) fn is_target_of(run: &RunSummary, setting: &Setting) -> bool {
    run.started.target.has(setting)
}

/// Whether one of the run's pods had the value before it.
fn is_baseline_of(run: &RunSummary, setting: &Setting) -> bool {
    run.baselines.iter().any(|(baseline, _)| baseline.has(setting))
}

/// Whether the template or a pod had the value when the run started.
pub(crate) fn had_before(run: &RunSummary, setting: &Setting) -> bool {
    run.started.template.gives(setting) || is_baseline_of(run, setting)
}
