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
use super::reports::ReportListing;
use super::workloads::{ReplicaSetInfo, RevisionInfo, listed_view, view_of_json, with_replica_sets, with_revisions};
use crate::cluster::cache::list_watch::each_item;
use crate::cluster::cache::pod_watch::list_pods;
use crate::cluster::wire::convert::pod_view;
use crate::cluster::wire::partial_pod::{PartialPod, StringInterner};
use crate::cluster::wire::partial_workload::{PartialWorkload, scoped_api};
use crate::cluster::wire::pods_api::PodsApi;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::PodView;
use crate::core::model::pod::current_usage::NoUsage;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};

/// Objects for each request. A page is reduced before the next one is read.
const PAGE_SIZE: u32 = 250;

pub(crate) struct Inventory {
    /// By UID.
    pub workloads: BTreeMap<String, ListedWorkload>,
    /// Those of none of the workloads.
    pub other_pods: Vec<ListedPod>,
    /// The first list of workloads that has failed, apart from those that many roles lack.
    pub error: Option<ClusterError>,
    /// The user may not list the Jobs or the `CronJob`s.
    pub lacks_jobs: bool,
    pub no_usage: Option<NoUsage>,
    pub reports: ReportListing,
}

pub(crate) struct ListedWorkload {
    pub view: WorkloadView,
    pub pods: Vec<PodView>,
    /// Those that [`Inventory::group_jobs`] has moved to this `CronJob`, by name.
    pub jobs: Vec<Self>,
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

/// See the fields of [`Inventory`].
struct Workloads {
    views: Vec<WorkloadView>,
    error: Option<ClusterError>,
    lacks_jobs: bool,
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
        let (reports, usage, pods, Workloads { views, error, lacks_jobs }) = tokio::join!(
            Box::pin(ReportListing::read(&self.read, namespace)),
            UsageListing::read(&self.write, namespace, "", super::pod_metrics::USAGE_TIMEOUT),
            list_pods(&api, "", &self.interner, listed_pod),
            Box::pin(lister.workloads()),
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
            workloads.insert(view.uid.clone(), ListedWorkload { view, pods, jobs: Vec::new() });
        }
        let other_pods = by_owner.into_values().flatten().collect();
        Ok(Inventory { workloads, other_pods, error, lacks_jobs, no_usage, reports })
    }

    /// A `CronJob` with the pods of its Jobs. Any other workload stays as it is.
    pub(crate) async fn with_jobs(&self, workload: WorkloadView) -> Result<WorkloadView, ClusterError> {
        if workload.reference.kind != WorkloadKind::CronJob {
            return Ok(workload);
        }
        let lister = Lister { client: &self.read, namespace: Some(&workload.reference.namespace), selector: "" };
        let jobs = lister.views(WorkloadKind::Job).await?;
        let own = jobs.iter().filter(|job| cron_job_of(job) == Some(&workload.uid)).collect::<Vec<_>>();
        Ok(workload.with_jobs(&own))
    }
}

fn cron_job_of(job: &WorkloadView) -> Option<&String> {
    job.progress.cron_job.as_ref().map(|owner| &owner.uid)
}

impl ListedWorkload {
    /// The Jobs whose pods count for this `CronJob`: the unfinished ones, and the failures since its last success.
    pub(crate) fn open_jobs(&self) -> impl Iterator<Item = &Self> {
        self.jobs.iter().filter(|job| self.view.pod_owners.contains(&job.view.uid))
    }
}

impl Inventory {
    /// Gives each `CronJob` the pods of its Jobs, which move from the list into it unless they are `named`.
    pub(crate) fn group_jobs(&mut self, named: &[WorkloadRef]) {
        let mut by_cron_job = BTreeMap::<String, Vec<String>>::new();
        for (uid, ListedWorkload { view, .. }) in &self.workloads {
            if view.reference.kind == WorkloadKind::CronJob {
                by_cron_job.entry(uid.clone()).or_default();
            } else if let Some(owner) = cron_job_of(view).filter(|owner| self.workloads.contains_key(*owner)) {
                by_cron_job.entry(owner.clone()).or_default().push(uid.clone());
            }
        }

        for (uid, job_uids) in by_cron_job {
            let Some(cron_job) = self.workloads.remove(&uid) else { continue };
            let jobs = job_uids.iter().map(|uid| &self.workloads[uid]).collect::<Vec<_>>();
            let view = cron_job.view.with_jobs(&jobs.iter().map(|job| &job.view).collect::<Vec<_>>());
            let pods = jobs.iter().flat_map(|job| &job.pods).filter(|pod| view.owns(pod)).cloned().collect();

            let mut jobs = Vec::new();
            for job in job_uids {
                if !named.contains(&self.workloads[&job].view.reference) {
                    jobs.extend(self.workloads.remove(&job));
                }
            }
            jobs.sort_by(|one, other| one.view.reference.cmp(&other.view.reference));
            self.workloads.insert(uid, ListedWorkload { view, pods, jobs });
        }
    }
}

impl ReplicaSets {
    fn with_owners(mut self, deployments: Vec<WorkloadView>, rollouts: Vec<Value>) -> Vec<WorkloadView> {
        let mut views = Vec::new();
        for rollout in rollouts {
            let own = self.by_owner.remove(rollout["metadata"]["uid"].as_str().unwrap_or_default()).unwrap_or_default();
            views.extend(listed_rollout(rollout, own, &deployments));
        }
        for view in deployments {
            let own = self.by_owner.remove(&view.uid).unwrap_or_default();
            views.push(with_replica_sets(view, own));
        }

        views.extend(self.without_owner);
        views
    }
}

impl Lister<'_> {
    async fn workloads(&self) -> Workloads {
        let (deployments, stateful_sets, daemon_sets, jobs, cron_jobs, rollouts, sets, mut revisions) = tokio::join!(
            self.views(WorkloadKind::Deployment),
            self.views(WorkloadKind::StatefulSet),
            self.views(WorkloadKind::DaemonSet),
            self.views(WorkloadKind::Job),
            self.objects(WorkloadKind::CronJob),
            self.objects(WorkloadKind::Rollout),
            self.replica_sets(),
            self.revisions(),
        );
        let jobs = Box::pin(self.with_cron_jobs(jobs, cron_jobs.as_deref().unwrap_or_default())).await;

        // Many roles lack these three. Their pods still count among the others.
        let optional = [jobs.as_ref().err(), cron_jobs.as_ref().err(), rollouts.as_ref().err()].into_iter().flatten();
        let unexpected = optional.filter(|error| !matches!(error, ClusterError::Forbidden { .. }));
        let required = [&deployments, &stateful_sets, &daemon_sets].into_iter().filter_map(|list| list.as_ref().err());
        let error = unexpected.chain(required).chain(sets.as_ref().err()).next().cloned();
        let lacks_jobs = jobs.is_err() || cron_jobs.is_err();

        let mut views = jobs.unwrap_or_default();
        for view in [stateful_sets, daemon_sets].into_iter().flatten().flatten() {
            let own = revisions.as_mut().map(|all| all.remove(&view.uid).unwrap_or_default());
            views.push(with_revisions(view, own));
        }
        if let Ok(sets) = sets {
            views.extend(sets.with_owners(deployments.unwrap_or_default(), rollouts.unwrap_or_default()));
        }
        Workloads { views, error, lacks_jobs }
    }

    async fn views(&self, kind: WorkloadKind) -> Result<Vec<WorkloadView>, ClusterError> {
        let mut views = Vec::new();
        let api = scoped_api::<PartialWorkload>(self.client, kind, self.namespace);
        let listed = each_item(&api, paged(self.selector), |object| views.extend(listed_view(kind, &object))).await;
        listed.map(|()| views).map_err(|error| list_error(kind, &error))
    }

    /// The Jobs of a selected `CronJob` need not have its labels.
    async fn with_cron_jobs(
        &self,
        jobs: Result<Vec<WorkloadView>, ClusterError>,
        cron_jobs: &[Value],
    ) -> Result<Vec<WorkloadView>, ClusterError> {
        let mut views = jobs?;
        let cron_jobs = cron_jobs.iter().filter_map(cron_job_view).collect::<Vec<_>>();

        if !self.selector.is_empty() && !cron_jobs.is_empty() {
            let all = Lister { selector: "", ..*self }.views(WorkloadKind::Job).await?;
            let is_selected = |job: &WorkloadView| cron_jobs.iter().any(|owner| cron_job_of(job) == Some(&owner.uid));
            views.retain(|job| !is_selected(job));
            views.extend(all.into_iter().filter(is_selected));
        }
        views.extend(cron_jobs);
        Ok(views)
    }

    async fn objects(&self, kind: WorkloadKind) -> Result<Vec<Value>, ClusterError> {
        let mut objects = Vec::new();
        let api = scoped_api::<DynamicObject>(self.client, kind, self.namespace);
        match each_item(&api, paged(self.selector), |object| objects.push(json!(object))).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
            listed => listed.map(|()| objects).map_err(|error| list_error(kind, &error)),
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

fn cron_job_view(object: &Value) -> Option<WorkloadView> {
    let [namespace, name] = ["namespace", "name"].map(|field| object["metadata"][field].as_str().map(str::to_owned));
    view_of_json(&WorkloadRef { kind: WorkloadKind::CronJob, namespace: namespace?, name: name? }, object).ok()
}
