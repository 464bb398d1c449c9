//! The pods that an HPA will add because a run lowers the request that it measures.

use super::{PreflightReport, RunSpec};
use crate::core::model::pod::ineligible::PodWarning;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::hpa::{Hpa, TargetShift, UtilizationTarget};
use crate::core::model::workload::{ConflictingController, WorkloadView};

impl RunSpec {
    /// Puts the HPAs of the merge in place of the live ones, if the run's branch changes them. One that is gone from the
    /// workload's files may only have moved, so it still counts.
    pub(crate) fn forecast_with_merge(&self, workload: &mut WorkloadView) {
        let declared = self.branch.as_ref().and_then(|branch| branch.new_autoscalers.as_ref());
        let Some(declared) = declared.filter(|declared| !declared.is_empty()) else { return };

        let live = workload.hpas().cloned().collect::<Vec<_>>();
        let merged = declared.iter().map(|hpa| hpa.clone().with_status_of(&live, workload.replicas));

        let controllers = &mut workload.conflicting_controllers;
        controllers.retain(|controller| !matches!(controller, ConflictingController::Hpa(_)));
        controllers.extend(merged.map(ConflictingController::Hpa));
    }
}

impl PreflightReport {
    /// `None` if neither the HPA's status nor the usage history has the load.
    pub(crate) fn pods_added_by_hpa(&self) -> Option<u64> {
        let mut added = 0;
        for warning in self.plan.eligible().flat_map(|(_, eligible)| &eligible.warnings) {
            if let PodWarning::Hpa { name, key, container, shift, .. } = warning
                && shift.after < shift.before
            {
                let projected = match shift.pods {
                    Some((_, projected)) => projected,
                    None => self.pods_for_usage(
                        self.workload.hpas().find(|hpa| hpa.name == *name)?,
                        *key,
                        container.as_deref(),
                        shift,
                    )?,
                };
                added = projected.saturating_sub(self.workload.replicas).max(added);
            }
        }
        Some(added)
    }

    /// The HPA whose target moves with any of these values.
    pub(crate) fn hpa_measuring(&self, values: &ContainerResources) -> Option<&Hpa> {
        let measures = |target: &UtilizationTarget| {
            values.settings().any(|one| one.slot.key == target.key && target.applies_to(&one.slot.container))
        };
        self.workload.hpas().find(|hpa| hpa.scales_on_usage() && hpa.targets.iter().any(measures))
    }

    /// `only` is the container that the HPA measures, if it does not measure all.
    fn pods_for_usage(&self, hpa: &Hpa, key: ResourceKey, only: Option<&str>, shift: &TargetShift) -> Option<u64> {
        let measured = self.workload.template.keys().filter(|name| only.is_none_or(|only| only == *name));
        let usage_of =
            |name: &String| self.usage_history.iter().find(|history| history.container == *name)?.shape(key).steady;
        let of_one_pod = measured.map(usage_of).sum::<Option<u64>>()?;
        if of_one_pod <= hpa.scale_up_threshold(shift.after) {
            return Some(self.workload.replicas);
        }
        Some(of_one_pod.saturating_mul(self.workload.replicas).div_ceil(shift.after.max(1)).min(hpa.max_replicas))
    }
}
