//! Downloads of charts, once for each command, with the user's own helm and git and their logins.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;

use super::archive::{self, Allowance};
use super::build::{ChartSource, GitChart};
use super::tool::{ToolError, Tools};
use super::{private_directory, write};
use crate::manifest::path::json_documents;
use crate::repository::discovery::owner::repository_name;
use crate::repository::json::{items, string};
use crate::repository::memo::Memo;

/// Keeps helm from changing the user's cache of repository indexes.
const OWN_CACHE: &str = "--repository-cache=cache";

const UNKNOWN_REPOSITORY: &str = "helm does not know its repository; add that with `helm repo add`";

/// The downloads of a command, or why they have failed. Dropping it removes them.
#[derive(Debug, Default)]
pub struct Downloads {
    charts: Memo<ChartSource, Result<Arc<Kept>, String>>,
    /// By the name of a chart.
    repositories: Memo<String, Vec<String>>,
}

#[derive(Debug)]
struct Kept {
    download: Download,
    _directory: TempDir,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Download {
    /// The directory of the chart.
    pub chart: PathBuf,
    /// The same or, for a chart in a git repository, the clone.
    pub root: PathBuf,
    /// The archive. A chart in a git repository has none.
    pub archive: PathBuf,
}

impl Tools {
    /// The error is why the chart is not available.
    pub(super) fn download(&self, source: &ChartSource) -> Result<Download, String> {
        match source {
            ChartSource::Remote { name, .. } if self.is_offline => {
                Err(format!("chart {name} is remote, and --offline is set"))
            }
            ChartSource::Remote { repository, name, version } => self.once(source, |directory| {
                self.pull(directory, repository, name, version)
                    .map_err(|error| format!("helm could not download chart {name}: {}", failure(&error)))?;
                unpack(directory).map_err(|reason| format!("chart {name} cannot be unpacked: {reason}"))
            }),
            ChartSource::Git(chart) if self.is_offline => {
                Err(format!("the chart is in repository {}, and --offline is set", repository_name(&chart.url)))
            }
            ChartSource::Git(chart) => self.once(source, |directory| self.clone_chart(directory, chart)),
            ChartSource::Local(_) | ChartSource::Unknown => {
                Err("the chart is not in this repository or in a readable release Secret".to_owned())
            }
        }
    }

    /// The names of the user's repositories whose cached index has any version of a chart. If none has a cached index, as
    /// in a new container, all may have it.
    pub(super) fn repositories_with(&self, directory: &Path, chart: &str) -> Vec<String> {
        self.downloads.repositories.get_or_compute(chart.to_owned(), || {
            let found = self.listed_names(directory, &["search", "repo", "--devel", "--output=json"]);
            if found.is_empty() {
                return self.listed_names(directory, &["repo", "list", "--output=json"]);
            }
            let suffix = format!("/{chart}");
            found.iter().filter_map(|name| name.strip_suffix(&suffix)).map(str::to_owned).collect()
        })
    }

    fn listed_names(&self, directory: &Path, args: &[&str]) -> Vec<String> {
        let listed = serde_json::from_str::<Value>(&self.helm(directory, args).unwrap_or_default()).unwrap_or_default();
        items(&listed).iter().map(|entry| string(&entry["name"]).to_owned()).collect()
    }

    /// Runs a download in a new directory, unless its result is known.
    fn once(
        &self,
        source: &ChartSource,
        download: impl FnOnce(&Path) -> Result<Download, String>,
    ) -> Result<Download, String> {
        let kept = self.downloads.charts.get_or_compute(source.clone(), || {
            let directory = private_directory().map_err(|error| format!("cannot download: {error}"))?;
            let download = download(directory.path())?;
            Ok(Arc::new(Kept { download, _directory: directory }))
        });
        Ok(kept?.download.clone())
    }

    fn pull(&self, directory: &Path, repository: &str, name: &str, version: &str) -> Result<(), ToolError> {
        let helm = |args: &[&str]| self.helm_download(directory, args).map(drop);
        let version_flag = format!("--version={version}");
        if repository.starts_with("oci://") {
            let address = format!("{}/{name}", repository.trim_end_matches('/'));
            if version.starts_with("sha256:") {
                return helm(&["pull", "--", &format!("{address}@{version}")]);
            }
            return helm(&["pull", &version_flag, "--", &address]);
        }

        // Helm uses the login of `helm repo add` only for a chart that is named through that repository.
        let listed = self.helm(directory, &["repo", "list", "--output=json"]).unwrap_or_default();
        let with_login = added_name(&listed, repository).map(|added| {
            helm(&["repo", "update", OWN_CACHE, "--", &added])?;
            helm(&["pull", &version_flag, OWN_CACHE, "--", &format!("{added}/{name}")])
        });

        let is_url = repository.starts_with("http://") || repository.starts_with("https://");
        let without_login = || helm(&["pull", &version_flag, &format!("--repo={repository}"), "--", name]);
        match with_login {
            // The login may have expired, for a repository that needs none.
            Some(Err(error)) if is_url => without_login().map_err(|_| error),
            Some(result) => result,
            None if is_url => without_login(),
            None => Err(ToolError::InvalidInput("helm pull".to_owned(), UNKNOWN_REPOSITORY)),
        }
    }

    fn clone_chart(&self, directory: &Path, chart: &GitChart) -> Result<Download, String> {
        let GitChart { url, revision, path } = chart;
        let name = repository_name(url);
        let git = |args: &[&str]| self.git(directory, args).ok();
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
            let get = |verb| self.helm(directory, &["dependency", verb, OWN_CACHE, "--", &target]);
            let _ = get("build").or_else(|_| get("update"));
        }
        Ok(Download { root: directory.to_owned(), chart: chart_directory, ..Download::default() })
    }
}

/// The cause of a failed download, and the next step.
fn failure(error: &ToolError) -> String {
    match error {
        ToolError::InvalidInput(_, cause) => (*cause).to_owned(),
        ToolError::Stopped(_) => "it timed out or was interrupted; check the network and the proxy".to_owned(),
        ToolError::Failed(_, status) => format!("{status}; run `helm pull` for it to see the error"),
        ToolError::Missing(_) | ToolError::Io(_) => error.to_string(),
    }
}

/// Unpacks the archive that helm has left in a directory.
fn unpack(directory: &Path) -> Result<Download, String> {
    let describe = |error: io::Error| error.to_string();
    let mut paths = directory.read_dir().map_err(describe)?.flatten().map(|entry| entry.path());
    let archive = paths.find(|path| path.is_file()).ok_or("helm has saved no archive")?;
    let contents = archive::read(File::open(&archive).map_err(describe)?, &mut Allowance::default());
    let mut contents = contents.map_err(|error| error.to_string())?;

    // It has been applied when the chart was packed, and would now apply to the subcharts too.
    contents.remove(".helmignore");
    let chart = directory.join("chart");
    for (path, bytes) in &contents {
        write(&chart.join(path), bytes).map_err(describe)?;
    }
    Ok(Download { root: chart.clone(), chart, archive })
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
