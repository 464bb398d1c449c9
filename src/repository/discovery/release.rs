//! Comparison of values files with the values of an installed Helm release. Helm stores only the merged values, and not
//! the files and `--set` flags that they came from.

use serde_json::Value;

use super::evidence::{contradictions, is_resource, is_volatile};
use crate::manifest::path::Segment;
use crate::repository::files::Snapshot;
use crate::repository::json::{self, JsonPath, leaves};

#[derive(Clone, Copy)]
pub struct InstalledValues<'a> {
    pub snapshot: Snapshot<'a>,
    /// The merged user-supplied values. They may contain secrets.
    pub config: &'a Value,
}

impl<'a> InstalledValues<'a> {
    /// The paths of the values that can identify an environment.
    fn stable_paths(&self) -> Vec<JsonPath> {
        leaves(self.config).into_keys().filter(|path| !is_volatile(path)).collect()
    }

    /// Whether `values` and the release agree on everything but volatile fields.
    pub fn matches(&self, values: &Value) -> bool {
        contradictions(values, self.config) == 0
            && self.stable_paths().iter().all(|path| !json::get(values, path).is_null())
    }

    /// The files that may be the release's only values file.
    pub fn matching_files(&self) -> Vec<&'a str> {
        let (stable, all) = (self.stable_paths(), leaves(self.config).into_keys().collect::<Vec<_>>());
        let required = if stable.is_empty() { &all } else { &stable };
        let overlaps = |values: &Value| required.iter().any(|path| !json::get(values, path).is_null());
        self.files(required, |values| overlaps(values) && self.matches(values))
    }

    /// Whether `values` match only because every installed value is volatile, as any environment's file would.
    pub fn is_weak_match(&self, values: &Value) -> bool {
        let differs =
            |(path, value): (&JsonPath, &&Value)| !is_resource(path) && json::get(self.config, path) != *value;
        self.stable_paths().is_empty() && leaves(values).iter().any(differs)
    }

    /// A file that supplies an installed value that `values` lack.
    pub fn other_layer(&self, values: &Value) -> Option<&'a str> {
        let missing = leaves(self.config).into_keys().filter(|path| json::get(values, path).is_null());
        self.supplier(&missing.collect::<Vec<_>>())
    }

    /// A file that is consistent with the release and has its value at one of the paths.
    pub fn supplier(&self, paths: &[JsonPath]) -> Option<&'a str> {
        let supplies = |values: &Value, path: &[Segment]| {
            !json::get(values, path).is_null() && json::get(values, path) == json::get(self.config, path)
        };
        let is_supplier = |values: &Value| {
            contradictions(values, self.config) == 0 && paths.iter().any(|path| supplies(values, path))
        };
        self.files(paths, is_supplier).first().copied()
    }

    /// The values files with a document that satisfies `is_wanted`. Only those that mention one of `paths` are parsed.
    fn files(&self, paths: &[JsonPath], is_wanted: impl Fn(&Value) -> bool) -> Vec<&'a str> {
        let files = self.snapshot.files;
        let mentions = |text: &str, path: &[Segment]| {
            path.iter().all(|segment| !matches!(segment, Segment::Key(key) if !text.contains(key.as_str())))
        };
        let texts = files.texts().filter(|(_, text)| paths.iter().any(|path| mentions(text, path)));
        let candidates = texts.filter(|(file, text)| !is_manifest(text) && !files.is_default_values(file));
        candidates.map(|(file, _)| file).filter(|file| self.snapshot.documents(file).iter().any(&is_wanted)).collect()
    }
}

/// Whether a YAML text holds Kubernetes objects, as opposed to Helm values.
pub fn is_manifest(text: &str) -> bool {
    ["apiVersion:", "kind:", "metadata:"].iter().all(|key| text.lines().any(|line| line.starts_with(key)))
}
