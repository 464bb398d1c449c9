//! Memory-backed `emptyDir` volumes. Their files count against the memory limit of the container that wrote them.

use std::fmt;

use serde_json::Value;

use super::detection::PodGroup;
use super::environment::{items, text};
use super::start_limit::limit_of;
use crate::core::model::quantity::Bytes;
use crate::core::model::resources::ResourceKey;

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

pub(crate) fn oversized_volumes(group: &PodGroup<'_>, manifest: &Value) -> Vec<OversizedVolumes> {
    let check_container = |(container, limit): (&Value, u64)| {
        let is_mounted_writable = |volume: &&Value| {
            items(&container["volumeMounts"]).any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
        };
        let volumes = items(&manifest["spec"]["volumes"]).filter(|volume| volume["emptyDir"]["medium"] == "Memory");
        let volumes = volumes.filter(is_mounted_writable).collect::<Vec<_>>();
        let size = volumes.iter().try_fold(0_u64, |sum, volume| {
            let size = Bytes::parse(text(&volume["emptyDir"]["sizeLimit"])).ok()?.get();
            (size > 0).then(|| sum.saturating_add(size))
        });
        let names = volumes.iter().map(|volume| text(&volume["name"]).to_owned()).collect();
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
