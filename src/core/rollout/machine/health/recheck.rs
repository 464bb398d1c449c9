//! The health recheck right before a run makes its values permanent. Hours may have passed at a prompt or before a
//! `resume`.

use super::recovery;
use crate::core::model::pod::PodView;
use crate::core::record::evidence::recheck::{describe, objecting, unhealthy_pods};
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::rollout::final_check::health::Eviction;
use crate::core::rollout::machine::adopt::NewPods;
use crate::core::rollout::machine::pods::state::PodProgress;
use crate::core::rollout::machine::progress::Progress;
use crate::core::rollout::machine::reconciler::{PendingOutput, ProcessState, Rollout};
use crate::core::rollout::observation::Observation;

impl Rollout {
    /// Ends or stops the run if pods have crashed or were evicted at its values. A template change that has begun is always completed.
    pub(crate) fn recheck_health(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let started = &self.run.started;
        let is_persisting_or_stopping = self.process != ProcessState::Running;
        let is_changing_template = matches!(self.run.adoption, Some(AdoptionState::InProgress(_)));
        let has_given_up = self.adopting.new_pods.are_restoring();
        if is_persisting_or_stopping || is_changing_template || has_given_up || started.policy.allow_unhealthy {
            return Progress::Continue;
        }
        let mut runs = self.history.runs.clone();
        runs.push(self.run.summary(started.run, observation.now));
        // The steps of an adoption check its new pods themselves.
        let is_in_step = |pod: &PodView| {
            self.adopting.new_pods != NewPods::Passed
                && self.run.pods.get(&pod.uid).is_some_and(|pod| pod.is_from_adoption)
        };
        let pods = observation.pods.values().filter(|pod| !is_in_step(pod) && !self.crashed_only_at_baseline(pod));
        let mut unhealthy = unhealthy_pods(&runs, &started.target, pods, observation.now);
        let cuts = || self.standing(&RunOutcome::ValidatedWithoutPersistence, observation).cuts(observation.now);
        unhealthy.extend(Eviction::all(observation.pods.values(), cuts).into_iter().map(Eviction::into_unhealthy));

        let Some(message) = describe(&objecting(&unhealthy)) else {
            return Progress::Continue;
        };
        self.refuse_to_keep(message, "; `adopt --allow-unhealthy` overrides this", observation, out)
    }

    /// Ends an adoption, and stops any other run. `advice` follows the message of an adoption.
    pub(in crate::core::rollout::machine) fn refuse_to_keep(
        &mut self,
        message: String,
        advice: &str,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        if self.run.adoption.is_some() {
            out.warn(format!("not adopted: {message}{advice}"));
            self.adopting.deferred_stop = Some(StopReason::Refused { message });
            return self.give_up_adoption(observation, out);
        }
        // An interrupted process may have installed a policy, so the run stays open for `rollback` or `abort`.
        self.stop(StopReason::Refused { message }, observation);
        Progress::Changed
    }

    /// Whether the pod was OOM-killed before the run raised its limit, and has not restarted since.
    fn crashed_only_at_baseline(&self, pod: &PodView) -> bool {
        let is_failed_or_untracked = self
            .pods
            .get(&pod.uid)
            .is_none_or(|tracked| matches!(tracked.progress, PodProgress::Failed(..)) || tracked.observed.has_outgrown);
        !is_failed_or_untracked
            && self.run.pods.get(&pod.uid).is_some_and(|recorded| recovery::is_recovering(&self.run, recorded, pod))
    }
}
