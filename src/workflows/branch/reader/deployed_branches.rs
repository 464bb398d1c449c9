//! Finds the branch that deploys a workload, from the revisions that its owners sync.

use std::sync::Arc;

use super::BranchReader;
use super::cache::Cache;
use crate::error::CommandResult;
use crate::repository::committed::{SourceQuery, Synced};
use crate::workflows::branch::deployed::{Deployed, Problem};

/// What each set of synced revisions stands for.
pub(super) type DeployedBranches = Cache<Synced, FoundDeployed>;

type FoundDeployed = Result<Arc<Deployed>, Problem>;

impl BranchReader {
    pub(super) async fn deployed(&self, query: &Arc<SourceQuery>) -> CommandResult<FoundDeployed> {
        let query = query.clone();
        let synced = self.with_commit(&self.head, move |head| head.synced(&query)).await?;
        self.deployed_for(synced).await
    }

    /// The remote's default branch.
    pub(crate) async fn default_deployed(&self) -> CommandResult<Option<Arc<Deployed>>> {
        Ok(self.deployed_for(Synced::default()).await?.ok())
    }

    pub(in crate::workflows::branch) async fn deployed_for(&self, synced: Synced) -> CommandResult<FoundDeployed> {
        if let Some(known) = self.deployed.get(&synced) {
            return Ok(known);
        }
        let found = Deployed::find(&self.git, &self.head, &synced, &self.remote_tips).await?.map(Arc::new);
        self.deployed.insert(synced, found.clone());
        Ok(found)
    }
}
