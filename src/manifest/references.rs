//! Everything that a kustomization, or the configuration of a built-in plugin, makes kustomize read.
//!
//! The lists follow `types.Kustomization` and the built-in plugins of kustomize 5.

use serde_json::Value;

use super::path::{is_unambiguous, is_well_formed, json_documents};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    /// A manifest or a base.
    Resource,
    Component,
    /// A file or base with configurations of plugins. Their paths are relative to the kustomization that runs them.
    Plugin,
    /// A file that changes other objects.
    Patch,
    /// A file from which an object is generated.
    Data,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Reference {
    pub role: Role,
    /// A path or URL.
    pub target: String,
}

/// Stands in for the merge key `<<`.
const MERGED: &str = "kapr-merged";

const OF_KUSTOMIZATION: &[(&str, Role)] = &[
    ("resources", Role::Resource),
    ("bases", Role::Resource),
    ("components", Role::Component),
    ("generators", Role::Plugin),
    ("transformers", Role::Plugin),
    ("validators", Role::Plugin),
    ("patchesStrategicMerge", Role::Patch),
    ("patches.path", Role::Patch),
    ("patchesJson6902.path", Role::Patch),
    ("replacements.path", Role::Patch),
    ("configurations", Role::Data),
    ("crds", Role::Data),
    ("openapi.path", Role::Data),
    ("configMapGenerator.files", Role::Data),
    ("configMapGenerator.envs", Role::Data),
    ("configMapGenerator.env", Role::Data),
    ("secretGenerator.files", Role::Data),
    ("secretGenerator.envs", Role::Data),
    ("secretGenerator.env", Role::Data),
    ("helmCharts.valuesFile", Role::Data),
    ("helmCharts.additionalValuesFiles", Role::Data),
    ("helmChartInflationGenerator.values", Role::Data),
];

/// The other fields of a kustomization. kapr reads `helmGlobals` itself, and never enables Helm.
const WITHOUT_REFERENCES: &[&str] = &[
    "apiVersion",
    "kind",
    "metadata",
    "namePrefix",
    "nameSuffix",
    "namespace",
    "commonLabels",
    "labels",
    "commonAnnotations",
    "images",
    "imageTags",
    "replicas",
    "vars",
    "sortOptions",
    "helmGlobals",
    "generatorOptions",
    "buildMetadata",
];

/// The fields with which a kustomization cannot change a path in its objects.
const ONLY_COLLECTING: &[&str] = &[
    "apiVersion",
    "kind",
    "metadata",
    "resources",
    "bases",
    "commonAnnotations",
    "commonLabels",
    "namespace",
    "namePrefix",
    "nameSuffix",
];

const OF_PLUGIN: &[(&str, Role)] = &[
    ("path", Role::Patch),
    ("paths", Role::Patch),
    ("replacements.path", Role::Patch),
    ("targetFilePath", Role::Patch),
    ("files", Role::Data),
    ("envs", Role::Data),
    ("env", Role::Data),
    ("valuesFile", Role::Data),
    ("additionalValuesFiles", Role::Data),
];

impl Reference {
    pub(crate) const fn may_be_directory(&self) -> bool {
        matches!(self.role, Role::Resource | Role::Component | Role::Plugin)
    }

    /// Whether kustomize would download or clone it.
    pub(crate) fn is_url(&self) -> bool {
        let target = self.target.to_lowercase();
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| target.starts_with(prefix));
        let has_user = target.split_once(['/', ':']).is_some_and(|(host, _)| host.contains('@'));
        let is_repository = has_user || has_prefix(&["git::", "ssh://", "file://", "github.com/", "github.com:"]);
        has_prefix(&["http:", "https:"]) || (self.may_be_directory() && is_repository)
    }

    pub(crate) fn is_local_repository(&self) -> bool {
        self.target.to_lowercase().trim_start_matches("git::").starts_with("file://")
    }
}

/// Parsers disagree on whether a merge key overrides an earlier key, so both values are kept. `None` if the text does not
/// parse, or merges in another way.
pub(crate) fn documents(text: &str) -> Option<Vec<Value>> {
    let text = text.replace("<<", MERGED);
    let has_merge_tag = ["!!merge", "!<", "%TAG"].iter().any(|tag| text.contains(tag));
    let parses = if text.contains(MERGED) { is_unambiguous(&text) } else { is_well_formed(&text) };
    (parses && !has_merge_tag).then(|| json_documents(&text))
}

pub(crate) fn of_kustomization(document: &Value) -> Vec<Reference> {
    collect(document, OF_KUSTOMIZATION)
}

pub(crate) fn of_plugin(document: &Value) -> Vec<Reference> {
    let in_list = field(document, "items").into_iter().flat_map(of_plugin);
    in_list.chain(collect(document, OF_PLUGIN)).collect()
}

/// Whether a kustomization has a field that a newer kustomize may read files for.
pub(crate) fn has_unknown_field(document: &Value) -> bool {
    let with_references = OF_KUSTOMIZATION.iter().filter_map(|(path, _)| path.split('.').next());
    !has_only(document, &with_references.chain(WITHOUT_REFERENCES.iter().copied()).collect::<Vec<_>>())
}

pub(crate) fn only_collects(document: &Value) -> bool {
    has_only(document, ONLY_COLLECTING)
}

fn has_only(document: &Value, names: &[&str]) -> bool {
    document.as_object().into_iter().flatten().all(|(key, _)| names.iter().any(|name| is_field(key, name)))
}

fn collect(document: &Value, fields: &[(&str, Role)]) -> Vec<Reference> {
    let mut references = Vec::new();
    for &(path, role) in fields {
        let mut nodes = vec![document];
        for name in path.split('.') {
            nodes = nodes.into_iter().flat_map(|node| field(node, name)).collect();
        }
        for text in nodes.into_iter().filter_map(Value::as_str) {
            // A generator names its files as KEY=PATH.
            let target = match text.split_once('=') {
                Some((_, file)) if path.ends_with("files") => file,
                _ => text,
            };
            let mut reference = Reference { role, target: target.to_owned() };
            let inline = if role == Role::Plugin && !reference.is_url() {
                documents(text).unwrap_or_default()
            } else {
                Vec::new()
            };
            if inline.iter().any(|document| document["kind"].is_string()) {
                references.extend(inline.iter().flat_map(of_plugin));
                // kustomize takes it for a path if it is no valid object.
                reference.role = Role::Data;
            }
            references.push(reference);
        }
    }
    references
}

/// The value of a field, or its items if it is a list.
fn field<'a>(node: &'a Value, name: &str) -> Vec<&'a Value> {
    let mut found = Vec::new();
    for (key, value) in node.as_object().into_iter().flatten() {
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        if key == MERGED || key == "<<" {
            found.extend(items.iter().flat_map(|merged| field(merged, name)));
        } else if is_field(key, name) {
            found.extend(items);
        }
    }
    found
}

/// Go matches the names of fields under Unicode case folding.
fn is_field(key: &str, name: &str) -> bool {
    key.to_uppercase().to_lowercase().eq_ignore_ascii_case(name)
}
