//! The merged values of a Helm build, and `helm template` for a chart from the work tree, a release Secret or a
//! download.

use std::io;
use std::path::{Component, Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::build::{Build, ChartSource, HelmBuild, dependencies};
use super::tool::{TOO_OLD, ToolError};
use super::{Output, Renderer, copy, objects, write};
use crate::manifest::export::merge;
use crate::manifest::path::{json_documents, segments};
use crate::repository::files::{Snapshot, child, default_values, is_gotmpl};
use crate::repository::json::{self, items, merge_maps, string};

const SCHEMA: &str = "values.schema.json";

/// Charts nested deeper than this are assumed to be a cycle.
const MAX_DEPTH: usize = 8;

/// The values files and inline values of a build, merged.
pub(crate) fn user_values(snapshot: Snapshot<'_>, helm: &HelmBuild) -> Value {
    let mut values = json!({});
    let documents = helm.files.iter().flat_map(|file| snapshot.documents(file)).chain([helm.values.clone()]);
    merge_maps(&mut values, &documents.collect::<Vec<_>>());
    for (path, value) in &helm.parameters {
        json::set(&mut values, &segments(path), value.clone());
    }
    values
}

/// The defaults of the chart, as far as they are known, with the user's values merged over them.
pub(crate) fn effective_values(snapshot: Snapshot<'_>, helm: &HelmBuild, release: Option<&Value>) -> Value {
    let mut values = match (&helm.chart, release.map(|release| &release["chart"]["values"])) {
        (ChartSource::Local(directory), _) => defaults(snapshot, directory, 0),
        (_, Some(stored)) if stored.is_object() => stored.clone(),
        _ => json!({}),
    };
    if let Some(config) = release_values(helm, release) {
        merge(&mut values, config);
    }
    merge(&mut values, &user_values(snapshot, helm));
    values
}

/// The user-supplied values of the installed release, if the build uses them.
fn release_values<'a>(helm: &HelmBuild, release: Option<&'a Value>) -> Option<&'a Value> {
    release.map(|release| &release["config"]).filter(|config| helm.uses_release_values && config.is_object())
}

/// The default values of a chart and its local dependencies.
fn defaults(snapshot: Snapshot<'_>, chart: &str, depth: usize) -> Value {
    let (mut values, chart) = (json!({}), snapshot.files.resolve(chart));
    for dependency in dependencies(snapshot.files, chart) {
        if let (ChartSource::Local(directory), true) = (&dependency.source, depth < MAX_DEPTH) {
            values[&dependency.alias] = defaults(snapshot, directory, depth + 1);
        }
    }
    merge_maps(&mut values, &snapshot.documents(&default_values(chart)));
    values
}

impl Renderer {
    pub(super) fn helm_template(
        &self,
        snapshot: Snapshot<'_>,
        helm: &HelmBuild,
        release: Option<&Value>,
    ) -> Result<Output, ToolError> {
        let directory = self.prepare_scratch(snapshot, &[])?;
        let (mut chart, mut incomplete_reasons) = (directory.path().join("chart"), Vec::new());
        let stored = release.map(|release| &release["chart"]).filter(|chart| chart["templates"].is_array());
        // A release does not store subcharts, so its chart is usable only if it has no dependencies.
        let stored = stored.filter(|chart| items(&chart["metadata"]["dependencies"]).is_empty());
        let mut layers = helm.files.iter().map(|file| snapshot.masked_text(file).into_owned()).collect::<Vec<_>>();
        match (&helm.chart, stored) {
            (ChartSource::Local(source), _) => self.copy_chart(snapshot, source, &chart, 0, &mut incomplete_reasons)?,
            (_, Some(stored)) => unpack(stored, &chart, !self.tools.is_offline)?,
            (source, None) => match self.download(source) {
                Ok(downloaded) => chart = locate(source, downloaded, &mut layers, &mut incomplete_reasons),
                Err(incomplete_reason) => return Ok(Output::unavailable(incomplete_reason)),
            },
        }
        let mut args =
            vec!["template".to_owned(), "--skip-tests".to_owned(), format!("--namespace={}", helm.namespace)];
        let files = helm.files.iter().filter(|file| snapshot.has(file));
        let templates = files.filter(|file| is_gotmpl(file));
        incomplete_reasons.extend(templates.map(|file| format!("the template actions in {file} were not evaluated")));
        incomplete_reasons.extend(helm.helmfile.as_ref().and_then(|id| id.unknown_reason.clone()));
        layers.push(helm.inline_values().to_string());
        layers.retain(|text| !text.is_empty());
        let layers = release_values(helm, release).map(Value::to_string).into_iter().chain(layers);
        for (index, text) in layers.enumerate() {
            write(&directory.path().join(format!("values-{index}.yaml")), text.as_bytes())?;
            args.push(format!("--values=values-{index}.yaml"));
        }
        args.extend(["--".to_owned(), helm.release_name.clone(), chart.to_string_lossy().into_owned()]);
        let result = self.run_template(directory.path(), &args);
        let transient_failure = result.as_ref().err().and_then(ToolError::transient_reason);
        // A missing dependency or an unevaluated template explains a failure better than Helm's error does.
        let text = if incomplete_reasons.is_empty() { result? } else { result.unwrap_or_default() };
        // Sorted so that renders can be compared: a template that ranges over `keys` emits objects in random order.
        let mut objects = objects(json_documents(&text));
        objects.sort_by_cached_key(|object| (string(&object["kind"]).to_owned(), json::name(object).to_owned()));
        Ok(Output { objects, incomplete_reason: incomplete_reasons.into_iter().next(), transient_failure })
    }

    /// Helm follows the references of a schema, also in a packaged dependency. Only Helm 3.16 and later can skip that.
    fn run_template(&self, directory: &Path, args: &[String]) -> Result<String, ToolError> {
        let args = args.iter().map(String::as_str).collect::<Vec<_>>();
        if self.tools.is_offline || self.tools.is_untrusted {
            let result = self.tools.helm(directory, &[&args[..1], &["--skip-schema-validation"], &args[1..]].concat());
            if !matches!(result, Err(ToolError::InvalidInput(_, TOO_OLD))) {
                return result;
            }
        }
        self.tools.helm(directory, &args)
    }

    /// Copies a chart and its dependencies. An unavailable dependency is replaced by an empty chart, and the reason is
    /// added to `incomplete_reasons`.
    fn copy_chart(
        &self,
        snapshot: Snapshot<'_>,
        source: &str,
        to: &Path,
        depth: usize,
        incomplete_reasons: &mut Vec<String>,
    ) -> io::Result<()> {
        let (files, source) = (snapshot.files, snapshot.files.resolve(source));
        let prefix = child(source, "");
        let build = Build::Helm(HelmBuild { chart: ChartSource::Local(source.to_owned()), ..HelmBuild::default() });
        for file in &self.inputs(files, &build).files {
            // Offline, schemas are omitted, because Helm would download their remote references.
            let is_skipped = |file: &&str| self.tools.is_offline && file.ends_with(SCHEMA);
            if let Some(relative) = file.strip_prefix(&prefix).filter(|file| !is_skipped(file)) {
                copy(snapshot, file, &to.join(relative))?;
            }
        }
        for dependency in dependencies(files, source) {
            let name = &dependency.name;
            let target = to.join("charts").join(name);
            let archive_prefix = format!("{prefix}charts/{name}");
            let is_vendored = |file: &str| is_name_with_version(file, &archive_prefix);
            if depth >= MAX_DEPTH || !is_safe_path(name) || files.under(source).any(is_vendored) {
                continue;
            }
            if let ChartSource::Local(directory) = &dependency.source {
                self.copy_chart(snapshot, directory, &target, depth + 1, incomplete_reasons)?;
                continue;
            }
            match self.download(&dependency.source) {
                Ok(archive) => write(&to.join(format!("charts/{name}.tgz")), &std::fs::read(archive)?)?,
                Err(incomplete_reason) => {
                    let stub = json!({"apiVersion": "v2", "name": name, "version": lowest_version(&dependency.source)});
                    write(&target.join("Chart.yaml"), stub.to_string().as_bytes())?;
                    incomplete_reasons.push(incomplete_reason);
                }
            }
        }
        Ok(())
    }
}

/// The chart in a download. Adds the values files of a chart's own git repository to the texts in `layers`.
fn locate(
    source: &ChartSource,
    downloaded: PathBuf,
    layers: &mut Vec<String>,
    incomplete_reasons: &mut Vec<String>,
) -> PathBuf {
    let ChartSource::Git(chart) = source else { return downloaded };
    for file in chart.values_files.iter().rev() {
        // It may be in a submodule of that repository, and override the edit.
        let Ok(text) = std::fs::read_to_string(downloaded.join(&file.path)) else {
            incomplete_reasons.push(format!("the chart's repository has no values file {}", file.path));
            continue;
        };
        layers.insert(file.position.min(layers.len()), text);
    }
    downloaded.join(&chart.path)
}

/// Whether `text` starts with `NAME-VERSION`, like a chart's label and archive. The version may have a `v` prefix.
pub(crate) fn is_name_with_version(text: &str, name: &str) -> bool {
    let version = text.strip_prefix(name).and_then(|rest| rest.strip_prefix('-')).unwrap_or_default();
    version.trim_start_matches('v').split(['.', '_', '+']).next().is_some_and(|major| major.parse::<u64>().is_ok())
}

/// The lowest version that a dependency allows, for its stub. Helm drops an aliased dependency outside its range.
fn lowest_version(source: &ChartSource) -> String {
    let ChartSource::Remote { version, .. } = source else { return "0.0.0".to_owned() };
    let first = version.trim_start_matches(['^', '~', '>', '=', ' ']).split([' ', ',']).next().unwrap_or_default();
    if first.is_empty() { "0.0.0".to_owned() } else { first.replace(".x", ".0").replace('*', "0") }
}

/// Whether a path stays inside the directory that it is joined to.
fn is_safe_path(path: &str) -> bool {
    Path::new(path).components().all(|component| matches!(component, Component::Normal(_)))
}

/// Writes the chart of a stored release as a directory.
fn unpack(chart: &Value, to: &Path, with_schema: bool) -> io::Result<()> {
    write(&to.join("Chart.yaml"), chart["metadata"].to_string().as_bytes())?;
    write(&to.join("values.yaml"), chart["values"].to_string().as_bytes())?;
    let decode = |data: &Value| STANDARD.decode(string(data)).unwrap_or_default();
    if with_schema && chart["schema"].is_string() {
        write(&to.join(SCHEMA), &decode(&chart["schema"]))?;
    }
    let files = items(&chart["templates"]).iter().chain(items(&chart["files"]));
    let mut files = files.filter(|file| is_safe_path(string(&file["name"])));
    files.try_for_each(|file| write(&to.join(string(&file["name"])), &decode(&file["data"])))
}

/// The text of a chart's templates, as far as it is available without a download.
pub(crate) fn template_texts(snapshot: Snapshot<'_>, inputs: &[String], release: Option<&Value>) -> Vec<String> {
    let stored = release.map(|release| items(&release["chart"]["templates"])).unwrap_or_default().iter();
    let stored = stored.filter_map(|file| String::from_utf8(STANDARD.decode(string(&file["data"])).ok()?).ok());
    let local = inputs.iter().filter(|file| file.contains("templates/")).filter_map(|file| snapshot.text(file));
    stored.chain(local.map(std::borrow::Cow::into_owned)).collect()
}
