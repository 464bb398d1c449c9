//! A pod's effective requests and limits, as the scheduler and quotas compute them.

use crate::core::model::pod::ContainerRole;
use crate::core::model::resources::Resources;

/// For each key, the larger of two sums: the regular containers plus all sidecars, and the peak of one init container
/// plus the sidecars that start before it. Init containers and sidecars must be in spec order.
pub(crate) fn effective_resources(containers: impl IntoIterator<Item = (ContainerRole, Resources)>) -> Resources {
    let [mut running, mut sidecars, mut init_peak] = [Resources::default(); 3];
    for (role, resources) in containers {
        match role {
            ContainerRole::Regular => running = running.combine(&resources, u64::saturating_add),
            ContainerRole::Sidecar => {
                running = running.combine(&resources, u64::saturating_add);
                sidecars = sidecars.combine(&resources, u64::saturating_add);
            }
            ContainerRole::Init => {
                let with_sidecars = sidecars.combine(&resources, u64::saturating_add);
                init_peak = init_peak.combine(&with_sidecars, u64::max);
            }
        }
    }
    running.combine(&init_peak, u64::max)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::ContainerRole::{Init, Regular, Sidecar};
    use crate::core::testing::parse_resources;

    #[rstest]
    #[case::containers_are_summed(
        &[(Regular, "requests.cpu=100m"), (Regular, "requests.cpu=50m")],
        "requests.cpu=150m"
    )]
    #[case::larger_init_container(&[(Init, "requests.cpu=200m"), (Regular, "requests.cpu=100m")], "requests.cpu=200m")]
    #[case::sidecar_before_init_container(
        &[(Sidecar, "requests.cpu=10m"), (Init, "requests.cpu=200m"), (Regular, "requests.cpu=100m")],
        "requests.cpu=210m"
    )]
    #[case::sidecar_after_init_container(
        &[(Init, "requests.cpu=200m"), (Sidecar, "requests.cpu=10m"), (Regular, "requests.cpu=100m")],
        "requests.cpu=200m"
    )]
    #[case::key_by_key(
        &[(Init, "requests.cpu=200m,requests.memory=1Mi"), (Regular, "requests.cpu=100m,requests.memory=2Mi")],
        "requests.cpu=200m,requests.memory=2Mi"
    )]
    fn effective_requests(#[case] containers: &[(ContainerRole, &str)], #[case] want: &str) {
        assert_eq!(
            effective_resources(containers.iter().map(|(role, text)| (*role, parse_resources(text)))),
            parse_resources(want)
        );
    }
}
