//! Whether a manifest writes its memory in the units of the prepared revision.
//!
//! The API server stores `1024Mi` as `1Gi`, but keeps `1073741824`. The controller compares templates as text.

use serde_json::Value;

use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::rollout::adopt::WorkloadSnapshot;

impl WorkloadSnapshot {
    /// Why this `manifest`, which has these `changes`, would miss the prepared revision. Worded to follow the name.
    pub(crate) fn unexpected_unit(&self, manifest: &Value, changes: &ContainerResources) -> Option<String> {
        let template = self.template().filter(|_| self.can_be_prepared())?;
        let spec = &manifest["spec"]["template"]["spec"];

        changes.settings().filter(|change| !change.slot.key.is_cpu()).find_map(|Setting { slot, .. }| {
            let (section, resource) = slot.key.path().split_once('.')?;
            let mut containers =
                ["containers", "initContainers"].iter().filter_map(|list| spec[list].as_array()).flatten();
            let container = containers.find(|container| container["name"] == slot.container.as_str())?;
            let written = container["resources"][section].get(resource)?;
            let expected = serde_json::json!(template.get(&slot.container)?.with_values(&changes[&slot.container]));

            (is_binary(written) != is_binary(&expected[section][resource])).then(|| {
                format!("has {} {written} in its manifest, but keeps its pods only with a whole number of Mi", slot.key)
            })
        })
    }
}

fn is_binary(quantity: &Value) -> bool {
    quantity.as_str().is_some_and(|text| text.ends_with('i'))
}
