//! The requests and limits that an entry of a pod's `managedFields` owns.

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::core::model::resources::{ResourceKey, Slot};

/// The JSON text of `fieldsV1`. Few entries are of a resize, so it is parsed only on request.
#[derive(Clone, Debug)]
pub(super) struct FieldSet(Box<str>);

impl<'de> Deserialize<'de> for FieldSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Ok(Self(Box::<RawValue>::deserialize(deserializer)?.into()));
        }
        Box::deserialize(deserializer).map(Self)
    }
}

impl FieldSet {
    pub(super) fn slots(&self) -> Vec<Slot> {
        let fields: Value = serde_json::from_str(&self.0).unwrap_or_default();
        let lists = ["f:containers", "f:initContainers"].map(|list| fields["f:spec"][list].as_object());

        let mut slots = Vec::new();
        for (item, owned) in lists.into_iter().flatten().flatten() {
            let Some(container) = container_name(item) else { continue };
            let keys = ResourceKey::ALL.into_iter().filter(|key| owns(owned, *key));
            slots.extend(keys.map(|key| Slot { container: container.clone(), key }));
        }
        slots
    }
}

/// From `k:{"name":"app"}`.
fn container_name(item: &str) -> Option<String> {
    let key: Value = serde_json::from_str(item.strip_prefix("k:")?).ok()?;
    key["name"].as_str().map(str::to_owned)
}

fn owns(container: &Value, key: ResourceKey) -> bool {
    container.pointer(&format!("/f:resources/f:{}", key.path().replace('.', "/f:"))).is_some()
}
