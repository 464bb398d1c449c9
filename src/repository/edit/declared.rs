//! The other environments that `.kapr.yaml` declares, and those that may be missing from it.

use super::environments::{Affected, InUse};
use super::verify::Verifier;
use crate::repository::config::{ReleaseEntry, RepositoryConfig};
use crate::repository::discovery::declaration::own_layer;
use crate::repository::files::Snapshot;
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::saved::{is_cluster, is_release};

impl Verifier<'_> {
    /// The declared releases that an edit of `file` changes or may change.
    pub(super) fn affected_declarations(&self, file: &str, new_tree: Snapshot<'_>) -> Vec<Affected> {
        let Build::Helm(own) = &self.selected.resolved.leaf else { return Vec::new() };
        let mut affected = Vec::new();
        for entry in self.other_declarations() {
            // One file alone does not say which keys its release reads.
            let is_only_file = entry.chart.is_none() && entry.values_files.len() == 1;
            let has_own_name = entry.name == own.release_name;
            if is_only_file && !has_own_name {
                continue;
            }

            let build = Build::Helm(HelmBuild {
                chart: entry.declared().chart_source().or(has_own_name.then(|| own.chart.clone())).unwrap_or_default(),
                release_name: entry.name.clone(),
                namespace: entry.namespace.clone().unwrap_or_else(|| own.namespace.clone()),
                files: entry.values_files.clone(),
                ..HelmBuild::default()
            });
            let reads_new_file = !new_tree.files.has(file) && entry.values_files.iter().any(|layer| layer == file);
            let comparison =
                if reads_new_file { Ok(true) } else { self.build_differs(&build, &build, new_tree, &[file].into()) };
            let usage =
                if is_only_file && is_release(self.lookup.subject, &entry) { InUse::Unlikely } else { InUse::Yes };
            if comparison != Ok(false) {
                affected.push(Affected {
                    unrendered_reason: comparison.err(),
                    usage,
                    ..Affected::certainly(file, entry.label())
                });
            }
        }

        // Only the last file is known to be this environment's.
        let is_lower_layer = self.lookup.naming.declares(own)
            && own_layer(self.lookup.subject, self.lookup.snapshot, self.lookup.naming, own)
                .is_some_and(|last| last != file);
        if is_lower_layer {
            affected.push(Affected::certainly(file, "any other environment that reads it".to_owned()));
        }
        affected
    }

    fn other_declarations(&self) -> Vec<ReleaseEntry> {
        let lookup = &self.lookup;
        let mut entries = RepositoryConfig::of(lookup.snapshot).unwrap_or_default().releases;
        entries.retain(|entry| {
            let is_elsewhere =
                lookup.subject.live.knows_cluster() && !is_cluster(lookup.subject, entry.cluster.as_ref());
            is_elsewhere || !is_release(lookup.subject, entry)
        });
        entries
    }
}
