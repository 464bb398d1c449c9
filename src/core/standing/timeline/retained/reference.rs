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

/// The pods that a run would resize.
pub(crate) struct Pods<'a> {
    pub values: BTreeSet<ContainerResources>,
    pub template: &'a ContainerResources,
    /// When the oldest was created. Earlier metrics have no baseline for any of them.
    pub since: Option<Timestamp>,
}

/// `runs` is oldest first. `window` is how far back a baseline reaches.
pub(crate) fn trace(runs: &[RunSummary], pods: Pods<'_>, (now, window): (Timestamp, Duration)) -> Trace {
    let mut trace = Trace { values: pods.values, reference: None };
    // A validated run settles only its own keys.
    let mut settled = BTreeSet::new();
    for run in runs.iter().rev() {
        let target = run.started.target.iter();
        let target = target.flat_map(|(name, values)| values.present().map(move |(key, value)| (name, key, value)));
        if run.validated_at().is_some() && run.outcome.cause().is_none() {
            settled.extend(target.map(|(name, key, _)| (name, key)));
            continue;
        }
        let Some((baseline, _)) = run.baselines.first() else { continue };
        let (mut left, mut set_memory_limit) = (ContainerResources::new(), false);
        for (name, key, value) in target.filter(|(name, key, _)| !settled.contains(&(*name, *key))) {
            let of = |values: &ContainerResources| values.get(name).and_then(|resources| resources.get(key));
            set_memory_limit |= key == ResourceKey::LimitsMemory;
            let undo = |mut values: ContainerResources| {
                if of(&values) == Some(value) && ![of(baseline), of(pods.template)].contains(&Some(value)) {
                    left.entry(name.clone()).or_default().set(key, Some(value));
                    values.entry(name.clone()).or_default().set(key, of(baseline));
                }
                values
            };
            trace.values = std::mem::take(&mut trace.values).into_iter().map(undo).collect();
        }
        let baseline_at = trace.reference.as_ref().map_or(now, |reference| reference.at);
        if !left.is_empty() || (after(run.ended, window) > baseline_at && pods.since < Some(run.at)) {
            let reference = trace.reference.get_or_insert_default();
            reference.at = run.at;
            reference.set_memory_limit |= set_memory_limit;
            reference.unvalidated.extend((!left.is_empty()).then_some(left));
        }
    }
    trace
}
