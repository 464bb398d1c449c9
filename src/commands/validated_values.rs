//! The values of a workload's last validated run, for `commit`, `export`, `inject` and `persist policy`: reads them,
//! adapts them to the manifest, and rechecks the health of the pods that have them.

use super::args::recommendation::injected;
use super::session::{Session, warn, write_stderr};
use crate::clock::Clock as _;
use crate::core::adopt::with_live_requests;
use crate::core::evidence::recheck::{self, UnhealthyPod};
use crate::core::journal::{Record, RunStarted, Validated};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::persist::values::{RunValues, drop_injected, values_to_keep};
use crate::core::persist::with_earlier_values;
use crate::core::suggestion::command;
use crate::error::{CommandError, CommandResult, ErrorKind};

/// The values as a recommendation, and the run that validated them. Refuses them if the live template has changed since.
pub(crate) async fn validated_values<'a>(
    session: &Session,
    workload: &WorkloadRef,
    record: &'a Record,
) -> CommandResult<(Recommendation, Validated<'a>)> {
    let template = session.find_workload(workload).await?.map(|live| live.template).unwrap_or_default();
    values_for_template(workload, record, &template)
}

/// Like [`validated_values`], for a given template. No template change overtakes the run if `template` is empty.
pub(crate) fn values_for_template<'a>(
    workload: &WorkloadRef,
    record: &'a Record,
    template: &ContainerResources,
) -> CommandResult<(Recommendation, Validated<'a>)> {
    let Some(run) = record.validated() else {
        return Err(CommandError::refused(format!("{workload} has no validated run in its record"))
            .hint(command("history", workload)));
    };
    let RunStarted { revision, target, .. } = run.started;
    let with_earlier = &with_earlier_values(target, &run.baselines, &record.values_left_on_pods());
    let values = RunValues { run: run.started.run, revision, target, with_earlier };
    Ok((recommendation_of(workload, values_to_keep(record, workload, values, template)?)?, run))
}

/// The values come from a valid recommendation, so an error is unexpected.
fn recommendation_of(workload: &WorkloadRef, values: ContainerResources) -> CommandResult<Recommendation> {
    Recommendation::new(workload.clone(), values).map_err(|error| CommandError::new(ErrorKind::Unexpected, error))
}

/// Drops injected sidecars, which are not in the workload's manifest. Returns the workload if it exists.
pub(crate) async fn drop_injected_sidecars(
    session: &Session,
    recommendation: &mut Recommendation,
) -> CommandResult<Option<WorkloadView>> {
    let Some(view) = session.find_workload(&recommendation.workload).await? else { return Ok(None) };
    let mut values = recommendation.containers().clone();
    if values.keys().all(|name| view.template.contains_key(name)) {
        return Ok(Some(view));
    }
    if let Some(note) = drop_injected(&view.reference, &mut values, &injected(session, &view).await?)? {
        write_stderr(&format!("{note}\n"));
        *recommendation = recommendation_of(&view.reference, values)?;
    }
    Ok(Some(view))
}

/// Adds the running pods' requests where the template has none, as `adopt` does. Otherwise the API server would default
/// each missing request to its limit.
pub(crate) async fn add_defaulted_requests(
    session: &Session,
    workload: &WorkloadView,
    recommendation: &mut Recommendation,
) -> CommandResult<()> {
    let pods = session.cluster.cached_pods(workload).await?;
    let owned = pods.iter().filter(|pod| workload.owns(pod));
    let values = with_live_requests(recommendation.containers().clone(), &workload.template, owned);
    *recommendation = recommendation_of(&recommendation.workload, values)?;
    Ok(())
}

/// Reads the pods again and returns those that have crashed at the validated values.
pub(crate) async fn recheck_pods(
    session: &Session,
    workload: &WorkloadRef,
    record: &Record,
) -> CommandResult<Vec<UnhealthyPod>> {
    let Some(workload) = session.find_workload(workload).await? else { return Ok(Vec::new()) };
    let pods = session.cluster.cached_pods(&workload).await?;
    Ok(recheck::since_validation(record, pods.iter().filter(|pod| workload.owns(pod)), session.clock.now()))
}

/// The health recheck for commands that only print the values.
pub(crate) async fn warn_if_unhealthy(session: &Session, workload: &WorkloadRef, record: &Record) {
    let warning = match recheck_pods(session, workload, record).await {
        Ok(pods) => recheck::describe(&pods),
        Err(error) => Some(format!("pod health was not rechecked: {:#}", error.error)),
    };
    warn(warning.map(|warning| format!("{workload}: {warning}")).as_slice());
}
