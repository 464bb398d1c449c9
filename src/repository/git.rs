//! A wrapper around the `git` program, so that the user's author, signing and hook settings apply.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::program;
use crate::repository::other_manifests::OtherManifests;

/// A work tree.
#[derive(Clone, Debug)]
pub(crate) struct Git {
    pub root: PathBuf,
    /// The paths in flags start at the directory that the user has named. This is whether that is the root.
    pub is_opened_at_root: bool,
    pub(super) other_manifests: Arc<OtherManifests>,
    /// Used in place of the repository's own index.
    pub(super) index_file: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum GitError {
    #[error("cannot run git: {0}")]
    Spawn(io::Error),
    /// `output`: the output of git or a hook.
    #[error("git {subcommand} failed")]
    Failed { subcommand: &'static str, output: String },
    #[error("cannot write {file}: {error}")]
    File { file: String, error: io::Error },
    #[error("{file} was modified after the edit was planned")]
    Changed { file: String },
}

impl Git {
    /// Opens the work tree that contains a directory.
    pub(crate) async fn open(folder: &Path) -> Result<Self, GitError> {
        let here = Self::at(folder.to_owned());
        let root = here.query("rev-parse", &["--show-toplevel"]).await?;
        let root = PathBuf::from(root.trim_end_matches(['\r', '\n']));
        Ok(Self { is_opened_at_root: folder.canonicalize().ok() == root.canonicalize().ok(), ..Self::at(root) })
    }

    fn at(root: PathBuf) -> Self {
        Self { root, is_opened_at_root: true, other_manifests: Arc::default(), index_file: None }
    }

    /// The work tree of a submodule; `None` if it is not checked out.
    pub(super) fn submodule(&self, path: &str) -> Option<Self> {
        let root = self.root.join(path);
        root.join(".git").exists().then(|| Self::at(root))
    }

    /// The current branch; `None` for a detached HEAD.
    pub(crate) async fn branch(&self) -> Option<String> {
        let name = self.query("symbolic-ref", &["--quiet", "--short", "HEAD"]).await.ok()?;
        Some(name.trim().to_owned())
    }

    /// Whether the history is cut off, as in most CI checkouts.
    pub(crate) async fn is_shallow(&self) -> bool {
        self.query("rev-parse", &["--is-shallow-repository"]).await.is_ok_and(|answer| answer.trim() == "true")
    }

    /// The names of the local branches and of those on the remote.
    pub(crate) async fn branches(&self, remote: &str) -> Vec<String> {
        let of_remote = format!("refs/remotes/{remote}/");
        let prefixes = ["refs/heads/", &of_remote];
        let refs = self.query("for-each-ref", &["--format=%(refname)", prefixes[0], prefixes[1]]).await;
        let name = |full: &str| prefixes.iter().find_map(|prefix| full.strip_prefix(prefix)).map(str::to_owned);
        refs.unwrap_or_default().lines().filter_map(name).collect()
    }

    /// The URLs of the remotes. They may contain credentials.
    pub(crate) async fn remotes(&self) -> Vec<String> {
        let listed = self.query("config", &["--get-regexp", r"^remote\..*\.url$"]).await.unwrap_or_default();
        listed.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned())).collect()
    }

    /// The files that are modified or untracked, also if the index has a mark that hides this.
    pub(crate) async fn dirty(&self) -> Result<Vec<String>, GitError> {
        let options = ["--porcelain", "-z", "--no-renames", "--untracked-files=all", "--ignore-submodules=untracked"];
        // Each entry is a two-letter status, a space and the name.
        let (changed, hidden) = tokio::try_join!(self.query("status", &options), self.hidden_changes())?;
        let changed = split_nul(&changed).filter_map(|line| line.get(3..)).map(str::to_owned);
        Ok(Vec::from_iter(changed.chain(hidden).collect::<BTreeSet<_>>()))
    }

    /// The short ID and the message of each commit in `range` that has this text in its message, newest first. If there
    /// are `files`, the commit must have changed one of them.
    pub(crate) async fn messages(
        &self,
        range: &str,
        text: &str,
        files: &[&str],
    ) -> Result<Vec<(String, String)>, GitError> {
        let options = [
            "-z",
            "--format=%h %B",
            "--no-show-signature",
            "--topo-order",
            "--fixed-strings",
            &format!("--grep={text}"),
            "--full-history",
            "--ignore-missing",
            range,
        ];
        // `run` adds the separator only before files.
        let options = options.into_iter().chain(files.is_empty().then_some("--")).collect::<Vec<_>>();
        let log = self.run("log", &options, files.iter().copied(), "").await?;
        Ok(split_nul(&log)
            .filter_map(|entry| entry.split_once(' '))
            .map(|(id, message)| (id.into(), message.into()))
            .collect())
    }

    /// The contents of a file; `None` if it is missing, a symbolic link or not UTF-8.
    pub(crate) fn read(&self, file: &str) -> Option<String> {
        let path = self.root.join(file);
        let is_file = std::fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_file());
        is_file.then(|| std::fs::read_to_string(&path).ok()).flatten()
    }

    pub(super) async fn query(&self, subcommand: &'static str, options: &[&str]) -> Result<String, GitError> {
        self.run(subcommand, options, std::iter::empty(), "").await
    }

    pub(super) async fn run(
        &self,
        subcommand: &'static str,
        options: &[&str],
        files: impl Iterator<Item = &str>,
        stdin_text: &str,
    ) -> Result<String, GitError> {
        let mut command = Command::from(git_in(&self.root));
        if let Some(index_file) = &self.index_file {
            command.env("GIT_INDEX_FILE", index_file).args([
                "-c",
                "core.ignoreStat=false",
                "-c",
                "core.splitIndex=false",
            ]);
        }
        command.arg(subcommand).args(options);
        // File names must not be read as globs. `GIT_LITERAL_PATHSPECS` prevents that too, but hooks would inherit it.
        let files = files.map(|file| format!(":(literal){file}")).collect::<Vec<_>>();
        if !files.is_empty() {
            command.arg("--").args(files);
        }
        // Keeps `status` from locking and rewriting the index.
        if subcommand == "status" {
            command.env("GIT_OPTIONAL_LOCKS", "0");
        }
        // Only `add` and `commit` receive Ctrl-C, because they may wait for a hook, a filter or a passphrase. The rest
        // must finish: a killed query would look like a git failure, and cleanup after a commit depends on them.
        if !["add", "commit"].contains(&subcommand) {
            program::shield_from_interrupt(command.as_std_mut());
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(GitError::Spawn)?;
        let tie = program::Tie::to(child.id());
        if let Some(mut stdin) = child.stdin.take() {
            // A write error means that git has already exited, which its status reports.
            let _ = program::wait_for(stdin.write_all(stdin_text.as_bytes())).await;
        }
        let output = program::wait_for(child.wait_with_output()).await.map_err(GitError::Spawn)?;
        tie.release();

        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            return Ok(text(&output.stdout));
        }
        // Hooks write to either stream.
        let output = text(&output.stdout) + &text(&output.stderr);
        Err(GitError::Failed { subcommand, output })
    }
}

pub(super) fn split_nul(listed: &str) -> impl Iterator<Item = &str> {
    listed.split('\0').filter(|name| !name.is_empty())
}

/// One commit in the output of `git log -z --name-only`.
pub(super) struct LoggedCommit<'a> {
    /// What the format gives after its slash.
    pub header: &'a str,
    pub files: Vec<&'a str>,
}

/// The format must start with a slash, as no path does.
pub(super) fn split_log(log: &str) -> Vec<LoggedCommit<'_>> {
    let mut commits = Vec::new();
    for field in split_nul(log) {
        if let Some(header) = field.strip_prefix('/') {
            commits.push(LoggedCommit { header, files: Vec::new() });
        } else if let Some(last) = commits.last_mut() {
            last.files.push(field.trim_start_matches('\n'));
        }
    }
    commits
}

/// It starts no program, because every command asks.
pub(crate) fn is_in_work_tree(directory: &Path) -> bool {
    directory.is_absolute() && directory.ancestors().any(|directory| directory.join(".git").exists())
}

/// A git command that runs in a work tree.
pub(super) fn git_in(root: &Path) -> std::process::Command {
    let mut command = program::command("git");
    command.arg("-C").arg(root);
    command
}
