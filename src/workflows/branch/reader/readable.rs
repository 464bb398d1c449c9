//! Whether the gate could still read a branch after an edit. One workload that it cannot read blocks the merge of all.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::BranchReader;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::repository::committed::SourceQuery;
use crate::repository::error::PlacementError;
use crate::repository::files::Edits;
use crate::workflows::branch::deployed::Deployed;
use crate::workflows::live_source::workloads_in;

/// The workloads of each namespace.
pub(super) type Neighbors = tokio::sync::Mutex<BTreeMap<String, Vec<Arc<SourceQuery>>>>;

impl BranchReader {
    /// Why the workload, or another one of its release, would be unreadable.
    pub(crate) async fn unreadable_after(
        &self,
        workload: &WorkloadRef,
        edits: Edits,
    ) -> CommandResult<Option<PlacementError>> {
        let Ok(own) = self.query(workload).await? else { return Ok(None) };
        let mut queries = self.neighbors(&workload.namespace).await?;
        queries.retain(|other| {
            other.live.owner() == own.live.owner() && other.live.release_name() == own.live.release_name()
        });

        self.with_commit(&self.head, move |head| {
            queries.iter().find_map(|query| head.check_readable(query, &edits).err())
        })
        .await
    }

    /// Whether the workload is unreadable only because its deployed branch is unknown, and the branch changes none of its
    /// files.
    pub(crate) async fn only_syncs_elsewhere(&self, workload: &WorkloadRef, default: &Deployed) -> CommandResult<bool> {
        let Ok(query) = self.query(workload).await? else { return Ok(false) };
        if self.deployed(&query).await?.is_ok() || !default.submodules.is_empty() {
            return Ok(false);
        }
        let at_base = self.footprint(&default.base, &query).await?;
        Ok(!self.footprint(&self.head, &query).await?.differs_from(&at_base, &default.changed))
    }

    async fn neighbors(&self, namespace: &str) -> CommandResult<Vec<Arc<SourceQuery>>> {
        let mut known = self.neighbors.lock().await;
        if !known.contains_key(namespace) {
            let mut queries = Vec::new();
            // A user who may not list them cannot run the gate either.
            for workload in workloads_in(&self.session, namespace).await.unwrap_or_default() {
                queries.extend(self.query(&workload).await?);
            }
            known.insert(namespace.to_owned(), queries);
        }
        Ok(known[namespace].clone())
    }
}
