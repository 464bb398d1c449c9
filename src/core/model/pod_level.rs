//! Pod-level resources (`spec.resources`).
//!
//! The API server defaults the values that a template omits from the containers, but only at pod creation (observed on
//! 1.37). A resize must update them too, or no container could grow and a decrease would free no capacity.

use super::pod::{ContainerView, PodView};
use super::resources::{ResourceKey, Resources};
use crate::core::preflight::ineligible::IneligibleReason;

/// The pod-level resources after the containers change to `block`. Values that `template` sets are kept.
pub fn after(pod: &PodView, template: &Resources, block: impl Fn(&str, &ContainerView) -> Resources) -> Resources {
    let mut after = pod.pod_level;
    if after.is_empty() {
        return after;
    }
    let (now, projected) = (container_totals(pod, |_, view| view.desired), container_totals(pod, block));
    for (request, limit) in ResourceKey::PAIRS {
        let is_defaulted = |key: ResourceKey, default: Option<u64>| {
            default.is_some() && pod.pod_level.get(key) == default && template.get(key) != default
        };
        if is_defaulted(request, now.get(request)) {
            after.set(request, projected.get(request));
        }
        // The limit is never below the request.
        let default_limit =
            |sum: &Resources, pod_level: &Resources| Some(sum.get(limit)?.max(pod_level.get(request).unwrap_or(0)));
        if is_defaulted(limit, default_limit(&now, &pod.pod_level)) {
            after.set(limit, default_limit(&projected, &after));
        }
    }
    after
}

/// The pod's effective resources if its containers had `block`.
pub fn effective(pod: &PodView, template: &Resources, block: impl Fn(&str, &ContainerView) -> Resources) -> Resources {
    pod.footprint(&block).overlaid(&after(pod, template, &block))
}

/// Checks that the containers would stay within the pod-level resources `pod_level`.
pub fn check_containers_fit(
    pod: &PodView,
    pod_level: &Resources,
    block: impl Fn(&str, &ContainerView) -> Resources,
) -> Result<(), IneligibleReason> {
    let sum = pod.footprint(&block);
    for (request, limit) in ResourceKey::PAIRS {
        for (name, view) in &pod.containers {
            let requested = block(name, view).get(limit);
            refuse(Some(name), (limit, requested), (limit, pod_level.get(limit)))?;
        }
        refuse(None, (request, sum.get(request)), (request, pod_level.get(request)))?;
        refuse(None, (request, sum.get(request)), (limit, pod_level.get(limit)))?;
    }
    Ok(())
}

fn refuse(
    container: Option<&str>,
    requested: (ResourceKey, Option<u64>),
    pod_level: (ResourceKey, Option<u64>),
) -> Result<(), IneligibleReason> {
    match (requested, pod_level) {
        ((key, Some(requested)), (own_key, Some(pod_level))) if requested > pod_level => {
            Err(IneligibleReason::ExceedsPodLevel {
                container: container.map(str::to_owned),
                key,
                wanted: requested,
                own_key,
                own: pod_level,
            })
        }
        _ => Ok(()),
    }
}

/// The sum of the requests, and of each limit that every container sets.
fn container_totals(pod: &PodView, block: impl Fn(&str, &ContainerView) -> Resources) -> Resources {
    let mut sum = pod.footprint(&block);
    for (_, limit) in ResourceKey::PAIRS {
        if pod.containers.iter().any(|(name, view)| block(name, view).get(limit).is_none()) {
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
    #[case::named_in_the_template("requests.cpu=100m", "requests.cpu=100m", "requests.cpu=100m")]
    #[case::named_and_the_same_by_chance("requests.cpu=25m", "requests.cpu=25m", "requests.cpu=25m")]
    #[case::of_an_older_template("", "requests.cpu=100m", "requests.cpu=100m")]
    #[case::the_limit_too("", "requests.cpu=25m,limits.cpu=150m", "requests.cpu=45m,limits.cpu=200m")]
    #[case::which_is_no_less_than_the_request(
        "requests.cpu=500m",
        "requests.cpu=500m,limits.cpu=500m",
        "requests.cpu=500m,limits.cpu=500m"
    )]
    #[case::one_of_two("limits.cpu=300m", "requests.cpu=25m,limits.cpu=300m", "requests.cpu=45m,limits.cpu=300m")]
    #[case::none("", "", "")]
    fn a_resize_updates_defaulted_values(#[case] template: &str, #[case] pod_level: &str, #[case] want: &str) {
        let block = testing::block;
        let mut pod =
            testing::pod(&[("app", "requests.cpu=20m,limits.cpu=100m"), ("log", "requests.cpu=5m,limits.cpu=50m")]);
        pod.pod_level = block(pod_level);
        let small = |_: &str, view: &ContainerView| view.desired;
        let large = |name: &str, view: &ContainerView| {
            if name == "app" { block("requests.cpu=40m,limits.cpu=150m") } else { view.desired }
        };
        let grown = after(&pod, &block(template), large);
        assert_eq!(grown, block(want));
        // The rollback needs only the pod's current state.
        let mut pod = PodView { pod_level: grown, ..pod };
        let before = pod.containers["app"].desired;
        pod.containers.get_mut("app").unwrap().desired = block("requests.cpu=40m,limits.cpu=150m");
        let restored = |name: &str, view: &ContainerView| if name == "app" { before } else { small(name, view) };
        assert_eq!(after(&pod, &block(template), restored), block(pod_level));
    }

    #[test]
    fn a_limit_is_defaulted_only_if_every_container_has_one() {
        let mut pod = testing::pod(&[("app", "requests.cpu=20m,limits.cpu=100m"), ("log", "requests.cpu=5m")]);
        pod.pod_level = testing::block("requests.cpu=100m,limits.cpu=100m");
        let large = |_: &str, _: &ContainerView| testing::block("requests.cpu=20m,limits.cpu=90m");
        assert_eq!(after(&pod, &Resources::default(), large), pod.pod_level);
    }
}
