//! How the template gets values that no resize can give the pods.

use std::fmt;

use super::Suggestion;
use super::keeping::set_resources;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, format_values};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadKind, WorkloadView};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TemplateChange {
    values: ContainerResources,
    /// Where to edit them, if `kubectl` cannot or a tool would revert that.
    source: Option<String>,
    is_paused: bool,
    is_for_next_job: bool,
    pub commands: Vec<Suggestion>,
}

impl TemplateChange {
    pub(crate) fn of(workload: &WorkloadView, values: &ContainerResources, pods: &[&PodView]) -> Self {
        let source = source_of(workload);
        let mut commands = Vec::new();
        if source.is_none() {
            commands.extend(set_resources(&workload.reference, values));
            commands.extend(stuck_pods_deletion(workload, pods));
        }
        Self {
            values: values.clone(),
            source,
            is_paused: workload.is_paused,
            is_for_next_job: workload.reference.kind == WorkloadKind::CronJob,
            commands,
        }
    }
}

fn source_of(workload: &WorkloadView) -> Option<String> {
    let kind = workload.reference.kind;
    workload.owner().or_else(|| match workload.managed_by {
        Some(ManagedBy::Helm) => Some("the release's values".to_owned()),
        Some(tool @ (ManagedBy::ArgoCd | ManagedBy::Flux)) => Some(tool.source().to_owned()),
        None if kind == WorkloadKind::CronJob => None,
        None => (!kind.is_built_in() || !kind.rolls_out_template()).then(|| "the manifest".to_owned()),
    })
}

/// A StatefulSet does not replace a pod that is not ready.
pub(crate) fn stuck_pods_deletion(workload: &WorkloadView, pods: &[&PodView]) -> Option<Suggestion> {
    let stuck = pods.iter().filter(|pod| pod.is_live() && !pod.is_ready() && !pod.is_node_unready);
    let delete = Suggestion::kubectl("delete pod").in_namespace(&workload.reference.namespace);
    let delete = stuck.fold(delete, |delete, pod| delete.operand(&pod.name));
    (workload.reference.kind == WorkloadKind::StatefulSet && !workload.is_paused && delete.has_operands())
        .then_some(delete)
}

/// An instruction without its period.
impl fmt::Display for TemplateChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Some(source) => write!(f, "set {} in {source} and deploy that", format_values(&self.values))?,
            None => f.write_str("change the template")?,
        }
        if self.is_for_next_job {
            return f.write_str(", from which the next Job starts");
        }
        let condition = if self.is_paused { " once you end its pause or partition" } else { "" };
        write!(f, ", which replaces the pods{condition}")
    }
}
