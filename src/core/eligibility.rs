//! Client-side checks of whether a pod can be resized to a target.
//!
//! The checks run in order of relevance: pod state, conflicting controllers, the target, then node and version limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::health;
use super::nearest::nearest;
use super::own;
use super::pod::{ContainerRole, ContainerState, ContainerView, PodOddity, PodPhase, PodView, QosClass};
use super::policy::Policy;
use super::qos::qos_class;
use super::refusal::{Concern, Refusal, name_of_qos};
use super::resize::{ResizeState, classify, may_keep_pod_memory_limit, raises_memory_limit};
use super::resources::{Amounts, ContainerResources, Key, Resources};
use super::reversibility::memory_limit_never_comes_down;
use super::workload::{Rival, WorkloadView};

/// The inputs besides the pod and the target. Unknown values are `None` and never make a pod ineligible.
#[derive(Clone, Debug, Default)]
pub struct Context<'a> {
    /// The minor version of the API server: 33 for 1.33.
    pub server_minor: u32,
    /// `--only-current`: refuse pods of older templates.
    pub only_current: bool,
    /// The hash of the workload's current template.
    pub template_hash: Option<&'a str>,
    /// The pod-level resources in the workload's template.
    pub own: Resources,
    /// The allocatable resources of the pod's node. Before 1.36, only the kubelet checks them.
    pub allocatable: Option<Amounts>,
    /// The pod's node is known to run the static CPU manager.
    pub static_cpu_manager: bool,
    /// Current memory usage in bytes by container, if metrics are available.
    pub memory_in_use: BTreeMap<&'a str, u64>,
    pub rivals: &'a [Rival],
    /// Another active run that has selected this pod, such as `deployment/web #3`.
    pub held_by: Option<&'a str>,
}

impl<'a> Context<'a> {
    /// The workload-level context, shared by a plan and its run.
    pub fn of(workload: &'a WorkloadView, policy: &Policy, server_minor: u32) -> Self {
        Self {
            server_minor,
            only_current: policy.only_current,
            template_hash: workload.template_hash.as_deref(),
            own: workload.own,
            rivals: &workload.rivals,
            ..Self::default()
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
    pub waits: bool,
    pub concerns: Vec<Concern>,
}

impl Eligible {
    /// A message that names the containers that restart.
    pub fn restarting(&self) -> Option<String> {
        let names = self.restarts.join(", ");
        (!names.is_empty()).then(|| format!("container {names} restarts because of its resizePolicy"))
    }
}

/// A target container before and after the resize.
struct Touched<'a> {
    name: &'a str,
    view: &'a ContainerView,
    /// The current resources overlaid with the target, plus the requests that the API server defaults.
    after: Resources,
    /// The target's keys that differ from the current values.
    changes: Resources,
    /// It is in an OOM crash loop, and the target raises its memory limit.
    recovers: bool,
}

/// The first minor version that resizes pods with pod-level resources (`spec.resources`).
const OWN_VALUES_SINCE: u32 = 35;

/// Checks one pod. `target` may be partial: it is overlaid on each container's resources, so no key is ever removed.
pub fn judge(pod: &PodView, target: &ContainerResources, context: &Context<'_>) -> Result<Eligible, Refusal> {
    judge_pod(pod, context)?;
    let touched = target.iter().map(|(name, wanted)| touch(pod, name, wanted)).collect::<Result<Vec<_>, _>>()?;
    let touched = touched.into_iter().filter(|touched| !touched.changes.is_empty()).collect::<Vec<_>>();
    for one in &touched {
        judge_values(one)?;
    }
    let own = own::after(pod, &context.own, blocks_of(&touched));
    if !touched.is_empty() {
        own::judge(pod, &own, blocks_of(&touched))?;
        judge_qos(pod, &touched, &own)?;
    }
    for one in &touched {
        judge_memory_limit(one, context)?;
    }
    if !touched.is_empty() {
        judge_fractions(pod, &touched)?;
    }
    judge_node(pod, &touched, &own, context)?;
    // Checked last, because a container that is not running is the more specific reason.
    if !pod.is_ready() && !is_recoverable(pod, &touched) {
        return Err(Refusal::NotReady);
    }
    Ok(Eligible {
        changes: Arc::new(touched.iter().map(|one| (one.name.to_owned(), one.changes)).collect()),
        restarts: touched
            .iter()
            .filter(|one| one.view.restarts_for(&one.changes))
            .map(|one| one.name.to_owned())
            .collect(),
        at_target: touched.is_empty(),
        // The target may name only some of a container's values, which are all compared.
        waits: touched.is_empty() && classify(pod, &pod.desired_of(target.keys())) != ResizeState::Applied,
        concerns: concerns(pod, &touched, &own, context),
    })
}

/// Whether the resize may make an unready pod ready: it addresses an OOM crash loop, and every other container runs.
fn is_recoverable(pod: &PodView, touched: &[Touched<'_>]) -> bool {
    let mut stopped = pod
        .containers
        .iter()
        .filter(|(_, view)| view.role != ContainerRole::Init && !matches!(view.state, ContainerState::Running { .. }));
    touched.iter().any(|one| one.recovers)
        && stopped.all(|(name, _)| touched.iter().any(|one| one.recovers && one.name == &**name))
}

/// Checks that do not depend on the target: pod state and conflicting controllers.
fn judge_pod(pod: &PodView, context: &Context<'_>) -> Result<(), Refusal> {
    if let Some(oddity) = pod.oddity {
        return Err(match oddity {
            PodOddity::Mirror => Refusal::MirrorPod,
            PodOddity::Windows => Refusal::Windows,
        });
    }
    if !pod.own.is_empty() && context.server_minor < OWN_VALUES_SINCE {
        return Err(Refusal::PodLevelResources);
    }
    if pod.terminating {
        return Err(Refusal::Terminating);
    }
    let phase = match pod.phase {
        PodPhase::Running => None,
        PodPhase::Pending => Some("Pending"),
        PodPhase::Succeeded => Some("Succeeded"),
        PodPhase::Failed => Some("Failed"),
        PodPhase::Unknown => Some("Unknown"),
    };
    if let Some(phase) = phase {
        return Err(Refusal::NotRunning { phase });
    }
    if context.only_current && is_older(pod, context.template_hash) {
        return Err(Refusal::OlderTemplate);
    }
    // With `--only-current`, a missing permission must not cause old pods to be resized.
    if context.only_current && context.template_hash.is_none() && pod.template_hash.is_some() {
        return Err(Refusal::TemplateUnknown);
    }
    if let Some(run) = context.held_by {
        return Err(Refusal::TouchedByOtherRun { run: run.to_owned() });
    }
    context.rivals.iter().try_for_each(|rival| match rival {
        Rival::Vpa { name, mode } if vpa_acts_on_running_pods(mode) => {
            Err(Refusal::ManagedByVpa { name: name.clone(), mode: mode.clone() })
        }
        Rival::Vpa { .. } | Rival::Hpa(_) | Rival::Owner(_) => Ok(()),
    })
}

/// `Off` only recommends and `Initial` only affects new pods. Any other mode, even an unknown one, resizes or evicts
/// running pods.
fn vpa_acts_on_running_pods(mode: &str) -> bool {
    !matches!(mode, "Off" | "Initial")
}

/// Whether the pod is known to come from a template other than the current one.
pub fn is_older(pod: &PodView, current: Option<&str>) -> bool {
    matches!((current, pod.template_hash.as_deref()), (Some(current), Some(own)) if current != own)
}

/// Finds the container and checks that it can be resized.
fn touch<'a>(pod: &'a PodView, name: &'a str, wanted: &Resources) -> Result<Touched<'a>, Refusal> {
    let container = || name.to_owned();
    let Some(view) = pod.containers.get(name) else {
        let known = pod.containers.iter().filter(|(_, view)| view.role != ContainerRole::Init).map(|(name, _)| &**name);
        let known = known.collect::<Vec<_>>();
        return Err(Refusal::ContainerMissing {
            container: container(),
            nearest: nearest(name, known.iter().copied()).map(str::to_owned),
            known: known.into_iter().map(str::to_owned).collect(),
        });
    };
    match view.role {
        ContainerRole::Regular | ContainerRole::Sidecar => {}
        ContainerRole::Init => return Err(Refusal::InitContainer { container: container() }),
    }
    let state = match &view.state {
        ContainerState::Running { .. } => None,
        ContainerState::Waiting { reason } if reason.is_empty() => Some("waiting".to_owned()),
        ContainerState::Waiting { reason } => Some(reason.to_string()),
        ContainerState::Terminated(end) if end.reason.is_empty() => Some("terminated".to_owned()),
        ContainerState::Terminated(end) => Some(format!("terminated: {}", end.reason)),
        ContainerState::Unknown => Some("no status yet".to_owned()),
    };
    let recovers = health::is_oom_looping(view) && raises_memory_limit(&view.desired, wanted);
    if let Some(state) = state.filter(|_| !recovers) {
        return Err(Refusal::ContainerNotRunning { container: container(), state });
    }
    if view.is_boosted {
        return Err(Refusal::Boosted { container: container() });
    }
    let after = view.desired.overlaid(wanted).with_implied_requests();
    Ok(Touched { name, view, after, changes: wanted.changes_from(&view.desired), recovers })
}

/// Fractional bytes anywhere in the pod prevent any resize from completing.
fn judge_fractions(pod: &PodView, touched: &[Touched<'_>]) -> Result<(), Refusal> {
    let mut whole = ContainerResources::new();
    for (name, view) in pod.containers.iter().filter(|(_, view)| view.role != ContainerRole::Init) {
        let changes = touched.iter().find(|one| one.name == &**name).map(|one| one.changes).unwrap_or_default();
        let left = view.desired.present().filter(|(key, _)| view.fractions.of(*key) && changes.get(*key).is_none());
        for (key, value) in left {
            whole.entry(name.to_string()).or_default().set(key, Some(value.saturating_add(1)));
        }
    }
    if whole.is_empty() { Ok(()) } else { Err(Refusal::FractionOfByte { whole }) }
}

fn judge_values(touched: &Touched<'_>) -> Result<(), Refusal> {
    let removed = |(key, value): &(Key, u64)| {
        *value == 0 && key.is_limit() && touched.view.desired.get(*key).is_some_and(|limit| limit > 0)
    };
    if let Some((key, _)) = touched.changes.present().find(removed) {
        return Err(Refusal::LimitRemoved { container: touched.name.to_owned(), key });
    }
    let Some((request, limit)) = touched.after.request_above_limit() else { return Ok(()) };
    let value = |key| touched.after.get(key).unwrap_or_default();
    Err(Refusal::RequestAboveLimit {
        container: touched.name.to_owned(),
        request,
        request_value: value(request),
        limit,
        limit_value: value(limit),
    })
}

/// A container's resources after the resize.
fn blocks_of<'a>(touched: &'a [Touched<'a>]) -> impl Fn(&str, &ContainerView) -> Resources + 'a {
    |name, view| touched.iter().find(|one| one.name == name).map_or(view.desired, |one| one.after)
}

/// Every container's resources after the resize.
fn blocks_after<'a>(
    pod: &'a PodView,
    touched: &'a [Touched<'a>],
) -> impl Iterator<Item = (&'a ContainerView, Resources)> {
    let after = blocks_of(touched);
    pod.containers.iter().map(move |(name, view)| (view, after(name, view)))
}

fn judge_qos(pod: &PodView, touched: &[Touched<'_>], own: &Resources) -> Result<(), Refusal> {
    let blocks = blocks_after(pod, touched).map(|(_, block)| block).collect::<Vec<_>>();
    // Pod-level resources, if set, alone determine the class.
    let class = if own.is_empty() { qos_class(&blocks) } else { qos_class([own]) };
    if class == pod.qos {
        return Ok(());
    }
    Err(Refusal::QosWouldChange { from: name_of_qos(pod.qos), to: name_of_qos(class) })
}

fn judge_memory_limit(touched: &Touched<'_>, context: &Context<'_>) -> Result<(), Refusal> {
    let container = || touched.name.to_owned();
    let Some(limit) = touched.changes.get(Key::LimitsMemory) else { return Ok(()) };
    let before = touched.view.desired.get(Key::LimitsMemory);
    let restarts = touched.view.restarts_on.memory;
    if memory_limit_never_comes_down(context.server_minor) && !restarts {
        match before {
            None => return Err(Refusal::MemoryLimitAdded { container: container() }),
            Some(from) if limit < from => {
                return Err(Refusal::MemoryLimitDecrease { container: container(), from, to: limit });
            }
            Some(_) => {}
        }
    }
    // A restart frees the memory, so current usage does not matter.
    match context.memory_in_use.get(touched.name) {
        Some(&in_use) if !restarts && in_use > limit => {
            Err(Refusal::MemoryInUse { container: container(), limit, in_use })
        }
        _ => Ok(()),
    }
}

/// Resizes that are Infeasible on the pod's node: increased requests above its allocatable, or exclusive CPUs. Init
/// containers have completed and do not count.
fn judge_node(pod: &PodView, touched: &[Touched<'_>], own: &Resources, context: &Context<'_>) -> Result<(), Refusal> {
    let node = || pod.node.as_deref().unwrap_or("(none)").to_owned();
    let changes_cpu = touched.iter().any(|one| one.changes.present().any(|(key, _)| key.is_cpu()));
    if context.static_cpu_manager && changes_cpu && pod.qos == QosClass::Guaranteed {
        return Err(Refusal::StaticCpuManager { node: node() });
    }
    let Some(allocatable) = context.allocatable else { return Ok(()) };
    let allocatable = Resources { requests: allocatable, limits: Amounts::default() };
    for key in [Key::RequestsCpu, Key::RequestsMemory] {
        let rises = touched.iter().any(|one| one.after.get(key) > one.view.desired.get(key));
        let requested = blocks_after(pod, touched)
            .filter(|(view, _)| view.role != ContainerRole::Init)
            .filter_map(|(_, block)| block.get(key))
            .fold(0, u64::saturating_add);
        let requested = own.get(key).unwrap_or(requested);
        if let Some(allocatable) = allocatable.get(key)
            && rises
            && requested > allocatable
        {
            return Err(Refusal::NodeAllocatable { node: node(), key, requested, allocatable });
        }
    }
    Ok(())
}

fn concerns(pod: &PodView, touched: &[Touched<'_>], own: &Resources, context: &Context<'_>) -> Vec<Concern> {
    let mut found = Vec::new();
    let after = |name: &str, view: &ContainerView| {
        touched.iter().find(|one| one.name == name).map_or(view.desired, |one| one.after)
    };
    for rival in context.rivals {
        match rival {
            Rival::Hpa(scaler) => {
                found.extend(scaler.moved(pod, after).map(|(share, moved)| Concern::hpa(scaler, share, moved)));
            }
            Rival::Vpa { name, mode } if mode == "Initial" => found.push(Concern::VpaInitial { name: name.clone() }),
            Rival::Vpa { .. } | Rival::Owner(_) => {}
        }
    }
    if is_older(pod, context.template_hash) {
        found.push(Concern::OlderTemplate);
    }
    for one in touched {
        if one.recovers {
            let may_need_replacement = may_keep_pod_memory_limit(pod, context.server_minor);
            found.push(Concern::OomCrashLoop { container: one.name.to_owned(), may_need_replacement });
        }
        let before = one.view.desired.overlaid(&one.changes);
        for (key, value) in one.after.present().filter(|(key, _)| before.get(*key).is_none()) {
            found.push(Concern::ServerAddsRequest { container: one.name.to_owned(), key, value });
        }
    }
    found.extend(if own.is_empty() { held_by_init_containers(pod, touched) } else { held_by_pod(pod, touched, own) });
    if let Some(pending) = &pod.resize_pending {
        found.push(Concern::ResizePending { reason: pending.reason.to_string() });
    }
    found
}

/// Decreased requests that free no capacity because the pod-level request is unchanged.
fn held_by_pod(pod: &PodView, touched: &[Touched<'_>], own: &Resources) -> Vec<Concern> {
    let held = |key: Key| {
        let shrinks = touched.iter().any(|one| one.after.get(key) < one.view.desired.get(key));
        let value = own.get(key).filter(|value| shrinks && pod.own.get(key) == Some(*value))?;
        Some(Concern::PodCounts { key, value })
    };
    [Key::RequestsCpu, Key::RequestsMemory].into_iter().filter_map(held).collect()
}

/// Decreased requests that free less capacity than expected because an init container requests more.
fn held_by_init_containers(pod: &PodView, touched: &[Touched<'_>]) -> Vec<Concern> {
    if !pod.has_init_containers() {
        return Vec::new();
    }
    let now = |_: &str, view: &ContainerView| view.desired;
    let after = blocks_of(touched);
    let running = |name: &str, view: &ContainerView| {
        if view.role == ContainerRole::Init { Resources::default() } else { after(name, view) }
    };
    let (before, counted, runs) = (pod.footprint(now), pod.footprint(&after), pod.footprint(running));
    let held = |key: Key| {
        let shrinks = touched.iter().any(|one| one.after.get(key) < one.view.desired.get(key));
        let value = counted.get(key).filter(|value| shrinks && Some(*value) > runs.get(key))?;
        Some(Concern::InitContainerCounts { key, value, gives_back: before.get(key) > Some(value) })
    };
    [Key::RequestsCpu, Key::RequestsMemory].into_iter().filter_map(held).collect()
}

#[cfg(test)]
#[path = "eligibility_tests.rs"]
mod tests;
