//! Reasons why a pod is ineligible for a resize, and warnings about eligible pods.

use std::fmt;

use serde::Serialize;

use crate::core::model::pod::QosClass;
use crate::core::model::pod::resize::POD_LIMIT_ADVICE;
use crate::core::model::quota_message::blames_quota;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::hpa::{Hpa, TargetShift, UnreachableTarget, UtilizationTarget};
use crate::core::model::workload::missing_request::MissingRequest;

/// Why a run may not resize a pod. This is a result, not an error.
///
/// The field names are those of the JSON output, where `words` is the API server's message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "camelCase", tag = "code")]
pub enum IneligibleReason {
    /// `phase` is `status.phase`.
    NotRunning { phase: &'static str },
    /// The pod has a `deletionTimestamp`.
    Terminating,
    /// A pod that is already unready cannot validate the change.
    NotReady,
    /// Only with `--only-current`: the pod was created from an older template.
    OlderTemplate,
    /// Only with `--only-current`: the current template is unknown.
    TemplateUnknown,
    /// The API server rejects a resize of a static pod.
    MirrorPod,
    /// The API server rejects a resize of a Windows pod.
    Windows,
    /// The pod has `spec.resources`, and Kubernetes cannot resize such pods before 1.35.
    PodLevelResources,
    /// `known` has the pod's containers, and `nearest` the one with a similar name.
    ContainerMissing { container: String, nearest: Option<String>, known: Vec<String> },
    /// The target names an init container that is not a sidecar.
    InitContainer { container: String },
    /// `state` is the waiting reason, `terminated` or `no status yet`.
    ContainerNotRunning { container: String, state: String },
    /// A startup CPU boost is active, so the container's regular values are not set yet.
    #[serde(rename = "boosted")]
    StartupBoost { container: String },
    /// The API server rejects a resize that changes the quality of service class.
    QosWouldChange { from: &'static str, to: &'static str },
    /// The target, combined with the container's unchanged values, would put a request above its limit.
    RequestAboveLimit {
        container: String,
        request: ResourceKey,
        request_value: u64,
        limit: ResourceKey,
        limit_value: u64,
    },
    /// One container, or their sum, would exceed the pod-level resources (`spec.resources`).
    #[serde(rename = "pod-holds-less")]
    ExceedsPodLevel {
        container: Option<String>,
        key: ResourceKey,
        #[serde(rename = "wanted")]
        requested: u64,
        #[serde(rename = "ownKey")]
        pod_key: ResourceKey,
        #[serde(rename = "own")]
        pod_value: u64,
    },
    /// Kubernetes 1.33 cannot lower a memory limit without `resizePolicy: RestartContainer`.
    MemoryLimitDecrease { container: String, from: u64, to: u64 },
    /// Kubernetes 1.33 cannot add a memory limit without `resizePolicy: RestartContainer`.
    MemoryLimitAdded { container: String },
    /// The kubelet never completes a resize while the pod has fractional bytes of memory. `whole` has the rounded-up
    /// values.
    FractionOfByte { whole: ContainerResources },
    /// The target sets a limit to 0, which means no limit, but the kubelet would keep the existing limit.
    LimitRemoved { container: String, key: ResourceKey },
    /// A VerticalPodAutoscaler would revert the resize.
    ManagedByVpa { name: String, mode: String },
    /// A `LimitRange` rejected the server-side dry run.
    LimitRange { words: String },
    /// A `ResourceQuota` rejected the dry run.
    ResourceQuota { words: String },
    /// The dry run was rejected for any other reason.
    #[serde(rename = "server-refuses")]
    ServerRejected { words: String },
    /// Admission accepted the resize but mutated the values.
    #[serde(rename = "altered")]
    Mutated { words: String },

    // No check produces the remaining variants. They stay because serialized names are never removed
    // (`tests/fixtures/wire-names.txt`).
    /// Unused: the kubelet reports a limit below current usage as a failed resize.
    MemoryInUse { container: String, limit: u64, in_use: u64 },
    /// Unused: such a pod stays eligible, and the plan marks it `too large`.
    NodeAllocatable { node: String, key: ResourceKey, requested: u64, allocatable: u64 },
    /// Unused, like [`Self::NodeAllocatable`].
    NodeCapacity { words: String },
    /// Unused: the kubelet reports the resize as Infeasible.
    StaticCpuManager { node: String },
    /// Unused: a run does not start while another one is active on the same pods.
    #[serde(rename = "touched-by-other-run")]
    SelectedByOtherRun { run: String },
}

impl IneligibleReason {
    /// Identifies the admission plugin from its message, because quota and `LimitRange` errors have no structured
    /// cause.
    pub(crate) fn from_admission_message(message: &str) -> Self {
        const LIMIT_RANGE: [&str; 5] = [
            "maximum cpu usage per",
            "maximum memory usage per",
            "minimum cpu usage per",
            "minimum memory usage per",
            "max limit to request ratio per",
        ];
        let words = message.to_owned();
        if blames_quota(message) {
            Self::ResourceQuota { words }
        } else if LIMIT_RANGE.iter().any(|phrase| message.contains(phrase)) {
            Self::LimitRange { words }
        } else {
            Self::ServerRejected { words }
        }
    }

    /// Whether a quota or `LimitRange` is the cause, which is no evidence against the recommendation.
    pub(crate) const fn is_namespace_limit(&self) -> bool {
        matches!(self, Self::ResourceQuota { .. } | Self::LimitRange { .. })
    }

    /// The stable code, for JSON and grouping.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotRunning { .. } => "not-running",
            Self::Terminating => "terminating",
            Self::NotReady => "not-ready",
            Self::OlderTemplate => "older-template",
            Self::TemplateUnknown => "template-unknown",
            Self::MirrorPod => "mirror-pod",
            Self::Windows => "windows",
            Self::PodLevelResources => "pod-level-resources",
            Self::ContainerMissing { .. } => "container-missing",
            Self::InitContainer { .. } => "init-container",
            Self::ContainerNotRunning { .. } => "container-not-running",
            Self::StartupBoost { .. } => "boosted",
            Self::QosWouldChange { .. } => "qos-would-change",
            Self::RequestAboveLimit { .. } => "request-above-limit",
            Self::ExceedsPodLevel { .. } => "pod-holds-less",
            Self::MemoryLimitDecrease { .. } => "memory-limit-decrease",
            Self::MemoryLimitAdded { .. } => "memory-limit-added",
            Self::MemoryInUse { .. } => "memory-in-use",
            Self::NodeAllocatable { .. } => "node-allocatable",
            Self::StaticCpuManager { .. } => "static-cpu-manager",
            Self::FractionOfByte { .. } => "fraction-of-byte",
            Self::LimitRemoved { .. } => "limit-removed",
            Self::ManagedByVpa { .. } => "managed-by-vpa",
            Self::SelectedByOtherRun { .. } => "touched-by-other-run",
            Self::LimitRange { .. } => "limit-range",
            Self::ResourceQuota { .. } => "resource-quota",
            Self::NodeCapacity { .. } => "node-capacity",
            Self::ServerRejected { .. } => "server-refuses",
            Self::Mutated { .. } => "altered",
        }
    }
}

const TEMPLATE_UNKNOWN: &str = "may belong to an older template (--only-current): finding the current one requires permission to list controllerrevisions.apps";

impl fmt::Display for IneligibleReason {
    /// A lower-case fragment that follows `pod web-0: `.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRunning { phase } => write!(f, "is {phase}, not Running"),
            Self::Terminating => f.write_str("is being deleted"),
            Self::NotReady => f.write_str("is not ready, so it cannot validate the change"),
            Self::OlderTemplate => f.write_str("belongs to an older template (excluded by --only-current)"),
            Self::TemplateUnknown => f.write_str(TEMPLATE_UNKNOWN),
            Self::MirrorPod => f.write_str("is a static pod: its resources come from a manifest on its node"),
            Self::Windows => f.write_str("runs Windows, which does not support in-place resize"),
            Self::PodLevelResources => f.write_str(POD_LEVEL_UNSUPPORTED),
            Self::ContainerMissing { container, nearest: None, known } => {
                write!(f, "has no container {container:?}; it has {}", known.join(", "))
            }
            Self::ContainerMissing { container, nearest: Some(nearest), .. } => {
                write!(f, "has no container {container:?}; did you mean {nearest:?}?")
            }
            Self::InitContainer { container } => {
                write!(f, "container {container:?} is an init container: only containers and sidecars are resized")
            }
            Self::ContainerNotRunning { container, state } => {
                write!(f, "container {container:?} is not running ({state})")
            }
            Self::StartupBoost { container } => {
                write!(f, "container {container:?} has a startup CPU boost: wait until it is removed")
            }
            Self::QosWouldChange { from, to } => write_qos(f, from, to),
            Self::RequestAboveLimit { container, request, request_value, limit, limit_value } => {
                let (value, max) = request.display_pair(*request_value, *limit_value);
                write!(f, "container {container:?} would have {request} {value} above {limit} {max}: {CHANGE_BOTH}")
            }
            Self::ExceedsPodLevel { container, key, requested, pod_key, pod_value } => {
                write_exceeds_pod_level(f, container.as_deref(), (*key, *requested), (*pod_key, *pod_value))
            }
            Self::ManagedByVpa { name, mode } => {
                write!(f, "VerticalPodAutoscaler {name:?} in mode {mode} {VPA_ADVICE}")
            }
            Self::MemoryLimitDecrease { container, from, to } => {
                let (from, to) = ResourceKey::LimitsMemory.display_pair(*from, *to);
                write_requires_restart(f, container, &format!("lower limits.memory ({from} to {to})"))
            }
            Self::MemoryLimitAdded { container } => write_requires_restart(f, container, "add limits.memory"),
            Self::FractionOfByte { whole } => write_fractional_bytes(f, whole),
            Self::LimitRemoved { container, key } => write!(f, "container {container:?}: {key}=0 {NO_LIMIT}"),
            Self::Mutated { words } => f.write_str(words),
            Self::LimitRange { words } => write!(f, "a LimitRange forbids it: {words}"),
            Self::ResourceQuota { words } => write!(f, "a ResourceQuota forbids it: {words}"),
            Self::NodeCapacity { words } => write!(f, "it does not fit its node: {words}"),
            Self::ServerRejected { words } => write!(f, "the API server refuses the resize: {words}"),
            Self::MemoryInUse { .. }
            | Self::NodeAllocatable { .. }
            | Self::StaticCpuManager { .. }
            | Self::SelectedByOtherRun { .. } => f.write_str(self.code()),
        }
    }
}

const POD_LEVEL_UNSUPPORTED: &str = "has pod-level resources (spec.resources): resizing it requires Kubernetes 1.36, or 1.35 with the InPlacePodLevelResourcesVerticalScaling feature gate";
const VPA_ADVICE: &str = "sets its resources; set its updateMode to Off or Initial first";
const CHANGE_BOTH: &str = "change both together";
const NO_LIMIT: &str = "means no limit, but a limit cannot be removed from a running pod";

fn write_requires_restart(f: &mut fmt::Formatter<'_>, container: &str, change: &str) -> fmt::Result {
    write!(f, "container {container:?}: Kubernetes 1.33 cannot {change} without resizePolicy RestartContainer")
}

fn write_exceeds_pod_level(
    f: &mut fmt::Formatter<'_>,
    container: Option<&str>,
    (key, requested): (ResourceKey, u64),
    (pod_key, pod_value): (ResourceKey, u64),
) -> fmt::Result {
    let (requested, pod_value) = key.display_pair(requested, pod_value);
    match container {
        Some(container) => write!(f, "container {container:?} would have {key} {requested}, ")?,
        None => write!(f, "would need {key} {requested} in total across its containers, ")?,
    }
    write!(
        f,
        "but the pod-level value is {pod_key} {pod_value}: ask for less, or raise spec.resources.{pod_key} in its template"
    )
}

fn write_fractional_bytes(f: &mut fmt::Formatter<'_>, rounded: &ContainerResources) -> fmt::Result {
    let rounded =
        rounded.iter().map(|(name, resources)| format!("{name}={resources}")).collect::<Vec<_>>().join(" and ");
    write!(f, "has fractional bytes of memory, so no resize can complete: also set {rounded}")
}

fn write_qos(f: &mut fmt::Formatter<'_>, from: &str, to: &str) -> fmt::Result {
    write!(f, "would change QoS class from {from} to {to}, which a resize cannot do: ")?;
    f.write_str(if from == qos_class_name(QosClass::BestEffort) {
        "its containers have no requests and limits at all"
    } else if from == qos_class_name(QosClass::Guaranteed) {
        "keep every request equal to its limit"
    } else {
        "keep one request below its limit, or one limit unset"
    })
}

pub(crate) const fn qos_class_name(class: QosClass) -> &'static str {
    match class {
        QosClass::Guaranteed => "Guaranteed",
        QosClass::Burstable => "Burstable",
        QosClass::BestEffort => "BestEffort",
    }
}

/// A warning that `plan` shows for an eligible pod.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "camelCase", tag = "code")]
pub enum PodWarning {
    /// A HorizontalPodAutoscaler scales on the utilization of a changed request. `by` is the object that configures it.
    Hpa {
        name: String,
        key: ResourceKey,
        by: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        container: Option<String>,
        #[serde(flatten)]
        shift: TargetShift,
    },
    /// With the new values, a limit keeps a HorizontalPodAutoscaler from adding pods.
    HpaUnreachable(UnreachableTarget),
    /// The change would move the target of a HorizontalPodAutoscaler that cannot scale.
    HpaLacksRequest(MissingRequest),
    /// A VerticalPodAutoscaler in mode Initial overrides the values in new pods.
    VpaInitial { name: String },
    /// A VerticalPodAutoscaler that acts on running pods sets the limits of new ones, which the run raises.
    VpaActive { name: String, mode: String },
    /// The pod belongs to an older template and will be replaced.
    OlderTemplate,
    /// The API server defaults this request from the new limit.
    ServerAddsRequest { container: String, key: ResourceKey, value: u64 },
    /// Another resize is pending.
    ResizePending { reason: String },
    /// The scheduler counts the pod-level request, which exceeds the containers' sum.
    #[serde(rename = "pod-counts")]
    PodLevelRequest { key: ResourceKey, value: u64 },
    /// The scheduler counts an init container's larger request, so the decrease frees less capacity than expected if
    /// `gives_back` is true, and none otherwise.
    #[serde(rename = "init-container-counts")]
    InitContainerRequest { key: ResourceKey, value: u64, gives_back: bool },
    /// The pod is not ready, and is eligible because the change raises the memory limit of its OOM-killed container.
    OomCrashLoop { container: String, may_need_replacement: bool },
}

impl PodWarning {
    pub fn hpa(hpa: &Hpa, target: &UtilizationTarget, shift: TargetShift) -> Self {
        let UtilizationTarget { key, container, .. } = target.clone();
        Self::Hpa { name: hpa.name.clone(), key, by: hpa.to_string(), container, shift }
    }

    /// The stable code, for JSON and grouping.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Hpa { .. } => "hpa",
            Self::HpaUnreachable(_) => "hpa-unreachable",
            Self::HpaLacksRequest(_) => "hpa-lacks-request",
            Self::VpaInitial { .. } => "vpa-initial",
            Self::VpaActive { .. } => "vpa-active",
            Self::OlderTemplate => "older-template",
            Self::ServerAddsRequest { .. } => "server-adds-request",
            Self::ResizePending { .. } => "resize-pending",
            Self::PodLevelRequest { .. } => "pod-counts",
            Self::InitContainerRequest { .. } => "init-container-counts",
            Self::OomCrashLoop { .. } => "oom-crash-loop",
        }
    }
}

impl fmt::Display for PodWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hpa { by, key, container, shift, .. } => {
                let scope = container.as_ref().map_or_default(|name| format!(" of container {name:?}"));
                let (before, after) = key.display_pair(shift.before, shift.after);
                write!(
                    f,
                    "{by} targets {}% of {key}{scope}: {before} per pod now, {after} after the resize; {shift}",
                    shift.percent
                )
            }
            Self::HpaUnreachable(target) => target.fmt(f),
            Self::HpaLacksRequest(missing) => missing.fmt(f),
            Self::VpaInitial { name } => {
                write!(f, "VerticalPodAutoscaler {name:?} in mode Initial gives new pods its own values")
            }
            Self::VpaActive { name, mode } => write!(
                f,
                "VerticalPodAutoscaler {name:?} in mode {mode} gives new pods its own values, so they may lose the raise"
            ),
            Self::OlderTemplate => f.write_str("belongs to an older template"),
            Self::ServerAddsRequest { container, key, value } => write!(
                f,
                "container {container:?} has no {key}: with the new limit the API server adds {key}={}",
                key.display(*value)
            ),
            Self::InitContainerRequest { key, value, gives_back } => write!(
                f,
                "the scheduler still counts {key}={} for its init containers, so the decrease frees {}",
                key.display(*value),
                if *gives_back { "less capacity than expected" } else { "no capacity" }
            ),
            Self::PodLevelRequest { key, value } => write!(
                f,
                "the scheduler still counts the pod-level {key}={} (spec.resources), so the decrease frees no capacity",
                key.display(*value)
            ),
            Self::OomCrashLoop { container, may_need_replacement } => {
                let outlook = if *may_need_replacement {
                    POD_LIMIT_ADVICE
                } else {
                    "it must start and stay ready at the new limit"
                };
                write!(f, "container {container:?} is in an OOM crash loop: {outlook}")
            }
            Self::ResizePending { reason } => write!(f, "another resize is pending on it ({reason})"),
        }
    }
}
