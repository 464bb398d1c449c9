//! Preflight errors: why a command may not start. Nothing has been changed. `render` has their messages and hints.

use super::MissingPermissions;
use super::capacity::Shortage;
use super::capacity::preemption::Preemption;
use super::ineligible::IneligibleReason;
use super::reversibility::IrreversibleChange;
use super::runtime;
use crate::core::evidence::recheck::UnhealthyPod;
use crate::core::journal::Denial;
use crate::core::model::resources::ContainerResources;
use crate::core::model::revision::Revision;
use crate::core::model::workload::WorkloadRef;
use crate::core::persist::owner::ResourceSource;
use crate::core::persist::{ManagedBy, Persist};
use crate::core::startup::preflight::TrialBlocker;

#[derive(Clone, PartialEq, Debug)]
pub enum PreflightError {
    NamespaceNotFound(String),
    WorkloadNotFound(WorkloadRef),
    MissingPermissions(Box<MissingPermissions>),
    /// RBAC rejected the dry run, with this message.
    ResizeForbidden(String),
    Denied {
        workload: WorkloadRef,
        revision: Revision,
        denial: Box<Denial>,
    },
    /// `reasons` has the first pod and the number of pods for each distinct reason.
    NoEligiblePods {
        workload: WorkloadRef,
        reasons: Vec<(Box<str>, usize, IneligibleReason)>,
    },
    Irreversible(IrreversibleChange),
    DryRunRejected {
        workload: WorkloadRef,
        target: ContainerResources,
        pod: Box<str>,
        reason: Box<IneligibleReason>,
    },
    QuotaExceeded {
        workload: WorkloadRef,
        shortage: Box<Shortage>,
    },
    WouldPreempt {
        workload: WorkloadRef,
        victims: Preemption,
    },
    /// A container would restart, and a PodDisruptionBudget never allows that.
    RestartBlocked {
        pod: Box<str>,
        reason: String,
    },
    HeapExceedsLimit {
        workload: WorkloadRef,
        runtime: Box<runtime::HeapCheck>,
    },
    /// `--require-history` found usage above the memory limit, or too little data.
    HistoryRisk {
        workload: WorkloadRef,
        container: String,
        finding: String,
        exceeds_memory_limit: bool,
    },
    /// No Prometheus is configured, and discovery found none to use, for `reason`. `candidates` has the flags for each
    /// Service.
    PrometheusNotConfigured {
        needed_by: String,
        reason: String,
        candidates: Vec<String>,
    },
    /// Prometheus cannot be reached or queried, for this reason.
    MetricsUnavailable(String),
    /// The analysis could not reach a verdict, for this reason.
    AnalysisUnusable(String),

    /// The API server, at `version`, does not serve `MutatingAdmissionPolicy`.
    PersistUnsupported {
        workload: WorkloadRef,
        version: String,
    },
    NotPersistable {
        workload: WorkloadRef,
        reason: String,
    },
    NewPodsRejected {
        workload: WorkloadRef,
        message: String,
    },
    /// `--persist=adopt` cannot work, for the reason that `adopt` would give.
    NotAdoptable(Box<Self>),
    /// `--persist=adopt` with steps that do not select every pod.
    LastStepIncomplete {
        selected: usize,
        eligible: usize,
    },
    /// Pods have crashed at the validated values.
    UnhealthyPods {
        workload: WorkloadRef,
        pods: Vec<UnhealthyPod>,
        can_roll_back: bool,
    },

    /// An operator sets the workload's resources. `reason` continues a sentence that starts with the workload.
    OperatorManaged {
        workload: WorkloadRef,
        reason: String,
    },
    /// The resource type on the command line is an operator's custom resource.
    OperatorManagedType {
        kind: &'static str,
        name: String,
        source: ResourceSource,
    },
    ArgoUpdateInProgress(WorkloadRef),
    ArgoPersistUnsupported {
        workload: WorkloadRef,
        mode: Persist,
    },

    Adoption(AdoptionError),
    EvictionFallback(EvictionFallbackError),
    StartupCheck(StartupCheckError),
}

/// Why the values cannot be adopted into the pod template.
#[derive(Clone, PartialEq, Debug)]
pub enum AdoptionError {
    NoValidatedRun(WorkloadRef),
    RunUnfinished {
        workload: WorkloadRef,
        run: u32,
    },
    RunNotValidated {
        workload: WorkloadRef,
        run: u32,
        outcome: &'static str,
    },
    /// A rollback restored the values of this earlier, aborted run.
    RestoredValuesNotValidated {
        workload: WorkloadRef,
        run: u32,
        values: ContainerResources,
    },
    /// `count` pods lack the values. `pod` is the first, with its reason if it is ineligible.
    PodsLackValues {
        workload: WorkloadRef,
        values: ContainerResources,
        pod: Box<str>,
        reason: Option<Box<IneligibleReason>>,
        count: usize,
    },
    /// The next sync or upgrade would revert an adoption.
    ManagedByTool {
        workload: WorkloadRef,
        managed_by: ManagedBy,
    },
    ManifestSetsHoldField {
        workload: WorkloadRef,
        field: &'static str,
    },
    /// `reason` continues a sentence that starts with the workload.
    AdoptionRefused {
        workload: WorkloadRef,
        reason: String,
    },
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
    TrialPodUnsafe {
        workload: WorkloadRef,
        reason: TrialBlocker,
    },
    ReplaceRequiresAdopt,
    /// `--verify-startup` was added to the command that resumes a run, which keeps its recorded settings.
    StartupCheckNotRecorded {
        workload: WorkloadRef,
        run: u32,
    },
    /// The PodDisruptionBudget allows no eviction for `--verify-startup=replace`.
    ReplaceBlocked {
        workload: WorkloadRef,
        budget: String,
    },
}
