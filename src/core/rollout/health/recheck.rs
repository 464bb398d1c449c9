//! The health recheck right before a run makes its values permanent. Hours may have passed at a prompt or before a `resume`.

use crate::core::adopt::AdoptionState;
use crate::core::evidence::recheck::{describe, unhealthy_pods};
use crate::core::rollout::reconciler::{PendingOutput, ProcessState, Rollout, warning};
use crate::core::rollout::types::observation::Observation;
use crate::core::rollout::types::outcome::{RunOutcome, StopReason};

impl Rollout {
    /// Ends or stops the run if pods have crashed at its values. A template change that has begun is always completed.
    pub(crate) fn refuse_unhealthy(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> bool {
        let started = &self.run.started;
        let has_begun =
            self.process != ProcessState::Running || matches!(self.run.adoption, Some(AdoptionState::InProgress(_)));
        if has_begun || started.policy.allow_unhealthy {
            return false;
        }
        let mut runs = self.history.clone();
        runs.push(self.run.summary(started.run, observation.now));
        let pods = unhealthy_pods(&runs, &started.target, observation.pods.values(), observation.now);
        let Some(message) = describe(&pods) else { return false };
        if self.run.adoption.is_some() {
            out.events.push(warning(format!("not adopted: {message}; `adopt --allow-unhealthy` overrides this")));
            self.adopting.deferred_stop = Some(StopReason::Refused { message });
            self.end(RunOutcome::ValidatedWithoutPersistence, observation.now, out);
        } else {
            // An interrupted process may have installed a policy, so the run stays open for `rollback` or `abort`.
            self.stop(StopReason::Refused { message }, observation);
        }
        true
    }
}
