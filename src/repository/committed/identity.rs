//! What ties a live workload to the source that was found for it.

use std::collections::BTreeSet;

use super::{CommitFiles, SourceQuery};
use crate::repository::error::PlacementError;
use crate::repository::identify::names_namespace;

impl CommitFiles {
    /// Whether the commit may have a source of the workload, for which nothing but the kind and name speaks.
    pub(crate) fn matches_only_by_name(&self, query: &SourceQuery) -> bool {
        let is_declared = query.options.naming.names_chart();
        if is_declared
            || query.live.release_name().is_some()
            || !self.subject(query).chain().pipelines(self.snapshot()).is_empty()
        {
            return false;
        }

        match self.identify(query) {
            Ok(source) => !names_namespace(&source),
            Err(PlacementError::UnknownSource(question)) => !question.names_namespace(),
            Err(error) => !matches!(error, PlacementError::Absent { .. } | PlacementError::NotRead { .. }),
        }
    }

    /// The manifests of its source that have its kind and name, or else all files of its chart.
    pub(crate) fn defining_files(&self, query: &SourceQuery) -> Option<BTreeSet<String>> {
        let inputs = self.catalog.inputs(&self.identify(query).ok()?.resolved.leaf).files.clone();
        let manifests =
            &self.subject(query).definitions().into_iter().map(str::to_owned).collect::<BTreeSet<_>>() & &inputs;
        Some(if manifests.is_empty() { inputs } else { manifests })
    }

    /// The namespaces that the workload's own is declared to follow.
    pub(crate) fn leaders(&self, query: &SourceQuery) -> BTreeSet<String> {
        let config = query.options.naming.config(self.snapshot()).unwrap_or_default();
        config.leaders(&query.workload.namespace, &query.live).flatten().map(str::to_owned).collect()
    }

    /// A release whose values come from `--set` has no source, but a deploy of its chart may still reach it.
    pub(crate) fn has_chart_of(&self, query: &SourceQuery) -> bool {
        query.live.release_name().is_some() && !self.subject(query).local_charts().is_empty()
    }
}
