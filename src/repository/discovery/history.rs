//! The revisions of the deployed branch from which a workload may have been deployed.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::subject::Subject;
use crate::repository::files::{Edits, Files, Snapshot};
use crate::repository::live::LiveSource;
use crate::repository::render::tool::Tools;
use crate::repository::revisions::DeployedBranch;

/// How much older than its deploy the deployed commit may be.
const DEPLOY_DELAY: SignedDuration = SignedDuration::from_hours(24);

/// How much earlier than this workload another release may have been deployed.
const OTHER_DEPLOY_DELAY: SignedDuration = SignedDuration::from_hours(30 * 24);

/// A revision is given as the edits that turn the checked-out files into it.
///
/// Every method but `tip` may download the history that a shallow or single-branch clone lacks.
pub(crate) struct DeployHistory<'a> {
    files: &'a Files,
    live: &'a LiveSource,
    tools: &'a Tools,
    /// The deployed branch, without any downloaded history.
    cloned: Arc<DeployedBranch>,
    /// The time of the workload's last deploy.
    deployed_at: Timestamp,
}

pub(crate) struct VersionsForDeploy {
    /// Those that were current then, or later.
    pub since: Vec<Edits>,
    /// The same, and those from shortly before, which a slow pipeline may have deployed.
    pub deployable: Vec<Edits>,
}

impl<'a> DeployHistory<'a> {
    pub(crate) fn of(Subject { catalog, live, .. }: Subject<'a>) -> Self {
        let mut synced = live.owners.iter().map(|owner| catalog.source_resolver.synced_revisions(owner));
        let cloned = catalog.files.revisions.deployed_branch(&synced.find(|all| !all.is_empty()).unwrap_or_default());
        Self { files: &catalog.files, live, tools: &catalog.renderer.tools, cloned, deployed_at: live.deployed_at() }
    }

    /// The files at the tip of the branch. The cluster has no edit of the checked-out branch yet.
    pub(crate) fn tip(&self) -> Snapshot<'_> {
        Snapshot { files: self.files, edits: &self.cloned.contents }
    }

    /// The branch, if possible with every commit from which the workload may have its values.
    pub(crate) fn branch(&self) -> Arc<DeployedBranch> {
        self.branch_since(self.oldest_deployable())
    }

    /// Whether a shallow clone still hides some of those commits.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.needs_history() && self.branch().is_cut_off_after(self.oldest_deployable())
    }

    /// The revisions of the files from which the workload may have been deployed.
    pub(crate) fn deployable(&self, files: &[String]) -> Vec<Edits> {
        self.branch().revisions(files, self.before_deploy(DEPLOY_DELAY), self.deployed_at)
    }

    /// Those that were current at the last deploy, or later.
    pub(crate) fn since_deploy(&self, files: &[String]) -> Vec<Edits> {
        self.branch().revisions(files, self.deployed_at, self.deployed_at)
    }

    /// The versions of the files for a deploy at that time, which may be an earlier one.
    pub(crate) fn versions_for(&self, files: &[String], at: Timestamp) -> VersionsForDeploy {
        let branch = self.branch();
        let then = Self { cloned: Arc::clone(&self.cloned), deployed_at: at, ..*self };

        // No deploy has shown that the release follows a file from after the last one.
        let mut distant = branch.distant_revision(files, at);
        if let Some(edits) = &mut distant {
            edits.retain(|file, _| !branch.is_added_after(file, self.deployed_at));
        }

        VersionsForDeploy {
            since: then.since_deploy(files).into_iter().chain(distant.clone()).collect(),
            deployable: then.deployable(files).into_iter().chain(distant).collect(),
        }
    }

    /// The values that a file has had since another release was deployed, or else recently.
    pub(crate) fn values_since(&self, file: &str, since: Option<Timestamp>) -> Vec<Value> {
        let since = since.unwrap_or_else(|| self.before_deploy(OTHER_DEPLOY_DELAY));
        let revisions = self.branch_since(since).revisions(&[file.to_owned()], since, self.deployed_at);
        revisions.iter().map(|edits| Snapshot { files: self.files, edits }.values(file)).collect()
    }

    /// Whether a shallow clone still hides recent values of the files.
    pub(crate) fn lacks_recent_values(&self) -> bool {
        let since = self.before_deploy(OTHER_DEPLOY_DELAY);
        self.needs_history() && self.branch_since(since).is_cut_off_after(since)
    }

    fn branch_since(&self, since: Timestamp) -> Arc<DeployedBranch> {
        let is_wanted =
            self.needs_history() && (self.cloned.is_cut_off_after(since) || self.cloned.lacks_default_branch());
        let unshallowed = is_wanted.then(|| self.cloned.unshallowed(self.tools));
        unshallowed.flatten().unwrap_or_else(|| Arc::clone(&self.cloned))
    }

    /// The history does not matter if Argo CD or Flux names the source.
    const fn needs_history(&self) -> bool {
        self.live.owners.is_empty()
    }

    fn oldest_deployable(&self) -> Timestamp {
        self.live.values_deployed_since().checked_sub(DEPLOY_DELAY).unwrap_or(Timestamp::MIN)
    }

    fn before_deploy(&self, delay: SignedDuration) -> Timestamp {
        self.deployed_at.checked_sub(delay).unwrap_or(Timestamp::MIN)
    }
}
