//! From a workload's findings to the next step.

mod cancellation;
mod capacity;
mod missing_request;
pub(crate) mod quota;
mod scheduling;

use serde_json::json;

use super::reports::Reports;
use super::trouble::{Trouble, TroubleKind};
use crate::core::model::pod::{ContainerRole, ContainerState, PodPhase, PodView, QosClass, has_older_template};
use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey, Setting, Slot, format_set_flags};
use crate::core::model::suggestion::template_change::{TemplateChange, stuck_pods_deletion};
use crate::core::model::suggestion::{Purpose, Suggestion, Verb, command};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::capacity::NodeCapacity;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::oom_raise::{limit_after_kill, limit_for_heaps};
use crate::core::preflight::operator::operator_managed_error;
use crate::core::preflight::plan::plan;
use crate::core::preflight::runtime::Heap;
use crate::core::preflight::throttle_raise::{Throttling, limit_after_throttling};
use crate::core::record::evidence::oom::with_limit;
use crate::core::record::journal::Record;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::Standing;
use crate::core::rollout::final_check::rollback::has_value;
use crate::core::rollout::undo::Undo;

const MIB: u64 = 1 << 20;

/// In millicores. A probe that fails at this limit has another cause.
const AMPLE_CPU: u64 = 1000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Remedy {
    UndoCut(Suggestion),
    RaiseLimit(Raise),
    CancelResize(Suggestion),
    RaisePodLimit(Suggestion),
    /// No resize can give the pods the higher limit.
    RaiseInTemplate(TemplateChange),
    /// The raise has not fitted their node.
    MovePods(TemplateChange),
    LowerRequest(TemplateChange),
    /// The template has been changed, but the controller waits for these pods.
    DeletePods(Suggestion),
    /// Nothing has failed, and the usage may be page cache.
    AddHeadroom(Raise),
    /// `rollout` would refuse the raise. `commands` overcome that if `is_cured`, and otherwise explain it.
    Refused {
        reason: String,
        commands: Vec<Suggestion>,
        is_cured: bool,
    },
    RaiseQuota(Vec<Suggestion>),
    /// The quota has room now, and the controller has not tried again.
    Retry(Suggestion),
    RaiseMaxReplicas {
        patch: Suggestion,
        /// Set if the pods use far more of their request than the HPA wants.
        recommend: Option<Box<Suggestion>>,
    },
    /// A pod lacks room, and nothing shows that it needs less.
    FindWaste(Suggestion),
    /// An HPA needs it.
    AddRequest(TemplateChange),
    /// The same where kapr can give no amount or no command, as an instruction without its period.
    AddRequestByHand(String),
    /// No change of the values is known to help.
    Inspect(Suggestion),
}

/// A `rollout` of higher limits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Raise {
    pub values: ContainerResources,
    command: Suggestion,
    /// A container is throttled at the CPU limit to which the last run has raised it.
    pub is_repeated: bool,
}

/// What is read only for a finding, or for a certain next step.
#[derive(Default)]
pub(crate) struct RemedyFacts {
    /// Of a pod that was OOM-killed, by container.
    pub heaps: Vec<(String, Heap)>,
    /// Those on which a pod may run that cannot be scheduled, or that is too large for its node.
    pub nodes: Vec<NodeCapacity>,
    /// Some of those that run the pods.
    pub own_nodes: Vec<NodeCapacity>,
    /// Of the namespace's `LimitRange`s.
    pub max_limits: Amounts,
    /// The one that blocks new pods.
    pub quota: Option<quota::QuotaAmounts>,
    /// Why `adopt` would refuse the workload.
    pub adoption_refusal: Option<PreflightError>,
    pub now: jiff::Timestamp,
}

/// A workload with its findings.
pub(super) struct Diagnosis<'a> {
    pub workload: &'a WorkloadView,
    pub pods: &'a [&'a PodView],
    /// The worst first.
    pub troubles: &'a [Trouble],
    pub record: &'a Record,
    pub standing: &'a Standing,
    pub undo: &'a Undo,
    pub reports: &'a Reports,
    pub facts: &'a RemedyFacts,
    pub server_minor: u32,
}

impl Remedy {
    pub(crate) fn commands(&self) -> &[Suggestion] {
        match self {
            Self::UndoCut(command)
            | Self::RaiseLimit(Raise { command, .. })
            | Self::CancelResize(command)
            | Self::Retry(command)
            | Self::RaiseMaxReplicas { patch: command, .. }
            | Self::FindWaste(command)
            | Self::RaisePodLimit(command)
            | Self::DeletePods(command)
            | Self::AddHeadroom(Raise { command, .. })
            | Self::Inspect(command) => std::slice::from_ref(command),
            Self::RaiseInTemplate(change)
            | Self::MovePods(change)
            | Self::LowerRequest(change)
            | Self::AddRequest(change) => &change.commands,
            Self::AddRequestByHand(_) => &[],
            Self::Refused { commands, .. } | Self::RaiseQuota(commands) => commands,
        }
    }

    /// Whether it comes before whatever the last run has left to do.
    pub(crate) const fn is_fix(&self) -> bool {
        !matches!(
            self,
            Self::AddHeadroom(_)
                | Self::AddRequest(_)
                | Self::AddRequestByHand(_)
                | Self::FindWaste(_)
                | Self::Inspect(_)
                | Self::Refused { is_cured: false, .. }
        )
    }

    pub(super) const fn template_change(&self) -> Option<&TemplateChange> {
        if let Self::RaiseInTemplate(change) | Self::MovePods(change) | Self::LowerRequest(change) = self {
            Some(change)
        } else {
            None
        }
    }

    pub(crate) const fn raise(&self) -> Option<&Raise> {
        if let Self::RaiseLimit(raise) | Self::AddHeadroom(raise) = self { Some(raise) } else { None }
    }
}

impl<'a> Diagnosis<'a> {
    /// That of the worst finding which has a fix, or else of the worst one.
    pub(super) fn remedy(&self) -> Option<Remedy> {
        self.troubles.iter().filter_map(|trouble| self.remedy_of(trouble)).min_by_key(|remedy| !remedy.is_fix())
    }

    fn remedy_of(&self, trouble: &Trouble) -> Option<Remedy> {
        let Some(pod) = self.affected(trouble).next() else { return self.remedy_without_pod(trouble) };
        let namespace = &self.workload.reference.namespace;
        let describe = Remedy::Inspect(Suggestion::kubectl("describe pod").operand(&pod.name).in_namespace(namespace));

        match &trouble.kind {
            TroubleKind::OomKilled { container, .. } if is_bound_by_pod(pod, container) => {
                self.pod_limit_raise(trouble, pod, container)
            }
            TroubleKind::OomKilled { limit: Some(_), .. }
            | TroubleKind::WorkersOomKilled { .. }
            | TroubleKind::CpuAtLimit { .. }
            | TroubleKind::Throttled { .. } => {
                self.deletion(pod).or_else(|| self.raise()).or_else(|| self.limit_range(trouble))
            }
            TroubleKind::Unschedulable { reason } => {
                let lower = self.deletion(pod).or_else(|| self.lower_request(pod, reason));
                lower.or_else(|| scheduling::search_for_waste(reason)).or(Some(describe))
            }
            TroubleKind::NotRunning { container, .. } | TroubleKind::Restarting { container } => {
                let raise = self.starving_limit(trouble).and_then(|_| self.raise());
                raise.or_else(|| self.log_of_failure(pod, container)).or(Some(describe))
            }
            TroubleKind::MemoryNearLimit { container, limit } => self.headroom(container, *limit),
            TroubleKind::ResizeStalled { .. } => self.cancellation(trouble, pod).or(Some(describe)),
            TroubleKind::HpaLacksRequest(missing) => self.request_for_hpa(trouble, missing),
            // One sample is no ground for a request.
            TroubleKind::NoRequests { .. } => None,
            TroubleKind::OomKilled { .. }
            | TroubleKind::Evicted
            | TroubleKind::NotReady
            | TroubleKind::NoPods
            | TroubleKind::MissingPods { .. }
            | TroubleKind::JobFailed { .. }
            | TroubleKind::JobsReplaced
            | TroubleKind::HpaAtMaximum { .. } => Some(describe),
        }
    }

    /// `None` unless it has exited by itself. Otherwise the events have the cause. Exit codes from 128 are those of signals.
    fn log_of_failure(&self, pod: &PodView, container: &str) -> Option<Remedy> {
        let view = pod.containers.get(container)?;
        view.last_termination().filter(|exit| (1..128).contains(&exit.exit_code))?;
        Some(Remedy::Inspect(log_of_last_exit(pod, container, &self.workload.reference.namespace)))
    }

    /// The CPU limit of a container that may be too slow to answer its probe. Its usage shows that only while it runs.
    fn starving_limit(&self, trouble: &Trouble) -> Option<Setting> {
        let container = trouble.kind.stopping_container().filter(|_| trouble.cause.probe.is_some())?;
        let view = self.affected(trouble).find_map(|pod| pod.containers.get(container))?;
        let amount = view.desired.without_zero_limits().get(ResourceKey::LimitsCpu)?;
        let is_idle = view.usage.get(ResourceKey::LimitsCpu).is_some_and(|used| used < amount / 10);

        let slot = Slot { container: container.clone(), key: ResourceKey::LimitsCpu };
        (amount < AMPLE_CPU && !is_idle).then_some(Setting { slot, amount })
    }

    fn affected(&self, trouble: &Trouble) -> impl Iterator<Item = &'a PodView> {
        self.pods.iter().copied().filter(|pod| trouble.pods.binary_search(&pod.name).is_ok())
    }

    fn template_change(&self, values: &ContainerResources) -> TemplateChange {
        TemplateChange::of(self.workload, &self.standing.beside_raises(values, &self.workload.template), self.pods)
    }

    fn is_outdated(&self, pod: &PodView) -> bool {
        pod.is_live() && has_older_template(pod, self.workload.current_template())
    }

    fn deletion(&self, pod: &PodView) -> Option<Remedy> {
        let is_stuck = pod.phase == PodPhase::Pending && self.is_outdated(pod);
        stuck_pods_deletion(self.workload, &[pod]).filter(|_| is_stuck).map(Remedy::DeletePods)
    }

    /// One command for all the limits that containers have reached.
    fn raise(&self) -> Option<Remedy> {
        let mut values = ContainerResources::new();
        for Setting { slot, amount } in self.troubles.iter().filter_map(|trouble| self.wanted_limit(trouble)) {
            let amount = amount.max(values.amount(&slot).unwrap_or_default());
            let raise = with_limit(&slot.container, slot.key, amount, self.pods.iter().copied());
            let container = values.entry(slot.container).or_default();
            *container = container.overlaid(&raise);
        }

        let cuts = self.troubles.iter().filter_map(|trouble| trouble.cut.as_ref()).collect::<Vec<_>>();
        let command = self.undo.of_cuts(&cuts, &values)?;
        let change = self.template_change(&values);
        // A healed pod would let the update replace those that never had the cut.
        let is_cut_spreading = cuts.iter().any(|cut| self.workload.template.gives(&cut.setting()))
            && self
                .pods
                .iter()
                .any(|pod| self.is_outdated(pod) && cuts.iter().all(|cut| !has_value(pod, &cut.setting())));

        if command.verb == Verb::Rollback {
            return Some(Remedy::UndoCut(command));
        }
        let lacks_room = self.lacks_room(&values);
        if command.verb == Verb::Rollout && !lacks_room && !is_cut_spreading && self.can_resize(&values) {
            return Some(Remedy::RaiseLimit(Raise { values, command, is_repeated: self.has_outlasted_raise() }));
        }

        // Only a pod shows the template's init containers.
        let mut current = self.pods.iter().filter(|pod| pod.phase == PodPhase::Pending && !self.is_outdated(pod));
        if self.workload.template.gives_all(&values)
            || current.any(|pod| values.settings().all(|value| has_value(pod, &value)))
        {
            return None;
        }
        Some(if lacks_room { Remedy::MovePods(change) } else { Remedy::RaiseInTemplate(change) })
    }

    /// `None` if a run is raising it.
    fn wanted_limit(&self, trouble: &Trouble) -> Option<Setting> {
        let reached = trouble.kind.reached_limit().or_else(|| self.starving_limit(trouble))?;
        let in_active_run = self.record.active().and_then(|run| run.started.target.amount(&reached.slot));
        let is_for_probe = trouble.kind.reached_limit().is_none();
        if in_active_run > Some(reached.amount) || (is_for_probe && in_active_run.is_some()) {
            return None;
        }

        // A resize cannot take an added limit away.
        let before_cut = trouble.cut.as_ref().and_then(|cut| cut.old);
        let amount = if reached.slot.key.is_cpu() {
            let failed_raise = self.last_increase(&reached);
            if is_for_probe && failed_raise >= Some(AMPLE_CPU) {
                return None;
            }
            let next =
                limit_after_throttling(Throttling { limit: reached.amount, before_cut, failed_raise, margin: None });
            if is_for_probe && before_cut.is_none() { next.min(AMPLE_CPU) } else { next }
        } else {
            limit_after_kill(reached.amount, before_cut, self.heaps(&reached.slot.container))
        };
        let amount = amount.min(self.ceiling(reached.slot.key));
        (amount > reached.amount).then_some(Setting { amount, ..reached })
    }

    /// The amount to which the last run has raised the limit. It has not been enough, whether or not it was kept.
    fn last_increase(&self, limit: &Setting) -> Option<u64> {
        let run = self.record.run.as_ref()?;
        let tried = run.started.target.amount(&limit.slot).filter(|tried| *tried >= limit.amount)?;
        let baselines = run.distinct_baselines();
        baselines.iter().any(|before| before.amount(&limit.slot).is_some_and(|old| old < tried)).then_some(tried)
    }

    fn has_outlasted_raise(&self) -> bool {
        let mut reached = self.troubles.iter().filter_map(|trouble| trouble.kind.reached_limit());
        reached.any(|limit| limit.slot.key.is_cpu() && self.last_increase(&limit) == Some(limit.amount))
    }

    /// The highest limit that a container may have.
    fn ceiling(&self, key: ResourceKey) -> u64 {
        let of_pods = self.pods.iter().filter(|pod| pod.is_live()).filter_map(|pod| pod.pod_level.get(key));
        of_pods.chain(self.facts.max_limits.get(key)).min().unwrap_or(u64::MAX)
    }

    fn heaps<'b>(&'b self, container: &'b str) -> impl Iterator<Item = &'b Heap> {
        self.facts.heaps.iter().filter(move |(name, _)| name == container).map(|(_, heap)| heap)
    }

    fn can_resize(&self, values: &ContainerResources) -> bool {
        let plan = plan(self.workload, self.pods.iter().copied(), values, &Policy::default(), self.server_minor);
        self.workload.reference.kind.is_resizable()
            && operator_managed_error(self.workload).is_none()
            && plan.eligible().next().is_some()
    }

    fn lacks_room(&self, values: &ContainerResources) -> bool {
        let is_full = self.facts.own_nodes.iter().any(|node| {
            ResourceKey::REQUESTS
                .into_iter()
                .any(|key| free_room(node, key).is_some_and(|room| self.growth(node, key, values) > room))
        });
        is_full || self.has_lacked_room(values)
    }

    /// How much more the pods of a node would request.
    fn growth(&self, node: &NodeCapacity, key: ResourceKey, values: &ContainerResources) -> u64 {
        let pods = self.pods.iter().filter(|pod| pod.is_live() && pod.node.as_ref() == Some(&node.name));
        let containers = pods.flat_map(|pod| &pod.containers).filter(|(_, view)| view.role != ContainerRole::Init);
        let raises =
            containers.filter_map(|(name, view)| values.get(&**name)?.get(key)?.checked_sub(view.desired.get(key)?));
        raises.fold(0, u64::saturating_add)
    }

    /// Whether the last run has found no room for requests that are at most these.
    fn has_lacked_room(&self, values: &ContainerResources) -> bool {
        let Some(run) = &self.record.run else { return false };
        let mut requests = run.started.target.settings().filter(|tried| !tried.slot.key.is_limit());
        run.outcome().and_then(RunOutcome::cause).is_some_and(Cause::is_insufficient_capacity)
            && requests.any(|tried| {
                values.amount(&tried.slot) >= Some(tried.amount)
                    && !self.pods.iter().any(|pod| pod.node.is_some() && has_value(pod, &tried))
            })
    }

    /// For a limit that is at the namespace's maximum.
    fn limit_range(&self, trouble: &Trouble) -> Option<Remedy> {
        let Setting { slot, amount } = trouble.kind.reached_limit()?;
        let describe = Suggestion::kubectl("describe limitranges").in_namespace(&self.workload.reference.namespace);
        (self.facts.max_limits.get(slot.key)? <= amount).then_some(Remedy::Inspect(describe))
    }

    fn headroom(&self, container: &str, limit: u64) -> Option<Remedy> {
        let wanted = (limit / 2).saturating_mul(3).div_ceil(MIB).saturating_mul(MIB);
        let values = [(
            container.to_owned(),
            with_limit(container, ResourceKey::LimitsMemory, wanted, self.pods.iter().copied()),
        )]
        .into();
        let works = wanted <= self.ceiling(ResourceKey::LimitsMemory)
            && self.record.active().is_none()
            && self.can_resize(&values)
            && !self.lacks_room(&values);
        works.then(|| {
            let command = command("rollout", &self.workload.reference).with_flags(&format_set_flags(&values));
            Remedy::AddHeadroom(Raise { values, command, is_repeated: false })
        })
    }

    /// kapr does not change pod-level resources.
    fn pod_limit_raise(&self, trouble: &Trouble, pod: &PodView, container: &str) -> Option<Remedy> {
        let pods = self.affected(trouble).filter(|pod| pod.is_live()).collect::<Vec<_>>();
        let limit = pods.iter().filter_map(|pod| pod.pod_level.get(ResourceKey::LimitsMemory)).max()?;
        let for_heaps =
            pod.containers.iter().map(|(name, _)| limit_for_heaps(self.heaps(name))).fold(0, u64::saturating_add);
        let memory = json!({"memory": ResourceKey::LimitsMemory.exact(limit.saturating_mul(2).max(for_heaps))});
        let resources = if pod.qos == QosClass::Guaranteed {
            json!({"limits": memory, "requests": memory})
        } else {
            json!({"limits": memory})
        };

        let mut spec = json!({"resources": resources});
        if let Some(view) = pod.containers.get(container).filter(|view| view.desired.limits.memory.is_some()) {
            let list = if view.role == ContainerRole::Regular { "containers" } else { "initContainers" };
            spec[list] = json!([{"name": container, "resources": {"limits": memory}}]);
        }

        let patch = pods.iter().fold(Suggestion::kubectl("patch pod"), |patch, pod| patch.operand(&pod.name));
        let flags = format!(" --subresource resize -p '{}'", json!({"spec": spec}));
        Some(Remedy::RaisePodLimit(patch.in_namespace(&self.workload.reference.namespace).with_flags(&flags)))
    }
}

pub(super) fn log_of_last_exit(pod: &PodView, container: &str, namespace: &str) -> Suggestion {
    let state = pod.containers.get(container).map(|view| &view.state);
    let previous = if matches!(state, Some(ContainerState::Running { .. })) { " --previous" } else { "" };
    let logs = Suggestion::kubectl("logs").operand(&pod.name).in_namespace(namespace);
    logs.with_flags(&format!(" -c {container}{previous}")).with_purpose(Purpose::Explain)
}

fn free_room(node: &NodeCapacity, key: ResourceKey) -> Option<u64> {
    let requested = node.pods.iter().filter_map(|pod| pod.requests.get(key)).fold(0, u64::saturating_add);
    node.allocatable.get(key).filter(|_| node.has_all_pods)?.checked_sub(requested)
}

/// Whether the container's own memory limit, if it has one, is not below that of its pod.
fn is_bound_by_pod(pod: &PodView, container: &str) -> bool {
    let own = pod.containers.get(container).and_then(|view| view.desired.limits.memory);
    pod.pod_level.limits.memory.is_some_and(|limit| own.is_none_or(|own| own >= limit))
}
