//! The cluster reads of `--all-values`: the quotas and nodes that must hold higher requests.
//!
//! A warning says if higher requests exceed a quota, or what the nodes have free. A DaemonSet is left out if one of the
//! nodes that run its pods cannot hold the requests. These checks need permission to read nodes, quotas, and the pods
//! of all namespaces. Without it, a warning says what was not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::preflight::PreflightRunner;
use crate::cluster::resources::quotas::quotas;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::capacity::NodeDetail;
use crate::core::recommend::{Candidate, Fit, Growth, Inclusion, NoteKind, Room, WorkloadRecommendation};

/// In a larger cluster, only the nodes that have the pods are read.
const MAX_NODES: u32 = 200;

impl PreflightRunner<'_> {
    /// Adds the values that only new pods can get. `workloads` has the recommendation of each candidate.
    pub(crate) async fn include_all_values(&self, candidates: &[Candidate], workloads: &mut [WorkloadRecommendation]) {
        let mut inclusions = workloads.iter().map(WorkloadRecommendation::inclusion_of_all).collect::<Vec<_>>();
        let included = (0..workloads.len()).filter(|index| inclusions[*index] == Inclusion::InFile);
        let growth =
            |index: usize| Some((index, Growth::of(&candidates[index], &workloads[index].not_resizable_values())?));
        let mut growing = included.filter_map(growth).collect::<Vec<_>>();
        // The other pods can move.
        growing.sort_by_key(|(_, growth)| !growth.is_daemon_set);

        let mut room = self.room_for(&growing.iter().map(|(_, growth)| growth).collect::<Vec<_>>()).await;
        for (index, growth) in &growing {
            let fit = room.take(growth);
            if fit.is_left_out {
                inclusions[*index] = Inclusion::ByHand;
            }
            workloads[*index].notes.extend(NoteKind::Warning.notes(fit.warnings));
        }
        for (workload, inclusion) in workloads.iter_mut().zip(inclusions) {
            workload.include(inclusion);
        }
    }

    /// Whether there is room for the values of each workload that gets a request which its pods lack.
    pub(crate) async fn room_for_added_requests(
        &self,
        recommendations: &[&Recommendation],
    ) -> BTreeMap<WorkloadRef, Fit> {
        let mut growing = Vec::new();
        for recommendation in recommendations.iter().filter(|one| one.workload.kind.is_resizable()) {
            // The command itself reports a workload that cannot be read.
            let Ok((candidate, _)) = self.candidate(&recommendation.workload).await else { continue };
            let values = recommendation.containers();
            if candidate.lacks_a_request_of(values) {
                growing.extend(Growth::of(&candidate, values).map(|growth| (recommendation.workload.clone(), growth)));
            }
        }
        growing.sort_by_key(|(_, growth)| !growth.is_daemon_set);

        let mut room = self.room_for(&growing.iter().map(|(_, growth)| growth).collect::<Vec<_>>()).await;
        growing.into_iter().map(|(workload, growth)| (workload, room.take(&growth))).collect()
    }

    /// The other nodes are read only if those of the pods do not suffice.
    async fn room_for(&self, growing: &[&Growth]) -> Room {
        let client = &self.connection.read;
        let mut room = Room::default();
        let Some(first) = growing.first() else { return room };
        for namespace in growing.iter().map(|growth| &growth.namespace).collect::<BTreeSet<_>>() {
            if let Some(quotas) = quotas(client, namespace).await {
                room.add_quotas(namespace, quotas);
            }
        }

        let nodes = &self.cluster.capacity;
        let own = growing.iter().flat_map(|growth| growth.nodes()).cloned().collect::<BTreeSet<_>>();
        room.add_nodes(&nodes.read(client, &first.namespace, own.iter().cloned().collect(), NodeDetail::Pods).await);

        let mut trial = room.clone();
        if growing.iter().any(|growth| trial.take(growth).lacks_nodes) {
            let all = nodes.list(client, MAX_NODES).await.unwrap_or_default();
            room.open_nodes = all.iter().filter_map(open_node).collect();
            let others = room.open_nodes.difference(&own).cloned().collect();
            room.add_nodes(&nodes.read(client, &first.namespace, others, NodeDetail::Pods).await);
        }
        room
    }
}

/// The name of a node that takes any pod.
fn open_node(node: &Value) -> Option<Arc<str>> {
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    let is_closed = node["spec"]["unschedulable"] == true || taints.any(|taint| taint["effect"] != "PreferNoSchedule");
    if is_closed { None } else { node["metadata"]["name"].as_str().map(Arc::from) }
}
