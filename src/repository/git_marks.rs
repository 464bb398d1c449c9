//! Files that are marked assume-unchanged or skip-worktree. git does not look at them, so `status` misses their changes,
//! and `add` and `commit` miss kapr's.

use std::collections::BTreeSet;

use super::git::{Git, GitError, split_nul};

/// A file's entry in the index.
#[derive(Clone, Debug)]
pub(crate) struct MarkedFile {
    pub path: String,
    /// As `MODE OBJECT STAGE`, a tab, and the path.
    entry: String,
    is_assumed_unchanged: bool,
    skips_work_tree: bool,
}

impl MarkedFile {
    /// From a line of `git ls-files -v --stage`. `None` without a mark.
    fn parse(line: &str) -> Option<Self> {
        let (tag, entry) = line.split_once(' ')?;
        let is_assumed_unchanged = ["h", "s"].contains(&tag);
        let skips_work_tree = ["S", "s"].contains(&tag);

        let path = entry.split_once('\t')?.1;
        (is_assumed_unchanged || skips_work_tree).then(|| Self {
            path: path.to_owned(),
            entry: entry.to_owned(),
            is_assumed_unchanged,
            skips_work_tree,
        })
    }

    /// As `git update-index` names them.
    pub(crate) fn marks(&self) -> impl Iterator<Item = &'static str> {
        let marks = [(self.is_assumed_unchanged, "assume-unchanged"), (self.skips_work_tree, "skip-worktree")];
        marks.into_iter().filter_map(|(is_set, mark)| is_set.then_some(mark))
    }
}

impl Git {
    /// Leaves out the files that a sparse checkout lacks.
    pub(crate) async fn marked_files(&self) -> Result<Vec<MarkedFile>, GitError> {
        let listed = self.query("ls-files", &["-v", "--stage", "-z"]).await?;
        let is_checked_out = |file: &MarkedFile| !file.skips_work_tree || self.root.join(&file.path).exists();
        Ok(split_nul(&listed).filter_map(MarkedFile::parse).filter(is_checked_out).collect())
    }

    /// The marked files whose content differs from the index. git compares them itself, through its filters, in a
    /// temporary index that has neither the marks nor any file times.
    pub(super) async fn hidden_changes(&self) -> Result<BTreeSet<String>, GitError> {
        let marked = self.marked_files().await?;
        if marked.is_empty() {
            return Ok(BTreeSet::new());
        }

        let directory = tempfile::tempdir().map_err(GitError::Spawn)?;
        let unmarked = Self { index_file: Some(directory.path().join("index")), ..self.clone() };
        let entries = marked.iter().flat_map(|file| [&file.entry, "\0"]).collect::<String>();
        unmarked.run("update-index", &["-z", "--index-info"], std::iter::empty(), &entries).await?;
        unmarked.query("update-index", &["-q", "--refresh"]).await?;

        let changed = unmarked.query("diff-files", &["--name-only", "-z", "--ignore-submodules=untracked"]).await?;
        Ok(split_nul(&changed).map(str::to_owned).collect())
    }

    pub(super) async fn set_marks(&self, files: &[MarkedFile], are_set: bool) -> Result<(), GitError> {
        let prefix = if are_set { "--" } else { "--no-" };
        for file in files {
            // git applies only one of these flags in a call.
            for mark in file.marks() {
                self.query("update-index", &[&format!("{prefix}{mark}"), "--", &file.path]).await?;
            }
        }
        Ok(())
    }
}
