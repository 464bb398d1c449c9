//! Downloads of charts into the scratch directory, with the user's own helm and git and their logins.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::Renderer;
use super::build::{ChartSource, GitChart};
use crate::manifest::path::json_documents;
use crate::repository::discovery::owner::repository_name;
use crate::repository::json::{items, string};

/// Keeps helm from changing the user's cache of repository indexes.
const OWN_CACHE: &str = "--repository-cache=cache";

impl Renderer {
    /// The archive of a chart, or the clone of its git repository. The error is why there is none.
    pub(super) fn download(&self, source: &ChartSource) -> Result<PathBuf, String> {
        match source {
            ChartSource::Remote { name, .. } if self.tools.is_offline => {
                Err(format!("chart {name} is remote, and --offline is set"))
            }
            ChartSource::Remote { repository, name, version } => self.once(source.clone(), |directory| {
                self.pull(directory, repository, name, version)
                    .ok_or_else(|| format!("helm could not download chart {name}"))
            }),
            ChartSource::Git(chart) if self.tools.is_offline => {
                Err(format!("the chart is in repository {}, and --offline is set", repository_name(&chart.url)))
            }
            ChartSource::Git(chart) => {
                let key = ChartSource::Git(GitChart { values_files: Vec::new(), ..chart.clone() });
                self.once(key, |directory| self.clone_chart(directory, chart))
            }
            ChartSource::Local(_) | ChartSource::Unknown => {
                Err("the chart is not in this repository or in a readable release Secret".to_owned())
            }
        }
    }

    /// Runs a download in a new directory, unless its result is known.
    fn once(
        &self,
        key: ChartSource,
        download: impl FnOnce(&Path) -> Result<PathBuf, String>,
    ) -> Result<PathBuf, String> {
        let in_new_directory = || {
            let directory =
                tempfile::tempdir_in(self.scratch.path()).map_err(|error| format!("cannot download: {error}"))?;
            download(&directory.keep())
        };
        self.downloads.borrow_mut().entry(key).or_insert_with(in_new_directory).clone()
    }

    fn pull(&self, directory: &Path, repository: &str, name: &str, version: &str) -> Option<PathBuf> {
        let version = format!("--version={version}");
        let helm = |args: &[&str]| self.tools.helm(directory, args).ok();
        // Helm uses the login of `helm repo add` only for a chart that is named through that repository.
        let with_login = || {
            let added = added_name(&helm(&["repo", "list", "--output=json"])?, repository)?;
            helm(&["repo", "update", OWN_CACHE, "--", &added])?;
            helm(&["pull", &version, OWN_CACHE, "--", &format!("{added}/{name}")])
        };
        match repository.split_once("://") {
            Some(("oci", _)) => {
                helm(&["pull", &version, "--", &format!("{}/{name}", repository.trim_end_matches('/'))])
            }
            Some(("http" | "https", _)) => {
                with_login().or_else(|| helm(&["pull", &version, &format!("--repo={repository}"), "--", name]))
            }
            _ => with_login(),
        }?;
        directory.read_dir().ok()?.flatten().map(|entry| entry.path()).find(|path| path.is_file())
    }

    fn clone_chart(&self, directory: &Path, chart: &GitChart) -> Result<PathBuf, String> {
        let GitChart { url, revision, path, .. } = chart;
        let name = repository_name(url);
        let git = |args: &[&str]| self.tools.git(directory, args).ok();
        let fetch_revision = || {
            git(&["fetch", "--quiet", "--depth=1", "--", url, revision])?;
            git(&["checkout", "--quiet", "FETCH_HEAD", "--"])
        };
        // A server need not send a commit by its ID, and none does for an abbreviated one.
        let fetch_history = || {
            if !revision.chars().all(|digit| digit.is_ascii_hexdigit()) {
                return None;
            }
            git(&["fetch", "--quiet", "--tags", "--", url, "+refs/heads/*:refs/remotes/origin/*"])?;
            git(&["checkout", "--quiet", revision, "--"])
        };
        let fetched = git(&["init", "--quiet"]).and_then(|_| fetch_revision().or_else(fetch_history));
        fetched.ok_or_else(|| format!("git could not fetch the chart from repository {name}"))?;
        let chart_directory = directory.join(path);
        let metadata = std::fs::read_to_string(chart_directory.join("Chart.yaml"))
            .map_err(|_| format!("repository {name} has no chart in {path}"))?;
        if json_documents(&metadata).iter().any(|metadata| !items(&metadata["dependencies"]).is_empty()) {
            // `build` keeps the locked versions, but needs `helm repo add`. If both fail, the dependencies may be vendored.
            let target = chart_directory.to_string_lossy();
            let get = |verb| self.tools.helm(directory, &["dependency", verb, OWN_CACHE, "--", &target]);
            let _ = get("build").or_else(|_| get("update"));
        }
        Ok(directory.to_owned())
    }
}

/// The name under which `helm repo list` has a repository. A dependency may give that as `@NAME` or `alias:NAME`.
fn added_name(listed: &str, repository: &str) -> Option<String> {
    let alias = repository.strip_prefix('@').or_else(|| repository.strip_prefix("alias:"));
    let is_it = |entry: &&Value| {
        string(&entry["url"]).trim_end_matches('/') == repository.trim_end_matches('/')
            || alias == Some(string(&entry["name"]))
    };
    let listed = serde_json::from_str::<Value>(listed).ok()?;
    items(&listed).iter().find(is_it).map(|entry| string(&entry["name"]).to_owned())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("https://charts.invalid/team", Some("team"))]
    #[case("@team", Some("team"))]
    #[case("alias:team", Some("team"))]
    #[case("https://charts.invalid/team-b", None)]
    fn a_login_is_used_only_for_its_own_repository(#[case] repository: &str, #[case] want: Option<&str>) {
        let listed = r#"[{"name": "team", "url": "https://charts.invalid/team/"}]"#;
        assert_eq!(added_name(listed, repository).as_deref(), want);
    }
}
