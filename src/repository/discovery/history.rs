//! The revisions of the deployed branch from which a workload may have been deployed.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::subject::Subject;
use crate::repository::files::{Edits, Files, Snapshot};
use crate::repository::live::LiveSource;
use crate::repository::render::tool::Tools;
use crate::repository::revisions::DeployedBranch;
use crate::repository::revisions::coverage::{Coverage, CoveringBranch, Period};

/// How much older than its deploy the deployed commit may be.
const DEPLOY_DELAY: SignedDuration = SignedDuration::from_hours(24);

/// How much earlier than this workload another release may have been deployed.
const OTHER_DEPLOY_DELAY: SignedDuration = SignedDuration::from_hours(30 * 24);

/// A revision is given as the edits that turn the checked-out files into it.
///
/// Every method but `tip` may download the history that the clone lacks.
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
        self.covering(self.oldest_deployable()).branch
    }

    /// Whether [`Self::branch`] has every commit that may have been deployed.
    pub(crate) fn coverage(&self) -> Coverage {
        self.covering(self.oldest_deployable()).coverage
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

    /// The versions of the files from which even an outdated checkout may have deployed the workload.
    pub(crate) fn recent_versions(&self, files: &[String]) -> BTreeSet<Edits> {
        self.versions_near(files, self.deployed_at)
    }

    /// The same for a deploy at that time.
    pub(crate) fn versions_near(&self, files: &[String], at: Timestamp) -> BTreeSet<Edits> {
        let times = [at, at.checked_sub(OTHER_DEPLOY_DELAY).unwrap_or(Timestamp::MIN)];
        times.into_iter().flat_map(|at| self.versions_for(files, at).deployable).collect()
    }

    /// The YAML files that the branch had at the last deploy, and that the checkout lacks.
    pub(crate) fn files_missing_from_checkout(&self) -> Vec<String> {
        let branch = self.branch();
        let missing = branch.files_added_since_checkout().iter().filter(|file| !self.files.has(file));
        missing.filter(|file| !branch.is_added_after(file, self.live.last_deployed_at())).cloned().collect()
    }

    /// The values that a file has had since another release was deployed, or else recently.
    pub(crate) fn values_since(&self, file: &str, since: Option<Timestamp>) -> Vec<Value> {
        let since = since.unwrap_or_else(|| self.before_deploy(OTHER_DEPLOY_DELAY));
        let revisions = self.covering(since).branch.revisions(&[file.to_owned()], since, self.deployed_at);
        revisions.iter().map(|edits| Snapshot { files: self.files, edits }.values(file)).collect()
    }

    /// Whether [`Self::values_since`] has all recent values.
    pub(crate) fn recent_coverage(&self) -> Coverage {
        self.covering(self.before_deploy(OTHER_DEPLOY_DELAY)).coverage
    }

    fn covering(&self, since: Timestamp) -> CoveringBranch {
        // The history does not matter if Argo CD or Flux names the source.
        if !self.live.owners.is_empty() {
            return CoveringBranch { branch: Arc::clone(&self.cloned), coverage: Coverage::Complete };
        }
        self.cloned.covering(Period { since, until: self.live.last_deployed_at() }, self.tools)
    }

    fn oldest_deployable(&self) -> Timestamp {
        self.live.values_deployed_since().checked_sub(DEPLOY_DELAY).unwrap_or(Timestamp::MIN)
    }

    fn before_deploy(&self, delay: SignedDuration) -> Timestamp {
        self.deployed_at.checked_sub(delay).unwrap_or(Timestamp::MIN)
    }
}
