//! Queries about commits and remote-tracking branches. None of them contacts a remote.

use std::collections::BTreeSet;

use super::git::{Git, GitError, split_nul};
use crate::core::preflight::branch::checkout::Upstream;

/// Matches a line that may set a request or limit, as a pattern for `git diff -G`.
pub(super) const RESOURCE_LINE: &str = "-G[cC][pP][uU]|[mM]emory";

pub(crate) const USUAL_DEFAULT_BRANCHES: [&str; 3] = ["main", "master", "trunk"];

/// Besides the default branch, those from which teams start their work.
const USUAL_START_BRANCHES: [&str; 6] = ["main", "master", "trunk", "develop", "dev", "staging"];

/// A remote-tracking branch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RemoteBranch {
    pub remote: String,
    pub branch: String,
    pub commit: String,
}

/// The commits that a branch has taken from another one than it is to be merged into.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Detour {
    pub branch: String,
    /// The last commit that the two have in common.
    pub start: String,
    pub commits: usize,
}

impl RemoteBranch {
    /// `origin/main`.
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.remote, self.branch)
    }
}

impl Git {
    /// The ID of the commit that a full ref name or `HEAD` names.
    pub(crate) async fn commit_of(&self, name: &str) -> Result<Option<String>, GitError> {
        let found = self.query_optional("rev-parse", &["--verify", "--quiet", &format!("{name}^{{commit}}")]).await?;
        Ok(found.map(|id| id.trim().to_owned()))
    }

    /// The commit of a remote's branch, a tag or an ID.
    pub(crate) async fn revision(&self, remote: &str, name: &str) -> Result<Option<String>, GitError> {
        // In a range of versions, these are no operators of git.
        if name.contains(['^', '~', ':', '{']) {
            return Ok(None);
        }
        let id = name.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| name.to_owned());
        for name in [format!("refs/remotes/{remote}/{name}"), format!("refs/tags/{name}")].into_iter().chain(id) {
            if let Some(commit) = self.commit_of(&name).await? {
                return Ok(Some(commit));
            }
        }
        Ok(None)
    }

    /// `None` if the histories have no common commit, as in a shallow clone.
    pub(crate) async fn merge_base(&self, one: &str, other: &str) -> Result<Option<String>, GitError> {
        Ok(self.query_optional("merge-base", &[one, other]).await?.map(|id| id.trim().to_owned()))
    }

    /// The IDs of the commits that `base` lacks, and that `head` has or the current branch had before it was rewritten.
    pub(crate) async fn commits_after(&self, base: &str, head: &str) -> Result<Vec<String>, GitError> {
        let earlier = match self.branch().await {
            Some(branch) => self.query("rev-list", &["--walk-reflogs", &format!("refs/heads/{branch}"), "--"]).await?,
            None => String::new(),
        };
        let listed =
            self.run("rev-list", &["--stdin"], std::iter::empty(), &format!("{earlier}{head}\n^{base}\n")).await?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    /// The long-lived branch of which `head` has the most commits that `deployed` lacks.
    pub(crate) async fn detour(&self, deployed: &RemoteBranch, head: &str) -> Result<Option<Detour>, GitError> {
        let prefix = format!("refs/remotes/{}/", deployed.remote);
        let names =
            USUAL_START_BRANCHES.iter().chain(&["HEAD"]).map(|name| format!("{prefix}{name}")).collect::<Vec<_>>();
        let mut options = vec!["--format=%(objectname) %(refname) %(symref)"];
        options.extend(names.iter().map(String::as_str));

        let mut detours = Vec::new();
        for line in self.query("for-each-ref", &options).await?.lines() {
            let words = line.split_whitespace().collect::<Vec<_>>();
            let [commit, .., reference] = words[..] else { continue };
            let branch = reference.trim_start_matches(&prefix);
            // `dev/topic` matches the pattern `dev`.
            let is_long_lived = words.len() > 2 || USUAL_START_BRANCHES.contains(&branch);
            if commit == deployed.commit || !is_long_lived || self.branch().await.as_deref() == Some(branch) {
                continue;
            }

            let Some(start) = self.merge_base(commit, head).await?.filter(|start| start != head) else { continue };
            let range = format!("{}..{start}", deployed.commit);
            let commits = self.query("rev-list", &["--no-merges", &range, "--"]).await?.lines().count();
            // A squashed promotion leaves commits whose changes the deployed branch has.
            let merged = if commits > 0 { self.merged_tree(&deployed.commit, &start).await } else { continue };
            if !self.changed_files(&deployed.commit, merged.as_ref().unwrap_or(&start)).await?.is_empty() {
                detours.push(Detour { branch: branch.to_owned(), start, commits });
            }
        }
        Ok(detours.into_iter().max_by_key(|detour| detour.commits))
    }

    /// Whether HEAD lacks the commit, and a remote branch with another name has it.
    pub(crate) async fn is_of_other_branch(&self, commit: &str) -> bool {
        let contains = format!("--contains={commit}");
        let names = self.query("for-each-ref", &[&contains, "--format=%(refname:lstrip=3)", "refs/remotes"]).await;
        let names = names.unwrap_or_default();
        let own = self.branch().await;
        if names.is_empty() || names.lines().any(|name| Some(name) == own.as_deref()) {
            return false;
        }

        // Git has resolved it above, so it is no option.
        let lacking = self.query("rev-list", &["--max-count=1", commit, "^HEAD", "--"]).await;
        lacking.is_ok_and(|commits| !commits.is_empty())
    }

    /// The tree that a merge would have. `None` if there is a conflict, or git is older than 2.38.
    pub(crate) async fn merged_tree(&self, one: &str, other: &str) -> Option<String> {
        let tree = self.query("merge-tree", &["--write-tree", "--no-messages", one, other]).await.ok()?;
        Some(tree.trim().to_owned())
    }

    pub(crate) async fn changed_files(&self, from: &str, to: &str) -> Result<BTreeSet<String>, GitError> {
        self.diff_names(&[from, to]).await
    }

    /// The files in which a line about CPU or memory differs.
    pub(crate) async fn changed_resource_files(&self, from: &str, to: &str) -> Result<BTreeSet<String>, GitError> {
        self.diff_names(&[RESOURCE_LINE, from, to]).await
    }

    /// The submodules that are at another commit.
    pub(crate) async fn changed_submodules(&self, from: &str, to: &str) -> Result<Vec<String>, GitError> {
        let options = ["--raw", "-z", "--no-renames", "--ignore-submodules=none", from, to, "--"];
        let listed = self.query("diff", &options).await?;
        // Each change is `:OLD-MODE NEW-MODE …` and then its path.
        let fields = split_nul(&listed).collect::<Vec<_>>();
        let (changes, _) = fields.as_chunks();
        let submodules = changes.iter().filter(|[modes, _]| modes.split(' ').nth(1) == Some("160000"));
        Ok(submodules.map(|&[_, path]| path.to_owned()).collect())
    }

    pub(super) async fn diff_names(&self, arguments: &[&str]) -> Result<BTreeSet<String>, GitError> {
        let options = [&["--name-only", "-z", "--no-renames", "--no-ext-diff"], arguments, &["--"]].concat();
        Ok(split_nul(&self.query("diff", &options).await?).map(str::to_owned).collect())
    }

    /// The remote with one of the `synced` URLs, because `origin` may be a fork. Otherwise `origin`, the only remote,
    /// or the first with a default branch, starting with that of the current branch.
    pub(crate) async fn main_remote(&self, synced: &BTreeSet<String>) -> Result<String, GitError> {
        let listed = self.query("remote", &[]).await?;
        let mut remotes = listed.lines().collect::<Vec<_>>();
        remotes.sort_by_key(|remote| *remote != "origin");
        for remote in &remotes {
            let url = self.configured_url(remote).await.unwrap_or_default();
            let is_synced = synced.iter().any(|other| owner_and_name(other) == owner_and_name(&url));
            if is_synced && self.remote_default(remote).await?.is_some() {
                return Ok((*remote).to_owned());
            }
        }
        if remotes.is_empty() || remotes.contains(&"origin") {
            return Ok("origin".to_owned());
        }
        let setting = format!("branch.{}.remote", self.branch().await.unwrap_or_default());
        let own = self.query("config", &["--get", &setting]).await.unwrap_or_default();
        remotes.sort_by_key(|remote| *remote != own.trim());
        for remote in &remotes {
            if self.remote_default(remote).await?.is_some() {
                return Ok((*remote).to_owned());
            }
        }
        Ok(remotes[0].to_owned())
    }

    async fn configured_url(&self, remote: &str) -> Option<String> {
        self.query("config", &["--get", &format!("remote.{remote}.url")]).await.ok()
    }

    /// The default branch as the clone knows it.
    pub(super) async fn known_default(&self) -> Option<RemoteBranch> {
        let remote = self.main_remote(&BTreeSet::new()).await.ok()?;
        self.remote_default(&remote).await.ok()?
    }

    pub(crate) async fn remote_branch(&self, remote: &str, branch: &str) -> Result<Option<RemoteBranch>, GitError> {
        let commit = self.commit_of(&format!("refs/remotes/{remote}/{branch}")).await?;
        Ok(commit.map(|commit| RemoteBranch { remote: remote.to_owned(), branch: branch.to_owned(), commit }))
    }

    /// The remote's default branch. Only `git clone` records it, so the usual names stand in.
    pub(crate) async fn remote_default(&self, remote: &str) -> Result<Option<RemoteBranch>, GitError> {
        let prefix = format!("refs/remotes/{remote}/");
        let recorded = self.query_optional("symbolic-ref", &["--quiet", &format!("{prefix}HEAD")]).await?;
        if let Some(branch) = recorded.as_ref().and_then(|name| name.trim().strip_prefix(&prefix)) {
            return self.remote_branch(remote, branch).await;
        }
        for branch in USUAL_DEFAULT_BRANCHES {
            if let Some(found) = self.remote_branch(remote, branch).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Where the current branch is pushed: the remote branch of the same name, or else its upstream.
    pub(crate) async fn pushed_branch(&self) -> Result<Option<RemoteBranch>, GitError> {
        let Some(branch) = &self.branch().await else { return self.only_branch_with_head().await };
        let format = "--format=%(push:remotename)%00%(upstream:remotename)%00%(upstream:remoteref)";
        let listed = self.query("for-each-ref", &[format, &format!("refs/heads/{branch}")]).await?;
        let [push_remote, upstream_remote, upstream] = listed.trim_end().split('\0').collect::<Vec<_>>()[..] else {
            return Ok(None);
        };
        let remote =
            if push_remote.is_empty() { self.main_remote(&BTreeSet::new()).await? } else { push_remote.to_owned() };
        if let Some(same_name) = self.remote_branch(&remote, branch).await? {
            return Ok(Some(same_name));
        }
        let Some(upstream) = upstream.strip_prefix("refs/heads/") else { return Ok(None) };
        self.remote_branch(upstream_remote, upstream).await
    }

    /// The remote-tracking branch that a detached HEAD is part of, unless there are several.
    async fn only_branch_with_head(&self) -> Result<Option<RemoteBranch>, GitError> {
        let options = ["--contains=HEAD", "--format=%(refname:lstrip=2)", "refs/remotes/"];
        let listed = self.query("for-each-ref", &options).await?;
        match listed.lines().filter_map(|name| name.split_once('/')).collect::<Vec<_>>()[..] {
            [(remote, branch)] => self.remote_branch(remote, branch).await,
            _ => Ok(None),
        }
    }

    /// Compares the `pushed` branch with `head`. A detached HEAD is pushed if it is the tip of any remote-tracking branch.
    pub(crate) async fn compare_upstream(
        &self,
        pushed: Option<&RemoteBranch>,
        head: &str,
    ) -> Result<Upstream, GitError> {
        let Some(branch) = self.branch().await else {
            let off_tip = if pushed.is_some() { Upstream::Newer } else { Upstream::Outdated };
            return Ok(if self.is_remote_tip(head).await? { Upstream::Same } else { off_tip });
        };
        let Some(pushed) = pushed else { return Ok(Upstream::Outdated) };
        Ok(match self.merge_base(&pushed.commit, head).await? {
            _ if pushed.commit == head => Upstream::Same,
            Some(base) if base == pushed.commit => Upstream::Outdated,
            Some(base) if base == head => Upstream::Newer,
            _ if self.has_been_at(&branch, &pushed.commit).await? => Upstream::Outdated,
            _ => Upstream::Diverged,
        })
    }

    /// The last commit of the pushed branch that `head` has, even if a forced push has dropped it since.
    pub(crate) async fn fork_point(&self, pushed: &RemoteBranch, head: &str) -> Result<Option<String>, GitError> {
        let name = format!("refs/remotes/{}", pushed.name());
        match self.query_optional("merge-base", &["--fork-point", &name, head]).await? {
            Some(commit) => Ok(Some(commit.trim().to_owned())),
            None => self.merge_base(&pushed.commit, head).await,
        }
    }

    /// Whether a local branch has ever been at the commit, according to its reflog.
    async fn has_been_at(&self, branch: &str, commit: &str) -> Result<bool, GitError> {
        let earlier = self.query("rev-list", &["--walk-reflogs", &format!("refs/heads/{branch}"), "--"]).await?;
        Ok(earlier.lines().any(|id| id == commit))
    }

    /// Whether the commit is the tip of any remote-tracking branch.
    async fn is_remote_tip(&self, commit: &str) -> Result<bool, GitError> {
        let tips = self.query("for-each-ref", &[&format!("--points-at={commit}"), "refs/remotes/"]).await?;
        Ok(!tips.trim().is_empty())
    }

    /// For a query that answers "none" by failing without a message.
    async fn query_optional(&self, subcommand: &'static str, options: &[&str]) -> Result<Option<String>, GitError> {
        match self.query(subcommand, options).await {
            Err(GitError::Failed { output, .. }) if output.trim().is_empty() => Ok(None),
            answer => answer.map(Some),
        }
    }
}

/// The part of a repository's URL that is the same for every protocol, and differs for a fork.
fn owner_and_name(url: &str) -> Vec<String> {
    let path = url.trim().trim_end_matches('/').trim_end_matches(".git");
    path.rsplit(['/', ':']).take(2).map(str::to_lowercase).collect()
}
