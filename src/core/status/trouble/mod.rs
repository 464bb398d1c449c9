//! What is wrong with a workload now, with or without a run.
//!
//! A workload that lacks ready pods always has a finding, unless they are in the first minutes of a normal start. `pods`
//! judges those that exist, and `owner` those that are missing. Conditions and events then supply the cause.

mod owner;
pub(super) mod pods;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use super::reports::{Probe, Reports};
use crate::core::base::time::elapsed;
use crate::core::model::pod::stalled_resize::Stall;
use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::{ResourceKey, Setting, Slot};
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::missing_request::MissingRequest;
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::standing::timeline::Cut;

/// For how long an eviction or a failed Job counts, or an OOM kill from which the pod has recovered. It covers a daily peak.
const RECENT: Duration = Duration::from_hours(24);

/// For how long pods may be missing or starting.
const START: Duration = Duration::from_mins(5);

/// The worst first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(tag = "finding")]
pub enum TroubleKind {
    /// `limit` is that of the time of the kill, in bytes. Without one, the node or the pod has run out of memory.
    OomKilled {
        container: String,
        limit: Option<u64>,
        /// The pod has been resized since, and no record tells what it had.
        #[serde(rename = "limitUnknown", skip_serializing_if = "std::ops::Not::not")]
        is_limit_unknown: bool,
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
    /// It has been restarted again and again, and runs at the moment.
    Restarting {
        container: String,
    },
    /// Processes were killed, and the container lives on. `limit` is in bytes.
    WorkersOomKilled {
        container: String,
        limit: u64,
    },
    JobFailed {
        job: String,
    },
    /// A `CronJob` keeps replacing its Jobs before they finish.
    JobsReplaced,
    Evicted,
    NotReady,
    /// It has replicas, but its controller has created no pod.
    NoPods,
    /// It has some pods, but its controller has not created these. Zero if only an update is blocked.
    MissingPods {
        missing: u64,
    },
    /// A resize outside a run has not completed.
    ResizeStalled {
        state: Stall,
    },
    /// `limit` is in millicores, and `percent` is the share of its recent CPU periods.
    Throttled {
        container: String,
        limit: u64,
        percent: u64,
    },
    HpaLacksRequest(MissingRequest),
    #[serde(rename_all = "camelCase")]
    HpaAtMaximum {
        hpa: String,
        max_replicas: u64,
    },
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
    #[serde(flatten)]
    pub cause: TroubleCause,
    /// It keeps a pod from being ready now.
    #[serde(skip)]
    is_ongoing: bool,
    #[serde(skip)]
    pub is_in_init_container: bool,
    /// The cut that has led to the limit that the container has reached.
    #[serde(skip)]
    pub cut: Option<Cut>,
}

/// What Kubernetes reports about a finding.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct TroubleCause {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Of the container, in the pod that has the most.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<u32>,
    /// The probe that has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
}

/// A workload as it is now.
pub(crate) struct Subject<'a> {
    /// `None` for a pod of no known workload.
    pub workload: Option<&'a WorkloadView>,
    pub pods: &'a [&'a PodView],
    pub reports: &'a Reports,
    pub now: Timestamp,
}

impl TroubleKind {
    pub(crate) const fn is_trouble(&self) -> bool {
        !matches!(self, Self::NoRequests { .. })
    }

    /// Whether pods are failing or have failed. The other findings only say that they may.
    pub(crate) const fn is_failure(&self) -> bool {
        !matches!(
            self,
            Self::CpuAtLimit { .. }
                | Self::Throttled { .. }
                | Self::ResizeStalled { .. }
                | Self::HpaLacksRequest(_)
                | Self::HpaAtMaximum { .. }
                | Self::MemoryNearLimit { .. }
                | Self::NoRequests { .. }
        )
    }

    /// The limit that has killed or slowed the container.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other findings are not about a limit")]
    pub(crate) fn reached_limit(&self) -> Option<Setting> {
        let (container, key, amount) = match self {
            Self::OomKilled { container, limit, .. } => (container, ResourceKey::LimitsMemory, (*limit)?),
            Self::WorkersOomKilled { container, limit } => (container, ResourceKey::LimitsMemory, *limit),
            Self::CpuAtLimit { container, limit } | Self::Throttled { container, limit, .. } => {
                (container, ResourceKey::LimitsCpu, *limit)
            }
            _ => return None,
        };
        Some(Setting { slot: Slot { container: container.clone(), key }, amount })
    }

    /// The container, if it keeps stopping for another reason than an OOM kill.
    pub(crate) const fn stopping_container(&self) -> Option<&String> {
        if let Self::NotRunning { container, .. } | Self::Restarting { container } = self {
            Some(container)
        } else {
            None
        }
    }
}

impl Trouble {
    /// Orders the findings of different workloads too.
    pub(super) const fn rank(&self) -> impl Ord + '_ {
        (!self.is_ongoing, &self.kind)
    }
}

impl Subject<'_> {
    /// The worst first: what keeps pods down now, then what they have recovered from or may run into.
    pub(crate) fn troubles(&self, record: &Record, cuts: &[Cut]) -> Vec<Trouble> {
        let mut troubles = self.of_pods(&record.summaries(self.now), cuts);
        troubles.extend(self.workload.map_or_default(|workload| self.of_owner(workload)));
        // A run reports its own resizes.
        troubles
            .retain(|trouble| record.active().is_none() || !matches!(trouble.kind, TroubleKind::ResizeStalled { .. }));
        troubles.sort_by(|one, other| one.rank().cmp(&other.rank()));
        troubles
    }

    fn of_pods(&self, runs: &[RunSummary], cuts: &[Cut]) -> Vec<Trouble> {
        let mut by_kind = BTreeMap::<TroubleKind, Vec<&PodView>>::new();
        for pod in self.pods {
            for kind in self.failures(pod, runs).into_iter().chain(self.of_amounts(pod)).chain(self.of_hpas(pod)) {
                by_kind.entry(kind).or_default().push(pod);
            }
        }

        // The counter of kills also has those that have ended the container.
        let killed = by_kind
            .keys()
            .filter(|kind| matches!(kind, TroubleKind::OomKilled { .. }))
            .map(TroubleKind::reached_limit)
            .collect::<Vec<_>>();
        by_kind.retain(|kind, _| {
            !matches!(kind, TroubleKind::WorkersOomKilled { .. }) || !killed.contains(&kind.reached_limit())
        });

        let mut troubles = Vec::new();
        for (kind, mut affected) in by_kind {
            affected.sort_unstable_by_key(|pod| &pod.name);
            let may_keep_down = kind.is_failure() || kind.reached_limit().is_some();
            let reached = kind.reached_limit();
            let causing_cuts = cuts.iter().filter(|cut| reached == Some(cut.setting()));
            let container = kind.stopping_container().or(reached.as_ref().map(|limit| &limit.slot.container));
            let view = container.and_then(|name| affected.first()?.containers.get(name));
            troubles.push(Trouble {
                is_in_init_container: view.is_some_and(|view| view.role == ContainerRole::Init),
                pods: affected.iter().map(|pod| pod.name.clone()).collect(),
                cause: self.cause(&kind, &affected),
                is_ongoing: may_keep_down && affected.iter().any(|pod| pod.is_live() && !pod.is_ready()),
                cut: causing_cuts.max_by_key(|cut| cut.started).cloned(),
                kind,
            });
        }
        troubles
    }

    /// The pod spec decides, because the HPA has the same condition while pods start, and at zero replicas.
    fn of_hpas(&self, pod: &PodView) -> BTreeSet<TroubleKind> {
        let hpas = self.reports.utilization_hpas.iter().filter(|_| pod.is_live());
        let missing = hpas.flat_map(|hpa| hpa.targets.iter().filter_map(|target| hpa.missing_in(target, pod)));
        missing.map(TroubleKind::HpaLacksRequest).collect()
    }

    fn is_within(&self, span: Duration, time: Option<Timestamp>) -> bool {
        time.is_some_and(|time| elapsed(time, self.now) < span)
    }

    /// Whether unready pods can count as starting. They cannot once the workload has been unavailable for [`START`].
    fn may_be_starting(&self) -> bool {
        let since = self.workload.and_then(|workload| workload.progress.unavailable_since);
        since.is_none() || self.is_within(START, since)
    }
}

#[cfg(test)]
mod tests;
