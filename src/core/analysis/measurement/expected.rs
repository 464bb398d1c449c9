//! The pods that are expected to have a sample, split into canary and control before any query is sent.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::model::pod::pod_health::Restarts;
use crate::core::model::pod::{ContainerRole, ContainerState, PodUid, PodView};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting};
use crate::core::model::workload::WorkloadRef;

/// A pod's group in the comparison.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AnalysisGroup {
    /// Resized by this run.
    Canary,
    /// Not changed by this run.
    Control,
}

/// The CPU limit that can throttle a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CpuLimit {
    /// No limit, so there is no throttling and no counter.
    None,
    Millicores(u64),
    /// Limited by pod-level `spec.resources`; the container's share is unknown.
    PodLevel,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedContainer {
    pub cpu_limit: CpuLimit,
    /// The run gave the container its first CPU limit.
    pub is_cpu_limit_new: bool,
    /// The actual request in millicores.
    pub cpu_request: Option<u64>,
    /// The actual limit in bytes.
    pub memory_limit: Option<u64>,
    /// Start time of the running container; `None` if it is not running or the time is not reported.
    pub started: Option<Timestamp>,
    pub running: bool,
    /// Restarts since the run selected the pod, excluding those caused by resizes.
    pub restarts: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedPod {
    pub uid: PodUid,
    pub name: Box<str>,
    pub group: AnalysisGroup,
    /// Deleted, terminating, finished, or replaced by a pod of the same name.
    pub gone: bool,
    /// Only the containers in the recommendation: a busy sidecar must not mask a throttled container, and an unchanged
    /// container must not fail the run.
    pub containers: BTreeMap<Box<str>, ExpectedContainer>,
}

/// The canary and control pods of one measurement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExpectedPods {
    pub workload: WorkloadRef,
    pub pods: Vec<ExpectedPod>,
    /// The values that the run sets.
    pub target: ContainerResources,
}

/// What the run recorded about a canary pod.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CanaryPod<'a> {
    pub name: &'a str,
    /// The values from before the run.
    pub baseline: &'a ContainerResources,
    /// Restart counts from before the first resize.
    pub restarts_before: &'a Restarts,
    /// Restarts caused by the run's resizes.
    pub resize_restarts: &'a Restarts,
}

impl ExpectedPods {
    /// `canary` and `control` select from `pods`, the last observed pods of the workload. `targeted` names the
    /// containers in the recommendation.
    pub fn new<'a>(
        workload: &WorkloadRef,
        targeted: &BTreeSet<Box<str>>,
        canary: &BTreeMap<&'a PodUid, CanaryPod<'a>>,
        control: &BTreeSet<&'a PodUid>,
        pods: &BTreeMap<PodUid, PodView>,
    ) -> Self {
        let canaries = canary.iter().map(|(uid, recorded)| match pods.get(*uid) {
            Some(view) => expected_pod(view, AnalysisGroup::Canary, targeted, Some(*recorded)),
            None => ExpectedPod {
                uid: (*uid).clone(),
                name: recorded.name.into(),
                group: AnalysisGroup::Canary,
                gone: true,
                containers: BTreeMap::new(),
            },
        });
        let controls = control
            .iter()
            .filter(|uid| !canary.contains_key(**uid))
            .filter_map(|uid| pods.get(*uid))
            .map(|view| expected_pod(view, AnalysisGroup::Control, targeted, None));
        Self { workload: workload.clone(), pods: canaries.chain(controls).collect(), target: ContainerResources::new() }
    }

    #[must_use]
    pub(crate) fn with_target(self, target: &ContainerResources) -> Self {
        Self { target: target.clone(), ..self }
    }

    /// What the run sets for this key.
    pub(crate) fn new_values(&self, key: ResourceKey) -> impl Iterator<Item = Setting> {
        self.target.settings().filter(move |value| value.slot.key == key)
    }

    /// Gives the other canary pods no sample, as if their containers had restarted.
    #[must_use]
    pub(crate) fn with_settled_canaries(mut self, is_settled: impl Fn(&PodUid) -> bool) -> Self {
        for pod in self.pods.iter_mut().filter(|pod| pod.group == AnalysisGroup::Canary && !is_settled(&pod.uid)) {
            pod.containers.values_mut().for_each(|container| container.running = false);
        }
        self
    }

    pub(crate) fn in_group(&self, group: AnalysisGroup) -> impl Iterator<Item = &ExpectedPod> {
        self.pods.iter().filter(move |pod| pod.group == group)
    }
}

fn expected_pod(
    view: &PodView,
    group: AnalysisGroup,
    targeted: &BTreeSet<Box<str>>,
    recorded: Option<CanaryPod<'_>>,
) -> ExpectedPod {
    let containers = view
        .containers
        .iter()
        .filter(|(name, container)| targeted.contains(&***name) && container.role != ContainerRole::Init)
        .map(|(name, container)| {
            let actual = container.actual.unwrap_or(container.desired);
            let cpu_limit = match actual.limits.cpu {
                Some(limit) => CpuLimit::Millicores(limit.get()),
                None if view.pod_level.limits.cpu.is_some() => CpuLimit::PodLevel,
                None => CpuLimit::None,
            };
            let (running, started) = match container.state {
                ContainerState::Running { since, .. } => (true, since),
                ContainerState::Waiting { .. } | ContainerState::Terminated(_) | ContainerState::Unknown => {
                    (false, None)
                }
            };
            let count = |restarts: &Restarts| restarts.get(&**name).copied().unwrap_or(0);
            let restarts = recorded.map_or(0, |recorded| {
                container
                    .restart_count
                    .saturating_sub(count(recorded.restarts_before))
                    .saturating_sub(count(recorded.resize_restarts))
            });
            let memory_limit = actual.limits.memory.map(Bytes::get);
            let cpu_request = actual.requests.cpu.map(Millicores::get);
            let before = recorded.and_then(|recorded| recorded.baseline.get(&**name));
            let is_cpu_limit_new = view.pod_level.limits.cpu.is_none()
                && actual.limits.cpu.is_some()
                && before.is_some_and(|before| before.limits.cpu.is_none());
            let container = ExpectedContainer {
                cpu_limit,
                is_cpu_limit_new,
                cpu_request,
                memory_limit,
                started,
                running,
                restarts,
            };
            ((&**name).into(), container)
        })
        .collect();
    ExpectedPod { uid: view.uid.clone(), name: view.name.clone(), group, gone: !view.is_live(), containers }
}
