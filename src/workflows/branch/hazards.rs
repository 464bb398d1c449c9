//! Asks the table of hazards about the values that a merge or deploy brings without a hold.

use serde_json::Value;

use super::reader::BranchSource;
use crate::cli::session::Session;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::branch::objection::Objection;
use crate::core::preflight::hazards::{Refusal, Response, WritePath};
use crate::core::preflight::next_pod::TemplateChange;
use crate::engine::hazards::Subject;
use crate::error::CommandResult;
use crate::repository::json;
use crate::workflows::adoption::prometheus_of;
use crate::workflows::validated_values::WorkloadState;

/// What new pods get in place of the values that the template has `before` a change, and lacks `after` it.
pub(crate) async fn in_place_of_removed(
    session: &Session,
    workload: &WorkloadRef,
    before: &ContainerResources,
    after: &ContainerResources,
) -> ContainerResources {
    let given = before.iter().map(|(name, values)| (name.clone(), values.with_implied_requests()));
    let is_removed = |value: &Setting| after.contains_key(&value.slot.container) && after.given(&value.slot).is_none();
    let removed: ContainerResources = given.collect::<ContainerResources>().settings().filter(is_removed).collect();
    if removed.is_empty() {
        return removed;
    }

    let ranges = session.cluster.limit_ranges(&workload.namespace).await.unwrap_or_default();
    ranges.container.in_place_of(&removed)
}

/// Why the template must not get these values. Those that a rollback has restored are not judged.
/// `manifest` is the workload as it is rendered with them.
pub(super) async fn hazard_objection(
    session: &Session,
    present: &WorkloadState,
    values: &ContainerResources,
    manifest: &Value,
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
    let mut hazards =
        Box::pin(session.preflight().merge_hazards(&subject, &values, json::template(manifest), prometheus)).await;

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
    manifest: &Value,
    force: bool,
) -> CommandResult<Option<Objection>> {
    if let Some(live) = present.workload.as_ref().filter(|_| !force) {
        let written = values.settings().filter(|value| value.amount > 0).collect();
        let change = TemplateChange::new(live, &present.pods, &present.standing, &written);
        if let Some(objection) = session.preflight().require_next_pod(live, &change).await?.objection {
            return Ok(Some(Objection::NotAdmitted { objection, is_on_pods: false }));
        }
    }
    Ok(hazard_objection(session, present, values, manifest, force).await)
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
    let replacements = in_place_of_removed(session, reference, &branch.base, &branch.head).await;
    let written = branch.head.settings().filter(|value| !branch.base.has(value));
    let changes = written.chain(replacements.settings()).collect();
    unjudged_objection(session, &present, &changes, &source.after, force).await
}
