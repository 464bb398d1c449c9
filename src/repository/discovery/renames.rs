//! The names that the JSON patches of a kustomization give to objects.
//!
//! Several applications may include one base with a Deployment `template`, and each replace `/metadata/name`. No
//! manifest then has the name of the live workload, so the kustomization counts as its definition.

use serde_json::Value;

use crate::manifest::kustomization::{self, PatchEntry, PatchSource};
use crate::manifest::path::json_documents;
use crate::repository::files::{Files, folder, join};
use crate::repository::json::items;

const NAME_POINTER: &str = "/metadata/name";

#[derive(Debug)]
pub(crate) struct Rename {
    pub kustomization: String,
    /// `None` if the patch targets any kind.
    pub kind: Option<String>,
    pub new_name: String,
}

pub(super) fn of_kustomization(files: &Files, file: &str, text: &str) -> Vec<Rename> {
    if !text.contains("target") {
        return Vec::new();
    }
    let patches = kustomization::read(text).unwrap_or_default().patches;
    patches.into_iter().filter_map(|entry| of_entry(files, file, entry)).collect()
}

fn of_entry(files: &Files, file: &str, entry: PatchEntry) -> Option<Rename> {
    let text = match &entry.source {
        PatchSource::Inline(text) => text,
        PatchSource::File(path) => files.text(&join(folder(file), path)?)?,
    };
    if !text.contains(NAME_POINTER) {
        return None;
    }

    let new_name = json_documents(text).iter().find_map(new_name)?.to_owned();
    Some(Rename { kustomization: file.to_owned(), kind: entry.target?.kind, new_name })
}

/// The name that a JSON patch sets.
pub(crate) fn new_name(patch: &Value) -> Option<&str> {
    let mut writes = items(patch).iter().filter(|operation| operation["op"] != "test");
    writes.rfind(|operation| operation["path"] == NAME_POINTER)?["value"].as_str()
}
