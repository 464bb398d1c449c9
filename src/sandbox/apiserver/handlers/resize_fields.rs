//! The requests and limits that a resize comes to own in `managedFields`.

use serde_json::{Value, json};

const VALUES: [[&str; 2]; 4] = [["requests", "cpu"], ["requests", "memory"], ["limits", "cpu"], ["limits", "memory"]];

/// Gives `entry` the fields that its manager had, and takes the changed ones from the `earlier` entries.
pub(super) fn take_over(old: &Value, new: &Value, entry: &mut Value, earlier: &mut [Value]) {
    if let Some(own) = earlier.iter().find(|one| one["manager"] == entry["manager"] && one["subresource"] == "resize") {
        entry["fieldsV1"] = own["fieldsV1"].clone();
    }

    for list in ["containers", "initContainers"] {
        for (index, container) in new["spec"][list].as_array().into_iter().flatten().enumerate() {
            let before = &old["spec"][list][index]["resources"];
            let item = json!({"name": container["name"]});
            for [section, resource] in VALUES {
                if before[section][resource] != container["resources"][section][resource] {
                    move_field(
                        &format!("/fieldsV1/f:spec/f:{list}/k:{item}/f:resources/f:{section}"),
                        &format!("f:{resource}"),
                        entry,
                        earlier,
                    );
                }
            }
        }
    }
}

fn move_field(parent: &str, field: &str, to: &mut Value, from: &mut [Value]) {
    for fields in from.iter_mut().filter_map(|entry| entry.pointer_mut(parent)?.as_object_mut()) {
        fields.remove(field);
    }
    parent.split('/').skip(1).fold(to, |node, step| &mut node[step])[field] = json!({});
}
