//! Which validated values may be made permanent. `adopt`, `persist policy`, `commit` and `export` all choose here.

use crate::core::journal::{Record, RunSummary};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, restrict_to_keys};
use crate::core::model::revision::Revision;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::ValuesError;
use crate::core::run::cause::Cause;

/// The values that a run left on the pods.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunValues<'a> {
    pub run: u32,
    pub revision: &'a Revision,
    /// The values that the run set, or that its rollback restored.
    pub target: &'a ContainerResources,
    /// `target`, plus the values that earlier runs left on the same containers.
    pub with_earlier: &'a ContainerResources,
}

/// The values to keep: neither denied, nor overtaken by a change of `template`, which is empty if it is unknown.
pub(crate) fn values_to_keep(
    record: &Record,
    workload: &WorkloadRef,
    values: RunValues<'_>,
    template: &ContainerResources,
) -> Result<ContainerResources, ValuesError> {
    if let Some(denial) = record.denial(values.revision) {
        return Err(ValuesError::Denied {
            workload: workload.clone(),
            run: values.run,
            denial: Box::new(denial.clone()),
        });
    }
    let changes = later_changes(&record.all_runs(), values.run, values.with_earlier, template);
    let overtaking = restrict_to_keys(&changes, values.target);
    if !overtaking.is_empty() {
        let (workload, target) = (workload.clone(), values.target.clone());
        return Err(ValuesError::Overtaken { workload, run: values.run, target, template: overtaking });
    }
    Ok(without_changes(values.with_earlier.clone(), &changes))
}

/// The keys of `values` that the template has changed since run number `run`, with the template's values.
///
/// The values from before the run are no such change: applying a manifest that was not updated yet brings them back.
pub(crate) fn later_changes(
    runs: &[RunSummary],
    run: u32,
    values: &ContainerResources,
    template: &ContainerResources,
) -> ContainerResources {
    let mut changes = ContainerResources::new();
    for (name, resources) in values {
        let Some(in_template) = template.get(name) else { continue };
        for (key, value) in resources.present() {
            let Some(current) = in_template.get(key).filter(|current| *current != value) else { continue };
            if !explains(runs, run, (name, key, current)) {
                changes.entry(name.clone()).or_default().set(key, Some(current));
            }
        }
    }
    changes
}

/// Whether the record accounts for this value in the template.
fn explains(runs: &[RunSummary], number: u32, (name, key, value): (&String, ResourceKey, u64)) -> bool {
    let has_value = |values: &ContainerResources| values.get(name).and_then(|values| values.get(key)) == Some(value);
    let had_value = |run: &RunSummary| run.baselines.iter().any(|(baseline, _)| has_value(baseline));
    let is_recorded = runs.iter().any(|run| run.started.run == number && !run.started.template.is_empty());
    runs.iter().any(|run| {
        // Under GitOps, a rollback leaves the run's values in the template until the commit is reverted.
        let may_outlast_rollback = run.started.run.saturating_add(1) >= number
            && matches!(
                run.outcome.cause(),
                Some(Cause::Requested { .. } | Cause::StartupFailed(_) | Cause::StartupInconclusive { .. })
            );
        let was_there_before = if run.started.run == number {
            has_value(&run.started.template) || had_value(run)
        } else {
            // An older version did not record the template, which the pods had before one of the earlier runs.
            run.started.run < number && !is_recorded && had_value(run)
        };
        was_there_before || may_outlast_rollback && has_value(&run.started.target)
    })
}

/// `values` without the keys of `changes`.
pub(crate) fn without_changes(mut values: ContainerResources, changes: &ContainerResources) -> ContainerResources {
    for (name, resources) in &mut values {
        for (key, _) in changes.get(name).into_iter().flat_map(Resources::present) {
            resources.set(key, None);
        }
    }
    values
}

/// Removes the containers that are `injected` at admission, which no template or manifest has. Returns the note that
/// says so, if there were any.
pub(crate) fn drop_injected(
    workload: &WorkloadRef,
    values: &mut ContainerResources,
    injected: &ContainerResources,
) -> Result<Option<String>, ValuesError> {
    let names = values.keys().filter(|name| injected.contains_key(*name)).cloned().collect::<Vec<_>>();
    if names.is_empty() {
        return Ok(None);
    }
    let message = format!(
        "the template of {workload} does not contain injected containers, such as service mesh sidecars: {}",
        names.join(", ")
    );
    if names.len() == values.len() {
        return Err(ValuesError::OnlyInjected { message });
    }
    values.retain(|name, _| !injected.contains_key(name));
    Ok(Some(format!("skipped: {message}; set their resources in the injector's configuration")))
}

#[cfg(test)]
mod tests;
