//! `.kapr.yaml` at the root of a repository, where `commit` saves the flags that name a source, for later runs.
//!
//! An entry identifies its cluster by the UID of `kube-system`, and by those of its namespaces for a user who may read only
//! these. Either may match. If neither is readable, the workload's UID stands in for that of `kube-system`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::PlacementError;
use super::files::{Snapshot, join};
use super::identify::answer::NAME;
use super::json::{items, key};
use super::live::LiveSource;
use super::site::Sited as _;
use crate::core::base::quote::quote;
use crate::core::model::workload::WorkloadRef;
use crate::manifest::layout::Layout;
use crate::manifest::path::{self, Segment};
use crate::manifest::tree;
use crate::source::diagnostic::InputError;
use crate::source::invisible::has_cr_only_line_ends;
use crate::source::text::documents;

pub(crate) const CONFIG_FILE: &str = ".kapr.yaml";

const HEADER: &str = "# The Helm values that `kubectl kapr commit` edits in each environment.\n";
const HEADER_WITH_OVERLAYS: &str = "# The sources that `kubectl kapr commit` edits in each environment.\n";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RepositoryConfig {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub charts: Vec<ChartEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<ReleaseEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub helmfiles: Vec<HelmfileEntry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overlays: Vec<OverlayEntry>,
}

/// The chart and the values files of a release in one cluster. Paths are relative to the root of the repository.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ReleaseEntry {
    /// That of the Helm release, or of the Argo CD Application. `{name}` stands for any in the namespace.
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(default, rename = "namespaceUIDs", skip_serializing_if = "Vec::is_empty")]
    pub namespace_uids: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub following_namespaces: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chart: Option<String>,
    /// Lowest precedence first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values_files: Vec<String>,
}

/// The environment in which the helmfiles deploy to one cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct HelmfileEntry {
    pub environment: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(default, rename = "namespaceUIDs", skip_serializing_if = "Vec::is_empty")]
    pub namespace_uids: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub following_namespaces: Vec<String>,
    /// The user has confirmed that the source serves only this environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

/// What `--file` has chosen for a workload in one cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct OverlayEntry {
    pub namespace: String,
    /// Such as `deployment/web`. An entry without one is for any workload of the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(default, rename = "namespaceUIDs", skip_serializing_if = "Vec::is_empty")]
    pub namespace_uids: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub following_namespaces: Vec<String>,
    /// Relative to the root of the repository.
    pub path: String,
    /// The user has confirmed that the source serves only this environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
}

impl OverlayEntry {
    fn is_for_same_workload(&self, other: &Self) -> bool {
        self.namespace == other.namespace && self.workload == other.workload && self.site() == other.site()
    }
}

impl ReleaseEntry {
    fn is_for_same_release(&self, other: &Self) -> bool {
        self.name == other.name && self.namespace == other.namespace && self.site() == other.site()
    }

    pub(crate) fn is_pattern(&self) -> bool {
        self.name == NAME
    }

    pub(crate) fn qualified_name(&self) -> String {
        self.namespace.as_ref().map_or_else(|| self.name.clone(), |namespace| format!("{namespace}/{}", self.name))
    }

    pub(crate) fn label(&self) -> String {
        let cluster = self.cluster.as_ref().map_or_else(String::new, |cluster| format!(" in cluster {cluster}"));
        format!("release {}{cluster} ({CONFIG_FILE})", self.qualified_name())
    }

    /// Checks the entry, and normalizes its paths.
    fn validate(&mut self, text: &str) -> Result<(), InputError> {
        if self.chart.is_none() && self.values_files.is_empty() {
            return Err(error_at(text, &self.name, "a release needs a chart or valuesFiles"));
        }
        if self.is_pattern() && self.namespace.is_none() {
            return Err(error_at(text, &self.name, "a pattern needs a namespace"));
        }
        self.chart.iter_mut().chain(&mut self.values_files).try_for_each(|path| normalize_path(path, text))
    }
}

fn normalize_path(path: &mut String, text: &str) -> Result<(), InputError> {
    if path.contains([':', '\\']) {
        return Err(error_at(
            text,
            path,
            &format!("a path must have no colon and no backslash; rename {}", quote(path)),
        ));
    }

    let is_relative = !path.starts_with(['/', '~']);
    let is_in_git_directory = path.split('/').any(|name| name.eq_ignore_ascii_case(".git"));
    let Some(inside) = join("", path).filter(|_| is_relative && !is_in_git_directory) else {
        return Err(error_at(text, path, "a path must start at the root of the repository, and stay inside it"));
    };

    *path = if inside.is_empty() { ".".to_owned() } else { inside };
    Ok(())
}

/// An error at the last line that has this value.
pub(super) fn error_at(text: &str, value: &str, message: &str) -> InputError {
    let lines = text.lines().collect::<Vec<_>>();
    let as_word =
        lines.iter().rposition(|line| line.split([' ', ',', '[', ']', '}', '"', '\'']).any(|word| word == value));
    let index = as_word.or_else(|| lines.iter().rposition(|line| line.contains(value)));
    InputError::at_line(index.unwrap_or_default() + 1, message)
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
    #[serde(default, rename = "namespaceUIDs", skip_serializing_if = "Vec::is_empty")]
    pub namespace_uids: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub following_namespaces: Vec<String>,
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
    pub(super) fn of(snapshot: Snapshot<'_>) -> Result<Self, PlacementError> {
        let text = snapshot.masked_text(CONFIG_FILE);
        let read = || Self::read(&text).map_err(|error| PlacementError::uneditable(error, CONFIG_FILE));
        snapshot.files.configs.get_or_compute(text.to_string(), read)
    }

    pub(crate) fn read(text: &str) -> Result<Self, InputError> {
        // With such line ends, the whole file would count as part of its first comment.
        let text = if has_cr_only_line_ends(text) { text.replace('\r', "\n") } else { text.to_owned() };
        let Some(document) = documents(&text).first().copied() else { return Ok(Self::default()) };
        let mut config: Self = document.read().map_err(|error| document.explain(error))?;

        for index in 0..config.releases.len() {
            config.releases[index].validate(&text)?;
            let entry = &config.releases[index];
            if !entry.is_pattern() && config.releases[..index].iter().any(|earlier| earlier.is_for_same_release(entry))
            {
                return Err(error_at(
                    &text,
                    &entry.name,
                    "this release is declared twice; give each entry its cluster",
                ));
            }
        }
        for index in 0..config.overlays.len() {
            normalize_path(&mut config.overlays[index].path, &text)?;
            let entry = &config.overlays[index];
            if let Some(workload) = &entry.workload
                && config.overlays[..index].iter().any(|earlier| earlier.is_for_same_workload(entry))
            {
                return Err(error_at(&text, workload, "this workload is listed twice; give each entry its cluster"));
            }
        }
        Ok(config)
    }

    /// The namespaces of the entries that name this one as following them. `None` for an entry without a namespace.
    pub(crate) fn leaders<'a>(
        &'a self,
        namespace: &'a str,
        live: &'a LiveSource,
    ) -> impl Iterator<Item = Option<&'a str>> {
        let charts = self.charts.iter().map(|entry| (entry.site(), Some(entry.namespace.as_str())));
        let releases = self.releases.iter().map(|entry| (entry.site(), entry.namespace.as_deref()));
        let helmfiles = self.helmfiles.iter().map(|entry| (entry.site(), entry.namespace.as_deref()));
        let overlays = self.overlays.iter().map(|entry| (entry.site(), Some(entry.namespace.as_str())));

        let all = charts.chain(releases).chain(helmfiles).chain(overlays);
        let leading = all.filter(move |(site, own)| *own != Some(namespace) && site.leads(namespace, live));
        leading.map(|(_, own)| own)
    }

    /// The entry for the workload in its environment, or else one for the workload without an environment.
    pub(crate) fn chart_entry(&self, workload: &WorkloadRef, live: &LiveSource) -> Option<&ChartEntry> {
        let owner = live.owner().map(|owner| owner.to_string());
        let name = workload.to_string();
        let mut own =
            self.charts.iter().filter(|entry| entry.namespace == workload.namespace && entry.workload == name);

        let exact =
            own.clone().find(|entry| entry.owner == owner && entry.site().is_scoped() && entry.site().is_here(live));
        exact.or_else(|| own.find(|entry| entry.owner.is_none() && !entry.site().is_scoped()))
    }

    /// The text of the file, which was `text` for the `earlier` entries. It keeps the comments around those that stay.
    /// It fails if the result could not be read, because that would block every workload.
    pub(crate) fn to_text(&self, earlier: &Self, text: &str, layout: Layout) -> Result<String, InputError> {
        let header = if self.overlays.is_empty() { HEADER } else { HEADER_WITH_OVERLAYS };
        let text = self
            .edited_from(earlier, text, layout)
            .unwrap_or_else(|| header.replace('\n', layout.newline) + &layout.block(&json!(self), 0) + layout.newline);

        match Self::read(&text) {
            Ok(_) => Ok(text),
            Err(error) => Err(InputError { span: None, text: format!("cannot declare this source: {}", error.text) }),
        }
    }

    /// New entries must come last.
    fn edited_from(&self, earlier: &Self, text: &str, layout: Layout) -> Option<String> {
        let [earlier, now] = [json!(earlier), json!(self)];
        let mut text = Some(text.to_owned()).filter(|text| !text.is_empty())?;
        for (list, entries) in now.as_object()? {
            let known = items(&earlier[list]);
            let added = items(entries).iter().filter(|entry| !known.contains(entry)).cloned().collect::<Vec<_>>();
            if !added.is_empty() {
                text = path::append(&text, &[Segment::Document(0), key(list)], &added, layout).ok()?;
            }
            for index in (0..known.len()).rev().filter(|index| !items(entries).contains(&known[*index])) {
                text = without_entry(&text, list, index)?;
            }
        }
        (Self::read(&text).ok()? == *self).then_some(text)
    }
}

/// Removes the lines of an entry.
fn without_entry(text: &str, list: &str, index: usize) -> Option<String> {
    let documents = tree::parse(text).ok()?;
    let entry = documents.first()?.root.get(list)?.items().get(index)?;

    let start = text[..entry.bytes.start].rfind('\n').map_or(0, |at| at + 1);
    let (_, rest) = text[entry.end()?..].split_once('\n').unwrap_or_default();
    Some([&text[..start], rest].concat())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    const TEXT: &str = "# Values.\ncharts:\n- namespace: shop\n  workload: deployment/web\n  valuesFile: values.yaml\n";

    #[test]
    fn a_file_of_version_0_9_is_read_and_written_unchanged() {
        let text = include_str!("../../tests/fixtures/0.9.0/kapr.yaml");
        let config = RepositoryConfig::read(text).unwrap();
        assert_eq!(config.charts[0].values_paths["app"], "spec.values.api.resources");
        assert_eq!(config.to_text(&RepositoryConfig::default(), "", Layout::default()).unwrap(), text);
    }

    #[test]
    fn a_file_of_version_0_10_is_read_and_written_unchanged() {
        let text = include_str!("../../tests/fixtures/0.10.0/kapr.yaml");
        let config = RepositoryConfig::read(text).unwrap();
        assert_eq!(config.releases[0].values_files, ["env/common.yaml", "env/prod.yaml"]);
        assert_eq!(config.helmfiles[0].environment, "production");

        let without_helmfiles = RepositoryConfig { helmfiles: Vec::new(), ..config.clone() };
        let (earlier_text, _) = text.split_once("helmfiles:").unwrap();
        assert_eq!(config.to_text(&without_helmfiles, earlier_text, Layout::default()).unwrap(), text);
    }

    #[test]
    fn a_file_of_version_0_13_is_read_and_written_unchanged() {
        let text = include_str!("../../tests/fixtures/0.13.0/kapr.yaml");
        let config = RepositoryConfig::read(text).unwrap();
        assert!(config.releases[0].is_pattern() && config.overlays[0].workload.is_none());
        assert_eq!(config.overlays[0].namespace_uids.len(), 1);
        assert!(config.overlays[1].exclusive && config.overlays[1].following_namespaces == ["pr-*"]);

        let written = config.to_text(&RepositoryConfig::default(), "", Layout::default()).unwrap();
        assert_eq!(RepositoryConfig::read(&written).unwrap(), config);
    }

    #[test]
    fn cr_only_line_ends_lose_no_entry() {
        assert_eq!(RepositoryConfig::read(&TEXT.replace('\n', "\r")).unwrap().charts.len(), 1);
    }

    #[rstest]
    #[case::unknown_field("- name: web\n  valueFiles: [a.yaml]\n", 3)]
    #[case::no_list("- name: web\n  valuesFiles: a.yaml\n", 3)]
    #[case::a_command("- name: web\n  chart: a\n  command: make\n", 4)]
    #[case::outside("- name: web\n  valuesFiles:\n  - a.yaml\n  - a/../../b.yaml\n", 5)]
    #[case::absolute("- name: web\n  chart: /charts/web\n", 3)]
    #[case::in_git("- name: web\n  valuesFiles: [.git/a.yaml]\n", 3)]
    #[case::no_source("- name: web\n", 2)]
    #[case::twice("- {name: web, chart: a}\n- {name: web, chart: b}\n", 3)]
    fn a_wrong_field_is_located(#[case] entries: &str, #[case] line: usize) {
        let error = RepositoryConfig::read(&format!("releases:\n{entries}")).unwrap_err();
        assert_eq!(error.span.map(|span| span.line), Some(line), "{}", error.text);
    }

    #[test]
    fn a_new_entry_keeps_the_comments() {
        let earlier = RepositoryConfig::read(TEXT).unwrap();
        let entry = HelmfileEntry { environment: "prod".to_owned(), ..HelmfileEntry::default() };
        let config = RepositoryConfig { helmfiles: vec![entry], ..earlier.clone() };
        assert_eq!(
            config.to_text(&earlier, TEXT, Layout::default()).unwrap(),
            format!("{TEXT}helmfiles:\n- environment: prod\n")
        );
    }

    #[test]
    fn a_replaced_entry_keeps_the_other_comments() {
        let text = "helmfiles:\n# Old.\n- environment: old\n  cluster: a\n# Test.\n- {environment: test}\n";
        let earlier = RepositoryConfig::read(text).unwrap();
        let mut config = earlier.clone();
        config.helmfiles.rotate_left(1);
        config.helmfiles[1].environment = "new".to_owned();

        let want = "helmfiles:\n# Old.\n# Test.\n- {environment: test}\n- environment: new\n  cluster: a\n";
        assert_eq!(config.to_text(&earlier, text, Layout::default()).unwrap(), want);
    }

    #[test]
    fn a_no_break_space_is_named() {
        let error = RepositoryConfig::read(&TEXT.replace("workload: ", "workload:\u{a0}")).unwrap_err();
        assert!(error.text.contains("line 4 has a no-break space"), "{}", error.text);
    }
}
