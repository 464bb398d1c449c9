//! The reasons for which a trial pod is refused.

use crate::core::model::workload::WorkloadRef;

/// Why a workload must not, or cannot, run a trial pod.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TrialBlocker {
    /// A container of the recommendation that is not in the template, such as an injected sidecar.
    InjectedContainer(String),
    StatefulSet,
    DaemonSet,
    Job,
    ReplicaSet,
    RecreateStrategy,
    /// `maxSurge: 0` together with this writable `hostPath` volume: the marks of a single writer.
    SingleWriter(String),
    /// A `PersistentVolumeClaim` whose access modes do not let a second pod share it.
    ExclusiveClaim(String),
    /// A volume of the template that is a writable block device.
    ExclusiveDisk(String),
    /// A Service that sets `publishNotReadyAddresses`.
    RoutingService(String),
}

impl TrialBlocker {
    /// The message is built here rather than in `render/`, because a resumed run records it as the reason for an
    /// inconclusive check.
    pub fn message(&self, workload: &WorkloadRef) -> String {
        format!("cannot start a trial pod for {workload}: {}", self.reason())
    }

    pub(crate) fn reason(&self) -> String {
        let reason = match self {
            Self::InjectedContainer(name) => &format!("container {name} is not in its pod template"),
            Self::StatefulSet => "each pod of a StatefulSet has its own identity and storage",
            Self::DaemonSet => "a DaemonSet runs one pod per node",
            Self::Job => "an extra pod would repeat the Job's work",
            Self::ReplicaSet => "the ReplicaSet would adopt the pod and scale down",
            Self::RecreateStrategy => "its strategy is Recreate, so it must not run an extra pod",
            Self::ExclusiveClaim(name) => {
                &format!("PersistentVolumeClaim {name:?} is exclusive (not ReadWriteMany or ReadOnlyMany)")
            }
            Self::SingleWriter(name) => &format!("it has maxSurge: 0 and writes to hostPath volume {name:?}"),
            Self::ExclusiveDisk(name) => &format!("volume {name:?} is an exclusive disk"),
            Self::RoutingService(name) => {
                &format!("Service {name:?} sets publishNotReadyAddresses and would send traffic to it")
            }
        };
        reason.to_owned()
    }
}
