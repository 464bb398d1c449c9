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
    pub branch: Arc<DeployedBranch>,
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
        let branch = catalog.files.revisions.deployed_branch(&synced.find(|all| !all.is_empty()).unwrap_or_default());
        Self { files: &catalog.files, branch, deployed_at: live.deployed_at() }
    }

    /// For a choice between sources. It downloads the history that a shallow clone lacks, if it can.
    pub(crate) fn whole(subject: Subject<'a>) -> Self {
        let of_clone = Self::of(subject);
        if !of_clone.is_cut_off(subject) {
            return of_clone;
        }

        let branch = of_clone.branch.unshallowed(&subject.catalog.renderer.tools).unwrap_or(of_clone.branch);
        Self { branch, ..of_clone }
    }

    /// Whether a shallow clone may hide that another source had the live values. An owner names its source.
    pub(crate) fn is_cut_off(&self, Subject { live, .. }: Subject<'_>) -> bool {
        let since = live.values_deployed_since().checked_sub(DEPLOY_DELAY).unwrap_or(Timestamp::MIN);
        live.owners.is_empty() && self.branch.is_cut_off_after(since)
    }

    /// The files at the tip of the branch. The cluster has no edit of the checked-out branch yet.
    pub(crate) fn tip(&self) -> Snapshot<'_> {
        Snapshot { files: self.files, edits: &self.branch.contents }
    }

    /// The revisions of the files from which the workload may have been deployed.
    pub(crate) fn deployable(&self, files: &[String]) -> Vec<Edits> {
        self.branch.revisions(files, self.before_deploy(DEPLOY_DELAY), self.deployed_at)
    }

    /// Those that were current at the last deploy, or later.
    pub(crate) fn since_deploy(&self, files: &[String]) -> Vec<Edits> {
        self.branch.revisions(files, self.deployed_at, self.deployed_at)
    }

    /// The versions of the files for a deploy at that time, which may be an earlier one.
    pub(crate) fn versions_for(&self, files: &[String], at: Timestamp) -> VersionsForDeploy {
        let then = Self { files: self.files, branch: Arc::clone(&self.branch), deployed_at: at };

        // No deploy has shown that the release follows a file from after the last one.
        let mut distant = self.branch.distant_revision(files, at);
        if let Some(edits) = &mut distant {
            edits.retain(|file, _| !self.branch.is_added_after(file, self.deployed_at));
        }

        VersionsForDeploy {
            since: then.since_deploy(files).into_iter().chain(distant.clone()).collect(),
            deployable: then.deployable(files).into_iter().chain(distant).collect(),
        }
    }

    /// The values that a file has had since another release was deployed, or else recently.
    pub(crate) fn values_since(&self, file: &str, since: Option<Timestamp>) -> Vec<Value> {
        let since = since.unwrap_or_else(|| self.before_deploy(OTHER_DEPLOY_DELAY));
        let revisions = self.branch.revisions(&[file.to_owned()], since, self.deployed_at);
        revisions.iter().map(|edits| Snapshot { files: self.files, edits }.values(file)).collect()
    }

    fn before_deploy(&self, delay: SignedDuration) -> Timestamp {
        self.deployed_at.checked_sub(delay).unwrap_or(Timestamp::MIN)
    }
}
