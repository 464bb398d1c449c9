//! What a requested rollback writes. Each pod returns to a baseline of its own.

use std::collections::{BTreeMap, BTreeSet};

use super::stuck_deploy::StuckDeploy;
use crate::core::model::pod::PodView;
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::resources::{ContainerResources, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::Write;
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::journal::{PodDisposition, Run};
use crate::core::record::persist::ResourceBlock;
use crate::core::record::standing::{UndoPlan, lowered, raised};
use crate::core::rollout::baseline::baseline_of;
use crate::core::rollout::final_check::rollback::AffectedPods;

/// Old values, and the values that they replace.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Restore {
    old: ContainerResources,
    current: ContainerResources,
}

/// Leaves out the values that the rollback keeps. Of several old amounts, the lowest stands for all.
pub(crate) fn rollback_write(run: &Run, plan: &UndoPlan, workload: &WorkloadView, replicas: &[&PodView]) -> Write {
    let mut write = Write::default();

    for restore in on_pods(run, plan, workload, replicas) {
        write.has_increase |= !raised(&restore.old, [&restore.current]).is_empty();
        add(&mut write, run, &restore);
    }
    write.lowered_in_place = write.lowered.clone();

    let old = in_template(run, plan, workload, replicas);
    write.for_template = old.settings().filter(|value| !run.started.keeps(&value.slot)).collect();
    write.raised_in_template = raised(&write.for_template, [&workload.template]);
    add(&mut write, run, &Restore { old, current: workload.template.clone() });
    write.lowered_in_place = restrict_to_keys(&write.lowered, &write.lowered_in_place);
    write.values = write.values.settings().chain(write.lowered.settings()).collect();
    write
}

fn add(write: &mut Write, run: &Run, restore: &Restore) {
    let old: ContainerResources = restore.old.settings().filter(|value| !run.started.keeps(&value.slot)).collect();
    let cuts = lowered(&old, [&restore.current]);

    write.values.raise_to(&restrict_to_keys(&old, &run.started.target));
    write.replaced.raise_to(&restrict_to_keys(&restore.current, &cuts));
    for cut in cuts.settings() {
        if write.lowered.amount(&cut.slot).is_none_or(|known| cut.amount < known) {
            write.lowered.set(cut);
        }
    }
}

/// The distinct restores.
fn on_pods(run: &Run, plan: &UndoPlan, workload: &WorkloadView, replicas: &[&PodView]) -> BTreeSet<Restore> {
    let mut baselines = BTreeMap::new();
    for pod in replicas {
        let recorded = run.pods.get(&pod.uid).filter(|recorded| recorded.disposition != PodDisposition::Foreign);
        baselines.extend(recorded.map(|recorded| (&pod.uid, baseline_of(run, recorded, pod))));
    }
    let inheriting = AffectedPods::of(run, workload, plan).inheriting_pods(replicas.iter().copied());
    baselines.extend(inheriting.into_iter().map(|(pod, baseline)| (&pod.uid, baseline)));

    let restores = replicas.iter().filter_map(|pod| {
        let old = baselines.remove(&pod.uid)?;
        Some(Restore { current: in_effect(pod, &old), old })
    });
    restores.collect()
}

/// An increase that the kubelet has not applied is only cancelled, which lowers nothing.
fn in_effect(pod: &PodView, old: &ContainerResources) -> ContainerResources {
    let mut current = pod.desired_of(old.keys());
    for (name, values) in &mut current {
        let applied = pod.containers.get(name.as_str()).map_or_default(applied_resources);
        *values = values.overlaid(&applied.without_zero_limits().combine(values, u64::min));
    }
    current
}

/// Empty unless the rollback itself restores the template.
fn in_template(run: &Run, plan: &UndoPlan, workload: &WorkloadView, replicas: &[&PodView]) -> ContainerResources {
    let stuck = StuckDeploy::of_rollback(run, plan, workload, replicas.iter().copied());
    if let Some(deploy) = stuck.filter(|deploy| deploy.is_writable) {
        return deploy.old_values;
    }

    let adoption = match run.adoption.clone() {
        Some(AdoptionState::Finished(adoption)) if workload.managed_by.is_none() => plan.apply_to_adoption(adoption),
        Some(AdoptionState::InProgress(adoption)) if adoption.manifest_deadline.is_none() => {
            if adoption.is_undo {
                adoption.reversed()
            } else {
                adoption
            }
        }
        Some(AdoptionState::Finished(_) | AdoptionState::InProgress(_) | AdoptionState::Requested { .. }) | None => {
            return ContainerResources::new();
        }
    };

    let is_adopted =
        |name: &String| workload.template.get(name).copied() == adoption.desired.get(name).map(ResourceBlock::values);
    adoption
        .previous
        .iter()
        .filter(|(name, _)| is_adopted(name))
        .map(|(name, block)| (name.clone(), block.values()))
        .collect()
}
