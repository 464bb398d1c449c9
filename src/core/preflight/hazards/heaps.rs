//! The heaps that a lowered memory limit may not hold, and whether they have grown since a run had that limit.

use super::{Evidence, Facts, Write};
use crate::core::model::resources::Setting;
use crate::core::model::suggestion::template_change::TemplateChange;
use crate::core::preflight::runtime::{HeapCheck, MaxHeap, UnknownSource};
use crate::core::record::journal::RunSummary;

pub(super) fn find(limit: &Setting, write: &Write, facts: &Facts<'_>) -> Vec<Evidence> {
    let all = &facts.readings.heaps;
    let recorded = recorded_heap(limit, facts.runs);
    let is_in_place = write.lowered_in_place.has(limit);

    let mut checks = all.iter().filter(|check| check.container == limit.slot.container).collect::<Vec<_>>();
    checks.retain(|check| {
        check.is_lowered() && check.fit_warning().is_some() && (is_in_place || !is_only_a_secret(check))
    });
    checks.dedup_by(|a, b| a.heap == b.heap);

    let evidence = checks.into_iter().map(|check| Evidence::Heap {
        check: Box::new(check.clone()),
        is_certain: check.is_refused(all),
        fills_limit: check.fills_limit(all),
        has_grown: recorded.is_some_and(|then| Some(then) < check.heap.max.bytes()),
        is_in_place,
        deploy: check
            .heap
            .changes_with_limit()
            .then(|| Box::new(TemplateChange::of(facts.workload, &write.values, &[]))),
    });
    evidence.collect()
}

/// Most Secrets hold no heap setting. The resize of the pods says that it cannot tell.
fn is_only_a_secret(check: &HeapCheck) -> bool {
    check.heap.runtime.is_none() && check.heap.max == MaxHeap::Unknown(UnknownSource::Secret)
}

/// The smallest heap at which a run has changed the limit to or from this amount. A later run may have met the grown one.
fn recorded_heap(limit: &Setting, runs: &[RunSummary]) -> Option<u64> {
    let with_limit =
        runs.iter().filter(|run| run.started.target.has(limit) || run.values_before().any(|before| before.has(limit)));
    with_limit.filter_map(|run| run.started.confirmed.as_ref()?.heaps.get(&limit.slot.container).copied()).min()
}
