//! `.kapr.yaml` at the root of a repository, where `commit` saves `--values-file` and `--values-path` for later runs.
//!
//! An entry of `.kapr.yaml` identifies its cluster by the UID of `kube-system`, or by that of the workload if
//! `kube-system` is not readable. An older entry without a cluster is used only if the cluster does not point
//! elsewhere.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::live::LiveSource;
use crate::core::model::workload::WorkloadRef;
use crate::manifest::layout::Layout;
use crate::source::diagnostic::InputError;
use crate::source::invisible::has_cr_only_line_ends;
use crate::source::text::documents;

pub(crate) const CONFIG_FILE: &str = ".kapr.yaml";

const HEADER: &str = "# The Helm values that `kubectl kapr commit` edits in each environment.\n";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RepositoryConfig {
    /// Sorted by namespace, workload and environment.
    #[serde(default)]
    pub charts: Vec<ChartEntry>,
}

/// The location of a workload's Helm values in one environment, which `cluster` and `owner` identify.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ChartEntry {
    pub namespace: String,
    /// The workload, such as `deployment/web`.
    pub workload: String,
    /// The UID of the `kube-system` namespace or, if that is not readable, of the workload. Older entries have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The Argo CD or Flux owner, such as `Application web-prod`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Relative to the root of the repository.
    pub values_file: String,
    /// The path of each container's resources in `values_file`, such as `web.resources`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values_paths: BTreeMap<String, String>,
}

impl RepositoryConfig {
    pub(crate) fn read(text: &str) -> Result<Self, InputError> {
        // With such line ends, the whole file would count as part of its first comment.
        let text = if has_cr_only_line_ends(text) { text.replace('\r', "\n") } else { text.to_owned() };
        let Some(document) = documents(&text).first().copied() else { return Ok(Self::default()) };
        document.read().map_err(|error| document.explain(error))
    }

    /// The entry for the workload and environment of `key`, or else one for the workload without an environment.
    pub(crate) fn find_entry(&self, key: &ChartEntry) -> Option<&ChartEntry> {
        let exact = self.charts.iter().find(|chart| chart.id() == key.id());
        exact.or_else(|| self.charts.iter().find(|chart| chart.is_unscoped_entry_for(key)))
    }

    /// The text of the file with this entry added or replaced. It also replaces an entry without an environment that
    /// has the same values file.
    pub(crate) fn into_text_with_entry(mut self, chart: ChartEntry, layout: Layout) -> String {
        let is_superseded =
            |known: &ChartEntry| known.is_unscoped_entry_for(&chart) && known.values_file == chart.values_file;
        self.charts.retain(|known| known.id() != chart.id() && !is_superseded(known));
        self.charts.push(chart);
        self.charts.sort_by(|left, right| left.id().cmp(&right.id()));
        let text = serde_saphyr::to_string(&self).expect("lists and maps of strings always serialize");
        // Every line but the first belongs to the list.
        let indented = text.trim_end().replace('\n', &format!("\n{}", " ".repeat(layout.list_indent)));
        format!("{HEADER}{indented}\n").replace('\n', layout.newline)
    }
}

impl ChartEntry {
    /// An entry that only identifies a live workload.
    pub(crate) fn key(workload: &WorkloadRef, live: &LiveSource) -> Self {
        Self {
            namespace: workload.namespace.clone(),
            workload: workload.to_string(),
            cluster: Some(live.cluster.clone()),
            owner: live.owner().map(|owner| owner.to_string()),
            ..Self::default()
        }
    }

    fn id(&self) -> (&str, &str, Option<&str>, Option<&str>) {
        (&self.namespace, &self.workload, self.cluster.as_deref(), self.owner.as_deref())
    }

    /// Whether this entry is for the workload of `key` and names no environment.
    fn is_unscoped_entry_for(&self, key: &Self) -> bool {
        self.id() == (&key.namespace, &key.workload, None, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Values.\ncharts:\n- namespace: shop\n  workload: deployment/web\n  valuesFile: values.yaml\n";

    #[test]
    fn cr_only_line_ends_lose_no_entry() {
        assert_eq!(RepositoryConfig::read(&TEXT.replace('\n', "\r")).unwrap().charts.len(), 1);
    }

    #[test]
    fn a_no_break_space_is_named() {
        let error = RepositoryConfig::read(&TEXT.replace("workload: ", "workload:\u{a0}")).unwrap_err();
        assert!(error.text.contains("line 4 has a no-break space"), "{}", error.text);
    }
}
