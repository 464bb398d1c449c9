//! What is wrong with a workload's pods now, with or without a run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::base::time::elapsed;
use crate::core::model::pod::{ContainerRole, ContainerState, ContainerView, PodView};
use crate::core::model::resize::applied_resources;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadView;
use crate::core::record::evidence::oom::LastKill;
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::standing::timeline::Cut;

/// For how long an eviction counts, or an OOM kill from which the pod has recovered. It covers a daily peak.
const RECENT: Duration = Duration::from_hours(24);

/// Usage from this share of a limit is a finding. A throttled container rarely gets all of its quota.
const NEAR_LIMIT_PERCENT: u64 = 90;

/// The worst first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(tag = "finding")]
pub enum TroubleKind {
    /// `limit` is in bytes. Without one, the node or the pod has run out of memory.
    OomKilled {
        container: String,
        limit: Option<u64>,
    },
    /// With the scheduler's message.
    Unschedulable {
        reason: Arc<str>,
    },
    /// `limit` is in millicores.
    CpuAtLimit {
        container: String,
        limit: u64,
    },
    /// With the reason, such as `CrashLoopBackOff`.
    NotRunning {
        container: String,
        reason: Box<str>,
    },
    Evicted,
    NotReady,
    /// It has replicas, but its controller has created no pod.
    NoPods,
    /// `limit` is in bytes. The working set includes page cache, which the kernel can reclaim.
    MemoryNearLimit {
        container: String,
        limit: u64,
    },
    /// It has neither a CPU nor a memory request.
    NoRequests {
        container: String,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Trouble {
    #[serde(flatten)]
    pub kind: TroubleKind,
    /// Sorted.
    pub pods: Vec<Box<str>>,
    /// One of them is not ready now.
    #[serde(skip)]
    is_ongoing: bool,
    /// The cut that has led to the limit that the container has reached.
    #[serde(skip)]
    pub cut: Option<Cut>,
}

impl TroubleKind {
    fn of(pod: &PodView, workload: Option<&WorkloadView>, runs: &[RunSummary], now: Timestamp) -> Vec<Self> {
        if let Some(eviction) = &pod.eviction {
            return Vec::from_iter(eviction.at.is_none_or(|at| elapsed(at, now) <= RECENT).then_some(Self::Evicted));
        }
        if pod.terminating {
            return Vec::new();
        }

        if let Some(reason) = pod.unschedulable.clone().filter(|_| pod.is_live() && pod.node.is_none()) {
            return vec![Self::Unschedulable { reason }];
        }

        let mut kinds = Vec::new();
        for (name, view) in &pod.containers {
            let container = name.to_string();
            let stop_reason = match &view.state {
                ContainerState::Waiting { reason } if &**reason != "PodInitializing" => Some(reason),
                ContainerState::Terminated(exit) if exit.exit_code != 0 => Some(&exit.reason),
                ContainerState::Waiting { .. }
                | ContainerState::Terminated(_)
                | ContainerState::Running { .. }
                | ContainerState::Unknown => None,
            };
            let kill = LastKill::of(runs, pod, name, now).map(|kill| kill.given_template(pod, name, workload));
            if kill.and_then(LastKill::at_current_limit).is_some_and(|at| elapsed(at, now) <= RECENT) {
                let limit = applied_resources(view).without_zero_limits().get(ResourceKey::LimitsMemory);
                kinds.push(Self::OomKilled { container, limit });
            } else if pod.is_live()
                && let Some(reason) = stop_reason
            {
                kinds.push(Self::NotRunning { container, reason: reason.clone() });
            }
        }
        if kinds.is_empty() && pod.is_live() && !pod.is_ready() {
            kinds.push(Self::NotReady);
        }
        kinds
    }

    /// The findings about the amounts of a pod that may be healthy.
    fn of_amounts(pod: &PodView, workload: Option<&WorkloadView>) -> Vec<Self> {
        let mut kinds = Vec::new();
        for (name, view) in pod.containers.iter().filter(|(_, view)| pod.is_live() && view.role != ContainerRole::Init)
        {
            let container = name.to_string();
            if let Some(limit) = reached_limit(view, ResourceKey::LimitsCpu) {
                kinds.push(Self::CpuAtLimit { container: container.clone(), limit });
            }
            if let Some(limit) = reached_limit(view, ResourceKey::LimitsMemory) {
                kinds.push(Self::MemoryNearLimit { container: container.clone(), limit });
            }

            // Sidecars often have none, and the workload does not decide about an injected container.
            let is_own = view.role == ContainerRole::Regular
                && workload.is_some_and(|workload| workload.template.contains_key(&container));
            if is_own && view.desired.with_implied_requests().requests.is_empty() && pod.pod_level.is_empty() {
                kinds.push(Self::NoRequests { container });
            }
        }
        kinds
    }

    /// Whether pods are failing or have failed. The other findings only say that they may.
    pub(crate) const fn is_failure(&self) -> bool {
        !matches!(self, Self::CpuAtLimit { .. } | Self::MemoryNearLimit { .. } | Self::NoRequests { .. })
    }

    fn is_caused_by(&self, cut: &Cut) -> bool {
        let container = cut.slot.container.clone();
        match cut.slot.key {
            ResourceKey::LimitsMemory => *self == Self::OomKilled { container, limit: Some(cut.new) },
            ResourceKey::LimitsCpu => *self == Self::CpuAtLimit { container, limit: cut.new },
            ResourceKey::RequestsCpu | ResourceKey::RequestsMemory => false,
        }
    }
}

/// The container's limit, if its usage is near it.
fn reached_limit(container: &ContainerView, key: ResourceKey) -> Option<u64> {
    let limit = applied_resources(container).without_zero_limits().get(key)?;
    (container.usage.get(key)?.saturating_mul(100) >= limit.saturating_mul(NEAR_LIMIT_PERCENT)).then_some(limit)
}

impl Trouble {
    /// Orders the findings of different workloads too.
    pub(super) const fn rank(&self) -> impl Ord + '_ {
        (!self.is_ongoing, &self.kind)
    }
}

/// The worst first: what keeps pods down now, then what they have recovered from or may run into.
pub(crate) fn troubles(
    workload: Option<&WorkloadView>,
    pods: &[&PodView],
    record: &Record,
    cuts: &[Cut],
    now: Timestamp,
) -> Vec<Trouble> {
    let runs = record.summaries(now);
    let mut by_kind = BTreeMap::<TroubleKind, Vec<&PodView>>::new();
    for pod in pods {
        for kind in TroubleKind::of(pod, workload, &runs, now).into_iter().chain(TroubleKind::of_amounts(pod, workload))
        {
            by_kind.entry(kind).or_default().push(pod);
        }
    }
    let wants_pods = workload.is_some_and(|view| view.replicas > 0 && !view.reference.kind.runs_to_completion());
    if wants_pods && !pods.iter().any(|pod| pod.is_live() || pod.terminating) {
        by_kind.insert(TroubleKind::NoPods, Vec::new());
    }

    let mut troubles = Vec::new();
    for (kind, mut affected) in by_kind {
        affected.sort_unstable_by_key(|pod| &pod.name);
        let may_keep_down = kind.is_failure() || matches!(kind, TroubleKind::CpuAtLimit { .. });
        troubles.push(Trouble {
            pods: affected.iter().map(|pod| pod.name.clone()).collect(),
            is_ongoing: affected.is_empty()
                || (may_keep_down && affected.iter().any(|pod| pod.is_live() && !pod.is_ready())),
            cut: cuts.iter().filter(|cut| kind.is_caused_by(cut)).max_by_key(|cut| cut.started).cloned(),
            kind,
        });
    }
    troubles.sort_by_key(|trouble| !trouble.is_ongoing);
    troubles
}
