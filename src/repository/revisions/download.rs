//! Downloads the history that a clone lacks, without changing the clone.
//!
//! git keeps its objects and the list of shallow commits in its common directory. With a scratch directory in that
//! place, a fetch writes nothing to the clone, and the scratch configuration includes the clone's remotes and logins.

use std::io::IsTerminal;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use crate::repository::deploy::HEAD;
use crate::repository::git::git_in;
use crate::repository::git_commits::MainRemote;
use crate::repository::git_remote::{ONLY_OBJECTS, WITHOUT_PROMPTS, listed_commit};
use crate::repository::memo::Memo;
use crate::repository::render::private_directory;
use crate::repository::render::tool::Tools;

const LIST_PATIENCE: Duration = Duration::from_secs(10);
const FETCH_PATIENCE: Duration = Duration::from_secs(20);

/// The file in which git lists the oldest commits of a shallow clone.
const SHALLOW: &str = "shallow";

/// What each remote has answered, by its name. Each request is made at most once for a command.
#[derive(Debug, Default)]
pub(crate) struct RemoteHistory {
    tip: Memo<String, Option<String>>,
    full: Memo<String, Option<Arc<FullHistory>>>,
}

/// The remote's default branch. Dropping it removes the download.
#[derive(Debug)]
pub(super) struct FullHistory {
    directory: TempDir,
    pub(super) tip: String,
}

impl RemoteHistory {
    /// The commit of the remote's default branch. `None` if the request is not allowed, or fails.
    pub(super) fn tip(&self, tools: &Tools, root: &Path, remote: &MainRemote) -> Option<String> {
        if tools.is_offline || !tools.fetches_history {
            return None;
        }
        self.tip.get_or_compute(remote.name.clone(), || list_tip(tools, root, remote))
    }

    pub(super) fn download(&self, tools: &Tools, root: &Path, remote: &MainRemote) -> Option<Arc<FullHistory>> {
        let tip = self.tip(tools, root, remote)?;
        self.full
            .get_or_compute(remote.name.clone(), || FullHistory::fetch(tools, root, &remote.name, &tip).map(Arc::new))
    }
}

impl FullHistory {
    fn fetch(tools: &Tools, root: &Path, remote: &str, tip: &str) -> Option<Self> {
        let directory = scratch_like(tools, root)?;
        let scratch = directory.path();

        // With its filter, a partial clone would fetch each old file later, without a time limit.
        let mut arguments = vec!["fetch", "--quiet", "--no-filter"];
        arguments.extend(scratch.join(SHALLOW).exists().then_some("--unshallow"));
        arguments.extend(ONLY_OBJECTS);
        arguments.extend(["--", remote, tip]);

        let tools = Tools { timeout: FETCH_PATIENCE, ..tools.clone() };
        request(&tools, git_with_scratch(root, scratch), scratch, &arguments)?;
        Some(Self { directory, tip: tip.to_owned() })
    }

    /// A git command in the clone that sees the whole history. It must name commits by their IDs.
    pub(super) fn git_in(&self, root: &Path) -> Command {
        git_with_scratch(root, self.directory.path())
    }
}

fn list_tip(tools: &Tools, root: &Path, remote: &MainRemote) -> Option<String> {
    let default_branch = remote.default_branch.as_ref();
    let name = default_branch.map_or_else(|| HEAD.to_owned(), |default| format!("refs/heads/{}", default.branch));

    let directory = private_directory().ok()?;
    let tools = Tools { timeout: LIST_PATIENCE, ..tools.clone() };
    let listed = request(&tools, git_in(root), directory.path(), &["ls-remote", "--", &remote.name, &name, HEAD])?;

    // The remote may have renamed its default branch since the clone.
    listed_commit(&listed, &name).or_else(|| listed_commit(&listed, HEAD)).map(str::to_owned)
}

fn request(tools: &Tools, mut command: Command, scratch: &Path, arguments: &[&str]) -> Option<String> {
    command.args(["-c", "core.hooksPath=/dev/null"]);

    // Some CI systems give git their login through this variable. In the terminal of an editor, it would open a prompt.
    let is_attended = std::io::stdin().is_terminal();
    command.envs(WITHOUT_PROMPTS.into_iter().filter(|(variable, _)| is_attended || *variable != "GIT_ASKPASS"));

    // It never prompts, and its HTTP helper or ssh must end with it.
    crate::program::shield_from_interrupt(&mut command);

    tools.run_git(command, scratch, arguments).ok()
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
