//! A rolling update whose new pods do not become ready with the template's values, while the old pods still serve.
//!
//! Resizing a new pod would let the controller delete a healthy one, and create another with the same values. So the
//! template is restored first. Where kapr may not write it, the new pods stay as they are.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::TemplateFate;
use crate::core::model::pod::{PodUid, PodView, has_older_template};
use crate::core::model::resources::json_patch::replace_amount;
use crate::core::model::resources::{ContainerResources, Resources, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::Run;
use crate::core::record::standing::{UndoPlan, WorkloadFacts};

pub(crate) struct StuckDeploy {
    /// The unready pods of the current template.
    pods: BTreeSet<PodUid>,
    /// What the template must get.
    pub(super) old_values: ContainerResources,
    /// No other tool owns the template.
    pub is_writable: bool,
}

/// The pods that hold up the update. There are none unless it would go on by deleting a ready pod.
pub(super) fn blocking_pods<'a>(
    workload: &WorkloadView,
    pods: impl IntoIterator<Item = &'a PodView>,
) -> BTreeSet<PodUid> {
    let replicas = pods.into_iter().filter(|pod| workload.has_replica(pod));
    let (old, new): (Vec<_>, Vec<_>) = replicas.partition(|pod| has_older_template(pod, workload.current_template()));
    let has_pod_at_risk = old.iter().any(|pod| pod.is_ready() && workload.update_scope.includes(&pod.name));
    new.iter().filter(|pod| has_pod_at_risk && !pod.is_ready()).map(|pod| pod.uid.clone()).collect()
}

impl StuckDeploy {
    /// `None` unless the template has values that the rollback of `run` takes back.
    pub(crate) fn of_rollback<'a>(
        run: &Run,
        plan: &UndoPlan,
        workload: &WorkloadView,
        pods: impl IntoIterator<Item = &'a PodView>,
    ) -> Option<Self> {
        let pods = Some(blocking_pods(workload, pods)).filter(|pods| !pods.is_empty())?;
        // An implied request follows its limit.
        let old_values = restrict_to_keys(&plan.apply(&workload.template), &workload.template);
        let is_own = workload.managed_by.is_none() && workload.owner().is_none() && workload.add_on.is_none();
        // An unfinished adoption restores the template itself.
        let is_writable = is_own && workload.reference.kind.is_built_in() && !run.may_hold_workload();
        (!old_values.is_empty()).then_some(Self { pods, old_values, is_writable })
    }

    /// Set if the recorded request for a rollback begins with a write to the template.
    pub(crate) fn to_end(facts: &WorkloadFacts<'_>) -> Option<Self> {
        let run = facts.record.active().filter(|run| run.is_undoing_on_request())?;
        Self::of(run, facts).filter(|deploy| deploy.is_writable)
    }

    pub(crate) fn of(run: &Run, facts: &WorkloadFacts<'_>) -> Option<Self> {
        Self::of_rollback(run, &facts.undo_plan(run), facts.workload, facts.replicas.iter().copied())
    }

    pub(crate) fn spares(&self, pod: &PodView) -> bool {
        self.pods.contains(&pod.uid)
    }

    pub(crate) const fn template_fate(&self) -> TemplateFate {
        if self.is_writable { TemplateFate::RestoredFirst } else { TemplateFate::Stuck }
    }

    /// A JSON patch, which fails if the spec of the workload `object` has changed since it was read.
    pub(crate) fn patch(&self, object: &Value) -> Value {
        let mut operations =
            vec![json!({"op": "test", "path": "/metadata/generation", "value": object["metadata"]["generation"]})];
        for list in ["containers", "initContainers"] {
            let containers = object["spec"]["template"]["spec"][list].as_array().into_iter().flatten();
            for (index, container) in containers.enumerate() {
                let old = container["name"].as_str().and_then(|name| self.old_values.get(name));
                let path = format!("/spec/template/spec/{list}/{index}");
                for (key, amount) in old.into_iter().flat_map(Resources::present) {
                    operations.push(replace_amount(&path, key, amount));
                }
            }
        }
        operations.into()
    }
}
