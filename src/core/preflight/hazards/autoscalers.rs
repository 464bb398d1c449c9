//! What a lowered value does to an HPA: a request can make it add pods, and a limit can keep it from adding any.

use super::{Evidence, Facts, Write};
use crate::core::model::pod::ContainerView;
use crate::core::model::resources::{Resources, Setting};
use crate::core::model::workload::hpa::{Hpa, UtilizationTarget, pod_noise};
use crate::core::record::journal::Harm;

pub(super) fn find(value: &Setting, write: &Write, facts: &Facts<'_>) -> Vec<Evidence> {
    let hpas = facts.readings.hpas.iter().filter(|hpa| hpa.scales_on_usage());
    if value.slot.key.is_limit() {
        return hpas.filter_map(|hpa| unreachable_target(hpa, value, write, facts)).collect();
    }

    let measures =
        |target: &UtilizationTarget| target.key == value.slot.key && target.applies_to(&value.slot.container);
    let targets = hpas.flat_map(|hpa| hpa.targets.iter().map(move |target| (hpa, target)));
    let targets = targets.filter(|(_, target)| measures(target));
    targets.filter_map(|(hpa, target)| added_pods(hpa, target, value, write, facts)).collect()
}

impl Write {
    /// A container with the amounts that the lowered values replace, although it may have those values already.
    fn before(&self, name: &str, view: &ContainerView) -> Resources {
        let mut values = view.desired;
        for Setting { slot, .. } in self.lowered.settings().filter(|value| value.slot.container == name) {
            values.set(slot.key, self.replaced.amount(&slot));
        }
        values
    }

    fn after(&self, name: &str, view: &ContainerView) -> Resources {
        view.desired.overlaid(&self.values.get(name).copied().unwrap_or_default())
    }
}

fn added_pods(
    hpa: &Hpa,
    target: &UtilizationTarget,
    request: &Setting,
    write: &Write,
    facts: &Facts<'_>,
) -> Option<Evidence> {
    if facts.pods.is_empty() {
        return None;
    }
    let before = hpa.replicas_with(target, facts.pods, |name, view| write.before(name, view))?;
    let after = hpa.replicas_with(target, facts.pods, |name, view| write.after(name, view))?;

    // Once the pods have the request, the replicas include those that it has added.
    let has_acted = !write.lowered_in_place.has(request) && hpa.follows(target);
    let first_run =
        facts.runs.iter().rev().take_while(|run| run.started.target.amount(&request.slot) <= Some(request.amount));
    let at_start = first_run.filter(|run| has_acted && run.started.target.has(request)).last();
    let running = at_start.map_or(hpa.replicas, |run| hpa.replicas.min(run.started.eligible as u64));
    let usual = before.max(running);

    let (key, percent) = (target.key, target.percent);
    (after > usual.saturating_add(pod_noise(usual, 1))).then(|| Evidence::Known {
        harm: Harm::MorePods,
        text: format!(
            "{hpa} targets {percent}% of {key}: at the current load, it would run {after} pods instead of {usual}"
        ),
    })
}

fn unreachable_target(hpa: &Hpa, limit: &Setting, write: &Write, facts: &Facts<'_>) -> Option<Evidence> {
    let pod = facts.pods.first()?;
    let blocked_by_limit = |values: &dyn Fn(&str, &ContainerView) -> Resources| {
        let mut targets = hpa.unreachable_targets(pod, values).into_iter();
        targets.find(|target| target.key == limit.slot.key && target.container == limit.slot.container)
    };

    let was_reachable = blocked_by_limit(&|name, view| write.before(name, view)).is_none();
    let target = blocked_by_limit(&|name, view| write.after(name, view)).filter(|_| was_reachable)?;
    Some(Evidence::Known { harm: Harm::UnreachableTarget, text: target.to_string() })
}
