//! Compares the objects that the changed files render at the merge base and at HEAD.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::BranchReader;
use super::cache::Cache;
use crate::error::CommandResult;
use crate::repository::committed::objects::{self, ObjectChange, ObjectPair, RenderedObject};
use crate::workflows::branch::deployed::Deployed;

/// The objects that differ from each merge base.
pub(super) type ObjectPairs = Cache<String, Arc<[ObjectPair]>>;

impl BranchReader {
    /// The objects with pods or resources that the branch changes.
    pub(crate) async fn changed_objects(
        &self,
        deployed: &Deployed,
    ) -> CommandResult<BTreeMap<RenderedObject, ObjectChange>> {
        let objects_at = async |commit: &str| {
            let files = deployed.changed.clone();
            self.with_commit(commit, move |committed| committed.deployed_objects(&files)).await
        };
        Ok(objects::changes(&objects::pairs(objects_at(&deployed.base).await?, &objects_at(&self.head).await?)))
    }

    pub(super) async fn object_pairs(&self, deployed: &Deployed) -> CommandResult<Arc<[ObjectPair]>> {
        if let Some(known) = self.pairs.get(&deployed.base) {
            return Ok(known);
        }
        let objects_at = async |commit: &str| {
            let files = deployed.changed.clone();
            self.with_commit(commit, move |committed| committed.objects_reading(&files)).await
        };
        let pairs: Arc<[_]> = objects::pairs(objects_at(&deployed.base).await?, &objects_at(&self.head).await?).into();
        self.pairs.insert(deployed.base.clone(), pairs.clone());
        Ok(pairs)
    }
}
