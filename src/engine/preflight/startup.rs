//! Preflight for the startup check (its permissions, and whether its mode is safe) and for the health recheck.

use super::{PreflightFailure, PreflightRunner};
use crate::cluster::ClusterError;
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::Lifecycle as _;
use crate::cluster::eviction::permissions::permissions_to_evict;
use crate::cluster::persist::PolicyClient as _;
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::core::analysis::caveat::Gap;
use crate::core::eviction::mode::Mode;
use crate::core::model::pod::PodView;
use crate::core::model::pod::crash_loop::JUST_NOW;
use crate::core::model::resources::{ContainerResources, ResourceKey, contains_values};
use crate::core::model::workload::{HoldMethod, WorkloadView};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::hand_resize::HandResize;
use crate::core::preflight::safety::{SafetyChecks, startup_note};
use crate::core::preflight::startup;
use crate::core::preflight::{PermissionPurpose, RunSpec};
use crate::core::record::evidence::recheck::{EVICTED, OOM_KILLED};
use crate::core::record::evidence::restarting::{RECENT, continued_crashes, restarting_containers};
use crate::core::record::journal::{Record, Rescue, Run};
use crate::core::record::persist::{Persist, PolicyType};
use crate::core::record::standing::WorkloadFacts;
use crate::core::record::startup::StartupMode;
use crate::core::review::{Action, Gate, Review};
use crate::core::rollout::final_check::{FinalCheck, Live};

impl PreflightRunner<'_> {
    pub(crate) async fn safety_checks(
        &self,
        workload: &WorkloadView,
        record: &Record,
        pods: &[PodView],
        spec: &RunSpec,
    ) -> Result<SafetyChecks, PreflightFailure> {
        let (values, mode, now) = (spec.recommendation.containers(), spec.policy.verify_startup, self.clock.now());
        let owned = pods.iter().filter(|pod| workload.has_replica(pod));
        let repeated =
            record.run.as_ref().filter(|run| run.started.revision == spec.revision() && !spec.policy.allow_unhealthy);
        let facts = &WorkloadFacts::of(workload, pods, record);
        let check = FinalCheck::of(facts, now);
        let standing = facts.standing();
        let do_stand = contains_values(&standing.values(), values);
        // A rollback that has begun must be able to end.
        let is_rolling_back = record.active().is_some_and(Run::is_rolling_back);
        let branch = if is_rolling_back { None } else { spec.branch.as_ref() };
        let review = branch.and_then(|branch| Review::of(branch, facts));
        let action = review.map(|review| Gate::Rollout { require_canary: false }.action(&review));
        let branch_refusal = match action {
            Some(Action::Refuse(objection)) => Some(objection.into_error(workload.reference.clone())),
            _ => None,
        };
        let runs = record.summaries(now);
        let mut unhealthy = Live::of(facts, now).unhealthy_at(values);
        if spec.policy.persist.is_none() {
            // An eviction only speaks against keeping the values.
            unhealthy.retain(|pod| pod.reason != EVICTED);
        } else if unhealthy.is_empty() {
            // An earlier run's limit is persisted with these values, so the recheck would stop the run at its end.
            let keeps_limit =
                |container| values.get(container).is_some_and(|own| own.get(ResourceKey::LimitsMemory).is_none());
            unhealthy.extend(
                check.crashed().iter().filter(|pod| pod.reason == OOM_KILLED && keeps_limit(&pod.container)).cloned(),
            );
        }
        let replicas = owned.clone().collect::<Vec<_>>();
        let taken_back = spec.takes_back(record, &replicas);
        Ok(SafetyChecks {
            nature: spec.nature(record, standing, &replicas, &taken_back),
            standing_values: standing.values(),
            taken_back,
            branch_refusal,
            unready: repeated.and_then(|run| {
                check.lasting_failure(record).cloned().or_else(|| continued_crashes(run, owned.clone(), now))
            }),
            accepts_template: check.has_other_values() && workload.new_pods_have(values) && !do_stand,
            is_restoration: spec.only_restores(standing, workload, pods),
            needs_validation: !standing.unvalidated(values).is_empty(),
            by_hand: HandResize::of(standing, &workload.template, values, pods),
            is_on_all_pods: owned.clone().all(|pod| contains_values(&pod.desired_of(values.keys()), values)),
            lacks_policy: self.lacks_policy(record, spec).await?,
            startup_refusal: self.startup_refusal(workload, values, mode).await?,
            startup_warning: startup::warning(mode, workload, values, pods).and_then(|warning| {
                if mode.is_some() { Some(warning) } else { startup_note(record, &spec.revision(), warning) }
            }),
            overruled: branch.map_or_default(|branch| branch.overruled(&standing.timelines)),
            rescue: Rescue::of(spec, record, &replicas, now),
            crash_looping: restarting_containers(&runs, owned.clone(), now, JUST_NOW),
            restarting: restarting_containers(&runs, owned, now, RECENT),
            unhealthy,
        })
    }

    async fn lacks_policy(&self, record: &Record, spec: &RunSpec) -> Result<bool, PreflightFailure> {
        let needed: &[PolicyType] = match spec.policy.persist {
            Persist::None | Persist::Adopt => return Ok(false),
            Persist::AdmissionOnNextPodTemplateChange => &[PolicyType::Template],
            Persist::Pods => &[PolicyType::Template, PolicyType::Pods],
        };
        let revision = spec.revision();
        if record.pending_persistence().is_none_or(|pending| pending.revision != revision) {
            return Ok(false);
        }
        let installed = match self.cluster.installed(Some(&spec.recommendation.workload)).await {
            // Then only the record can tell.
            Err(ClusterError::Forbidden { .. }) => return Ok(false),
            installed => installed?,
        };
        let is_installed = |needed: &PolicyType| {
            installed
                .iter()
                .any(|policy| policy.policy_type == *needed && policy.bound && policy.revision == revision.short())
        };
        Ok(!needed.iter().all(is_installed))
    }

    pub(crate) async fn require_startup_permissions(
        &self,
        namespace: &str,
        mode: Option<StartupMode>,
    ) -> Result<(), PreflightFailure> {
        let Some(mode) = mode else { return Ok(()) };
        let mut permissions = permissions_for(RbacFeature::VerifyStartup);
        permissions.retain(|permission| permission.required);
        if mode == StartupMode::Replace {
            let has_lifecycle_api = KubeLifecycle::new(self.connection, self.field_manager).is_served().await?;
            // This mode evicts a pod instead of creating a trial pod, and deletes a replacement that does not start.
            permissions.retain(|permission| permission.verb == "delete");
            permissions.extend(permissions_to_evict(Mode::detect(has_lifecycle_api)));
        }
        self.require_permissions(namespace, &permissions, PermissionPurpose::Run).await
    }

    /// For a requested trial pod: a warning that it may be unsafe, and what it does not cover.
    pub(crate) async fn trial_caveats(
        &self,
        workload: &WorkloadView,
        pods: &[PodView],
    ) -> Result<(Option<String>, Option<Gap>), PreflightFailure> {
        let doubt = self.cluster.trial_context(&workload.reference).await?.doubt();
        let leases = self.cluster.leases(&workload.reference).await;
        Ok((
            doubt.map(|doubt| format!("the trial pod runs next to the workload's pods, although {doubt}")),
            startup::standby_gap(&leases, pods.iter().filter(|pod| workload.owns(pod))),
        ))
    }

    /// Why the startup check cannot run in this mode.
    pub(crate) async fn startup_refusal(
        &self,
        workload: &WorkloadView,
        values: &ContainerResources,
        mode: Option<StartupMode>,
    ) -> Result<Option<PreflightError>, PreflightFailure> {
        let reference = &workload.reference;
        Ok(match mode {
            None => None,
            Some(StartupMode::Pod) => self.cluster.trial_context(reference).await?.refusal(reference, values),
            Some(StartupMode::Replace) => startup::replace_refusal(reference, &self.cluster.budget(workload).await?)
                .or(self.partition_refusal(workload).await?),
        })
    }

    /// Under a partition, only a write to the status keeps recreated pods from getting values that failed the check.
    async fn partition_refusal(&self, workload: &WorkloadView) -> Result<Option<PreflightError>, PreflightFailure> {
        let reference = &workload.reference;
        if !workload.is_paused || reference.kind.hold_method() != Some(HoldMethod::Partition) {
            return Ok(None);
        }
        let mut permissions = permissions_for(RbacFeature::Adopt);
        permissions
            .retain(|permission| permission.resource == reference.kind.plural() && permission.subresource == "status");
        let missing = self.check_permissions(&reference.namespace, &permissions, PermissionPurpose::Adopt).await?;
        Ok(missing.map(|missing| PreflightError::MissingPermissions(Box::new(missing))))
    }
}
