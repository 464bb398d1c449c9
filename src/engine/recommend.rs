//! The cluster reads of `recommend`. Each recommendation goes through the same preflight as a plan.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use serde_json::Value;

use super::preflight::{PreflightDepth, PreflightFailure, PreflightRunner};
use crate::cluster::ClusterError;
use crate::cluster::resources::nodes::NodeCapacityCache;
use crate::cluster::resources::{keda, operators, other_pods, pod_config};
use crate::core::analysis::usage::WorkloadUsage;
use crate::core::model::pod::{PodPhase, PodView};
use crate::core::model::resources::Amounts;
use crate::core::model::team_settings::TeamAnnotations;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::operator_owner::OperatorOwner;
use crate::core::preflight::capacity::NodeDetail;
use crate::core::preflight::runtime::{
    Heap, config_map_names, configured_heaps, containers_of, memory_volume_sizes, postgres_cluster_heap,
    postgres_cluster_of,
};
use crate::core::recommend::{
    Candidate, Constraints, NodeFill, Options, SkipReason, WorkloadRecommendation, is_short_lived, requests_of,
};
use crate::core::record::journal::Record;
use crate::core::record::standing::timeline::has_recent_cut;
use crate::core::status::followup::{ChangedWorkload, CheckedCut};
use crate::store::StoreError;

/// The number of a workload's pod templates whose heap settings are read.
const MAX_TEMPLATES: usize = 4;

/// The limit on concurrent reads of pods.
const CONCURRENCY: usize = 16;

/// The running pods that belong to no workload.
#[derive(Default)]
pub(crate) struct OtherPods {
    /// Those that an operator owns directly.
    pub candidates: Vec<Candidate>,
    /// The requests of the rest, by namespace.
    pub requests: BTreeMap<String, Amounts>,
    /// How many of the rest have an owner of their own.
    pub short_lived: usize,
}

impl OtherPods {
    fn add(&mut self, namespace: &str, pods: &[PodView]) {
        let total = self.requests.entry(namespace.to_owned()).or_default();
        *total = total.combine(requests_of(pods), u64::saturating_add);
    }

    fn add_short_lived(&mut self, namespace: &str, pods: &[PodView]) {
        self.add(namespace, pods);
        self.short_lived += pods.len();
    }
}

impl PreflightRunner<'_> {
    /// The workload with its pods and HPAs, and a note if the HPAs cannot scale.
    pub async fn candidate(&self, reference: &WorkloadRef) -> Result<(Candidate, Option<String>), PreflightFailure> {
        let workload = self.workload(reference).await?;
        let (pods, hpas) =
            tokio::join!(self.cluster.cached_pods(&workload), keda::autoscalers(&self.connection.read, reference));
        let mut candidate = Candidate::new(workload, pods?);
        if candidate.is_scaled_to_zero() {
            let manifest =
                self.cluster.manifest(reference).await?.and_then(|text| serde_json::from_str::<Value>(&text).ok());
            candidate.pod_template = manifest.map(|mut manifest| manifest["spec"]["template"].take());
        }
        candidate.add_hpas(hpas.unwrap_or_default());
        let note = candidate.missing_requests.first().map(|missing| format!("{missing}; add that request first"));
        Ok((candidate, note))
    }

    pub(crate) async fn cron_jobs(
        &self,
        namespace: Option<&str>,
        selector: &str,
    ) -> Result<Vec<Candidate>, ClusterError> {
        let cron_jobs = other_pods::cron_jobs(&self.connection.read, namespace, selector).await?.into_iter();
        Ok(cron_jobs
            .map(|job| {
                let mut candidate =
                    Candidate::cron_job(job.namespace, job.name, job.resources, job.template, job.owner);
                candidate.managed_by = job.managed_by;
                candidate.annotations = job.annotations;
                candidate
            })
            .collect())
    }

    /// Sorts the running pods that belong to none of `known`. An owner that ends with its one pod is no place to set values.
    pub(crate) async fn other_pods(
        &self,
        namespace: Option<&str>,
        selector: &str,
        known: &[Candidate],
    ) -> Result<OtherPods, ClusterError> {
        let known = known.iter().flat_map(Candidate::pods).map(|pod| &pod.uid).collect::<BTreeSet<_>>();
        let mut by_owner = BTreeMap::<_, Vec<PodView>>::new();
        for (namespace, pod) in self.cluster.all_pods(namespace, selector).await? {
            if pod.phase == PodPhase::Running && !known.contains(&pod.uid) {
                by_owner.entry((namespace, pod.owner_uid.clone())).or_default().push(pod);
            }
        }
        let mut candidates = Vec::new();
        let mut others = OtherPods::default();
        for chunk in by_owner.iter().collect::<Vec<_>>().chunks(CONCURRENCY) {
            let reads = chunk
                .iter()
                .map(|((namespace, _), pods)| pod_config::pod(&self.connection.read, namespace, &pods[0].name));
            for (((namespace, owner_uid), pods), manifest) in chunk.iter().zip(try_join_all(reads).await?) {
                let manifest = manifest.filter(|_| owner_uid.is_some()).unwrap_or_default();
                match OperatorOwner::of(&manifest["metadata"]) {
                    Some(owner) if pods.len() == 1 && is_short_lived(&owner, &manifest) => {
                        others.add_short_lived(namespace, pods);
                    }
                    Some(owner) => {
                        for mut candidate in Candidate::of_operator(namespace, &owner, pods) {
                            candidate.annotations = TeamAnnotations::of_pod(&manifest);
                            candidates.push(candidate);
                        }
                    }
                    None => others.add(namespace, pods),
                }
            }
        }
        // Owners whose pods have the same pattern of names count as short-lived too: the history cannot tell them apart.
        let is_shared = |one: &&Candidate| candidates.iter().filter(|other| one.shares_history_with(other)).count() > 1;
        let (shared, own): (Vec<_>, Vec<_>) = candidates.iter().partition(is_shared);
        for candidate in shared {
            others.add_short_lived(&candidate.subject.namespace, candidate.pods());
        }
        Ok(OtherPods { candidates: own.into_iter().cloned().collect(), ..others })
    }

    /// The candidate for the follow-up check. `None` if its record cannot be read, which [`Self::recommend`] reports.
    pub(crate) async fn changed_candidate(&self, candidate: &Candidate) -> Option<ChangedWorkload> {
        let workload = candidate.workload()?;
        let (stored, _warnings) = self.record(workload, PreflightDepth::Recommendation).await.ok()?;
        if stored.record.run.is_none() && !has_recent_cut(workload.revisions.as_deref()?, self.clock.now()) {
            return None;
        }
        // The candidate has only the running pods.
        let pods = self.cluster.cached_pods(workload).await.ok()?;
        Some(self.changed_workload(&stored.record, workload, &pods).await)
    }

    /// If a quota has no room for a doubled CPU limit, the limit rises by the margin instead.
    pub async fn recommend(
        &self,
        candidate: &Candidate,
        usage: &WorkloadUsage,
        regressed: &[CheckedCut],
        options: Options,
    ) -> Result<WorkloadRecommendation, PreflightFailure> {
        let first = self.recommend_with(candidate, usage, regressed, options).await?;
        if !first.may_fit_with_margin() {
            return Ok(first);
        }
        self.recommend_with(candidate, usage, regressed, Options { keeps_limit_margin: true, ..options }).await
    }

    async fn recommend_with(
        &self,
        candidate: &Candidate,
        usage: &WorkloadUsage,
        regressed: &[CheckedCut],
        options: Options,
    ) -> Result<WorkloadRecommendation, PreflightFailure> {
        let record = async {
            let Some(workload) = candidate.workload() else { return Ok(Record::default()) };
            self.record(workload, PreflightDepth::Recommendation).await.map(|(stored, _warnings)| stored.record)
        };
        let (limit_ranges, record) = tokio::join!(self.cluster.limit_ranges(&candidate.subject.namespace), record);
        let record = match record {
            Err(error @ StoreError::Unreadable { .. }) => {
                return Ok(WorkloadRecommendation::new(
                    candidate,
                    Some(SkipReason::UnreadableRecord(error.to_string())),
                ));
            }
            record => record?,
        };
        let (limit_ranges, server_minor) = (limit_ranges.unwrap_or_default(), self.version.minor);
        let constraints = Constraints {
            options,
            record: &record,
            regressed,
            limit_ranges,
            heaps: &[],
            memory_volumes: &[],
            server_minor,
            now: usage.period.end,
        };
        let mut draft = candidate.recommend(usage, &constraints);
        if draft.depends_on_manifests()
            && let Ok(manifests) = self.manifests(candidate).await
        {
            let heaps = &self.heaps(candidate, &manifests).await;
            let memory_volumes = &manifests.iter().flat_map(memory_volume_sizes).collect::<Vec<_>>();
            draft = candidate.recommend(usage, &Constraints { heaps, memory_volumes, ..constraints });
        }
        if let Some(spec) = draft.run_spec() {
            draft = draft.verified(candidate, &self.check(&spec, PreflightDepth::Recommendation).await?, &spec);
        }
        Ok(draft)
    }

    /// How full the nodes of the candidates' pods are. `None` without permission to read nodes and all their pods.
    pub(crate) async fn node_fill(&self, candidates: &[Candidate]) -> Option<NodeFill> {
        let namespace = &candidates.first()?.subject.namespace;
        let pods = candidates.iter().flat_map(Candidate::pods);
        let names = pods.filter_map(|pod| pod.node.clone()).collect::<BTreeSet<_>>();

        // The shared cache may answer by watching every pod of the cluster, which a sample does not justify.
        let cache = NodeCapacityCache::default();
        let nodes = cache.read(&self.connection.read, namespace, NodeFill::sample(&names), NodeDetail::Pods).await;
        NodeFill::of(&nodes, names.len())
    }

    /// One pod of each template, or the template that stands in for the pods.
    async fn manifests(&self, candidate: &Candidate) -> Result<Vec<Value>, ClusterError> {
        let namespace = &candidate.subject.namespace;
        let pods = candidate.pods().iter().map(|pod| (&pod.template_hash, &*pod.name)).collect::<BTreeMap<_, _>>();
        let reads =
            pods.values().take(MAX_TEMPLATES).map(|name| pod_config::pod(&self.connection.read, namespace, name));
        let pods = join_all(reads).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(pods.into_iter().flatten().chain(candidate.pod_template.clone()).collect())
    }

    /// The heap settings by container.
    async fn heaps(&self, candidate: &Candidate, manifests: &[Value]) -> Vec<(String, Heap)> {
        let names = manifests.iter().flat_map(containers_of).flat_map(config_map_names).collect();
        let maps = pod_config::config_maps(&self.connection.read, &candidate.subject.namespace, names).await;
        let mut heaps = manifests.iter().flat_map(|manifest| configured_heaps(manifest, &maps)).collect::<Vec<_>>();

        if let Some(owner) = manifests.iter().find_map(postgres_cluster_of)
            && let Ok(cluster) = operators::custom_resource(&self.connection.read, &owner).await
        {
            heaps.extend(postgres_cluster_heap(&cluster));
        }
        heaps
    }
}
