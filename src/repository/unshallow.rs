//! Downloads the history that a shallow clone lacks, without changing the clone.
//!
//! git keeps its objects and the list of shallow commits in its common directory. With a scratch directory in that
//! place, a fetch writes nothing to the clone, and the scratch configuration includes the clone's remotes and logins.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use super::git_remote::{ONLY_OBJECTS, WITHOUT_PROMPTS};
use super::render::private_directory;
use super::render::tool::Tools;
use crate::program;

const PATIENCE: Duration = Duration::from_secs(20);

/// Dropping it removes the download.
#[derive(Debug)]
pub(crate) struct FullHistory {
    directory: TempDir,
}

impl FullHistory {
    /// Fetches the ancestors of the clone's `oldest` commits, once for each command. `None` if the remote does not send them.
    pub(super) fn download(tools: &Tools, root: &Path, remote: &str, oldest: &BTreeSet<String>) -> Option<Arc<Self>> {
        if tools.is_offline || !tools.fetches_history {
            return None;
        }

        let tools = Tools { timeout: tools.timeout.min(PATIENCE), ..tools.clone() };
        let fetch = || Self::fetch(&tools, root, remote, oldest).map(Arc::new);
        tools.downloads.histories.get_or_compute(oldest.clone(), fetch)
    }

    fn fetch(tools: &Tools, root: &Path, remote: &str, oldest: &BTreeSet<String>) -> Option<Self> {
        let history = Self::like_clone(tools, root)?;

        let mut command = git_in(root);
        history.apply_to(&mut command);
        command.args(["-c", "credential.interactive=false", "-c", "core.hooksPath=/dev/null"]).envs(WITHOUT_PROMPTS);

        // With its filter, a partial clone would fetch each old file later, without a time limit.
        let mut arguments = vec!["fetch", "--quiet", "--unshallow", "--no-filter"];
        arguments.extend(ONLY_OBJECTS);
        arguments.extend(["--", remote]);
        arguments.extend(oldest.iter().map(String::as_str));
        tools.run_git(command, history.directory.path(), &arguments).ok()?;
        Some(history)
    }

    /// A scratch directory that reads the configuration and the objects of the clone, and has the same shallow commits.
    fn like_clone(tools: &Tools, root: &Path) -> Option<Self> {
        let directory = private_directory().ok()?;
        let scratch = directory.path();

        let query = ["rev-parse", "--show-object-format", "--git-common-dir"];
        let answer = tools.run_git(git_in(root), scratch, &query).ok()?;
        let (format, common) = answer.trim_end().split_once('\n')?;
        let common = root.join(common);

        tools.git(scratch, &["init", "--bare", "--template=", &format!("--object-format={format}")]).ok()?;
        tools.git(scratch, &["config", "--file=config", "include.path", common.join("config").to_str()?]).ok()?;
        std::fs::write(scratch.join("objects/info/alternates"), common.join("objects").to_str()?).ok()?;
        std::fs::copy(common.join("shallow"), scratch.join("shallow")).ok()?;
        Some(Self { directory })
    }

    /// Lets a git command in the clone see the whole history. It must name commits by their IDs.
    pub(super) fn apply_to(&self, git: &mut Command) {
        git.env("GIT_COMMON_DIR", self.directory.path());
    }
}

pub(super) fn git_in(root: &Path) -> Command {
    let mut command = program::command("git");
    command.arg("-C").arg(root);
    command
}
