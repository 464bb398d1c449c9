//! The recommendations as the text of a pull request.

use super::{KEYS, RecommendView, marker, totals};
use crate::render::pull_request::{Section, ValueRow, code, document, total};

pub(crate) fn markdown(view: &RecommendView) -> String {
    let mut risks = Section::list("Risks");
    let mut values = Section::values();
    let mut skipped = Section::folded("Skipped");
    let mut notes = Section::folded("Notes");
    notes.add("In total", totals::remainder(view).iter().chain(&view.notes));
    for workload in &view.workloads {
        let name = &code(&view.workload_name(workload));
        for container in &workload.containers {
            risks.add(name, container.risks.iter().map(|risk| format!("container {} {risk}", container.name)));
            for key in KEYS.into_iter().filter(|key| container.changes().get(*key).is_some()) {
                let usage = container.usage;
                let by_hand = if marker(workload, container, key).is_empty() { "" } else { " (manual, see the notes)" };
                values.value(&ValueRow {
                    workload: name,
                    container: (workload.containers.len() > 1).then_some(&container.name),
                    key,
                    old: container.current.get(key),
                    new: container.changes().get(key),
                    p95: if key.is_cpu() { usage.cpu_p95 } else { usage.memory_steady },
                    peak: if key.is_cpu() { usage.cpu_peak.or(usage.cpu_busiest) } else { usage.memory_peak },
                    reason: &(container.reasons.get(&key).cloned().unwrap_or_default() + by_hand),
                });
            }
        }
        risks.add(name, workload.next_steps());
        skipped.add(name, &workload.skipped);
        notes.add(name, super::manual_steps(workload));
        notes.add(name, view.notes(workload));
    }
    let changed = view.workloads.iter().filter(|workload| workload.recommendation().is_some()).count();
    document(total(changed, &view.totals.change, view.prices.as_ref()), &[risks, values, skipped, notes])
}
