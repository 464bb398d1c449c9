//! The guard of a lower CPU limit in a run that cannot analyze throttling.
//!
//! When the pause ends, it waits for a sample of the metrics API from after the resize. Pods at their new limit fail the
//! step. One sample is too little to deny the values, and without any the run goes on.

use super::analysis::{at_target_since, selected_pods};
use super::reconciler::{PendingOutput, Rollout};
use crate::core::analysis::cpu_limit::Throttling;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::current_usage::{CurrentUsage, is_near_limit};
use crate::core::model::resources::quantity::Millicores;
use crate::core::model::resources::{ResourceKey, Setting};
use crate::core::record::journal::RecordedPod;
use crate::core::record::run::cause::Cause;
use crate::core::rollout::effect::CpuQuery;
use crate::core::rollout::observation::Observation;

/// Kept in memory only.
#[derive(Clone, Debug)]
pub(super) struct CpuGuard {
    /// The pause that the samples belong to, by its start.
    pause: ConnectedInstant,
    /// `None` while they are awaited.
    samples: Option<CurrentUsage>,
}

pub(super) enum CpuVerdict {
    Awaited,
    Clear,
    AtLimit(Cause),
}

impl CpuGuard {
    pub(super) fn receive(&mut self, observation: &Observation<'_>) {
        if let Some(samples) = &observation.cpu {
            self.samples = Some(samples.clone());
        }
    }
}

fn old_limit(pod: &RecordedPod, container: &str) -> Option<u64> {
    pod.baseline.get(container)?.without_zero_limits().get(ResourceKey::LimitsCpu)
}

impl Rollout {
    /// Requests the samples once for each pause.
    pub(super) fn guard_cpu_limit(
        &mut self,
        pause: ConnectedInstant,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> CpuVerdict {
        if !self.run.started.policy.guards_cpu_limit {
            return CpuVerdict::Clear;
        }
        let Some(guard) = self.cpu_guard.as_ref().filter(|guard| guard.pause == pause) else {
            out.cpu_query = Some(self.cpu_query(observation));
            self.cpu_guard = Some(CpuGuard { pause, samples: None });
            return CpuVerdict::Awaited;
        };
        let Some(samples) = &guard.samples else { return CpuVerdict::Awaited };

        let limits = self.run.started.target.settings().filter(|value| value.slot.key == ResourceKey::LimitsCpu);
        let finding = limits.filter(|limit| limit.amount > 0).find_map(|limit| self.pods_at(&limit, samples));
        self.cpu_guard = None;
        finding.map_or(CpuVerdict::Clear, |finding| {
            CpuVerdict::AtLimit(Cause::UnsafeDecrease { message: finding.to_string() })
        })
    }

    fn cpu_query(&self, observation: &Observation<'_>) -> CpuQuery {
        let pods = selected_pods(self).filter_map(|(uid, pod)| {
            Some((observation.pods.get(uid)?.name.clone(), at_target_since(self, uid, pod, observation)?))
        });
        CpuQuery { pods: pods.collect() }
    }

    /// A container that already had this limit, or a lower one, does not count.
    fn pods_at(&self, limit: &Setting, samples: &CurrentUsage) -> Option<Throttling> {
        let container = &limit.slot.container;
        let is_inherited = self
            .run
            .started
            .reference
            .iter()
            .flat_map(|reference| &reference.unvalidated)
            .any(|values| values.has(limit));
        let is_tightened =
            |pod: &&RecordedPod| is_inherited || old_limit(pod, container).is_none_or(|old| old > limit.amount);
        let is_at_limit = |pod: &&RecordedPod| {
            samples.of_pod(&limit.slot, &pod.name).is_some_and(|used| is_near_limit(used, limit.amount))
        };

        let pods = self.run.pods.values().filter(is_tightened).filter(is_at_limit).count();
        let is_added = self.run.pods.values().all(|pod| old_limit(pod, container).is_none());
        let limit = Millicores::new(limit.amount);
        (pods > 0).then(|| Throttling { container: container.as_str().into(), limit, pods, percent: None, is_added })
    }
}
