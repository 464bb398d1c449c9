//! Which steps wait for a pause or an analysis. With `Chosen::skips_middle_steps`, the first and the last are enough.

use std::time::Duration;

use super::reconciler::Rollout;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::PodDisposition;
use crate::core::record::run::pause::ResizeEffect;

impl Rollout {
    pub(super) fn later_step_adds_pods(&self, step: usize) -> bool {
        let total = self.counts.eligible() + self.counts.temporarily_ineligible;
        let mut later = self.run.started.policy.steps.shares().iter().skip(step + 1);
        later.any(|share| share.of(total) > self.counts.touched())
    }

    pub(super) fn has_added_pods(&self, step: usize) -> bool {
        self.run.pods.values().any(|recorded| recorded.disposition == PodDisposition::Selected { step })
    }

    pub(super) fn pause_after(&self, step: usize) -> Duration {
        if self.run.started.policy.pauses_once && self.has_paused_before(step) {
            return Duration::ZERO;
        }

        let own = self.run.pods.values().filter(|recorded| recorded.disposition == PodDisposition::Selected { step });
        let effect = ResizeEffect::of_all(own.map(|recorded| recorded.effect));
        self.run.started.policy.pause.after(effect, self.is_analyzed(step) && !self.skips_analysis())
    }

    fn has_paused_before(&self, step: usize) -> bool {
        self.run.pods.values().any(|pod| {
            pod.effect.may_harm() && matches!(pod.disposition, PodDisposition::Selected { step: own } if own < step)
        })
    }

    /// A middle step stands in for a first one that an evaluator has not passed, as when its pod is a standby.
    pub(super) fn is_analyzed(&self, step: usize) -> bool {
        let analysis = &self.run.started.policy.analysis;
        if !analysis.chosen.skips_middle_steps {
            return analysis.is_enabled();
        }
        let passed = CheckScope::of_run(&self.run).evaluators;
        let has_open_evaluator = analysis.evaluators.iter().any(|spec| !passed.contains(&spec.name));
        // An approval repeats the analysis.
        let was_analyzed = self.run.steps.iter().any(|record| record.step == step && !record.measurements.is_empty());
        has_open_evaluator || was_analyzed || self.suspicion.is_some() || !self.later_step_adds_pods(step)
    }

    /// Whether the last step that added pods was not analyzed, because the workload had more pods at that time.
    pub(super) fn owes_analysis(&self, step: usize) -> bool {
        let mut since_analysis = self.run.steps.iter().rev().take_while(|record| record.measurements.is_empty());
        self.run.started.policy.analysis.chosen.skips_middle_steps
            && !self.later_step_adds_pods(step)
            && since_analysis.any(|record| self.has_added_pods(record.step))
    }
}
