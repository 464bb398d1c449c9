//! A `kustomization.yaml` as text: reads its resources and patches, and appends a patch. `repository/` resolves paths.

use serde_json::json;

use super::layout::Layout;
use super::path::{Segment, append};
use super::tree::{Node, parse};
use crate::source::diagnostic::InputError;

/// The file names that kustomize looks for in a directory.
pub(crate) const NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Kustomization {
    /// Files, directories and URLs, as written.
    pub resources: Vec<String>,
    pub components: Vec<String>,
    /// `namePrefix`.
    pub prefix: String,
    /// `nameSuffix`.
    pub suffix: String,
    pub namespace: Option<String>,
    /// In the order in which kustomize applies them.
    pub patches: Vec<PatchEntry>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PatchEntry {
    pub target: Option<PatchTarget>,
    pub source: PatchSource,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PatchSource {
    File(String),
    Inline(String),
}

/// The `target` of a patch. The fields are regular expressions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PatchTarget {
    pub kind: Option<String>,
    pub name: Option<String>,
    pub namespace: Option<String>,
    /// Whether the target also has a label or annotation selector.
    pub has_selector: bool,
}

/// The fields that hold patches, in the order in which kustomize applies them.
const PATCH_FIELDS: [&str; 3] = ["patchesStrategicMerge", "patches", "patchesJson6902"];

pub(crate) fn read(text: &str) -> Result<Kustomization, InputError> {
    let documents = parse(text)?;
    let Some(root) = documents.first().map(|document| &document.root) else { return Ok(Kustomization::default()) };
    let field = |name| root.get(name).and_then(Node::text).map(str::to_owned);
    let items = |name| root.get(name).map_or_default(Node::items).iter();
    let list = |name| items(name).filter_map(Node::text).map(str::to_owned);
    Ok(Kustomization {
        resources: list("resources").chain(list("bases")).collect(),
        components: list("components").collect(),
        prefix: field("namePrefix").unwrap_or_default(),
        suffix: field("nameSuffix").unwrap_or_default(),
        namespace: field("namespace"),
        patches: PATCH_FIELDS.into_iter().flat_map(items).filter_map(read_patch).collect(),
    })
}

fn read_patch(node: &Node) -> Option<PatchEntry> {
    let target = node.get("target").map(|target| {
        let field = |name| target.get(name).and_then(Node::text).map(str::to_owned);
        let has_selector = ["labelSelector", "annotationSelector"].iter().any(|name| target.get(name).is_some());
        PatchTarget { kind: field("kind"), name: field("name"), namespace: field("namespace"), has_selector }
    });
    // `patchesStrategicMerge` mixes paths and inline patches.
    let is_path = |text: &&str| !text.contains('\n') && !text.trim_start().starts_with('{');
    let source = match node.get("path").and_then(Node::text).or_else(|| node.text().filter(is_path)) {
        Some(path) => PatchSource::File(path.to_owned()),
        None => PatchSource::Inline(node.get("patch").unwrap_or(node).text()?.to_owned()),
    };
    Some(PatchEntry { target, source })
}

/// Appends a file to `patches`, with the kind and name of its target if it is a JSON patch.
pub(crate) fn with_patch(
    text: &str,
    file: &str,
    target: Option<(&str, &str)>,
    layout: Layout,
) -> Result<String, InputError> {
    let mut entry = json!({"path": file});
    if let Some((kind, name)) = target {
        entry["target"] = json!({"kind": kind, "name": name});
    }
    append(text, &[Segment::Document(0), Segment::Key("patches".to_owned())], &[entry], layout)
}
