//! Resource requests that a pod template has to set explicitly, because the API server's default would be wrong.
//!
//! The API server defaults a missing request to the limit, before any `LimitRange` applies. A resize leaves a pod's
//! request as it was, so a template that gets only the new limit would give new pods a request that no run has
//! validated.

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey};

/// Adds the running pods' request to `values` wherever it is missing and would default to a limit above it. If the pods
/// differ, the highest request is used.
pub(crate) fn with_live_requests<'a>(
    mut values: ContainerResources,
    template: &ContainerResources,
    pods: impl Iterator<Item = &'a PodView>,
) -> ContainerResources {
    let pods = pods.filter(|pod| pod.is_live()).collect::<Vec<_>>();
    for (name, resources) in &mut values {
        let merged = template.get(name).copied().unwrap_or_default().overlaid(resources);
        for (request, limit) in ResourceKey::PAIRS {
            let (None, Some(default)) = (merged.get(request), merged.get(limit)) else { continue };
            let sets_limit = resources.get(limit).is_some();
            let on_pods = pods.iter().filter_map(|pod| Some(pod.containers.get(name.as_str())?.desired));
            // A request that has moved with its limit is not kept without that limit.
            let to_keep = on_pods.filter(|on_pod| sets_limit || on_pod.get(request) != on_pod.get(limit));
            let live = to_keep.filter_map(|on_pod| on_pod.get(request)).max();
            resources.set(request, live.filter(|live| *live < default));
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{containers, pod};

    #[rstest]
    #[case::limit_range("", "requests.cpu=100m,limits.cpu=2", "requests.cpu=100m,limits.cpu=2")]
    #[case::defaulted_from_the_old_limit("limits.cpu=1", "requests.cpu=1,limits.cpu=2", "requests.cpu=1,limits.cpu=2")]
    #[case::request_equals_the_limit("", "requests.cpu=2,limits.cpu=2", "limits.cpu=2")]
    #[case::already_explicit("requests.cpu=100m", "requests.cpu=100m,limits.cpu=2", "limits.cpu=2")]
    fn a_lone_limit_does_not_raise_the_request(#[case] template: &str, #[case] live: &str, #[case] want: &str) {
        let app = |values| containers(&[("app", values)]);
        let pods = [pod(&[("app", live)])];
        assert_eq!(with_live_requests(app("limits.cpu=2"), &app(template), pods.iter()), app(want));
    }
}
