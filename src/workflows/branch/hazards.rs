//! Asks the table of hazards about the values that a merge or deploy brings without a hold.

use std::collections::{BTreeMap, BTreeSet};

use super::reader::BranchSource;
use super::{BranchReader, Reading};
use crate::cli::session::Session;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::branch::objection::Objection;
use crate::core::preflight::hazards::{Refusal, Response, WritePath};
use crate::core::preflight::next_pod::TemplateChange;
use crate::engine::hazards::Subject;
use crate::error::CommandResult;
use crate::workflows::adoption::prometheus_of;
use crate::workflows::operated::cron_jobs_in;
use crate::workflows::validated_values::WorkloadState;

/// Why the template must not get these values. Those that a rollback has restored are not judged.
pub(super) async fn hazard_objection(
    session: &Session,
    present: &WorkloadState,
    values: &ContainerResources,
    force: bool,
) -> Option<Objection> {
    let WorkloadState { reference, workload, pods, record, standing, .. } = present;
    let workload = workload.as_ref()?;
    let restored = standing.all_restored().map_or_default(|restored| restored.values.clone());
    let mut values: ContainerResources = values.settings().filter(|value| !restored.has(value)).collect();
    values.retain(|name, _| workload.template.contains_key(name));

    let recorded = record.run.as_ref().map(|run| &run.started.policy.analysis.prometheus);
    let prometheus = || prometheus_of(session, recorded.filter(|source| source.is_configured()));
    let subject = Subject::new(workload, pods, record);
    let mut hazards = Box::pin(session.preflight().merge_hazards(&subject, &values, prometheus)).await;

    hazards.retain(|hazard| hazard.response(WritePath::Merge) == Response::Refuse);
    for hazard in hazards.iter_mut().filter(|hazard| force && hazard.harm().is_some()) {
        hazard.force();
        session.warn(&[format!("{reference}: {}", hazard.warning(WritePath::Merge))]);
    }
    Refusal::of(&hazards, WritePath::Merge).map(|refusal| refusal.against_merge(reference))
}

/// The same, for values about which the gate has not asked admission either.
pub(crate) async fn unjudged_objection(
    session: &Session,
    present: &WorkloadState,
    values: &ContainerResources,
    force: bool,
) -> CommandResult<Option<Objection>> {
    if let Some(live) = present.workload.as_ref().filter(|_| !force) {
        let change = TemplateChange::new(live, &present.pods, &present.standing, values);
        if let Some(objection) = session.preflight().require_next_pod(live, &change).await?.objection {
            return Ok(Some(Objection::NotAdmitted { objection, is_on_pods: false }));
        }
    }
    Ok(hazard_objection(session, present, values, force).await)
}

/// A `CronJob` never has a canary, so admission and the table of hazards are all that judges its values.
pub(super) async fn cron_job_objection(
    session: &Session,
    reference: &WorkloadRef,
    source: &BranchSource,
    force: bool,
) -> CommandResult<Option<Objection>> {
    let branch = &source.values;
    if reference.kind != WorkloadKind::CronJob || source.is_undo || !branch.changes_deployed_template() {
        return Ok(None);
    }
    let present = WorkloadState::find(session, reference).await?;
    let changes: ContainerResources = branch.head.settings().filter(|value| !branch.base.has(value)).collect();
    unjudged_objection(session, &present, &changes, force).await
}

impl BranchReader {
    /// For the `CronJob`s that the checkout changes in the `selected` namespaces or names in others, unless they are `judged`.
    pub(crate) async fn cron_job_objections(
        &self,
        selected: &BTreeSet<String>,
        judged: &BTreeSet<String>,
        force: bool,
    ) -> CommandResult<BTreeMap<WorkloadRef, Objection>> {
        let mut objections = BTreeMap::new();
        let Some(deployed) = self.default_deployed().await?.filter(|deployed| !deployed.with_resources.is_empty())
        else {
            return Ok(objections);
        };

        let changed = self.changed_objects(&deployed).await?;
        let cron_jobs = changed.keys().filter(|object| object.kind == WorkloadKind::CronJob.name());
        let mut namespaces = selected.clone();
        namespaces.extend(cron_jobs.filter_map(|object| object.namespace.clone()));

        for namespace in namespaces.difference(judged) {
            for reference in cron_jobs_in(&self.session, namespace).await {
                let Reading::Read(source) = Box::pin(self.read(&reference, false)).await? else { continue };
                let objection = Box::pin(cron_job_objection(&self.session, &reference, &source, force)).await?;
                objections.extend(objection.map(|objection| (reference, objection)));
            }
        }
        Ok(objections)
    }
}
