//! What an adoption and the deploy command tell each other.

use serde_json::Value;
use tokio::sync::watch;

use crate::core::record::journal::adoption::Adoption;
use crate::core::rollout::adopt::{AdoptionStep, StaleTemplate, WorkloadSnapshot, next_step};

/// Tells the deploy command when the workload is held and applying its manifest is safe.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeployGate {
    /// Whether applying the manifest is safe; `None` until that is known.
    readiness: watch::Sender<Option<bool>>,
    cancelled: watch::Sender<bool>,
    /// Set if the deploy may take fields back, which the hold then restores.
    stale: Option<StaleTemplate>,
    restored: watch::Sender<Vec<String>>,
}

impl DeployGate {
    pub(crate) fn restoring(stale: Option<StaleTemplate>) -> Self {
        Self { stale, ..Self::default() }
    }

    /// The next step, and the fields that it restores to what the `first_template` had. Opens the gate once that is safe.
    pub(super) fn step(
        &self,
        adoption: &Adoption,
        snapshot: &WorkloadSnapshot,
        first_template: &mut Option<Value>,
    ) -> (AdoptionStep, Vec<String>) {
        let before = first_template.get_or_insert_with(|| snapshot.workload["spec"]["template"].clone());
        if let Some(restoration) = self.stale.as_ref().and_then(|stale| stale.restoration(adoption, before, snapshot)) {
            return (AdoptionStep::Write(vec![restoration.write]), restoration.fields);
        }

        let step = next_step(adoption, snapshot);
        if adoption.is_ready_for_manifest(snapshot, &step) {
            self.resolve(true);
        }
        (step, Vec::new())
    }

    pub(super) fn note_restored(&self, fields: Vec<String>, is_written: bool) {
        if is_written {
            self.restored.send_modify(|all| all.extend(fields));
        }
    }

    /// The fields of the template that the hold has restored.
    pub(crate) fn restored(&self) -> Vec<String> {
        self.restored.borrow().clone()
    }

    /// Waits until it is known whether applying the manifest replaces no pod.
    pub(crate) async fn ready(&self) -> bool {
        self.readiness.subscribe().wait_for(Option::is_some).await.is_ok_and(|ready| *ready == Some(true))
            && !self.is_cancelled()
    }

    /// Decides whether applying the manifest is safe. The result is final: only the first call has an effect.
    pub(crate) fn resolve(&self, is_ready: bool) {
        self.readiness.send_if_modified(|readiness| {
            let is_first = readiness.is_none();
            readiness.get_or_insert(is_ready);
            is_first
        });
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.readiness.borrow() == Some(true) && !self.is_cancelled()
    }

    /// Cancels the wait for the manifest.
    pub(crate) fn cancel(&self) {
        self.cancelled.send_replace(true);
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        *self.cancelled.borrow()
    }
}
