//! A branch that only gives a workload back the higher values that it had before, as the revert of a merge does. The pods
//! have run with those values, so they need no canary.

use std::collections::BTreeSet;
use std::time::Duration;

use super::RunSpec;
use crate::core::model::pod::PodView;
use crate::core::model::resources::Setting;
use crate::core::model::workload::WorkloadView;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{Standing, lowered, raised};

impl RunSpec {
    pub(crate) fn only_restores(&self, standing: &Standing, workload: &WorkloadView, pods: &[PodView]) -> bool {
        if self.branch.is_none() || self.has_explicit_pace {
            return false;
        }

        let target = self.recommendation.containers();
        let replicas = pods.iter().filter(|pod| workload.has_replica(pod));
        let mut current = replicas.map(|pod| pod.desired_of(target.keys())).collect::<BTreeSet<_>>();
        current.insert(workload.template.clone());

        let raises = raised(target, &current);
        !raises.is_empty()
            && lowered(target, &current).is_empty()
            && raises.settings().all(|value| was_deployed(standing, &value))
    }

    /// Like a rollback, it resizes all pods at once, and waits only until they are ready.
    pub(super) fn restoring_policy(&self) -> Policy {
        let has_default_wait = self.policy.min_ready == Policy::default().min_ready;
        let min_ready = if has_default_wait { Duration::ZERO } else { self.policy.min_ready };
        Policy { min_ready, ..self.policy.urgent_from(0) }
    }
}

pub(super) fn was_deployed(standing: &Standing, value: &Setting) -> bool {
    let mut periods = standing.timelines.get(&value.slot).into_iter().flat_map(|timeline| &timeline.periods);
    periods.any(|period| period.amount == Some(value.amount) && period.in_template && !period.is_cancelled())
}
