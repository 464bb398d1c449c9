//! The command that takes back a resize which does not complete.

use serde_json::json;

use super::{Diagnosis, Remedy};
use crate::core::model::pod::stalled_resize::cancelling_values;
use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::json_patch::replace_amount;
use crate::core::model::resources::{ContainerResources, Setting, format_set_flags};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::record::journal::Run;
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
        let Some(run) = self.record.run.as_ref().filter(|_| !self.undo.steps.is_empty()) else { return values };

        let desired = pod.desired_of(values.keys());
        let restored = self.restored_on(run, pod);
        let of_others = values.settings().filter(|value| {
            let is_of_undo = restored.iter().any(|old| old.slot == value.slot && desired.has(old));
            let is_beside_run = run.started.target.given(&value.slot).is_none() && self.workload.template.gives(value);
            !is_of_undo && (is_beside_run || !pod.is_resized_by_kapr())
        });
        of_others.collect()
    }

    /// What a rollback gives the pod. The pod's last field manager does not tell, because `--field-manager` can rename it.
    fn restored_on(&self, run: &Run, pod: &PodView) -> Vec<Setting> {
        let baseline = run.pods.get(&pod.uid).into_iter().flat_map(|recorded| recorded.baseline.settings());
        let mut restored = baseline.filter(|old| run.started.target.given(&old.slot).is_some()).collect::<Vec<_>>();
        restored.extend(self.undo.restored_values().settings());
        restored.extend(self.standing.restored.iter().flat_map(|earlier| earlier.values.settings()));
        restored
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
