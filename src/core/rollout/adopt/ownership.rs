//! Field ownership after an adoption.
//!
//! Restoring `spec.updateStrategy` makes kapr's field manager its owner, and a later server-side apply that changes the
//! strategy would conflict. The API has no call to give up a field, so it is removed from `managedFields` directly.

use serde_json::{Map, json};

use super::snapshot::WorkloadSnapshot;
use super::step::{AdoptionWrite, with_resource_version};

/// The patch that ends `manager`'s ownership of the update strategy, if it has any.
pub(crate) fn disown_strategy(snapshot: &WorkloadSnapshot, manager: &str) -> Option<AdoptionWrite> {
    disown(snapshot, manager, "f:updateStrategy")
}

/// The same for the pod template, after kapr has restored fields such as the image.
pub(crate) fn disown_template(snapshot: &WorkloadSnapshot, manager: &str) -> Option<AdoptionWrite> {
    disown(snapshot, manager, "f:template")
}

fn disown(snapshot: &WorkloadSnapshot, manager: &str, field: &str) -> Option<AdoptionWrite> {
    let entries = snapshot.workload["metadata"]["managedFields"].as_array()?;
    let index = entries.iter().position(|entry| {
        entry["manager"] == manager
            && entry["operation"] == "Update"
            && entry["fieldsV1"]["f:spec"].get(field).is_some()
    })?;
    let mut fields = entries[index]["fieldsV1"].as_object()?.clone();
    fields.get_mut("f:spec")?.as_object_mut()?.remove(field);
    // An empty set would claim `spec` itself.
    fields.retain(|_, owned| !owned.as_object().is_some_and(Map::is_empty));
    let path = format!("/metadata/managedFields/{index}");
    let operation = if fields.is_empty() {
        json!({"op": "remove", "path": path})
    } else {
        json!({"op": "replace", "path": format!("{path}/fieldsV1"), "value": fields})
    };
    Some(AdoptionWrite::Workload(with_resource_version(snapshot.resource_version(), vec![operation])))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::Value;

    use super::*;
    use crate::core::model::workload::WorkloadKind;

    #[rstest]
    #[case::values_stay_owned(
        json!({"f:template": {"f:spec": {}}, "f:updateStrategy": {"f:type": {}}}),
        Some(json!({"op": "replace", "path": "/metadata/managedFields/1/fieldsV1", "value": {"f:spec": {"f:template": {"f:spec": {}}}}}))
    )]
    #[case::only_held(json!({"f:updateStrategy": {"f:type": {}}}), Some(json!({"op": "remove", "path": "/metadata/managedFields/1"})))]
    #[case::not_owned(json!({"f:template": {"f:spec": {}}}), None)]
    fn only_the_strategy_is_given_up(#[case] owned: Value, #[case] want: Option<Value>) {
        let entry = |manager, spec| json!({"manager": manager, "operation": "Update", "fieldsV1": {"f:spec": spec}});
        let entries = [entry("helm", json!({"f:updateStrategy": {}})), entry("kapr", owned)];
        let workload = json!({"metadata": {"resourceVersion": "7", "managedFields": entries}});
        let snapshot = WorkloadSnapshot::new(WorkloadKind::DaemonSet, workload);
        let want = want.map(|operation| AdoptionWrite::Workload(with_resource_version(&json!("7"), vec![operation])));
        assert_eq!(disown_strategy(&snapshot, "kapr"), want);
    }
}
