//! The totals below the recommended values.

use super::RecommendView;
use crate::core::model::resources::ResourceKey;
use crate::core::recommend::WorkloadRecommendation;
use crate::render::fleet::requests_delta_text;
use crate::render::report::cost_change;
use crate::render::term::page::Page;
use crate::render::term::text::plural;

pub(super) const RESOURCES: [(ResourceKey, &str); 2] =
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
    lines.extend(manual(view));
    page.fields("total", &lines);
}

/// The change from the values that a rollout cannot apply, which the total leaves out.
pub(super) fn manual(view: &RecommendView) -> Option<String> {
    let is_manual =
        |workload: &&WorkloadRecommendation| workload.containers.iter().any(|one| one.not_resizable.is_some());
    let count = view.workloads.iter().filter(is_manual).count();
    let delta = requests_delta_text(view.totals.not_resizable);
    (count > 0).then(|| format!("not in place (*): {}{delta}", plural(count, "workload")))
}

fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 100 + u128::from(whole) / 2) / u128::from(whole) {
        0 => "<1%".to_owned(),
        percent => format!("{percent}%"),
    }
}
