//! `commit -f --require-canary`: leaves out the decreases that no canary can test.

use super::output::Refused;
use super::review::Proposed;
use super::selection::Selection;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::review::untestable_cuts;
use crate::error::{CommandError, CommandResult};
use crate::workflows::validated_values::{WorkloadState, recommendation_of};

/// A workload that has no other values is no longer selected.
pub(super) fn leave_out(proposed: &mut Proposed, selection: &mut Selection) -> CommandResult<()> {
    let mut emptied = Vec::new();
    for loaded in &mut proposed.loaded {
        let workload = loaded.recommendation.workload.clone();
        let Some(present) = selection.selected.iter().find(|present| present.reference == workload) else { continue };
        let all = loaded.recommendation.containers();
        let kept = testable(all.clone(), present);
        let cuts: ContainerResources = all.settings().filter(|value| !kept.has(value)).collect();
        if cuts.is_empty() {
            continue;
        }

        let error = CommandError::refused(format!("no canary can test the decrease to {}", format_values(&cuts)));
        if present.workload.as_ref().is_some_and(|live| live.template.gives_all(&kept)) {
            selection.refused.push(Refused::skip(&workload, &error));
            emptied.push(workload);
        } else {
            selection.refused.push(Refused::partly(&workload, &error));
            loaded.recommendation = recommendation_of(&workload, kept)?;
        }
    }

    proposed.loaded.retain(|loaded| !emptied.contains(&loaded.recommendation.workload));
    selection.selected.retain(|present| !emptied.contains(&present.reference));
    Ok(())
}

/// Without one value, another may change the `QoS` class, so this asks again.
fn testable(values: ContainerResources, present: &WorkloadState) -> ContainerResources {
    let Some(live) = &present.workload else { return values };
    let cuts = untestable_cuts(&values, live, &present.pods, &present.record);
    if cuts.is_empty() {
        values
    } else {
        testable(values.settings().filter(|value| !cuts.has(value)).collect(), present)
    }
}
