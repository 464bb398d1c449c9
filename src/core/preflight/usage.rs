//! The current usage as a plan shows it. `hazards` says what it refuses.

use std::collections::BTreeSet;

use super::{PreflightReport, RunSpec};
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting};
use crate::core::record::standing::lowered;

impl PreflightReport {
    /// The values of `target` that are below those of any pod, or that another client has lowered.
    pub(crate) fn cuts(&self, target: &ContainerResources) -> ContainerResources {
        let on_pods = lowered(target, self.plan.pods.iter().map(|pod| &*pod.before).collect::<BTreeSet<_>>());
        on_pods.settings().chain(self.safety.by_hand.cuts.settings()).collect()
    }

    /// What the busiest pod uses, in the slot of each cut.
    pub(crate) fn usage_at_cuts(&self, target: &ContainerResources) -> ContainerResources {
        self.cuts(target)
            .settings()
            .filter_map(|cut| Some(Setting { amount: self.usage.peak(&cut.slot)?, ..cut }))
            .collect()
    }

    /// For the values that are too low although the run does not lower them. The others are hazards.
    pub(super) fn usage_above_other_values(&self, spec: &RunSpec) -> Vec<String> {
        let values = spec.recommendation.containers().settings();
        let is_hazard = |value: &Setting| self.hazards.iter().any(|one| one.value == *value && one.is_about_usage());
        let others = values.filter(|value| !is_hazard(value));
        others.filter_map(|value| self.usage.excess(&value)).collect()
    }

    /// Whether a memory limit is cut, and no such limit is below a usage or lacks one.
    pub(super) fn limits_fit_usage(&self, spec: &RunSpec) -> bool {
        let cuts = self.cuts(spec.recommendation.containers());
        let limits = cuts.settings().filter(|cut| cut.slot.key == ResourceKey::LimitsMemory).collect::<Vec<_>>();
        !limits.is_empty()
            && limits.iter().all(|limit| self.usage.peak(&limit.slot).is_some_and(|used| used <= limit.amount))
    }
}
