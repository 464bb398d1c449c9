//! The findings about the pods that exist.

use crate::core::analysis::cpu_limit::CpuSample;

use super::{RECENT, START, Subject, TroubleCause, TroubleKind};
use crate::core::model::pod::crash_loop::keeps_restarting;
use crate::core::model::pod::current_usage::is_near_limit;
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::pod::stalled_resize::StalledResize;
use crate::core::model::pod::{ContainerRole, ContainerState, ContainerView, PodView, has_older_template};
use crate::core::model::resources::ResourceKey;
use crate::core::record::evidence::last_kill::{LastKill, LimitAtKill};
use crate::core::record::journal::RunSummary;
use crate::core::status::reports::Probe;

impl Subject<'_> {
    pub(super) fn failures(&self, pod: &PodView, runs: &[RunSummary]) -> Vec<TroubleKind> {
        if let Some(eviction) = &pod.eviction {
            let is_recent = eviction.at.is_none() || self.is_within(RECENT, eviction.at);
            // A new template may have cured it, and the kubelet keeps the evicted pod.
            let is_outdated = self.workload.is_some_and(|one| has_older_template(pod, one.current_template()));
            return Vec::from_iter((is_recent && !is_outdated).then_some(TroubleKind::Evicted));
        }
        if pod.terminating {
            return Vec::new();
        }
        if let Some(reason) = pod.unschedulable.clone().filter(|_| pod.is_live() && pod.node.is_none()) {
            return vec![TroubleKind::Unschedulable { reason }];
        }

        let containers = pod.containers.iter().filter_map(|(name, view)| self.container_failure(pod, name, view, runs));
        let mut kinds = containers.collect::<Vec<_>>();
        if kinds.is_empty() && pod.is_live() && !pod.is_ready() && !self.is_starting(pod) {
            kinds.push(TroubleKind::NotReady);
        }
        kinds
    }

    fn container_failure(
        &self,
        pod: &PodView,
        name: &str,
        view: &ContainerView,
        runs: &[RunSummary],
    ) -> Option<TroubleKind> {
        let container = name.to_owned();
        let kill = LastKill::of(runs, pod, name, self.workload, self.now);
        if let Some(kill) = kill.filter(|kill| !kill.is_cured() && self.is_within(RECENT, Some(kill.at))) {
            let limit = if let LimitAtKill::Bytes(bytes) = kill.limit() { Some(bytes) } else { None };
            let is_limit_unknown = kill.limit() == LimitAtKill::Unknown;
            return Some(TroubleKind::OomKilled { container, limit, is_limit_unknown });
        }
        if !pod.is_live() {
            return None;
        }

        match &view.state {
            ContainerState::Waiting { reason } if &**reason == "PodInitializing" => None,
            ContainerState::Waiting { reason } if &**reason == "ContainerCreating" && self.is_starting(pod) => None,
            ContainerState::Waiting { reason } => Some(TroubleKind::NotRunning { container, reason: reason.clone() }),
            ContainerState::Terminated(exit) if exit.exit_code != 0 => {
                Some(TroubleKind::NotRunning { container, reason: exit.reason.clone() })
            }
            ContainerState::Terminated(_) | ContainerState::Running { .. } | ContainerState::Unknown => {
                keeps_restarting(pod, view, self.now).then_some(TroubleKind::Restarting { container })
            }
        }
    }

    /// Whether the pod is new, and nothing has gone wrong with it so far.
    pub(super) fn is_starting(&self, pod: &PodView) -> bool {
        self.may_be_starting()
            && self.is_within(START, pod.created_at)
            && pod.is_live()
            && !pod.is_ready()
            && pod.containers.values().all(|view| view.restart_count == 0)
    }

    /// The findings about the amounts of a pod that may be healthy.
    pub(super) fn of_amounts(&self, pod: &PodView) -> Vec<TroubleKind> {
        let stalled = StalledResize::of(pod, self.now).map(|resize| TroubleKind::ResizeStalled { state: resize.stall });
        let mut kinds = Vec::from_iter(stalled);
        for (name, view) in pod.containers.iter().filter(|(_, view)| pod.is_live() && view.role != ContainerRole::Init)
        {
            let container = name.to_string();
            let cpu_limit = applied_resources(view).without_zero_limits().get(ResourceKey::LimitsCpu);
            let throttled_percent = self.reports.throttled.get(&container).copied();
            let cpu = CpuSample { throttled_percent, millicores: view.usage.get(ResourceKey::LimitsCpu) };
            if let Some((limit, percent)) = cpu_limit.zip(cpu.heavy_throttling()) {
                kinds.push(TroubleKind::Throttled { container: container.clone(), limit, percent });
            }
            if let Some(limit) = cpu_limit.filter(|limit| cpu.is_at(*limit)) {
                kinds.push(TroubleKind::CpuAtLimit { container: container.clone(), limit });
            }

            let memory = self.reports.memory.get(&container).copied().unwrap_or_default();
            let memory_limit = applied_resources(view).without_zero_limits().get(ResourceKey::LimitsMemory);
            if let Some(limit) = memory_limit.filter(|_| memory.has_worker_kills) {
                kinds.push(TroubleKind::WorkersOomKilled { container: container.clone(), limit });
            }
            if let Some(limit) =
                reached_limit(view, ResourceKey::LimitsMemory).filter(|limit| !memory.has_room_below(*limit))
            {
                kinds.push(TroubleKind::MemoryNearLimit { container: container.clone(), limit });
            }

            // Sidecars often have none, and the workload does not decide about an injected container.
            let is_own = view.role == ContainerRole::Regular
                && self.workload.is_some_and(|workload| workload.template.contains_key(&container));
            if is_own && view.desired.with_implied_requests().requests.is_empty() && pod.pod_level.is_empty() {
                kinds.push(TroubleKind::NoRequests { container });
            }
        }
        kinds
    }

    pub(super) fn cause(&self, kind: &TroubleKind, pods: &[&PodView]) -> TroubleCause {
        if let Some(container) = kind.stopping_container() {
            return self.cause_of_stop(container, pods);
        }

        let warnings = &self.reports.warnings;
        let mut cause = TroubleCause::default();
        if *kind == TroubleKind::Evicted {
            let latest = pods.iter().filter_map(|pod| pod.eviction.as_ref()).max_by_key(|eviction| eviction.at);
            cause.message = latest.map(|eviction| eviction.message.to_string()).filter(|text| !text.is_empty());
        } else if matches!(kind, TroubleKind::ResizeStalled { .. }) {
            let resizes = pods.iter().filter_map(|pod| StalledResize::of(pod, self.now));
            cause.message = resizes.map(|resize| resize.message.to_string()).find(|text| !text.is_empty());
        } else if *kind == TroubleKind::NotReady {
            let mut probes = pods
                .iter()
                .flat_map(|pod| pod.containers.iter().flat_map(|(name, _)| warnings.failed_probes(pod, name)));
            cause.probe = probes.find(|probe| *probe != Probe::Liveness);
            cause.message = pods.iter().any(|pod| pod.is_node_unready).then(|| "its node does not respond".to_owned());
        }
        cause
    }

    fn cause_of_stop(&self, container: &str, pods: &[&PodView]) -> TroubleCause {
        let warnings = &self.reports.warnings;
        let views = pods.iter().filter_map(|pod| Some((*pod, pod.containers.get(container)?)));
        let restarts = views.clone().map(|(_, view)| view.restart_count).max().filter(|count| *count > 0);

        let stopped = views.filter(|(_, view)| was_stopped(view));
        let mut probes = stopped.flat_map(|(pod, _)| warnings.failed_probes(pod, container));
        TroubleCause {
            // The message is why it cannot start, which is out of date once it has.
            message: pods.iter().find_map(|pod| warnings.of_pod(pod)).filter(|_| restarts.is_none()).cloned(),
            restarts,
            probe: probes.find(|probe| *probe != Probe::Readiness),
        }
    }
}

/// Whether the kubelet may have ended it: it has shut down in order, or by a signal.
fn was_stopped(container: &ContainerView) -> bool {
    container.last_termination().is_some_and(|exit| !exit.is_oom_kill() && !(1..128).contains(&exit.exit_code))
}

/// The container's limit, if its usage is near it.
pub(crate) fn reached_limit(container: &ContainerView, key: ResourceKey) -> Option<u64> {
    let limit = applied_resources(container).without_zero_limits().get(key)?;
    is_near_limit(container.usage.get(key)?, limit).then_some(limit)
}
