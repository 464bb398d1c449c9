//! What a clone has recorded about its last contact with the remote.
//!
//! The reflog has the time of a clone, and of a fetch or push that has moved the branch. A fetch without new commits
//! only rewrites the file `FETCH_HEAD`.

use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::DeployedBranch;
use crate::repository::deploy::HEAD;
use crate::repository::remote_url::repository_path;

/// How the reflog begins the reason for an update that has come from the remote.
const CONTACTS: [&str; 3] = ["fetch", "pull", "update by push"];
const CLONED_FROM: &str = "clone: from ";

/// Files that git creates with a clone, and that a fetch leaves alone.
const FIRST_FILES: [&str; 4] = ["config", "description", "info/exclude", "HEAD"];

/// What the clone knows about the remote's default branch after some time.
#[derive(Clone, Debug)]
pub(super) enum LastFetch {
    /// The branch was at each of these commits after that time. There is at least one.
    Later(Vec<String>),
    Earlier,
    /// git has failed, or all files of the clone are newer. It may be a copy, in which an old `FETCH_HEAD` looks new.
    Undated,
}

struct ReflogEntry {
    commit: String,
    at: Timestamp,
    reason: String,
}

impl DeployedBranch {
    pub(super) fn last_fetch(&self, at: Timestamp) -> LastFetch {
        self.last_fetches.get_or_compute(at, || self.read_last_fetch(at).unwrap_or(LastFetch::Undated))
    }

    fn read_last_fetch(&self, at: Timestamp) -> Option<LastFetch> {
        let branch = &self.remote.default_branch.as_ref()?.branch;
        let url = self.git(&["remote", "get-url", "--", &self.remote.name])?;
        let repository = repository_path(&url);

        let updated = self.reflog_after(branch, at).filter(ReflogEntry::is_contact);
        let cloned = self.reflog_after(HEAD, at).filter(|entry| entry.is_clone_of(&repository));
        let mut tips = updated.into_iter().chain(cloned).map(|entry| entry.commit).collect::<Vec<_>>();

        let directories = self.git_directories()?;
        let has_own_times = directories.iter().any(|directory| existed_at(directory, at));
        if has_own_times {
            let files = directories.iter().map(|directory| directory.join("FETCH_HEAD"));
            let recent = files.filter(|file| modified_at(file).is_some_and(|fetched| fetched > at));
            tips.extend(recent.filter_map(|file| fetched_commit(&file, branch, &repository)));
        }

        if tips.is_empty() {
            return has_own_times.then_some(LastFetch::Earlier);
        }
        Some(LastFetch::Later(tips))
    }

    /// The last update of a remote-tracking branch, if it was after that time.
    fn reflog_after(&self, branch: &str, at: Timestamp) -> Option<ReflogEntry> {
        let reference = format!("refs/remotes/{}/{branch}", self.remote.name);
        let options = ["--walk-reflogs", "--max-count=1", "--no-show-signature", "--date=unix", "--format=%H %gD %gs"];
        let line = self.git(&[&["log"][..], &options, &[&reference, "--"]].concat())?;

        ReflogEntry::parse(line.trim_end()).filter(|entry| entry.at > at)
    }

    /// Each linked work tree has its own `FETCH_HEAD`.
    fn git_directories(&self) -> Option<Vec<PathBuf>> {
        let listed = self.git(&["rev-parse", "--git-dir", "--git-common-dir"])?;
        Some(listed.lines().map(|directory| self.root.join(directory)).collect())
    }
}

impl ReflogEntry {
    /// Reads `COMMIT REFERENCE@{SECONDS} REASON`.
    fn parse(line: &str) -> Option<Self> {
        let (commit, rest) = line.split_once(' ')?;
        let (seconds, reason) = rest.split_once("@{")?.1.split_once("} ")?;
        let at = Timestamp::from_second(seconds.parse().ok()?).ok()?;

        Some(Self { commit: commit.to_owned(), at, reason: reason.to_owned() })
    }

    fn is_contact(&self) -> bool {
        CONTACTS.iter().any(|contact| self.reason.starts_with(contact))
    }

    fn is_clone_of(&self, repository: &str) -> bool {
        self.reason.strip_prefix(CLONED_FROM).is_some_and(|url| repository_path(url) == repository)
    }
}

/// Each line of `FETCH_HEAD` has a commit, a flag and `branch 'NAME' of URL`, with tabs between them.
fn fetched_commit(fetch_head: &Path, branch: &str, repository: &str) -> Option<String> {
    let text = std::fs::read_to_string(fetch_head).ok()?;
    let separator = format!("\tbranch '{branch}' of ");

    let mut lines = text.lines().filter_map(|line| line.split_once(&separator));
    let (start, _) = lines.find(|(_, url)| repository_path(url) == repository)?;
    start.split('\t').next().map(str::to_owned)
}

fn existed_at(git_directory: &Path, at: Timestamp) -> bool {
    FIRST_FILES.iter().filter_map(|file| modified_at(&git_directory.join(file))).any(|written| written <= at)
}

/// In whole seconds, as Kubernetes has the time of a deploy.
fn modified_at(file: &Path) -> Option<Timestamp> {
    let modified = Timestamp::try_from(file.metadata().ok()?.modified().ok()?).ok()?;
    Timestamp::from_second(modified.as_second()).ok()
}
