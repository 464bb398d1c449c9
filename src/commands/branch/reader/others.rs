//! Reads the sources of `CronJob`s and custom resources. A remote chart may have nothing else in a namespace.

use std::sync::Arc;

use super::{BranchReader, BranchSource, Reading};
use crate::commands::commit::operated::{CustomResource, cron_jobs_in};
use crate::error::CommandResult;
use crate::repository::committed::SourceQuery;

impl BranchReader<'_> {
    /// Those that the branch touches. The files of one that cannot be read remain among the unchecked ones.
    pub(crate) async fn other_sources(&self, namespace: &str) -> CommandResult<Vec<BranchSource>> {
        let mut readings = Vec::new();
        for cron_job in cron_jobs_in(self.session, namespace).await {
            // A role of an earlier release may list CronJobs, but not get one.
            if self.session.cluster.manifest(&cron_job).await.is_ok() {
                readings.push(Box::pin(self.read(&cron_job, false)).await?);
            }
        }
        for resource in CustomResource::all(self.session, namespace).await.unwrap_or_default() {
            let live = resource.source(self.session, self.cluster_id.as_deref()).await;
            let query = SourceQuery { workload: resource.reference().clone(), live, options: self.options.clone() };
            readings.push(Box::pin(self.read_source(Arc::new(query), false)).await?);
        }

        let source = |reading| if let Reading::Read(source) = reading { Some(*source) } else { None };
        Ok(readings.into_iter().filter_map(source).collect())
    }
}
