//! The values of a workload's last validated run, for `commit`, `export` and `inject`: reads them, adapts them to the
//! manifest, and rechecks the health of the pods that have them.

use super::args::recommendation::injected;
use super::session::{Session, warn, write_stderr};
use crate::clock::Clock as _;
use crate::core::adopt::with_live_requests;
use crate::core::evidence::recheck::{self, UnhealthyPod};
use crate::core::exit::Exit;
use crate::core::journal::{Record, Validated};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::persist::with_earlier_values;
use crate::core::status::command;
use crate::error::{CommandError, CommandResult};

/// The values as a recommendation, and the run that validated them.
pub(crate) fn validated_values<'a>(
    workload: &WorkloadRef,
    record: &'a Record,
) -> CommandResult<(Recommendation, Validated<'a>)> {
    let Some(run) = record.validated() else {
        return Err(CommandError::refused(format!("{workload} has no validated run in its record"))
            .hint(command("history", workload)));
    };
    if let Some(denial) = record.denial(&run.started.revision) {
        return Err(CommandError::refused(format!(
            "run {} of {workload} was validated, but run {} denied its values: {}",
            run.started.run, denial.run, denial.cause
        ))
        .hint(command("denied", workload)));
    }
    let values = with_earlier_values(&run.started.target, &run.baselines, &record.values_left_on_pods());
    Ok((recommendation_of(workload, values)?, run))
}

/// The values come from a valid recommendation, so an error is unexpected.
fn recommendation_of(workload: &WorkloadRef, values: ContainerResources) -> CommandResult<Recommendation> {
    Recommendation::new(workload.clone(), values).map_err(|error| CommandError::new(Exit::Unexpected, error))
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
    let sidecars = injected(session, &view).await?;
    let names = values.keys().filter(|name| sidecars.contains_key(*name)).cloned().collect::<Vec<_>>();
    if names.is_empty() {
        return Ok(Some(view));
    }
    let (workload, names) = (&view.reference, names.join(", "));
    let message = format!(
        "the template of {workload} does not contain injected containers, such as service mesh sidecars: {names}"
    );
    values.retain(|name, _| !sidecars.contains_key(name));
    if values.is_empty() {
        return Err(CommandError::refused(message).hint("set their resources in the injector's configuration"));
    }
    write_stderr(&format!("skipped: {message}; set their resources in the injector's configuration\n"));
    *recommendation = recommendation_of(workload, values)?;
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
