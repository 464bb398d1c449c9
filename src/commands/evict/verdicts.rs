//! Reads the facts around the selected pods of one namespace, and gives each pod its verdict.

use std::collections::BTreeMap;

use futures::future::join_all;
use futures::stream::{StreamExt as _, iter};
use tokio::sync::OnceCell;

use super::selection::SelectedPods;
use crate::cli::session::CONCURRENT_READS;
use crate::cluster::KubeLifecycle;
use crate::cluster::client::connection::Connection;
use crate::cluster::eviction::places::{NodeList, bound_volume};
use crate::cluster::eviction::{Lifecycle as _, TargetPodFilter};
use crate::cluster::resources::pdbs::PdbList;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::places::{BoundVolume, Place, Surroundings};
use crate::core::eviction::verdict::{Movement, PodFacts, Verdict, needs_new_place};
use crate::core::model::pod::PodUid;

/// Lists each thing when it is first needed.
pub(super) struct FactReader<'a> {
    pub connection: &'a Connection,
    pub lifecycle: &'a KubeLifecycle,
    pub namespace: &'a str,
    pub emptied: Vec<String>,
    /// Shared by all namespaces.
    pub nodes: &'a OnceCell<NodeList>,
    pub pods: OnceCell<Vec<TargetPod>>,
}

impl FactReader<'_> {
    /// All pods of the namespace. Empty if they cannot be listed.
    pub(super) async fn pods(&self) -> &[TargetPod] {
        let all = TargetPodFilter::default();
        self.pods.get_or_init(async || self.lifecycle.targets(self.namespace, &all).await.unwrap_or_default()).await
    }

    pub(super) async fn verdicts(&self, selected: &SelectedPods) -> BTreeMap<PodUid, Verdict> {
        // If budgets cannot be listed, a blocked pod is reported only during its eviction.
        let pdbs = PdbList::list(&self.connection.read, self.namespace).await.ok();
        let moving = selected.pods.iter().filter(|pod| !selected.is_refused(pod) && needs_new_place(pod));
        let moving = moving.collect::<Vec<_>>();

        let no_nodes = NodeList::default();
        let nodes = if moving.is_empty() {
            &no_nodes
        } else {
            self.nodes.get_or_init(|| NodeList::read(&self.connection.read)).await
        };
        let moving = if nodes.nodes.is_empty() { &[] } else { &moving[..] };
        let reads = moving.iter().map(|pod| self.volumes_of(pod)).collect::<Vec<_>>();
        let volumes = iter(reads).buffered(CONCURRENT_READS).collect::<BTreeMap<_, _>>().await;
        let others = if moving.iter().any(|pod| pod.constraints.depend_on_pods()) { self.pods().await } else { &[] };

        let mut verdicts = BTreeMap::new();
        for pod in &selected.pods {
            let read = volumes.get(&pod.target.uid).map_or(&[][..], Vec::as_slice);
            let staying = others.iter().filter(|other| stays_beside(other, pod, selected)).collect::<Vec<_>>();
            let facts = PodFacts {
                route: selected.route(pod),
                refusal: selected.refused.get(&pod.target.uid).map(String::as_str),
                budgets: &pdbs.as_ref().map_or_default(|pdbs| pdbs.covering(&pod.labels)),
                surroundings: Surroundings {
                    namespace: self.namespace,
                    nodes: &nodes.nodes,
                    is_complete: nodes.is_complete,
                    emptied: &self.emptied,
                    volumes: &read.iter().flatten().cloned().collect::<Vec<_>>(),
                    staying: &staying,
                },
            };

            let mut verdict = Verdict::of(pod, &facts);
            // A volume that was not read may rule out the node that was found.
            if verdict.place == Some(Place::Found) && read.contains(&None) {
                verdict.place = Some(Place::NotChecked);
            }
            verdicts.insert(pod.target.uid.clone(), verdict);
        }
        verdicts
    }

    async fn volumes_of(&self, pod: &TargetPod) -> (PodUid, Vec<Option<BoundVolume>>) {
        let reads = pod.claims.iter().map(|claim| bound_volume(&self.connection.read, self.namespace, claim));
        (pod.target.uid.clone(), join_all(reads).await)
    }
}

/// Another pod that leaves an emptied node frees its place for good.
fn stays_beside(other: &TargetPod, pod: &TargetPod, selected: &SelectedPods) -> bool {
    let is_selected = selected.targets.contains(&other.target);
    let is_evicted = is_selected && matches!(selected.movement(other), Movement::Evicted(_));
    other.is_active() && other.target != pod.target && !(is_evicted && other.node == pod.node)
}
