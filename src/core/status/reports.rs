//! What Kubernetes and Prometheus report about a workload, besides its own status and that of its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;

use crate::core::model::pod::PodView;
use crate::core::model::workload::hpa::Hpa;
use crate::core::model::workload::{WorkloadKind, WorkloadView};
use crate::core::status::throttling::RecentMemory;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reports {
    /// Those of the workload's namespace, or of the whole cluster.
    pub(crate) warnings: Arc<Warnings>,
    pub(crate) hpa: Option<SaturatedHpa>,
    /// Those that scale the workload on a utilization.
    pub(crate) utilization_hpas: Vec<Hpa>,
    /// By container, the percentage of its recent CPU periods in which a pod was throttled.
    pub(crate) throttled: BTreeMap<String, u64>,
    /// `--verify` has asked Prometheus.
    pub(crate) is_verified: bool,
    /// By container, with `--verify`.
    pub(crate) memory: BTreeMap<String, RecentMemory>,
}

/// What the Warning events say, by the UID of their object. It is empty if the user may not list them.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Warnings {
    /// Why a controller could not create a pod, or a pod could not start.
    pub messages: BTreeMap<String, Warning>,
    /// The probes that have failed, each with its container.
    pub probes: BTreeMap<String, BTreeSet<(String, Probe)>>,
}

/// The later one is greater.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Warning {
    pub at: Option<Timestamp>,
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Probe {
    Startup,
    Liveness,
    Readiness,
}

/// An HPA that wants more pods than its maximum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SaturatedHpa {
    pub name: String,
    /// The KEDA `ScaledObject` that owns it.
    pub scaled_object: Option<String>,
    pub max_replicas: u64,
    /// The metric that is furthest above its target, such as `cpu is at 250%, and its target is 80%`.
    pub metric: Option<String>,
    /// The pods at which that metric would meet its target, if its load spreads over them.
    pub wanted_replicas: u64,
    /// That metric is a share of the pods' requests, and at least one and a half times its target.
    pub is_far_above_request_target: bool,
}

impl Warnings {
    pub(super) fn create_failure(&self, workload: &WorkloadView) -> Option<&Warning> {
        workload.pod_owners.iter().filter_map(|owner| self.messages.get(owner)).max()
    }

    /// Why a `CronJob` has created no Job since its last one.
    pub(super) fn schedule_failure(&self, workload: &WorkloadView) -> Option<&String> {
        let event = self.messages.get(&workload.uid).filter(|_| workload.reference.kind == WorkloadKind::CronJob)?;
        let progress = &workload.progress;
        let last_created = progress.last_schedule.max(progress.last_job).max(progress.last_success);
        (event.at > last_created).then_some(&event.message)
    }

    pub(super) fn of_pod(&self, pod: &PodView) -> Option<&String> {
        Some(&self.messages.get(&*pod.uid.0)?.message)
    }

    pub(super) fn failed_probes<'a>(
        &'a self,
        pod: &PodView,
        container: &'a str,
    ) -> impl Iterator<Item = Probe> + use<'a> {
        let all = self.probes.get(&*pod.uid.0).into_iter().flatten();
        all.filter(move |(name, _)| name == container).map(|(_, probe)| *probe)
    }
}

impl Probe {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Startup => "startup",
            Self::Liveness => "liveness",
            Self::Readiness => "readiness",
        }
    }
}
