//! All workloads of a namespace or of the cluster with their pods, from one list for each kind.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{DynamicObject, ListParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::argo::listed_rollout;
use super::owners::controller;
use super::pod_metrics::UsageListing;
use super::workloads::{ReplicaSetInfo, RevisionInfo, listed_view, with_replica_sets, with_revisions};
use crate::cluster::cache::list_watch::each_item;
use crate::cluster::cache::pod_watch::list_pods;
use crate::cluster::wire::convert::pod_view;
use crate::cluster::wire::partial_pod::{PartialPod, StringInterner};
use crate::cluster::wire::partial_workload::{PartialWorkload, scoped_api};
use crate::cluster::wire::pods_api::PodsApi;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::current_usage::NoUsage;
use crate::core::model::pod::PodView;
use crate::core::model::workload::{WorkloadKind, WorkloadView};

/// Objects for each request. A page is reduced before the next one is read.
const PAGE_SIZE: u32 = 250;

pub(crate) struct Inventory {
    /// By UID.
    pub workloads: BTreeMap<String, ListedWorkload>,
    /// Those of none of the workloads.
    pub other_pods: Vec<ListedPod>,
    /// The lists that have failed.
    pub gaps: Vec<ClusterError>,
    pub no_usage: Option<NoUsage>,
}

pub(crate) struct ListedWorkload {
    pub view: WorkloadView,
    pub pods: Vec<PodView>,
}

pub(crate) struct ListedPod {
    pub namespace: Arc<str>,
    pub view: PodView,
}

#[derive(Default)]
struct ReplicaSets {
    by_owner: BTreeMap<String, Vec<ReplicaSetInfo>>,
    without_owner: Vec<WorkloadView>,
}

struct Lister<'a> {
    client: &'a Client,
    namespace: Option<&'a str>,
    /// For the labels of the workloads.
    selector: &'a str,
}

pub(super) fn paged(selector: &str) -> ListParams {
    ListParams::default().labels(selector).limit(PAGE_SIZE)
}

fn listed_pod(pod: &PartialPod, interner: &StringInterner) -> Option<ListedPod> {
    Some(ListedPod { namespace: interner.intern(pod.metadata.namespace.as_deref()?), view: pod_view(pod, interner)? })
}

fn list_error(kind: WorkloadKind, error: &kube::Error) -> ClusterError {
    ClusterError::of(format!("cannot list {}", kind.plural()), error)
}

impl KubeCluster {
    /// Fails only if the pods cannot be listed.
    pub(crate) async fn inventory(
        &self,
        namespace: Option<&str>,
        selector: &str,
        now: Timestamp,
    ) -> Result<Inventory, ClusterError> {
        let api = namespace.map_or_else(|| PodsApi::all_namespaces(&self.read), |name| PodsApi::new(&self.read, name));
        let lister = Lister { client: &self.read, namespace, selector };
        let mut gaps = Vec::new();
        let (usage, pods, views) = tokio::join!(
            UsageListing::read(&self.write, namespace, ""),
            list_pods(&api, "", &self.interner, listed_pod),
            Box::pin(lister.workloads(&mut gaps)),
        );

        let mut pods = pods?.pods;
        let named = pods.iter_mut().map(|pod| (&*pod.namespace, &mut pod.view));
        let no_usage = usage.and_then(|usage| usage.apply_to(named, now)).err();

        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for pod in pods {
            by_owner.entry(pod.view.owner_uid.clone().unwrap_or_default()).or_default().push(pod);
        }
        let mut workloads = BTreeMap::new();
        for view in views {
            let pods = view.pod_owners.iter().filter_map(|owner| by_owner.remove(owner.as_str())).flatten();
            let pods = pods.map(|pod| pod.view).collect();
            workloads.insert(view.uid.clone(), ListedWorkload { view, pods });
        }
        Ok(Inventory { workloads, other_pods: by_owner.into_values().flatten().collect(), gaps, no_usage })
    }
}

impl Lister<'_> {
    async fn workloads(&self, gaps: &mut Vec<ClusterError>) -> Vec<WorkloadView> {
        let (deployments, stateful_sets, daemon_sets, jobs, rollouts, sets, mut revisions) = tokio::join!(
            self.views(WorkloadKind::Deployment),
            self.views(WorkloadKind::StatefulSet),
            self.views(WorkloadKind::DaemonSet),
            self.views(WorkloadKind::Job),
            self.rollouts(),
            self.replica_sets(),
            self.revisions(),
        );
        // Many roles lack these two. Their pods still count among the others.
        let mut views = or_gap(unless_forbidden(jobs), gaps);
        let rollouts = or_gap(unless_forbidden(rollouts), gaps);
        let deployments = or_gap(deployments, gaps);

        for view in or_gap(stateful_sets, gaps).into_iter().chain(or_gap(daemon_sets, gaps)) {
            let own = revisions.as_mut().map(|all| all.remove(&view.uid).unwrap_or_default());
            views.push(with_revisions(view, own));
        }

        let Some(ReplicaSets { mut by_owner, without_owner }) = or_gap(sets.map(Some), gaps) else { return views };
        for rollout in rollouts {
            let own = by_owner.remove(rollout["metadata"]["uid"].as_str().unwrap_or_default()).unwrap_or_default();
            views.extend(listed_rollout(rollout, own, &deployments));
        }
        for view in deployments {
            let own = by_owner.remove(&view.uid).unwrap_or_default();
            views.push(with_replica_sets(view, own));
        }
        views.extend(without_owner);
        views
    }

    async fn views(&self, kind: WorkloadKind) -> Result<Vec<WorkloadView>, ClusterError> {
        let mut views = Vec::new();
        let api = scoped_api::<PartialWorkload>(self.client, kind, self.namespace);
        let listed = each_item(&api, paged(self.selector), |object| views.extend(listed_view(kind, &object))).await;
        listed.map(|()| views).map_err(|error| list_error(kind, &error))
    }

    async fn rollouts(&self) -> Result<Vec<Value>, ClusterError> {
        let kind = WorkloadKind::Rollout;
        let mut rollouts = Vec::new();
        let api = scoped_api::<DynamicObject>(self.client, kind, self.namespace);
        match each_item(&api, paged(self.selector), |object| rollouts.push(json!(object))).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
            listed => listed.map(|()| rollouts).map_err(|error| list_error(kind, &error)),
        }
    }

    /// They have the labels of the pods, so a selector does not apply.
    async fn replica_sets(&self) -> Result<ReplicaSets, ClusterError> {
        let kind = WorkloadKind::ReplicaSet;
        let mut sets = ReplicaSets::default();
        let api = scoped_api::<PartialWorkload>(self.client, kind, self.namespace);
        let listed = each_item(&api, paged(""), |object| {
            if let Some(set) = ReplicaSetInfo::of(&object) {
                sets.by_owner.entry(set.owner_uid.clone()).or_default().push(set);
            } else if self.selector.is_empty() && controller(&object.metadata).is_none() {
                sets.without_owner.extend(listed_view(kind, &object));
            }
        });
        listed.await.map(|()| sets).map_err(|error| list_error(kind, &error))
    }

    /// By their owners' UIDs. `None` if they cannot be listed.
    async fn revisions(&self) -> Option<BTreeMap<String, Vec<RevisionInfo>>> {
        let api = match self.namespace {
            Some(name) => Api::<ControllerRevision>::namespaced(self.client.clone(), name),
            None => Api::all(self.client.clone()),
        };
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        let listed = each_item(&api, paged(""), |object| {
            if let Some(revision) = RevisionInfo::of(&object) {
                by_owner.entry(revision.owner_uid.clone()).or_default().push(revision);
            }
        });
        listed.await.ok().map(|()| by_owner)
    }
}

fn or_gap<T: Default>(listed: Result<T, ClusterError>, gaps: &mut Vec<ClusterError>) -> T {
    listed.map_err(|error| gaps.push(error)).unwrap_or_default()
}

fn unless_forbidden<T: Default>(listed: Result<T, ClusterError>) -> Result<T, ClusterError> {
    if matches!(listed, Err(ClusterError::Forbidden { .. })) { Ok(T::default()) } else { listed }
}
