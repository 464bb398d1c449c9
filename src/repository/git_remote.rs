//! Asks a remote for the tip of a branch, without changing any ref of the clone.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::git::Git;
use super::git_commits::RemoteBranch;
use crate::program;

const TIMEOUT: Duration = Duration::from_secs(20);

/// With these, a fetch only adds objects. Moving the remote-tracking branch would defeat `git push --force-with-lease`.
const ONLY_OBJECTS: [&str; 5] =
    ["--refmap=", "--no-write-fetch-head", "--no-tags", "--no-recurse-submodules", "--no-auto-gc"];

impl Git {
    /// The commit that the branch is at now, downloaded if necessary. `None` if the remote does not tell.
    pub(crate) async fn current_tip(&self, branch: &RemoteBranch) -> Option<String> {
        let name = format!("refs/heads/{}", branch.branch);
        let listed = self.ask_remote("ls-remote", &[], &branch.remote, &name).await?;
        let tip = listed.lines().find_map(|line| line.strip_suffix(&name)?.strip_suffix('\t'))?;

        if self.commit_of(tip).await.ok()?.is_none() {
            self.ask_remote("fetch", &ONLY_OBJECTS, &branch.remote, &name).await?;
        }
        self.commit_of(tip).await.ok()?
    }

    async fn ask_remote(&self, subcommand: &str, options: &[&str], remote: &str, name: &str) -> Option<String> {
        let mut command = Command::from(program::command("git"));
        command.arg("-C").arg(&self.root).arg(subcommand).args(options).args(["--", remote, name]);
        command.env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null()).kill_on_drop(true);

        let output = tokio::time::timeout(TIMEOUT, program::wait_for(command.output())).await.ok()?.ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
