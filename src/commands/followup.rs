//! `--verify` of `status` and `report`: reads what the follow-up check needs.

use futures::stream::{StreamExt as _, iter};

use super::args::prometheus::PrometheusFlags;
use super::session::{CONCURRENT_READS, Session, inform};
use super::ui::progress;
use crate::core::followup::{ChangedWorkload, FollowUp, Purpose};
use crate::core::journal::Record;
use crate::core::model::workload::WorkloadRef;
use crate::core::usage::WorkloadUsage;
use crate::engine::final_check::read_cached;
use crate::error::{CommandError, CommandResult};
use crate::store::RecordOwner;

/// What was read for one workload. Both are `None` if it is gone or has no run.
#[derive(Default)]
pub(super) struct Followed {
    /// Also `None` if no lowered value stands.
    pub follow_up: Option<FollowUp>,
    pub usage: Option<WorkloadUsage>,
}

/// Refuses flags that would have no effect.
pub(super) fn validate(verify: bool, prometheus: &PrometheusFlags) -> CommandResult<()> {
    if !verify && prometheus.source().is_some() {
        return Err(CommandError::usage("the Prometheus flags have no effect without --verify").hint("add --verify"));
    }
    Ok(())
}

/// One result for each of `records`. A workload that cannot be read is an error, because it may have regressed.
pub(super) async fn read(
    session: &Session,
    prometheus: &PrometheusFlags,
    records: &[(&WorkloadRef, &Record)],
    purpose: Purpose,
) -> CommandResult<Vec<Followed>> {
    let source = prometheus.resolve()?;
    let preflight = &session.preflight();
    // The workloads of a namespace share one list of HPAs.
    session.connection.enable_response_cache();
    let reads = iter(records).map(|(reference, record)| async move {
        let Some(run) = &record.run else { return CommandResult::Ok(None) };
        let owner = RecordOwner { workload: (*reference).clone(), uid: run.started.workload_uid.clone() };
        let Some((workload, pods)) = read_cached(&session.cluster, &owner).await? else { return Ok(None) };
        Ok(Some(preflight.changed_workload(record, &workload, &pods).await))
    });
    let workloads = reads.buffered(CONCURRENT_READS).collect::<Vec<_>>().await;
    let workloads = workloads.into_iter().collect::<CommandResult<Vec<Option<ChangedWorkload>>>>()?;
    let mut notices = Vec::new();
    let query = Box::pin(preflight.follow_up_usage(&source, &workloads, purpose, &mut notices, &progress::update));
    let histories = progress::during(session.mode(), "querying usage history", Some(0), query).await?;
    inform(&notices);
    let followed = workloads.into_iter().zip(histories).map(|pair| match pair {
        (Some(workload), Some(usage)) => Followed { follow_up: workload.follow_up(&usage), usage: Some(usage) },
        _ => Followed::default(),
    });
    Ok(followed.collect())
}
