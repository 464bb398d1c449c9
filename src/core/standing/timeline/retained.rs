//! What one run has seen and tried.
//!
//! A run sets `requests.cpu` of `app` to 50m. When it starts, the template and two pods have 100m, and one pod has 80m.
//! Its [`baselines`] for that slot are 100m and 80m, it [`had_before`] both of them, and 50m [`is_target_of`] it.

pub(crate) mod reference;

use crate::core::journal::RunSummary;
use crate::core::model::resources::{Setting, Slot};

/// The amounts that the run's pods had before it, most frequent first. `None` stands for pods without the value.
pub(crate) fn baselines(run: &RunSummary, slot: &Slot) -> impl Iterator<Item = Option<u64>> {
    run.baselines.iter().map(|(baseline, _)| baseline.amount(slot))
}

/// Whether the run has tried the value.
pub(crate) fn is_target_of(run: &RunSummary, setting: &Setting) -> bool {
    run.started.target.has(setting)
}

/// Whether one of the run's pods had the value before it.
pub(crate) fn is_baseline_of(run: &RunSummary, setting: &Setting) -> bool {
    run.baselines.iter().any(|(baseline, _)| baseline.has(setting))
}

/// Whether the template or a pod had the value when the run started.
pub(crate) fn had_before(run: &RunSummary, setting: &Setting) -> bool {
    run.started.template.gives(setting) || is_baseline_of(run, setting)
}
