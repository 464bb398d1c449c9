//! The values of a Helm build, and its render by `helm template`.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::{Value, json};

use super::build::{ChartSource, HelmBuild};
use super::capabilities::named_groups;
use super::schema::Validation;
use super::tool::{TOO_OLD, ToolError};
use super::unpack::Unpacked;
use super::{Output, Renderer, objects, set_flag, write};
use crate::manifest::export::merge;
use crate::manifest::path::json_documents;
use crate::repository::files::{Edits, Snapshot, is_gotmpl};
use crate::repository::json::{self, merge_maps, string};
use crate::source::text::documents;

/// The values files and inline values of a build, merged.
pub(crate) fn user_values(snapshot: Snapshot<'_>, helm: &HelmBuild) -> Value {
    let mut values = json!({});
    let documents = helm.files.iter().flat_map(|file| snapshot.documents(file)).chain([helm.values.clone()]);
    merge_maps(&mut values, &documents.collect::<Vec<_>>());
    for (path, value) in &helm.parameters {
        json::set(&mut values, &set_flag::path(path), value.clone());
    }
    values
}

/// The user-supplied values of the installed release, if the build uses them. They stand for its unknown files and flags,
/// so they must not fill in a key that the edits take out of a known file.
fn release_values(snapshot: Snapshot<'_>, helm: &HelmBuild, release: Option<&Value>) -> Option<Value> {
    let mut installed = release.filter(|_| helm.uses_release_values)?["config"].clone();

    if helm.files.iter().any(|file| snapshot.edits.contains_key(snapshot.files.resolve(file))) {
        let before = user_values(Snapshot { edits: &Edits::new(), ..snapshot }, helm);
        drop_removed(&mut installed, &before, &user_values(snapshot, helm));
    }
    installed.is_object().then_some(installed)
}

/// Drops the installed values that `before` has supplied, and whose keys `after` lacks.
fn drop_removed(installed: &mut Value, before: &Value, after: &Value) {
    let Some(entries) = installed.as_object_mut() else { return };

    entries.retain(|key, value| {
        let Some(supplied) = before.get(key) else { return true };
        drop_removed(value, supplied, &after[key]);

        let has_other_origin = value.as_object().map_or_else(|| !json::is_same(value, supplied), |map| !map.is_empty());
        after.get(key).is_some() || has_other_origin
    });
}

/// The texts of the values files, lowest precedence first: those of the work tree, and those that come with the chart.
fn values_files(snapshot: Snapshot<'_>, helm: &HelmBuild, unpacked: Option<&Unpacked>) -> Vec<String> {
    let mut texts = helm.files.iter().map(|file| snapshot.masked_text(file).into_owned()).collect::<Vec<_>>();
    for file in helm.chart_files.iter().rev() {
        let text = unpacked.and_then(|unpacked| std::fs::read_to_string(unpacked.root.join(&file.path)).ok());
        texts.insert(file.position.min(texts.len()), text.unwrap_or_default());
    }
    texts
}

/// Why a render may differ from that of the build's owner.
fn incomplete_reason(
    snapshot: Snapshot<'_>,
    helm: &HelmBuild,
    unpacked: &Unpacked,
    release: Option<&Value>,
) -> Option<String> {
    if unpacked.incomplete_reason.is_some() {
        return unpacked.incomplete_reason.clone();
    }
    // In a git repository, a missing file may be in a submodule, and override the edit.
    if let ChartSource::Git(_) = helm.chart
        && !unpacked.is_stored
        && let Some(file) = helm.chart_files.iter().find(|file| !unpacked.root.join(&file.path).is_file())
    {
        return Some(format!("the chart's repository has no values file {}", file.path));
    }
    if let Some(file) = helm.files.iter().find(|file| snapshot.has(file) && is_gotmpl(file)) {
        return Some(format!("the template actions in {file} were not evaluated"));
    }
    helm.helmfile.as_ref().filter(|id| !id.knows_resources || release.is_none())?.unknown_reason.clone()
}

impl Renderer {
    /// The defaults of the chart, as far as they are known, with the user's values merged over them.
    pub(crate) fn effective_values(&self, snapshot: Snapshot<'_>, helm: &HelmBuild, release: Option<&Value>) -> Value {
        let unpacked = self.chart(snapshot, &helm.chart, release).ok();
        let stored = release.map(|release| &release["chart"]["values"]).filter(|values| values.is_object());
        let defaults = unpacked.as_ref().map(|unpacked| &unpacked.chart.defaults).or(stored);

        let mut values = defaults.cloned().unwrap_or_else(|| json!({}));
        if let Some(config) = release_values(snapshot, helm, release) {
            merge(&mut values, &config);
        }
        for text in values_files(snapshot, helm, unpacked.as_deref()) {
            merge_maps(&mut values, &json_documents(&text));
        }
        merge(&mut values, &user_values(snapshot, &HelmBuild { files: Vec::new(), ..helm.clone() }));
        values
    }

    pub(super) fn helm_template(&self, snapshot: Snapshot<'_>, helm: &HelmBuild, release: Option<&Value>) -> Output {
        let unpacked = match self.chart(snapshot, &helm.chart, release) {
            Ok(unpacked) => unpacked,
            Err(output) => return output,
        };

        let output = match self.run_template(snapshot, helm, release, &unpacked, self.validation(helm, &unpacked)) {
            Ok(text) => Output::complete(sorted_objects(&text)),
            Err(error) => Output::failed(&error),
        };
        // A missing dependency or an unevaluated template explains a failure better than Helm's error does.
        Output {
            incomplete_reason: incomplete_reason(snapshot, helm, &unpacked, release).or(output.incomplete_reason),
            ..output
        }
    }

    pub(super) fn run_template(
        &self,
        snapshot: Snapshot<'_>,
        helm: &HelmBuild,
        release: Option<&Value>,
        unpacked: &Unpacked,
        validation: Validation,
    ) -> Result<String, ToolError> {
        self.run_template_with(snapshot, helm, release, unpacked, validation, &["--skip-tests"])
    }

    pub(super) fn run_template_with(
        &self,
        snapshot: Snapshot<'_>,
        helm: &HelmBuild,
        release: Option<&Value>,
        unpacked: &Unpacked,
        validation: Validation,
        switches: &[&str],
    ) -> Result<String, ToolError> {
        let directory = self.prepare_scratch(snapshot, &[])?;
        let mut flags = vec![format!("--namespace={}", helm.namespace)];

        let mut layers = Vec::from_iter(release_values(snapshot, helm, release).as_ref().map(Value::to_string));
        layers.extend(values_files(snapshot, helm, Some(unpacked)));
        layers.push(helm.inline_values().to_string());
        for (index, text) in layers.iter().filter(|text| !text.is_empty()).enumerate() {
            write(&directory.path().join(format!("values-{index}.yaml")), text.as_bytes())?;
            flags.push(format!("--values=values-{index}.yaml"));
        }

        let mut api_groups = unpacked.chart.api_groups.clone();
        api_groups.extend(layers.iter().flat_map(|text| named_groups(text)));
        flags.extend(self.tools.capabilities.flags(&helm.capabilities, &api_groups));

        let flags = flags.iter().map(String::as_str).collect::<Vec<_>>();
        let chart = unpacked.directory.to_string_lossy();
        let run = |more: &[&str]| {
            let args = [&["template"], switches, more, &flags, &["--", &helm.release_name, &chart]].concat();
            self.tools.helm(directory.path(), &args)
        };
        if validation == Validation::Check {
            return run(&[]);
        }
        // Helm has this flag since 3.16.
        match run(&["--skip-schema-validation"]) {
            Err(ToolError::InvalidInput(_, TOO_OLD)) => run(&[]),
            result => result,
        }
    }
}

/// Sorted so that renders can be compared: a template that ranges over `keys` emits objects in random order.
pub(super) fn sorted_objects(text: &str) -> Vec<Value> {
    let parse = |text| definition_digest(text).map_or_else(|| json_documents(text), |digest| vec![digest]);
    let mut objects = objects(documents(text).iter().flat_map(|document| parse(document.text)));
    objects.sort_by_cached_key(|object| (string(&object["kind"]).to_owned(), json::name(object).to_owned()));
    objects
}

/// Stands for a `CustomResourceDefinition`. They can be most of a render, and it only matters whether they change.
fn definition_digest(document: &str) -> Option<Value> {
    const KIND: &str = "CustomResourceDefinition";
    document.lines().find(|line| line.strip_prefix("kind: ") == Some(KIND))?;
    let mut metadata = document.lines().skip_while(|line| *line != "metadata:");
    let name = metadata.find_map(|line| line.strip_prefix("  name: "))?;

    let mut hasher = DefaultHasher::new();
    document.trim().hash(&mut hasher);
    Some(json!({"kind": KIND, "metadata": {"name": name}, "spec": hasher.finish()}))
}

/// Whether `text` starts with `NAME-VERSION`, like a chart's label and archive. The version may have a `v` prefix.
pub(crate) fn is_name_with_version(text: &str, name: &str) -> bool {
    let version = text.strip_prefix(name).and_then(|rest| rest.strip_prefix('-')).unwrap_or_default();
    version.trim_start_matches('v').split(['.', '_', '+']).next().is_some_and(|major| major.parse::<u64>().is_ok())
}
