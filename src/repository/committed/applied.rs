//! Compares a live workload with the manifests that a deploy has applied, or would apply.

use serde_json::Value;

use super::{Rendition, SourceQuery, container_values, is_container_quantity};
use crate::core::model::resources::ContainerResources;
use crate::repository::hand_edits::last_applied;
use crate::repository::json::{self, string};
use crate::repository::live::LiveSource;

impl LiveSource {
    /// Whether Helm or an apply has written the workload since an `earlier` reading. `kubectl rollout undo` does neither.
    pub(crate) fn was_applied_since(&self, earlier: &Self) -> bool {
        self.applied_manifest() != earlier.applied_manifest()
            || self.last_server_side_apply() > earlier.last_server_side_apply()
    }

    fn last_server_side_apply(&self) -> Option<&str> {
        let managers = json::items(&self.workload["metadata"]["managedFields"]).iter();
        let appliers = managers.filter(|one| one["operation"] == "Apply" && one["subresource"].is_null());
        appliers.filter_map(|one| one["time"].as_str()).max()
    }

    /// The manifest that Helm or a client-side apply has last applied.
    fn applied_manifest(&self) -> Option<Value> {
        let live = &self.workload;
        let Some(release) = &self.release else { return last_applied(live) };

        let documents = string(&release["installed"]["manifest"]).split("\n---");
        let mut objects = documents.filter_map(|document| crate::yaml::to_json(document, &serde_saphyr::options! {}));
        objects.find(|object| object["kind"] == live["kind"] && json::name(object) == json::name(live))
    }
}

impl SourceQuery {
    /// The requests and limits of the manifest that Helm or a client-side apply has last applied.
    pub(crate) fn applied_values(&self) -> Option<ContainerResources> {
        self.live.applied_manifest().as_ref().map(container_values)
    }
}

impl Rendition {
    /// Whether a live workload has its pod template.
    pub(crate) fn is_deployed_to(&self, live: &Value) -> bool {
        container_values(live).gives_all(&self.values) && self.has_other_fields_of(live)
    }

    /// The same, apart from resources. The API server adds defaults, drops empty values and respells quantities.
    pub(crate) fn has_other_fields_of(&self, live: &Value) -> bool {
        let quantities = ["resources", "sizeLimit", "divisor"].map(json::key);
        let mut rendered = json::leaves(json::template(self.manifest()));
        rendered.retain(|path, _| !quantities.iter().any(|key| path.contains(key)));

        // An approximation proves no difference.
        self.is_approximate()
            || rendered.into_iter().all(|(path, value)| match json::get(json::template(live), &path) {
                Value::Null => *value == "" || *value == 0 || *value == false,
                own => json::is_same(own, value),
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
