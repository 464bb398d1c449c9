//! The recent contents of tracked files. The tip of a branch may still wait for its deploy, so the cluster may have
//! one of these.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;

use super::files::Edits;
use super::git::split_nul;
use super::memo::Memo;
use crate::program;

/// The most changes of the same files that are read.
const MAX_CHANGES: usize = 10;

/// The most commits whose changed files are listed.
const MAX_COMMITS: usize = 200;

/// The history that leads to one commit. Without a commit, or if git fails, it is empty. Its methods block.
#[derive(Debug, Default)]
pub(crate) struct Revisions {
    root: PathBuf,
    tip: Option<String>,
    by_files: Memo<Vec<String>, Arc<[Revision]>>,
    recent_changes: Memo<(), Arc<[Change]>>,
}

/// Some files as they were before a commit changed one of them.
#[derive(Debug)]
struct Revision {
    replaced_at: Timestamp,
    contents: Edits,
}

#[derive(Debug)]
struct Change {
    commit: String,
    at: Timestamp,
    files: Vec<String>,
}

impl Revisions {
    pub(crate) fn new(root: &Path, tip: Option<String>) -> Self {
        Self { root: root.to_owned(), tip, ..Self::default() }
    }

    /// The contents that the files had together at some time after `since`, newest first. A missing file is empty.
    pub(crate) fn of(&self, files: &[String], since: Timestamp) -> Vec<Edits> {
        if files.is_empty() {
            return Vec::new();
        }
        let all = self.by_files.get_or_compute(files.to_vec(), || self.read(files));
        all.iter().filter(|revision| revision.replaced_at > since).map(|revision| revision.contents.clone()).collect()
    }

    pub(crate) fn changed_since(&self, since: Timestamp) -> BTreeSet<String> {
        let changes = self.recent_changes.get_or_compute((), || self.changes(&[], MAX_COMMITS).into());
        changes.iter().filter(|change| change.at > since).flat_map(|change| change.files.clone()).collect()
    }

    fn read(&self, files: &[String]) -> Arc<[Revision]> {
        let revisions = self.changes(files, MAX_CHANGES).into_iter().map(|Change { commit, at, .. }| {
            let contents = files.iter().map(|file| {
                let text = self.git(&["cat-file", "--filters", &format!("{commit}^:{file}")]);
                (file.clone(), text.unwrap_or_default())
            });
            Revision { replaced_at: at, contents: contents.collect() }
        });
        revisions.collect()
    }

    /// The commits that have modified any of the files, or any file at all. A merge stands for the commits that it brings
    /// in, because those were not deployed before it.
    fn changes(&self, files: &[String], limit: usize) -> Vec<Change> {
        let Some(tip) = &self.tip else { return Vec::new() };
        let limit = format!("--max-count={limit}");
        let paths = files.iter().map(|file| format!(":(literal){file}")).collect::<Vec<_>>();
        // No path starts with a slash.
        let mut arguments = vec!["log", "-z", "--format=/%H %ct", "--no-show-signature", "--first-parent", "-m"];
        arguments.extend(["--name-only", "--no-renames", "--no-follow", "--diff-filter=M", &limit, tip, "--"]);
        arguments.extend(paths.iter().map(String::as_str));

        let mut changes = Vec::<Change>::new();
        for field in split_nul(&self.git(&arguments).unwrap_or_default()) {
            if let Some(change) = field.strip_prefix('/').and_then(parse_header) {
                changes.push(change);
            } else if let Some(last) = changes.last_mut() {
                last.files.push(field.trim_start_matches('\n').to_owned());
            }
        }
        changes
    }

    fn git(&self, arguments: &[&str]) -> Option<String> {
        let mut command = program::command("git");
        command.arg("-C").arg(&self.root).args(arguments).stdin(std::process::Stdio::null());
        let output = command.output().ok().filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    }
}

fn parse_header(header: &str) -> Option<Change> {
    let (commit, seconds) = header.split_once(' ')?;
    let at = Timestamp::from_second(seconds.trim().parse().ok()?).ok()?;
    Some(Change { commit: commit.to_owned(), at, files: Vec::new() })
}
