//! The files that `helm.valueFiles` and `helm.fileParameters` of an Argo CD Application name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::Value;

use super::glob::{Glob, Wildcards};
use super::owner::{SourceResolver, application_sources};
use crate::repository::files::{Edits, Files, Snapshot, folder, join};
use crate::repository::json::{self, items, string};
use crate::repository::render::build::{ChartSource, ChartValuesFile, WILDCARDS};

static VARIABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$\$|\$\{[A-Za-z0-9_]+\}|\$[A-Za-z0-9_]+").expect("the pattern is valid"));

/// One source of an Application.
#[derive(Clone, Copy)]
pub(super) struct ArgoSource<'a> {
    pub resolver: &'a SourceResolver,
    pub files: &'a Files,
    pub owner: &'a Value,
    pub source: &'a Value,
}

/// See the fields of the same names in `HelmBuild`.
#[derive(Default)]
pub(super) struct ValuesFiles {
    pub files: Vec<String>,
    pub chart_files: Vec<ChartValuesFile>,
}

/// The `--set-file` values.
#[derive(Default)]
pub(super) struct FileParameters {
    pub read: BTreeMap<String, Value>,
    /// The names of those whose files are not in the work tree.
    pub unread: Vec<String>,
}

#[derive(PartialEq)]
enum Location {
    WorkTree(String),
    /// With a chart from outside the work tree.
    Chart(String),
    /// A URL, or a file in another repository.
    External(String),
}

impl ArgoSource<'_> {
    pub(super) fn values_files(&self, chart: &ChartSource) -> ValuesFiles {
        let entries = items(&self.source["helm"]["valueFiles"]);
        let locations = entries.iter().filter_map(|entry| self.locate(string(entry), chart)).collect::<Vec<_>>();

        let mut found = ValuesFiles::default();
        for location in &locations {
            match location {
                Location::WorkTree(pattern) if pattern.contains(WILDCARDS) && !self.files.has(pattern) => {
                    let mut matches = matching_files(self.files, pattern);
                    // A file that has an entry of its own takes the position of that entry.
                    matches.retain(|file| !locations.contains(&Location::WorkTree(file.clone())));
                    matches.retain(|file| !found.files.contains(file));
                    found.files.extend(matches);
                }
                Location::WorkTree(file) | Location::External(file) => found.files.push(file.clone()),
                Location::Chart(path) => {
                    found.chart_files.push(ChartValuesFile { path: path.clone(), position: found.files.len() });
                }
            }
        }
        found
    }

    pub(super) fn file_parameters(&self, chart: &ChartSource) -> FileParameters {
        let snapshot = Snapshot { files: self.files, edits: &Edits::new() };
        let mut parameters = FileParameters::default();
        for parameter in items(&self.source["helm"]["fileParameters"]) {
            let name = string(&parameter["name"]).to_owned();
            if let Some(Location::WorkTree(file)) = self.locate(string(&parameter["path"]), chart)
                && let Some(text) = snapshot.text(&file)
            {
                parameters.read.insert(name, text.into());
            } else {
                parameters.unread.push(name);
            }
        }
        parameters
    }

    fn locate(&self, entry: &str, chart: &ChartSource) -> Option<Location> {
        let path = self.with_variables(entry);
        if let Some((name, below)) = path.strip_prefix('$').and_then(|path| path.split_once('/')) {
            let referenced = application_sources(self.owner).iter().find(|source| source["ref"] == name);
            let is_own = referenced.is_some_and(|source| !self.resolver.is_unrelated_repository(&source["repoURL"]));
            return if is_own { join("", below).map(Location::WorkTree) } else { Some(Location::External(path)) };
        }

        let is_from_root = path.starts_with('/');
        match chart {
            ChartSource::Git(chart) => join(if is_from_root { "" } else { &chart.path }, &path).map(Location::Chart),
            _ if path.contains("://") => Some(Location::External(path)),
            ChartSource::Remote { .. } => join("", &path).map(Location::Chart),
            _ if is_from_root => join("", &path).map(Location::WorkTree),
            ChartSource::Local(directory) => join(directory, &path).map(Location::WorkTree),
            ChartSource::Unknown => None,
        }
    }

    /// Substitutes those variables of the build environment that follow from the Application.
    fn with_variables(&self, text: &str) -> String {
        if !text.contains('$') {
            return text.to_owned();
        }
        let replaced = VARIABLE.replace_all(text, |found: &Captures<'_>| {
            self.variable(found[0][1..].trim_matches(['{', '}'])).unwrap_or(&found[0]).to_owned()
        });
        replaced.into_owned()
    }

    fn variable(&self, name: &str) -> Option<&str> {
        match name {
            "$" => Some("$"),
            "ARGOCD_APP_NAME" => Some(json::name(self.owner)),
            "ARGOCD_APP_NAMESPACE" => self.owner["spec"]["destination"]["namespace"].as_str(),
            "ARGOCD_APP_PROJECT_NAME" => self.owner["spec"]["project"].as_str(),
            "ARGOCD_APP_SOURCE_PATH" => self.source["path"].as_str(),
            "ARGOCD_APP_SOURCE_TARGET_REVISION" => self.source["targetRevision"].as_str(),
            _ => None,
        }
    }
}

/// In Argo CD's order: by name, and the files of a directory before those of its subdirectories.
fn matching_files(files: &Files, pattern: &str) -> Vec<String> {
    let glob = Glob::new(pattern, Wildcards::StayInDirectory);
    let literal = pattern.split(|next| WILDCARDS.contains(&next) || next == '{').next().unwrap_or_default();
    let matching = files.under(folder(literal)).filter(|file| glob.matches(file));
    let by_directory = matching.map(|file| (folder(file).split('/').collect::<Vec<_>>(), file));
    by_directory.collect::<BTreeSet<_>>().into_iter().map(|(_, file)| file.to_owned()).collect()
}
