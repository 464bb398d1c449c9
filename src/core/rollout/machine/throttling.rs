//! The look at throttling that ends the pause of a step which lowers or adds a CPU limit, and which has no analysis.
//!
//! The samples are requested just before the pause ends, so the look takes no time of its own. Without an answer, the
//! run goes on. A finding never rolls back by itself, because a hard cap may be what the user wants.

use super::analysis::{at_target_since, expected_pods, selected_pods};
use super::reconciler::{PendingOutput, Rollout};
use crate::core::analysis::cpu_limit::{CpuQuery, CpuReadings, READ_TIME, Throttling};
use crate::core::analysis::measurement::expected::AnalysisGroup;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::resources::{ResourceKey, Setting};
use crate::core::record::journal::RecordedPod;
use crate::core::record::run::pause::Pause;
use crate::core::rollout::observation::Observation;

/// What a run does about its first finding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnThrottling {
    Warn,
    /// It stops for an approval.
    Ask,
}

/// Kept in memory only.
#[derive(Clone, Debug)]
pub(super) struct ThrottlingLook {
    response: OnThrottling,
    /// The pause that the state belongs to, by its start.
    pause: Option<ConnectedInstant>,
    /// `None` while they are awaited.
    readings: Option<CpuReadings>,
}

impl ThrottlingLook {
    pub(super) fn receive(&mut self, observation: &Observation<'_>) {
        if let Some(readings) = &observation.cpu {
            self.readings = Some(readings.clone());
        }
    }
}

fn old_limit(pod: &RecordedPod, container: &str) -> Option<u64> {
    pod.baseline.get(container)?.without_zero_limits().get(ResourceKey::LimitsCpu)
}

fn is_tightened(pod: &RecordedPod, limit: &Setting) -> bool {
    old_limit(pod, &limit.slot.container).is_none_or(|old| old > limit.amount)
}

impl Rollout {
    /// Pass `None` if the caller does not answer a [`CpuQuery`]. The run then makes no look.
    #[must_use]
    pub(crate) fn looking_at_throttling(mut self, response: Option<OnThrottling>) -> Self {
        self.look = response.map(|response| ThrottlingLook { response, pause: None, readings: None });
        self
    }

    fn cpu_limits(&self) -> impl Iterator<Item = Setting> {
        self.run.started.target.settings().filter(|value| value.slot.key == ResourceKey::LimitsCpu && value.amount > 0)
    }

    fn needs_look(&self, step: usize) -> bool {
        let is_approved = self.run.is_approved(step);
        let has_pause = if self.run.started.policy.pause == Pause::Manual {
            is_approved
        } else {
            !self.pause_after(step).is_zero()
        };
        let was_answered = is_approved && self.run.throttling_after(step).is_some();
        let tightens_limit = self.cpu_limits().any(|limit| self.run.pods.values().any(|pod| is_tightened(pod, &limit)));

        has_pause && tightens_limit && !was_answered && !self.is_analyzed(step)
    }

    /// Requests the samples when that is due. Returns whether the pause must wait for them.
    pub(super) fn awaits_look(
        &mut self,
        step: usize,
        pause_start: ConnectedInstant,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> bool {
        let Some(look) = self.look.as_ref().filter(|_| self.needs_look(step)) else { return false };
        if look.pause == Some(pause_start) {
            return look.readings.is_none();
        }
        if !out.deadlines.has_elapsed(pause_start, self.pause_after(step).saturating_sub(READ_TIME)) {
            return true;
        }

        let resizes = selected_pods(self).filter_map(|(uid, pod)| at_target_since(self, uid, pod, observation));
        let resized_at = resizes.max().unwrap_or(observation.now);
        let mut pods = expected_pods(self, observation);
        pods.pods.retain(|pod| pod.group == AnalysisGroup::Canary);

        out.cpu_query = Some(CpuQuery { pods, resized_at, run_started_at: self.run.at });
        self.look = Some(ThrottlingLook { pause: Some(pause_start), readings: None, ..*look });
        true
    }

    /// The finding of the pause that has just ended: that of the container with the most throttling.
    pub(super) fn take_throttling(&mut self) -> Option<Box<Throttling>> {
        let look = self.look.as_mut()?;
        look.pause = None;
        let readings = look.readings.take()?;

        let findings = self.cpu_limits().filter_map(|limit| self.throttling_by(&limit, &readings));
        findings.max_by_key(|finding| finding.percent).map(Box::new)
    }

    fn throttling_by(&self, limit: &Setting, readings: &CpuReadings) -> Option<Throttling> {
        let container = &limit.slot.container;
        let pods = selected_pods(self).filter_map(|(uid, _)| self.run.pods.get(uid));

        let held_back = pods.filter(|pod| is_tightened(pod, limit)).filter_map(|pod| {
            let before = readings.before_run.get(&pod.name, container);
            let now = readings.since_resize.get(&pod.name, container);
            now.is_newly_held_back(limit.amount, before, old_limit(pod, container)).then_some(now)
        });
        let is_added = self.run.pods.values().all(|pod| old_limit(pod, container).is_none());
        Throttling::of(container, limit.amount, is_added, &held_back.collect::<Vec<_>>())
    }

    /// Only the first finding of a run gets a response.
    pub(super) fn response_to_throttling(&self) -> Option<OnThrottling> {
        self.look.as_ref().filter(|_| self.run.throttling().is_none()).map(|look| look.response)
    }
}
