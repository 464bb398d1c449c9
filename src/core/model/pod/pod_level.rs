//! Pod-level resources (`spec.resources`).
//!
//! The API server defaults pod-level values that a template omits to the totals of the containers, but only at pod
//! creation (observed on 1.37). A resize must update those values too, or no container could grow and a decrease would
//! free no capacity.

use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::{ContainerView, PodView};
use crate::core::model::resources::{ResourceKey, Resources};

/// The pod-level resources after the containers change to the values from `resources_of`. Only defaulted values change.
/// `template` is the pod template's `spec.resources`.
pub(crate) fn after_resize(
    pod: &PodView,
    template: &Resources,
    resources_of: impl Fn(&str, &ContainerView) -> Resources,
) -> Resources {
    let mut after = pod.pod_level;
    if after.is_empty() {
        return after;
    }
    let (current, projected) = (container_totals(pod, |_, view| view.desired), container_totals(pod, resources_of));
    for (request, limit) in ResourceKey::PAIRS {
        // A value counts as defaulted if it equals the default and the template does not set it to that value.
        let is_defaulted = |key: ResourceKey, default: Option<u64>| {
            default.is_some() && pod.pod_level.get(key) == default && template.get(key) != default
        };
        if is_defaulted(request, current.get(request)) {
            after.set(request, projected.get(request));
        }
        // The limit is never below the request.
        let default_limit =
            |sum: &Resources, pod_level: &Resources| Some(sum.get(limit)?.max(pod_level.get(request).unwrap_or(0)));
        if is_defaulted(limit, default_limit(&current, &pod.pod_level)) {
            after.set(limit, default_limit(&projected, &after));
        }
    }
    after
}

/// The pod's effective resources if its containers had the values from `resources_of`.
pub(crate) fn effective(
    pod: &PodView,
    template: &Resources,
    resources_of: impl Fn(&str, &ContainerView) -> Resources,
) -> Resources {
    pod.effective_container_resources(&resources_of).overlaid(&after_resize(pod, template, &resources_of))
}

/// Checks that the containers would stay within the pod-level resources `pod_level`.
pub(crate) fn check_containers_fit(
    pod: &PodView,
    pod_level: &Resources,
    resources_of: impl Fn(&str, &ContainerView) -> Resources,
) -> Result<(), IneligibleReason> {
    let check_at_most = |container: Option<&str>, resources: Resources, key, pod_key| {
        let values = resources.get(key).zip(pod_level.get(pod_key));
        let Some((requested, pod_value)) = values.filter(|(requested, pod_value)| requested > pod_value) else {
            return Ok(());
        };
        Err(IneligibleReason::ExceedsPodLevel {
            container: container.map(str::to_owned),
            key,
            requested,
            pod_key,
            pod_value,
        })
    };
    let sum = pod.effective_container_resources(&resources_of);
    // Each container's limit must be within the pod's limit, and the total requests within its request and its limit.
    for (request, limit) in ResourceKey::PAIRS {
        for (name, view) in &pod.containers {
            check_at_most(Some(name), resources_of(name, view), limit, limit)?;
        }
        check_at_most(None, sum, request, request)?;
        check_at_most(None, sum, request, limit)?;
    }
    Ok(())
}

/// The sum of the requests, and of each limit that every container sets.
fn container_totals(pod: &PodView, resources_of: impl Fn(&str, &ContainerView) -> Resources) -> Resources {
    let mut sum = pod.effective_container_resources(&resources_of);
    for (_, limit) in ResourceKey::PAIRS {
        if pod.containers.iter().any(|(name, view)| resources_of(name, view).get(limit).is_none()) {
            sum.set(limit, None);
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing;

    /// The values that a real API server defaulted and accepted in a resize.
    #[rstest]
    #[case::defaulted_from_the_containers("", "requests.cpu=25m", "requests.cpu=45m")]
    #[case::set_in_the_template("requests.cpu=100m", "requests.cpu=100m", "requests.cpu=100m")]
    #[case::set_and_equal_to_the_default("requests.cpu=25m", "requests.cpu=25m", "requests.cpu=25m")]
    #[case::set_by_an_older_template("", "requests.cpu=100m", "requests.cpu=100m")]
    #[case::defaulted_limit("", "requests.cpu=25m,limits.cpu=150m", "requests.cpu=45m,limits.cpu=200m")]
    #[case::limit_is_at_least_the_request(
        "requests.cpu=500m",
        "requests.cpu=500m,limits.cpu=500m",
        "requests.cpu=500m,limits.cpu=500m"
    )]
    #[case::only_the_request_is_defaulted(
        "limits.cpu=300m",
        "requests.cpu=25m,limits.cpu=300m",
        "requests.cpu=45m,limits.cpu=300m"
    )]
    #[case::none("", "", "")]
    fn a_resize_updates_defaulted_values(#[case] template: &str, #[case] pod_level: &str, #[case] want: &str) {
        let mut pod =
            testing::pod(&[("app", "requests.cpu=20m,limits.cpu=100m"), ("log", "requests.cpu=5m,limits.cpu=50m")]);
        pod.pod_level = testing::parse_resources(pod_level);
        let resized = |name: &str, view: &ContainerView| {
            if name == "app" { testing::parse_resources("requests.cpu=40m,limits.cpu=150m") } else { view.desired }
        };
        let grown = after_resize(&pod, &testing::parse_resources(template), resized);
        assert_eq!(grown, testing::parse_resources(want));
        // The rollback needs only the pod's current state.
        let mut pod = PodView { pod_level: grown, ..pod };
        let baseline = pod.containers["app"].desired;
        pod.containers.get_mut("app").unwrap().desired = testing::parse_resources("requests.cpu=40m,limits.cpu=150m");
        let restored = |name: &str, view: &ContainerView| if name == "app" { baseline } else { view.desired };
        assert_eq!(
            after_resize(&pod, &testing::parse_resources(template), restored),
            testing::parse_resources(pod_level)
        );
    }

    #[test]
    fn a_limit_is_defaulted_only_if_every_container_has_one() {
        let mut pod = testing::pod(&[("app", "requests.cpu=20m,limits.cpu=100m"), ("log", "requests.cpu=5m")]);
        pod.pod_level = testing::parse_resources("requests.cpu=100m,limits.cpu=100m");
        let resized = |_: &str, _: &ContainerView| testing::parse_resources("requests.cpu=20m,limits.cpu=90m");
        assert_eq!(after_resize(&pod, &Resources::default(), resized), pod.pod_level);
    }
}
