//! What the removal of some lines appears to do. Only a render confirms that.

use serde_json::Value;

use super::documents::{SourceDocument, collect_documents};
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::manifest::path::Segment;
use crate::repository::json::{self, JsonPath};

pub(super) struct Removal {
    /// The documents that it changes, as they were. An inline patch stands for the document that contains it.
    pub documents: Vec<SourceDocument>,
    /// The slots whose amounts it takes away.
    pub slots: Vec<Slot>,
    /// The merge base sets one of them in the same document, so no lower layer brings that amount back.
    pub loses_original: bool,
}

/// A file in the course of a take-out.
pub(super) struct Versions<'a> {
    pub file: &'a str,
    pub at_merge_base: &'a str,
    pub before: &'a str,
    pub after: &'a str,
}

impl Removal {
    /// `rejected`: the settings that it may be about. `base`: the values of the merge base.
    pub(super) fn of(versions: &Versions<'_>, rejected: &[Setting], base: &ContainerResources) -> Self {
        let old = documents_of(versions.file, versions.before);
        let new = documents_of(versions.file, versions.after);
        let documents = changed(&old, &new);
        let successors = changed(&new, &old);

        let mut originals = documents_of(versions.file, versions.at_merge_base);
        originals
            .retain(|one| documents.iter().any(|own| own.name == one.name && own.inline_target == one.inline_target));

        let removed = rejected.iter().filter(|one| mentions(&successors, one) < mentions(&documents, one));
        let slots = removed.map(|setting| setting.slot.clone()).collect::<Vec<_>>();
        let loses_original = base.settings().any(|one| slots.contains(&one.slot) && mentions(&originals, &one) > 0);
        Self { documents, slots, loses_original }
    }
}

fn documents_of(file: &str, text: &str) -> Vec<SourceDocument> {
    let mut documents = Vec::new();
    collect_documents(file, &[], text, &mut documents);
    documents
}

/// The innermost `documents` that have no equal among the `others`.
fn changed(documents: &[SourceDocument], others: &[SourceDocument]) -> Vec<SourceDocument> {
    let mut differing = documents.to_vec();
    differing
        .retain(|one| !others.iter().any(|other| other.inline_target == one.inline_target && other.value == one.value));

    let paths = differing.iter().map(|document| document.path.clone()).collect::<Vec<_>>();
    differing.retain(|outer| !paths.iter().any(|inner| *inner != outer.path && inner.starts_with(&outer.path)));
    differing
}

/// The number of scalars that may be the setting.
fn mentions(documents: &[SourceDocument], setting: &Setting) -> usize {
    let count = |document: &SourceDocument| {
        json::leaves(&document.value).iter().filter(|(path, _)| may_be(&document.value, path, setting)).count()
    };
    documents.iter().map(count).sum()
}

/// A JSON patch has only the position of the container.
fn may_be(document: &Value, path: &[Segment], Setting { slot, amount }: &Setting) -> bool {
    let container = json::containers(document).find(|(own, _)| path.starts_with(own));
    json::quantity(slot.key, json::get(document, path)) == Some(*amount)
        && json::resource_key(&patched_path(document, path)).is_none_or(|key| key == slot.key)
        && container.is_none_or(|(_, container)| container["name"] == slot.container.as_str())
}

/// The path in the object to which a JSON patch writes the scalar at `path`. Any other document has that path itself.
fn patched_path(document: &Value, path: &[Segment]) -> JsonPath {
    let [Segment::Index(operation), _, below @ ..] = path else { return path.to_vec() };
    let pointer = json::string(&document[operation]["path"]);
    pointer.split('/').map(json::key).chain(below.iter().cloned()).collect()
}
