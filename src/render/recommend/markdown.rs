//! The recommendations as the text of a pull request.

use super::{KEYS, RecommendView, balance, findings, flags, marker, rules, sidecars, totals};
use crate::core::recommend::WorkloadRecommendation;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::pools::Pools;
use crate::render::pull_request::{Section, ValueRow, code, document, prose, total};

pub(crate) fn markdown(view: &RecommendView, not_read: Option<String>) -> String {
    let context = view.flags.only_context();
    let mut risks = Section::list("Risks");
    risks.add("In total", not_read);
    let mut untested = Section::list("Without a canary");
    untested.add("In total", totals::without_canary(view));
    let mut evictable = Section::list("Evictable above the new request");
    let mut targets = Section::table("HPA targets", &["Workload", "Step"]);
    let mut values = Section::values();
    let mut skipped = Section::folded("Skipped");
    let mut notes = Section::folded("Notes");
    notes.add("In total", totals::manual(view).iter().chain(&view.notes).chain(&balance::percentiles(view)));
    for workload in &view.workloads {
        let name = &code(&view.workload_name(workload));
        add_values(workload, name, &context, &mut values);
        risks.add(name, context.messages(findings::risks(workload)));
        untested.add(name, workload.without_canary().map(|effect| context.message(effect.message())));
        evictable.add(name, context.messages(findings::overcommitted(workload)));
        for replacement in &workload.alternatives.hpa_targets {
            let step = [prose(&rules::replacement_text(replacement)), code(&rules::replacement_fields(replacement))];
            targets.row(&[name, &step.join(" ")]);
        }
        skipped.add(name, &workload.skipped);
        notes.add(name, context.messages(findings::manual_steps(workload)));
        for note in view.notes(workload) {
            let section = if note.kind.is_risk() { &mut risks } else { &mut notes };
            section.add(name, [context.message(note.text)]);
        }
    }
    if let Some(caveat) = findings::chart_caveat(view) {
        targets.row(&["all", &prose(&caveat)]);
    }

    let [namespaces, sums, held] = balance::markdown(view);
    let steps = [targets, sidecars::markdown(view), flags::markdown(view)];
    let nodes = view.pools.as_ref().map(Pools::section);
    let sections = [risks, untested, evictable, values].into_iter().chain(nodes).chain([skipped, notes]);
    let sections = sections.chain(steps).chain([namespaces, sums, held]);
    document(headline(view), &sections.collect::<Vec<_>>())
}

fn add_values(workload: &WorkloadRecommendation, name: &str, context: &ConnectionFlags, values: &mut Section) {
    for container in &workload.containers {
        for key in KEYS.into_iter().filter(|key| container.changes().get(*key).is_some()) {
            let usage = container.usage;
            let remark =
                context.message(findings::new_pods(workload).unwrap_or_else(|| "manual, see the notes".into()));
            let remark =
                if marker(workload, container, key).is_empty() { String::new() } else { format!(" ({remark})") };
            values.value(&ValueRow {
                workload: name,
                container: (workload.containers.len() > 1).then_some(&container.name),
                key,
                old: container.current.get(key),
                new: container.changes().get(key),
                p95: if key.is_cpu() { usage.cpu_p95 } else { usage.memory_p95.or(usage.memory_steady) },
                peak: if key.is_cpu() { usage.cpu_peak.or(usage.cpu_busiest) } else { usage.memory_peak },
                reason: &(container.reasons.get(&key).cloned().unwrap_or_default() + &remark),
            });
        }
    }
}

fn headline(view: &RecommendView) -> String {
    let changed = view.workloads.iter().filter(|workload| workload.recommendation().is_some()).count();
    total(changed, &view.totals.change, view.prices.as_ref())
}
