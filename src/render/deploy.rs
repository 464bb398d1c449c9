//! What the comparison of a deploy has found, and the commands that resolve it.

use crate::core::model::resources::{ContainerResources, format_set_flags, format_values};
use crate::core::model::suggestion::{Hint, command, from_git, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::comparison::{Findings, Lowering};
use crate::core::record::journal::Record;

/// `None` unless the findings are harmful. `is_on_branch`: a commit of a review branch has the change.
pub(crate) fn harm(
    record: &Record,
    workload: &WorkloadRef,
    findings: &Findings,
    is_on_branch: bool,
) -> Option<(String, Vec<Hint>)> {
    let mut parts = Vec::new();
    let mut hints = Vec::new();
    if !findings.rejected.is_empty() {
        let runs = record.all_runs();
        let run = runs.iter().rfind(|run| findings.rejected.settings().any(|value| run.started.target.has(&value)))?;
        let number = run.started.run;
        let values = format_values(&findings.rejected);

        if record.active().is_some_and(|active| active.started.run == number) {
            parts.push(format!("the manifest has {values}, whose run {number} has not finished"));
            hints.push(hint!["to finish that run: ", command("resume", workload)]);
        } else if run.outcome.cause().is_some() {
            parts.push(format!("the manifest has {values}, whose run {number} was rolled back"));
            hints.push(if is_on_branch {
                take_out(workload)
            } else {
                hint!["to revert them in git: ", command("commit", workload)]
            });
        } else {
            parts.push(format!("the manifest has {values}, whose run {number} has not passed"));
            hints.push(validate(workload, &findings.rejected));
        }
    }

    if !findings.lost.is_empty() {
        let lowered = Lowering::list(&findings.lost);
        parts.push(format!("the manifest takes away an increase that git does not have, and lowers {lowered}"));
        let is_validated = |one: &Lowering| {
            record.all_runs().iter().any(|run| run.is_validated() && run.started.target.amount(&one.slot) == one.old)
        };
        if findings.lost.iter().all(is_validated) {
            hints.push(hint!["to commit the increase: ", command("commit", workload)]);
        } else {
            hints.push(keep(workload, &findings.lost));
        }
        hints.extend(is_on_branch.then(|| take_out_values(workload)));
    }
    (!parts.is_empty()).then(|| (parts.join("; "), hints))
}

pub(crate) fn keep(workload: &WorkloadRef, lowerings: &[Lowering]) -> Hint {
    let values = Lowering::old_values(lowerings);
    if values.is_empty() {
        return format!("to keep the increase, remove that limit from the manifest of {workload}, and commit").into();
    }
    format!("to keep the increase, commit this to the manifest of {workload}: {}", format_values(&values)).into()
}

/// `commit --from git` leaves other fields alone, and a change of those still replaces the pods.
pub(crate) fn take_out_values(workload: &WorkloadRef) -> Hint {
    hint!["if the branch changes only its resources, to take them out: ", from_git("commit", &workload.namespace)]
}

fn take_out(workload: &WorkloadRef) -> Hint {
    hint!["to take its changes out of the branch: ", from_git("commit", &workload.namespace)]
}

pub(crate) fn validate(workload: &WorkloadRef, values: &ContainerResources) -> Hint {
    hint![
        "to validate them: ",
        command("rollout", workload).with_flags(&format_set_flags(values)).with_flags(" --verify")
    ]
}
