//! What a run is compared with: the last values that were validated or deployed, and the metrics from their time.
//!
//! Those are the pods' values at the start of the run, unless earlier runs ended without validating theirs. A superseded
//! or aborted run leaves its values on the pods, and one that was just rolled back leaves them in the metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use crate::core::journal::{Reference, RunSummary};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::time::after;

/// The result of following the pods' values back through the unvalidated runs.
pub(crate) struct Trace {
    /// The distinct values that the pods had before those runs.
    pub values: BTreeSet<ContainerResources>,
    /// `None` if no such run matters.
    pub reference: Option<Reference>,
}

/// `runs` is oldest first, and `values` are those of the pods. `window` is how far back a baseline reaches.
pub(crate) fn trace(
    runs: &[RunSummary],
    values: BTreeSet<ContainerResources>,
    template: &ContainerResources,
    (now, window): (Timestamp, Duration),
) -> Trace {
    let mut trace = Trace { values, reference: None };
    let is_unvalidated = |run: &&RunSummary| run.validated_at().is_none() || run.outcome.cause().is_some();
    for run in runs.iter().rev().take_while(is_unvalidated) {
        let Some((baseline, _)) = run.baselines.first() else { continue };
        let mut left = ContainerResources::new();
        let undone = trace.values.iter().cloned().map(|mut values| {
            for (name, resources) in &mut values {
                for key in ResourceKey::ALL {
                    let of = |values: &ContainerResources| values.get(name).and_then(|resources| resources.get(key));
                    let value = resources.get(key);
                    if value.is_some()
                        && value == of(&run.started.target)
                        && ![of(baseline), of(template)].contains(&value)
                    {
                        left.entry(name.clone()).or_default().set(key, value);
                        resources.set(key, of(baseline));
                    }
                }
            }
            values
        });
        trace.values = undone.collect();
        let baseline_at = trace.reference.as_ref().map_or(now, |reference| reference.at);
        if !left.is_empty() || after(run.ended, window) > baseline_at {
            let mut unvalidated = trace.reference.take().map(|reference| reference.unvalidated).unwrap_or_default();
            unvalidated.extend((!left.is_empty()).then_some(left));
            trace.reference = Some(Reference { at: run.at, unvalidated });
        }
    }
    trace
}
