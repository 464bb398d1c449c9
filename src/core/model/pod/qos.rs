//! A pod's quality of service class. The API server rejects a resize that would change it.
//!
//! Rules: `pkg/apis/core/v1/helper/qos` (`ComputePodQOS`) over all containers, init containers and sidecars included.

use crate::core::model::pod::QosClass;
use crate::core::model::resources::{ResourceKey, Resources};

/// The class of a pod with these containers, of all roles. A missing request defaults to the limit, and zero counts as
/// unset.
pub(crate) fn qos_class<'a>(containers: impl IntoIterator<Item = &'a Resources>) -> QosClass {
    let mut has_request_or_limit = false;
    let mut guaranteed = true;
    for resources in containers {
        let resources = resources.with_implied_requests();
        for (request, limit) in ResourceKey::PAIRS {
            let (request, limit) = (positive(&resources, request), positive(&resources, limit));
            has_request_or_limit |= request.is_some() || limit.is_some();
            guaranteed &= limit.is_some() && request == limit;
        }
    }
    match (has_request_or_limit, guaranteed) {
        (false, _) => QosClass::BestEffort,
        (true, true) => QosClass::Guaranteed,
        (true, false) => QosClass::Burstable,
    }
}

fn positive(resources: &Resources, key: ResourceKey) -> Option<u64> {
    resources.get(key).filter(|value| *value > 0)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::parse_resources;

    #[rstest]
    #[case(&[""], QosClass::BestEffort)]
    #[case(&[], QosClass::BestEffort)]
    #[case(&["requests.cpu=0"], QosClass::BestEffort)]
    #[case(&["requests.cpu=1m"], QosClass::Burstable)]
    #[case(&["requests.cpu=1,limits.cpu=1"], QosClass::Burstable)]
    #[case(&["requests.cpu=1,limits.cpu=1,requests.memory=1Gi,limits.memory=1Gi"], QosClass::Guaranteed)]
    #[case(&["limits.cpu=1,limits.memory=1Gi"], QosClass::Guaranteed)]
    #[case(&["requests.cpu=1,limits.cpu=2,requests.memory=1Gi,limits.memory=1Gi"], QosClass::Burstable)]
    #[case(&["limits.cpu=1,limits.memory=1Gi", ""], QosClass::Burstable)]
    #[case(&["limits.cpu=1,limits.memory=1Gi", "limits.cpu=1"], QosClass::Burstable)]
    #[case(&["limits.cpu=1,limits.memory=1Gi", "limits.cpu=2,limits.memory=1Mi"], QosClass::Guaranteed)]
    fn qos_class_follows_requests_and_limits(#[case] containers: &[&str], #[case] want: QosClass) {
        let resources = containers.iter().map(|text| parse_resources(text)).collect::<Vec<_>>();
        assert_eq!(qos_class(&resources), want);
    }
}
