//! Adoption: writing validated values into a workload's pod template without replacing its pods.
//!
//! The workload is held (paused, partitioned or set to `OnDelete`), the template is patched, the pods are made to count
//! as up to date, and the workload is released. Each next write is derived from the observed state, so resuming after a
//! crash needs no special case. The record stores the plan and the settings that the hold overwrites, but no progress.
//!
//! - The workload's admission policies would mutate the template, so they are unbound before the hold, and removed
//!   after a success.
//! - A failed adoption restores those policies, and the pods that it resized. After a signal, it waits 20 seconds for
//!   the pods, and leaves the rest to `resume`.
//! - If the controller does not react within a minute, or something reverts kapr's writes 20 times, the adoption is
//!   undone (exit code 8). If that fails too, the workload is released with a warning.
//! - During an outage, each write is retried for 10 minutes, or 30 seconds after Ctrl-C. The workload then stays held
//!   until `resume`; releasing it by hand rolls out the validated values.

mod adoptable;
pub(crate) mod argo;
mod canonical;
pub(crate) mod chart_keys;
mod direct_deploy;
pub(crate) mod helm;
pub(crate) mod options;
mod ownership;
mod plan;
pub(crate) mod preflight;
mod preparation;
mod snapshot;
mod stale;
mod step;
pub(crate) mod summary;
mod task;
mod values;

pub(crate) use self::adoptable::Adoptable;
pub(crate) use self::adoptable::Warning;
pub(crate) use self::direct_deploy::DirectDeploy;
pub(crate) use self::plan::{AdoptionPlan, never_held, plan_adoption, plan_undo};
pub(crate) use self::preparation::ControllerRevision;
pub(crate) use self::preparation::unused_revision;
pub(crate) use self::snapshot::ReplicaSet;
pub(crate) use self::snapshot::WorkloadSnapshot;
pub(crate) use self::stale::StaleTemplate;
pub(crate) use self::step::{AdoptionStep, AdoptionWait, AdoptionWrite, dry_run_writes, end_hold, next_step};
pub(crate) use self::task::{AdoptionOutcome, AdoptionRequest, AdoptionResponse, AdoptionTask, PolicyAction};
pub(crate) use self::values::AdoptableValues;
pub(crate) use canonical::quote_quantities;
pub(crate) use ownership::{disown_strategy, disown_template};

use serde_json::Value;

use crate::core::model::workload::WorkloadKind;
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::TemplateResources;

impl Adoption {
    /// Whether the template has the `desired` resources.
    pub fn is_in_template(&self, snapshot: &WorkloadSnapshot) -> bool {
        snapshot.template().is_some_and(|template| self.has_reached(&template))
    }

    /// Whether the deploy command may run, given the `step` that is next.
    pub(crate) fn is_ready_for_manifest(&self, snapshot: &WorkloadSnapshot, step: &AdoptionStep) -> bool {
        if self.preparation.is_some() {
            return *step == AdoptionStep::Wait(AdoptionWait::Manifest);
        }
        self.manifest_deadline.is_some() && snapshot.is_held()
    }

    /// A manifest may omit or spell out a request that equals its limit. If that is the whole change, the old template
    /// gives the same resources, and does not count.
    fn has_reached(&self, template: &TemplateResources) -> bool {
        let has_changed = !template.has_equivalent_blocks(&self.previous);
        template.has_equivalent_blocks(&self.desired) || (has_changed && template.gives_blocks(&self.desired))
    }

    /// Whether the template is unchanged apart from the adopted resources.
    fn is_otherwise_unchanged(&self, kind: WorkloadKind, workload: &Value) -> bool {
        let template = &workload["spec"]["template"];
        match &self.exact_template_digest {
            Some(digest) => snapshot::exact_template_digest(kind, template, &self.desired) == *digest,
            None => snapshot::template_digest(template, &self.desired) == self.template_digest,
        }
    }

    /// Whether admission changed the template in `response`, the response to a dry run of `write`.
    pub(crate) fn is_mutated_by_admission(
        &self,
        snapshot: &WorkloadSnapshot,
        write: &AdoptionWrite,
        response: &Value,
    ) -> bool {
        let has_values =
            TemplateResources::of(response).is_some_and(|template| template.has_equivalent_blocks(&self.desired));
        match write {
            AdoptionWrite::Workload(_) => {
                // If another tool applies the manifest, the write only holds the workload.
                let writes_values = self.manifest_deadline.is_none();
                (writes_values && !has_values) || !self.is_otherwise_unchanged(snapshot.kind, response)
            }
            AdoptionWrite::ReplicaSet { name, .. } => {
                let other_fields = |set: &Value| snapshot::without_resources(&set["spec"]["template"], &self.desired);
                let mut patched = snapshot.replica_sets.iter().filter(|set| set.name() == name);
                !has_values || patched.any(|set| other_fields(&set.0) != other_fields(response))
            }
            AdoptionWrite::Status(_)
            | AdoptionWrite::DeleteReplicaSet { .. }
            | AdoptionWrite::Pod { .. }
            | AdoptionWrite::CreateRevision { .. }
            | AdoptionWrite::DeleteRevision { .. } => false,
        }
    }
}
