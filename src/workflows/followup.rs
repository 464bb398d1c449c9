//! `--verify` of `status` and `report`: reads what the follow-up check needs.

use futures::stream::{StreamExt as _, iter};

use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::cli::ui::progress;
use crate::cli::ui::streams::inform;
use crate::clock::Clock as _;
use crate::cluster::ClusterError;
use crate::cluster::resources::releases;
use crate::core::record::journal::Record;
use crate::core::record::standing::timeline::has_recent_cut;
use crate::core::status::followup::{ChangedWorkload, Purpose};
use crate::engine::final_check::read_cached;
use crate::engine::followup::Followed;
use crate::error::{CommandError, CommandResult};
use crate::store::RecordOwner;

/// Refuses flags that would have no effect.
pub(crate) fn validate(verify: bool, prometheus: &PrometheusFlags) -> CommandResult<()> {
    if !verify && prometheus.source().is_some() {
        return Err(CommandError::usage("the Prometheus flags have no effect without --verify").hint("add --verify"));
    }
    Ok(())
}

/// The workloads whose revisions show a recent cut. That of a run may be among them.
pub(crate) async fn cut_workloads(session: &Session, namespace: Option<&str>) -> CommandResult<Vec<RecordOwner>> {
    let mut all = Vec::new();
    for listed in releases::list(&session.connection.read, namespace).await {
        match listed {
            // The role may be one for recorded runs alone.
            Err(ClusterError::Forbidden { .. }) => {}
            listed => all.extend(listed?),
        }
    }

    all.retain(|releases| has_recent_cut(&releases.revisions, session.clock.now()));
    session.start_pod_informers(all.iter().map(|releases| &releases.workload));
    Ok(all.into_iter().map(|releases| RecordOwner { workload: releases.workload, uid: releases.uid }).collect())
}

/// One result for each of `records`. A workload that cannot be read is an error, because it may have regressed.
pub(crate) async fn read(
    session: &Session,
    prometheus: &PrometheusFlags,
    records: &[(RecordOwner, &Record)],
    purpose: Purpose,
) -> CommandResult<Vec<Followed>> {
    let source = prometheus.resolve()?;
    let preflight = &session.preflight();
    // The workloads of a namespace share one list of HPAs.
    session.connection.enable_response_cache();
    let reads = iter(records).map(|(owner, record)| async move {
        let Some((workload, pods)) = read_cached(&session.cluster, owner).await? else {
            return CommandResult::Ok(None);
        };
        Ok(Some(preflight.changed_workload(record, &workload, &pods).await))
    });
    let workloads = reads.buffered(CONCURRENT_READS).collect::<Vec<_>>().await;
    let workloads = workloads.into_iter().collect::<CommandResult<Vec<Option<ChangedWorkload>>>>()?;
    let mut notices = Vec::new();
    let query = Box::pin(preflight.follow_ups(&source, &workloads, purpose, &mut notices, &progress::update));
    let followed = progress::during(session.mode(), "querying usage history", Some(0), query).await?;
    inform(&notices);
    Ok(followed)
}
