//! What a run is compared with: the last values that were validated or deployed, and the metrics from their time.
//!
//! Those are the pods' values at the start of the run, unless earlier runs ended without validating theirs. A superseded
//! or aborted run leaves its values on the pods, and one that was just rolled back leaves them in the metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::RetainedRuns;
use crate::core::base::time::after;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting};
use crate::core::record::journal::Reference;

/// The result of following the pods' values back through the unvalidated runs.
pub(crate) struct Trace {
    /// The distinct values that the pods had before those runs.
    pub values: BTreeSet<ContainerResources>,
    /// `None` if no such run matters.
    pub reference: Option<Reference>,
}

/// The pods that a run would resize.
pub(crate) struct Pods<'a> {
    pub values: BTreeSet<ContainerResources>,
    pub template: &'a ContainerResources,
    /// When the oldest was created. Earlier metrics have no baseline for any of them.
    pub since: Option<Timestamp>,
}

impl RetainedRuns<'_> {
    /// `window` is how far back a baseline reaches.
    pub(crate) fn trace(self, pods: Pods<'_>, now: Timestamp, window: Duration) -> Trace {
        let mut trace = Trace { values: pods.values, reference: None };
        // A validated run settles only its own slots.
        let mut settled = BTreeSet::new();
        for run in self.0.iter().rev() {
            let target = run.started.target.settings();
            if run.validated_at().is_some() && run.outcome.cause().is_none() {
                settled.extend(target.map(|one| one.slot));
                continue;
            }
            let Some((baseline, _)) = run.baselines.first() else { continue };

            let mut left = ContainerResources::new();
            let mut set_memory_limit = false;
            for tried in target.filter(|one| !settled.contains(&one.slot)) {
                set_memory_limit |= tried.slot.key == ResourceKey::LimitsMemory;
                let is_on_pods = trace.values.iter().any(|values| values.has(&tried));
                if is_on_pods && !baseline.has(&tried) && !pods.template.has(&tried) {
                    trace.undo(&tried, baseline.amount(&tried.slot));
                    left.set(tried);
                }
            }

            let baseline_at = trace.reference.as_ref().map_or(now, |reference| reference.at);
            let is_in_metrics = after(run.ended, window) > baseline_at && pods.since < Some(run.at);
            if !left.is_empty() || is_in_metrics {
                let reference = trace.reference.get_or_insert_default();
                reference.at = run.at;
                reference.set_memory_limit |= set_memory_limit;
                reference.unvalidated.extend((!left.is_empty()).then_some(left));
            }
        }
        trace
    }
}

impl Trace {
    fn undo(&mut self, tried: &Setting, old: Option<u64>) {
        for mut values in std::mem::take(&mut self.values) {
            if values.has(tried) {
                values.entry(tried.slot.container.clone()).or_default().set(tried.slot.key, old);
            }
            self.values.insert(values);
        }
    }
}
