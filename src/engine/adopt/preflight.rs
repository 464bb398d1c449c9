//! The preflight checks of an adoption.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::cluster::adopt::AdoptionApi as _;
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::cluster::{Cluster as _, ClusterError};
use crate::core::adopt::options::AdoptOptions;
use crate::core::adopt::preflight::{self as adoption, AdoptableValues};
use crate::core::evidence::preflight::{has_passed_startup, unhealthy_refusal};
use crate::core::evidence::recheck;
use crate::core::model::policy::Policy;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::PermissionPurpose;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::plan;
use crate::core::startup::preflight as startup;
use crate::engine::preflight::{PreflightFailure, PreflightRunner};

/// A workload that has passed the preflight checks.
pub struct Adoptable {
    pub workload: WorkloadView,
    pub validated: AdoptableValues,
    /// The number of pods that were created since the run and must be resized before the adoption.
    pub new_pods: usize,
    pub warnings: Vec<String>,
}

impl PreflightRunner<'_> {
    /// Runs the preflight checks of the `adopt` command.
    pub async fn check_adoption(
        &self,
        reference: &WorkloadRef,
        options: AdoptOptions,
    ) -> Result<Adoptable, PreflightFailure> {
        self.require_adopt_permissions(reference).await?;
        self.require_startup_permissions(&reference.namespace, options.verify_startup).await?;
        let workload = self.workload(reference).await?;
        let record = self.open(&workload).await?.record;
        let validated = adoption::adoptable_values(&record, reference).map_err(PreflightFailure::Refused)?;
        let pods = self.cluster.pods(&workload).await?.pods;
        let owned = pods.iter().filter(|pod| workload.owns(pod) && !pod.terminating);
        let target = &validated.target;
        let now = self.clock.now();
        let unhealthy = recheck::unhealthy_pods(&record.summaries(now), target, owned.clone(), now);
        if let Some(refusal) = unhealthy_refusal(reference, &record, &unhealthy).filter(|_| !options.allow_unhealthy) {
            return Err(PreflightFailure::Refused(refusal));
        }
        // Leave unhealthy pods out of the plan: they have the values, but it would report them as ineligible.
        let healthy = owned.filter(|pod| unhealthy.iter().all(|unhealthy| unhealthy.pod != pod.name));
        let plan = plan(&workload, healthy.clone(), target, &Policy::default(), self.version.minor);
        let created_since_run = healthy.filter(|pod| adoption::is_created_since(&record, pod));
        let new_uids = created_since_run.map(|pod| &pod.uid).collect::<BTreeSet<_>>();
        let new_pods = adoption::check_pods(&plan, reference, &validated, |uid| new_uids.contains(uid))
            .map_err(PreflightFailure::Refused)?;
        let was_verified_by_run = options.verify_startup.is_none() && has_passed_startup(&record, &validated.revision);
        let startup_warning =
            startup::warning(options.verify_startup, &workload, target, &pods).filter(|_| !was_verified_by_run);
        let mut warnings = startup_warning.into_iter().chain(recheck::describe(&unhealthy)).collect::<Vec<_>>();
        if options.until.is_some() {
            warnings.extend(adoption::hold_warnings(&workload, &validated.values, &pods));
        }
        let refusal = self.adoption_refusal(reference, target, options.until).await?;
        match refusal.or(self.startup_refusal(&workload, target, options.verify_startup).await?) {
            Some(error) => Err(PreflightFailure::Refused(error)),
            None => Ok(Adoptable { workload, validated, new_pods, warnings }),
        }
    }

    /// Why the template cannot get these values without replacing pods. `hold_until` is set if another tool applies
    /// the manifest.
    pub(crate) async fn adoption_refusal(
        &self,
        reference: &WorkloadRef,
        target: &ContainerResources,
        hold_until: Option<Timestamp>,
    ) -> Result<Option<PreflightError>, ClusterError> {
        let snapshot = self.cluster.snapshot(reference).await?;
        Ok(snapshot.and_then(|snapshot| adoption::check_workload(&snapshot, reference, target, hold_until)))
    }

    pub(crate) async fn require_adopt_permissions(&self, workload: &WorkloadRef) -> Result<(), PreflightFailure> {
        let needed = permissions_for(RbacFeature::Adopt).into_iter().filter(|permission| match permission.resource {
            "replicasets" => workload.kind.has_replica_sets(),
            "pods" => !workload.kind.has_replica_sets(),
            "controllerrevisions" => workload.kind.needs_controller_revisions(),
            resource => resource == workload.kind.plural(),
        });
        self.require_permissions(&workload.namespace, &needed.collect::<Vec<_>>(), PermissionPurpose::Adopt).await
    }
}
