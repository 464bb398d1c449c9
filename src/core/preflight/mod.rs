//! Preflight rules: whether a run may start, its warnings, and its first journal entries. The engine gathers the
//! inputs.
//!
//! Start with [`PreflightReport`], which has those inputs, and `error`, which lists the refusals.

mod analysis;
pub(crate) mod argo;
mod autoscaling;
pub(crate) mod branch;
pub mod capacity;
pub(crate) mod consent;
pub(crate) mod default_checks;
pub(crate) mod eligibility;
pub(crate) mod error;
pub(crate) mod hand_resize;
pub(crate) mod hazards;
pub(crate) mod in_place;
pub(crate) mod limit_range;
mod nature;
pub(crate) mod next_pod;

pub(crate) mod oom_raise;
pub(crate) mod operator;
pub mod plan;
pub(crate) mod recommender;
pub(crate) mod refusals;
pub mod request;
mod rescue;
mod restoration;
pub(crate) mod reversibility;
mod run_hazards;
pub(crate) mod runtime;
pub(crate) mod safety;
mod selection;
pub(crate) mod start_decision;
pub(crate) mod startup;
pub(crate) mod taken_back;
pub(crate) mod throttle_raise;
mod usage;
pub(crate) mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;

use self::branch::values::BranchValues;
use self::capacity::node_autoscaler::NodeAutoscaler;
use self::capacity::preemption::{self, Preemption, unresolved_shortages};
use self::capacity::{NodeCapacity, QuotaUsage, Shortage, over_quota, rollback_capacity_warning};
use self::error::{EvictionFallbackError, PreflightError, StartupCheckError};
use self::next_pod::NextPod;
use self::plan::Plan;
use self::refusals::{persist_error, plan_error, stale_template_error};
use self::request::Request;
use self::safety::{SafetyChecks, added_check, needs_startup_check};
pub use self::start_decision::first_entries;
use self::start_decision::{StartDecision, decide_start, denied_error};
use super::analysis::measurement::gate::ServerTiming;
use super::analysis::policy::AnalysisPolicy;
use super::model::recommendation::Recommendation;
use super::model::recommendation::revision::Revision;
use super::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::analysis::caveat::Gap;
use crate::core::analysis::usage::UsageHistory;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::record::journal::{Confirmed, Record, RunStarted, RunTask};
use crate::core::record::persist::{Persist, TemplateResources};
use crate::core::record::run::policy::Policy;
use crate::core::record::startup::StartupMode;

/// A recommendation with resolved settings: flags override the file, and the file overrides the defaults.
#[derive(Clone, Debug)]
pub struct RunSpec {
    pub recommendation: Recommendation,
    pub policy: Policy,
    /// The user has set the steps, the pause or an analysis.
    pub has_explicit_pace: bool,
    /// Neither `--verify`, in any form, nor `--force` is given.
    pub wants_default_checks: bool,
    /// The file, URL or object that the recommendation came from.
    pub origin: String,
    /// With `--from git`, what the recommendation was derived from.
    pub branch: Option<Arc<BranchValues>>,
    pub request: Request,
}

/// The preflight's findings. Fields that this run does not need are empty.
#[derive(Debug)]
pub struct PreflightReport {
    pub workload: WorkloadView,
    pub plan: Plan,
    pub record: Record,
    /// When the pods and the record were read.
    pub at: Timestamp,
    pub dry_runs: Vec<DryRunResult>,
    pub nodes: Vec<NodeCapacity>,
    pub quotas: Vec<QuotaUsage>,
    /// Heap settings of the containers whose memory limit changes.
    pub heap_checks: Vec<runtime::HeapCheck>,
    pub oversized_volumes: BTreeSet<runtime::OversizedVolumes>,
    /// What makes the run's decreases dangerous.
    pub hazards: Vec<hazards::Hazard>,
    /// The containers that exceed their new memory limit only by page cache.
    pub page_cache: BTreeSet<String>,
    /// Today's amounts, which a new run records.
    pub confirmed: Confirmed,
    /// Set if no node can hold one more pod after the run.
    pub surge_warning: Option<String>,
    /// A node autoscaler that was detected from the cluster rather than from a node.
    pub node_autoscaler: Option<NodeAutoscaler>,
    /// The API server's minor version.
    pub server_minor: u32,
    pub missing_permissions: Vec<MissingPermissions>,
    /// From the metrics API for a cut, and from Prometheus for an analysis.
    pub usage: CurrentUsage,
    /// The HPAs could not be listed.
    pub has_unknown_hpas: bool,
    /// Usage history, if requested.
    pub usage_history: Vec<UsageHistory>,
    /// Only with `--persist`.
    pub persist: Option<PersistPreflight>,
    pub next_pod: NextPod,
    pub safety: SafetyChecks,
    /// Prometheus's scrape interval and clock skew, or why the analysis cannot run.
    pub analysis_check: Result<Option<ServerTiming>, PreflightError>,
    /// The analysis settings with the discovered Prometheus and the evaluators that `auto` selected.
    pub resolved_analysis: Option<AnalysisPolicy>,
    /// The startup check that `--verify` or the default chose.
    pub chosen_startup: Option<StartupMode>,
    /// What the run cannot check.
    pub not_checked: Vec<Gap>,
    /// What preflight chose on the user's behalf.
    pub notices: Vec<String>,
    /// The index of the notice that names the evaluators.
    pub evaluator_notice: Option<usize>,
    pub input_warnings: Vec<String>,
}

/// The server-side dry run of one pod's resize, which stands for all pods with the same resources and changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DryRunResult {
    pub pod: Box<str>,
    /// Indices into the plan, starting with that of `pod`.
    pub pods: Vec<usize>,
    pub response: ResizePatchResult,
}

/// Missing RBAC permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissingPermissions {
    pub needed_for: PermissionPurpose,
    pub namespace: String,
    /// For example `patch pods/resize`.
    pub permissions: Vec<String>,
    /// The YAML that grants them.
    pub rbac_manifest: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PermissionPurpose {
    /// Running a rollout, including any requested evictions.
    Run,
    Persist {
        mode: Persist,
        workload: WorkloadRef,
    },
    /// Changing the template without replacing pods.
    Adopt,
    /// Reading the PDBs of a pod that would restart. `message` is the API server's.
    Budgets {
        pod: Box<str>,
        message: String,
    },
}

/// Whether pods that are created after the run can get the values.
#[derive(Clone, PartialEq, Debug)]
pub struct PersistPreflight {
    pub template: TemplateResources,
    /// Why the template cannot be changed without replacing pods.
    pub adopt_error: Option<PreflightError>,
}

impl RunSpec {
    pub fn revision(&self) -> Revision {
        Revision::of(&self.recommendation)
    }
}

impl PreflightReport {
    pub(crate) fn start_decision(&self, spec: &RunSpec) -> StartDecision<'_> {
        decide_start(&self.record, &spec.revision())
    }

    /// Whether a new run would start, as opposed to resuming one.
    pub(crate) fn starts_new_run(&self, spec: &RunSpec) -> bool {
        self.has_work(spec) && !self.is_resumed(spec)
    }

    /// Whether a run of this revision is active. It passed preflight when it started.
    pub(crate) fn is_resumed(&self, spec: &RunSpec) -> bool {
        matches!(self.start_decision(spec), StartDecision::Resume(_))
    }

    /// Whether to check that the values can be adopted. Skipped if an interrupted adoption still holds the workload,
    /// because the new run releases that hold.
    pub(crate) fn needs_adopt_check(&self, spec: &RunSpec) -> bool {
        spec.policy.persist == Persist::Adopt && self.record.active().is_none_or(|run| run.adoption.is_none())
    }

    /// A pod that the resize would restart, if any. Its PodDisruptionBudget must allow the restart.
    pub(crate) fn restarting_pod(&self) -> Option<Box<str>> {
        self.plan.eligible().find(|(_, eligible)| !eligible.restarts.is_empty()).map(|(pod, _)| pod.name.clone())
    }

    /// Whether a run would do anything.
    pub(crate) fn has_work(&self, spec: &RunSpec) -> bool {
        let is_persisted = match spec.policy.persist {
            Persist::None => true,
            Persist::Adopt => self.workload.new_pods_have(spec.recommendation.containers()),
            Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => {
                let persistence = self.record.compacted.persistence.as_ref();
                persistence.is_some_and(|persisted| persisted.revision == spec.revision()) && !self.safety.lacks_policy
            }
        };
        match self.start_decision(spec) {
            StartDecision::Resume(_) | StartDecision::Supersede(_) => true,
            StartDecision::Start | StartDecision::Denied(_) => {
                self.plan.has_changes()
                    || !is_persisted
                    || self.safety.accepts_template
                    || (self.safety.needs_validation && self.plan.eligible().next().is_some())
                    || needs_startup_check(&self.record, spec)
                    || self.needs_analysis(spec)
            }
        }
    }

    /// Why the run may not start, most relevant first.
    pub fn errors(&self, spec: &RunSpec) -> Vec<PreflightError> {
        let reference = &self.workload.reference;
        let mut errors = Vec::from_iter(self.safety.branch_refusal.clone());
        errors.extend(self.conflict_errors(spec));
        match self.start_decision(spec) {
            // A resumed run passed preflight when it started.
            StartDecision::Resume(run) => {
                if let Some(flag) = added_check(&spec.policy, run).filter(|_| !run.is_rolling_back()) {
                    errors.push(PreflightError::StartupCheck(StartupCheckError::StartupCheckNotRecorded {
                        workload: reference.clone(),
                        run: run.started.run,
                        flag,
                    }));
                }
            }
            StartDecision::Denied(denial) => {
                // The `--force` that known harm suggests would not lift the denial.
                let harm = errors.iter().position(|error| error.forced().is_some());
                let denied = denied_error(denial, reference, &spec.revision(), spec.recommendation.containers());
                errors.insert(harm.unwrap_or(errors.len()), denied);
            }
            StartDecision::Start | StartDecision::Supersede(_) => {
                errors.extend(self.safety.errors(&self.record, spec));
                errors.extend(plan_error(&self.plan, spec));
            }
        }
        if self.has_work(spec) {
            errors.extend(self.capacity_errors(spec));
            errors.extend(self.dry_run_rejections().next().map(|(dry_run, reason)| PreflightError::DryRunRejected {
                workload: reference.clone(),
                target: spec.recommendation.containers().clone(),
                pod: dry_run.pod.clone(),
                reason: Box::new(reason),
            }));
            let missing = self.missing_permissions.iter().cloned().map(Box::new);
            errors.extend(missing.map(PreflightError::MissingPermissions));
            errors.extend(self.last_step_error(spec));
            errors.extend(self.persist.as_ref().and_then(|checked| persist_error(reference, checked, &self.next_pod)));
            errors.extend(self.analysis_check.as_ref().err().cloned());
        }
        errors
    }

    /// `adopt` changes the template of all pods, so the last step must include them all.
    fn last_step_error(&self, spec: &RunSpec) -> Option<PreflightError> {
        let eligible = self.plan.eligible().count();
        let selected = spec.policy.steps.shares().last().map_or(eligible, |share| share.of(eligible));
        let is_incomplete = spec.policy.persist == Persist::Adopt && selected < eligible;
        is_incomplete.then_some(PreflightError::LastStepIncomplete { selected, eligible })
    }

    /// Conflicts with operators, Argo Rollouts, hazards and usage history. A resumed run is not checked again.
    pub(crate) fn conflict_errors(&self, spec: &RunSpec) -> Vec<PreflightError> {
        let is_no_op = !self.has_work(spec) && !self.plan.pods.is_empty();
        if self.is_resumed(spec) || is_no_op {
            return Vec::new();
        }
        let reference = &self.workload.reference;
        operator::operator_managed_error(&self.workload)
            .into_iter()
            .chain(argo::update_in_progress(reference, &self.plan))
            .chain(argo::unsupported_persistence(reference, spec.policy.persist))
            .chain(self.hazard_error(spec))
            .chain(self.history_errors(spec))
            .collect()
    }

    /// Quota, preemption and eviction errors, which a dry run of single pods does not reveal.
    pub(crate) fn capacity_errors(&self, spec: &RunSpec) -> Vec<PreflightError> {
        let reference = &self.workload.reference;
        let quota = over_quota(&self.plan.pod_resizes(), &self.quotas).into_iter().next().map(Box::new);
        let quota = quota.map(|shortage| PreflightError::QuotaExceeded { workload: reference.clone(), shortage });
        let preemption = self.preemption().filter(|_| !spec.policy.allow_preemption);
        let preemption =
            preemption.map(|victims| PreflightError::WouldPreempt { workload: reference.clone(), victims });
        [quota, preemption, self.eviction_error(spec)].into_iter().flatten().collect()
    }

    /// The pods that the scheduler would preempt, if any.
    fn preemption(&self) -> Option<Preemption> {
        if self.can_preempt() { preemption::predict_preemption(&self.plan.pod_resizes(), &self.nodes) } else { None }
    }

    /// Whether the scheduler preempts pods for a resize.
    const fn can_preempt(&self) -> bool {
        self.server_minor >= preemption::RESIZE_PREEMPTION_SINCE
    }

    /// Whether a node of the pods is nearly full, or may be.
    pub(crate) fn has_full_node(&self) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(NodeCapacity::may_be_nearly_full)
    }

    /// A warning that other pods may take the capacity that a rollback needs.
    pub(crate) fn rollback_warning(&self) -> Option<String> {
        rollback_capacity_warning(&self.plan.pod_resizes(), self.can_preempt())
    }

    /// The dry run's permanent rejections. Insufficient node capacity is excluded: the canary step detects it and
    /// denies the revision.
    pub(crate) fn dry_run_rejections(&self) -> impl Iterator<Item = (&DryRunResult, IneligibleReason)> {
        self.dry_runs.iter().filter_map(|dry_run| match &dry_run.response {
            ResizePatchResult::NamespaceLimit { message } | ResizePatchResult::Refused { message } => {
                Some((dry_run, IneligibleReason::from_admission_message(message)))
            }
            ResizePatchResult::Mutated { message } => {
                Some((dry_run, IneligibleReason::Mutated { words: message.clone() }))
            }
            ResizePatchResult::Accepted
            | ResizePatchResult::NodeCapacity { .. }
            | ResizePatchResult::Forbidden { .. }
            | ResizePatchResult::Gone
            | ResizePatchResult::Throttled { .. }
            | ResizePatchResult::Retryable { .. }
            | ResizePatchResult::Lost { .. } => None,
        })
    }

    /// Nodes that lack the capacity to resize all their pods.
    pub(crate) fn shortages(&self) -> Vec<Shortage> {
        unresolved_shortages(&self.plan.pod_resizes(), &self.nodes, self.can_preempt())
    }

    /// An evicted pod is recreated from the template, so eviction only helps if the template has the values.
    fn eviction_error(&self, spec: &RunSpec) -> Option<PreflightError> {
        let reference = &self.workload.reference;
        if !spec.policy.evicts() {
            None
        } else if reference.kind.runs_per_node() {
            Some(PreflightError::EvictionFallback(EvictionFallbackError::EvictsDaemonSetPod(reference.clone())))
        } else if reference.kind.runs_to_completion() {
            Some(PreflightError::EvictionFallback(EvictionFallbackError::EvictsJobPod(reference.clone())))
        } else if self.workload.new_pods_have(spec.recommendation.containers()) {
            None
        } else {
            stale_template_error(&self.workload).or_else(|| {
                Some(PreflightError::EvictionFallback(EvictionFallbackError::TemplateLacksValues(reference.clone())))
            })
        }
    }

    /// The run's first entry. [`first_entries`] sets its number and what it supersedes, which are only known under the
    /// lease.
    pub(crate) fn run_started_entry(&self, spec: &RunSpec, reason: Option<String>, version: &str) -> RunStarted {
        let mut template = self.workload.template.clone();
        template.retain(|name, _| spec.recommendation.containers().contains_key(name));
        RunStarted {
            run: 0,
            revision: spec.revision(),
            workload_uid: self.workload.uid.clone(),
            target: spec.recommendation.containers().clone(),
            template,
            policy: self.policy(spec).for_record(),
            eligible: self.plan.eligible().count(),
            reason,
            origin: spec.origin.clone(),
            supersedes: None,
            reference: self.reference(spec),
            metrics: self.analysis_check.as_ref().ok().copied().flatten(),
            // Before the run, a shrinking heap is a warning.
            not_checked: self.not_checked.iter().cloned().chain(runtime::heap_gaps(&self.heap_checks)).collect(),
            history: self.usage_history.clone(),
            has_pod_level_resources: !self.workload.pod_level.is_empty(),
            restarting: self.safety.restarting.clone(),
            crash_looping: self.safety.crash_looping.clone(),
            rescue: self.safety.rescue.clone(),
            overruled: self.safety.overruled.clone(),
            resized_by_hand: self.safety.by_hand.values.clone(),
            not_admitted: self.next_pod.objection.as_ref().map(ToString::to_string),
            task: RunTask::Rollout,
            unwell_pods: self.plan.unwell_pods,
            limits_fit_usage: self.limits_fit_usage(spec),
            confirmed: Some(self.confirmed.clone()),
            judgement: self.judgement(),
            keeps_superseded: false,
            kept: Vec::new(),
            replaced_queries: Vec::new(),
            contested_nodes: BTreeSet::new(),
            job: None,
            known_rollback: None,
            template_revisions: self.record.new_revisions_of(&self.workload),
            version: version.to_owned(),
        }
    }
}

/// Whether persisting through admission policies with these settings needs permissions on `resource`. Of the workload
/// resources, only that of `kind` is needed.
pub(crate) fn persistence_uses(policy: &Policy, kind: WorkloadKind, resource: &str, is_namespaced: bool) -> bool {
    match resource {
        "pods" => policy.persist == Persist::Pods,
        _ if resource.starts_with("validating") => policy.persist_warn,
        _ => !is_namespaced || resource == kind.plural(),
    }
}

#[cfg(test)]
mod tests;
