//! What a clone has recorded about its last contact with the remote.
//!
//! The reflog has the time of a clone, and of a fetch or push that has moved the branch. A fetch without new commits
//! only rewrites the file `FETCH_HEAD`.

use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::{DeployedBranch, commit_of};
use crate::repository::remote_url::repository_path;

/// How the reflog begins the reason for an update that has come from the remote.
const CONTACTS: [&str; 3] = ["fetch", "pull", "update by push"];
const CLONED_FROM: &str = "clone: from ";

const FETCH_HEAD: &str = "FETCH_HEAD";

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

/// A line of `FETCH_HEAD`.
struct Fetched {
    commit: String,
    /// Such as `branch 'main'`. It is empty for the remote's `HEAD`.
    name: String,
    repository: String,
    /// The command has named it, or the current branch merges it. git lists these first.
    is_requested: bool,
}

struct ReflogEntry {
    at: Timestamp,
    reason: String,
}

impl DeployedBranch {
    pub(super) fn last_fetch(&self, at: Timestamp) -> LastFetch {
        self.last_fetches.get_or_compute(at, || self.read_last_fetch(at).unwrap_or(LastFetch::Undated))
    }

    /// Whether the last fetch has taken anything from the remote.
    pub(super) fn has_fetched(&self) -> bool {
        let Some(repository) = self.remote_repository() else { return false };

        let directories = self.git_directories().unwrap_or_default();
        directories.iter().any(|directory| !last_fetched(&directory.join(FETCH_HEAD), &repository).is_empty())
    }

    fn read_last_fetch(&self, at: Timestamp) -> Option<LastFetch> {
        let branch = &self.remote.default_branch.as_ref()?.branch;
        let repository = self.remote_repository()?;
        let mut tips = Vec::from_iter(self.tip_received_after(branch, at));

        let directories = self.git_directories()?;
        let has_own_times = directories.iter().any(|directory| existed_at(directory, at));
        if has_own_times {
            let files = directories.iter().map(|directory| directory.join(FETCH_HEAD));
            let recent = files.filter(|file| modified_at(file).is_some_and(|fetched| fetched > at));
            let fetched = recent.flat_map(|file| last_fetched(&file, &repository));
            tips.extend(fetched.filter(|one| one.name == format!("branch '{branch}'")).map(|one| one.commit));
        }

        if tips.is_empty() {
            return has_own_times.then_some(LastFetch::Earlier);
        }
        Some(LastFetch::Later(tips))
    }

    /// The commit of the remote-tracking branch, if the reflog shows that the remote had it after that time.
    fn tip_received_after(&self, branch: &str, at: Timestamp) -> Option<String> {
        let reference = format!("refs/remotes/{}/{branch}", self.remote.name);
        let update = self.last_reflog_entry(&reference, "");
        if update.as_ref().is_some_and(|update| update.has_other_source_than(branch)) {
            return None;
        }

        let is_updated = update.is_some_and(|update| update.at > at && update.is_contact());
        if !is_updated && !self.is_cloned_after(at) {
            return None;
        }

        commit_of(self.command(), &reference)
    }

    fn is_cloned_after(&self, at: Timestamp) -> bool {
        let Some(clone) = self.last_reflog_entry("main-worktree/HEAD", CLONED_FROM) else { return false };
        let Some(url) = clone.reason.strip_prefix(CLONED_FROM).filter(|_| clone.at > at) else { return false };

        // The reflog has the URL as it was typed.
        let cloned = repository_path(url);
        self.configured_url().is_some_and(|configured| repository_path(&configured) == cloned)
            || self.remote_repository() == Some(cloned)
    }

    fn last_reflog_entry(&self, reference: &str, reason: &str) -> Option<ReflogEntry> {
        let options = ["--walk-reflogs", "--max-count=1", "--no-show-signature", "--date=unix", "--format=%gD %gs"];
        let filter = format!("--grep-reflog=^{reason}");
        let line = self.git(&[&["log"][..], &options, &["--basic-regexp", &filter, reference, "--"]].concat())?;

        ReflogEntry::parse(line.trim_end())
    }

    fn remote_repository(&self) -> Option<String> {
        Some(repository_path(&self.git(&["remote", "get-url", "--", &self.remote.name])?))
    }

    /// Each linked work tree has its own `FETCH_HEAD`.
    fn git_directories(&self) -> Option<Vec<PathBuf>> {
        let listed = self.git(&["rev-parse", "--git-dir", "--git-common-dir"])?;
        Some(listed.lines().map(|directory| self.root.join(directory)).collect())
    }
}

impl ReflogEntry {
    /// Reads `REFERENCE@{SECONDS} REASON`.
    fn parse(line: &str) -> Option<Self> {
        let (seconds, reason) = line.split_once("@{")?.1.split_once("} ")?;
        let at = Timestamp::from_second(seconds.parse().ok()?).ok()?;

        Some(Self { at, reason: reason.to_owned() })
    }

    fn is_contact(&self) -> bool {
        CONTACTS.iter().any(|contact| self.reason.starts_with(contact))
    }

    /// A CI job fetches its own commit into the branch, as in `fetch origin +ID:refs/remotes/origin/main: storing ref`.
    fn has_other_source_than(&self, branch: &str) -> bool {
        let refspecs = self.reason.split(' ').filter_map(|word| word.trim_end_matches(':').split_once(':'));
        let mut own = refspecs.filter(|(_, destination)| destination.ends_with(&format!("/{branch}")));

        own.any(|(source, _)| source.trim_start_matches('+').trim_start_matches("refs/heads/") != branch)
    }
}

impl Fetched {
    /// Reads the commit, a flag and `NAME of URL`, with tabs between them.
    fn parse(line: &str) -> Option<Self> {
        let [commit, flag, description] = line.splitn(3, '\t').collect::<Vec<_>>()[..] else { return None };
        let (name, url) = description.split_once(" of ").unwrap_or(("", description));

        Some(Self {
            commit: commit.to_owned(),
            name: name.to_owned(),
            repository: repository_path(url),
            is_requested: flag.is_empty(),
        })
    }
}

/// What the last fetch has taken from the repository. `git fetch --append` keeps the lines of earlier fetches, so only
/// those from the last requested ref on are sure to be new.
fn last_fetched(fetch_head: &Path, repository: &str) -> Vec<Fetched> {
    let text = std::fs::read_to_string(fetch_head).unwrap_or_default();
    let mut all =
        text.lines().filter_map(Fetched::parse).filter(|one| one.repository == repository).collect::<Vec<_>>();

    let start = all.iter().rposition(|one| one.is_requested).unwrap_or(0);
    all.split_off(start)
}

fn existed_at(git_directory: &Path, at: Timestamp) -> bool {
    FIRST_FILES.iter().filter_map(|file| modified_at(&git_directory.join(file))).any(|written| written <= at)
}

/// In whole seconds, as Kubernetes has the time of a deploy.
fn modified_at(file: &Path) -> Option<Timestamp> {
    let modified = Timestamp::try_from(file.metadata().ok()?.modified().ok()?).ok()?;
    Timestamp::from_second(modified.as_second()).ok()
}
