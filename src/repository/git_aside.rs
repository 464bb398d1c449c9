//! Tells the changes of a failed hook from an edit that the user has saved meanwhile.
//!
//! Both only show as a changed file. So kapr sets each such change aside, and commits again. A hook then repeats its
//! change. Any other change is the user's, and returns to the work tree after the last attempt.

use std::path::PathBuf;

use super::files::Edits;
use super::git::GitError;
use super::git_change::PendingChange;

/// The changes that no hook has repeated, oldest first.
#[derive(Default)]
pub(crate) struct SetAside(Vec<ChangedFile>);

/// A content of `None` stands for a removed file.
struct ChangedFile {
    file: String,
    changed: Option<Vec<u8>>,
    /// What kapr has put in its place.
    restored: Option<Vec<u8>>,
    /// It keeps the change if kapr is killed.
    copy: PathBuf,
}

impl PendingChange<'_> {
    /// Takes each new change out of the work tree, which has `actual` in place of `expected`. Returns the repeated ones.
    pub(crate) async fn set_aside(
        &self,
        aside: &mut SetAside,
        expected: &Edits,
        actual: &Edits,
    ) -> Result<Edits, GitError> {
        let mut repeated = Edits::new();
        for (file, text) in actual.iter().filter(|(file, text)| expected.get(*file) != Some(text)) {
            let changed = self.content_of(file);
            if let Some(index) = aside.0.iter().position(|known| known.file == *file && known.changed == changed) {
                aside.0.remove(index).discard();
                repeated.insert(file.clone(), text.clone());
                continue;
            }

            let copy = self.save_copy(file, changed.as_deref().unwrap_or_default()).await?;
            match expected.get(file) {
                Some(text) => self.put(file, Some(text.as_bytes()).filter(|text| !text.is_empty()))?,
                None => drop(self.git.run_on("checkout", &["--quiet", &self.parent], &[file.clone()].into()).await?),
            }
            aside.0.push(ChangedFile { file: file.clone(), changed, restored: self.content_of(file), copy });
        }
        Ok(repeated)
    }

    /// Returns each file that has changed again since, with the copy of its earlier change.
    pub(crate) fn put_back(&self, aside: SetAside) -> Vec<(String, PathBuf)> {
        let mut left = Vec::new();
        for one in aside.0.into_iter().rev() {
            if self.content_of(&one.file) == one.restored && self.put(&one.file, one.changed.as_deref()).is_ok() {
                one.discard();
            } else {
                left.push((one.file, one.copy));
            }
        }
        left
    }

    fn content_of(&self, file: &str) -> Option<Vec<u8>> {
        std::fs::read(self.git.root.join(file)).ok()
    }

    fn put(&self, file: &str, content: Option<&[u8]>) -> Result<(), GitError> {
        let path = self.git.root.join(file);
        let result = content.map_or_else(|| std::fs::remove_file(&path), |content| std::fs::write(&path, content));
        result.map_err(|error| GitError::File { file: file.to_owned(), error })
    }
}

impl ChangedFile {
    /// Each copy has a directory of its own.
    fn discard(self) {
        let _ = self.copy.parent().map(std::fs::remove_dir_all);
    }
}
