//! Why a pod is left alone: one named reason with its sentence, and the worries that do not stop a resize.

use std::fmt;

use serde::Serialize;

use super::pod::QosClass;
use super::resize::POD_LIMIT_ADVICE;
use super::resources::{ContainerResources, Key};
use super::scaler::{Moved, Scaler, Share};

/// Why the run may not resize a pod. A refusal is an answer, not an error.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "camelCase", tag = "code")]
pub enum Refusal {
    /// `phase` is the pod's phase.
    NotRunning {
        phase: &'static str,
    },
    Terminating,
    /// A pod that is not well before cannot show whether the change was good for it.
    NotReady,
    /// Only with `--only-current`.
    OlderTemplate,
    /// Only with `--only-current`: the newest template is not known.
    TemplateUnknown,
    MirrorPod,
    Windows,
    /// Before Kubernetes 1.35.
    PodLevelResources,
    ContainerMissing {
        container: String,
        nearest: Option<String>,
        /// The containers that there are.
        known: Vec<String>,
    },
    InitContainer {
        container: String,
    },
    /// `state` is the reason the container waits with, or `terminated`, or `no status yet`.
    ContainerNotRunning {
        container: String,
        state: String,
    },
    /// It has more CPU for its start: what it has of its own is not known yet, and will be set.
    Boosted {
        container: String,
    },
    QosWouldChange {
        from: &'static str,
        to: &'static str,
    },
    RequestAboveLimit {
        container: String,
        request: Key,
        request_value: u64,
        limit: Key,
        limit_value: u64,
    },
    /// The pod's own values (`spec.resources`) are too small for what one container would have, or all of them together.
    PodHoldsLess {
        container: Option<String>,
        key: Key,
        wanted: u64,
        own_key: Key,
        own: u64,
    },
    /// Kubernetes 1.33 without `resizePolicy: RestartContainer` for memory.
    MemoryLimitDecrease {
        container: String,
        from: u64,
        to: u64,
    },
    /// The same version, the same policy: a memory limit cannot be added either.
    MemoryLimitAdded {
        container: String,
    },
    /// The new limit is below what the container uses now: the kubelet would try for ever.
    MemoryInUse {
        container: String,
        limit: u64,
        in_use: u64,
    },
    /// Computed here from the node; see `NodeCapacity` for the server's own answer.
    NodeAllocatable {
        node: String,
        key: Key,
        requested: u64,
        allocatable: u64,
    },
    StaticCpuManager {
        node: String,
    },
    /// Memory in fractions of a byte, which the change would leave: the kubelet never ends such a resize. `whole`: the next
    /// values that it ends.
    FractionOfByte {
        whole: ContainerResources,
    },
    /// A limit of 0 is no limit: the kubelet keeps the one there is.
    LimitRemoved {
        container: String,
        key: Key,
    },
    /// A VerticalPodAutoscaler that would put its own values back.
    ManagedByVpa {
        name: String,
        mode: String,
    },
    /// An unfinished run of somebody else holds this pod.
    TouchedByOtherRun {
        run: String,
    },
    /// The five below come from the server's dry run; `words` are the server's.
    LimitRange {
        words: String,
    },
    ResourceQuota {
        words: String,
    },
    NodeCapacity {
        words: String,
    },
    ServerRefuses {
        words: String,
    },
    /// Accepted, with other values.
    Altered {
        words: String,
    },
}

impl Refusal {
    /// Which admission plugin spoke, from its words: the refusals of the quota and `LimitRange` plugins carry no cause
    /// that would name them.
    pub fn of_admission(words: &str) -> Self {
        const QUOTA: [&str; 2] = ["exceeded quota", "failed quota"];
        const RANGE: [&str; 5] = [
            "maximum cpu usage per",
            "maximum memory usage per",
            "minimum cpu usage per",
            "minimum memory usage per",
            "max limit to request ratio per",
        ];
        let says = |plugin: &[&str]| plugin.iter().any(|part| words.contains(part));
        let words = words.to_owned();
        if says(&QUOTA) {
            Self::ResourceQuota { words }
        } else if says(&RANGE) {
            Self::LimitRange { words }
        } else {
            Self::ServerRefuses { words }
        }
    }

    /// The namespace leaves no room: it says nothing about the recommendation.
    pub const fn is_namespace_limit(&self) -> bool {
        matches!(self, Self::ResourceQuota { .. } | Self::LimitRange { .. })
    }

    /// The stable name of the reason, for JSON and for counting.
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
            Self::Boosted { .. } => "boosted",
            Self::QosWouldChange { .. } => "qos-would-change",
            Self::RequestAboveLimit { .. } => "request-above-limit",
            Self::PodHoldsLess { .. } => "pod-holds-less",
            Self::MemoryLimitDecrease { .. } => "memory-limit-decrease",
            Self::MemoryLimitAdded { .. } => "memory-limit-added",
            Self::MemoryInUse { .. } => "memory-in-use",
            Self::NodeAllocatable { .. } => "node-allocatable",
            Self::StaticCpuManager { .. } => "static-cpu-manager",
            Self::FractionOfByte { .. } => "fraction-of-byte",
            Self::LimitRemoved { .. } => "limit-removed",
            Self::ManagedByVpa { .. } => "managed-by-vpa",
            Self::TouchedByOtherRun { .. } => "touched-by-other-run",
            Self::LimitRange { .. } => "limit-range",
            Self::ResourceQuota { .. } => "resource-quota",
            Self::NodeCapacity { .. } => "node-capacity",
            Self::ServerRefuses { .. } => "server-refuses",
            Self::Altered { .. } => "altered",
        }
    }
}

/// One sentence with the way out: nobody guesses which pods are old.
const TEMPLATE_UNKNOWN: &str = "may belong to an older template (--only-current): which one is the newest cannot be told \
                                without the right to list controllerrevisions.apps";

impl fmt::Display for Refusal {
    /// A lower-case fragment that reads after `pod web-0: `.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRunning { phase } => write!(f, "is {phase}, not Running"),
            Self::Terminating => f.write_str("is being deleted"),
            Self::NotReady => f.write_str("is not ready: what the change does to it could not be told"),
            Self::OlderTemplate => f.write_str("belongs to an older template (--only-current leaves it alone)"),
            Self::TemplateUnknown => f.write_str(TEMPLATE_UNKNOWN),
            Self::MirrorPod => f.write_str("is a static pod: its node's manifest decides its resources"),
            Self::Windows => f.write_str("runs Windows, where in-place resize does not exist"),
            Self::PodLevelResources => f.write_str(WHOLE_POD),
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
            Self::Boosted { container } => {
                write!(f, "container {container:?} still has more CPU for its start: wait until that is taken back")
            }
            Self::QosWouldChange { from, to } => write_qos(f, from, to),
            Self::RequestAboveLimit { container, request, request_value, limit, limit_value } => {
                let (value, most) = request.show_both(*request_value, *limit_value);
                write!(f, "container {container:?} would have {request} {value} above {limit} {most}: {NAME_BOTH}")
            }
            Self::PodHoldsLess { container, key, wanted, own_key, own } => {
                write_held(f, container.as_deref(), (*key, *wanted), (*own_key, *own))
            }
            Self::TouchedByOtherRun { run } => write!(f, "is held by run {run}, which is not finished"),
            Self::ManagedByVpa { name, mode } => write!(f, "VerticalPodAutoscaler {name:?} in mode {mode} {SETS_THEM}"),
            Self::MemoryLimitDecrease { container, from, to } => {
                let (from, to) = Key::LimitsMemory.show_both(*from, *to);
                write!(f, "container {container:?}: {NOT_ON_133} lower limits.memory ({from} to {to}) {BY_RESTART}")
            }
            Self::MemoryLimitAdded { container } => {
                write!(f, "container {container:?}: {NOT_ON_133} add limits.memory {BY_RESTART}")
            }
            Self::MemoryInUse { container, limit, in_use } => {
                let (limit, in_use) = Key::LimitsMemory.show_both(*limit, *in_use);
                write!(f, "container {container:?} uses {in_use} of memory now, more than the new limit {limit}")
            }
            Self::NodeAllocatable { node, key, requested, allocatable } => {
                let (requested, allocatable) = key.show_both(*requested, *allocatable);
                write!(f, "would need {key} {requested} on node {node}, which has {allocatable} in all")
            }
            Self::StaticCpuManager { node } => write!(f, "is Guaranteed on node {node} {STATIC_CPU}"),
            Self::FractionOfByte { whole } => write_whole(f, whole),
            Self::LimitRemoved { container, key } => write!(f, "container {container:?}: {key}=0 {NO_LIMIT}"),
            Self::Altered { words } => f.write_str(words),
            Self::LimitRange { words } => write!(f, "a LimitRange forbids it: {words}"),
            Self::ResourceQuota { words } => write!(f, "a ResourceQuota forbids it: {words}"),
            Self::NodeCapacity { words } => write!(f, "it does not fit its node: {words}"),
            Self::ServerRefuses { words } => write!(f, "the API server refuses the resize: {words}"),
        }
    }
}

const STATIC_CPU: &str = "with the static CPU manager, which does not resize exclusive CPUs";
const WHOLE_POD: &str = "has resources of its own (spec.resources): Kubernetes resizes such pods from 1.36 on";
const SETS_THEM: &str = "sets its resources; set its updateMode to Off or Initial first";
const NAME_BOTH: &str = "change both together";
const NO_LIMIT: &str = "is no limit, and the one there is cannot be taken away from a running pod";
const NOT_ON_133: &str = "Kubernetes 1.33 cannot";
const BY_RESTART: &str = "without resizePolicy RestartContainer";

fn write_held(
    f: &mut fmt::Formatter<'_>,
    container: Option<&str>,
    (key, wanted): (Key, u64),
    (own_key, own): (Key, u64),
) -> fmt::Result {
    let (wanted, own) = key.show_both(wanted, own);
    match container {
        Some(container) => write!(f, "container {container:?} would have {key} {wanted}, ")?,
        None => write!(f, "would need {key} {wanted} for all of its containers, ")?,
    }
    write!(
        f,
        "and the pod as a whole has {own_key} {own}: ask for less, or raise spec.resources.{own_key} in its template"
    )
}

fn write_whole(f: &mut fmt::Formatter<'_>, whole: &ContainerResources) -> fmt::Result {
    let whole = whole.iter().map(|(name, block)| format!("{name}={block}")).collect::<Vec<_>>().join(" and ");
    write!(f, "has memory in fractions of a byte, with which no resize ends: name {whole} too")
}

fn write_qos(f: &mut fmt::Formatter<'_>, from: &str, to: &str) -> fmt::Result {
    write!(f, "would change QoS class from {from} to {to}, which a resize may not: ")?;
    f.write_str(if from == name_of_qos(QosClass::BestEffort) {
        "its containers have no requests and limits at all"
    } else if from == name_of_qos(QosClass::Guaranteed) {
        "keep every request equal to its limit"
    } else {
        "keep one request below its limit, or one limit unset"
    })
}

/// The class as Kubernetes writes it.
pub const fn name_of_qos(class: QosClass) -> &'static str {
    match class {
        QosClass::Guaranteed => "Guaranteed",
        QosClass::Burstable => "Burstable",
        QosClass::BestEffort => "BestEffort",
    }
}

/// What `plan` shows beside an eligible pod: it may be resized, and a person should know this.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "camelCase", tag = "code")]
pub enum Concern {
    /// A HorizontalPodAutoscaler scales on a share of what changes: its target moves. `by`: the object that a person would
    /// change.
    Hpa {
        name: String,
        key: Key,
        by: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        container: Option<String>,
        #[serde(flatten)]
        moved: Moved,
    },
    /// A VerticalPodAutoscaler in mode Initial: new pods are born with its values, not with these.
    VpaInitial { name: String },
    /// It belongs to an older template and will be replaced.
    OlderTemplate,
    /// The API server adds this request beside a limit that stands alone.
    ServerAddsRequest { container: String, key: Key, value: u64 },
    /// A resize of somebody else is still pending on it.
    ResizePending { reason: String },
    /// The pod as a whole asks for more than its containers do, and the node counts that.
    PodCounts { key: Key, value: u64 },
    /// The node counts what an init container asks for, and so gets nothing back, or less than it seems.
    InitContainerCounts { key: Key, value: u64, gives_back: bool },
    /// The pod is not ready, and is eligible because the change raises the memory limit of its OOM-killed container.
    OomCrashLoop { container: String, may_need_replacement: bool },
}

impl Concern {
    pub fn hpa(scaler: &Scaler, share: &Share, moved: Moved) -> Self {
        let Share { key, container, .. } = share.clone();
        Self::Hpa { name: scaler.name.clone(), key, by: scaler.to_string(), container, moved }
    }

    /// The stable name, for JSON and for counting.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Hpa { .. } => "hpa",
            Self::VpaInitial { .. } => "vpa-initial",
            Self::OlderTemplate => "older-template",
            Self::ServerAddsRequest { .. } => "server-adds-request",
            Self::ResizePending { .. } => "resize-pending",
            Self::PodCounts { .. } => "pod-counts",
            Self::InitContainerCounts { .. } => "init-container-counts",
            Self::OomCrashLoop { .. } => "oom-crash-loop",
        }
    }
}

impl fmt::Display for Concern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hpa { by, key, container, moved, .. } => {
                let of = container.as_ref().map(|name| format!(" of container {name:?}")).unwrap_or_default();
                let (before, after) = key.show_both(moved.before, moved.after);
                write!(
                    f,
                    "{by} aims at {}% of {key}{of}: {before} for each pod now, {after} then; {moved}",
                    moved.percent
                )
            }
            Self::VpaInitial { name } => {
                write!(f, "VerticalPodAutoscaler {name:?} in mode Initial gives new pods its own values")
            }
            Self::OlderTemplate => f.write_str("belongs to an older template"),
            Self::ServerAddsRequest { container, key, value } => write!(
                f,
                "container {container:?} has no {key}: with the new limit the API server adds {key}={}",
                key.show(*value)
            ),
            Self::InitContainerCounts { key, value, gives_back } => write!(
                f,
                "its node goes on counting {key}={}, which its init containers ask for, and gets {}",
                key.show(*value),
                if *gives_back { "less back than the request shrinks by" } else { "nothing back" }
            ),
            Self::PodCounts { key, value } => write!(
                f,
                "its node goes on counting {key}={}, which the pod as a whole asks for (spec.resources), and gets nothing back",
                key.show(*value)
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
