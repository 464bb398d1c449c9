//! Puts a chart into the scratch directory: from the work tree, a release Secret or a download. From there on, all
//! charts are alike.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::archive::is_safe_path;
use super::build::{Build, ChartSource, dependencies};
use super::chart::{Chart, MAX_DEPTH};
use super::helm::is_name_with_version;
use super::schema::SCHEMA;
use super::{Output, Renderer, copy, write};
use crate::repository::files::{Snapshot, child};
use crate::repository::json::{items, string};

#[derive(Debug)]
pub(crate) struct Unpacked {
    pub chart: Chart,
    pub(super) directory: PathBuf,
    /// The directory that the paths of `HelmBuild::chart_files` start from.
    pub(super) root: PathBuf,
    /// It comes from the Secret of a release, and has the values of `HelmBuild::chart_files` in its defaults.
    pub(super) is_stored: bool,
    /// Why a dependency is missing.
    pub(super) incomplete_reason: Option<String>,
    /// Removes a copy when it is dropped. A download stays for the whole command.
    _copy: TempDir,
}

impl Renderer {
    /// The chart of a build. The error stands for its render.
    pub(crate) fn chart(
        &self,
        snapshot: Snapshot<'_>,
        source: &ChartSource,
        release: Option<&Value>,
    ) -> Result<Arc<Unpacked>, Output> {
        let stored = stored_chart(source, release);

        let mut hasher = DefaultHasher::new();
        (format!("{source:?}"), stored).hash(&mut hasher);
        for file in &self.inputs(snapshot.files, &Build::of_chart(source.clone())).ordered {
            snapshot.edits.get_key_value(file).hash(&mut hasher);
        }
        self.charts.get_or_compute(hasher.finish(), || self.unpack(snapshot, source, stored).map(Arc::new))
    }

    fn unpack(&self, snapshot: Snapshot<'_>, source: &ChartSource, stored: Option<&Value>) -> Result<Unpacked, Output> {
        let failed = |error: io::Error| Output::failed(&error.into());
        let copy = tempfile::tempdir_in(self.scratch.path()).map_err(failed)?;
        let mut root = copy.path().to_owned();
        let mut directory = root.clone();
        let mut incomplete_reasons = Vec::new();

        match (source, stored) {
            (ChartSource::Local(path), _) => {
                self.copy_chart(snapshot, path, &directory, 0, &mut incomplete_reasons).map_err(failed)?;
            }
            (_, Some(stored)) => write_stored(stored, &directory, !self.tools.is_offline).map_err(failed)?,
            (_, None) => {
                let download = self.tools.download(source).map_err(Output::unavailable)?;
                root = download.root;
                directory = download.chart;
            }
        }

        let chart = Chart::read(&directory);
        let chart = chart.map_err(|error| Output::unavailable(format!("a subchart cannot be read: {error}")))?;
        let incomplete_reason = incomplete_reasons.into_iter().next();
        Ok(Unpacked { chart, directory, root, is_stored: stored.is_some(), incomplete_reason, _copy: copy })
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
        let build = Build::of_chart(ChartSource::Local(source.to_owned()));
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
            match self.tools.download(&dependency.source) {
                // It stays packed, as after `helm dependency build`, so that the parent's `.helmignore` does not apply.
                Ok(download) => write(&to.join(format!("charts/{name}.tgz")), &std::fs::read(download.archive)?)?,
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

/// The chart of the installed release, if it can stand for the source. A release does not store subcharts.
fn stored_chart<'a>(source: &ChartSource, release: Option<&'a Value>) -> Option<&'a Value> {
    let chart = &release?["chart"];
    let is_whole = chart["templates"].is_array() && items(&chart["metadata"]["dependencies"]).is_empty();
    let is_in_work_tree = matches!(source, ChartSource::Local(_));
    (is_whole && !is_in_work_tree).then_some(chart)
}

/// The lowest version that a dependency allows, for its stub. Helm drops an aliased dependency outside its range.
fn lowest_version(source: &ChartSource) -> String {
    let ChartSource::Remote { version, .. } = source else { return "0.0.0".to_owned() };
    let first = version.trim_start_matches(['^', '~', '>', '=', ' ']).split([' ', ',']).next().unwrap_or_default();
    if first.is_empty() { "0.0.0".to_owned() } else { first.replace(".x", ".0").replace('*', "0") }
}

/// Writes the chart of a stored release as a directory.
fn write_stored(chart: &Value, to: &Path, with_schema: bool) -> io::Result<()> {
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
