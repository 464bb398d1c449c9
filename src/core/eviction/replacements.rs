//! Warnings and `--off-target` refusals for evictions whose replacement pods would lack a run's values.

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Resources, Setting, contains_values, format_values};
use crate::core::model::suggestion::keeping::persist_subcommand;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::{WorkloadKind, WorkloadView};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::refusals::stale_template_error;
use crate::core::record::journal::{Record, RunStarted, Stage};
use crate::core::record::lease::{LeaseHolder, operator_of};
use crate::core::record::standing::WorkloadFacts;

/// Why `--off-target` cannot bring pods to the values of a run.
#[derive(PartialEq, Debug)]
pub(crate) enum OffTargetError {
    /// The workload has neither an active nor a validated run.
    NoRun,
    /// Replacement pods would get `differences` instead of the values. `next_subcommand` is the subcommand to suggest.
    TemplateLacksValues { differences: String, next_subcommand: &'static str },
    /// Replacement pods could be created from an older template.
    StaleTemplate(Box<PreflightError>),
}

/// The run that `--off-target` compares the pods with.
pub(crate) fn off_target_run(record: &Record) -> Result<&RunStarted, OffTargetError> {
    effective_run(record).ok_or(OffTargetError::NoRun)
}

/// Fails unless the replacement of an evicted pod is certain to get `target`.
pub(crate) fn require_on_target(
    workload: &WorkloadView,
    record: &Record,
    target: &ContainerResources,
) -> Result<(), OffTargetError> {
    if let Some(differences) = replacement_differences(workload, record, target) {
        let can_be_kept = effective_run(record).is_none_or(RunStarted::can_be_kept);
        let next_subcommand = if record.active().is_some() || workload.owner().is_some() || !can_be_kept {
            "status"
        } else {
            persist_subcommand(&workload.reference, workload.managed_by)
        };
        return Err(OffTargetError::TemplateLacksValues { differences, next_subcommand });
    }
    // Values that an admission policy sets on new pods do not depend on the template.
    if record.new_pod_overrides().is_some_and(|overrides| contains_values(overrides, target)) {
        return Ok(());
    }
    stale_template_error(workload).map_or(Ok(()), |error| Err(OffTargetError::StaleTemplate(Box::new(error))))
}

/// The run whose values the pods should have: the active run unless it is rolling back, or else the last validated one.
fn effective_run(record: &Record) -> Option<&RunStarted> {
    let unfinished = record.run.as_ref().filter(|run| match run.stage {
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => true,
        Stage::RollingBack { .. } | Stage::Ended { .. } => false,
    });
    unfinished.map(|run| &run.started).or_else(|| record.validated())
}

/// Describes the values that replacement pods get instead of `target`, such as
/// `app: requests.memory 32Mi, no limits.cpu`. `None` if they get `target`.
fn replacement_differences(workload: &WorkloadView, record: &Record, target: &ContainerResources) -> Option<String> {
    let mut new_pod = workload.template.clone();
    for (name, overrides) in record.new_pod_overrides().into_iter().flatten() {
        new_pod.entry(name.clone()).and_modify(|resources| *resources = resources.overlaid(overrides));
    }
    if new_pod.gives_all(target) {
        return None;
    }
    let mut containers = Vec::new();
    for (name, desired) in target {
        let actual = new_pod.get(name).copied().unwrap_or_default();
        let unmet = desired.changes_from(&actual);
        if !unmet.is_empty() {
            containers.push(format!("{name}: {}", describe_actual_values(&unmet, &actual)));
        }
    }
    Some(containers.join("; "))
}

/// The `actual` value of each key that `unmet` sets.
fn describe_actual_values(unmet: &Resources, actual: &Resources) -> String {
    let describe = |(key, _)| match actual.get(key) {
        Some(value) => format!("{key} {}", key.display(value)),
        None => format!("no {key}"),
    };
    unmet.present().map(describe).collect::<Vec<_>>().join(", ")
}

/// The warnings to show before evicting these pods.
pub(crate) fn warnings(
    workload: &WorkloadView,
    record: &Record,
    lease_holder: &LeaseHolder,
    pods: &[PodView],
) -> Vec<Hint> {
    let reference = &workload.reference;
    let mut out = Vec::new();
    if let (Some(run), LeaseHolder::Held { identity, expired_age: None, .. }) = (record.active(), lease_holder) {
        let operator = operator_of(identity);
        out.push(
            format!(
                "Run {} by {operator} is active on {reference} and must wait for the replacement pods.",
                run.started.run
            )
            .into(),
        );
    }
    let standing = WorkloadFacts::of(workload, pods, record).into_standing();
    let by_hand = standing.unvalidated(&standing.pod_only.by_hand);
    // The values of a rolled-back run are meant to go.
    let is_wanted = |value: &Setting| {
        by_hand.has(value)
            || standing.values().has(value)
            || (!record.run.as_ref().is_some_and(|last| last.undone_edits.has(value))
                && effective_run(record).is_some_and(|run| run.target.has(value)))
    };
    let lost = standing.pod_only.all.settings().filter(is_wanted).collect();
    let Some(differences) = replacement_differences(workload, record, &lost) else { return out };

    let Some(started) = effective_run(record).filter(|_| by_hand.is_empty()) else {
        let status = command("status", reference);
        out.push(hint![
            format!("The template of {reference} has {differences}: replacement pods lose {}. `", format_values(&lost)),
            status,
            "` says how to keep that."
        ]);
        return out;
    };
    let consequence = match (record.active(), lease_holder.is_alive()) {
        (Some(_), true) => "replacement pods get the values only when the run resizes them.".into(),
        (Some(_), false) => {
            let resume = command("resume", reference);
            hint![
                format!("replacement pods lose the values of run {}, which was interrupted; `", started.run),
                resume,
                "` reapplies them."
            ]
        }
        (None, _) if !started.can_be_kept() => {
            format!("replacement pods lose the values of run {}, to which admission has objected.", started.run).into()
        }
        (None, _) if reference.kind == WorkloadKind::Job => {
            format!("a replacement pod loses the values of run {}, because that template cannot change.", started.run)
                .into()
        }
        (None, _) => {
            let persist = command(persist_subcommand(reference, workload.managed_by), reference);
            let advice = workload
                .owner()
                .map_or_else(|| hint!["`", persist, "` keeps them"], |owner| format!("Only {owner} keeps them").into());
            hint![format!("replacement pods lose the validated values of run {}. ", started.run), advice, "."]
        }
    };
    out.push(hint![format!("The template of {reference} has {differences}: "), consequence]);
    out
}

#[cfg(test)]
mod tests;
