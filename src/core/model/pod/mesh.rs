//! The sidecars of service meshes, and the annotations of a pod template from which their injectors take the values.

use crate::core::model::resources::{ResourceKey, Resources};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mesh {
    Istio,
    Linkerd,
}

impl Mesh {
    pub(crate) fn of_container(name: &str) -> Option<Self> {
        match name {
            "istio-proxy" => Some(Self::Istio),
            "linkerd-proxy" => Some(Self::Linkerd),
            _ => None,
        }
    }

    const fn annotation(self, key: ResourceKey) -> &'static str {
        match (self, key) {
            (Self::Istio, ResourceKey::RequestsCpu) => "sidecar.istio.io/proxyCPU",
            (Self::Istio, ResourceKey::RequestsMemory) => "sidecar.istio.io/proxyMemory",
            (Self::Istio, ResourceKey::LimitsCpu) => "sidecar.istio.io/proxyCPULimit",
            (Self::Istio, ResourceKey::LimitsMemory) => "sidecar.istio.io/proxyMemoryLimit",
            (Self::Linkerd, ResourceKey::RequestsCpu) => "config.linkerd.io/proxy-cpu-request",
            (Self::Linkerd, ResourceKey::RequestsMemory) => "config.linkerd.io/proxy-memory-request",
            (Self::Linkerd, ResourceKey::LimitsCpu) => "config.linkerd.io/proxy-cpu-limit",
            (Self::Linkerd, ResourceKey::LimitsMemory) => "config.linkerd.io/proxy-memory-limit",
        }
    }

    /// The names and values that make these changes. With any one of its annotations, Istio discards all of its
    /// defaults, so it also gets the values that stay.
    pub(crate) fn annotations(self, current: &Resources, changes: &Resources) -> Vec<(&'static str, String)> {
        let values = if self == Self::Istio && !changes.is_empty() { current.overlaid(changes) } else { *changes };
        values.present().map(|(key, amount)| (self.annotation(key), key.exact(amount))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::parse_resources;

    #[rstest::rstest]
    #[case::istio(Mesh::Istio, "requests.cpu=10m", 4)]
    #[case::linkerd(Mesh::Linkerd, "requests.cpu=10m", 1)]
    #[case::no_change(Mesh::Istio, "", 0)]
    fn only_istio_needs_the_values_that_stay(#[case] mesh: Mesh, #[case] changes: &str, #[case] count: usize) {
        let current = parse_resources("requests.cpu=100m,requests.memory=128Mi,limits.cpu=2,limits.memory=1Gi");
        assert_eq!(mesh.annotations(&current, &parse_resources(changes)).len(), count);
    }
}
