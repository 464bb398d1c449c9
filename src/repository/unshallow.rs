//! Downloads the history that a shallow or single-branch clone lacks, without changing the clone.
//!
//! git keeps its objects and the list of shallow commits in its common directory. With a scratch directory in that
//! place, a fetch writes nothing to the clone, and the scratch configuration includes the clone's remotes and logins.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::git::git_in;
use super::git_commits::MainRemote;
use super::git_remote::{ONLY_OBJECTS, WITHOUT_PROMPTS, listed_commit};
use super::render::private_directory;
use super::render::tool::Tools;

const PATIENCE: Duration = Duration::from_secs(20);

/// The file in which git lists the oldest commits of a shallow clone.
const SHALLOW: &str = "shallow";

/// The remote's default branch. Dropping it removes the download.
#[derive(Debug)]
pub(crate) struct FullHistory {
    directory: TempDir,
    pub(super) tip: String,
}

impl FullHistory {
    /// Fetches once for each command. `None` if that is not allowed, or fails.
    pub(super) fn download(tools: &Tools, root: &Path, remote: &MainRemote) -> Option<Arc<Self>> {
        if tools.is_offline || !tools.fetches_history {
            return None;
        }
        tools.downloads.history.get_or_init(|| Self::fetch(tools, root, remote).map(Arc::new)).clone()
    }

    fn fetch(tools: &Tools, root: &Path, remote: &MainRemote) -> Option<Self> {
        let default_branch = remote.default_branch.as_ref();
        let name = default_branch.map_or_else(|| "HEAD".to_owned(), |default| format!("refs/heads/{}", default.branch));

        let directory = scratch_like(tools, root)?;
        let request = Request { tools, root, scratch: directory.path(), deadline: Instant::now() + PATIENCE };

        let listed = request.run(&["ls-remote", "--", &remote.name, &name])?;
        let tip = listed_commit(&listed, &name)?;

        // With its filter, a partial clone would fetch each old file later, without a time limit.
        let mut arguments = vec!["fetch", "--quiet", "--no-filter"];
        arguments.extend(directory.path().join(SHALLOW).exists().then_some("--unshallow"));
        arguments.extend(ONLY_OBJECTS);
        arguments.extend(["--", &remote.name, tip]);
        request.run(&arguments)?;

        Some(Self { directory, tip: tip.to_owned() })
    }

    /// A git command in the clone that sees the whole history. It must name commits by their IDs.
    pub(super) fn git_in(&self, root: &Path) -> Command {
        git_with_scratch(root, self.directory.path())
    }
}

struct Request<'a> {
    tools: &'a Tools,
    root: &'a Path,
    scratch: &'a Path,
    deadline: Instant,
}

impl Request<'_> {
    fn run(&self, arguments: &[&str]) -> Option<String> {
        let mut command = git_with_scratch(self.root, self.scratch);
        command.args(["-c", "core.hooksPath=/dev/null"]);

        // Some CI systems give git their login through this variable.
        command.envs(WITHOUT_PROMPTS.into_iter().filter(|(variable, _)| *variable != "GIT_ASKPASS"));

        // git's HTTP helper outlives a killed git, so it must give up by itself.
        command.env("GIT_HTTP_LOW_SPEED_LIMIT", "1").env("GIT_HTTP_LOW_SPEED_TIME", PATIENCE.as_secs().to_string());

        let tools = Tools { timeout: self.deadline.saturating_duration_since(Instant::now()), ..self.tools.clone() };
        tools.run_git(command, self.scratch, arguments).ok()
    }
}

/// A directory that reads the configuration and the objects of the clone, and has the same shallow commits.
fn scratch_like(tools: &Tools, root: &Path) -> Option<TempDir> {
    let directory = private_directory().ok()?;
    let scratch = directory.path();

    let query = ["rev-parse", "--show-object-format", "--git-common-dir", "--git-dir"];
    let answer = tools.run_git(git_in(root), scratch, &query).ok()?;
    let [format, common, own] = answer.lines().collect::<Vec<_>>()[..] else { return None };
    let common = root.join(common);

    tools.git(scratch, &["init", "--bare", "--template=", &format!("--object-format={format}")]).ok()?;
    for file in [common.join("config"), root.join(own).join("config.worktree")] {
        tools.git(scratch, &["config", "--file=config", "--add", "include.path", file.to_str()?]).ok()?;
    }

    std::fs::write(scratch.join("objects/info/alternates"), common.join("objects").to_str()?).ok()?;
    if common.join(SHALLOW).exists() {
        std::fs::copy(common.join(SHALLOW), scratch.join(SHALLOW)).ok()?;
    }
    Some(directory)
}

fn git_with_scratch(root: &Path, scratch: &Path) -> Command {
    let mut command = git_in(root);
    command.env("GIT_COMMON_DIR", scratch);
    command
}
