//! The names and kinds that the JSON patches of a kustomization give to objects.
//!
//! Several applications may include one base with a Deployment `template`, and each replace `/metadata/name`. No
//! manifest then has the name of the live workload, so the kustomization counts as its definition.

use serde_json::Value;

use crate::manifest::kustomization::{self, PatchEntry, PatchSource};
use crate::manifest::path::json_documents;
use crate::repository::files::{Files, folder, join};
use crate::repository::json::items;

const NAME_POINTER: &str = "/metadata/name";
const KIND_POINTER: &str = "/kind";

#[derive(Debug)]
pub(crate) struct Rename {
    pub kustomization: String,
    /// `None` if the patch targets any kind.
    pub kind: Option<String>,
    pub new_name: String,
}

/// A patch with `allowKindChange`. The manifest of such a workload has the old kind.
#[derive(Debug)]
pub(super) struct KindChange {
    /// `None` if the patch targets any kind.
    pub old: Option<String>,
    pub new: String,
}

pub(super) fn of_kustomization(files: &Files, file: &str, text: &str) -> Vec<Rename> {
    let renames = writes(files, file, text, NAME_POINTER).into_iter();
    renames.map(|(kind, new_name)| Rename { kustomization: file.to_owned(), kind, new_name }).collect()
}

pub(super) fn kind_changes(files: &Files, file: &str, text: &str) -> Vec<KindChange> {
    writes(files, file, text, KIND_POINTER).into_iter().map(|(old, new)| KindChange { old, new }).collect()
}

/// For each patch that sets the field, the kind that it targets and the new value.
fn writes(files: &Files, file: &str, text: &str, pointer: &str) -> Vec<(Option<String>, String)> {
    if !text.contains("target") {
        return Vec::new();
    }
    let of_entry = |entry: PatchEntry| {
        let text = match &entry.source {
            PatchSource::Inline(text) => text,
            PatchSource::File(path) => files.text(&join(folder(file), path)?)?,
        };
        let patches = text.contains(pointer).then(|| json_documents(text))?;
        let value = patches.iter().find_map(|patch| written(patch, pointer))?.to_owned();
        Some((entry.target?.kind, value))
    };
    kustomization::read(text).unwrap_or_default().patches.into_iter().filter_map(of_entry).collect()
}

/// The name that a JSON patch sets.
pub(crate) fn new_name(patch: &Value) -> Option<&str> {
    written(patch, NAME_POINTER)
}

fn written<'a>(patch: &'a Value, pointer: &str) -> Option<&'a str> {
    let mut writes = items(patch).iter().filter(|operation| operation["op"] != "test");
    writes.rfind(|operation| operation["path"] == pointer)?["value"].as_str()
}
