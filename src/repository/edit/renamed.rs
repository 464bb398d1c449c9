//! Locations for a workload that a JSON patch has renamed, perhaps together with its container.

use serde_json::Value;

use super::documents::SourceDocument;
use super::locations::{EditLocation, Preference, in_json_patch};
use super::patches::Addition;
use crate::manifest::path::Shape;
use crate::repository::discovery::renames::new_name;
use crate::repository::identify::Scope;
use crate::repository::json::{self, string};
use crate::repository::render::build::Build;

/// The locations among the `documents` that the renaming kustomization reads.
pub(super) fn locations(
    scope: Scope<'_>,
    documents: &[SourceDocument],
    workload: &Value,
    container: &str,
) -> Vec<EditLocation> {
    let block = json::resources_path(workload, container).unwrap_or_default();
    let mut locations = Vec::new();
    for rename in scope.subject.catalog.renames_to(string(&workload["kind"]), json::name(workload)) {
        let inputs = scope.subject.catalog.inputs(&Build::of_file(&rename.kustomization));
        for document in documents.iter().filter(|document| inputs.files.contains(&document.file)) {
            locations.extend(in_json_patch(document, &block, Shape::Resources));
            locations.extend(in_containers(document, workload, container));
            if new_name(&document.value) == Some(&rename.new_name) {
                let end = document.location(&[], Shape::Container, Preference::New);
                locations.push(EditLocation { addition: Some(Addition::Operations), ..end });
            }
        }
    }
    locations
}

/// The entries with the container's name, or with a name that the rendered workload no longer has.
fn in_containers(document: &SourceDocument, workload: &Value, container: &str) -> Vec<EditLocation> {
    if document.value["kind"] != workload["kind"] {
        return Vec::new();
    }

    let mut locations = Vec::new();
    for (path, entry) in json::containers(&document.value) {
        let name = string(&entry["name"]);
        if name == container || json::resources_path(workload, name).is_none() {
            let preference = if entry["resources"].is_null() { Preference::Nearby } else { Preference::Existing };
            locations.push(document.location(&path, Shape::Container, preference));
        }
    }
    locations
}
