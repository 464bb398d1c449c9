//! The YAML documents that a build reads, and which object each of them is for.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use super::locations::{EditLocation, Preference};
use crate::manifest::path::{Segment, Shape, json_documents};
use crate::repository::discovery::catalog::{Catalog, may_become};
use crate::repository::files::Snapshot;
use crate::repository::json::{self, JsonPath, items, key, last_key, string};
use crate::repository::render::build::Build;

/// A YAML document in a file or in one of its block scalars.
#[derive(Clone, Debug)]
pub(super) struct SourceDocument {
    pub file: String,
    pub path: JsonPath,
    pub value: Arc<Value>,
    /// The name in its metadata. The search of each workload asks all documents of its build for this and the next.
    pub name: Arc<str>,
    pub is_patch: bool,
    /// For an inline patch, a pattern for the names that it applies to.
    pub inline_target: Option<String>,
    /// The kind in that target, which may be empty.
    inline_kind: Option<String>,
}

impl SourceDocument {
    fn new(file: &str, path: JsonPath, value: Value) -> Self {
        // A full manifest has one of these: a workload, a `HelmRelease` and an Application, respectively.
        let is_patch = ["selector", "interval", "project"].iter().all(|field| value["spec"][field].is_null());
        let name = json::name(&value).into();
        Self {
            file: file.to_owned(),
            path,
            value: Arc::new(value),
            name,
            is_patch,
            inline_target: None,
            inline_kind: None,
        }
    }

    pub(super) fn location(&self, path: &[Segment], shape: Shape, preference: Preference) -> EditLocation {
        EditLocation::new(&self.file, [&self.path, path].concat(), shape, preference)
    }

    /// Whether this is the manifest of `object`, or a patch that a kustomize `target` may apply to it.
    pub(super) fn may_define(&self, object: &Value) -> bool {
        (self.is_patch || may_become(&self.name, json::name(object))) && self.value["kind"] == object["kind"]
    }

    /// Whether this is an inline patch whose target has the kind and name of `object`.
    pub(super) fn names(&self, object: &Value) -> bool {
        let has_kind = self.inline_kind.as_ref().is_none_or(|kind| !is_literal(kind) || object["kind"] == *kind);
        has_kind
            && self.inline_target.as_ref().is_some_and(|name| is_literal(name) && may_become(name, json::name(object)))
    }

    /// `false` for an inline patch whose target has another name.
    pub(super) fn may_target(&self, object: &Value) -> bool {
        self.names(object) || !self.inline_target.as_deref().is_some_and(is_literal)
    }

    /// Whether this is a patch without resources, which should not get any.
    pub(super) fn is_for_other_fields(&self) -> bool {
        self.is_patch && !self.value.to_string().to_lowercase().contains("resources")
    }
}

/// The documents of each input file that contains one of `keywords`, highest precedence first. Skips Helm builds.
pub(super) fn input_documents(
    catalog: &Catalog,
    snapshot: Snapshot<'_>,
    builds: &[&Build],
    keywords: &[&str],
) -> Vec<SourceDocument> {
    let manifests = builds.iter().filter(|build| matches!(build, Build::Manifests(_)));
    let files = manifests.flat_map(|build| catalog.renderer.input_files(snapshot, build).into_iter().rev());
    let mut collected = Vec::new();
    for file in files.filter(|file| {
        snapshot.files.is_manifest(file)
            && !snapshot.files.is_chart_template(file)
            && snapshot.files.link_target(file).is_none()
    }) {
        let text = snapshot.masked_text(&file);
        if keywords.iter().any(|keyword| text.contains(keyword)) {
            collected.extend(catalog.parsed_files.documents(&file, &text).into_iter().rev());
        }
    }
    collected
}

/// Adds the documents of `text`, those of the inline patches in them, and the items of a `List`.
pub(super) fn collect_documents(file: &str, prefix: &[Segment], text: &str, documents: &mut Vec<SourceDocument>) {
    for (index, value) in json_documents(text).into_iter().enumerate() {
        let mut path = [prefix, &[Segment::Document(index)]].concat();
        json::walk(&value, &mut path, &mut |path, node| {
            let is_patch = last_key(path) == "patch" || last_key(&path[..path.len() - 1]) == "patchesStrategicMerge";
            if let Some(text) = node.as_str().filter(|_| is_patch) {
                let start = documents.len();
                collect_documents(file, path, text, documents);
                let target = &json::get(&value, &path[prefix.len()..path.len() - 1])["target"];
                for patch in &mut documents[start..] {
                    let name = if target.is_null() { json::name(&patch.value) } else { string(&target["name"]) };
                    patch.inline_kind.get_or_insert(string(&target["kind"]).to_owned());
                    patch.inline_target.get_or_insert(name.to_owned());
                }
            }
        });
        if string(&value["kind"]).ends_with("List") {
            for (index, item) in items(&value["items"]).iter().enumerate() {
                let path = [&path[..], &[key("items"), Segment::Index(index)]].concat();
                documents.push(SourceDocument::new(file, path, item.clone()));
            }
        }
        documents.push(SourceDocument::new(file, path, value));
    }
}

/// The last version of each file that a search has read. The workloads of a kustomization all read the same files.
#[derive(Debug, Default)]
pub(crate) struct ParsedFiles(Mutex<BTreeMap<String, ParsedFile>>);

#[derive(Debug, Default)]
struct ParsedFile {
    text: String,
    documents: Vec<SourceDocument>,
}

impl ParsedFiles {
    pub(super) fn documents(&self, file: &str, text: &str) -> Vec<SourceDocument> {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let parsed = files.entry(file.to_owned()).or_default();
        if parsed.text != text {
            *parsed = ParsedFile { text: text.to_owned(), documents: Vec::new() };
            collect_documents(file, &[], text, &mut parsed.documents);
        }
        parsed.documents.clone()
    }
}

/// Whether a name has neither a pattern nor a variable.
pub(super) fn is_literal(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
