//! The chart of an installed release. Its Secret has the templates, but no subcharts, and not the chart's address.
//!
//! So the dependencies are downloaded, or else the whole chart from one of the user's repositories. Either may be another
//! chart of the same name and version, and counts only if it renders the installed workloads.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::archive::is_safe_path;
use super::build::{ChartSource, HelmBuild};
use super::helm::sorted_objects;
use super::schema::{SCHEMA, Validation};
use super::unpack::Unpacked;
use super::{Renderer, write};
use crate::repository::files::Snapshot;
use crate::repository::json::{self, items, string};
use crate::repository::prefer::prefer;

/// In an old chart, these also list the disabled dependencies, which the metadata of a release leaves out.
const REQUIREMENTS: [&str; 2] = ["requirements.yaml", "requirements.lock"];

/// It may contain secrets.
#[derive(Clone, Copy, Hash)]
pub(super) struct StoredRelease<'a> {
    chart: &'a Value,
    installed: &'a Value,
}

impl<'a> StoredRelease<'a> {
    /// `None` if the source itself is the better way to the chart.
    pub(super) fn standing_for(source: &ChartSource, release: Option<&'a Value>) -> Option<Self> {
        let release = release.filter(|release| release["chart"]["metadata"].is_object())?;
        let stored = Self { chart: &release["chart"], installed: &release["installed"] };
        let has_templates = stored.chart["templates"].is_array();
        let stands_for_it = match source {
            ChartSource::Local(_) => false,
            ChartSource::Remote { .. } | ChartSource::Git(_) => has_templates && !stored.has_subcharts(),
            ChartSource::Unknown => has_templates || stored.has_subcharts(),
        };
        stands_for_it.then_some(stored)
    }

    fn name(self) -> &'a str {
        string(&self.chart["metadata"]["name"])
    }

    fn version(self) -> &'a str {
        string(&self.chart["metadata"]["version"])
    }

    fn manifest(self) -> &'a str {
        string(&self.installed["manifest"])
    }

    /// A chart need not declare a bundled one.
    fn has_subcharts(self) -> bool {
        !items(&self.chart["metadata"]["dependencies"]).is_empty()
            || self.manifest().contains(&format!("# Source: {}/charts/", self.name()))
    }

    /// The enabled dependencies, with their locked versions. Helm has replaced the name of one that has an alias.
    fn dependencies(self) -> Vec<Value> {
        let enabled = items(&self.chart["metadata"]["dependencies"]);
        let mut dependencies = enabled.to_vec();
        for dependency in &mut dependencies {
            let mut locked = Vec::from_iter(items(&self.chart["lock"]["dependencies"]));
            locked.retain(|entry| entry["name"] == dependency["name"] || dependency["alias"].is_string());
            for field in ["name", "repository", "version"] {
                prefer(&mut locked, |entry| entry[field] == dependency[field]);
            }
            prefer(&mut locked, |entry| enabled.iter().all(|other| other["name"] != entry["name"]));

            if let Some(entry) = locked.first() {
                dependency["name"] = entry["name"].clone();
                dependency["version"] = entry["version"].clone();
            }
        }
        dependencies
    }

    fn write(self, to: &Path, with_schema: bool) -> io::Result<()> {
        let mut metadata = self.chart["metadata"].clone();
        metadata["dependencies"] = self.dependencies().into();
        write(&to.join("Chart.yaml"), metadata.to_string().as_bytes())?;
        write(&to.join("values.yaml"), self.chart["values"].to_string().as_bytes())?;
        if with_schema && self.chart["schema"].is_string() {
            write(&to.join(SCHEMA), &decode(&self.chart["schema"]))?;
        }

        for file in items(&self.chart["templates"]).iter().chain(items(&self.chart["files"])) {
            let name = string(&file["name"]);
            if is_safe_path(name) && !REQUIREMENTS.contains(&name) {
                write(&to.join(name), &decode(&file["data"]))?;
            }
        }
        Ok(())
    }

    fn has_templates_of(self, directory: &Path) -> bool {
        items(&self.chart["templates"]).iter().all(|file| {
            let name = string(&file["name"]);
            is_safe_path(name) && std::fs::read(directory.join(name)).is_ok_and(|bytes| bytes == decode(&file["data"]))
        })
    }
}

fn decode(data: &Value) -> Vec<u8> {
    STANDARD.decode(string(data)).unwrap_or_default()
}

/// What two renders of a workload must agree on. Other fields may be random, or come from a scope in the cluster.
fn essentials(workload: &Value) -> Value {
    let containers = json::containers(workload).map(|(_, one)| json!([one["name"], one["image"], one["resources"]]));
    json!([workload["kind"], json::name(workload), containers.collect::<Value>()])
}

/// The name of a Job may have the revision or the time.
fn is_lasting_workload(object: &Value) -> bool {
    object["kind"] != "Job" && json::containers(object).next().is_some()
}

impl Renderer {
    /// The error is the cause, with the next step.
    pub(super) fn unpack_release(&self, snapshot: Snapshot<'_>, stored: StoredRelease<'_>) -> Result<Unpacked, String> {
        let assembled = self.assemble(stored);
        if !stored.has_subcharts() {
            return assembled;
        }
        let cause = match assembled.and_then(|unpacked| self.if_installed(snapshot, stored, unpacked)) {
            Ok(unpacked) => return Ok(unpacked),
            Err(cause) => cause,
        };

        self.find_whole(snapshot, stored, cause).or_else(|reason| {
            // A chart that declares no dependency usually renders its own workloads without its bundled subcharts.
            let own_part = stored.dependencies().is_empty().then(|| self.assemble(stored).ok()).flatten();
            let Some(mut own_part) = own_part else { return Err(reason) };
            own_part.incomplete_reason = Some(reason);
            Ok(own_part)
        })
    }

    /// Searches the user's repositories. `cause` is why the stored chart does not do.
    fn find_whole(&self, snapshot: Snapshot<'_>, stored: StoredRelease<'_>, cause: String) -> Result<Unpacked, String> {
        let chart = format!("chart {} {}", stored.name(), stored.version());
        if self.tools.is_offline {
            return Err(format!("the release lacks the subcharts of {chart}, and --offline is set"));
        }
        let mut causes = vec![cause];
        for repository in self.tools.repositories_with(self.scratch.path(), stored.name()) {
            match self.download_whole(stored, &repository).and_then(|whole| self.if_installed(snapshot, stored, whole))
            {
                Ok(unpacked) => return Ok(unpacked),
                Err(cause) => causes.push(format!("in your repository {repository}: {cause}")),
            }
        }
        if causes.len() == 1 {
            causes.push(
                "none of your Helm repositories has the chart: run `helm repo add` for its own, or `helm repo update`"
                    .to_owned(),
            );
        }
        Err(format!("the release lacks the subcharts of {chart}: {}", causes.join("; ")))
    }

    /// The stored chart with its dependencies.
    fn assemble(&self, stored: StoredRelease<'_>) -> Result<Unpacked, String> {
        let copy = tempfile::tempdir_in(self.scratch.path()).map_err(|error| cannot_write(&error))?;
        stored.write(copy.path(), !self.tools.is_offline).map_err(|error| cannot_write(&error))?;

        let mut sources = Vec::new();
        for dependency in stored.dependencies() {
            let [repository, name, version] =
                ["repository", "name", "version"].map(|field| string(&dependency[field]).to_owned());
            if repository.is_empty() || repository.starts_with("file://") {
                return Err(format!("{name} is bundled with it"));
            }
            sources.push(ChartSource::Remote { repository, name, version });
        }
        sources.sort();
        sources.dedup();

        for (index, source) in sources.iter().enumerate() {
            let archive = std::fs::read(self.tools.download(source)?.archive);
            let target = copy.path().join(format!("charts/{index}.tgz"));
            archive.and_then(|bytes| write(&target, &bytes)).map_err(|error| cannot_write(&error))?;
        }
        let mut unpacked = Unpacked::of_copy(copy)?;
        unpacked.is_stored = true;
        Ok(unpacked)
    }

    fn download_whole(&self, stored: StoredRelease<'_>, repository: &str) -> Result<Unpacked, String> {
        let download = self.tools.download(&ChartSource::Remote {
            repository: format!("@{repository}"),
            name: stored.name().to_owned(),
            version: stored.version().to_owned(),
        })?;
        if !stored.has_templates_of(&download.chart) {
            return Err("that version has other templates".to_owned());
        }
        Unpacked::of_download(&download)
    }

    /// Returns the chart if it renders the release's workloads from the release's values.
    fn if_installed(
        &self,
        snapshot: Snapshot<'_>,
        stored: StoredRelease<'_>,
        unpacked: Unpacked,
    ) -> Result<Unpacked, String> {
        let build = HelmBuild {
            release_name: string(&stored.installed["name"]).to_owned(),
            namespace: string(&stored.installed["namespace"]).to_owned(),
            values: stored.installed["values"].clone(),
            ..HelmBuild::default()
        };
        let text = self.run_template(snapshot, &build, None, &unpacked, Validation::Skip);
        let rendered = sorted_objects(&text.map_err(|error| error.to_string())?);
        let rendered = rendered.iter().map(essentials).collect::<Vec<_>>();

        for workload in sorted_objects(stored.manifest()).into_iter().filter(is_lasting_workload) {
            let installed = essentials(&workload);
            if !rendered.iter().any(|one| json::differences(one, &installed).is_empty()) {
                let kind = string(&workload["kind"]);
                return Err(format!(
                    "what is available does not render the installed {kind} {}",
                    json::name(&workload)
                ));
            }
        }
        Ok(unpacked)
    }
}

fn cannot_write(error: &io::Error) -> String {
    format!("cannot render: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_has_the_version_and_the_name_behind_an_alias() {
        let enabled =
            json!([{"name": "common", "version": "2.x"}, {"name": "cache", "alias": "cache", "version": "*"}]);
        let locked = json!([{"name": "common", "version": "2.3.0"}, {"name": "redis", "version": "7.0.1"}]);
        let chart = json!({"metadata": {"dependencies": enabled}, "lock": {"dependencies": locked}});

        assert_eq!(
            Value::from(StoredRelease { chart: &chart, installed: &Value::Null }.dependencies()),
            json!([{"name": "common", "version": "2.3.0"}, {"name": "redis", "alias": "cache", "version": "7.0.1"}])
        );
    }
}
