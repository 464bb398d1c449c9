//! The `helmCharts` of a kustomization.
//!
//! kapr never passes `--enable-helm`, because a branch could then run Helm plugins, also from a remote base. It renders
//! each entry itself, and lists the output as a resource in the scratch copy.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::archive::is_safe_path;
use super::build::{Build, ChartSource, HelmBuild, Manifests};
use super::capabilities::Capabilities;
use super::{Output, Renderer, objects};
use crate::manifest::path::json_documents;
use crate::manifest::references;
use crate::repository::files::{Edits, Files, Snapshot, child, folder, join};
use crate::repository::json::items;

/// With this annotation, kustomize 5.8 leaves an object's namespace to its chart.
const GENERATED: &str = "internal.config.kubernetes.io/helm-generated";

/// Any other field is refused. `configHome` would choose the directory of Helm's plugins.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Globals {
    chart_home: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Entry {
    name: String,
    repo: String,
    version: String,
    release_name: Option<String>,
    namespace: Option<String>,
    values_file: Option<String>,
    values_inline: Option<Value>,
    additional_values_files: Vec<String>,
    values_merge: Option<Merge>,
    #[serde(rename = "includeCRDs")]
    include_crds: bool,
    skip_hooks: bool,
    skip_tests: bool,
    api_versions: Vec<String>,
    kube_version: Option<String>,
}

/// The default, and the only mode in which inline values are an ordinary layer.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Merge {
    Override,
}

impl Entry {
    /// A copy in the repository comes before a download.
    fn chart(&self, files: &Files, kustomization: &str, globals: &Globals) -> Result<ChartSource, &'static str> {
        if !is_safe_path(&self.name) || self.name.is_empty() || self.name.starts_with('-') {
            return Err("has an invalid name");
        }

        let mut home = globals.chart_home.clone().unwrap_or_else(|| "charts".to_owned());
        if !self.repo.is_empty() && !self.version.is_empty() {
            home = format!("{home}/{}-{}", self.name, self.version);
        }
        let directory =
            in_repository(kustomization, &format!("{home}/{}", self.name)).ok_or("is outside the repository")?;
        if files.is_chart(&files.canonical(&directory)) {
            return Ok(ChartSource::Local(files.canonical(&directory)));
        }

        if !["https://", "http://", "oci://"].iter().any(|scheme| self.repo.starts_with(scheme)) {
            return Err("is neither in git nor in an HTTP or OCI repository");
        }
        Ok(ChartSource::Remote {
            repository: self.repo.clone(),
            name: self.name.clone(),
            version: self.version.clone(),
        })
    }

    fn flags(&self) -> Vec<&'static str> {
        let flags =
            [("--include-crds", self.include_crds), ("--no-hooks", self.skip_hooks), ("--skip-tests", self.skip_tests)];
        flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect()
    }
}

fn in_repository(kustomization: &str, path: &str) -> Option<String> {
    join(folder(kustomization), path).filter(|_| !path.starts_with('/') && !path.contains([':', '\\']))
}

/// The directories of the charts in the repository that a kustomization inflates.
pub(super) fn local_charts(files: &Files, file: &str, kustomization: &Value) -> Vec<String> {
    let globals = Globals { chart_home: kustomization["helmGlobals"]["chartHome"].as_str().map(str::to_owned) };
    let charts = items(&kustomization["helmCharts"]).iter().filter_map(|entry| {
        // An entry that kapr refuses still reads its chart.
        let [name, repo, version] =
            ["name", "repo", "version"].map(|field| entry[field].as_str().unwrap_or_default().to_owned());
        match (Entry { name, repo, version, ..Entry::default() }).chart(files, file, &globals) {
            Ok(ChartSource::Local(directory)) => Some(directory),
            _ => None,
        }
    });
    charts.collect()
}

/// The namespace of a kustomization, or else those that it inherits from the `others` that include it.
fn namespaces(
    snapshot: Snapshot<'_>,
    manifests: &Manifests,
    file: &String,
    mut others: BTreeSet<&String>,
) -> BTreeSet<String> {
    // The owner writes its namespace into the kustomization at its path.
    if let Some(of_owner) = manifests.namespace.as_ref().filter(|_| manifests.entries.contains(file)) {
        return [of_owner.clone()].into();
    }
    let documents = snapshot.documents(file);
    if let Some(own) = documents.iter().find_map(|document| document["namespace"].as_str()) {
        return [own.to_owned()].into();
    }

    others.remove(file);
    let parents = others.iter().filter(|other| includes(snapshot, other, file));
    let mut inherited: BTreeSet<_> =
        parents.flat_map(|parent| namespaces(snapshot, manifests, parent, others.clone())).collect();
    if manifests.entries.iter().chain(&manifests.components).any(|entry| entry == file) {
        inherited.insert(manifests.namespace.clone().unwrap_or_else(|| "default".to_owned()));
    }
    inherited
}

fn includes(snapshot: Snapshot<'_>, parent: &str, kustomization: &str) -> bool {
    let documents = snapshot.documents(parent);
    let paths =
        documents.iter().flat_map(references::of_kustomization).filter_map(|one| join(folder(parent), &one.target));
    paths.filter_map(|path| snapshot.files.kustomization(&path)).any(|base| base == kustomization)
}

/// An older kustomize does not know the annotation, and so keeps it.
pub(super) fn remove_annotation(object: &mut Value) {
    let Some(annotations) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) else { return };
    if annotations.remove(GENERATED).is_some()
        && annotations.is_empty()
        && let Some(metadata) = object["metadata"].as_object_mut()
    {
        metadata.remove("annotations");
    }
}

impl Renderer {
    /// The edits that replace the `helmCharts` of these kustomizations by their output. The error stands for the render.
    pub(super) fn inflate(
        &self,
        snapshot: Snapshot<'_>,
        manifests: &Manifests,
        kustomizations: &BTreeSet<String>,
    ) -> Result<Edits, Output> {
        let mut edits = Edits::new();
        for file in kustomizations {
            if !snapshot.masked_text(file).contains("helmCharts") {
                continue;
            }
            let Some(Value::Object(mut fields)) = snapshot.documents(file).into_iter().find(Value::is_object) else {
                continue;
            };
            let entries = fields.remove("helmCharts").unwrap_or_default();
            let globals = Option::<Globals>::deserialize(fields.remove("helmGlobals").unwrap_or_default());
            let globals = globals
                .map_err(|_| refusal(file, "has another field than chartHome in helmGlobals"))?
                .unwrap_or_default();

            let mut namespaces = namespaces(snapshot, manifests, file, kustomizations.iter().collect());
            let namespace = namespaces.pop_first().unwrap_or_else(|| "default".to_owned());
            if !namespaces.is_empty() {
                return Err(refusal(file, "has charts that one build deploys to several namespaces"));
            }

            let mut resources = fields.get("resources").map_or_default(items).to_vec();
            for (index, entry) in items(&entries).iter().enumerate() {
                let entry = &respelled(entry);
                let entry = Entry::deserialize(entry).map_err(|_| refusal(file, unknown_field(entry)))?;
                let name = format!(".kapr-chart-{index}.yaml");
                edits.insert(
                    child(folder(file), &name),
                    self.inflate_entry(snapshot, file, &entry, &globals, &namespace)?,
                );
                resources.push(name.into());
            }

            fields.insert("resources".to_owned(), resources.into());
            edits.insert(snapshot.files.resolve(file).to_owned(), Value::Object(fields).to_string());
        }
        Ok(edits)
    }

    /// The objects of a chart, as a manifest.
    fn inflate_entry(
        &self,
        snapshot: Snapshot<'_>,
        file: &str,
        entry: &Entry,
        globals: &Globals,
        namespace: &str,
    ) -> Result<String, Output> {
        let chart = entry
            .chart(snapshot.files, file, globals)
            .map_err(|reason| refusal(file, format!("has a chart that {reason}")))?;
        let tracked = |path: &String| {
            let tracked =
                in_repository(file, path).map(|path| snapshot.files.canonical(&path)).filter(|path| snapshot.has(path));
            tracked.ok_or_else(|| refusal(file, "has a values file that git does not track"))
        };

        let mut layers = entry.values_file.iter().map(tracked).collect::<Result<Vec<_>, _>>()?;
        let mut inline = entry.values_inline.clone().unwrap_or_else(|| json!({}));
        if has_null(&inline) {
            let lower = layers.pop().map_or_else(|| json!({}), |file| snapshot.values(&file));
            inline = merged(lower, &inline);
        }

        // The inline values lie between the files, so they become one too.
        let inline_file = child(folder(file), ".kapr-inline.yaml");
        let mut edits = snapshot.edits.clone();
        edits.insert(inline_file.clone(), inline.to_string());
        let snapshot = Snapshot { edits: &edits, ..snapshot };

        let layers = layers.into_iter().chain([inline_file]).map(Ok);
        let layers = layers.chain(entry.additional_values_files.iter().map(tracked));
        let helm = HelmBuild {
            chart,
            // Without one, kustomize lets Helm generate a name, and `helm template` then takes this.
            release_name: entry.release_name.clone().unwrap_or_else(|| "release-name".to_owned()),
            namespace: entry.namespace.clone().unwrap_or_else(|| namespace.to_owned()),
            files: layers.collect::<Result<_, _>>()?,
            capabilities: Capabilities {
                kube_version: entry.kube_version.clone(),
                api_versions: entry.api_versions.iter().cloned().collect(),
            },
            ..HelmBuild::default()
        };

        let key = (self.key(snapshot, &Build::Helm(helm.clone()), None), entry.flags());
        self.inflated.get_or_compute(key, || self.template_as_manifest(snapshot, &helm, &entry.flags()))
    }

    fn template_as_manifest(&self, snapshot: Snapshot<'_>, helm: &HelmBuild, flags: &[&str]) -> Result<String, Output> {
        let unpacked = self.chart(snapshot, &helm.chart, None)?;
        if let Some(reason) = &unpacked.incomplete_reason {
            return Err(Output::unavailable(reason.clone()));
        }
        let text = self.run_template_with(snapshot, helm, None, &unpacked, self.validation(helm, &unpacked), flags);

        let mut all = objects(json_documents(&text.map_err(|error| Output::failed(&error))?));
        for object in &mut all {
            object["metadata"]["annotations"][GENERATED] = json!("true");
        }
        Ok(all.iter().map(|object| format!("---\n{object}\n")).collect::<Vec<_>>().concat())
    }
}

/// kustomize ignores the letter case of a field, and people spell this one in several ways.
fn respelled(entry: &Value) -> Value {
    const FIELD: &str = "includeCRDs";

    let name = |name: &String| if name.eq_ignore_ascii_case(FIELD) { FIELD.to_owned() } else { name.clone() };
    let fields = entry.as_object().into_iter().flatten();
    Value::Object(fields.map(|(own, value)| (name(own), value.clone())).collect())
}

fn has_null(values: &Value) -> bool {
    values.as_object().is_some_and(|fields| fields.values().any(|value| value.is_null() || has_null(value)))
}

/// kustomize merges the inline values itself. A `null` in them removes the key of the values file, and Helm never sees it,
/// so the chart's default returns.
fn merged(lower: Value, inline: &Value) -> Value {
    let Some(fields) = inline.as_object() else { return inline.clone() };
    let mut result = if let Value::Object(map) = lower { map } else { Map::new() };
    for (key, value) in fields {
        let old = result.remove(key).unwrap_or_default();
        if !value.is_null() {
            result.insert(key.clone(), merged(old, value));
        }
    }
    result.into()
}

/// Names no value, because it may be secret.
fn unknown_field(entry: &Value) -> String {
    let mut fields = entry.as_object().into_iter().flatten();
    let name =
        fields.find(|(name, value)| Entry::deserialize(json!({*name: value})).is_err()).map_or("", |(name, _)| name);
    format!("has a chart whose field {name:?} kapr does not support")
}

fn refusal(file: &str, reason: impl std::fmt::Display) -> Output {
    Output::unavailable(format!("{file} {reason}"))
}
