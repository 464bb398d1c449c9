//! Asks a remote for the tip of a branch, without changing any ref of the clone.

use std::process::Stdio;

use tokio::process::Command;

use super::git::{Git, git_in};
use super::git_commits::RemoteBranch;
use crate::program;

/// With these, a fetch only adds objects. Moving the remote-tracking branch would defeat `git push --force-with-lease`.
const ONLY_OBJECTS: [&str; 5] =
    ["--refmap=", "--no-write-fetch-head", "--no-tags", "--no-recurse-submodules", "--no-auto-gc"];

/// ssh asks its askpass program in place of the terminal, and that program gives no answer.
const WITHOUT_PROMPTS: [(&str, &str); 4] = [
    ("GIT_TERMINAL_PROMPT", "0"),
    ("GCM_INTERACTIVE", "never"),
    ("SSH_ASKPASS", "false"),
    ("SSH_ASKPASS_REQUIRE", "force"),
];

pub(crate) enum RemoteTip {
    /// The clone has this commit by now.
    At(String),
    Deleted,
}

impl RemoteTip {
    pub(crate) fn commit(self) -> Option<String> {
        if let Self::At(commit) = self { Some(commit) } else { None }
    }
}

impl Git {
    /// `None` if the remote does not tell. It never prompts, and the caller limits its time.
    pub(crate) async fn current_tip(&self, branch: &RemoteBranch) -> Option<RemoteTip> {
        let name = format!("refs/heads/{}", branch.branch);
        let listed = self.ask_remote("ls-remote", &[], &branch.remote, &name).await?;
        let Some(tip) = listed_commit(&listed, &name) else {
            return Some(RemoteTip::Deleted);
        };

        if self.commit_of(tip).await.ok()?.is_none() {
            self.ask_remote("fetch", &ONLY_OBJECTS, &branch.remote, &name).await?;
        }
        self.commit_of(tip).await.ok()?.map(RemoteTip::At)
    }

    async fn ask_remote(&self, subcommand: &str, options: &[&str], remote: &str, name: &str) -> Option<String> {
        let mut command = Command::from(git_in(&self.root));
        // In CI, that program has the login. At a terminal, it may be an editor's, which opens a dialog.
        if program::has_terminal() {
            command.env("GIT_ASKPASS", "").args(["-c", "credential.interactive=false"]);
        }
        command.arg(subcommand).args(options).args(["--", remote, name]);
        command.envs(WITHOUT_PROMPTS).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        program::shield_from_interrupt(command.as_std_mut());

        let child = command.kill_on_drop(true).spawn().ok()?;
        let tie = program::Tie::to(child.id());
        let output = program::wait_for(child.wait_with_output()).await.ok()?;
        tie.release();

        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// The commit of a ref in the output of `git ls-remote`.
fn listed_commit<'a>(listed: &'a str, name: &str) -> Option<&'a str> {
    listed.lines().find_map(|line| line.strip_suffix(name)?.strip_suffix('\t'))
}
