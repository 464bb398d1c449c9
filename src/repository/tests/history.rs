//! Work trees with a git history.

use super::*;

pub(super) const LONG_BEFORE: &str = "2026-01-01T12:00:00Z";
pub(super) const BEFORE: &str = "2026-03-01T11:00:00Z";
pub(super) const DEPLOYED_AT: &str = "2026-03-01T12:00:00Z";
pub(super) const AFTER: &str = "2026-03-01T13:00:00Z";

pub(super) fn git(tree: &WorkTree, date: &str, arguments: &[&str]) {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]);
    command.args(arguments).current_dir(tree.directory.path()).env("GIT_COMMITTER_DATE", date);
    assert!(command.status().unwrap().success());
}

pub(super) fn commit(tree: &mut WorkTree, date: &str, file: &str, text: &str) {
    tree.put(file, text);
    git(tree, date, &["add", "."]);
    git(tree, date, &["commit", "--quiet", "--message", "Change the values"]);
}

/// Makes HEAD the tip of the default branch.
pub(super) fn publish(tree: &mut WorkTree) {
    let output = Command::new("git").args(["rev-parse", "HEAD"]).current_dir(tree.directory.path()).output().unwrap();
    let commit = String::from_utf8(output.stdout).unwrap().trim().to_owned();
    tree.default_branch = Some(git_commits::RemoteBranch { remote: "origin".into(), branch: "main".into(), commit });
}

/// Leaves the clone only its last commit.
pub(super) fn shallow(tree: WorkTree) -> WorkTree {
    git(&tree, AFTER, &["clone", "--quiet", "--bare", "--no-local", ".", ".git/remote"]);
    git(&tree, AFTER, &["fetch", "--quiet", "--depth=1", ".git/remote", "HEAD"]);
    tree
}
