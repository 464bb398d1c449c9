//! Why `rollback` changes nothing although the last change is in effect, and what it does to the template.

use std::collections::BTreeSet;

use super::{Situation, rollout_of};
use crate::core::model::pod::has_older_template;
use crate::core::model::resources::{ContainerResources, Slot};
use crate::core::model::suggestion::Suggestion;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::record::standing::lowered;
use crate::core::record::standing::timeline::{Author, Change};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// The last change has only added these values, and no resize can remove a value.
    Irreversible { by: Author, added: ContainerResources },
    /// The last change by a run is an increase, and these values have changed since.
    LaterChange {
        increase_by: Author,
        changed: BTreeSet<Slot>,
        /// Lowers the values of the increase all the same.
        lower: Suggestion,
    },
}

/// What a rollback does to a template that has its values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TemplateFate {
    Restored,
    /// Its deploy is stuck, so it is restored before the pods.
    RestoredFirst,
    /// Its deploy is stuck, and kapr may not write it.
    Stuck,
    /// It stays, because this tool applies it.
    Managed(ManagedBy),
    /// It stays, because kapr cannot hold the workload during a rolling update.
    Updating,
    /// It stays, because a user has paused the workload.
    Paused,
}

impl Situation<'_> {
    pub(super) fn obstacle(&self, change: &Change) -> Option<Obstacle> {
        if self.is_running() || change.is_undone() {
            return None;
        }

        let added = self.added_in_template(change);
        let restores_template = change.by != Author::Release && self.template_fate() == Some(TemplateFate::Restored);
        if change.new_values().is_empty() && !added.is_empty() && !restores_template {
            return Some(Obstacle::Irreversible { by: change.by, added });
        }

        let is_increase = lowered(&change.new_values(), [&change.old_values()]).is_empty();
        let mut changed = self.standing.timelines.changed_since_run();
        changed.extend(self.values_of_added_containers());
        if !is_increase || changed.is_empty() || !self.has(change) {
            return None;
        }
        let lower = rollout_of(&self.workload.reference, &change.old_values())?;
        Some(Obstacle::LaterChange { increase_by: change.by, changed, lower })
    }

    /// No timeline has a container that the last run's revision lacked.
    fn values_of_added_containers(&self) -> Vec<Slot> {
        let Some(found) = self.last_run.and_then(|run| run.started.template_revisions.last()) else {
            return Vec::new();
        };
        let slots = self.workload.template.settings().map(|value| value.slot);
        slots.filter(|slot| !found.template.contains_key(&slot.container)).collect()
    }

    pub(super) fn added_in_template(&self, change: &Change) -> ContainerResources {
        change.added_values().settings().filter(|value| self.workload.template.has(value)).collect()
    }

    /// `None` unless the last run has adopted values that the template has, or is adopting them.
    pub(super) fn template_fate(&self) -> Option<TemplateFate> {
        let run = self.last_run.filter(|run| run.adoption.is_some())?;
        if run.is_ended() && !run.started.target.settings().any(|value| self.workload.template.gives(&value)) {
            return None;
        }

        let of_tool = self.workload.managed_by.map(TemplateFate::Managed);
        // The run itself may have paused the workload.
        let of_update = self.unwritable_template().filter(|_| run.is_ended());
        Some(of_tool.or(of_update).unwrap_or(TemplateFate::Restored))
    }

    /// Why `adopt` refuses to write the template itself now.
    pub(super) fn unwritable_template(&self) -> Option<TemplateFate> {
        let workload = self.workload;
        if workload.is_paused && workload.reference.kind.has_replica_sets() {
            return Some(TemplateFate::Paused);
        }
        let is_updating = self.pods.iter().any(|pod| has_older_template(pod, workload.current_template()));
        is_updating.then_some(TemplateFate::Updating)
    }
}
