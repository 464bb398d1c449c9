//! Keeps the pods of a DaemonSet whose manifest sets the update strategy, and so would end a hold.
//!
//! The controller takes a pod for up to date if either its revision hash or its template generation matches. kapr
//! gives each resized pod the present generation and a new hash, and creates the `ControllerRevision` of the coming
//! template with that hash. The generation keeps the pod until the manifest is applied, and the hash keeps it
//! afterwards. The DaemonSet is never written.
//!
//! Say that the pods of generation 4 have the hash `a`, and get `b`. The expected manifest makes `b` current, and the
//! pods stay. Any other manifest, and a later return to `a`, matches neither label, so the pods are replaced as usual.

mod revision;
mod step;
mod units;

pub(crate) use self::revision::ControllerRevision;
pub(crate) use self::revision::unused_revision;
pub(super) use self::step::{dry_run_writes, next_step};
use super::snapshot::WorkloadSnapshot;
use crate::core::base::digest::hex_digest;
use crate::core::model::pod::{GENERATION_ANNOTATION, PodView};
use crate::core::model::workload::WorkloadKind;
use crate::core::record::journal::adoption::{Adoption, Preparation};

/// That of the controller's own hashes.
const HASH_LENGTH: usize = 10;

/// What a snapshot has only for a DaemonSet.
#[derive(Clone, Debug, Default)]
pub struct DaemonSetFacts {
    pub revisions: Vec<ControllerRevision>,
    /// Helm applies it client-side, and its release sets the strategy. Read only to plan for a manifest.
    pub has_strategy_in_chart: bool,
    /// Why the user may not prepare a revision. Read only to plan for a manifest.
    pub access_problem: Option<String>,
}

impl WorkloadSnapshot {
    pub(crate) fn needs_preparation(&self) -> bool {
        self.kind == WorkloadKind::DaemonSet
            && (self.hold_field_in_manifest().is_some() || self.daemon_set.has_strategy_in_chart)
    }

    /// Whether a prepared revision takes the place of the hold.
    pub(crate) fn can_be_prepared(&self) -> bool {
        self.needs_preparation() && self.preparation_obstacle().is_none()
    }

    /// What prevents the preparation that the workload needs.
    pub(crate) fn preparation_obstacle(&self) -> Option<String> {
        if !self.needs_preparation() {
            return None;
        }
        if self.template_generation().is_none() {
            return Some(format!("keeping its pods without a hold needs the annotation {GENERATION_ANNOTATION}"));
        }
        self.daemon_set.access_problem.as_ref().map(|problem| format!("keeping its pods without a hold {problem}"))
    }
}

/// `None` until the controller has created the current revision.
pub(super) fn plan(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Option<Preparation> {
    let generation = snapshot.template_generation()?;
    let data = revision::coming_data(adoption, snapshot);
    // With two revisions of one template, the controller would relabel every pod, including those without the values.
    let hash = match revision::find(snapshot, &data) {
        Some(existing) => existing.hash().to_owned(),
        None => hex_digest(format!("{} {generation} {data}", snapshot.uid()), HASH_LENGTH),
    };

    let first_pod = snapshot.pods.iter().find(|pod| has_values(adoption, pod)).map(|pod| pod.uid.clone());
    Some(Preparation { hash, previous_hash: snapshot.update_revision.clone()?, generation, first_pod })
}

/// Whether the pod has every value that the manifest changes. Admission may have given it other values besides.
pub(super) fn has_values(adoption: &Adoption, pod: &PodView) -> bool {
    let Adoption { desired, previous, .. } = adoption;
    let (old, new) = if adoption.is_undo { (desired, previous) } else { (previous, desired) };
    new.iter().all(|(name, block)| {
        let before = old.get(name).map_or_default(|block| block.values().with_implied_requests());
        let changes = block.values().with_implied_requests().changes_from(&before);
        pod.containers.get(name).is_some_and(|container| container.desired.gives_all(&changes))
    })
}

#[cfg(test)]
mod tests;
