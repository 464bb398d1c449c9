//! What the deployed branch has, and has recently had. Its tip may still wait for a deploy, so the cluster may have an
//! earlier revision.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};

use jiff::Timestamp;

use super::CONFIG_FILE;
use super::deploy::HEAD;
use super::files::{Edits, is_yaml};
use super::git::{LoggedCommit, git_in, split_log, split_nul};
use super::git_commits::RemoteBranch;
use super::git_tree::{Blob, read_all};
use super::memo::Memo;

/// The most changes of the same files that are read.
const MAX_CHANGES: usize = 10;
/// The most commits whose changed files are listed.
const MAX_COMMITS: usize = 200;

/// The options of `git log` that select a kind of change.
const MODIFIED: [&str; 2] = ["--no-renames", "--diff-filter=M"];
const ADDED_OR_MODIFIED: [&str; 2] = ["--no-renames", "--diff-filter=AM"];

/// The branches that may be deployed, seen from one checkout. Its methods block.
#[derive(Debug, Default)]
pub(crate) struct Revisions {
    root: PathBuf,
    checkout: Option<String>,
    default_branch: Option<RemoteBranch>,
    by_name: Memo<Option<String>, Arc<DeployedBranch>>,
}

/// If the clone lacks that branch, the checkout stands in for it. If git fails, it has no history.
#[derive(Debug, Default)]
pub(crate) struct DeployedBranch {
    root: PathBuf,
    checkout: Option<String>,
    tip: Option<String>,
    /// The YAML files that differ from the checkout, as the tip has them.
    pub contents: Edits,
    changes: Memo<Vec<String>, Arc<[Change]>>,
    is_shallow: OnceLock<bool>,
    /// By `COMMIT:FILE`.
    texts: Memo<String, Arc<str>>,
    checkout_changed_at: Memo<Vec<String>, Option<Timestamp>>,
}

#[derive(Debug)]
struct Change {
    commit: String,
    at: Timestamp,
    files: Vec<String>,
}

impl Revisions {
    pub(crate) fn new(root: &Path, checkout: Option<String>, default_branch: Option<RemoteBranch>) -> Self {
        Self { root: root.to_owned(), checkout, default_branch, by_name: Memo::default() }
    }

    /// `synced` has the revisions that the workload's owner names.
    pub(crate) fn deployed_branch(&self, synced: &BTreeSet<String>) -> Arc<DeployedBranch> {
        let name = synced.iter().find(|revision| *revision != HEAD);
        self.by_name.get_or_compute(name.cloned(), || Arc::new(self.read(name)))
    }

    fn read(&self, name: Option<&String>) -> DeployedBranch {
        let tip = self.default_branch.as_ref().and_then(|default| match name {
            Some(name) => commit_of(git_in(&self.root), &format!("refs/remotes/{}/{name}", default.remote)),
            None => Some(default.commit.clone()),
        });

        let branch = DeployedBranch {
            root: self.root.clone(),
            checkout: self.checkout.clone(),
            tip: self.checkout.clone(),
            ..DeployedBranch::default()
        };
        match tip {
            Some(tip) => branch.at_tip(tip),
            None => branch,
        }
    }
}

impl DeployedBranch {
    fn at_tip(self, tip: String) -> Self {
        let contents = self.checkout.as_ref().and_then(|checkout| self.diff(&tip, checkout));
        Self { tip: Some(tip), contents: contents.unwrap_or_default(), ..self }
    }

    /// A file that only the checkout has is left out, because it may be a deployed one under a new name.
    fn diff(&self, tip: &str, checkout: &str) -> Option<Edits> {
        let arguments = ["diff-tree", "-r", "-z", "--no-renames", "--diff-filter=MD", tip, checkout, "--"];
        let listed = self.git(&arguments)?;

        // Each change is `:OLD-MODE NEW-MODE OLD-ID …` and then its path.
        let mut blobs = BTreeMap::new();
        for &[change, path] in split_nul(&listed).collect::<Vec<_>>().as_chunks().0 {
            let is_wanted = change.starts_with(":100") && is_yaml(path) && path != CONFIG_FILE;
            if let Some(id) = change.split(' ').nth(2).filter(|_| is_wanted) {
                blobs.insert(path, Blob::of_file(id));
            }
        }

        let contents =
            read_all(git_in(&self.root), &self.root, &blobs.iter().map(|(path, blob)| (*path, blob)).collect()).ok()?;
        Some(contents.into_iter().filter_map(|(path, bytes)| Some((path, String::from_utf8(bytes).ok()?))).collect())
    }

    /// What a deploy at some time after `since` may have taken for these files, as edits of the checkout.
    ///
    /// That is the tip, and each revision that was replaced after `since`. A deploy by hand may also have taken the
    /// checkout, if the files have not changed there since `deployed_at`.
    pub(crate) fn revisions(&self, files: &[String], since: Timestamp, deployed_at: Timestamp) -> Vec<Edits> {
        let mut revision = self.contents.clone();
        revision.retain(|file, _| files.contains(file));
        let differing = revision.keys().cloned().collect::<Vec<_>>();

        let mut revisions = vec![revision.clone()];
        for Change { commit, files, .. } in self.changes_of(files, since).iter().take_while(|change| change.at > since)
        {
            revision
                .extend(files.iter().map(|file| (file.clone(), self.text_of(&format!("{commit}^"), file).to_string())));
            revisions.push(revision.clone());
        }

        if !differing.is_empty() && self.checkout_changed_at(&differing).is_some_and(|at| at <= deployed_at) {
            revisions.push(Edits::new());
        }
        revisions
    }

    /// Whether [`Self::revisions`] leaves out some of the changes since then.
    pub(crate) fn has_changed_too_often(&self, files: &[String], since: Timestamp) -> bool {
        let changes = self.changes_of(files, since);
        changes.len() == MAX_CHANGES && changes.iter().all(|change| change.at > since)
    }

    /// Whether the clone is shallow, and may lack commits since that time.
    pub(crate) fn is_cut_off_after(&self, at: Timestamp) -> bool {
        let is_shallow = self.is_shallow.get_or_init(|| {
            let answer = self.tip.as_ref().and_then(|_| self.git(&["rev-parse", "--is-shallow-repository"]));
            answer.is_some_and(|text| text.trim() == "true")
        });
        *is_shallow && !self.changes(&[], MAX_COMMITS).iter().any(|change| change.at <= at)
    }

    /// One list of all changes mostly serves all files.
    fn changes_of(&self, files: &[String], since: Timestamp) -> Arc<[Change]> {
        let all = self.changes(&[], MAX_COMMITS);
        let is_complete = all.len() < MAX_COMMITS || all.iter().any(|change| change.at <= since);

        if !is_complete {
            return self.changes(files, MAX_CHANGES);
        }

        let recent = all.iter().filter(|change| change.at > since).map(|change| {
            let own = change.files.iter().filter(|file| files.contains(file));
            Change { commit: change.commit.clone(), at: change.at, files: own.cloned().collect() }
        });
        recent.filter(|change| !change.files.is_empty()).take(MAX_CHANGES).collect()
    }

    /// The commits that have modified any of the files, or any file at all, newest first.
    fn changes(&self, files: &[String], limit: usize) -> Arc<[Change]> {
        self.changes.get_or_compute(files.to_vec(), || self.log(self.tip.as_deref(), MODIFIED, files, limit).into())
    }

    fn checkout_changed_at(&self, files: &[String]) -> Option<Timestamp> {
        let newest = || self.log(self.checkout.as_deref(), ADDED_OR_MODIFIED, files, 1).pop().map(|change| change.at);
        self.checkout_changed_at.get_or_compute(files.to_vec(), newest)
    }

    fn text_of(&self, commit: &str, file: &str) -> Arc<str> {
        let name = format!("{commit}:{file}");
        let read = || self.git(&["cat-file", "--filters", &name]).unwrap_or_default().into();
        self.texts.get_or_compute(name.clone(), read)
    }

    /// A merge stands for the commits that it brings in, because those were not deployed before it.
    fn log(&self, tip: Option<&str>, kind: [&str; 2], files: &[String], limit: usize) -> Vec<Change> {
        let Some(tip) = tip else { return Vec::new() };
        let limit = format!("--max-count={limit}");
        let paths = files.iter().map(|file| format!(":(literal){file}")).collect::<Vec<_>>();

        let mut arguments = vec!["log", "-z", "--format=/%H %ct", "--no-show-signature", "--first-parent", "-m"];
        arguments.extend(kind);
        arguments.extend(["--name-only", "--no-follow", &limit, tip, "--"]);
        arguments.extend(paths.iter().map(String::as_str));

        let log = self.git(&arguments).unwrap_or_default();
        split_log(&log).into_iter().filter_map(parse_change).collect()
    }

    fn git(&self, arguments: &[&str]) -> Option<String> {
        output_of(git_in(&self.root), arguments)
    }
}

fn commit_of(git: Command, reference: &str) -> Option<String> {
    Some(output_of(git, &["show-ref", "--verify", "--hash", reference])?.trim().to_owned())
}

fn output_of(mut command: Command, arguments: &[&str]) -> Option<String> {
    command.args(arguments).stdin(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

fn parse_change(logged: LoggedCommit<'_>) -> Option<Change> {
    let (commit, seconds) = logged.header.split_once(' ')?;
    let at = Timestamp::from_second(seconds.trim().parse().ok()?).ok()?;
    Some(Change { commit: commit.to_owned(), at, files: logged.files.into_iter().map(str::to_owned).collect() })
}
