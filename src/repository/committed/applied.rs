//! Compares a live workload with the manifests that a deploy has applied, or would apply.

use serde_json::Value;

use super::{Rendition, SourceQuery, container_values, is_container_quantity};
use crate::core::model::resources::ContainerResources;
use crate::repository::json::{self, string};
use crate::repository::live::LiveSource;

impl LiveSource {
    /// The manifest that Helm or a client-side apply has last applied.
    pub(crate) fn applied_manifest(&self) -> Option<Value> {
        let live = &self.workload;
        let Some(release) = &self.release else {
            let annotation = &live["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"];
            return serde_json::from_str(annotation.as_str()?).ok();
        };

        let documents = string(&release["installed"]["manifest"]).split("\n---");
        let mut objects = documents.filter_map(|document| serde_saphyr::from_str::<Value>(document).ok());
        objects.find(|object| object["kind"] == live["kind"] && json::name(object) == json::name(live))
    }
}

impl SourceQuery {
    /// The requests and limits of [`LiveSource::applied_manifest`].
    pub(crate) fn applied_values(&self) -> Option<ContainerResources> {
        self.live.applied_manifest().as_ref().map(container_values)
    }
}

impl Rendition {
    /// Whether a live workload has its values and images. Defaults and admission would blur a comparison of more.
    pub(crate) fn is_deployed_to(&self, live: &Value) -> bool {
        container_values(live).gives_all(&self.values) && self.has_images_of(live)
    }

    pub(crate) fn has_images_of(&self, live: &Value) -> bool {
        json::containers(self.manifest()).all(|(_, rendered)| {
            json::containers(live).any(|(_, own)| own["name"] == rendered["name"] && own["image"] == rendered["image"])
        })
    }

    /// Whether a field of the live template has changed to what is rendered here. It may have, if the chart is not rendered.
    pub(crate) fn may_have_changed(&self, before: &Value, after: &Value) -> bool {
        let old = container_values(before);
        let new = container_values(after);
        let mut slots = old.settings().chain(new.settings()).map(|setting| setting.slot);
        let has_brought_value =
            slots.any(|slot| new.given(&slot) != old.given(&slot) && new.given(&slot) == self.values.given(&slot));

        let rendered = json::template(self.manifest());
        let mut fields = json::differences(json::template(before), json::template(after));
        fields.retain(|path| !is_container_quantity(path));
        let has_brought_field =
            fields.iter().any(|path| json::get(json::template(after), path) == json::get(rendered, path));

        has_brought_value || has_brought_field || rendered.is_null()
    }
}
