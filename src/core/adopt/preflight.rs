//! Preflight rules of an adoption: which values may be adopted, when it is refused, and what to warn about.

use jiff::Timestamp;

use super::snapshot::WorkloadSnapshot;
use super::{AdoptionPlan, plan_adoption, with_live_requests};
use crate::core::journal::{Record, RecordedPod, Run, RunStarted, Stage, outcome_name};
use crate::core::model::managed_by::ManagedBy;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, format_values, restrict_to_keys};
use crate::core::model::revision::Revision;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::persist::values::{RunValues, drop_injected, values_to_keep};
use crate::core::persist::with_earlier_values;
use crate::core::preflight::eligibility::Eligible;
use crate::core::preflight::error::{AdoptionError, PreflightError, ValuesError};
use crate::core::preflight::operator::owner_error;
use crate::core::preflight::plan::{Plan, PodPlan};
use crate::core::preflight::recommender::injected;
use crate::core::run::outcome::RunOutcome;
use crate::core::run::policy::Policy;

/// The values that all pods of a workload had when its last run ended.
#[derive(Clone, PartialEq, Debug)]
pub struct AdoptableValues {
    /// The values that the run set, or that its rollback restored.
    pub target: ContainerResources,
    /// `target`, plus the values that earlier runs left on the same containers.
    pub target_with_earlier_values: ContainerResources,
    pub revision: Revision,
    /// The number of the last run.
    pub run: u32,
    /// Whether the run ended with the values in the template.
    pub ended_as_persisted: bool,
    /// Set if the run was rolled back: the new run to record for the restored values.
    pub new_run: Option<Box<RunStarted>>,
}

impl AdoptableValues {
    /// Refuses values that are denied or overtaken, and drops those of earlier runs that are overtaken.
    pub(crate) fn still_current(&self, record: &Record, workload: &WorkloadView) -> Result<Self, ValuesError> {
        let (revision, target, with_earlier) = (&self.revision, &self.target, &self.target_with_earlier_values);
        let values = RunValues { run: self.run, revision, target, with_earlier };
        let target_with_earlier_values = values_to_keep(record, &workload.reference, values, &workload.template)?;
        Ok(Self { target_with_earlier_values, ..self.clone() })
    }

    /// The part of the values that the template gets, and a note if injected containers are left out.
    pub(crate) fn for_template<'a>(
        &self,
        record: &Record,
        workload: &WorkloadView,
        pods: impl Iterator<Item = &'a PodView>,
    ) -> Result<(Self, Option<String>), ValuesError> {
        let mut kept = self.still_current(record, workload)?;
        let note = drop_injected(&workload.reference, &mut kept.target, &injected(&workload.template, pods))?;
        kept.target_with_earlier_values.retain(|name, _| kept.target.contains_key(name));
        Ok((kept, note))
    }
}

/// The values that may be adopted now.
pub fn adoptable_values(record: &Record, workload: &WorkloadRef) -> Result<AdoptableValues, PreflightError> {
    let refuse = |error| Err(PreflightError::Adoption(error));
    let Some(run) = &record.run else { return refuse(AdoptionError::NoValidatedRun(workload.clone())) };
    let (number, started) = (run.started.run, &run.started);
    let Stage::Ended { outcome, .. } = &run.stage else {
        return refuse(AdoptionError::RunUnfinished { workload: workload.clone(), run: number });
    };
    let (target, revision) = (started.target.clone(), started.revision.clone());
    let ended_as_persisted = *outcome == RunOutcome::Persisted;
    let target_with_earlier_values =
        with_earlier_values(&target, &run.distinct_baselines(), &record.values_left_on_pods());
    let adoptable = AdoptableValues {
        target,
        target_with_earlier_values,
        revision,
        run: number,
        ended_as_persisted,
        new_run: None,
    };
    if outcome.is_validated() {
        return Ok(adoptable);
    }
    let restored = matches!(outcome, RunOutcome::RolledBack { .. }).then(|| restored_values(run, record)).flatten();
    if let Some(values) = &restored
        && let Some(unvalidated_run) = record.aborted_run_that_set(values)
    {
        let (workload, values) = (workload.clone(), values.clone());
        return refuse(AdoptionError::RestoredValuesNotValidated { workload, run: unvalidated_run, values });
    }
    let recommendation = restored.and_then(|target| Recommendation::new(workload.clone(), target).ok());
    let Some(recommendation) = recommendation else {
        let outcome = outcome_name(outcome);
        return refuse(AdoptionError::RunNotValidated { workload: workload.clone(), run: number, outcome });
    };
    let (target, revision) = (recommendation.containers().clone(), Revision::of(&recommendation));
    let new_run = RunStarted {
        run: record.next_run_number(),
        revision: revision.clone(),
        target: target.clone(),
        policy: Policy::default(),
        reason: None,
        origin: format!("what run {number} was undone to"),
        supersedes: None,
        metrics: None,
        history: Vec::new(),
        reference: None,
        has_pod_level_resources: false,
        job: None,
        not_checked: Vec::new(),
        ..started.clone()
    };
    Ok(AdoptableValues {
        target_with_earlier_values: target.clone(),
        target,
        revision,
        new_run: Some(Box::new(new_run)),
        ..adoptable
    })
}

/// The values that a rollback restored, for the keys that this run or earlier ones changed. `None` if the pods differ.
fn restored_values(run: &Run, record: &Record) -> Option<ContainerResources> {
    let baselines = run.distinct_baselines();
    let restored = restrict_to_keys(baselines.first()?, &run.started.target);
    let is_uniform = baselines.iter().all(|baseline| restrict_to_keys(baseline, &run.started.target) == restored);
    let has_all_containers = restored.keys().eq(run.started.target.keys());
    (is_uniform && has_all_containers)
        .then(|| with_earlier_values(&restored, &baselines, &record.values_left_on_pods()))
}

/// Whether the pod was created after the last run started, and was not part of its steps.
pub(crate) fn is_created_since(record: &Record, pod: &PodView) -> bool {
    record.run.as_ref().is_some_and(|run| {
        run.pods.get(&pod.uid).is_none_or(RecordedPod::was_restored_by_adoption)
            && pod.created_at.is_some_and(|at| at.as_second() >= run.at.as_second())
    })
}

/// The number of pods that were created since the run and have to be resized first. Any other pod without the values is
/// an error: it would count as up to date and keep its old values.
pub(crate) fn count_pods_to_resize(
    plan: &Plan,
    workload: &WorkloadRef,
    adoptable: &AdoptableValues,
    is_new: impl Fn(&PodUid) -> bool,
) -> Result<usize, PreflightError> {
    let outdated = plan.eligible().filter(|(_, eligible)| !eligible.at_target || eligible.is_pending);
    // The reopened run sets only `target`, so it cannot give a new pod the values of earlier runs.
    let is_resizable = |(pod, eligible): &(&PodPlan, &Eligible)| {
        is_new(&pod.uid) && !eligible.is_pending && adoptable.target_with_earlier_values == adoptable.target
    };
    let (resizable, blocking): (Vec<_>, Vec<_>) = outdated.partition(is_resizable);
    let ineligible = plan.ineligible().map(|(pod, reason)| (pod, Some(reason)));
    let mut lacking = blocking.iter().map(|(pod, _)| (*pod, None)).chain(ineligible);
    let Some((pod, reason)) = lacking.next() else { return Ok(resizable.len()) };
    Err(PreflightError::Adoption(AdoptionError::PodsLackValues {
        workload: workload.clone(),
        values: adoptable.target_with_earlier_values.clone(),
        pod: pod.name.clone(),
        reason: reason.cloned().map(Box::new),
        count: 1 + lacking.count(),
    }))
}

/// Warnings for a hold that waits for another tool: requests that the manifest must also set, and suspended
/// autoscaling.
pub(super) fn hold_warnings(workload: &WorkloadView, values: &ContainerResources, pods: &[PodView]) -> Vec<String> {
    let required = with_live_requests(values.clone(), &workload.template, pods.iter().filter(|pod| workload.owns(pod)));
    let requests_warning = (required != *values).then(|| {
        format!(
            "a missing request defaults to the limit, so the pods are kept only if the manifest sets {}",
            format_values(&required)
        )
    });
    let scaling_warning = workload.reference.kind.is_argo_rollout().then(|| {
        "Argo Rollouts does not scale a paused Rollout, so autoscaling stops until the manifest is applied".to_owned()
    });
    requests_warning.into_iter().chain(scaling_warning).collect()
}

/// Why the workload cannot be adopted. `until` is set if another tool applies the manifest.
pub(crate) fn check_workload(
    snapshot: &WorkloadSnapshot,
    workload: &WorkloadRef,
    target: &ContainerResources,
    until: Option<Timestamp>,
) -> Option<PreflightError> {
    let template = snapshot.template();
    if let Some(error) = template.as_ref().and_then(|template| owner_error(template.owner.as_ref()?, workload)) {
        return Some(error);
    }
    let workload = workload.clone();
    let owner = template.as_ref().and_then(|template| template.owner.as_ref()).filter(|owner| owner.decides_template());
    let owner = owner.map(ToString::to_string);
    let managed_by = template.and_then(|template| template.managed_by).filter(|_| until.is_none());
    let error = if let Some(managed_by) = managed_by {
        AdoptionError::ManagedByTool { workload, managed_by, owner }
    } else if let Some(field) = until.and_then(|_| snapshot.hold_field_in_manifest()) {
        AdoptionError::ManifestSetsHoldField { workload, field }
    } else if let AdoptionPlan::Refused(reason) = plan_adoption(snapshot, target, until) {
        AdoptionError::AdoptionRefused { workload, reason }
    } else {
        return None;
    };
    Some(PreflightError::Adoption(error))
}

/// A warning that Flux would end the hold early. `manager` is kapr's field manager.
pub(crate) fn early_release_warning(workload: &WorkloadView, manager: &str) -> Option<String> {
    (workload.managed_by == Some(ManagedBy::Flux) && manager.starts_with("kubectl")).then(|| {
        format!(
            "Flux reverts what field manager {manager:?} writes to {}, which replaces its pods: choose a \
             --field-manager that does not start with kubectl",
            workload.reference
        )
    })
}
