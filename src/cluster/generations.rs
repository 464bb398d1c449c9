//! Tells a held workload that its manifest has come, without a request for each workload.
//!
//! A watch can go silent without an error, and kapr's role may watch only Deployments. So the workloads of a kind also
//! share a list: a rare one beside a watch, and a frequent one without.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::KubeCluster;
use super::cache::ttl_cache::TtlCache;
use super::json_api::get_workload;
use super::resources::workloads::list_metadata;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

const INTERVAL_BESIDE_WATCH: Duration = Duration::from_secs(10);
const INTERVAL_WITHOUT_WATCH: Duration = Duration::from_secs(2);

/// By UID.
type Generations = Arc<BTreeMap<String, i64>>;

/// `None` for a list that has failed. Each workload then reads itself, as it does while the list is slow.
pub(super) type GenerationLists = TtlCache<ListKey, Option<Generations>>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListKey {
    namespace: String,
    kind: WorkloadKind,
    interval: Duration,
}

impl KubeCluster {
    /// The `metadata.generation` of the workload with this UID, perhaps some seconds old. `None` if it is gone, or
    /// cannot be read.
    pub(crate) async fn recent_generation(&self, workload: &WorkloadRef, uid: &str) -> Option<i64> {
        if self.has_informers(&workload.namespace) {
            let watched = self.workload_informer(workload).and_then(|informer| informer.generation(uid));
            let interval = if watched.is_some() { INTERVAL_BESIDE_WATCH } else { INTERVAL_WITHOUT_WATCH };
            if let Some(listed) = self.listed_generations(workload, interval).await {
                return Some(*listed.get(uid)?).max(watched);
            }
        }

        let object = get_workload(&self.read, workload).await.ok()??;
        object["metadata"]["generation"].as_i64().filter(|_| object["metadata"]["uid"] == uid)
    }

    async fn listed_generations(&self, workload: &WorkloadRef, interval: Duration) -> Option<Generations> {
        let WorkloadRef { kind, namespace, .. } = workload;
        let list = async {
            let listed =
                list_metadata(&self.shortcut, *kind, Some(namespace), "", |meta| meta.uid.zip(meta.generation)).await;
            listed.ok().map(|listed| Arc::new(listed.into_iter().collect()))
        };

        let key = ListKey { namespace: namespace.clone(), kind: *kind, interval };
        self.generations.get_unless_loading(key, interval, list).await.flatten()
    }
}
