//! Reduces a recommender's values to those that a resize can apply. Values are only left out, never invented: a CPU limit
//! that followed a recommended request, to keep a pod Guaranteed, would throttle every peak.

use std::collections::BTreeMap;
use std::fmt;

use super::eligibility::check_qos;
use super::reversibility::irreversible_in_container;
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::pod_level;
use crate::core::model::pod::{ContainerView, PodView, QosClass};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, Setting};

/// Why a resize cannot apply a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Obstacle {
    ChangesQos { from: &'static str, to: &'static str },
    AddsKey,
    RequestAboveLimit,
    ExceedsPodLevel,
}

impl Obstacle {
    /// Whether new pods could have the value.
    pub(super) const fn needs_new_pods(self) -> bool {
        matches!(self, Self::ChangesQos { .. } | Self::AddsKey)
    }
}

/// Removes the values that would put a request of the template above its limit, and returns them.
pub(super) fn exclude_above_limits(
    values: &mut ContainerResources,
    template: &ContainerResources,
) -> ContainerResources {
    let is_invalid = |pair: &ContainerResources| {
        pair.iter()
            .any(|(name, own)| template.get(name).is_some_and(|old| old.overlaid(own).request_above_limit().is_some()))
    };
    let (invalid, valid): (Vec<_>, Vec<_>) = pairs(values).into_iter().partition(is_invalid);
    *values = valid.iter().flat_map(ContainerResources::settings).collect();
    invalid.iter().flat_map(ContainerResources::settings).collect()
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ChangesQos { from, to } => write!(f, "a resize cannot change the QoS class from {from} to {to}"),
            Self::AddsKey => {
                f.write_str("adding a request or limit cannot be undone in place (rollout --allow-one-way)")
            }
            Self::RequestAboveLimit => f.write_str("the request would be above its limit"),
            Self::ExceedsPodLevel => f.write_str("the containers would exceed the pod-level resources"),
        }
    }
}

/// The pods that the values are for.
pub(crate) struct InPlace<'a> {
    pub pods: &'a [PodView],
    /// The template's pod-level resources.
    pub pod_level: &'a Resources,
    pub allow_one_way: bool,
}

impl InPlace<'_> {
    /// Removes the values that cannot be applied, and returns them. A run does not change the result, so a rerun has
    /// the same revision.
    pub(crate) fn exclude(&self, values: &mut ContainerResources) -> BTreeMap<Obstacle, ContainerResources> {
        let mut excluded = BTreeMap::<Obstacle, ContainerResources>::new();
        let added: ContainerResources = values.settings().filter(|one| self.is_added(one)).collect();
        if !self.allow_one_way && !added.is_empty() {
            *values = values.settings().filter(|one| !added.has(one)).collect();
            excluded.insert(Obstacle::AddsKey, added);
        }
        // These go first, because they do not depend on the other values, which the class does.
        let (invalid, mut pairs): (Vec<_>, Vec<_>) =
            pairs(values).into_iter().partition(|pair| self.obstacle(pair) == Some(Obstacle::RequestAboveLimit));
        if !invalid.is_empty() {
            excluded
                .insert(Obstacle::RequestAboveLimit, invalid.iter().flat_map(ContainerResources::settings).collect());
            *values = pairs.iter().flat_map(ContainerResources::settings).collect();
        }
        if self.obstacle(values).is_none() {
            return excluded;
        }
        // A cut may make room for a raise within the pod-level resources.
        pairs.sort_by_cached_key(|pair| self.raises_request(pair));
        values.clear();
        for pair in pairs {
            let extended = merged(values, &pair);
            match self.obstacle(&extended) {
                None => *values = extended,
                Some(obstacle) => {
                    let others = excluded.entry(obstacle).or_default();
                    *others = merged(others, &pair);
                }
            }
        }
        excluded
    }

    /// One such pod would stop the run. A `BestEffort` pod would not, because it is never eligible.
    fn is_added(&self, value: &Setting) -> bool {
        let name = &value.slot.container;
        let mut target = Resources::default();
        target.set(value.slot.key, Some(value.amount));
        let pods = self.pods.iter().filter(|pod| pod.qos != QosClass::BestEffort);
        let mut containers = pods.filter_map(|pod| pod.containers.get(name));
        let can_lower_memory_limit = true;
        containers
            .any(|view| !irreversible_in_container(name, &view.desired, &target, can_lower_memory_limit).is_empty())
    }

    fn raises_request(&self, values: &ContainerResources) -> bool {
        values.settings().filter(|one| !one.slot.key.is_limit()).any(|request| {
            let mut containers = self.pods.iter().filter_map(|pod| pod.containers.get(&request.slot.container));
            containers.any(|view| view.desired.get(request.slot.key) < Some(request.amount))
        })
    }

    /// Why no pod can take the values. A run skips single pods that cannot, such as those of an older template.
    fn obstacle(&self, values: &ContainerResources) -> Option<Obstacle> {
        let obstacles = self.pods.iter().map(|pod| self.obstacle_in(pod, values));
        obstacles.collect::<Option<Vec<_>>>()?.into_iter().min()
    }

    fn obstacle_in(&self, pod: &PodView, values: &ContainerResources) -> Option<Obstacle> {
        let after = |name: &str, view: &ContainerView| {
            values.get(name).map_or(view.desired, |values| view.desired.overlaid(values).with_implied_requests())
        };
        if pod.containers.iter().any(|(name, view)| after(name, view).request_above_limit().is_some()) {
            return Some(Obstacle::RequestAboveLimit);
        }
        let pod_level = pod_level::after_resize(pod, self.pod_level, after);
        if let Err(IneligibleReason::QosWouldChange { from, to }) = check_qos(pod, &pod_level, after) {
            return Some(Obstacle::ChangesQos { from, to });
        }
        pod_level::check_containers_fit(pod, &pod_level, after).is_err().then_some(Obstacle::ExceedsPodLevel)
    }
}

/// The values in parts of one container's request and limit for one resource, which only make sense together.
fn pairs(values: &ContainerResources) -> Vec<ContainerResources> {
    let pair = |container: &String, is_cpu: bool| -> ContainerResources {
        values.settings().filter(|one| one.slot.container == *container && one.slot.key.is_cpu() == is_cpu).collect()
    };
    let all = values.keys().flat_map(|name| ResourceKey::REQUESTS.map(|key| pair(name, key.is_cpu())));
    all.filter(|pair| !pair.is_empty()).collect()
}

fn merged(left: &ContainerResources, right: &ContainerResources) -> ContainerResources {
    left.settings().chain(right.settings()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::qos::qos_class;
    use crate::core::preflight::eligibility::{EligibilityContext, check_eligibility};
    use crate::core::preflight::plan::irreversible_changes;
    use crate::core::testing::{containers, parse_resources, pod};

    const GUARANTEED: &str = "requests.cpu=500m,limits.cpu=500m,requests.memory=1Gi,limits.memory=1Gi";
    const KRR: &str = "requests.cpu=50m,requests.memory=300Mi,limits.memory=300Mi";
    const KRR_MEMORY: &str = "requests.memory=300Mi,limits.memory=300Mi";

    fn kept(pods: &[PodView], mut values: ContainerResources, allow_one_way: bool) -> ContainerResources {
        let pod_level = pods.first().map_or_default(|pod| pod.pod_level);
        InPlace { pods, pod_level: &pod_level, allow_one_way }.exclude(&mut values);
        values
    }

    fn app(values: &str) -> ContainerResources {
        if values.is_empty() { ContainerResources::new() } else { containers(&[("app", values)]) }
    }

    #[rstest]
    #[case::guaranteed(GUARANTEED, KRR, KRR_MEMORY)]
    #[case::requests_only(GUARANTEED, "requests.cpu=50m,requests.memory=300Mi", "")]
    #[case::above_the_limit(GUARANTEED, "requests.cpu=2,requests.memory=300Mi,limits.memory=300Mi", KRR_MEMORY)]
    #[case::best_effort("", KRR, "")]
    #[case::no_limit("requests.cpu=1,requests.memory=1Gi", KRR, "requests.cpu=50m,requests.memory=300Mi")]
    #[case::no_cpu("requests.memory=1Gi,limits.memory=1Gi", KRR, KRR_MEMORY)]
    #[case::would_become_guaranteed(
        "requests.cpu=20m,limits.cpu=50m,requests.memory=512Mi,limits.memory=1Gi",
        KRR,
        KRR_MEMORY
    )]
    fn only_what_a_resize_can_apply_is_kept(#[case] current: &str, #[case] values: &str, #[case] want: &str) {
        assert_eq!(kept(&[pod(&[("app", current)])], app(values), false), app(want));
    }

    #[test]
    fn allow_one_way_keeps_additions_but_no_change_of_class() {
        assert_eq!(kept(&[pod(&[("app", "requests.cpu=1")])], app(KRR), true), app(KRR));
        assert_eq!(kept(&[pod(&[("app", "")])], app(KRR), true), app(""));
    }

    #[test]
    fn a_sidecar_counts_for_the_class_and_gets_no_new_values() {
        let pods = [pod(&[("app", GUARANTEED), ("mesh", "")])];
        assert_eq!(kept(&pods, containers(&[("app", KRR), ("mesh", KRR)]), false), app(KRR));
    }

    #[test]
    fn pods_that_a_run_would_skip_cost_the_others_no_value() {
        let burstable = "requests.cpu=1,requests.memory=1Gi,limits.memory=1Gi";
        let pods = ["", GUARANTEED, burstable].map(|values| pod(&[("app", values)]));
        assert_eq!(kept(&pods, app(KRR), false), app(KRR));
    }

    #[test]
    fn pod_level_resources_decide_the_class_and_bound_the_values() {
        let pods = [PodView { pod_level: parse_resources(GUARANTEED), ..pod(&[("app", GUARANTEED)]) }];
        assert_eq!(kept(&pods, app(KRR), false), app(KRR));
        let too_much = app("requests.cpu=50m,requests.memory=2Gi,limits.memory=2Gi");
        assert_eq!(kept(&pods, too_much, false), app("requests.cpu=50m"));
    }

    /// From so few values that requests often equal limits.
    fn two_containers() -> impl Strategy<Value = ContainerResources> {
        let resources = prop::array::uniform4(prop::option::weighted(0.9, 1_u64..3)).prop_map(|values| {
            let mut resources = Resources::default();
            for (key, value) in ResourceKey::ALL.into_iter().zip(values) {
                resources.set(key, value);
            }
            resources
        });
        let valid = resources.prop_filter("valid", |resources| resources.request_above_limit().is_none());
        prop::array::uniform2(valid).prop_map(|[app, log]| [("app".to_owned(), app), ("log".to_owned(), log)].into())
    }

    fn pod_with(values: &ContainerResources) -> PodView {
        let mut pod = pod(&[("app", ""), ("log", "")]);
        for (name, resources) in values {
            pod.containers.get_mut(name).unwrap().desired = resources.with_implied_requests();
        }
        PodView { qos: qos_class(values.values()), ..pod }
    }

    proptest! {
        #[test]
        fn the_rest_passes_preflight_and_is_the_same_during_the_run(current in two_containers(), values in two_containers()) {
            let before = pod_with(&current);
            let current = before.desired_of(current.keys());
            let rest = kept(std::slice::from_ref(&before), values.clone(), false);
            let context = EligibilityContext { server_minor: 37, ..EligibilityContext::default() };
            prop_assert!(check_eligibility(&before, &rest, &context).is_ok());
            prop_assert_eq!(irreversible_changes(&before, &current, &rest, 37), vec![]);
            let after = pod_with(&merged(&current, &rest));
            prop_assert_eq!(&kept(&[before, after.clone()], values.clone(), false), &rest);
            prop_assert_eq!(&kept(&[after], values, false), &rest);
        }
    }
}
