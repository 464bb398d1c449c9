//! The revisions of the deployed branch from which a workload may have been deployed.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::subject::Subject;
use crate::repository::files::{Edits, Files, Snapshot};
use crate::repository::revisions::DeployedBranch;

/// How much older than its deploy the deployed commit may be.
const DEPLOY_DELAY: SignedDuration = SignedDuration::from_hours(24);

/// How much earlier than this workload another release may have been deployed.
const OTHER_DEPLOY_DELAY: SignedDuration = SignedDuration::from_hours(30 * 24);

/// A revision is given as the edits that turn the checked-out files into it.
pub(crate) struct DeployHistory<'a> {
    files: &'a Files,
    branch: Arc<DeployedBranch>,
    /// The time of the workload's last deploy.
    deployed_at: Timestamp,
}

impl<'a> DeployHistory<'a> {
    pub(crate) fn of(Subject { catalog, live, .. }: Subject<'a>) -> Self {
        let mut synced = live.owners.iter().map(|owner| catalog.source_resolver.synced_revisions(owner));
        let branch = catalog.files.revisions.deployed_branch(&synced.find(|all| !all.is_empty()).unwrap_or_default());
        Self { files: &catalog.files, branch, deployed_at: live.deployed_at() }
    }

    /// The files at the tip of the branch. The cluster has no edit of the checked-out branch yet.
    pub(crate) fn tip(&self) -> Snapshot<'_> {
        Snapshot { files: self.files, edits: &self.branch.contents }
    }

    /// The revisions of the files from which the workload may have been deployed.
    pub(crate) fn deployable(&self, files: &[String]) -> Vec<Edits> {
        self.branch.revisions(files, self.before_deploy(DEPLOY_DELAY), self.deployed_at)
    }

    /// Whether [`Self::deployable`] is complete.
    pub(crate) fn has_all_deployable(&self, files: &[String]) -> bool {
        let since = self.before_deploy(DEPLOY_DELAY);
        !self.branch.is_cut_off_after(since) && !self.branch.has_changed_too_often(files, self.deployed_at)
    }

    /// The last revisions of the files, however old they are.
    pub(crate) fn last_revisions(&self, files: &[String]) -> Vec<Edits> {
        self.branch.revisions(files, Timestamp::MIN, self.deployed_at)
    }

    pub(crate) fn is_shallow(&self) -> bool {
        self.branch.is_cut_off_after(Timestamp::MIN)
    }

    /// The values that a file has had since another release was deployed, or else recently.
    pub(crate) fn values_since(&self, file: &str, since: Option<Timestamp>) -> Vec<Value> {
        let since = since.unwrap_or_else(|| self.before_deploy(OTHER_DEPLOY_DELAY));
        let revisions = self.branch.revisions(&[file.to_owned()], since, self.deployed_at);
        revisions.iter().map(|edits| Snapshot { files: self.files, edits }.values(file)).collect()
    }

    /// Whether [`Self::values_since`] may lack recent values.
    pub(crate) fn lacks_recent_commits(&self) -> bool {
        self.branch.is_cut_off_after(self.before_deploy(OTHER_DEPLOY_DELAY))
    }

    fn before_deploy(&self, delay: SignedDuration) -> Timestamp {
        self.deployed_at.checked_sub(delay).unwrap_or(Timestamp::MIN)
    }
}
