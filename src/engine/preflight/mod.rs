//! Preflight: reads what `core::preflight` needs to decide whether a run may start. Each object is read once.

mod analysis;
mod choice;
mod dry_runs;
mod hazards;
mod next_pod;
mod permissions;
mod runtimes;
mod startup;
mod usage;
mod verify;

use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) use self::analysis::find_http_source;
pub(crate) use self::analysis::skew;
pub(crate) use self::permissions::run_permissions;
use super::hazards::SharedHistory;
use super::{EngineError, Journal};
use crate::clock::Clock;
use crate::cluster::client::connection::Connection;
use crate::cluster::discovery::{ServerVersion, namespace_exists};
use crate::cluster::errors::OperationError;
use crate::cluster::eviction::Lifecycle as _;
use crate::cluster::eviction::nodes::detached_pods;
use crate::cluster::eviction::permissions::permissions_to_evict;
use crate::cluster::persist::PolicyClient as _;
use crate::cluster::rbac::{RbacFeature, permissions_for};
use crate::cluster::resources::quotas::quotas;
use crate::cluster::resources::{namespaces, node_autoscalers};
use crate::cluster::{ClusterError, KubeCluster, KubeLifecycle};
use crate::core::eviction::mode::Mode;
use crate::core::model::pod::PodView;
use crate::core::model::team_settings::TeamAnnotations;
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::model::workload::hpa::Hpa;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::capacity::preemption::{RESIZE_PREEMPTION_SINCE, RollbackCapacity, rollback_changes};
use crate::core::preflight::capacity::{NodeCapacity, NodeDetail, surge};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::next_pod::NextPod;
use crate::core::preflight::plan::{Plan, plan};
use crate::core::preflight::refusals::restart_blocked;
use crate::core::preflight::{PermissionPurpose, PersistPreflight, PreflightReport, RunSpec};
use crate::core::record::journal::{Append, Confirmed, Record, Run};
use crate::core::record::run::policy::Policy;
use crate::core::record::startup::StartupMode;
use crate::metrics::PrometheusClients;
use crate::store::{KubeStore, RecordOwner, StoreError, StoredRecord, Version};

/// The clients and identity for preflight reads.
pub struct PreflightRunner<'a> {
    pub connection: &'a Connection,
    pub cluster: &'a KubeCluster,
    pub store: &'a KubeStore,
    pub clock: &'a dyn Clock,
    pub version: &'a ServerVersion,
    /// `user@host`.
    pub operator: &'a str,
    pub field_manager: &'a str,
    /// A plan or a dry run, which must not update the record.
    pub is_read_only: bool,
    /// Limits the concurrent history queries.
    pub query_permits: &'a tokio::sync::Semaphore,
    pub prometheus: &'a PrometheusClients,
    pub(crate) history: &'a SharedHistory,
}

/// How much to check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PreflightDepth {
    /// No server-side dry run.
    Client,
    /// For a survey that nobody confirms: like `Client`, with the choice of the default checks where a run has any.
    Brief,
    /// For `recommend`, which needs no write permission: like `Plan`, without the dry run.
    Recommendation,
    /// For a plan, which also works without permission to read the record.
    Plan,
    /// For the text of a pull request, whose author may have only read access: like `Plan`, without the dry run.
    Review,
    /// For a run: also checks permissions and the analysis.
    Run,
}

impl PreflightDepth {
    /// A plan is for the merge. A canary runs before it, and so under the live HPA.
    fn choose_autoscalers(self, spec: &RunSpec, workload: &mut WorkloadView) {
        if self != Self::Run {
            spec.forecast_with_merge(workload);
        }
    }
}

/// Why preflight could not finish.
#[derive(Debug)]
pub enum PreflightFailure {
    /// A refusal that prevents the remaining checks.
    Refused(PreflightError),
    /// The workload does not exist.
    NotFound(PreflightError),
    Engine(EngineError),
    /// A request of a check failed, such as an access review or a dry run.
    RequestFailed(OperationError),
}

impl<E: Into<EngineError>> From<E> for PreflightFailure {
    fn from(error: E) -> Self {
        Self::Engine(error.into())
    }
}

/// Timeout for the best-effort write that marks a run as persisted.
const STATUS_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

impl PreflightRunner<'_> {
    /// Runs the preflight for a recommendation, and stops early once there is an error.
    pub async fn check(&self, spec: &RunSpec, depth: PreflightDepth) -> Result<PreflightReport, PreflightFailure> {
        Ok(self.check_with_version(spec, depth).await?.0)
    }

    /// Like [`Self::check`], but also returns the record's version for a later write.
    pub(crate) async fn check_with_version(
        &self,
        spec: &RunSpec,
        depth: PreflightDepth,
    ) -> Result<(PreflightReport, Version), PreflightFailure> {
        // The future is too large for the caller's stack.
        Box::pin(self.gather(spec, depth)).await
    }

    async fn gather(
        &self,
        spec: &RunSpec,
        depth: PreflightDepth,
    ) -> Result<(PreflightReport, Version), PreflightFailure> {
        let reference = &spec.recommendation.workload;
        let mut workload = self.permitted_workload(spec, depth).await?;
        let controllers = self.cluster.conflicting_controllers(reference);
        let (controllers, pods, record) =
            tokio::join!(controllers, self.cluster.cached_pods(&workload), self.record(&workload, depth));
        workload.conflicting_controllers.extend(controllers);
        // The canary runs under these, so they judge it in a plan too.
        let live_hpas = workload.hpas().cloned().collect();
        depth.choose_autoscalers(spec, &mut workload);
        let pods = pods?;
        let (StoredRecord { record, version: record_version }, mut warnings) = record?;
        let safety = self.safety_checks(&workload, &record, &pods, spec).await?;
        let policy = spec.paced_policy(&safety, &record);
        let before = safety.by_hand.pods_before(&pods, &workload.template);
        let plan_before = (!safety.by_hand.cuts.is_empty()).then(|| self.plan(&workload, &before, spec, &policy));
        let plan = self.plan(&workload, &pods, spec, &policy);
        let (dry_runs, nodes, quotas, node_autoscaler, runtimes, usage) = tokio::join!(
            self.dry_runs(&workload, &plan, &pods, depth),
            self.node_capacity(&reference.namespace, &plan),
            quotas(&self.connection.read, &reference.namespace),
            node_autoscalers::of_cluster(&self.connection.read, self.clock.now()),
            self.runtimes(&workload, plan_before.as_ref().unwrap_or(&plan), &before, &record, &mut warnings),
            Box::pin(self.current_usage(&workload, &before, spec, depth))
        );
        let mut preflight = PreflightReport {
            confirmed: Confirmed { heaps: runtimes.certain_heaps, ..Confirmed::default() },
            hazards: Vec::new(),
            page_cache: BTreeSet::new(),
            dry_runs: dry_runs?,
            safety,
            workload,
            plan,
            record,
            at: self.clock.now(),
            nodes,
            quotas: quotas.unwrap_or_default(),
            heap_checks: runtimes.heap_checks,
            oversized_volumes: runtimes.oversized_volumes,
            surge_warning: None,
            node_autoscaler,
            server_minor: self.version.minor,
            missing_permissions: Vec::new(),
            usage: usage.clone().unwrap_or_default(),
            has_unknown_hpas: self.has_unknown_hpas(&reference.namespace),
            usage_history: Vec::new(),
            persist: None,
            next_pod: NextPod::default(),
            analysis_check: Ok(None),
            resolved_analysis: None,
            chosen_startup: None,
            not_checked: Vec::new(),
            notices: Vec::new(),
            evaluator_notice: None,
            input_warnings: warnings,
        };
        self.check_plan(&mut preflight, spec, pods, live_hpas, depth).await?;
        let gap = usage.err().filter(|reason| preflight.usage.is_empty() && !reason.is_failed_read());
        preflight.notices.extend(gap.map(|reason| reason.to_string()));
        Ok((preflight, record_version))
    }

    /// The permissions come first, so that a single error names all that are missing.
    async fn permitted_workload(
        &self,
        spec: &RunSpec,
        depth: PreflightDepth,
    ) -> Result<WorkloadView, PreflightFailure> {
        if depth == PreflightDepth::Run {
            self.require_run_permissions(spec).await?;
        }
        self.workload(&spec.recommendation.workload).await
    }

    fn plan(&self, workload: &WorkloadView, pods: &[PodView], spec: &RunSpec, policy: &Policy) -> Plan {
        let owned = pods.iter().filter(|pod| workload.owns(pod));
        plan(workload, owned, spec.recommendation.containers(), policy, self.version.minor)
    }

    /// Those of the workload and of its namespace.
    pub(super) async fn annotations(&self, workload: &WorkloadView) -> TeamAnnotations {
        let of_namespace = namespaces::annotations(&self.connection.read, &workload.reference.namespace).await;
        workload.annotations.clone().or(&of_namespace.unwrap_or_default())
    }

    /// A detached pod serves, but no run resizes it.
    async fn detached_warnings(&self, workload: &WorkloadView, pods: &[PodView]) -> Vec<String> {
        if pods.iter().all(|pod| pod.owner_uid.is_some()) {
            return Vec::new();
        }
        let detached = match detached_pods(&self.connection.read, Some(&workload.reference.namespace)).await {
            Ok(detached) => detached,
            Err(error) => return vec![format!("pods without a controller are not resized: {error}")],
        };
        let names =
            detached.iter().filter(|pod| pod.deployment() == Some(&workload.reference)).map(|pod| &pod.target.name);
        names
            .map(|name| format!("pod {name} is detached, and is not resized: `evict pod/{name}` finishes its move"))
            .collect()
    }

    /// The checks that depend on the first findings.
    async fn check_plan(
        &self,
        preflight: &mut PreflightReport,
        spec: &RunSpec,
        pods: Vec<PodView>,
        live_hpas: Vec<Hpa>,
        depth: PreflightDepth,
    ) -> Result<(), PreflightFailure> {
        preflight.surge_warning = self.surge_warning(preflight).await;
        let replicas = pods.iter().filter(|pod| preflight.workload.has_replica(pod)).collect::<Vec<_>>();
        let mut readings = Box::pin(self.readings(preflight, spec, &replicas, depth)).await;
        // A resumed run has changed some of the requests that the status of an HPA refers to.
        if !preflight.is_resumed(spec) {
            readings.hpas = live_hpas;
        }
        // `recommend` follows the annotations itself.
        if depth != PreflightDepth::Recommendation {
            readings.annotations = Some(self.annotations(&preflight.workload).await);
        }
        // Without the metrics API, the history has the CPU usage.
        preflight.usage.merge(&readings.usage);
        preflight.note_amounts(spec, &replicas);
        preflight.find_hazards(spec, &replicas, &readings);
        if let Some(annotations) = &readings.annotations {
            let warnings = preflight.annotation_warnings(annotations, spec, &pods);
            preflight.input_warnings.extend(warnings);
            preflight.input_warnings.extend(self.detached_warnings(&preflight.workload, &pods).await);
        }
        let needs_history = depth == PreflightDepth::Run && preflight.starts_new_run(spec);
        if let Some(span) = spec.policy.require_history.filter(|_| needs_history) {
            let histories = self.usage_histories(&[spec], span, &mut preflight.notices, &|_, _| {}).await;
            preflight.usage_history = histories.map_err(PreflightFailure::Refused)?.concat();
        }
        let may_start =
            || preflight.has_work(spec) && preflight.errors(spec).iter().all(PreflightError::is_lack_of_room);
        let is_thorough = matches!(depth, PreflightDepth::Plan | PreflightDepth::Review | PreflightDepth::Run);
        if (is_thorough || (depth == PreflightDepth::Brief && preflight.has_default_checks(spec))) && may_start() {
            self.final_checks(preflight, spec, &pods, depth).await?;
        }
        // An analysis adds the usage that Prometheus knows.
        let before_analysis = readings.usage.clone();
        readings.usage.merge(&preflight.usage);
        if readings.usage != before_analysis {
            preflight.find_hazards(spec, &replicas, &readings);
        }
        Ok(())
    }

    async fn node_capacity(&self, namespace: &str, plan: &Plan) -> Vec<NodeCapacity> {
        let detail = NodeDetail::of(&plan.pod_resizes(), self.version.is_at_least(RESIZE_PREEMPTION_SINCE));
        let names = plan.busiest_nodes(detail.max_nodes());
        self.cluster.capacity.read(&self.connection.read, namespace, names, detail).await
    }

    /// A warning if no node has capacity for a surge pod. Best effort: `None` if the pod or any candidate node cannot
    /// be read.
    async fn surge_warning(&self, preflight: &PreflightReport) -> Option<String> {
        let pod = preflight.surge_candidate()?;
        let name = &preflight.plan.pods.iter().find(|planned| planned.uid == pod.uid)?.name;
        let nodes = self.cluster.nodes_for(&preflight.workload.reference.namespace, name).await?;
        surge::warning(&pod, &preflight.plan.pod_resizes(), &nodes)
    }

    /// Checks node capacity for a rollback of the run.
    pub(crate) async fn check_rollback(
        &self,
        workload: &WorkloadView,
        run: &Run,
        pods: &[PodView],
    ) -> RollbackCapacity {
        let changes = rollback_changes(run, pods, &workload.pod_level);
        let detail = NodeDetail::of(&changes, self.version.is_at_least(RESIZE_PREEMPTION_SINCE));
        let names = changes.iter().filter_map(|pod| pod.node.clone()).collect::<BTreeSet<_>>();
        let names = names.into_iter().take(detail.max_nodes()).collect();
        let nodes =
            self.cluster.capacity.read(&self.connection.read, &workload.reference.namespace, names, detail).await;
        RollbackCapacity::new(&workload.reference, &changes, &nodes, detail == NodeDetail::Preemption)
    }

    /// Gets the workload. If its template has received the validated values, also marks the run as persisted.
    pub(crate) async fn find_and_mark_persisted(
        &self,
        reference: &WorkloadRef,
    ) -> Result<Option<WorkloadView>, ClusterError> {
        let found = self.cluster.get_cached(reference).await?;
        if let Some(workload) =
            found.as_ref().filter(|workload| workload.revision_annotation.is_some() && !self.is_read_only)
        {
            // Errors are ignored, so that read-only users still get the workload.
            let _ = tokio::time::timeout(STATUS_WRITE_TIMEOUT, self.record_persisted(workload)).await;
        }
        Ok(found)
    }

    /// Like [`Self::find_and_mark_persisted`], but a missing workload is an error.
    pub async fn workload(&self, reference: &WorkloadRef) -> Result<WorkloadView, PreflightFailure> {
        match self.find_and_mark_persisted(reference).await? {
            Some(workload) => Ok(workload),
            None => Err(PreflightFailure::NotFound(self.not_found_error(reference).await)),
        }
    }

    /// The error for a missing workload, or for its missing namespace.
    pub(crate) async fn not_found_error(&self, reference: &WorkloadRef) -> PreflightError {
        match namespace_exists(&self.connection.read, &reference.namespace).await {
            Ok(Some(false)) => PreflightError::NamespaceNotFound(reference.namespace.clone()),
            Ok(_) | Err(_) => PreflightError::WorkloadNotFound(reference.clone()),
        }
    }

    async fn record_persisted(&self, workload: &WorkloadView) -> Result<(), StoreError> {
        let mut journal = self.open(workload).await?;
        if let Some(entry) = journal.record.persisted_entry(workload) {
            journal.append(self.store, vec![entry], self.clock.now(), |_| {}).await?;
        }
        Ok(())
    }

    /// Opens the workload's record for writing.
    pub(super) async fn open(&self, workload: &WorkloadView) -> Result<Journal, StoreError> {
        Journal::open(self.store, RecordOwner::of(workload), self.operator).await
    }

    /// Reads the workload's record. Returns an empty one and a warning if `depth` tolerates a forbidden read.
    pub(super) async fn record(
        &self,
        workload: &WorkloadView,
        depth: PreflightDepth,
    ) -> Result<(StoredRecord, Vec<String>), StoreError> {
        match self.store.get_cached(&RecordOwner::of(workload)).await {
            Ok(mut stored) => {
                // Applies in memory what `find_and_mark_persisted` would have recorded.
                if let Some(entry) = stored.record.persisted_entry(workload).filter(|_| self.is_read_only) {
                    let append = Append::new(self.clock.now(), self.operator.to_owned(), vec![entry]);
                    stored.record = stored.record.clone().append(append).unwrap_or(stored.record);
                }
                Ok((stored, Vec::new()))
            }
            Err(error @ StoreError::Forbidden { .. })
                if matches!(depth, PreflightDepth::Plan | PreflightDepth::Review | PreflightDepth::Recommendation) =>
            {
                let empty = StoredRecord { record: Record::default(), version: Version::Absent };
                Ok((empty, vec![format!("cannot check whether the revision is denied: {error}")]))
            }
            Err(error) => Err(error),
        }
    }

    /// The checks that only matter if the run can otherwise start.
    async fn final_checks(
        &self,
        preflight: &mut PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
        depth: PreflightDepth,
    ) -> Result<(), PreflightFailure> {
        let is_run = depth == PreflightDepth::Run;
        if is_run {
            self.check_run_requirements(preflight, spec).await?;
        }
        preflight.next_pod = self.check_next_pod(preflight, spec, pods).await?;
        // A resumed run keeps the checks that it started with.
        if preflight.is_resumed(spec) {
            return Box::pin(self.try_corrected_queries(preflight, spec, pods)).await;
        }

        if spec.policy.verify_startup == Some(StartupMode::Pod) {
            let (doubt, standby) = self.trial_caveats(&preflight.workload, pods).await?;
            preflight.input_warnings.extend(doubt);
            preflight.not_checked.extend(standby);
        }
        Box::pin(self.choose_analysis(preflight, spec, pods, is_run)).await?;
        Box::pin(self.choose_startup_check(preflight, spec, pods)).await
    }

    /// Checks what the run needs for evictions, container restarts and persistence.
    async fn check_run_requirements(
        &self,
        preflight: &mut PreflightReport,
        spec: &RunSpec,
    ) -> Result<(), PreflightFailure> {
        let namespace = &preflight.workload.reference.namespace;
        if spec.policy.evicts() {
            let has_lifecycle_api = KubeLifecycle::new(self.connection, self.field_manager).is_served().await?;
            let mode = Mode::detect(has_lifecycle_api);
            let missing =
                self.check_permissions(namespace, &permissions_to_evict(mode), PermissionPurpose::Run).await?;
            preflight.missing_permissions.extend(missing);
            let drive_permissions = if has_lifecycle_api { permissions_to_evict(Mode::Drive) } else { Vec::new() };
            // Without eviction controllers, kapr needs these permissions to act in their place. Only the first eviction
            // reveals whether the cluster has any, so this is a warning.
            if let Some(first) = self.missing_permissions(namespace, &drive_permissions).await?.first() {
                preflight.input_warnings.push(format!(
                    "evictions will fail unless the cluster runs eviction controllers: no permission to {first}"
                ));
            }
        }
        if let Some(pod) = preflight.restarting_pod() {
            let budget = self.cluster.budget(&preflight.workload).await?;
            if let DisruptionBudget::Unreadable { message } = budget {
                let mut permissions = permissions_for(RbacFeature::Rollout);
                permissions.retain(|permission| permission.resource == "poddisruptionbudgets");
                let purpose = PermissionPurpose::Budgets { pod, message };
                preflight.missing_permissions.push(self.describe_missing(namespace, &permissions, purpose).await);
            } else if let Some(error) = restart_blocked(pod, &budget) {
                return Err(PreflightFailure::Refused(error));
            }
        }
        if !spec.policy.persist.is_none() {
            preflight.persist = self.check_persistence(preflight, spec).await?;
        }
        Ok(())
    }

    /// Checks that the template can take the values.
    async fn check_persistence(
        &self,
        preflight: &PreflightReport,
        spec: &RunSpec,
    ) -> Result<Option<PersistPreflight>, ClusterError> {
        let reference = &preflight.workload.reference;
        let Some(template) = self.cluster.template(reference).await? else { return Ok(None) };
        let adopt_error = if preflight.needs_adopt_check(spec) {
            let hold_until = None;
            self.adoption_refusal(reference, spec.recommendation.containers(), hold_until).await?
        } else {
            None
        };
        Ok(Some(PersistPreflight { template, adopt_error }))
    }
}
