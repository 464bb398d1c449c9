//! The `git` program. Who commits, what is signed and which hooks run is its business, and so are the words of a refusal.
//! May not: know what a manifest is.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// A work tree.
#[derive(Clone, Debug)]
pub struct Git {
    pub root: PathBuf,
}

/// A file that a commit changes or makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Write<'a> {
    pub file: &'a str,
    /// What stands there now; `None`: there is no such file.
    pub before: Option<&'a str>,
    pub after: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub enum GitError {
    #[error("cannot run git: {0}")]
    NoGit(io::Error),
    /// `words`: git's own, or those of a hook.
    #[error("git {what} was refused")]
    Refused { what: &'static str, words: String },
    #[error("cannot write {file}: {error}")]
    File { file: String, error: io::Error },
    #[error("{file} was changed by somebody else just now")]
    Changed { file: String },
}

impl Git {
    /// The work tree that a folder belongs to.
    pub async fn open(folder: &Path) -> Result<Self, GitError> {
        let here = Self { root: folder.to_owned() };
        let root = here.ask("rev-parse", &["--show-toplevel"]).await?;
        Ok(Self { root: root.trim_end_matches(['\r', '\n']).into() })
    }

    /// The files that git knows, by their paths from the root.
    pub async fn files(&self) -> Result<BTreeSet<String>, GitError> {
        Ok(names(&self.ask("ls-files", &["-z"]).await?).map(str::to_owned).collect())
    }

    /// The branch; `None` where HEAD is a commit.
    pub async fn branch(&self) -> Option<String> {
        let name = self.ask("symbolic-ref", &["--quiet", "--short", "HEAD"]).await.ok()?;
        Some(name.trim().to_owned())
    }

    /// The default branch of `origin`, if the clone knows it.
    pub async fn default_branch(&self) -> Option<String> {
        let name = self.ask("symbolic-ref", &["--quiet", "--short", "refs/remotes/origin/HEAD"]).await.ok()?;
        Some(name.trim().strip_prefix("origin/")?.to_owned())
    }

    /// The URLs of the remotes. They may contain credentials.
    pub async fn remotes(&self) -> Vec<String> {
        let listed = self.ask("config", &["--get-regexp", r"^remote\..*\.url$"]).await.unwrap_or_default();
        listed.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned())).collect()
    }

    /// The files among `files` that are modified or untracked.
    pub async fn dirty(&self, files: &BTreeSet<&str>) -> Result<Vec<String>, GitError> {
        let options = ["--porcelain", "-z", "--no-renames", "--untracked-files=all"];
        // Two letters say how, then comes the name.
        let changed = self.run("status", &options, files.iter().copied(), "").await?;
        Ok(names(&changed).filter_map(|line| line.get(3..)).map(str::to_owned).collect())
    }

    /// The text of a file in the work tree; `None` where there is none, or no text, or a link to another file.
    pub fn read(&self, file: &str) -> Option<String> {
        let path = self.root.join(file);
        let is_file = std::fs::symlink_metadata(&path).is_ok_and(|found| found.is_file());
        is_file.then(|| std::fs::read_to_string(&path).ok()).flatten()
    }

    /// Commits these files and nothing else, and says which commit it is. Where git refuses, they are as they were.
    pub async fn commit(&self, writes: &[Write<'_>], message: &str) -> Result<String, GitError> {
        let mut written = 0;
        let done = self.try_commit(writes, message, &mut written).await;
        if done.is_err() {
            self.take_back(&writes[..written]).await;
        }
        done?;
        Ok(self.ask("rev-parse", &["HEAD"]).await?.trim().to_owned())
    }

    /// `written`: so many files were opened for writing.
    async fn try_commit(&self, writes: &[Write<'_>], message: &str, written: &mut usize) -> Result<(), GitError> {
        for write in writes {
            let failed = |error| GitError::File { file: write.file.to_owned(), error };
            if write.before.is_some() && self.read(write.file).as_deref() != write.before {
                return Err(GitError::Changed { file: write.file.to_owned() });
            }
            let path = self.root.join(write.file);
            let mut options = std::fs::OpenOptions::new();
            // What git does not know may still be there, and somebody's.
            match write.before {
                Some(_) => options.write(true).truncate(true),
                None => options.write(true).create_new(true),
            };
            let mut opened = options.open(path).map_err(failed)?;
            *written += 1;
            io::Write::write_all(&mut opened, write.after.as_bytes()).map_err(failed)?;
        }
        let new = new(writes);
        if !new.is_empty() {
            self.run("add", &["--intent-to-add"], new.into_iter(), "").await?;
        }
        let files = writes.iter().map(|write| write.file);
        self.run("commit", &["--quiet", "--only", "--file=-"], files, message).await?;
        Ok(())
    }

    async fn take_back(&self, writes: &[Write<'_>]) {
        let new = new(writes);
        if !new.is_empty() {
            let options = ["--cached", "--force", "--quiet", "--ignore-unmatch"];
            let _ = self.run("rm", &options, new.into_iter(), "").await;
        }
        for write in writes {
            let path = self.root.join(write.file);
            let _ = match write.before {
                Some(before) => std::fs::write(path, before),
                None => std::fs::remove_file(path),
            };
        }
    }

    async fn ask(&self, what: &'static str, options: &[&str]) -> Result<String, GitError> {
        self.run(what, options, std::iter::empty(), "").await
    }

    async fn run(
        &self,
        what: &'static str,
        options: &[&str],
        files: impl Iterator<Item = &str>,
        input: &str,
    ) -> Result<String, GitError> {
        let mut command = Command::new("git");
        command.arg("-C").arg(&self.root).arg(what).args(options);
        // A name with a star in it is a name. Said here and not in the environment, which the hooks get too.
        let files = files.map(|file| format!(":(literal){file}")).collect::<Vec<_>>();
        if !files.is_empty() {
            command.arg("--").args(files);
        }
        if what == "status" {
            command.env("GIT_OPTIONAL_LOCKS", "0");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(GitError::NoGit)?;
        if let Some(mut stdin) = child.stdin.take() {
            // Who does not read it has refused already.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        let ended = child.wait_with_output().await.map_err(GitError::NoGit)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if ended.status.success() {
            return Ok(text(&ended.stdout));
        }
        // A hook may say why on either.
        let words = text(&ended.stdout) + &text(&ended.stderr);
        Err(GitError::Refused { what, words })
    }
}

fn new<'a>(writes: &[Write<'a>]) -> Vec<&'a str> {
    writes.iter().filter(|write| write.before.is_none()).map(|write| write.file).collect()
}

fn names(listed: &str) -> impl Iterator<Item = &str> {
    listed.split('\0').filter(|name| !name.is_empty())
}
