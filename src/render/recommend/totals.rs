//! The totals below the recommended values.

use super::RecommendView;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::recommend::WorkloadRecommendation;
use crate::core::rollout::fleet::RequestsDelta;
use crate::render::fleet::requests_delta_text;
use crate::render::report::cost_change;
use crate::render::term::page::Page;
use crate::render::term::text::plural;

pub(super) const RESOURCES: [(ResourceKey, &str); 2] =
    [(ResourceKey::RequestsCpu, "CPU"), (ResourceKey::RequestsMemory, "memory")];

pub(super) fn add(view: &RecommendView, page: &mut Page) {
    let change = view.totals.change;
    let changed = view.workloads.iter().filter(|workload| workload.recommendation().is_some()).count();
    let needs_new_pods = |workload: &WorkloadRecommendation| {
        workload.recommendation().is_none() && !workload.not_resizable_values().is_empty()
    };
    let others = view.workloads.iter().filter(|workload| needs_new_pods(workload)).count();
    let how = if others == 0 { String::new() } else { format!(" in place, and {others} with new pods") };
    let mut lines = vec![format!("{changed} of {} to change{how}", plural(view.workloads.len(), "workload"))];
    for (key, name) in RESOURCES {
        let Some(before) = change.before.get(key).filter(|before| *before > 0) else { continue };
        let after = change.after.get(key).unwrap_or(0);
        if after != before {
            let ((from, to), sign) = (key.display_pair(before, after), if after < before { '-' } else { '+' });
            lines.push(format!("{name} requests {from} → {to} ({sign}{})", percent(before.abs_diff(after), before)));
        }
    }
    lines.extend(cost_change(view.prices.as_ref(), &change).map(|cost| format!("cost of requests each month: {cost}")));
    lines.extend(without_canary(view));
    lines.extend(manual(view));
    page.fields("total", &lines);
}

/// The change from the values that a rollout cannot apply and that no file has, which the total leaves out.
pub(super) fn manual(view: &RecommendView) -> Option<String> {
    let is_manual = |workload: &&WorkloadRecommendation| {
        workload.without_canary().is_none() && !workload.not_resizable_values().is_empty()
    };
    not_in_place("not in place (*)", &view.workloads.iter().filter(is_manual).collect::<Vec<_>>())
}

/// The further change from the values of `--all-values`.
pub(super) fn without_canary(view: &RecommendView) -> Option<String> {
    let included = view.workloads.iter().filter(|workload| workload.without_canary().is_some()).collect::<Vec<_>>();
    let replaced = included.iter().filter(|workload| workload.without_canary().is_some_and(NewPods::replaces_pods));
    let line = not_in_place("also, without a canary", &included)?;
    Some(format!("{line}; the merge can replace the pods of {}", plural(replaced.count(), "workload")))
}

fn not_in_place(label: &str, workloads: &[&WorkloadRecommendation]) -> Option<String> {
    let delta = workloads
        .iter()
        .map(|workload| workload.not_resizable_delta)
        .fold(RequestsDelta::default(), RequestsDelta::plus);
    (!workloads.is_empty())
        .then(|| format!("{label}: {}{}", plural(workloads.len(), "workload"), requests_delta_text(delta)))
}

pub(super) fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 100 + u128::from(whole) / 2) / u128::from(whole) {
        0 => "<1%".to_owned(),
        percent => format!("{percent}%"),
    }
}
