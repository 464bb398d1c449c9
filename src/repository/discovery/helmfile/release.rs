//! One Helmfile release in one environment, and the values that it passes to Helm.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::state::State;
use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::gotmpl::resolve::{Resolved, Scope, resolve};
use crate::manifest::path::{Segment, dotted, json_documents};
use crate::repository::committed::settings::mentions_resources;
use crate::repository::files::{Snapshot, is_gotmpl};
use crate::repository::json::{self, JsonPath, merge_maps, string};
use crate::repository::render::build::{ChartSource, HelmBuild, HelmfileEnvironment, HelmfileRelease};
use crate::repository::render::set_flag;

/// A map of values: a file, or an item of a list in a helmfile.
#[derive(Clone, Debug)]
pub(crate) struct Layer {
    pub file: String,
    /// The path of the map, in `resolved` if the file is a template.
    pub path: JsonPath,
    pub values: Value,
    pub resolved: Option<Arc<Resolved>>,
}

impl Layer {
    pub(super) fn of_file(snapshot: Snapshot<'_>, file: &str, scope: Scope<'_>) -> Self {
        let source = snapshot.text(file).unwrap_or_default();
        let mut resolved = is_gotmpl(file).then(|| resolve(&source, 0..source.len(), scope));
        let text = resolved.as_ref().map_or(&*source, |resolved| &resolved.text);
        let (documents, mut values) = (json_documents(text), json!({}));
        merge_maps(&mut values, &documents);
        let index = documents.iter().rposition(Value::is_object);
        let is_invalid =
            index.is_none() && text.lines().any(|line| line.contains(':') && !line.trim().starts_with('#'));
        if let Some(resolved) = &mut resolved {
            resolved.has_unknowns |= is_invalid;
            resolved.has_unknown_lines |= is_invalid;
        }
        let path = vec![Segment::Document(index.unwrap_or_default())];
        Self { file: file.to_owned(), path, values, resolved: resolved.map(Arc::new) }
    }

    pub(crate) fn has_unknowns(&self) -> bool {
        let is_file = self.path.len() == 1;
        is_file && self.resolved.as_ref().is_some_and(|resolved| resolved.has_unknowns) || is_masked(&self.values)
    }

    /// Whether an unknown action may set resources, or derive something from them.
    fn may_hide_resources(&self) -> bool {
        let mut masked = json::leaves(&self.values).into_iter().filter(|(_, value)| is_masked(value));
        let in_template = self.resolved.as_ref().filter(|_| self.has_unknowns()).is_some_and(|resolved| {
            let mut references = resolved.opaque_references.iter();
            resolved.has_unknown_lines
                || mentions_resources(&resolved.omitted)
                || references.any(|path| path.is_empty() || mentions_resources(&dotted(path)))
        });
        in_template || masked.any(|(path, _)| mentions_resources(&dotted(&path)))
    }
}

fn is_masked(value: &Value) -> bool {
    json::leaves(value).values().any(|leaf| string(leaf).contains(PLACEHOLDER))
}

/// An item of a release's `values` or `set`.
#[derive(Clone, Debug)]
pub(super) enum Entry {
    File(String),
    /// An optional file in the repository that does not exist.
    Missing(String),
    /// Any other file that git does not have.
    Outside,
    Inline(Layer),
    Set(Layer),
}

#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub environment: HelmfileEnvironment,
    /// The position among the releases of the environment.
    pub index: usize,
    /// What templates refer to as `.Release`.
    pub identity: Value,
    pub chart: ChartSource,
    /// The directory of manifests that stands in for a chart, if it exists.
    pub manifests: Option<String>,
    /// The environment is the undeclared default one, and nothing in the helmfile is meant for it.
    pub may_be_unused: bool,
    /// The field that says where the release goes, if a template function or an unread file decides it.
    pub unknown_target: Option<&'static str>,
    /// A values file that Helmfile requires is not tracked.
    pub(super) lacks_file: bool,
    pub(super) state: Arc<State>,
    pub(super) entries: Vec<Entry>,
    pub(super) unknown_reason: Option<String>,
}

/// The values of a release.
pub(crate) struct ReleaseValues {
    /// Lowest precedence first, without the `set` entries.
    pub layers: Vec<Layer>,
    /// The merged values. An unknown one contains [`PLACEHOLDER`].
    pub merged: Value,
    pub unknown_reason: Option<String>,
}

impl Release {
    pub(crate) fn name(&self) -> &str {
        string(&self.identity["Name"])
    }

    pub(crate) fn namespace(&self) -> Option<&str> {
        self.identity["Namespace"].as_str().filter(|namespace| !namespace.is_empty())
    }

    pub(crate) fn label(&self) -> String {
        self.environment.label(self.name())
    }

    pub(crate) fn is(&self, id: &HelmfileRelease) -> bool {
        self.index == id.index && self.environment == id.environment
    }

    /// The values files, lowest precedence first.
    pub(crate) fn values_files(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.entries.iter().filter_map(|entry| if let Entry::File(file) = entry { Some(file.as_str()) } else { None })
    }

    /// The files that the values come from.
    pub(crate) fn inputs(&self) -> BTreeSet<String> {
        self.values_files().map(str::to_owned).chain(self.state.files.iter().cloned()).collect()
    }

    pub(crate) fn reads(&self, file: &str) -> bool {
        self.state.files.contains(file)
            || self.entries.iter().any(|entry| matches!(entry, Entry::File(own) | Entry::Missing(own) if own == file))
    }

    /// The last values file, if it is optional and does not exist.
    pub(crate) fn missing_last_file(&self) -> Option<&str> {
        let last = self.entries.iter().rfind(|entry| !matches!(entry, Entry::Set(_) | Entry::Inline(_)))?;
        if let Entry::Missing(file) = last { Some(file) } else { None }
    }

    /// The layers of the values that templates refer to, lowest precedence first.
    pub(crate) fn state_layers(&self) -> &[Layer] {
        &self.state.layers
    }

    pub(crate) fn state_values(&self) -> &Value {
        &self.state.values
    }

    /// The `set` entries, each a map of `name` and `value`.
    pub(crate) fn settings(&self) -> impl DoubleEndedIterator<Item = &Layer> {
        self.entries.iter().filter_map(|entry| if let Entry::Set(layer) = entry { Some(layer) } else { None })
    }

    pub(crate) fn values(&self, snapshot: Snapshot<'_>) -> ReleaseValues {
        let mut root = self.state.scope_root(&self.environment);
        root["Release"] = self.identity.clone();
        root["Namespace"] = self.identity["Namespace"].clone();
        let scope = Scope { root: &root, has_all_values: !self.state.has_unknowns, keeps_unknown_blocks: false };
        let layer = |entry: &Entry| match entry {
            Entry::File(file) => Some(Layer::of_file(snapshot, file, scope)),
            Entry::Inline(layer) => Some(layer.clone()),
            Entry::Set(_) | Entry::Missing(_) | Entry::Outside => None,
        };
        let (layers, mut merged) = (self.entries.iter().filter_map(layer).collect::<Vec<_>>(), json!({}));
        for layer in &layers {
            merge_maps(&mut merged, std::slice::from_ref(&layer.values));
        }
        for Layer { values: setting, path: entry, .. } in self.settings() {
            let is_string = entry.contains(&json::key("setString"));
            let value = setting.get("value").or_else(|| setting.get("values")).map(|value| set_value(value, is_string));
            let path = set_flag::path(string(&setting["name"]));
            if !path.is_empty() {
                json::set(&mut merged, &path, value.unwrap_or_else(|| PLACEHOLDER.into()));
            }
        }
        let templated = layers.iter().chain(self.settings()).find(|layer| layer.has_unknowns());
        let templated = templated.map(|layer| format!("the template actions in {} were not evaluated", layer.file));
        ReleaseValues { layers, merged, unknown_reason: templated.or_else(|| self.unknown_reason.clone()) }
    }

    /// Whether an action with an unknown result refers to a state value that is different in `other`.
    pub(crate) fn may_change_with(&self, snapshot: Snapshot<'_>, other: &Self) -> bool {
        let values = self.values(snapshot);
        let templates = values.layers.iter().filter(|layer| layer.has_unknowns());
        let mut references =
            templates.filter_map(|layer| layer.resolved.as_ref()).flat_map(|resolved| &resolved.opaque_references);
        references.any(|path| json::get(self.state_values(), path) != json::get(other.state_values(), path))
    }

    /// The build of the release. The installed values stand in for the unknown ones. `name` and `namespace` apply if
    /// the helmfile does not give them.
    pub(crate) fn build(&self, snapshot: Snapshot<'_>, name: &str, namespace: &str) -> HelmBuild {
        let ReleaseValues { mut merged, unknown_reason, layers } = self.values(snapshot);
        let knows_resources = self.unknown_reason.is_none()
            && !layers.iter().any(Layer::may_hide_resources)
            && !self.settings().any(|entry| entry.has_unknowns() && mentions_resources(string(&entry.values["name"])));
        remove_unknown(&mut merged);
        let known = |text: &&str| !text.contains(PLACEHOLDER);
        let (environment, inputs) = (self.environment.clone(), self.inputs());
        HelmBuild {
            chart: self.chart.clone(),
            release_name: Some(self.name()).filter(known).unwrap_or(name).to_owned(),
            namespace: self.namespace().filter(known).unwrap_or(namespace).to_owned(),
            uses_release_values: true,
            values: merged,
            helmfile: Some(HelmfileRelease { environment, index: self.index, inputs, unknown_reason, knows_resources }),
            ..HelmBuild::default()
        }
    }
}

/// Helmfile passes a `set` entry as text, so its type is the one that Helm's `--set` infers, and not that of the YAML.
fn set_value(value: &Value, is_string: bool) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| set_value(item, is_string)).collect(),
        Value::Object(_) | Value::Null => value.clone(),
        scalar => set_flag::scalar(&json::scalar_text(scalar), is_string),
    }
}

/// Helm replaces a list as a whole, so one with an unknown item is removed too.
fn remove_unknown(values: &mut Value) {
    if let Value::Object(fields) = values {
        fields.retain(|name, value| !name.contains(PLACEHOLDER) && (value.is_object() || !is_masked(value)));
        fields.values_mut().for_each(remove_unknown);
    }
}
