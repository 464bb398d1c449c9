//! HPAs with targets for CPU or memory: how a request shifts those, and whether a limit lets the pods reach them.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::core::model::pod::{ContainerRole, ContainerView, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};

/// A `HorizontalPodAutoscaler` that scales a workload on CPU or memory.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hpa {
    pub name: String,
    /// The KEDA `ScaledObject` that owns it.
    #[serde(rename = "madeFor")]
    pub scaled_object: Option<String>,
    #[serde(rename = "shares")]
    pub targets: Vec<UtilizationTarget>,
    #[serde(skip)]
    pub average_values: Vec<AverageValueTarget>,
    /// `behavior.scaleUp.tolerance`, in thousandths of the target.
    #[serde(skip)]
    pub scale_up_tolerance: Option<u64>,
    #[serde(skip)]
    pub scale_down_tolerance: Option<u64>,
    /// The current number of replicas.
    #[serde(rename = "pods")]
    pub replicas: u64,
    #[serde(rename = "least")]
    pub min_replicas: u64,
    #[serde(rename = "most")]
    pub max_replicas: u64,
    /// It scales on more than one metric, of any type.
    #[serde(skip)]
    pub has_other_metrics: bool,
}

/// A utilization target, as a percentage of a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UtilizationTarget {
    /// The request that `percent` refers to.
    pub key: ResourceKey,
    /// Set for a `ContainerResource` metric.
    pub container: Option<String>,
    pub percent: u64,
    /// The current utilization in percent, if the status reports it.
    #[serde(rename = "used")]
    pub current_percent: Option<u64>,
}

/// A target that is an amount for each pod, whatever its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AverageValueTarget {
    /// The request of the measured resource.
    pub key: ResourceKey,
    /// Set for a `ContainerResource` metric.
    pub container: Option<String>,
    pub amount: u64,
}

/// A limit that keeps a pod from the usage at which an HPA adds pods.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub struct UnreachableTarget {
    /// The object that configures the HPA.
    pub by: String,
    pub container: String,
    pub key: ResourceKey,
    pub limit: u64,
    /// The target and its tolerance.
    pub threshold: u64,
}

/// How a changed request moves a utilization target. `before` and `after` are `percent` of the pod's total request, in
/// millicores or bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetShift {
    pub percent: u64,
    pub before: u64,
    pub after: u64,
    /// Replicas now and after the change, at the current load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<(u64, u64)>,
}

/// The controller's default tolerance, in percent of the target.
pub(crate) const TOLERANCE_PERCENT: u64 = 10;

/// How many pods an HPA may run beyond the `usual` ones before they count as added. Both have the unit `one_pod`.
pub(crate) fn pod_noise(usual: u64, one_pod: u64) -> u64 {
    (usual.saturating_mul(TOLERANCE_PERCENT) / 100).max(one_pod / 2)
}

impl fmt::Display for Hpa {
    /// The object that the user would edit.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.scaled_object {
            Some(name) => write!(f, "ScaledObject {name:?}"),
            None => write!(f, "HorizontalPodAutoscaler {:?}", self.name),
        }
    }
}

impl fmt::Display for TargetShift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pods = |count: u64| if count == 1 { "1 pod".to_owned() } else { format!("{count} pods") };
        match self.pods {
            Some((now, projected)) if now == projected => {
                write!(f, "at the current load this metric keeps the workload at {}", pods(now))
            }
            Some((now, projected)) => {
                write!(f, "at the current load this metric scales to about {} instead of {now}", pods(projected))
            }
            None if self.after > self.before => f.write_str("the same load scales to fewer pods"),
            None => f.write_str("the same load scales to more pods"),
        }
    }
}

impl fmt::Display for UnreachableTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { by, container, key, .. } = self;
        let (limit, threshold) = key.display_pair(self.limit, self.threshold);
        write!(
            f,
            "{by} adds pods only above {threshold}, which {key}={limit} of container {container:?} may prevent: raise the limit or lower the target"
        )
    }
}

pub(crate) const fn limit_of(request: ResourceKey) -> ResourceKey {
    if request.is_cpu() { ResourceKey::LimitsCpu } else { ResourceKey::LimitsMemory }
}

/// The containers that a metric counts: the one that it names, or all but init containers.
fn measured<'a>(pod: &'a PodView, only: Option<&'a str>) -> impl Iterator<Item = (&'a str, &'a ContainerView)> {
    let containers = pod.containers.iter().map(|(name, view)| (&**name, view));
    containers.filter(move |(name, view)| view.role != ContainerRole::Init && only.is_none_or(|only| only == *name))
}

impl AverageValueTarget {
    pub(crate) fn applies_to(&self, container: &str) -> bool {
        self.container.as_deref().is_none_or(|name| name == container)
    }
}

impl UtilizationTarget {
    pub(crate) fn applies_to(&self, container: &str) -> bool {
        self.container.as_deref().is_none_or(|name| name == container)
    }

    pub(crate) const fn amount_at(&self, request: u64) -> u64 {
        request.saturating_mul(self.percent) / 100
    }

    /// The target that scales these pods in the same way. `None` if a request is missing, so that this one does nothing.
    pub(crate) fn as_average_value(&self, pods: &[PodView]) -> Option<AverageValueTarget> {
        let request = |pod: &PodView| match (&self.container, pod.pod_level.get(self.key)) {
            (None, Some(pod_level)) => Some(pod_level),
            (only, _) => measured(pod, only.as_deref()).map(|(_, view)| view.desired.get(self.key)).sum(),
        };
        let total = pods.iter().try_fold(0_u64, |total, pod| Some(total.saturating_add(request(pod)?)))?;
        let exact = self.amount_at(total.checked_div(pods.len() as u64)?);

        // Whole mebibytes can be written with a unit.
        let amount = if self.key.is_cpu() { exact } else { exact.checked_next_multiple_of(1 << 20)? };
        (amount > 0).then(|| AverageValueTarget { key: self.key, container: self.container.clone(), amount })
    }

    /// The pod's total request as the controller computes it, without init containers.
    fn total_request(&self, pod: &PodView, resources_of: impl Fn(&str, &ContainerView) -> Resources) -> u64 {
        let counted = measured(pod, self.container.as_deref());
        counted.filter_map(|(name, view)| resources_of(name, view).get(self.key)).fold(0, u64::saturating_add)
    }
}

impl Hpa {
    /// Whether it can change the replicas because of CPU or memory. Any other HPA bounds no value.
    pub(crate) const fn scales_on_usage(&self) -> bool {
        self.has_targets() && self.min_replicas != self.max_replicas
    }

    pub(crate) const fn has_targets(&self) -> bool {
        !self.targets.is_empty() || !self.average_values.is_empty()
    }

    /// For one from a manifest. It gets the replicas, and the utilization that the `live` ones have measured.
    pub(crate) fn with_status_of(mut self, live: &[Self], replicas: u64) -> Self {
        self.replicas = replicas;
        for target in &mut self.targets {
            let mut measured = live.iter().flat_map(|hpa| &hpa.targets);
            let same = measured.find(|one| one.key == target.key && one.container == target.container);
            target.current_percent = same.and_then(|one| one.current_percent);
        }
        self
    }

    /// The share of the target below which pods are removed, in thousandths.
    pub(crate) fn scale_down_share(&self) -> u64 {
        1000_u64.saturating_sub(self.scale_down_tolerance.unwrap_or(TOLERANCE_PERCENT * 10))
    }

    /// The usage of a pod above which pods are added.
    pub(crate) fn scale_up_threshold(&self, target: u64) -> u64 {
        let tolerance = self.scale_up_tolerance.unwrap_or(TOLERANCE_PERCENT * 10);
        target.saturating_add(target.saturating_mul(tolerance) / 1000)
    }

    /// The targets that the pod cannot exceed with these values. The load is taken to fall on the container with the
    /// largest request. It must exceed an absolute target alone, and of a utilization target its own part.
    pub(crate) fn unreachable_targets(
        &self,
        pod: &PodView,
        resources_of: impl Fn(&str, &ContainerView) -> Resources,
    ) -> Vec<UnreachableTarget> {
        let check = |request_key, only: Option<&str>, target_at: &dyn Fn(u64) -> u64| {
            let (main, view) =
                measured(pod, only).max_by_key(|(_, view)| (view.desired.get(request_key), Reverse(view.position)))?;
            let values = resources_of(main, view).without_zero_limits();
            let key = limit_of(request_key);
            let limit = values.get(key)?;
            let threshold = self.scale_up_threshold(target_at(values.get(request_key).unwrap_or(limit)));
            (limit <= threshold).then(|| UnreachableTarget {
                by: self.to_string(),
                container: main.to_owned(),
                key,
                limit,
                threshold,
            })
        };
        let relative = self
            .targets
            .iter()
            .filter_map(|one| check(one.key, one.container.as_deref(), &|request| one.amount_at(request)));
        let absolute =
            self.average_values.iter().filter_map(|one| check(one.key, one.container.as_deref(), &|_| one.amount));
        relative.chain(absolute).collect()
    }

    /// Whether this target, rather than another metric, can account for the current replicas.
    pub(crate) fn follows(&self, target: &UtilizationTarget) -> bool {
        let asks_for_them = |used| self.desired_replicas(target.percent, used, 1, 1) >= self.replicas;
        !self.has_other_metrics || target.current_percent.is_some_and(asks_for_them)
    }

    /// The targets that the pod's change shifts.
    pub(crate) fn shifted_targets<'a>(
        &'a self,
        pod: &'a PodView,
        resources_after: impl Fn(&str, &ContainerView) -> Resources + 'a,
    ) -> impl Iterator<Item = (&'a UtilizationTarget, TargetShift)> + 'a {
        self.targets.iter().filter_map(move |target| {
            let before = target.total_request(pod, |_, view| view.desired);
            let after = target.total_request(pod, &resources_after);
            let pods = target
                .current_percent
                .map(|used| (self.replicas, self.desired_replicas(target.percent, used, before, after)));
            let shift = TargetShift {
                percent: target.percent,
                before: target.amount_at(before),
                after: target.amount_at(after),
                pods,
            };
            (before != after).then_some((target, shift))
        })
    }

    /// The replicas for this target at today's load, if the `pods` had other values. `None` if the load is unknown.
    pub(crate) fn replicas_with(
        &self,
        target: &UtilizationTarget,
        pods: &[&PodView],
        resources_of: impl Fn(&str, &ContainerView) -> Resources,
    ) -> Option<u64> {
        let now = pods.iter().map(|pod| target.total_request(pod, |_, view| view.desired)).sum();
        let then = pods.iter().map(|pod| target.total_request(pod, &resources_of)).sum();
        Some(self.desired_replicas(target.percent, target.current_percent?, now, then))
    }

    /// The desired replicas for this target alone, by the HPA controller's formula, if the pod's total request changes
    /// from `before` to `after`.
    fn desired_replicas(&self, target_percent: u64, used_percent: u64, before: u64, after: u64) -> u64 {
        let usage = u128::from(used_percent) * u128::from(before);
        let target = (u128::from(target_percent) * u128::from(after)).max(1);
        let [low, high] =
            [self.scale_down_share(), self.scale_up_threshold(1000)].map(|share| target.saturating_mul(share.into()));
        let is_within_tolerance = (low..=high).contains(&usage.saturating_mul(1000));
        let current = u128::from(self.replicas);
        let desired = if is_within_tolerance { current } else { (current * usage).div_ceil(target) };
        u64::try_from(desired).unwrap_or(u64::MAX).clamp(self.min_replicas, self.max_replicas.max(self.min_replicas))
    }
}

/// Recommended requests, and their limits, that were excluded because an autoscaler scales on the requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AutoscaledValues<'a> {
    pub values: ContainerResources,
    /// The first such autoscaler.
    pub by: &'a Hpa,
}

/// Removes the requests that an autoscaler scales on from a recommender's output. Otherwise each new request would
/// change the replica count, and with it the next recommendation.
pub(crate) fn exclude_autoscaled<'a>(
    hpas: &'a [Hpa],
    recommended: &mut ContainerResources,
) -> Option<AutoscaledValues<'a>> {
    let mut excluded = None;
    for (container, resources) in &mut *recommended {
        for (request, limit) in ResourceKey::PAIRS {
            let scales_on =
                |hpa: &&Hpa| hpa.targets.iter().any(|target| target.key == request && target.applies_to(container));
            let Some(by) = hpas.iter().find(scales_on).filter(|_| resources.get(request).is_some()) else { continue };
            let AutoscaledValues { values, .. } =
                excluded.get_or_insert_with(|| AutoscaledValues { values: ContainerResources::new(), by });
            let values = values.entry(container.clone()).or_default();
            for key in [request, limit] {
                values.set(key, resources.get(key));
                resources.set(key, None);
            }
        }
    }
    recommended.retain(|_, resources| !resources.is_empty());
    excluded
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{containers, parse_resources, pod};

    fn hpa_with_target(key: ResourceKey, container: Option<&str>, current_percent: Option<u64>) -> Hpa {
        let utilization =
            UtilizationTarget { key, container: container.map(str::to_owned), percent: 80, current_percent };
        Hpa {
            name: "web".to_owned(),
            targets: vec![utilization],
            replicas: 5,
            min_replicas: 1,
            max_replicas: 10,
            ..Hpa::default()
        }
    }

    /// `app` goes from 100m to `cpu`; `log` stays at 100m. `want` starts with the 80% target before and after.
    #[rstest]
    #[case::all_containers_count(None, "300m", None, "160m 320m the same load scales to fewer pods")]
    #[case::only_this_one(Some("app"), "250m", None, "80m 200m the same load scales to fewer pods")]
    #[case::only_the_other_one(Some("log"), "250m", None, "")]
    #[case::smaller(Some("app"), "50m", None, "80m 40m the same load scales to more pods")]
    #[case::at_its_target(
        Some("app"),
        "250m",
        Some(80),
        "80m 200m at the current load this metric scales to about 2 pods instead of 5"
    )]
    #[case::capped_at_max_replicas(
        Some("app"),
        "10m",
        Some(80),
        "80m 8m at the current load this metric scales to about 10 pods instead of 5"
    )]
    #[case::within_tolerance(
        Some("app"),
        "95m",
        Some(80),
        "80m 76m at the current load this metric keeps the workload at 5 pods"
    )]
    #[case::idle(
        Some("app"),
        "50m",
        Some(2),
        "80m 40m at the current load this metric scales to about 1 pod instead of 5"
    )]
    fn a_changed_request_shifts_the_target(
        #[case] container: Option<&str>,
        #[case] cpu: &str,
        #[case] used: Option<u64>,
        #[case] want: &str,
    ) {
        let pod = pod(&[("app", "requests.cpu=100m"), ("log", "requests.cpu=100m")]);
        let target = parse_resources(&format!("requests.cpu={cpu}"));
        let after = |name: &str, view: &ContainerView| if name == "app" { target } else { view.desired };
        let hpa = hpa_with_target(ResourceKey::RequestsCpu, container, used);
        let shift = hpa.shifted_targets(&pod, after).map(|(utilization, shift)| {
            format!("{} {} {shift}", utilization.key.display(shift.before), utilization.key.display(shift.after))
        });
        assert_eq!(shift.collect::<String>(), want);
    }

    #[rstest]
    #[case::at_the_tolerance("limits.cpu=770m", None, Some(770))]
    #[case::above_it("limits.cpu=771m", None, None)]
    #[case::its_own_tolerance("limits.cpu=900m", Some(500), Some(1050))]
    #[case::no_limit("limits.memory=1Gi", None, None)]
    fn a_limit_can_keep_a_pod_from_the_target(
        #[case] limit: &str,
        #[case] scale_up_tolerance: Option<u64>,
        #[case] want: Option<u64>,
    ) {
        let pod = pod(&[("app", &format!("requests.cpu=100m,{limit}")), ("log", "requests.cpu=50m")]);
        let average_values = vec![AverageValueTarget { key: ResourceKey::RequestsCpu, container: None, amount: 700 }];
        let hpa = Hpa { average_values, scale_up_tolerance, ..Hpa::default() };
        assert_eq!(hpa.unreachable_targets(&pod, |_, view| view.desired).first().map(|target| target.threshold), want);
    }

    #[test]
    fn a_single_replica_is_singular() {
        let shift = TargetShift { percent: 80, before: 80, after: 76, pods: Some((1, 1)) };
        assert_eq!(shift.to_string(), "at the current load this metric keeps the workload at 1 pod");
    }

    #[rstest]
    #[case::pod_metric(
        None,
        "app=requests.memory=1Gi,limits.memory=2Gi",
        "app=requests.cpu=1,limits.cpu=2 log=requests.cpu=50m"
    )]
    #[case::container_metric(
        Some("log"),
        "app=requests.cpu=1,requests.memory=1Gi,limits.cpu=2,limits.memory=2Gi",
        "log=requests.cpu=50m"
    )]
    fn autoscaled_requests_are_excluded(
        #[case] container: Option<&str>,
        #[case] want_remaining: &str,
        #[case] want_excluded: &str,
    ) {
        let app = "requests.cpu=1,limits.cpu=2,requests.memory=1Gi,limits.memory=2Gi";
        let mut recommended = containers(&[("app", app), ("log", "requests.cpu=50m")]);
        let hpas = [hpa_with_target(ResourceKey::RequestsCpu, container, None)];
        let excluded = exclude_autoscaled(&hpas, &mut recommended).unwrap();
        let display = |values: &ContainerResources| {
            values.iter().map(|(name, block)| format!("{name}={block}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(display(&excluded.values), want_excluded);
        assert_eq!(display(&recommended), want_remaining);
    }

    #[rstest]
    #[case(None, 8)]
    #[case(Some(300), 10)]
    fn scaling_down_has_its_own_tolerance(#[case] scale_down_tolerance: Option<u64>, #[case] pods: u64) {
        let hpa = Hpa { scale_down_tolerance, replicas: 10, max_replicas: 10, ..Hpa::default() };
        assert_eq!(hpa.desired_replicas(50, 50, 80, 100), pods);
    }
}
