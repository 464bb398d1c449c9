//! The preflight checks of an adoption.

use jiff::Timestamp;

use super::hazards::{AdoptionHazards, ChoosePrometheus};
use crate::cluster::ClusterError;
use crate::cluster::adopt::WriteOutcome;
use crate::cluster::gitops::installed_release;
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::preflight::PermissionPurpose;
use crate::core::preflight::error::{AdoptionError, PreflightError};
use crate::core::preflight::hazards::describe_kept;
use crate::core::preflight::next_pod::{AdmissionObjection, TemplateChange};
use crate::core::record::journal::Run;
use crate::core::record::standing::WorkloadFacts;
use crate::core::record::startup::StartupMode;
use crate::core::rollout::adopt::helm;
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::core::rollout::adopt::preflight as adoption;
use crate::core::rollout::adopt::{Adoptable, AdoptionPlan, WorkloadSnapshot, dry_run_writes, plan_adoption};
use crate::engine::hazards::Subject;
use crate::engine::preflight::{PreflightFailure, PreflightRunner};

/// How a workload of `adopt` was selected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Selected {
    /// By a label or a file.
    Implicitly,
    /// By its name, in a file or in several clusters.
    ByNameIfRun,
    ByName,
}

pub(crate) enum AdoptionCheck {
    Ready(Box<Adoptable>),
    /// It is not held, and need not be. `lacks_values` is set if its template lacks values that stand.
    LeftOut {
        reason: Option<Hint>,
        lacks_values: bool,
    },
    /// All that is left of its undo is to lower values that must stay, for this reason.
    KeepsValues(String),
    /// It needs no new hold, but an earlier command has not ended its own, so a deploy may not reach the pods.
    StillHeld,
    /// It cannot be held for this reason, and the deploy finishes its undo all the same.
    Restarted {
        reason: Hint,
        values: ContainerResources,
    },
}

impl PreflightRunner<'_> {
    /// Runs the preflight checks of the `adopt` command. A refusal ends that command, so only a workload that needs a hold
    /// is refused, or a named one with nothing to keep or without a deploy. `left_out` has values that the manifest lacks.
    pub(crate) async fn check_adoption(
        &self,
        reference: &WorkloadRef,
        options: AdoptOptions,
        selected: Selected,
        left_out: &ContainerResources,
        prometheus: ChoosePrometheus<'_>,
    ) -> Result<AdoptionCheck, PreflightFailure> {
        self.require_adopt_permissions(reference).await?;
        self.require_startup_permissions(&reference.namespace, options.verify_startup).await?;
        let workload = self.workload(reference).await?;
        let (journal, pods) = tokio::join!(self.open(&workload), self.cluster.cached_pods(&workload));
        let record = journal?.record;
        let pods = pods?;
        let standing = WorkloadFacts::of(&workload, &pods, &record).into_standing();
        let standing = if selected == Selected::Implicitly { standing } else { standing.revived(&record) };
        let standing = standing.without(left_out).for_template(&workload.template);
        let (has_values, is_named) = (!standing.values().is_empty(), selected == Selected::ByName);
        let is_still_held = record.active().is_some_and(Run::may_hold_workload);
        if !has_values && !is_named && !is_still_held {
            let reason = standing.last_lapse().map(|lapse| lapse.to_string().into());
            return Ok(AdoptionCheck::LeftOut { reason, lacks_values: false });
        }
        let subject = Subject::new(&workload, &pods, &record);
        let hazards = Box::pin(self.adoption_hazards(&subject, &standing, options, prometheus)).await;
        let standing = standing.keeping(&hazards.kept);
        if let Some(reason) =
            describe_kept(&hazards.kept).filter(|_| standing.missing_from(&workload.template).is_empty())
        {
            return Ok(AdoptionCheck::KeepsValues(reason));
        }

        let lacks_values = !standing.missing_from(&workload.template).is_empty();
        let is_deploy = options.hold_timeout.is_some() && options.verify_startup.is_none();
        let is_optional = !standing.needs_hold(&workload, &pods) && (!is_named || (is_deploy && has_values));
        let change = TemplateChange::new(&workload, &pods, &standing, &ContainerResources::new());
        let next_pod = self.require_next_pod(&workload, &change).await?;
        let checked = match refusal(reference, next_pod.objection, &hazards).map(PreflightFailure::Refused) {
            // The manifest would bring the values, whether the workload is held or not.
            Some(refusal) if options.hold_timeout.is_some() => return Err(refusal),
            Some(refusal) => Err(refusal),
            None => {
                let now = self.clock.now();
                match Adoptable::check(workload.clone(), &record, &standing, &pods, options, self.version.minor, now) {
                    Ok(mut adoptable) => {
                        adoptable.add_warnings(next_pod.not_checked);
                        adoptable.add_hazards(hazards.all, hazards.warnings, &hazards.kept);
                        self.check_template(adoptable, &pods, options).await
                    }
                    Err(error) => Err(PreflightFailure::Refused(error)),
                }
            }
        };
        match checked {
            Err(PreflightFailure::Refused(_)) if is_optional && is_still_held => Ok(AdoptionCheck::StillHeld),
            Err(PreflightFailure::Refused(error)) if is_deploy && standing.is_undoing && record.active().is_none() => {
                Ok(AdoptionCheck::Restarted { reason: Hint::from(&error), values: standing.values() })
            }
            Err(PreflightFailure::Refused(error)) if is_optional => {
                let lacks_values = lacks_values || options.verify_startup.is_some();
                Ok(AdoptionCheck::LeftOut { reason: Some(Hint::from(&error)), lacks_values })
            }
            result => result.map(|adoptable| AdoptionCheck::Ready(Box::new(adoptable))),
        }
    }

    pub(crate) async fn check_template(
        &self,
        mut adoptable: Adoptable,
        pods: &[PodView],
        options: AdoptOptions,
    ) -> Result<Adoptable, PreflightFailure> {
        let (reference, target) = (&adoptable.workload.reference.clone(), &adoptable.validated.values);
        let refusal = self.adoption_refusal(reference, target, options.manifest_deadline(self.clock.now())).await?;
        if let Some(error) =
            refusal.or(self.startup_refusal(&adoptable.workload, target, options.verify_startup).await?)
        {
            return Err(PreflightFailure::Refused(error));
        }
        if options.verify_startup == Some(StartupMode::Pod) {
            let (doubt, standby) = self.trial_caveats(&adoptable.workload, pods).await?;
            adoptable.add_warnings(doubt.into_iter().chain(standby.as_ref().map(ToString::to_string)));
            adoptable.startup_gap = standby;
        }
        let is_held = options.hold_timeout.is_some() && !adoptable.is_already_adopted(options.verify_startup);
        if is_held && adoptable.workload.managed_by.is_some() {
            adoptable.add_warnings(self.check_chart(reference).await?);
        }
        Ok(adoptable)
    }

    /// Refuses a Helm chart that would end the hold. Returns a warning if that cannot be checked.
    async fn check_chart(&self, reference: &WorkloadRef) -> Result<Option<String>, PreflightFailure> {
        let snapshot = self.cluster.snapshot_for_manifest(reference).await?;
        let Some(snapshot) = snapshot.filter(|snapshot| helm::may_end_hold(snapshot) && !snapshot.can_be_prepared())
        else {
            return Ok(None);
        };
        let manifest = self.cluster.manifest_in_release(reference, &snapshot).await;
        helm::check_chart(&snapshot, reference, manifest.as_ref()).map_err(PreflightFailure::Refused)
    }

    /// What admission says against the writes that prepare a revision. Other failures are left to the adoption.
    async fn objection_to_preparation(
        &self,
        workload: &WorkloadRef,
        snapshot: &WorkloadSnapshot,
        values: &ContainerResources,
    ) -> Option<PreflightError> {
        let plan = plan_adoption(snapshot, values, Some(self.clock.now()));
        let AdoptionPlan::Adoption(adoption) = plan else { return None };

        let is_dry_run = true;
        for write in dry_run_writes(&adoption, snapshot) {
            if let Ok(WriteOutcome::Refused(why)) = self.cluster.write(workload, &write, is_dry_run).await {
                let reason = format!("cannot be prepared for its manifest: {why}").into();
                let error = AdoptionError::AdoptionRefused { workload: workload.clone(), reason };
                return Some(PreflightError::Adoption(Box::new(error)));
            }
        }
        None
    }

    /// Why the template cannot get these values without replacing pods. `hold_until` is set if another tool applies
    /// the manifest.
    pub(crate) async fn adoption_refusal(
        &self,
        reference: &WorkloadRef,
        target: &ContainerResources,
        hold_until: Option<Timestamp>,
    ) -> Result<Option<PreflightError>, ClusterError> {
        let snapshot = match hold_until {
            Some(_) => self.cluster.snapshot_for_manifest(reference).await?,
            None => self.cluster.snapshot(reference).await?,
        };
        let Some(snapshot) = snapshot else { return Ok(None) };
        let mut refusal = adoption::check_workload(&snapshot, reference, target, hold_until);
        if refusal.is_none() && hold_until.is_some() && snapshot.can_be_prepared() {
            return Ok(Box::pin(self.objection_to_preparation(reference, &snapshot, target)).await);
        }

        // Only the hint of this refusal needs the release's Secret.
        if let Some(PreflightError::Adoption(error)) = &mut refusal
            && let AdoptionError::ManagedByTool { deployer, chart_keys, owner: None, .. } = &mut **error
            && deployer.tool == ManagedBy::Helm
            && let Some((namespace, name)) = helm::release(&snapshot)
            && let Some(release) = Box::pin(installed_release(&self.connection.read, namespace, name)).await
        {
            *chart_keys = release.keys(reference, target);
        }
        Ok(refusal)
    }

    pub(crate) async fn require_adopt_permissions(&self, workload: &WorkloadRef) -> Result<(), PreflightFailure> {
        let needed = permissions_for(RbacFeature::Adopt).into_iter().filter(|permission| match permission.resource {
            "replicasets" => workload.kind.has_replica_sets(),
            // Only `--verify-startup=replace` requires the status, and only under a partition.
            "statefulsets" if permission.subresource == "status" => false,
            // Without it, admission of new pods is not checked.
            "pods" if permission.verb == "create" => false,
            "pods" => !workload.kind.has_replica_sets(),
            "controllerrevisions" => permission.required && workload.kind.needs_controller_revisions(),
            resource => resource == workload.kind.plural(),
        });
        self.require_permissions(&workload.namespace, &needed.collect::<Vec<_>>(), PermissionPurpose::Adopt).await
    }
}

fn refusal(
    workload: &WorkloadRef,
    objection: Option<AdmissionObjection>,
    hazards: &AdoptionHazards,
) -> Option<PreflightError> {
    let not_admitted = objection.map(|objection| PreflightError::NotAdmitted {
        workload: workload.clone(),
        objection,
        is_on_pods: true,
    });
    not_admitted.or_else(|| {
        Some(PreflightError::Hazard { workload: workload.clone(), refusal: Box::new(hazards.refusal.clone()?) })
    })
}
