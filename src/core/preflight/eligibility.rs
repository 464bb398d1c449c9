//! Client-side checks of whether a pod can be resized to a target.
//!
//! The checks run in order of relevance: pod state, conflicting controllers, the target, then version limits.
//!
//! # Pods in an OOM crash loop
//!
//! In a run that also lowers a value, an unready pod is eligible only if the change raises the memory limit of a
//! container that is being restarted after an OOM kill, and its other containers run. The resize resets the kubelet's
//! backoff. The pod must then stay ready for at least 10 s. An OOM kill within 5 s of the resize is attributed to the
//! old limit, unless a rescue sees by its time that it came later. A rollback does not wait for the container to run.

use std::sync::Arc;

use super::reversibility::forbids_memory_limit_decrease;
use crate::core::base::did_you_mean::nearest;
use crate::core::model::pod::crash_loop::is_crash_looping;
use crate::core::model::pod::ineligible::{IneligibleReason, PodWarning, qos_class_name};
use crate::core::model::pod::pod_health;
use crate::core::model::pod::pod_level;
use crate::core::model::pod::qos::qos_class;
use crate::core::model::pod::resize::{ResizeState, classify, may_keep_pod_memory_limit, raises_memory_limit};
use crate::core::model::pod::{
    ContainerRole, ContainerState, ContainerView, CurrentTemplate, PodPhase, PodView, UnresizablePod,
    has_older_template,
};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::{ConflictingController, WorkloadView};
use crate::core::record::journal::UnwellPods;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{lowered, raised};

/// The inputs besides the pod and the target.
#[derive(Clone, Debug, Default)]
pub(crate) struct EligibilityContext<'a> {
    /// The minor version of the API server: 33 for 1.33.
    pub server_minor: u32,
    /// `--only-current`: refuse pods of older templates.
    pub only_current: bool,
    /// The hash of the workload's current template, if known.
    pub current_template: CurrentTemplate<'a>,
    /// The pod-level resources in the workload's template.
    pub pod_level: Resources,
    pub conflicting_controllers: &'a [ConflictingController],
    pub unwell_pods: UnwellPods,
    /// The run changes more than raising limits on some pod, so it cannot go on under a VPA on any.
    pub competes_with_vpa: bool,
}

impl<'a> EligibilityContext<'a> {
    /// The workload-level context, shared by a plan and its run.
    pub(crate) fn of(workload: &'a WorkloadView, policy: &Policy, unwell_pods: UnwellPods, server_minor: u32) -> Self {
        Self {
            unwell_pods,
            competes_with_vpa: false,
            server_minor,
            only_current: policy.only_current,
            current_template: workload.current_template(),
            pod_level: workload.pod_level,
            conflicting_controllers: &workload.conflicting_controllers,
        }
    }
}

/// A pod that the run may resize.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Eligible {
    /// The keys that differ from the pod spec, which the patch must contain.
    pub changes: Arc<ContainerResources>,
    /// Containers that restart because their `resizePolicy` says so for a changed resource. Sorted.
    pub restarts: Vec<String>,
    /// The spec already has the target. Only the status shows whether it was applied.
    pub at_target: bool,
    /// The spec has the target but the status does not: the resize is Deferred, failing or in progress.
    pub is_pending: bool,
    pub effect: ResizeEffect,
    pub warnings: Vec<PodWarning>,
}

impl Eligible {
    /// A message that names the containers that restart.
    pub(crate) fn restart_warning(&self) -> Option<String> {
        match self.restarts.as_slice() {
            [] => None,
            [name] => Some(format!("container {name} restarts because of its resizePolicy")),
            names => Some(format!("containers {} restart because of their resizePolicy", names.join(", "))),
        }
    }
}

/// A target container before and after the resize.
struct ContainerChange<'a> {
    name: &'a str,
    view: &'a ContainerView,
    /// The current resources overlaid with the target, plus the requests that the API server defaults.
    after: Resources,
    /// The target's keys that differ from the current values.
    patch: Resources,
    /// The container is in an OOM crash loop, and the target raises its memory limit.
    addresses_oom_loop: bool,
}

impl ContainerChange<'_> {
    fn decreases(&self, key: ResourceKey) -> bool {
        self.after.get(key) < self.view.desired.get(key)
    }
}

/// The first minor version that resizes pods with pod-level resources (`spec.resources`).
const POD_LEVEL_RESIZE_SINCE: u32 = 35;

/// Checks one pod. `target` may be partial: it is overlaid on each container's resources, so no key is ever removed.
pub(crate) fn check_eligibility(
    pod: &PodView,
    target: &ContainerResources,
    context: &EligibilityContext<'_>,
) -> Result<Eligible, IneligibleReason> {
    check_pod(pod, context)?;
    check_vpas(pod, target, context)?;
    let may_be_unwell = may_help(pod, target, context.unwell_pods);
    let changes = target.iter().map(|(name, values)| container_change(pod, name, values, may_be_unwell));
    let mut changes = changes.collect::<Result<Vec<_>, _>>()?;
    changes.retain(|change| !change.patch.is_empty());
    changes.iter().try_for_each(check_limits)?;
    let pod_level = pod_level::after_resize(pod, &context.pod_level, resized(&changes));
    if !changes.is_empty() {
        pod_level::check_containers_fit(pod, &pod_level, resized(&changes))?;
        check_qos(pod, &pod_level, resized(&changes))?;
        changes.iter().try_for_each(|change| check_memory_limit(change, context.server_minor))?;
        check_fractional_bytes(pod, &changes)?;
    }
    // Checked last, because a container that is not running is the more specific reason.
    if !pod.is_ready() && !may_be_unwell {
        return Err(IneligibleReason::NotReady);
    }
    let restarting = changes.iter().filter(|change| change.view.restarts_for(&change.patch));
    Ok(Eligible {
        changes: Arc::new(changes.iter().map(|change| (change.name.to_owned(), change.patch)).collect()),
        restarts: restarting.map(|change| change.name.to_owned()).collect(),
        at_target: changes.is_empty(),
        // Compare all of each container's values, even if the target names only some.
        is_pending: changes.is_empty() && classify(pod, &pod.desired_of(target.keys())) != ResizeState::Applied,
        effect: ResizeEffect::on(pod, target),
        warnings: pod_warnings(pod, &changes, &pod_level, context),
    })
}

/// Whether the resize may make an unready pod ready. Beside a cut, that is certain enough only if it raises the memory
/// limit of each container that is down, after an OOM kill.
fn may_help(pod: &PodView, target: &ContainerResources, unwell_pods: UnwellPods) -> bool {
    if !unwell_pods.are_skipped() && !pod.is_node_unready {
        let current = [pod.accepted_of(target.keys())];
        if lowered(target, &current).is_empty() && !raised(target, &current).is_empty() {
            return true;
        }
    }

    let (rescued, others): (Vec<_>, Vec<_>) = pod
        .containers
        .iter()
        .partition(|(name, view)| target.get(&***name).is_some_and(|values| addresses_oom_loop(view, values)));
    !rescued.is_empty()
        && others
            .iter()
            .all(|(_, view)| view.role == ContainerRole::Init || matches!(view.state, ContainerState::Running { .. }))
}

fn addresses_oom_loop(view: &ContainerView, target: &Resources) -> bool {
    pod_health::is_oom_looping(view) && raises_memory_limit(&view.desired, target)
}

/// The checks of pod state, which do not depend on the target.
fn check_pod(pod: &PodView, context: &EligibilityContext<'_>) -> Result<(), IneligibleReason> {
    if let Some(reason) = pod.unresizable {
        return Err(match reason {
            UnresizablePod::Mirror => IneligibleReason::MirrorPod,
            UnresizablePod::Windows => IneligibleReason::Windows,
        });
    }
    if !pod.pod_level.is_empty() && context.server_minor < POD_LEVEL_RESIZE_SINCE {
        return Err(IneligibleReason::PodLevelResources);
    }
    if pod.terminating {
        return Err(IneligibleReason::Terminating);
    }
    let not_running_phase = match pod.phase {
        PodPhase::Running => None,
        PodPhase::Pending => Some("Pending"),
        PodPhase::Succeeded => Some("Succeeded"),
        PodPhase::Failed => Some("Failed"),
        PodPhase::Unknown => Some("Unknown"),
    };
    if let Some(phase) = not_running_phase {
        return Err(IneligibleReason::NotRunning { phase });
    }
    if context.only_current && has_older_template(pod, context.current_template) {
        return Err(IneligibleReason::OlderTemplate);
    }
    // The current hash is unknown if the user may not read it. Any pod with a hash may then be from an older template.
    if context.only_current && context.current_template.hash.is_none() && pod.template_hash.is_some() {
        return Err(IneligibleReason::TemplateUnknown);
    }
    Ok(())
}

/// Whether the target has a limit, and changes nothing on the pod but to raise limits.
pub(super) fn only_raises_limits(pod: &PodView, target: &ContainerResources) -> bool {
    let current = [pod.desired_of(target.keys())];
    let raises_request = raised(target, &current).settings().any(|value| !value.slot.key.is_limit());
    target.settings().any(|value| value.slot.key.is_limit()) && !raises_request && lowered(target, &current).is_empty()
}

/// A VPA acts only on requests that are out of range, so it leaves a higher limit alone.
fn check_vpas(
    pod: &PodView,
    target: &ContainerResources,
    context: &EligibilityContext<'_>,
) -> Result<(), IneligibleReason> {
    let competes = || context.competes_with_vpa || !only_raises_limits(pod, target);
    context.conflicting_controllers.iter().try_for_each(|controller| match controller {
        ConflictingController::Vpa { name, mode } if vpa_acts_on_running_pods(mode) && competes() => {
            Err(IneligibleReason::ManagedByVpa { name: name.clone(), mode: mode.clone() })
        }
        ConflictingController::Vpa { .. } | ConflictingController::Hpa(_) | ConflictingController::Owner(_) => Ok(()),
    })
}

/// `Off` only recommends and `Initial` only affects new pods. Any other mode, even an unknown one, resizes or evicts
/// running pods.
fn vpa_acts_on_running_pods(mode: &str) -> bool {
    !matches!(mode, "Off" | "Initial")
}

/// Finds the container and checks that it can be resized.
fn container_change<'a>(
    pod: &'a PodView,
    name: &'a str,
    target: &Resources,
    may_be_unwell: bool,
) -> Result<ContainerChange<'a>, IneligibleReason> {
    let container = || name.to_owned();
    let Some(view) = pod.containers.get(name) else {
        let known = pod.containers.iter().filter(|(_, view)| view.role != ContainerRole::Init).map(|(name, _)| &**name);
        let known = known.collect::<Vec<_>>();
        return Err(IneligibleReason::ContainerMissing {
            container: container(),
            nearest: nearest(name, known.iter().copied()).map(str::to_owned),
            known: known.into_iter().map(str::to_owned).collect(),
        });
    };
    match view.role {
        ContainerRole::Regular | ContainerRole::Sidecar => {}
        ContainerRole::Init => return Err(IneligibleReason::InitContainer { container: container() }),
    }
    let not_running_state = match &view.state {
        ContainerState::Running { .. } => None,
        ContainerState::Waiting { reason } if reason.is_empty() => Some("waiting".to_owned()),
        ContainerState::Waiting { reason } => Some(reason.to_string()),
        ContainerState::Terminated(end) if end.reason.is_empty() => Some("terminated".to_owned()),
        ContainerState::Terminated(end) => Some(format!("terminated: {}", end.reason)),
        ContainerState::Unknown => Some("no status yet".to_owned()),
    };
    let addresses_oom_loop = addresses_oom_loop(view, target);
    let may_be_down = addresses_oom_loop || (may_be_unwell && is_crash_looping(view));
    if let Some(state) = not_running_state.filter(|_| !may_be_down) {
        return Err(IneligibleReason::ContainerNotRunning { container: container(), state });
    }
    if view.is_boosted {
        return Err(IneligibleReason::StartupBoost { container: container() });
    }
    let after = view.desired.overlaid(target).with_implied_requests();
    Ok(ContainerChange { name, view, after, patch: target.changes_from(&view.desired), addresses_oom_loop })
}

/// Rejects a pod that would keep a memory value with fractional bytes, such as `0.1Gi`. The kubelet reports it rounded,
/// so the status never equals the spec and no resize completes.
fn check_fractional_bytes(pod: &PodView, changes: &[ContainerChange<'_>]) -> Result<(), IneligibleReason> {
    let mut rounded = ContainerResources::new();
    for (name, view) in pod.containers.iter().filter(|(_, view)| view.role != ContainerRole::Init) {
        let patch = changes.iter().find(|change| change.name == &**name).map_or_default(|change| change.patch);
        let fractional = view.desired.present().filter(|(key, _)| view.fractions.of(*key) && patch.get(*key).is_none());
        // `desired` was rounded down, so adding one byte rounds up.
        for (key, value) in fractional {
            rounded.entry(name.to_string()).or_default().set(key, Some(value.saturating_add(1)));
        }
    }
    if rounded.is_empty() { Ok(()) } else { Err(IneligibleReason::FractionOfByte { whole: rounded }) }
}

/// Rejects the removal of a limit, and a request above its limit.
fn check_limits(change: &ContainerChange<'_>) -> Result<(), IneligibleReason> {
    let removes_limit = |(key, value): &(ResourceKey, u64)| {
        *value == 0 && key.is_limit() && change.view.desired.get(*key).is_some_and(|limit| limit > 0)
    };
    if let Some((key, _)) = change.patch.present().find(removes_limit) {
        return Err(IneligibleReason::LimitRemoved { container: change.name.to_owned(), key });
    }
    let Some((request, limit)) = change.after.request_above_limit() else { return Ok(()) };
    let value = |key| change.after.get(key).unwrap_or_default();
    Err(IneligibleReason::RequestAboveLimit {
        container: change.name.to_owned(),
        request,
        request_value: value(request),
        limit,
        limit_value: value(limit),
    })
}

/// A function that returns any container's resources after the resize.
fn resized<'a>(changes: &'a [ContainerChange<'a>]) -> impl Fn(&str, &ContainerView) -> Resources + 'a {
    |name, view| changes.iter().find(|change| change.name == name).map_or(view.desired, |change| change.after)
}

/// Checks that the pod keeps its class with the pod-level resources `pod_level` and the containers' values from `after`.
pub(super) fn check_qos(
    pod: &PodView,
    pod_level: &Resources,
    after: impl Fn(&str, &ContainerView) -> Resources,
) -> Result<(), IneligibleReason> {
    let resources_after = pod.containers.iter().map(|(name, view)| after(name, view)).collect::<Vec<_>>();
    // Pod-level resources, if set, alone determine the class.
    let class = if pod_level.is_empty() { qos_class(&resources_after) } else { qos_class([pod_level]) };
    if class == pod.qos {
        return Ok(());
    }
    Err(IneligibleReason::QosWouldChange { from: qos_class_name(pod.qos), to: qos_class_name(class) })
}

/// Kubernetes 1.33 can only add or lower a memory limit if the container restarts.
fn check_memory_limit(change: &ContainerChange<'_>, server_minor: u32) -> Result<(), IneligibleReason> {
    if !forbids_memory_limit_decrease(server_minor) || change.view.restarts_on.memory {
        return Ok(());
    }
    let Some(to) = change.patch.get(ResourceKey::LimitsMemory) else { return Ok(()) };
    let container = change.name.to_owned();
    match change.view.desired.get(ResourceKey::LimitsMemory) {
        None => Err(IneligibleReason::MemoryLimitAdded { container }),
        Some(from) if to < from => Err(IneligibleReason::MemoryLimitDecrease { container, from, to }),
        Some(_) => Ok(()),
    }
}

fn pod_warnings(
    pod: &PodView,
    changes: &[ContainerChange<'_>],
    pod_level: &Resources,
    context: &EligibilityContext<'_>,
) -> Vec<PodWarning> {
    let mut warnings = Vec::new();
    for controller in context.conflicting_controllers {
        match controller {
            ConflictingController::Hpa(hpa) => {
                for (target, shift) in hpa.shifted_targets(pod, resized(changes)) {
                    match hpa.missing_request(target, pod, resized(changes)) {
                        Some(missing) => warnings.push(PodWarning::HpaLacksRequest(missing)),
                        // The change supplies the request, so there is no earlier target to compare with.
                        None if hpa.missing_in(target, pod).is_some() => {}
                        None => warnings.push(PodWarning::hpa(hpa, target, shift)),
                    }
                }
                let unchanged = hpa.unreachable_targets(pod, |_, view| view.desired);
                let unreachable = hpa.unreachable_targets(pod, resized(changes)).into_iter();
                warnings
                    .extend(unreachable.filter(|target| !unchanged.contains(target)).map(PodWarning::HpaUnreachable));
            }
            ConflictingController::Vpa { name, mode } if mode == "Initial" => {
                warnings.push(PodWarning::VpaInitial { name: name.clone() });
            }
            ConflictingController::Vpa { name, mode } if vpa_acts_on_running_pods(mode) => {
                warnings.push(PodWarning::VpaActive { name: name.clone(), mode: mode.clone() });
            }
            ConflictingController::Vpa { .. } | ConflictingController::Owner(_) => {}
        }
    }
    if has_older_template(pod, context.current_template) {
        warnings.push(PodWarning::OlderTemplate);
    }
    for change in changes {
        if change.addresses_oom_loop {
            let may_need_replacement = may_keep_pod_memory_limit(pod, context.server_minor);
            warnings.push(PodWarning::OomCrashLoop { container: change.name.to_owned(), may_need_replacement });
        }
        let without_defaults = change.view.desired.overlaid(&change.patch);
        for (key, value) in change.after.present().filter(|(key, _)| without_defaults.get(*key).is_none()) {
            warnings.push(PodWarning::ServerAddsRequest { container: change.name.to_owned(), key, value });
        }
    }
    warnings.extend(if pod_level.is_empty() {
        init_container_warnings(pod, changes)
    } else {
        pod_level_warnings(pod, changes, pod_level)
    });
    if let Some(pending) = &pod.resize_pending {
        warnings.push(PodWarning::ResizePending { reason: pending.reason.to_string() });
    }
    warnings
}

/// Decreased requests that free no capacity because the pod-level request is unchanged.
fn pod_level_warnings(pod: &PodView, changes: &[ContainerChange<'_>], pod_level: &Resources) -> Vec<PodWarning> {
    let warning_for = |key: ResourceKey| {
        let shrinks = changes.iter().any(|change| change.decreases(key));
        let value = pod_level.get(key).filter(|value| shrinks && pod.pod_level.get(key) == Some(*value))?;
        Some(PodWarning::PodLevelRequest { key, value })
    };
    ResourceKey::REQUESTS.into_iter().filter_map(warning_for).collect()
}

/// Decreased requests that free less capacity than expected because an init container requests more.
fn init_container_warnings(pod: &PodView, changes: &[ContainerChange<'_>]) -> Vec<PodWarning> {
    if !pod.has_init_containers() {
        return Vec::new();
    }
    let current = |_: &str, view: &ContainerView| view.desired;
    let after = resized(changes);
    let after_without_init = |name: &str, view: &ContainerView| {
        if view.role == ContainerRole::Init { Resources::default() } else { after(name, view) }
    };
    // The pod's effective resources, as the scheduler counts them.
    let effective_before = pod.effective_container_resources(current);
    let effective_after = pod.effective_container_resources(&after);
    let without_init = pod.effective_container_resources(after_without_init);
    let warning_for = |key: ResourceKey| {
        let shrinks = changes.iter().any(|change| change.decreases(key));
        let value = effective_after.get(key).filter(|value| shrinks && Some(*value) > without_init.get(key))?;
        Some(PodWarning::InitContainerRequest { key, value, gives_back: effective_before.get(key) > Some(value) })
    };
    ResourceKey::REQUESTS.into_iter().filter_map(warning_for).collect()
}

#[cfg(test)]
mod tests;
