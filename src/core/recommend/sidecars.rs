//! The values of a mesh's injected sidecars. No resize would last, so they are given as annotations for the injector.

use std::collections::BTreeMap;

use super::draft::Summaries;
use super::sizing::Sizing;
use super::{Candidate, Capacity, Constraints, ContainerRecommendation};
use crate::core::model::pod::mesh::Mesh;
use crate::core::model::resources::ResourceKey;

#[derive(Clone, PartialEq, Debug)]
pub struct SidecarRecommendation {
    pub container: ContainerRecommendation,
    /// For the pod template. Empty if no value is to change.
    pub annotations: Vec<(&'static str, String)>,
    /// In all pods together.
    pub frees: Capacity,
}

impl Candidate {
    /// The values of the `own` containers do not depend on these, because the user might never apply the annotations.
    pub(super) fn recommend_sidecars<'a>(
        &self,
        mut sidecars: BTreeMap<String, Sizing<'a>>,
        own: &BTreeMap<String, Sizing<'a>>,
        summaries: &Summaries,
        constraints: &Constraints<'_>,
    ) -> Vec<SidecarRecommendation> {
        if sidecars.is_empty() {
            return Vec::new();
        }
        sidecars.extend(own.clone());
        self.bound_by_autoscalers(&mut sidecars, summaries, constraints);

        let mut recommendations = Vec::new();
        for (name, sizing) in sidecars.iter().filter(|(name, _)| !own.contains_key(*name)) {
            let Some(mesh) = Mesh::of_container(name) else { continue };
            let mut container = self.recommend_container(name, sizing, &mut Vec::new());
            container.recommended = container.changes();
            container.not_resizable = None;
            recommendations.push(SidecarRecommendation {
                annotations: mesh.annotations(&container.current, &container.recommended),
                frees: self.freed_by_sidecar(&container),
                container,
            });
        }
        recommendations
    }

    fn freed_by_sidecar(&self, container: &ContainerRecommendation) -> Capacity {
        let [millicores, bytes] = ResourceKey::REQUESTS.map(|key| {
            let instances = self.instances(&container.name);
            instances.filter_map(|(_, view)| view.desired.get(key)?.checked_sub(container.recommended.get(key)?)).sum()
        });
        Capacity { millicores, bytes }
    }
}
