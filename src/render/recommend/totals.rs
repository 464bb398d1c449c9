//! The totals below the recommended values.

use super::RecommendView;
use crate::core::model::resources::ResourceKey;
use crate::core::recommend::{Totals, WorkloadRecommendation};
use crate::render::fleet::requests_delta_text;
use crate::render::report::cost_change;
use crate::render::term::page::Page;
use crate::render::term::text::plural;

const RESOURCES: [(ResourceKey, &str); 2] =
    [(ResourceKey::RequestsCpu, "CPU"), (ResourceKey::RequestsMemory, "memory")];

pub(super) fn add(view: &RecommendView, page: &mut Page) {
    let change = view.totals.change;
    let changed = view.workloads.iter().filter(|workload| workload.recommendation().is_some()).count();
    let mut lines = vec![format!("{changed} of {} to change", plural(view.workloads.len(), "workload"))];
    for (key, name) in RESOURCES {
        let Some(before) = change.before.get(key).filter(|before| *before > 0) else { continue };
        let after = change.after.get(key).unwrap_or(0);
        if after != before {
            let ((from, to), sign) = (key.display_pair(before, after), if after < before { '-' } else { '+' });
            lines.push(format!("{name} requests {from} → {to} ({sign}{})", percent(before.abs_diff(after), before)));
        }
    }
    lines.extend(cost_change(view.prices.as_ref(), &change).map(|cost| format!("cost each month: {cost}")));
    lines.extend(remainder(view));
    page.fields("total", &lines);
}

/// What the total leaves out.
pub(super) fn remainder(view: &RecommendView) -> Vec<String> {
    let Totals { change, not_examined, not_resizable, lower_limits } = view.totals;
    let count = |test: fn(&&WorkloadRecommendation) -> bool| view.workloads.iter().filter(test).count();
    let mut lines = Vec::new();
    let mut unexamined = Vec::new();
    for (key, name) in RESOURCES {
        if let (Some(amount @ 1..), Some(before @ 1..)) = (not_examined.get(key), change.before.get(key)) {
            unexamined.push(format!("{} {name} ({})", key.display(amount), percent(amount, before)));
        }
    }
    let manual = count(|workload| workload.containers.iter().any(|container| container.not_resizable.is_some()));
    if manual > 0 {
        lines.push(format!("not in place (*): {}{}", plural(manual, "workload"), requests_delta_text(not_resizable)));
    }
    let freed =
        RESOURCES.into_iter().zip([lower_limits.millicores, lower_limits.bytes]).filter(|(_, delta)| *delta < 0);
    let freed =
        freed.map(|((key, name), delta)| format!("{} {name}", key.display(delta.unsigned_abs()))).collect::<Vec<_>>();
    if !freed.is_empty() {
        lines.push(format!("--lower-limits would free another {}", freed.join(" and ")));
    }
    if !unexamined.is_empty() {
        lines.push(format!("not examined: {}", unexamined.join(", ")));
    }
    lines
}

fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 100 + u128::from(whole) / 2) / u128::from(whole) {
        0 => "<1%".to_owned(),
        percent => format!("{percent}%"),
    }
}
