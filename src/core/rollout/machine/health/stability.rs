//! Step failures that show only across pods: readiness flapping and reverted resizes.

use super::{readiness, reverts};
use crate::core::record::journal::Stage;
use crate::core::rollout::machine::reconciler::{PendingOutput, Rollout};
use crate::core::rollout::observation::{Observation, ObservedWorkload};

impl Rollout {
    /// Starts the rollback before the step can select more pods. A failed pod or a deleted workload takes precedence.
    pub(crate) fn check_stability(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        let is_in_step =
            matches!(self.run.stage, Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. });
        let has_other_cause = self.counts.failed.is_some() || matches!(observation.workload, ObservedWorkload::Gone(_));
        if !self.is_running() || !is_in_step || has_other_cause {
            return;
        }
        if let Some(cause) = readiness::failure(self, observation).or_else(|| reverts::failure(self, observation)) {
            self.roll_back(cause, observation, out);
        }
    }
}
