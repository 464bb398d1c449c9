//! Manifests whose names do not end in `.yaml`, such as a `web.tmpl` that a pipeline passes through `sed`.
//!
//! kapr does not search for them. It reads one if the user names it, or if a branch changes CPU or memory in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::config::{CONFIG_FILE, RepositoryConfig};
use super::files::{is_documentation, is_yaml};
use super::git::Git;

#[derive(Clone, Default, Debug)]
pub(crate) struct OtherManifests {
    /// By `--file` or `.kapr.yaml`.
    pub named: BTreeSet<String>,
    /// These count only if no other file defines their workloads.
    pub changed: BTreeSet<String>,
}

impl OtherManifests {
    /// Whether a file is parsed as YAML.
    pub(crate) fn parses(&self, file: &str) -> bool {
        is_yaml(file) || self.named.contains(file) || self.changed.contains(file)
    }
}

impl Git {
    /// See [`OtherManifests::parses`].
    pub(crate) fn is_manifest(&self, file: &str) -> bool {
        self.other_manifests.parses(file)
    }

    /// Also reads the files of `.kapr.yaml`, and those that the checked-out branch changes.
    pub(crate) async fn with_manifests_of_branch(self) -> Self {
        let config = self.read(CONFIG_FILE).and_then(|text| RepositoryConfig::read(&text).ok()).unwrap_or_default();
        let git = self.with_named_manifests(config.overlays.into_iter().map(|entry| entry.path));

        let Some(deployed) = git.known_default().await else { return git };
        let Ok(Some(base)) = git.merge_base(&deployed.commit, "HEAD").await else { return git };
        git.with_manifests_changed_in(&base, "HEAD").await
    }

    pub(crate) fn with_named_manifests(mut self, files: impl IntoIterator<Item = String>) -> Self {
        Arc::make_mut(&mut self.other_manifests).named.extend(files.into_iter().filter(|file| !is_yaml(file)));
        self
    }

    pub(crate) async fn with_manifests_changed_in(mut self, from: &str, to: &str) -> Self {
        let changed = self.changed_resource_files(from, to).await.unwrap_or_default();
        let others = changed.into_iter().filter(|file| !is_yaml(file) && !is_documentation(file));
        Arc::make_mut(&mut self.other_manifests).changed.extend(others);
        self
    }
}
