//! The command that takes back a resize which does not complete.

use serde_json::json;

use super::{Diagnosis, Remedy};
use crate::core::model::pod::stalled_resize::cancelling_values;
use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::json_patch::replace_amount;
use crate::core::model::resources::{ContainerResources, format_set_flags};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::status::trouble::Trouble;

impl Diagnosis<'_> {
    /// `None` if the resize is that of an undo, or has only added values.
    pub(super) fn cancellation(&self, trouble: &Trouble, pod: &PodView) -> Option<Remedy> {
        let values = self.values_to_cancel(pod);
        if values.is_empty() {
            return None;
        }

        // A rollout would also resize the pods that have other amounts.
        let mut replicas = self.pods.iter().filter(|pod| pod.is_live());
        let changes_no_other = replicas.all(|pod| {
            pod.is_ready() && (cancelling_values(pod) == values || pod.desired_of(values.keys()).gives_all(&values))
        });
        // A new run would take the place of the one that is being undone.
        let can_start_run = self.undo.steps.is_empty() && !self.record.denies(&values);
        if changes_no_other && can_start_run && self.can_resize(&values) {
            let rollout = command("rollout", &self.workload.reference).with_flags(&format_set_flags(&values));
            return Some(Remedy::CancelResize(rollout.with_flags(" --steps 100% --pause 0s")));
        }

        let alike = self.affected(trouble).filter(|other| self.values_to_cancel(other) == values);
        let patch = alike.fold(Suggestion::kubectl("patch pod"), |patch, pod| patch.operand(&pod.name));
        Some(Remedy::CancelResize(
            patch.in_namespace(&self.workload.reference.namespace).with_flags(&patch_flags(pod, &values)),
        ))
    }

    /// An undo is never cancelled. It cannot complete beside another client's stalled values, so those are.
    fn values_to_cancel(&self, pod: &PodView) -> ContainerResources {
        let values = cancelling_values(pod);
        let is_of_undo = pod.is_resized_by_kapr() && !self.undo.steps.is_empty();
        let Some(run) = self.record.run.as_ref().filter(|_| is_of_undo) else { return values };

        let others = values.settings().filter(|value| run.started.target.given(&value.slot).is_none());
        others.filter(|value| self.workload.template.gives(value)).collect()
    }
}

fn patch_flags(pod: &PodView, values: &ContainerResources) -> String {
    let mut operations = Vec::new();
    for value in values.settings() {
        let Some(container) = pod.containers.get(&value.slot.container) else { continue };
        let list = if container.role == ContainerRole::Regular { "containers" } else { "initContainers" };
        let path = format!("/spec/{list}/{}", container.position);
        operations.push(replace_amount(&path, value.slot.key, value.amount));
    }
    format!(" --subresource resize --type json -p '{}'", json!(operations))
}
