//! A `kustomization.yaml` as text: reads its resources and patches, and appends a patch. `repository/` resolves paths.

use std::collections::BTreeSet;

use super::edit::{Edit, Writer, apply, quote_if_json, uses_json_style};
use super::tree::{Entry, Node, Value, parse};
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
    /// Candidates for file references: the single-line strings inside lists and maps, except in literal data.
    pub possible_file_references: BTreeSet<String>,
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
    let items = |name| root.get(name).map(Node::items).unwrap_or_default().iter();
    let list = |name| items(name).filter_map(Node::text).map(str::to_owned);
    let mut strings = BTreeSet::new();
    // Top-level scalars are names and settings, never files.
    for entry in root.entries().iter().filter(|entry| entry.value.text().is_none() && !is_literal_data(entry)) {
        collect_strings(&entry.value, &mut strings);
    }
    Ok(Kustomization {
        resources: list("resources").chain(list("bases")).collect(),
        components: list("components").collect(),
        prefix: field("namePrefix").unwrap_or_default(),
        suffix: field("nameSuffix").unwrap_or_default(),
        namespace: field("namespace"),
        patches: PATCH_FIELDS.into_iter().flat_map(items).filter_map(read_patch).collect(),
        possible_file_references: strings,
    })
}

/// Whether a field holds literal data, in which a URL or path is not a reference.
fn is_literal_data(entry: &Entry) -> bool {
    ["annotations", "commonAnnotations", "literals", "patch", "repo", "valuesInline"].contains(&entry.name())
}

fn collect_strings(node: &Node, strings: &mut BTreeSet<String>) {
    strings.extend(node.text().filter(|text| !text.contains('\n')).map(str::to_owned));
    node.items().iter().for_each(|item| collect_strings(item, strings));
    for entry in node.entries().iter().filter(|entry| !is_literal_data(entry)) {
        collect_strings(&entry.value, strings);
    }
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

/// Appends a file to `patches`.
pub(crate) fn with_patch(text: &str, file: &str) -> Result<String, InputError> {
    let documents = parse(text)?;
    let Some(document) = documents.first() else { return Ok(format!("{text}patches:\n- path: {file}\n")) };
    let (writer, root, block_item) = (Writer { text, document }, &document.root, format!("- path: {file}"));
    let json = uses_json_style(root);
    let flow_item = format!("{{{}: {}}}", quote_if_json("path", json), quote_if_json(file, json));
    let edit = match root.entry("patches") {
        None if root.is_flow_map() => {
            writer.append(root, &format!("{}: [{flow_item}]", quote_if_json("patches", json)))
        }
        None => writer.append(root, &format!("patches:{}{block_item}", writer.newline())),
        Some(entry) => match (entry.value.items(), &entry.value.value) {
            ([.., last], Value::List { flow: true, .. }) => {
                let end = last.end().unwrap_or(last.bytes.end);
                Edit { bytes: end..end, text: format!(", {flow_item}") }
            }
            ([first, ..], _) => {
                let line_prefix = text[..first.bytes.start].rsplit('\n').next().unwrap_or_default();
                let indent = line_prefix.len() - line_prefix.trim_start().len();
                writer.insert_line_after(entry.value.end().unwrap_or(entry.value.bytes.end), indent, &block_item)
            }
            ([], Value::List { .. } | Value::Null) => writer.replace_empty(entry, &format!("[{flow_item}]")),
            ([], _) => return Err(InputError::at(entry.value.span, "expected a list of patches")),
        },
    };
    Ok(apply(text, vec![edit]))
}
