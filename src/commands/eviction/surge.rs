//! Which of the selected pods `--surge` can move.

use std::collections::BTreeMap;

use super::loss_warnings::format_pod_names;
use crate::cluster::eviction::surge::SurgeReader;
use crate::commands::session::Session;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::detachment::DeploymentId;
use crate::core::eviction::surge::refusal::SurgeFacts;
use crate::core::model::pod::PodUid;
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::store::{RecordOwner, Store as _};

#[derive(Default)]
pub(super) struct Assessment {
    pub moved: BTreeMap<PodUid, DeploymentId>,
    pub refused: BTreeMap<PodUid, String>,
}

/// Passes over the pods of other kinds than Deployments, and those whose move has begun.
pub(super) async fn assess(session: &Session, namespace: &str, pods: &[&TargetPod]) -> CommandResult<Assessment> {
    let mut by_workload = BTreeMap::<&WorkloadRef, Vec<&TargetPod>>::new();
    for pod in pods.iter().filter(|pod| pod.is_active() && pod.detachment.is_none()) {
        if let Some(workload) = pod.deployment() {
            by_workload.entry(workload).or_default().push(pod);
        }
    }
    let mut assessment = Assessment::default();
    if by_workload.is_empty() {
        return Ok(assessment);
    }

    let reader = SurgeReader::new(&session.connection.read, namespace).await?;
    for (workload, pods) in by_workload {
        if let Err(error) = assessment.add(session, &reader, workload, &pods).await {
            for pod in pods {
                assessment.moved.remove(&pod.target.uid);
                assessment
                    .refused
                    .insert(pod.target.uid.clone(), format!("cannot be checked for --surge: {}", error.error));
            }
        }
    }
    Ok(assessment)
}

impl Assessment {
    async fn add(
        &mut self,
        session: &Session,
        reader: &SurgeReader<'_>,
        workload: &WorkloadRef,
        pods: &[&TargetPod],
    ) -> CommandResult<()> {
        let deployment = reader
            .deployment(workload)
            .await?
            .ok_or_else(|| CommandError::refused(format!("{workload} does not exist")))?;
        let uid = deployment["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        let stored = session.store.read(&RecordOwner { workload: workload.clone(), uid: uid.clone() }).await?;
        let active_run = stored.record.active().map(|run| run.started.run);

        for pod in pods {
            let strategy = deployment["spec"]["strategy"].clone();
            let facts = SurgeFacts { strategy, active_run, ..reader.facts(workload, pod).await? };
            if let Some(reason) = facts.refusal() {
                self.refused.insert(pod.target.uid.clone(), format!("--surge cannot move it, because {reason}"));
            } else {
                self.moved
                    .insert(pod.target.uid.clone(), DeploymentId { name: workload.name.clone(), uid: uid.clone() });
            }
        }
        Ok(())
    }
}

/// Suggests the flag for those of the pods that it would move.
pub(super) async fn suggestion(session: &Session, namespace: &str, mut pods: Vec<&TargetPod>) -> Option<String> {
    let mut moved = assess(session, namespace, &pods).await.ok()?.moved;
    pods.retain(|pod| moved.remove(&pod.target.uid).is_some());
    (!pods.is_empty()).then(|| format!("Add --surge to start the replacement first: {}.", format_pod_names(&pods)))
}
