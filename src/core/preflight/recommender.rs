//! Adaptation of a recommender's output to the pod template. Recommenders may name containers that no longer exist, and
//! often give only requests.

use std::collections::BTreeSet;

use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};

/// How to adapt a recommender's output.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecommenderOptions {
    /// Containers that keep their limit-to-request ratio, like `controlledValues: RequestsAndLimits` of a
    /// `VerticalPodAutoscaler`.
    pub proportional_limits: BTreeSet<String>,
    /// The recommender expects its requests to be capped to the namespace's `LimitRange`.
    pub caps_to_limit_range: bool,
}

impl RecommenderOptions {
    /// Drops the containers that the template lacks, and adds scaled limits for those in `proportional_limits`.
    pub(crate) fn adapt(&self, recommended: &ContainerResources, template: &ContainerResources) -> ContainerResources {
        let present = recommended.iter().filter_map(|(name, values)| Some((name, values, template.get(name)?)));
        let adapted = present.map(|(name, values, in_template)| {
            let limits = if self.proportional_limits.contains(name) {
                scaled_limits(values, in_template)
            } else {
                Resources::default()
            };
            (name.clone(), limits.overlaid(values))
        });
        adapted.collect()
    }
}

/// The resources of containers that are in the pods but not in the template, such as an injected mesh sidecar.
pub(crate) fn injected<'a>(
    template: &ContainerResources,
    pods: impl Iterator<Item = &'a PodView>,
) -> ContainerResources {
    let mut containers = ContainerResources::new();
    for (name, container) in pods.flat_map(|pod| pod.containers.iter()) {
        if container.role != ContainerRole::Init && !template.contains_key(&**name) {
            containers.entry(name.to_string()).or_insert(container.desired);
        }
    }
    containers
}

/// The template's limits, scaled with the requests. No limit is added, and a missing request defaults to the limit.
fn scaled_limits(recommended: &Resources, template: &Resources) -> Resources {
    let mut out = Resources::default();
    for (request, limit) in ResourceKey::PAIRS {
        // A limit of 0 means no limit.
        let old_limit = template.get(limit).filter(|limit| *limit > 0);
        let (Some(new_request), Some(old_limit)) = (recommended.get(request), old_limit) else { continue };
        let old_request = template.get(request).filter(|old| *old > 0).unwrap_or(old_limit).max(1);
        let scaled = u128::from(old_limit) * u128::from(new_request) / u128::from(old_request);
        // Saturate at 2^63-1, the largest quantity.
        let max = u64::MAX >> 1;
        out.set(limit, Some(u64::try_from(scaled).unwrap_or(max).min(max)));
    }
    out
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{containers, parse_resources, pod};

    #[test]
    fn injected_containers_are_read_from_the_pods() {
        let mut pod = pod(&[("app", "requests.cpu=100m"), ("mesh", "requests.cpu=15m"), ("setup", "requests.cpu=1")]);
        pod.containers.get_mut("setup").unwrap().role = ContainerRole::Init;
        let template = containers(&[("app", "requests.cpu=100m")]);
        assert_eq!(injected(&template, [pod].iter()), containers(&[("mesh", "requests.cpu=15m")]));
    }

    #[rstest]
    #[case::a_limit_of_0_is_none("requests.cpu=0,limits.cpu=0", "requests.cpu=250m")]
    #[case("requests.cpu=100m,limits.cpu=200m", "requests.cpu=250m,limits.cpu=500m")]
    #[case("requests.cpu=100m,limits.cpu=100m", "requests.cpu=250m,limits.cpu=250m")]
    #[case("limits.cpu=100m", "requests.cpu=250m,limits.cpu=250m")]
    #[case("requests.cpu=100m,limits.memory=1Gi", "requests.cpu=250m")]
    #[case("requests.cpu=0,limits.cpu=2", "requests.cpu=250m,limits.cpu=250m")]
    fn limits_keep_their_proportion(#[case] template: &str, #[case] want: &str) {
        let recommended = containers(&[("app", "requests.cpu=250m"), ("gone", "requests.cpu=1")]);
        let template = containers(&[("app", template), ("log", "")]);
        let options =
            RecommenderOptions { proportional_limits: ["app".to_owned()].into(), ..RecommenderOptions::default() };
        assert_eq!(options.adapt(&recommended, &template), containers(&[("app", want)]));
        let requests_only = RecommenderOptions::default().adapt(&recommended, &template);
        assert_eq!(requests_only["app"], parse_resources("requests.cpu=250m"));
    }
}
