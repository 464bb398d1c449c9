//! Step failures that show only across pods: readiness flapping and reverted resizes.

use super::observation::{Observation, WorkloadSighting};
use super::step::{Out, Rollout};
use super::{readiness, reverts};
use crate::core::journal::Stage;

impl Rollout {
    /// Starts the rollback before the step can select more pods. A failed pod or a deleted workload takes precedence.
    pub(super) fn check_stability(&mut self, observation: &Observation<'_>, out: &mut Out) {
        let is_in_step =
            matches!(self.run.stage, Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. });
        let has_other_cause = self.sum.bad.is_some() || matches!(observation.workload, WorkloadSighting::Gone(_));
        if !self.is_working() || !is_in_step || has_other_cause {
            return;
        }
        if let Some(cause) = readiness::failure(self, observation).or_else(|| reverts::failure(self, observation)) {
            self.roll_back(cause, observation, out);
        }
    }
}
