//! Which Helm releases a deploy can reach. Each has a render of its own, so the others are not rendered.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::BranchReader;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::repository::committed::SourceQuery;
use crate::repository::files::is_kustomization;

/// What deploys the selected workloads.
#[derive(Default)]
pub(crate) struct DeployedReleases {
    /// By namespace and name.
    releases: BTreeSet<(String, String)>,
    /// The helmfiles and kustomizations, which may deploy other releases too.
    lists: BTreeSet<String>,
}

impl BranchReader {
    pub(crate) async fn deployed_releases(&self, selected: &BTreeSet<WorkloadRef>) -> CommandResult<DeployedReleases> {
        let mut deployed = DeployedReleases::default();
        for workload in selected {
            let Ok(query) = self.query(workload).await? else { continue };
            let files = self.footprint(&self.head, &query).await?.files;

            deployed.releases.extend(release_of(&query));
            deployed.lists.extend(files.into_iter().filter(|file| is_kustomization(file) || file.contains("helmfile")));
        }
        Ok(deployed)
    }

    /// For a workload whose files the branch leaves alone.
    pub(crate) async fn is_in_reach(&self, deployed: &DeployedReleases, workload: &WorkloadRef) -> CommandResult<bool> {
        let Ok(query) = self.query(workload).await? else { return Ok(true) };
        self.reaches(deployed, &query).await
    }

    pub(super) async fn reaches(&self, deployed: &DeployedReleases, query: &Arc<SourceQuery>) -> CommandResult<bool> {
        if release_of(query).is_none_or(|release| deployed.releases.contains(&release)) {
            return Ok(true);
        }
        Ok(!self.footprint(&self.head, query).await?.files.is_disjoint(&deployed.lists))
    }
}

/// `None` if no chart has made the workload.
fn release_of(SourceQuery { workload, live, .. }: &SourceQuery) -> Option<(String, String)> {
    let name = live.release_key().filter(|_| live.release_name().is_some() || live.chart_label().is_some())?;
    Some((live.release_namespace().unwrap_or(&workload.namespace).to_owned(), name))
}
