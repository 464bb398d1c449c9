//! Puts a chart into the scratch directory: from the work tree, a release Secret or a download. From there on, all
//! charts are alike.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::archive::is_safe_path;
use super::build::{Build, ChartSource, dependencies};
use super::chart::{Chart, MAX_DEPTH};
use super::download::Download;
use super::helm::is_name_with_version;
use super::schema::SCHEMA;
use super::stored::StoredRelease;
use super::{Output, Renderer, copy, write};
use crate::repository::files::{Snapshot, child};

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
    _copy: Option<TempDir>,
}

impl Unpacked {
    pub(super) fn of_copy(copy: TempDir) -> Result<Self, String> {
        let unpacked = Self::read(copy.path(), copy.path())?;
        Ok(Self { _copy: Some(copy), ..unpacked })
    }

    pub(super) fn of_download(download: &Download) -> Result<Self, String> {
        Self::read(&download.chart, &download.root)
    }

    fn read(directory: &Path, root: &Path) -> Result<Self, String> {
        Ok(Self {
            chart: Chart::read(directory).map_err(|error| format!("a subchart cannot be read: {error}"))?,
            directory: directory.to_owned(),
            root: root.to_owned(),
            is_stored: false,
            incomplete_reason: None,
            _copy: None,
        })
    }
}

impl Renderer {
    /// The chart of a build. The error stands for its render.
    pub(crate) fn chart(
        &self,
        snapshot: Snapshot<'_>,
        source: &ChartSource,
        release: Option<&Value>,
    ) -> Result<Arc<Unpacked>, Output> {
        let stored = StoredRelease::standing_for(source, release);

        let mut hasher = DefaultHasher::new();
        (format!("{source:?}"), stored).hash(&mut hasher);
        for file in &self.inputs(snapshot.files, &Build::of_chart(source.clone())).ordered {
            snapshot.edits.get_key_value(file).hash(&mut hasher);
        }
        self.charts.get_or_compute(hasher.finish(), || self.unpack(snapshot, source, stored).map(Arc::new))
    }

    fn unpack(
        &self,
        snapshot: Snapshot<'_>,
        source: &ChartSource,
        stored: Option<StoredRelease<'_>>,
    ) -> Result<Unpacked, Output> {
        if let Some(stored) = stored {
            return self.unpack_release(snapshot, stored).map_err(Output::unavailable);
        }
        let ChartSource::Local(path) = source else {
            let download = self.tools.download(source).map_err(Output::unavailable)?;
            return Unpacked::of_download(&download).map_err(Output::unavailable);
        };

        let failed = |error: io::Error| Output::failed(&error.into());
        let copy = tempfile::tempdir_in(self.scratch.path()).map_err(failed)?;
        let mut incomplete_reasons = Vec::new();
        self.copy_chart(snapshot, path, copy.path(), 0, &mut incomplete_reasons).map_err(failed)?;

        let unpacked = Unpacked::of_copy(copy).map_err(Output::unavailable)?;
        Ok(Unpacked { incomplete_reason: incomplete_reasons.into_iter().next(), ..unpacked })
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
        let dependencies = dependencies(files, source);
        let is_outdated = |file: &str| dependencies.iter().any(|dependency| dependency.outdates(source, file));
        for file in self.inputs(files, &build).files.iter().filter(|file| !is_outdated(file)) {
            // Offline, schemas are omitted, because Helm would download their remote references.
            let is_skipped = |file: &&str| self.tools.is_offline && file.ends_with(SCHEMA);
            if let Some(relative) = file.strip_prefix(&prefix).filter(|file| !is_skipped(file)) {
                copy(snapshot, file, &to.join(relative))?;
            }
        }
        for dependency in &dependencies {
            let name = &dependency.name;
            let target = to.join("charts").join(name);
            let archive_prefix = format!("{prefix}charts/{name}");
            let is_vendored = |file: &str| is_name_with_version(file, &archive_prefix) && !is_outdated(file);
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
                    let stub = json!({"apiVersion": "v2", "name": name, "version": dependency.lowest_version()});
                    write(&target.join("Chart.yaml"), stub.to_string().as_bytes())?;
                    incomplete_reasons.push(incomplete_reason);
                }
            }
        }
        Ok(())
    }
}
