//! Writes, stages, commits and undoes an edit, and finds the changes of git hooks. Only `git_aside.rs` also writes to the work tree.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::files::{Edits, base_name, folder};
use super::git::{Git, GitError};
use super::git_marks::MarkedFile;

/// Starts the names in the git directory that keep what [`PendingChange::undo`] takes out, unless kapr has written it.
const UNDONE: &str = "KAPR_UNDONE";

/// An edit that has been written to the work tree.
pub(crate) struct PendingChange<'a> {
    pub(super) git: &'a Git,
    /// `HEAD` before the edit.
    pub(super) parent: String,
    /// The contents that the edit replaces. New files are absent.
    originals: &'a Edits,
    /// The files that were opened for writing.
    written: BTreeSet<String>,
    /// What kapr has written to them. A removed file is empty.
    edits: Edits,
    /// Those of them whose marks are lifted until the change ends.
    marked: Vec<MarkedFile>,
    /// The files that had uncommitted changes before the edit. They are the user's.
    dirty: BTreeSet<String>,
    /// The commit, once git has made it.
    commit: Option<String>,
}

/// What an undo has done with changes that were not kapr's.
#[derive(Default)]
pub(crate) struct ForeignChanges {
    /// Each edited file that someone else has changed since, with the copy of that content. Without a copy, the file is
    /// not restored.
    pub copies: Vec<(String, Option<PathBuf>)>,
    /// The changes to other files.
    pub patch: Option<PathBuf>,
}

impl Git {
    /// Writes `files`, which must have the contents in `originals` or else be new. Restores them on failure.
    pub(crate) async fn write<'a>(
        &'a self,
        files: &Edits,
        originals: &'a Edits,
        marked: &[MarkedFile],
    ) -> Result<PendingChange<'a>, GitError> {
        let parent = self.head().await?;
        if self.is_sparse().await {
            let missing = originals.keys().filter(|file| !self.root.join(file).exists()).cloned().collect();
            self.run_on("checkout", &["--quiet", "--ignore-skip-worktree-bits"], &missing).await?;
        }
        let dirty = self.diff_names(&[&parent]).await?;
        let marked = marked.iter().filter(|file| files.contains_key(&file.path)).cloned().collect();

        let (written, edits) = (BTreeSet::new(), files.clone());
        let mut change = PendingChange { git: self, parent, originals, written, edits, marked, dirty, commit: None };
        if let Err(error) = change.write(files).await {
            change.restore_written().await;
            change.finish().await;
            return Err(error);
        }
        Ok(change)
    }

    /// Saves a text in the git directory, and returns its path.
    pub(crate) async fn save(&self, name: &str, text: &str) -> Result<PathBuf, GitError> {
        let path = self.root.join(self.query("rev-parse", &["--git-path", name]).await?.trim_end());
        std::fs::write(&path, text).map_err(|error| GitError::File { file: name.to_owned(), error })?;
        Ok(path)
    }

    async fn is_sparse(&self) -> bool {
        self.query("config", &["--bool", "core.sparseCheckout"]).await.is_ok_and(|value| value.trim() == "true")
    }

    async fn head(&self) -> Result<String, GitError> {
        Ok(self.query("rev-parse", &["HEAD"]).await?.trim().to_owned())
    }

    /// Does nothing without files, where git would take all of them.
    pub(super) async fn run_on(
        &self,
        subcommand: &'static str,
        options: &[&str],
        files: &BTreeSet<String>,
    ) -> Result<String, GitError> {
        if files.is_empty() {
            return Ok(String::new());
        }
        let mut options = options.to_vec();
        if ["add", "rm"].contains(&subcommand) && self.is_sparse().await {
            options.push("--sparse");
        }
        self.run(subcommand, &options, files.iter().map(String::as_str), "").await
    }

    /// The contents of files in a commit, as a checkout would have them. A missing file is empty.
    pub(crate) async fn contents_at(&self, commit: &str, files: &BTreeSet<String>) -> Edits {
        let mut contents = Edits::new();
        for file in files {
            let text = self.query("cat-file", &["--filters", &format!("{commit}:{file}")]).await;
            contents.insert(file.clone(), text.unwrap_or_default());
        }
        contents
    }
}

impl PendingChange<'_> {
    async fn write(&mut self, files: &Edits) -> Result<(), GitError> {
        self.git.set_marks(&self.marked, false).await?;
        for (file, text) in files {
            let failed = |error| GitError::File { file: file.clone(), error };
            let original = self.originals.get(file);
            if original.is_some() && self.git.read(file).as_ref() != original {
                return Err(GitError::Changed { file: file.clone() });
            }
            if text.is_empty() {
                std::fs::remove_file(self.git.root.join(file)).map_err(failed)?;
                self.written.insert(file.clone());
                continue;
            }
            let mut options = std::fs::OpenOptions::new();
            // Never overwrite an untracked file.
            match original {
                Some(_) => options.write(true).truncate(true),
                None => options.write(true).create_new(true),
            };
            std::fs::create_dir_all(self.git.root.join(folder(file))).map_err(failed)?;
            let mut opened = options.open(self.git.root.join(file)).map_err(failed)?;
            self.written.insert(file.clone());
            io::Write::write_all(&mut opened, text.as_bytes()).map_err(failed)?;
        }
        self.git.run_on("add", &["--intent-to-add"], &self.new_files()).await.map(drop)
    }

    pub(crate) fn marked_files(&self) -> &[MarkedFile] {
        &self.marked
    }

    /// Puts the marks back. Best effort: the work is done.
    pub(crate) async fn finish(self) {
        let _ = self.git.set_marks(&self.marked, true).await;
    }

    fn new_files(&self) -> BTreeSet<String> {
        self.written.iter().filter(|file| !self.originals.contains_key(*file)).cloned().collect()
    }

    pub(crate) async fn stage(&self) -> Result<(), GitError> {
        self.git.run_on("add", &[], &self.written).await.map(drop)
    }

    /// Commits only these files, and returns the commit ID.
    pub(crate) async fn commit(&mut self, files: &Edits, message: &str, signoff: bool) -> Result<String, GitError> {
        let names = || files.keys().map(String::as_str);
        let options = ["--quiet", "--only", "--file=-"].into_iter().chain(signoff.then_some("--signoff"));
        let result = self.git.run("commit", &options.collect::<Vec<_>>(), names(), message).await;
        let head = self.git.head().await?;
        if let Err(error) = result {
            // An interrupt can kill git after it has made the commit.
            if head == self.parent || self.git.run("diff", &["--quiet", "HEAD"], names(), "").await.is_err() {
                return Err(error);
            }
        }
        self.commit = Some(head.clone());
        // With `--only`, what a hook stages reaches the commit but not the index. Best effort: the commit is made.
        if let Ok(committed) = self.committed_files().await {
            let _ = self.reset_index(&committed).await;
        }
        Ok(head)
    }

    /// Leaves out the files that the user had changed, whose staged contents are in no commit.
    async fn reset_index(&self, files: &BTreeSet<String>) -> Result<(), GitError> {
        let files = &(files - &self.dirty) | &self.written;
        self.git.run_on("reset", &["--quiet"], &files).await.map(drop)
    }

    async fn committed_files(&self) -> Result<BTreeSet<String>, GitError> {
        let Some(commit) = &self.commit else { return Ok(BTreeSet::new()) };
        self.git.diff_names(&["--ignore-submodules", &self.parent, commit]).await
    }

    /// The tracked files that have changed since the edit began, other than its own and the user's.
    async fn hook_files(&self) -> Result<BTreeSet<String>, GitError> {
        let changed = self.git.diff_names(&["--ignore-submodules", &self.parent]).await?;
        Ok(&(&changed - &self.dirty) - &self.written)
    }

    /// What the work tree has for the edited files, and for those that a hook has changed.
    pub(crate) async fn in_work_tree(&self) -> Result<Edits, GitError> {
        let files = &self.hook_files().await? | &self.written;
        Ok(files.into_iter().map(|file| (file.clone(), self.git.read(&file).unwrap_or_default())).collect())
    }

    /// What the commit has for the edited files, and for those that a hook has added to it.
    pub(crate) async fn in_commit(&self) -> Result<Edits, GitError> {
        let Some(commit) = &self.commit else { return Ok(Edits::new()) };
        let files = &self.committed_files().await? | &self.written;
        let mut contents = self.git.contents_at(commit, &files).await;
        // A checkout may have other line ends than the file that was committed.
        for file in &files - &self.git.diff_names(&[commit]).await? {
            contents.extend(self.git.read(&file).map(|text| (file, text)));
        }
        Ok(contents)
    }

    /// The contents of files before the edit.
    pub(crate) async fn before(&self, files: &BTreeSet<String>) -> Edits {
        self.git.contents_at(&self.parent, files).await
    }

    /// Stages what a hook has changed but left out of the commit, and returns those files.
    pub(crate) async fn stage_leftovers(&self) -> Result<BTreeSet<String>, GitError> {
        let files = &self.hook_files().await? | &self.written;
        let leftovers = &self.git.diff_names(&["HEAD"]).await? & &files;
        self.git.run_on("add", &[], &leftovers).await?;
        Ok(leftovers)
    }

    /// Takes back the commit, the edit and what hooks have made of it. The user may have saved a file meanwhile, so
    /// whatever kapr has not written is saved first.
    ///
    /// Failures are ignored, so that the cause of the undo is the error that is reported.
    pub(crate) async fn undo(self) -> ForeignChanges {
        if let Some(commit) = &self.commit {
            let committed = self.committed_files().await.unwrap_or_default();
            let _ = self.git.query("update-ref", &["HEAD", &self.parent, commit]).await;
            let _ = self.reset_index(&committed).await;
        }
        let foreign = ForeignChanges { copies: self.restore_written().await, patch: self.restore_others().await };
        self.finish().await;
        foreign
    }

    /// Returns the path of the patch that has their changes.
    async fn restore_others(&self) -> Option<PathBuf> {
        let others = self.hook_files().await.ok().filter(|others| !others.is_empty())?;
        let options =
            ["--binary", "--no-color", "--no-ext-diff", "--no-textconv", "--src-prefix=a/", "--dst-prefix=b/"];
        // git writes the bytes, which need not be UTF-8, and no later undo overwrites them.
        let path = self.git.save(&format!("{UNDONE}.{}.patch", std::process::id()), "").await.ok()?;
        let output = format!("--output={}", path.display());
        self.git.run_on("diff", &[&options[..], &[&output, &self.parent]].concat(), &others).await.ok()?;
        self.git.run_on("checkout", &["--quiet", &self.parent], &others).await.ok()?;
        Some(path)
    }

    /// Returns [`ForeignChanges::copies`].
    async fn restore_written(&self) -> Vec<(String, Option<PathBuf>)> {
        let options = ["--cached", "--force", "--quiet", "--ignore-unmatch"];
        let _ = self.git.run_on("rm", &options, &self.new_files()).await;

        let mut copies = Vec::new();
        for file in &self.written {
            let path = self.git.root.join(file);
            let content = std::fs::read(&path).unwrap_or_default();
            if !content.is_empty() && self.edits.get(file).is_none_or(|text| text.as_bytes() != content) {
                let copy = self.save_copy(file, &content).await.ok();
                let is_saved = copy.is_some();
                copies.push((file.clone(), copy));
                if !is_saved {
                    continue;
                }
            }

            let _ = match self.originals.get(file) {
                Some(original) => std::fs::write(path, original),
                None => std::fs::remove_file(path),
            };
        }
        copies
    }

    pub(super) async fn save_copy(&self, file: &str, content: &[u8]) -> Result<PathBuf, GitError> {
        let failed = |error| GitError::File { file: file.to_owned(), error };
        let git_directory = self.git.query("rev-parse", &["--absolute-git-dir"]).await?;
        let directory = tempfile::Builder::new().prefix(&format!("{UNDONE}.")).tempdir_in(git_directory.trim_end());

        let path = directory.map_err(failed)?.keep().join(base_name(file));
        std::fs::write(&path, content).map_err(failed)?;
        Ok(path)
    }
}
