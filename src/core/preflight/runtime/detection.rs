//! Selection of the pods to read, and detection of their heap settings.
//!
//! The default of Node.js is assumed if the command runs a script with `node`, `npm`, `npx`, `pnpm`, `yarn` or
//! `pm2-runtime`. Its maximum varies with the version of V8.
//!
//! The default of .NET is assumed for `dotnet APP.dll`, for `dotnet run`, and for a setting of 100% or more.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

use super::commands::commands;
use super::environment::{ConfigMaps, Environment, containers_of, text};
use super::heap_check::HeapCheck;
use super::settings::heaps;
use super::start_limit::{limit_at_start, limit_of};
use super::{Heap, MaxHeap, Origin};
use crate::core::model::pod::{ContainerState, ContainerTermination, PodUid, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::eligibility::Eligible;
use crate::core::preflight::plan::Plan;
use crate::core::record::evidence::last_kill::LastKill;
use crate::core::record::journal::RunSummary;
use crate::core::record::standing::lowered;

/// Pods that appear to have started with the same settings. Only one pod's manifest is read for the group.
#[derive(Clone, Debug)]
pub(crate) struct PodGroup<'a> {
    /// The pod that represents the group.
    pub pod: &'a PodView,
    /// The number of pods in the group.
    pub pods: usize,
    /// What the resize patches.
    changes: Arc<ContainerResources>,
}

/// Groups the pods whose memory limits change.
pub(crate) fn pod_groups<'a>(plan: &'a Plan, pods: &'a [PodView]) -> Vec<PodGroup<'a>> {
    let changes_memory_limit = |eligible: &Eligible| {
        eligible.changes.values().any(|resources| resources.get(ResourceKey::LimitsMemory).is_some())
    };
    let changing = plan.eligible().filter(|(pod, eligible)| pod.step.is_some() && changes_memory_limit(eligible));
    let changing = changing.map(|(pod, eligible)| (&pod.uid, eligible)).collect::<BTreeMap<&PodUid, _>>();

    group(pods.iter().filter_map(|pod| Some((pod, Arc::clone(&changing.get(&pod.uid)?.changes)))).collect())
}

/// Groups the pods on which `values` lower a memory limit.
pub(crate) fn lowered_groups<'a>(values: &ContainerResources, pods: &[&'a PodView]) -> Vec<PodGroup<'a>> {
    let mut changing = Vec::new();
    for pod in pods {
        let current = pod.desired_of(values.keys());
        if lowered(values, [&current]).settings().any(|value| value.slot.key == ResourceKey::LimitsMemory) {
            changing.push((*pod, Arc::new(values.settings().filter(|value| !current.has(value)).collect())));
        }
    }
    group(changing)
}

fn group(changing: Vec<(&PodView, Arc<ContainerResources>)>) -> Vec<PodGroup<'_>> {
    let mut groups = BTreeMap::new();
    for (pod, changes) in changing {
        let restarted = pod.containers.iter().map(|(_, view)| view.restart_count > 0).collect::<Vec<_>>();
        let exits =
            pod.containers.values().map(|view| view.last_termination().is_some_and(ContainerTermination::is_oom_kill));
        let killed = exits.collect::<Vec<_>>();
        let before = pod.desired_of(changes.keys());
        // The generation separates resized pods, whose containers may have started with another limit.
        let key = (Arc::clone(&changes), before, &pod.owner_uid, &pod.template_hash, pod.generation, restarted, killed);
        groups.entry(key).or_insert(PodGroup { pod, pods: 0, changes }).pods += 1;
    }
    groups.into_values().collect()
}

impl PodGroup<'_> {
    /// The containers of the manifest whose memory limit changes, each with its new limit.
    pub(crate) fn containers<'v>(&self, manifest: &'v Value) -> impl Iterator<Item = (&'v Value, u64)> {
        containers_of(manifest).filter_map(|container| {
            let limit = self.changes.get(text(&container["name"]))?.get(ResourceKey::LimitsMemory)?;
            Some((container, limit))
        })
    }
}

/// The heap settings in the group's pods, with the new limits.
pub(crate) fn detect_heaps(
    group: &PodGroup<'_>,
    manifest: &Value,
    maps: &ConfigMaps,
    workload: &WorkloadView,
    runs: &[RunSummary],
) -> Vec<HeapCheck> {
    let mut checks = Vec::new();
    for (container, new_limit) in group.containers(manifest) {
        let name = text(&container["name"]);
        let is_down = group
            .pod
            .containers
            .get(name)
            .is_some_and(|view| view.restart_count > 0 && !matches!(view.state, ContainerState::Running { .. }));
        let is_restarted = group.pod.containers.get(name).is_some_and(|view| view.restarts_for(&group.changes[name]));
        let restarts = is_down || is_restarted;
        // A restarted runtime reads the new limit.
        let start_limit =
            if restarts { Some(new_limit) } else { limit_at_start(group.pod, manifest, container, workload, runs) };
        let heaps = container_heaps(container, maps, start_limit);
        let (before, after) = (limit_of(container), new_limit);
        let kill = LastKill::of(runs, group.pod, name, Some(workload), Timestamp::MAX);
        let was_killed = kill.is_some_and(|kill| !kill.is_cured());
        checks.extend(heaps.into_iter().map(|heap| HeapCheck {
            container: name.to_owned(),
            pods: group.pods,
            before,
            after,
            restarts,
            was_killed,
            heap,
        }));
    }
    checks
}

/// The heap settings of a pod template, as they would be after a start with these memory limits.
pub(crate) fn heaps_at_next_start(template: &Value, maps: &ConfigMaps, limits: &ContainerResources) -> Vec<HeapCheck> {
    let mut checks = Vec::new();
    for container in containers_of(template) {
        let name = text(&container["name"]);
        let Some(after) = limits.get(name).and_then(|values| values.get(ResourceKey::LimitsMemory)) else { continue };

        let heaps = container_heaps(container, maps, Some(after)).into_iter();
        checks.extend(heaps.map(|heap| HeapCheck {
            container: name.to_owned(),
            pods: 0,
            before: None,
            after,
            restarts: true,
            was_killed: false,
            heap,
        }));
    }
    checks
}

/// The heap settings of a pod or a pod template by container name, as they would be after a start with its limits.
pub(crate) fn configured_heaps(manifest: &Value, maps: &ConfigMaps) -> Vec<(String, Heap)> {
    let named_heaps = containers_of(manifest).flat_map(|container| {
        let heaps = container_heaps(container, maps, limit_of(container));
        heaps.into_iter().map(|heap| (text(&container["name"]).to_owned(), heap))
    });
    named_heaps.collect()
}

fn container_heaps(container: &Value, maps: &ConfigMaps, start_limit: Option<u64>) -> Vec<Heap> {
    let environment = Environment::of(container, maps, start_limit);
    let mut heaps = heaps(&commands(container, &environment.values), start_limit);
    let at_other_limit = start_limit.map_or_default(|limit| heaps_at(container, maps, limit.saturating_mul(2)));
    for heap in heaps.iter_mut().filter(|heap| matches!(heap.max, MaxHeap::Bytes(_)) && !heap.is_default()) {
        heap.origin = Origin::of(heap, container, maps, &environment, &at_other_limit);
    }

    let is_explicit = heaps.iter().any(|heap| heap.max.bytes().is_some() && !heap.is_default() && heap.is_certain());
    // An unreadable `envFrom` source may set the heap, so the default cannot be assumed.
    if !is_explicit && let Some(source) = environment.unreadable_source {
        let runtime = heaps.iter().find(|heap| heap.is_default()).and_then(|heap| heap.runtime);
        heaps.retain(|heap| !heap.is_default());
        let max = MaxHeap::Unknown(source);
        heaps.push(Heap::new(runtime, "envFrom", max));
    }
    heaps
}

fn heaps_at(container: &Value, maps: &ConfigMaps, limit: u64) -> Vec<Heap> {
    let environment = Environment::of(container, maps, Some(limit));
    heaps(&commands(container, &environment.values), Some(limit))
}

#[cfg(test)]
mod tests;
