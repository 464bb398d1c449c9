//! Quota for the surge pod of the next release, which has the new values.

use super::{PodResize, QuotaUsage, in_one_unit};
use crate::core::model::resources::{BeforeAfter, ResourceKey, Resources};
use crate::core::preflight::PreflightReport;

impl PreflightReport {
    /// Warnings for quotas that the run leaves too full for a rolling update's surge pod.
    pub(crate) fn quota_surge_warnings(&self) -> Vec<String> {
        let changes = self.plan.pod_resizes();
        // If no dry run has returned the future pod, a resized pod comes closest: it has the injected containers too.
        let resized = changes.first().map(|pod| pod.effective.after);
        let Some(after) = self.next_pod.future_size.or(resized) else { return Vec::new() };
        let add = |sum: Resources, container: &Resources| {
            sum.combine(&container.with_implied_requests(), u64::saturating_add)
        };
        let in_template = self.workload.template.values().fold(Resources::default(), add);
        let before = self.next_pod.size_today.unwrap_or(in_template);
        warnings(&changes, &self.quotas, &BeforeAfter { before, after })
    }
}

pub(super) fn warnings(changes: &[PodResize], quotas: &[QuotaUsage], surge_pod: &BeforeAfter) -> Vec<String> {
    let mut total = BeforeAfter::default();
    for PodResize { effective, .. } in changes {
        total.before = total.before.combine(&effective.before, u64::saturating_add);
        total.after = total.after.combine(&effective.after, u64::saturating_add);
    }
    let warning = |quota: &QuotaUsage, key: ResourceKey| {
        let hard = quota.hard.get(key)?;
        let needed = surge_pod.after.get(key)?;
        let amount = |resources: &Resources| resources.get(key).unwrap_or(0);
        let used = amount(&quota.used);
        let projected = used.saturating_add(amount(&total.after)).saturating_sub(amount(&total.before));
        // `over_quota` reports a resize that itself exceeds the quota.
        let left = hard.checked_sub(projected)?;
        let fits_today = used.saturating_add(amount(&surge_pod.before)) <= hard;
        if !fits_today || needed <= left {
            return None;
        }
        let (needed, left) = in_one_unit(key, needed, left);
        Some(format!(
            "ResourceQuota {} will have {left} of {key} left, but a new pod needs {needed}: a rolling update would stall",
            quota.name
        ))
    };
    quotas.iter().filter_map(|quota| ResourceKey::ALL.into_iter().find_map(|key| warning(quota, key))).collect()
}
