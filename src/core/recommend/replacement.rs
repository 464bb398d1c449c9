//! Values that only new pods can get, and where to set them.

use serde::Serialize;

use super::candidate::{Candidate, Controller};
use super::{Capacity, Subject, WorkloadRecommendation};
use crate::core::model::pod::ContainerRole;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::model::suggestion::{Hint, Suggestion};
use crate::core::model::workload::operator_owner::OperatorOwner;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// Recommended values that cannot be applied in place.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NotResizable {
    pub values: Resources,
    pub reason: String,
    /// A command, or the field to change.
    pub set_with: Hint,
}

/// What the output does with a workload's values that cannot be applied in place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Inclusion {
    /// Without `--all-values`, or if the nodes cannot hold them.
    #[default]
    ByHand,
    /// Its resizable values go first, so that they keep their canary.
    NextCycle,
    InFile,
}

impl WorkloadRecommendation {
    pub(crate) fn not_resizable_values(&self) -> ContainerResources {
        let containers = self.containers.iter();
        containers.filter_map(|one| Some((one.name.clone(), one.not_resizable.as_ref()?.values))).collect()
    }

    /// What `--all-values` is to do with them.
    pub(crate) fn inclusion_of_all(&self) -> Inclusion {
        if self.reference.is_none() || self.not_resizable_values().is_empty() {
            Inclusion::ByHand
        } else if self.for_canary().is_some() {
            Inclusion::NextCycle
        } else {
            Inclusion::InFile
        }
    }

    pub(crate) fn include(&mut self, inclusion: Inclusion) {
        self.inclusion = inclusion;
        if inclusion == Inclusion::InFile {
            self.balance.hold_until_merge(Capacity::freed_by(self.not_resizable_delta));
        }
    }

    /// Set if the output has values of it that get no canary.
    pub(crate) fn without_canary(&self) -> Option<NewPods> {
        (self.inclusion == Inclusion::InFile).then_some(self.new_pods)
    }

    /// The values for a file.
    pub(crate) fn for_file(&self) -> Option<Recommendation> {
        match self.inclusion {
            Inclusion::InFile => Recommendation::new(self.reference.clone()?, self.not_resizable_values()).ok(),
            Inclusion::ByHand | Inclusion::NextCycle => self.for_canary(),
        }
    }
}

impl Candidate {
    /// How a recommendation file names it.
    pub(super) fn reference(&self) -> Option<WorkloadRef> {
        let Subject { namespace, name, .. } = self.subject.clone();
        let kind = match &self.controller {
            Controller::Workload(workload) => workload.reference.kind,
            Controller::CronJob(_) => WorkloadKind::CronJob,
            Controller::Operator(owner) => owner.reference(&namespace)?.kind,
        };
        Some(WorkloadRef { kind, namespace, name })
    }

    pub(crate) fn lacks_a_request_of(&self, values: &ContainerResources) -> bool {
        let current = self.current();
        values.settings().any(|value| !value.slot.key.is_limit() && current.amount(&value.slot).is_none())
    }

    /// How its pods get the values that no resize applies.
    pub(super) fn new_pods(&self) -> NewPods {
        if self.operator().is_some() {
            NewPods::ByOperator
        } else if self.is_scaled_to_zero() {
            NewPods::AfterScaleUp
        } else if self.pod_template.is_some() {
            NewPods::NextJob
        } else {
            self.workload().map_or(NewPods::Replaced, |workload| {
                NewPods::after_update(workload.reference.kind, workload.update_scope, workload.replicas)
            })
        }
    }

    pub(super) fn not_resizable(&self, container: &str, values: Resources) -> NotResizable {
        let reason = match self.operator() {
            Some(OperatorOwner { resource_source: Some(source), .. }) => {
                format!("{} sets its resources", source.operator)
            }
            Some(owner) => format!("{owner} controls its pods"),
            None if self.is_scaled_to_zero() => "it is scaled to zero".to_owned(),
            None if self.pod_template.is_some() => "each Job starts new pods".to_owned(),
            None => "adding a request replaces the pods".to_owned(),
        };
        NotResizable { values, reason, set_with: self.set_with(container, &values) }
    }

    /// How to give new pods these values.
    pub(super) fn set_with(&self, container: &str, values: &Resources) -> Hint {
        if let Some(owner) = self.operator() {
            return self.operator_field(owner, container).into();
        }
        let mut sidecars =
            self.pod_template.iter().filter_map(|pod| pod["spec"]["initContainers"].as_array()).flatten();
        let is_sidecar = sidecars.any(|sidecar| sidecar["name"] == container)
            || self.instances(container).any(|(_, view)| view.role == ContainerRole::Sidecar);
        let (path, has_command) = self.workload().map_or(("spec.jobTemplate.spec.template", true), |workload| {
            let kind = workload.reference.kind;
            ("spec.template", kind.is_built_in() && !kind.has_immutable_template())
        });
        // A GitOps tool would revert the command.
        if is_sidecar || !has_command || self.managed_by.is_some() {
            let list = if is_sidecar { "initContainers" } else { "containers" };
            return format!("change {path}.spec.{list}[name={container}].resources in its manifest").into();
        }
        let flag = |name: &str, is_limit: bool| {
            let values = values.present().filter(|(key, _)| key.is_limit() == is_limit);
            let values = values
                .map(|(key, value)| format!("{}={}", if key.is_cpu() { "cpu" } else { "memory" }, key.exact(value)));
            let values = values.collect::<Vec<_>>().join(",");
            if values.is_empty() { values } else { format!(" --{name}={values}") }
        };
        let (subject, requests, limits) = (&self.subject, flag("requests", false), flag("limits", true));
        let command = Suggestion::kubectl("set resources").operand(subject).in_namespace(&subject.namespace);
        command.with_flags(&format!(" -c {container}{requests}{limits}")).into()
    }

    fn operator_field(&self, owner: &OperatorOwner, container: &str) -> String {
        let is_main =
            self.instances(container).any(|(_, view)| view.role == ContainerRole::Regular && view.position == 0);
        match &owner.resource_source {
            Some(source) if is_main || source.sets_every_container() => {
                format!("change {} of {}", source.field, source.object)
            }
            Some(source) => format!("change the resources of container {container} in {}", source.object),
            None => format!("change the resources of container {container} in {owner}"),
        }
    }
}
