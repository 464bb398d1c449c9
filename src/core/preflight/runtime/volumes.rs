//! Memory-backed `emptyDir` volumes. Their files count against the memory limit of the container that wrote them.

use std::fmt;

use serde_json::Value;

use super::detection::PodGroup;
use super::environment::{containers_of, text};
use super::start_limit::limit_of;
use crate::core::base::json::items;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::Bytes;

/// Volumes that together can hold more than a container's lowered memory limit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OversizedVolumes {
    container: String,
    names: Vec<String>,
    /// The sum of their `sizeLimit`s; `None` if one has none.
    size: Option<u64>,
    /// The container's new memory limit.
    limit: u64,
}

/// The names and the total size of the volumes that a container can write. The size is `None` if one has no limit.
fn writable_volumes(manifest: &Value, container: &Value) -> (Vec<String>, Option<u64>) {
    let is_mounted_writable = |volume: &&Value| {
        items(&container["volumeMounts"]).any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
    };
    let volumes = items(&manifest["spec"]["volumes"]).filter(|volume| volume["emptyDir"]["medium"] == "Memory");
    let volumes = volumes.filter(is_mounted_writable).collect::<Vec<_>>();
    let size = volumes.iter().try_fold(0_u64, |sum, volume| {
        let size = Bytes::parse(text(&volume["emptyDir"]["sizeLimit"])).ok()?.get();
        (size > 0).then(|| sum.saturating_add(size))
    });
    (volumes.iter().map(|volume| text(&volume["name"]).to_owned()).collect(), size)
}

/// How much each container of a pod or a pod template can write to such volumes.
pub(crate) fn memory_volume_sizes(manifest: &Value) -> impl Iterator<Item = (String, u64)> {
    containers_of(manifest).map(|container| {
        (text(&container["name"]).to_owned(), writable_volumes(manifest, container).1.unwrap_or(u64::MAX))
    })
}

pub(crate) fn oversized_volumes(group: &PodGroup<'_>, manifest: &Value) -> Vec<OversizedVolumes> {
    let check_container = |(container, limit): (&Value, u64)| {
        let (names, size) = writable_volumes(manifest, container);
        let is_lowered = limit_of(container).is_none_or(|before| limit < before);
        let container = text(&container["name"]).to_owned();
        let is_oversized = is_lowered && size.is_none_or(|size| size >= limit);
        is_oversized.then_some(OversizedVolumes { container, names, size, limit })
    };
    group.containers(manifest).filter_map(check_container).collect()
}

impl fmt::Display for OversizedVolumes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |bytes| ResourceKey::LimitsMemory.display(bytes);
        write!(
            f,
            "container {}: memory-backed emptyDir {} ({}) counts against limits.memory {}: filling it causes an OOM kill",
            self.container,
            self.names.join(" + "),
            self.size.map_or_else(|| "no sizeLimit".to_owned(), |size| format!("sizeLimit {}", show(size))),
            show(self.limit)
        )
    }
}
