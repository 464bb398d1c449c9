//! Preflight errors: why a command may not start. Nothing has been changed. `render` has their messages and hints.

use std::collections::BTreeMap;

use super::MissingPermissions;
use super::capacity::Shortage;
use super::capacity::preemption::Preemption;
use super::hazards::Refusal;
use super::next_pod::AdmissionObjection;
use super::reversibility::IrreversibleChange;
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, Slot};
use crate::core::model::suggestion::{Hint, Suggestion};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::Deployer;
use crate::core::model::workload::operator_owner::ResourceSource;
use crate::core::preflight::branch::objection::Objection;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::journal::Denial;
use crate::core::record::persist::Persist;
use crate::core::record::standing::lapse::ValuesError;
use crate::core::record::startup::trial_blocker::TrialBlocker;

#[derive(Clone, PartialEq, Debug)]
pub enum PreflightError {
    /// Reported instead of `WorkloadNotFound` if the user can read namespaces.
    NamespaceNotFound(String),
    /// Also reported for a missing namespace that the user cannot read.
    WorkloadNotFound(WorkloadRef),
    /// Access reviews denied permissions that the command requires.
    MissingPermissions(Box<MissingPermissions>),
    /// RBAC rejected the dry run, with this message.
    ResizeForbidden(String),
    /// The revision failed on this workload before, and `allow` has not lifted the denial.
    Denied { workload: WorkloadRef, revision: Revision, denial: Box<Denial> },
    /// The branch of `--from git` is stale, or has rejected values.
    Branch { workload: WorkloadRef, objection: Box<Objection> },
    /// Every pod is ineligible. `reasons` has one (first pod, number of pods, reason) for each distinct reason.
    NoEligiblePods {
        workload: WorkloadRef,
        reasons: Vec<(Box<str>, usize, IneligibleReason)>,
        /// The rollout of the nearest values that keep the quality of service class.
        corrected: Option<Box<Suggestion>>,
    },
    /// A change cannot be rolled back in place, and `--allow-one-way` is not set.
    Irreversible(IrreversibleChange),
    /// Admission rejected or mutated the server-side dry run of this pod's resize.
    DryRunRejected { workload: WorkloadRef, target: ContainerResources, pod: Box<str>, reason: Box<IneligibleReason> },
    /// Resizing all selected pods would exceed a `ResourceQuota`.
    QuotaExceeded { workload: WorkloadRef, shortage: Box<Shortage> },
    /// The scheduler would preempt other pods, and `--allow-preemption` is not set.
    WouldPreempt { workload: WorkloadRef, victims: Preemption },
    /// A container would restart, and a PodDisruptionBudget never allows that. `reason` also stops an active run.
    RestartBlocked { pod: Box<str>, reason: String },
    /// A decrease is too dangerous.
    Hazard { workload: WorkloadRef, refusal: Box<Refusal> },
    /// `--require-history` found usage above the memory limit, or too little data.
    HistoryRisk { workload: WorkloadRef, container: String, finding: String, exceeds_memory_limit: bool },
    /// The feature `needed_by` requires Prometheus, but none is configured, and `reason` says why discovery chose none.
    /// `candidates` has, for each discovered Service, the flags that would select it.
    PrometheusNotConfigured {
        needed_by: String,
        reason: String,
        candidates: Vec<String>,
        provider_hint: Option<String>,
        /// A discovered server has answered, and has no series for the pods.
        lacks_series: bool,
        /// Prints the Role for a discovered Service that the user may not query.
        check: Option<Box<Suggestion>>,
    },
    /// Prometheus cannot be reached or queried, for this reason.
    MetricsUnavailable(String),
    /// The user may not query the Service of Prometheus. `check` prints the Role for it.
    MetricsForbidden { message: String, check: Box<Suggestion> },
    /// The analysis could not reach a verdict: a query error, or a reason from `core/analysis/`, most of which are also
    /// warnings of `--analyze auto`.
    AnalysisUnusable(String),

    /// The API server, at `version`, does not serve `MutatingAdmissionPolicy`.
    PersistUnsupported { workload: WorkloadRef, version: String },
    /// The workload's kind or template does not support `--persist`. `reason` is also the warning of a run that
    /// cannot persist its values.
    NotPersistable { workload: WorkloadRef, reason: String },
    /// Admission would reject or change the template or a new pod. `is_on_pods`: a run has applied the values.
    NotAdmitted { workload: WorkloadRef, objection: AdmissionObjection, is_on_pods: bool },
    /// `--persist=adopt` cannot work, for the reason that `adopt` would give.
    NotAdoptable(Box<Self>),
    /// `--persist=adopt` with steps that do not select every pod.
    LastStepIncomplete { selected: usize, eligible: usize },
    /// Pods have crashed at the validated values.
    UnhealthyPods { workload: WorkloadRef, pods: Vec<UnhealthyPod>, can_roll_back: bool },

    /// An operator sets the workload's resources. `reason` continues a sentence that starts with the workload, and is
    /// also one of the reasons of `NotPersistable`.
    OperatorManaged { workload: WorkloadRef, reason: String },
    /// A `CronJob`, or the pods of a custom resource.
    NotResizable(WorkloadRef),
    /// The resource type on the command line is an operator's custom resource.
    OperatorManagedType { kind: &'static str, name: String, source: ResourceSource },
    /// The stable pods of an Argo Rollout are about to be replaced.
    ArgoUpdateInProgress(WorkloadRef),
    /// The `--persist` mode uses admission policies, which match only built-in kinds.
    ArgoPersistUnsupported { workload: WorkloadRef, mode: Persist },

    /// From the commands that make validated values permanent.
    Values(ValuesError),
    /// From `adopt` or `--persist=adopt`.
    Adoption(Box<AdoptionError>),
    /// From `--on-deferred=evict` or `--on-infeasible=evict`.
    EvictionFallback(EvictionFallbackError),
    /// From `--verify-startup`.
    StartupCheck(StartupCheckError),
}

/// Why the values cannot be adopted into the pod template.
#[derive(Clone, PartialEq, Debug)]
pub enum AdoptionError {
    /// The run is still active.
    RunUnfinished { workload: WorkloadRef, run: u32 },
    /// The run ended with `outcome` instead of passing every step.
    RunNotValidated { workload: WorkloadRef, run: u32, outcome: &'static str },
    /// `count` pods are not ready. `pod` is the first.
    PodNotReady { workload: WorkloadRef, pod: Box<str>, count: usize, has_values: bool },
    /// `count` pods lack the values. `pod` is the first, with its reason if it is ineligible.
    PodsLackValues {
        workload: WorkloadRef,
        values: ContainerResources,
        pod: Box<str>,
        reason: Option<Box<IneligibleReason>>,
        count: usize,
        /// A tool manages the manifest, so `--persist=adopt` would be refused.
        is_managed: bool,
    },
    /// The next sync or upgrade would revert an adoption.
    ManagedByTool {
        workload: WorkloadRef,
        deployer: Box<Deployer>,
        owner: Option<String>,
        values: ContainerResources,
        /// The keys of those values in a plain Helm release, where it shows them.
        chart_keys: BTreeMap<Slot, String>,
    },
    /// Applying the manifest would overwrite `field`, which keeps pods from being replaced.
    ManifestSetsHoldField { workload: WorkloadRef, field: &'static str, obstacle: Option<String> },
    /// `reason` continues a sentence that starts with the workload. It is also the warning of a run whose adoption is
    /// refused.
    AdoptionRefused { workload: WorkloadRef, reason: Hint },
}

/// Why evicting a pod would not give its replacement the values.
#[derive(Clone, PartialEq, Debug)]
pub enum EvictionFallbackError {
    /// The pod would be recreated on the same node.
    EvictsDaemonSetPod(WorkloadRef),
    EvictsJobPod(WorkloadRef),
    /// An evicted pod would be recreated without the values.
    TemplateLacksValues(WorkloadRef),
    /// The workload is paused or partitioned, so an evicted pod could be recreated from an older template.
    TemplateNotRolledOut(WorkloadRef),
}

/// Why `--verify-startup` cannot run.
#[derive(Clone, PartialEq, Debug)]
pub enum StartupCheckError {
    /// `--verify-startup=pod` cannot safely create a trial pod.
    TrialPodUnsafe { workload: WorkloadRef, reason: TrialBlocker },
    /// The replacement pod is created from the template, so the template must get the values.
    ReplaceRequiresAdopt,
    /// `--verify-startup` was added to the command that resumes a run, which keeps its recorded settings.
    StartupCheckNotRecorded { workload: WorkloadRef, run: u32, flag: &'static str },
    /// The PodDisruptionBudget allows no eviction for `--verify-startup=replace`.
    ReplaceBlocked { workload: WorkloadRef, budget: String },
}

impl PreflightError {
    /// The user's command with `--force`, if that is all it takes to go on.
    pub(crate) fn forced(&self) -> Option<&Suggestion> {
        if let Self::Hazard { refusal, .. } = self {
            refusal.forced.as_ref().filter(|_| !refusal.is_denial())
        } else {
            None
        }
    }

    /// The command that prints the missing Role for the Service of Prometheus.
    pub(crate) fn grant_command(&self) -> Option<&Suggestion> {
        if let Self::MetricsForbidden { check, .. } | Self::PrometheusNotConfigured { check: Some(check), .. } = self {
            Some(check)
        } else {
            None
        }
    }

    /// Whether the record or the branch refuses the values, which says nothing about other workloads.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Denied { .. } | Self::Branch { .. })
            || matches!(self, Self::Hazard { refusal, .. } if refusal.is_denial())
    }

    /// Whether only new pods can get the values, as with those of `recommend --all-values`.
    pub(crate) fn needs_new_pods(&self) -> bool {
        if let Self::NoEligiblePods { reasons, .. } = self {
            let is_best_effort = |reason: &IneligibleReason| {
                matches!(reason, IneligibleReason::QosWouldChange { from: "BestEffort", .. })
            };
            return reasons.iter().any(|(_, _, reason)| is_best_effort(reason));
        }
        matches!(self, Self::Irreversible(IrreversibleChange::AddsKey { key, .. }) if !key.is_limit())
            || matches!(self, Self::NotResizable(_) | Self::OperatorManaged { .. })
    }

    /// Whether lowering the values of another workload could remove this refusal.
    pub(crate) fn is_lack_of_room(&self) -> bool {
        matches!(self, Self::QuotaExceeded { .. } | Self::WouldPreempt { .. })
            || matches!(self, Self::DryRunRejected { reason, .. } if matches!(**reason, IneligibleReason::ResourceQuota { .. }))
    }
}
