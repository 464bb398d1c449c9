//! The recorded state of the pods that a run has selected.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Run;
use crate::core::model::pod::pod_health::Restarts;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::standing::timeline::ReplacedEdits;

/// The recorded state of a pod that the run has selected.
#[derive(Clone, PartialEq, Debug)]
pub struct RecordedPod {
    pub name: Box<str>,
    /// Shared: thousands of pods have few distinct baselines.
    pub baseline: Arc<ContainerResources>,
    pub restarts: Restarts,
    pub disposition: PodDisposition,
    /// When the pod was last recorded as at target and ready, and its generation at that time.
    pub ready_at_target: Option<(Timestamp, i64)>,
    /// The latest adoption selected the pod, because it was created after the steps.
    pub is_from_adoption: bool,
    /// It was created after the run began, or selected after the steps, so its baseline may have the run's values.
    pub is_late: bool,
    /// It was not ready when a run that only raises values selected it.
    pub was_unwell: bool,
    /// Its containers that had exited repeatedly and recently when it was selected.
    pub crash_looping: BTreeSet<Box<str>>,
    pub effect: ResizeEffect,
}

impl RecordedPod {
    /// Raises the baseline to what another client has set since, so that no rollback removes a hotfix. Returns the
    /// replaced amounts, which a pod without the hotfix still has.
    pub(super) fn keep_increases(&mut self, by_hand: &ContainerResources) -> ContainerResources {
        let mut replaced = ContainerResources::new();
        for value in by_hand.settings() {
            if let Some(amount) = self.baseline.amount(&value.slot).filter(|old| *old < value.amount) {
                replaced.set(Setting { slot: value.slot.clone(), amount });
                Arc::make_mut(&mut self.baseline).set(value);
            }
        }
        replaced
    }

    /// Whether an adoption resized the pod and then returned it to its baseline.
    pub(crate) fn was_restored_by_adoption(&self) -> bool {
        self.is_from_adoption && self.disposition == PodDisposition::Skipped
    }
}

impl Run {
    /// That of the pods so far, which the others are likely to share.
    pub(crate) fn effect(&self) -> ResizeEffect {
        self.pods.values().map(|pod| pod.effect).max().unwrap_or_default()
    }

    /// Gives its pods the baselines from before the edits.
    pub(crate) fn undo_edits(&mut self, ReplacedEdits { edits, before }: ReplacedEdits) {
        for pod in self.pods.values_mut() {
            for edit in edits.settings() {
                if let Some(baseline) = Arc::make_mut(&mut pod.baseline).get_mut(&edit.slot.container) {
                    baseline.set(edit.slot.key, before.amount(&edit.slot));
                }
            }
        }
        self.superseded_targets.push(edits.clone());
        self.undone_edits = edits;
    }
}

/// A pod's role in the run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PodDisposition {
    /// Selected by this step.
    #[serde(rename = "taken")]
    Selected { step: usize },
    /// Touched by a superseded run and not selected by this one so far. It returns to its baseline unless it is
    /// selected.
    #[serde(rename = "released")]
    Superseded,
    /// It stayed Deferred, and `--on-deferred=skip` excluded it.
    Skipped,
    /// Restored to its baseline and evicted. Its replacement takes its slot.
    Evicted,
    /// Excluded because another client changed its resources.
    Foreign,
}

impl PodDisposition {
    pub(crate) const fn is_selected(self) -> bool {
        matches!(self, Self::Selected { .. })
    }
}
