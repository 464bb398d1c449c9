//! The `ControllerRevision` of a DaemonSet's coming template.

use serde_json::{Value, json};

use crate::core::model::pod::REVISION_HASH;
use crate::core::record::journal::adoption::Adoption;
use crate::core::rollout::adopt::{AdoptionWrite, WorkloadSnapshot};

/// The controller numbers a revision when it becomes current.
const NOT_DEPLOYED: u64 = 0;

/// Leaves room for the hash in a name of 253 characters.
const MAX_NAME_PREFIX: usize = 240;

#[derive(Clone, Debug)]
pub struct ControllerRevision(pub Value);

impl ControllerRevision {
    pub(super) fn hash(&self) -> &str {
        self.0["metadata"]["labels"][REVISION_HASH].as_str().unwrap_or_default()
    }

    fn number(&self) -> u64 {
        self.0["revision"].as_u64().unwrap_or(NOT_DEPLOYED)
    }

    fn meta(&self, field: &str) -> String {
        self.0["metadata"][field].as_str().unwrap_or_default().to_owned()
    }
}

/// What the controller will compare with its revisions once the manifest is applied.
pub(super) fn coming_data(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Value {
    let mut template = snapshot.workload["spec"]["template"].clone();
    for list in ["/spec/containers", "/spec/initContainers"] {
        for container in template.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(block) = container["name"].as_str().and_then(|name| adoption.desired.get(name)) {
                container["resources"] = json!(block);
            }
        }
    }

    template["$patch"] = "replace".into();
    json!({"spec": {"template": template}})
}

/// The revision that the controller would choose for this data.
pub(super) fn find<'a>(snapshot: &'a WorkloadSnapshot, data: &Value) -> Option<&'a ControllerRevision> {
    let matching = snapshot.daemon_set.revisions.iter().filter(|revision| revision.0["data"] == *data);
    matching.max_by_key(|revision| revision.number())
}

/// The write that creates the revision; `None` if the coming template has one.
pub(super) fn create(adoption: &Adoption, snapshot: &WorkloadSnapshot, hash: &str) -> Option<AdoptionWrite> {
    let data = coming_data(adoption, snapshot);
    if find(snapshot, &data).is_some() {
        return None;
    }

    let name = snapshot.workload["metadata"]["name"].as_str().unwrap_or_default();
    let prefix = name.get(..MAX_NAME_PREFIX).unwrap_or(name).trim_end_matches('.');
    let mut labels = data["spec"]["template"]["metadata"]["labels"].clone();
    labels[REVISION_HASH] = hash.into();
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": name, "uid": snapshot.uid(), "controller": true});
    let revision = json!({
        "apiVersion": "apps/v1",
        "kind": "ControllerRevision",
        "metadata": {"name": format!("{prefix}-{hash}"), "labels": labels, "ownerReferences": [owner]},
        "revision": NOT_DEPLOYED,
        "data": data,
    });
    Some(AdoptionWrite::CreateRevision { body: go_json(revision) })
}

/// The controller compares `data` byte for byte with the output of Go's encoder.
fn go_json(mut value: Value) -> String {
    value.sort_all_objects();
    let escaped = ['&', '<', '>', '\u{2028}', '\u{2029}'];
    escaped.into_iter().fold(value.to_string(), |text, one| text.replace(one, &format!("\\u{:04x}", u32::from(one))))
}

/// The deletion of the prepared revision, if its manifest has not come.
pub(crate) fn unused_revision(adoption: &Adoption, snapshot: &WorkloadSnapshot) -> Option<AdoptionWrite> {
    let preparation = adoption.preparation.as_ref()?;
    let may_become_current = snapshot.template_generation() != Some(preparation.generation) && !snapshot.is_observed();
    let revision = snapshot.daemon_set.revisions.iter().find(|revision| revision.hash() == preparation.hash)?;

    (revision.number() == NOT_DEPLOYED && !may_become_current).then(|| AdoptionWrite::DeleteRevision {
        name: revision.meta("name"),
        uid: revision.meta("uid"),
        version: revision.meta("resourceVersion"),
    })
}
