//! The remedy for an HPA that cannot scale, because a container lacks a request.

use super::{Diagnosis, MIB, Remedy};
use crate::core::model::resources::{Setting, Slot};
use crate::core::model::workload::hpa::limit_of;
use crate::core::model::workload::missing_request::MissingRequest;
use crate::core::status::trouble::Trouble;

/// In millicores. A CPU request is a multiple of it.
const CPU_STEP: u64 = 10;
const MEMORY_STEP: u64 = 16 * MIB;

impl Diagnosis<'_> {
    /// `None` if the template has the request by now.
    pub(super) fn request_for_hpa(&self, trouble: &Trouble, missing: &MissingRequest) -> Option<Remedy> {
        let MissingRequest { container, key, .. } = missing;
        let Some(in_template) = self.workload.template.get(container) else {
            return Some(Remedy::AddRequestByHand(format!("set {key} in the settings of what injects the container")));
        };
        if in_template.with_implied_requests().get(*key).is_some() {
            return None;
        }

        let Some(amount) = self.request_at_target(trouble, missing) else {
            return Some(Remedy::AddRequestByHand(format!("set {key} of container {container} in the template")));
        };
        let slot = Slot { container: container.clone(), key: *key };
        Some(Remedy::AddRequest(self.template_change(&[Setting { slot, amount }].into_iter().collect())))
    }

    /// The request with which the container's present usage meets the target, so that it adds no pod by itself.
    fn request_at_target(&self, trouble: &Trouble, missing: &MissingRequest) -> Option<u64> {
        let MissingRequest { container, key, .. } = missing;
        let targets = self.reports.utilization_hpas.iter().flat_map(|hpa| &hpa.targets);
        let percent = targets.filter(|target| target.key == *key).map(|target| target.percent).min()?;
        let views = self.affected(trouble).filter_map(|pod| pod.containers.get(container));
        let used = views.filter_map(|view| view.usage.get(limit_of(*key))).max()?;

        let step = if key.is_cpu() { CPU_STEP } else { MEMORY_STEP };
        used.saturating_mul(100).checked_div(percent)?.max(1).checked_next_multiple_of(step)
    }
}
