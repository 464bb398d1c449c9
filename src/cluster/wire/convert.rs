//! Pure conversions from Kubernetes objects to core types, and from a resize to a patch. The wire formats of different
//! Kubernetes versions are unified here.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};

use super::partial_pod::{
    Condition, Container, ContainerStatus, PartialPod, PartialResources, Quantities, Spec, State, Status,
    StringInterner,
};
use crate::core::model::pod::containers::Containers;
use crate::core::model::pod::{
    ContainerRole, ContainerState, ContainerTermination, ContainerView, KubeletEviction, PodPhase, PodUid, PodView,
    QosClass, ResizeCondition, RestartsOn, TEMPLATE_GENERATION, UnresizablePod,
};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{Amounts, ContainerResources, Resources};
use crate::core::rollout::effect::Resize;

/// Labels that identify a pod's template revision.
const HASH_LABELS: [&str; 3] = ["pod-template-hash", "rollouts-pod-template-hash", "controller-revision-hash"];

/// The node controller only flips the status of `Ready`, while the kubelet always gives a reason.
fn is_marked_unready(condition: &Condition) -> bool {
    let has_no_reason = matches!(condition.reason.as_deref(), None | Some("" | "NodeNotReady"));
    &*condition.kind == "Ready" && &*condition.status != "True" && has_no_reason
}

/// Converts a pod. `None` if it has no name, UID or spec, which an API server never returns.
pub fn pod_view(pod: &PartialPod, interner: &StringInterner) -> Option<PodView> {
    let meta = &pod.metadata;
    let spec = pod.spec.as_ref()?;
    let status = pod.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let true_condition = |kind: &str| conditions.iter().find(|c| &*c.kind == kind && &*c.status == "True");
    let unready = conditions.iter().find(|c| &*c.kind == "Ready" && &*c.status != "True");
    let hash = meta.labels.as_ref().and_then(|labels| HASH_LABELS.iter().find_map(|name| labels.get(*name)));
    let owner = meta.owner_references.as_deref().unwrap_or_default().iter().find(|o| o.controller == Some(true));
    Some(PodView {
        name: meta.name.clone()?,
        uid: PodUid::new(meta.uid.as_deref()?),
        resource_version: meta.resource_version.clone().unwrap_or_default(),
        generation: meta.generation.unwrap_or_default(),
        observed_generation: status.and_then(|status| status.observed_generation),
        node: spec.node_name.as_deref().map(|node| interner.intern(node)),
        owner_uid: owner.map(|owner| interner.intern(&owner.uid)),
        created_at: meta.creation_timestamp,
        template_hash: hash.map(|hash| interner.intern(hash)),
        template_generation: meta.labels.as_ref().and_then(|labels| labels.get(TEMPLATE_GENERATION)?.parse().ok()),
        phase: phase(status.and_then(|status| status.phase.as_deref())),
        terminating: meta.deletion_timestamp.is_some(),
        qos: qos(status.and_then(|status| status.qos_class.as_deref())),
        // The default priority is 0.
        preempts_below: (spec.preemption_policy.as_deref() != Some("Never")).then_some(spec.priority.unwrap_or(0)),
        unresizable: unresizable_reason(pod),
        pod_level: spec.resources.as_ref().map_or_default(PartialResources::resources),
        // Without a transition time, the pod counts as always having been ready.
        ready_since: true_condition("Ready").map(|c| c.last_transition_time.unwrap_or(jiff::Timestamp::UNIX_EPOCH)),
        unready_since: unready.and_then(|condition| condition.last_transition_time),
        is_node_unready: true_condition("ContainersReady").is_some() && conditions.iter().any(is_marked_unready),
        unschedulable: conditions.iter().find_map(scheduling_failure).map(|message| interner.intern(message)),
        resize_pending: true_condition("PodResizePending").map(resize_condition),
        resize_in_progress: true_condition("PodResizeInProgress").map(resize_condition),
        resized_at: meta.resized_at(),
        resized_by: meta.resized_by().map(|manager| interner.intern(manager)),
        is_resized_by_hand: meta.is_resized_by_hand(),
        slots_resized_by_hand: meta.slots_resized_by_hand(),
        eviction: true_condition("DisruptionTarget").and_then(kubelet_eviction).or_else(|| eviction_in_status(status?)),
        containers: containers(pod, interner),
    })
}

fn phase(text: Option<&str>) -> PodPhase {
    match text {
        Some("Running") => PodPhase::Running,
        Some("Succeeded") => PodPhase::Succeeded,
        Some("Failed") => PodPhase::Failed,
        Some("Pending") | None => PodPhase::Pending,
        Some(_) => PodPhase::Unknown,
    }
}

fn qos(text: Option<&str>) -> QosClass {
    match text {
        Some("Guaranteed") => QosClass::Guaranteed,
        Some("BestEffort") => QosClass::BestEffort,
        _ => QosClass::Burstable,
    }
}

fn unresizable_reason(pod: &PartialPod) -> Option<UnresizablePod> {
    let spec = pod.spec.as_ref()?;
    if pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.is_mirror) {
        Some(UnresizablePod::Mirror)
    } else if spec.os.as_ref().is_some_and(|os| &*os.name == "windows") {
        Some(UnresizablePod::Windows)
    } else {
        None
    }
}

/// The scheduler appends what a preemption or freed claims would not change, which is left out.
pub(crate) fn scheduling_failure(condition: &Condition) -> Option<&str> {
    let has_failed = &*condition.kind == "PodScheduled" && condition.reason.as_deref() == Some("Unschedulable");
    let message = has_failed.then(|| condition.message.as_deref().unwrap_or_default())?;
    let end = [" no new claims to deallocate", " preemption:"].iter().filter_map(|rest| message.find(rest)).min();
    Some(message[..end.unwrap_or(message.len())].trim_end_matches(['.', ',']))
}

fn kubelet_eviction(disruption: &Condition) -> Option<Box<KubeletEviction>> {
    let message = disruption.message.as_deref().unwrap_or_default();
    let is_by_kubelet = disruption.reason.as_deref() == Some("TerminationByKubelet");
    is_by_kubelet.then(|| Box::new(KubeletEviction::new(disruption.last_transition_time, message)))
}

/// A pod that has exceeded its own limit of storage gets no condition. Its last transition is then the eviction.
fn eviction_in_status(status: &Status) -> Option<Box<KubeletEviction>> {
    let at = status.conditions.iter().flatten().filter_map(|condition| condition.last_transition_time).max();
    let message = status.message.as_deref().unwrap_or_default();
    (status.reason.as_deref() == Some("Evicted"))
        .then(|| Box::new(KubeletEviction::new(at.or(status.start_time), message)))
}

fn resize_condition(condition: &Condition) -> ResizeCondition {
    ResizeCondition {
        reason: condition.reason.clone().unwrap_or_default(),
        message: condition.message.clone().unwrap_or_default(),
        observed_generation: condition.observed_generation,
        since: condition.last_transition_time,
    }
}

fn containers(pod: &PartialPod, interner: &StringInterner) -> Containers {
    let Some(spec) = &pod.spec else { return Containers::default() };
    let boosted = pod.metadata.annotations.as_ref().map_or_default(|annotations| &*annotations.boosted);
    let status = pod.status.as_ref();
    let regular_statuses = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let init_statuses = status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
    let has_claimed_limits = status.is_some_and(Status::has_claimed_resources);
    let view = |position: usize, container: &Container, role: ContainerRole, statuses: &[ContainerStatus]| {
        let status = statuses.iter().find(|status| status.name == container.name);
        let is_boosted = boosted.contains(&container.name);
        let view =
            ContainerView { position, is_boosted, has_claimed_limits, ..container_view(container, role, status) };
        (interner.intern(&container.name), view)
    };
    let regular = spec.containers.as_deref().unwrap_or_default().iter().enumerate();
    let regular = regular.map(|(index, container)| view(index, container, ContainerRole::Regular, regular_statuses));
    let init = spec.init_containers.as_deref().unwrap_or_default().iter().enumerate();
    let init = init.map(|(index, container)| view(index, container, container.init_role(), init_statuses));
    regular.chain(init).collect()
}

/// The caller sets `position`, `is_boosted` and `has_claimed_limits`.
fn container_view(container: &Container, role: ContainerRole, status: Option<&ContainerStatus>) -> ContainerView {
    let restarts_on = |resource: &str| {
        let mut policies = container.resize_policy.iter().flatten();
        policies.any(|policy| &*policy.resource_name == resource && &*policy.restart_policy == "RestartContainer")
    };
    ContainerView {
        role,
        position: 0,
        desired: container.resources.as_ref().map_or_default(PartialResources::resources),
        allocated: status.and_then(|status| status.allocated_resources.as_ref()).map(Quantities::amounts),
        actual: status.and_then(|status| status.resources.as_ref()).map(PartialResources::resources),
        fractions: container.resources.as_ref().map_or_default(PartialResources::fractions),
        restarts_on: RestartsOn { cpu: restarts_on("cpu"), memory: restarts_on("memory") },
        is_boosted: false,
        has_claimed_limits: false,
        usage: Amounts::default(),
        restart_count: status.map_or(0, |status| u32::try_from(status.restart_count).unwrap_or_default()),
        state: status.map_or(ContainerState::Unknown, container_state),
        previous_termination: status.and_then(|status| status.last_state.as_ref()).and_then(termination),
    }
}

fn termination(state: &State) -> Option<ContainerTermination> {
    state.terminated.as_ref().map(|termination| ContainerTermination {
        reason: termination.reason.clone().unwrap_or_default(),
        exit_code: termination.exit_code,
        started_at: termination.started_at,
        finished_at: termination.finished_at,
    })
}

fn container_state(status: &ContainerStatus) -> ContainerState {
    let Some(state) = &status.state else { return ContainerState::Unknown };
    if let Some(running) = &state.running {
        return ContainerState::Running { since: running.started_at, ready: status.ready };
    }
    if let Some(termination) = termination(state) {
        return ContainerState::Terminated(termination);
    }
    state.waiting.as_ref().map_or(ContainerState::Unknown, |waiting| ContainerState::Waiting {
        reason: waiting.reason.clone().unwrap_or_default(),
    })
}

/// Parses CPU and memory. An API server never sends an unparsable quantity, so such a value is treated as absent.
pub(crate) fn amounts(map: &BTreeMap<String, Quantity>) -> Amounts {
    Amounts {
        cpu: map.get("cpu").and_then(|q| Millicores::parse(&q.0).ok()),
        memory: map.get("memory").and_then(|q| Bytes::parse(&q.0).ok()),
    }
}

/// The resources of a template's containers and sidecars.
pub(crate) fn template_resources(spec: &Spec) -> ContainerResources {
    let sidecars = spec.init_containers.iter().flatten().filter(|container| container.is_sidecar());
    let containers = spec.containers.iter().flatten().chain(sidecars);
    containers.map(|c| (c.name.to_string(), c.resources.as_ref().map_or_default(PartialResources::resources))).collect()
}

/// The strategic merge patch for a resize, with only the changed keys. It includes the UID, so that a recreated pod of
/// the same name is not resized: the server then returns 422 `field is immutable`.
pub(crate) fn resize_patch(resize: &Resize) -> Value {
    let patches = |names: &[String]| {
        let container_patch = |name: &String| {
            let changes = resize.changes.get(name)?;
            Some(json!({"name": name, "resources": resources_json(changes)}))
        };
        names.iter().filter_map(container_patch).collect::<Vec<Value>>()
    };
    let mut lists =
        BTreeMap::from([("containers", patches(&resize.regular)), ("initContainers", patches(&resize.sidecars))]);
    lists.retain(|_, containers| !containers.is_empty());
    let mut patch = json!({"metadata": {"uid": &*resize.uid.0}, "spec": lists});
    if !resize.pod_level.is_empty() {
        patch["spec"]["resources"] = resources_json(&resize.pod_level);
    }
    patch
}

/// Formats resources as a manifest's `resources` field.
pub(crate) fn resources_json(resources: &Resources) -> Value {
    let mut sections = serde_json::Map::new();
    for (key, value) in resources.present() {
        let (section, resource) = key.path().split_once('.').expect("every path has two parts");
        let values = sections.entry(section).or_insert_with(|| json!({}));
        values[resource] = json!(key.exact(value));
    }
    Value::Object(sections)
}
