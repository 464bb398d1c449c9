//! The paths, modes and contents of the files of a commit or of the index, whatever the work tree has of them.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Seek as _, Write as _};
use std::path::Path;

use super::files::child;
use super::git::{Git, GitError, git_in, split_nul};
use super::git_commits::RemoteBranch;
use crate::repository::other_manifests::OtherManifests;

const LINK_MODE: &str = "120000";
const SUBMODULE_MODE: &str = "160000";

/// A file of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Blob {
    id: String,
    pub is_link: bool,
    /// The directory of the submodule that has it; empty for the repository itself.
    submodule: String,
}

/// The files of a commit or of the index.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    pub blobs: BTreeMap<String, Blob>,
    /// The paths that must not be read from the work tree, because it has something else.
    pub differing: BTreeSet<String>,
    /// The directories of the submodules whose files are included.
    pub submodules: BTreeSet<String>,
    /// The commit whose history leads to these files.
    pub commit: Option<String>,
    pub default_branch: Option<RemoteBranch>,
    pub other_manifests: OtherManifests,
}

impl Tree {
    fn add_submodule(&mut self, directory: &str, inner: Self) {
        for (path, blob) in inner.blobs {
            let submodule = child(directory, &blob.submodule).trim_end_matches('/').to_owned();
            self.blobs.insert(child(directory, &path), Blob { submodule, ..blob });
        }
        self.differing.extend(inner.differing.iter().map(|path| child(directory, path)));
        self.submodules.insert(directory.to_owned());
    }
}

impl Blob {
    pub(super) fn of_file(id: &str) -> Self {
        Self { id: id.to_owned(), is_link: false, submodule: String::new() }
    }

    /// The contents as a checkout would have them, which decrypts a file of git-crypt. Blocks.
    pub(crate) fn read(&self, root: &Path, path: &str) -> io::Result<Vec<u8>> {
        let mut command = git_in(&root.join(&self.submodule));
        command.arg("cat-file");
        let inner_path = path.strip_prefix(&child(&self.submodule, "")).unwrap_or(path);
        if self.is_link {
            command.arg("blob");
        } else {
            command.arg("--filters").arg(format!("--path={inner_path}"));
        }
        let output = command.arg(&self.id).stdin(std::process::Stdio::null()).output()?;
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(io::Error::other(format!("git cannot read {path} of a commit")))
        }
    }
}

/// The contents of many files, as [`Blob::read`] gives them, with one process for most. Blocks.
pub(super) fn read_all(
    mut git: std::process::Command,
    root: &Path,
    blobs: &BTreeMap<&str, &Blob>,
) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut contents = BTreeMap::new();
    let mut batch = Vec::new();
    let mut requests = Vec::new();
    for (&path, blob) in blobs {
        if blob.submodule.is_empty() && !path.contains('\n') {
            writeln!(requests, "{} {path}", blob.id)?;
            batch.push(path.to_owned());
        } else {
            contents.insert(path.to_owned(), blob.read(root, path)?);
        }
    }
    if batch.is_empty() {
        return Ok(contents);
    }
    let mut stdin = tempfile::tempfile()?;
    stdin.write_all(&requests)?;
    stdin.rewind()?;
    // git reports the size from before the filters, so a random line separates the files.
    let separator = format!("kapr-{:x}", RandomState::new().hash_one(root));
    git.args(["cat-file", "--filters", &format!("--batch={separator}")]);
    let output = git.stdin(stdin).output()?;
    let pattern = regex::bytes::Regex::new(&format!("{separator}\n")).map_err(io::Error::other)?;
    let parts = pattern.split(&output.stdout).filter_map(|part| part.strip_suffix(b"\n")).collect::<Vec<_>>();
    if !output.status.success() || !output.stdout.starts_with(separator.as_bytes()) || parts.len() != batch.len() {
        return Err(io::Error::other("git cannot read the files that are not checked out"));
    }
    contents.extend(batch.into_iter().zip(parts.into_iter().map(<[u8]>::to_vec)));
    Ok(contents)
}

/// A line of `git ls-tree` or `git ls-files --stage`.
struct Entry<'a> {
    mode: &'a str,
    id: &'a str,
    path: &'a str,
}

/// The fields are `MODE TYPE ID` for a tree, and `MODE ID STAGE` for the index.
fn entries(listed: &str) -> impl Iterator<Item = Entry<'_>> {
    split_nul(listed).filter_map(|line| {
        let (fields, path) = line.split_once('\t')?;
        match fields.split(' ').collect::<Vec<_>>()[..] {
            [mode, "blob" | "commit", id] | [mode, id, _] => Some(Entry { mode, id, path }),
            _ => None,
        }
    })
}

fn blobs(listed: &str) -> BTreeMap<String, Blob> {
    let blob = |Entry { mode, id, path }| {
        (path.to_owned(), Blob { id: id.to_owned(), is_link: mode == LINK_MODE, submodule: String::new() })
    };
    entries(listed).filter(|entry| entry.mode != SUBMODULE_MODE).map(blob).collect()
}

impl Git {
    /// The tracked files, with those of the submodules that are checked out. A file whose deletion is not committed
    /// counts, because it is still an input of whatever is deployed from git.
    pub(crate) async fn index(&self) -> Result<Tree, GitError> {
        // This fails in a repository without commits.
        let committed = self.list_tree("HEAD").await.unwrap_or_default();
        let staged = self.query("ls-files", &["-z", "--stage"]).await?;
        let mut tree = Tree { blobs: blobs(&committed), commit: Some("HEAD".to_owned()), ..Tree::default() };
        tree.blobs.extend(blobs(&staged));
        tree.default_branch = self.known_default().await;
        tree.other_manifests = (*self.other_manifests).clone();
        for Entry { mode, path, .. } in entries(&staged) {
            // One that git does not open counts as not checked out.
            if mode == SUBMODULE_MODE
                && let Some(submodule) = self.submodule(path)
                && let Ok(inner) = Box::pin(submodule.index()).await
            {
                tree.add_submodule(path, inner);
            }
        }
        Ok(tree)
    }

    /// The files of a commit or tree, with those of the submodules that are checked out and have the recorded commit.
    pub(crate) async fn tree(&self, id: &str) -> Result<Tree, GitError> {
        let listed = self.list_tree(id).await?;
        let mut differing = self.diff_names(&[id]).await?;
        // `git diff` skips files that are marked assume-unchanged or skip-worktree. Only the others have the tag `H`.
        let tagged = self.query("ls-files", &["-v", "-z"]).await?;
        let unwatched = split_nul(&tagged).filter(|entry| !entry.starts_with("H "));
        differing.extend(unwatched.filter_map(|entry| entry.get(2..)).map(str::to_owned));
        let mut tree = Tree { blobs: blobs(&listed), differing, commit: Some(id.to_owned()), ..Tree::default() };
        tree.default_branch = self.known_default().await;
        tree.other_manifests = (*self.other_manifests).clone();
        for Entry { mode, id: commit, path } in entries(&listed) {
            if mode == SUBMODULE_MODE
                && let Some(submodule) = self.submodule(path)
                && matches!(submodule.commit_of(commit).await, Ok(Some(_)))
            {
                tree.add_submodule(path, Box::pin(submodule.tree(commit)).await?);
            }
        }
        Ok(tree)
    }

    async fn list_tree(&self, id: &str) -> Result<String, GitError> {
        self.query("ls-tree", &["-r", "-z", "--full-tree", id]).await
    }
}

/// `false` if git ignores the path, or cannot tell. Blocks.
pub(crate) fn would_track(root: &Path, path: &str) -> bool {
    const NOT_IGNORED: i32 = 1;
    let mut command = git_in(root);
    command.args(["check-ignore", "--quiet", "--"]).arg(format!("./{path}"));
    let is_in_git_directory = path.split('/').any(|name| name.eq_ignore_ascii_case(".git"));
    !is_in_git_directory && command.output().is_ok_and(|output| output.status.code() == Some(NOT_IGNORED))
}
