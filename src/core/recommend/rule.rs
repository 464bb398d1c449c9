//! The rules that can hold a request above its usage and margin.

use serde::Serialize;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// In a Burstable pod, the memory request equals its limit.
    EqualLimit,
    Guaranteed,
    Operator,
    /// The cluster's provider owns the template.
    AddOn,
    /// The values of `--all-values` free it once they are merged.
    NoCanary,
    /// Annotations of the pod template free it, through the injector of a mesh.
    Injector,
    HpaUtilization,
    HpaAverageValue,
    Heap,
    PageCache,
    /// Usage was higher before the last week, or in the last hours.
    HigherUsage,
    /// A memory request covers half of a peak that lasted an hour.
    MemoryPeak,
    /// The container was OOM-killed or throttled.
    Starved,
    Idle,
    /// The history is short, or ends hours ago.
    MissingData,
    PastRun,
    TeamMinimum,
    LimitRange,
    /// The cut is not worth a review, or the value is the smallest that is recommended.
    SmallCut,
    /// The scheduler counts an init container's or the pod-level request.
    PodRequest,
    /// A rollout would leave the pod out.
    IneligiblePod,
}
