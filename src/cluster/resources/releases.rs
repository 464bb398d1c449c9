//! The revisions of all workloads of a namespace or of the cluster, from two lists.

use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

use super::inventory::paged;
use super::owners::{controller, controlling_workload};
use super::revisions::{StoredTemplate, in_order};
use crate::cluster::ClusterError;
use crate::cluster::cache::list_watch::each_item;
use crate::cluster::wire::partial_workload::{api, resource};
use crate::core::model::workload::template_revision::TemplateRevision;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

pub(crate) struct Releases {
    pub workload: WorkloadRef,
    pub uid: String,
    /// Oldest first.
    pub revisions: Vec<TemplateRevision>,
}

/// Those of the ReplicaSets, and those of the `ControllerRevision`s.
pub(crate) async fn list(client: &Client, namespace: Option<&str>) -> [Result<Vec<Releases>, ClusterError>; 2] {
    let kind = WorkloadKind::ReplicaSet;
    let (sets, revisions) = match namespace {
        Some(name) => (api(client, kind, name), Api::<ControllerRevision>::namespaced(client.clone(), name)),
        None => (Api::all_with(client.clone(), &resource(kind)), Api::all(client.clone())),
    };
    [
        by_workload(sets, "ReplicaSets", StoredTemplate::of_replica_set).await,
        by_workload(revisions, "ControllerRevisions", StoredTemplate::of_controller_revision).await,
    ]
}

async fn by_workload<K: Resource + Clone + Debug + DeserializeOwned>(
    api: Api<K>,
    plural: &str,
    template_of: fn(&K) -> Option<StoredTemplate>,
) -> Result<Vec<Releases>, ClusterError> {
    let mut stored = BTreeMap::<_, Vec<_>>::new();
    let visit = |object: K| {
        if let Some(owner) = controller(object.meta())
            && let Some(workload) = controlling_workload(object.meta())
        {
            stored.entry((workload, owner.uid.clone())).or_default().push(template_of(&object));
        }
    };
    let listed = each_item(&api, paged(""), visit).await;
    listed.map_err(|error| ClusterError::of(format!("cannot list {plural}"), &error))?;

    let releases = stored.into_iter().filter_map(|((workload, uid), templates)| {
        Some(Releases { workload, uid, revisions: in_order(templates.into_iter())? })
    });
    Ok(releases.collect())
}
