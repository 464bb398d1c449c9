//! A request without which an HPA cannot compute a utilization. It then adds no pod for that metric, at any load.

use std::fmt;

use serde::Serialize;

use super::hpa::{Hpa, UtilizationTarget};
use crate::core::model::pod::{ContainerRole, ContainerView, PodView};
use crate::core::model::resources::{ResourceKey, Resources};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub struct MissingRequest {
    /// The object that configures the HPA.
    pub by: String,
    pub container: String,
    pub key: ResourceKey,
}

impl Hpa {
    /// The first container that `target` measures and that lacks its request. A request of the whole pod takes the place
    /// of those of its containers.
    pub(crate) fn missing_request(
        &self,
        target: &UtilizationTarget,
        pod: &PodView,
        resources_of: impl Fn(&str, &ContainerView) -> Resources,
    ) -> Option<MissingRequest> {
        let key = target.key;
        if target.container.is_none() && pod.pod_level.get(key).is_some() {
            return None;
        }

        let mut measured =
            pod.containers.iter().filter(|(name, view)| view.role != ContainerRole::Init && target.applies_to(name));
        let (name, _) =
            measured.find(|(name, view)| resources_of(name, view).with_implied_requests().get(key).is_none())?;
        Some(MissingRequest { by: self.to_string(), container: name.to_string(), key })
    }

    /// The same for a pod as it is.
    pub(crate) fn missing_in(&self, target: &UtilizationTarget, pod: &PodView) -> Option<MissingRequest> {
        self.missing_request(target, pod, |_, view| view.desired)
    }
}

impl fmt::Display for MissingRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { by, container, key } = self;
        let resource = if key.is_cpu() { "CPU" } else { "memory" };
        write!(f, "{by} cannot scale on {resource}, because container {container} has no {key}")
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{parse_resources, pod};

    #[rstest]
    #[case::a_sidecar_lacks_it("requests.memory=32Mi", None, "", Some("proxy"))]
    #[case::all_have_it("requests.cpu=10m", None, "", None)]
    #[case::a_limit_implies_it("limits.cpu=1", None, "", None)]
    #[case::another_container_is_measured("requests.memory=32Mi", Some("app"), "", None)]
    #[case::the_pod_has_one("requests.memory=32Mi", None, "requests.cpu=1", None)]
    #[case::its_container_is_measured("requests.memory=32Mi", Some("proxy"), "requests.cpu=1", Some("proxy"))]
    fn every_measured_container_needs_the_request(
        #[case] proxy: &str,
        #[case] only: Option<&str>,
        #[case] of_pod: &str,
        #[case] want: Option<&str>,
    ) {
        let mut pod = pod(&[("app", "requests.cpu=500m"), ("proxy", proxy)]);
        pod.pod_level = if of_pod.is_empty() { Resources::default() } else { parse_resources(of_pod) };
        let container = only.map(str::to_owned);
        let target = UtilizationTarget { key: ResourceKey::RequestsCpu, container, percent: 70, current_percent: None };
        let missing = Hpa::default().missing_in(&target, &pod);
        assert_eq!(missing.map(|missing| missing.container).as_deref(), want);
    }
}
