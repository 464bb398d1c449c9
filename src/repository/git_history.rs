//! Queries about the commits that lead to `HEAD`.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::git::{Git, GitError, split_log};

/// A changed line that can change a request or limit: a value, a key of Helm values or of a JSON patch, or a path in a
/// kustomization. It leaves out most releases, which change an image.
const RELEVANT_LINE: &str = r"cpu|mem|resource|limit|request|value|patch|path|[0-9](m|[kmg]i)|\.ya?ml|\.json|\./";

/// A commit with one parent.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub id: String,
    pub parent: String,
    pub committed_at: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LogEntry {
    /// The short ID.
    pub id: String,
    pub message: String,
    /// Those that differ from any of its parents.
    pub files: BTreeSet<String>,
}

impl Git {
    /// The commits of a range, newest first.
    pub(crate) async fn log(&self, range: &str) -> Result<Vec<LogEntry>, GitError> {
        let format = "--format=/%h %B";
        let options =
            ["-z", format, "--no-show-signature", "--topo-order", "--name-only", "--no-renames", "-m", range, "--"];
        let log = self.query("log", &options).await?;

        let mut entries = Vec::<LogEntry>::new();
        for commit in split_log(&log) {
            let Some((id, message)) = commit.header.split_once(' ') else { continue };
            let files = commit.files.into_iter().map(str::to_owned);

            // A merge is listed once for each parent.
            match entries.last_mut().filter(|last| last.id == id) {
                Some(merge) => merge.files.extend(files),
                None => {
                    entries.push(LogEntry { id: id.to_owned(), message: message.to_owned(), files: files.collect() });
                }
            }
        }
        Ok(entries)
    }

    /// Whether the clone has a common ancestor of `HEAD` and this branch of the remote.
    pub(crate) async fn shares_history_with(&self, remote: &str, branch: &str) -> bool {
        self.query("merge-base", &["HEAD", &format!("refs/remotes/{remote}/{branch}")]).await.is_ok()
    }

    /// The commits since this second that may have changed a request or limit in these files, also under an earlier name.
    /// Newest first, and at most `limit`. Merges are represented by the commits that they bring in. The oldest commit
    /// does not count: in a shallow clone, it stands for all earlier ones. The commits of `tip` count beside those of `HEAD`.
    pub(crate) async fn resource_commits(
        &self,
        tip: &str,
        files: &BTreeSet<String>,
        since: Timestamp,
        limit: usize,
    ) -> Result<Vec<Commit>, GitError> {
        let since = format!("--max-age={}", since.as_second());
        let files = self.with_earlier_names(files, &since).await?;
        let options = [
            "--format=%H %P %ct",
            "--no-show-signature",
            "--no-patch",
            "--no-follow",
            "--full-history",
            "--min-parents=1",
            "--max-parents=1",
            "--regexp-ignore-case",
            &format!("-G{RELEVANT_LINE}"),
            &format!("--max-count={limit}"),
            &since,
            "--ignore-missing",
            "HEAD",
            tip,
        ];
        let log = self.run("log", &options, files.iter().map(String::as_str), "").await?;
        Ok(log.lines().filter_map(parse_commit).collect())
    }

    async fn with_earlier_names(&self, files: &BTreeSet<String>, since: &str) -> Result<BTreeSet<String>, GitError> {
        let options = [
            "-z",
            "--format=",
            "--no-show-signature",
            "--name-status",
            "-M",
            "--diff-filter=R",
            since,
            "--ignore-missing",
            "HEAD",
            "--",
        ];
        let renames = self.query("log", &options).await?;
        let fields = renames.split('\0').filter(|field| !field.trim().is_empty()).collect::<Vec<_>>();
        let mut files = files.clone();
        // Newest first, so a file that was renamed twice is followed to its first name.
        for rename in fields.chunks(3) {
            if let [_status, old, new] = rename
                && files.contains(*new)
            {
                files.insert((*old).to_owned());
            }
        }
        Ok(files)
    }
}

fn parse_commit(line: &str) -> Option<Commit> {
    let mut words = line.split(' ');
    let id = words.next()?.to_owned();
    let parent = words.next()?.to_owned();
    let committed_at = Timestamp::from_second(words.next()?.parse().ok()?).ok()?;
    Some(Commit { id, parent, committed_at })
}
