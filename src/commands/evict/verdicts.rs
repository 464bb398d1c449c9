//! Reads the facts around the selected pods of one namespace, and gives each pod its verdict.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use futures::stream::{StreamExt as _, iter};
use jiff::Timestamp;
use tokio::sync::OnceCell;

use super::EvictArgs;
use super::selection::SelectedPods;
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::clock::Clock as _;
use crate::cluster::ClusterError;
use crate::cluster::KubeLifecycle;
use crate::cluster::client::connection::Connection;
use crate::cluster::eviction::places::{NodeList, bound_volume, current_template};
use crate::cluster::eviction::{Lifecycle as _, TargetPodFilter};
use crate::cluster::resources::jobs;
use crate::cluster::resources::pdbs::PdbList;
use crate::core::eviction::job::JobView;
use crate::core::eviction::objects::{ControllerRef, TargetPod};
use crate::core::eviction::places::{BoundVolume, Constraints, Place, Surroundings};
use crate::core::eviction::verdict::{Movement, PodFacts, Verdict, needs_new_place};
use crate::core::model::failed_requests::Read;
use crate::core::model::pod::{PodUid, REVISION_HASH};
use crate::core::model::workload::WorkloadKind;

/// Lists each thing when it is first needed.
pub(super) struct FactReader<'a> {
    pub connection: &'a Connection,
    pub namespace: &'a str,
    lifecycle: &'a KubeLifecycle,
    emptied: Vec<String>,
    is_forced: bool,
    now: Timestamp,
    /// Shared by all namespaces.
    nodes: &'a OnceCell<NodeList>,
    pods: OnceCell<Result<Vec<TargetPod>, ClusterError>>,
    budgets: OnceCell<Option<PdbList>>,
}

/// The Jobs of the selected pods.
#[derive(Default)]
pub(super) struct Jobs {
    pub known: BTreeMap<Box<str>, JobView>,
    /// About those whose fate is unknown.
    pub warnings: Vec<String>,
}

impl<'a> FactReader<'a> {
    pub(super) fn new(
        args: &EvictArgs,
        session: &'a Session,
        lifecycle: &'a KubeLifecycle,
        namespace: &'a str,
        nodes: &'a OnceCell<NodeList>,
    ) -> Self {
        Self {
            connection: &session.connection,
            namespace,
            lifecycle,
            emptied: args.nodes(),
            is_forced: args.force,
            now: session.server_clock().now(),
            nodes,
            pods: OnceCell::new(),
            budgets: OnceCell::new(),
        }
    }

    /// All pods of the namespace. Empty if they cannot be listed.
    pub(super) async fn pods(&self) -> &[TargetPod] {
        let list = async || {
            let is_this_list = |read: &Read| read.resource == "pods" && read.namespace() == Some(self.namespace);
            let listed = self.lifecycle.targets(self.namespace, &TargetPodFilter::default()).await;
            listed.inspect_err(|_| self.connection.failures().mark_reported(is_this_list))
        };
        self.pods.get_or_init(list).await.as_deref().unwrap_or_default()
    }

    pub(super) fn unread_pods_warning(&self) -> Option<String> {
        let error = self.pods.get()?.as_ref().err()?;
        Some(format!("Not checked: the other pods of the namespace ({error})."))
    }

    /// If budgets cannot be listed, a blocked pod is reported only during its eviction.
    pub(super) async fn budgets(&self) -> Option<&PdbList> {
        let list = async || PdbList::list(&self.connection.read, self.namespace).await.ok();
        self.budgets.get_or_init(list).await.as_ref()
    }

    /// A StatefulSet replaces an outdated pod by one of its current template.
    pub(super) async fn apply_newer_templates(&self, pods: &mut [TargetPod]) {
        let mut templates = BTreeMap::new();
        for pod in pods.iter_mut().filter(|pod| needs_new_place(pod)) {
            let Some(ControllerRef::Workload(owner)) = &pod.controller else { continue };
            if owner.kind == WorkloadKind::StatefulSet && !templates.contains_key(owner) {
                templates.insert(owner.clone(), current_template(&self.connection.read, owner).await);
            }

            let template = templates.get(owner).and_then(Option::as_ref);
            if let Some(newer) = template.filter(|template| pod.labels.get(REVISION_HASH) != Some(&template.revision)) {
                // Admission adds tolerations to each pod.
                let tolerations = [&newer.constraints.tolerations[..], &pod.constraints.tolerations].concat();
                *pod.constraints = Constraints { tolerations, ..newer.constraints.clone() };
            }
        }
    }

    pub(super) async fn jobs(&self, pods: &[TargetPod]) -> Jobs {
        let names =
            pods.iter().filter(|pod| pod.is_active()).filter_map(|pod| pod.job.clone()).collect::<BTreeSet<_>>();
        let reads =
            names.iter().map(|name| jobs::read(&self.connection.read, self.namespace, name)).collect::<Vec<_>>();
        let answers = iter(reads).buffered(CONCURRENT_READS).collect::<Vec<_>>().await;

        let mut jobs = Jobs::default();
        for (name, answer) in names.into_iter().zip(answers) {
            if answer.as_ref().is_ok_and(|job| job.is_some_and(|job| job.may_fail_on_exit)) {
                jobs.warnings
                    .push(format!("job/{name} may fail: its podFailurePolicy has a FailJob rule for exit codes."));
            }
            match answer {
                Ok(job) => jobs.known.extend(job.map(|job| (name, job))),
                Err(error) => jobs.warnings.push(format!("Cannot determine whether job/{name} will fail: {error}.")),
            }
        }
        jobs
    }

    pub(super) async fn verdicts(
        &self,
        selected: &SelectedPods,
        jobs: &BTreeMap<Box<str>, JobView>,
    ) -> BTreeMap<PodUid, Verdict> {
        let no_nodes = NodeList::default();
        let nodes = if selected.pods.iter().any(|pod| needs_new_place(pod) || pod.detachment.is_some()) {
            self.nodes.get_or_init(|| NodeList::read(&self.connection.read, self.now)).await
        } else {
            &no_nodes
        };
        let moving = selected.pods.iter().filter(|pod| needs_new_place(pod) && !nodes.nodes.is_empty());
        let reads = moving.map(|pod| self.volumes_of(pod)).collect::<Vec<_>>();
        let volumes = iter(reads).buffered(CONCURRENT_READS).collect::<BTreeMap<_, _>>().await;
        let neighbors = Neighbors::of(if volumes.is_empty() { &[] } else { self.pods().await }, selected);
        let budgets = self.budgets().await;

        // A Job's retries go to the named pods first.
        let mut pods = selected.pods.iter().collect::<Vec<_>>();
        pods.sort_by_key(|pod| (!selected.named.contains(&pod.target.uid), pod.ready));
        let mut evicted_by_job = BTreeMap::<_, i64>::new();

        let mut verdicts = BTreeMap::new();
        for pod in pods {
            let read = volumes.get(&pod.target.uid).map_or(&[][..], Vec::as_slice);
            let evicted_of_job = evicted_by_job.entry(&pod.job).or_default();
            let facts = PodFacts {
                route: selected.route(pod),
                budgets: &budgets.map_or_default(|budgets| budgets.covering(&pod.labels)),
                surroundings: Surroundings {
                    namespace: self.namespace,
                    nodes: &nodes.nodes,
                    is_complete: nodes.is_complete,
                    emptied: &self.emptied,
                    volumes: &read.iter().flatten().cloned().collect::<Vec<_>>(),
                    staying: &neighbors.staying_beside(pod),
                    is_autoscaled: nodes.is_autoscaled(pod.node.as_deref()),
                },
                job: pod.job.as_ref().and_then(|name| jobs.get(name)).map(|job| job.for_index(pod.index_failures)),
                evicted_of_job: *evicted_of_job,
                accepts_danger: self.is_forced || selected.named.contains(&pod.target.uid),
                now: self.now,
            };

            let mut verdict = Verdict::of(pod, &facts);
            // A volume or a node that was not read may change the answer.
            if verdict.place == Some(Place::Found) && read.contains(&None) {
                verdict.place = Some(Place::NotChecked);
            }
            if !nodes.is_complete {
                verdict.destinations.clear();
            }
            *evicted_of_job += i64::from(pod.is_active() && !verdict.is_kept);
            verdicts.insert(pod.target.uid.clone(), verdict);
        }
        verdicts
    }

    async fn volumes_of(&self, pod: &TargetPod) -> (PodUid, Vec<Option<BoundVolume>>) {
        let reads = pod.claims.iter().map(|claim| bound_volume(&self.connection.read, self.namespace, claim));
        (pod.target.uid.clone(), join_all(reads).await)
    }
}

/// The running pods of the namespace, which may close a node for a replacement.
struct Neighbors<'a> {
    all: Vec<&'a TargetPod>,
    with_anti_affinity: Vec<&'a TargetPod>,
    evicted: BTreeSet<&'a PodUid>,
}

impl<'a> Neighbors<'a> {
    fn of(pods: &'a [TargetPod], selected: &'a SelectedPods) -> Self {
        let all = pods.iter().filter(|pod| pod.is_active()).collect::<Vec<_>>();
        let evicted = selected.pods.iter().filter(|pod| matches!(selected.movement(pod), Movement::Evicted(_)));
        Self {
            with_anti_affinity: all.iter().copied().filter(|pod| pod.constraints.has_anti_affinity()).collect(),
            evicted: evicted.map(|pod| &pod.target.uid).collect(),
            all,
        }
    }

    /// Another pod that leaves an emptied node frees its place for good.
    fn staying_beside(&self, pod: &TargetPod) -> Vec<&'a TargetPod> {
        let relevant = if pod.constraints.depend_on_pods() { &self.all } else { &self.with_anti_affinity };
        let leaves = |other: &TargetPod| other.node == pod.node && self.evicted.contains(&other.target.uid);
        relevant.iter().copied().filter(|other| other.target != pod.target && !leaves(other)).collect()
    }
}
