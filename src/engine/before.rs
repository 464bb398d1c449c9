//! Preflight reads, each made once. `core` evaluates the results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;

use super::{EngineError, Journal};
use crate::clock::Clock;
use crate::cluster::connect::Connection;
use crate::cluster::evict_rights::rights_to;
use crate::cluster::explain::Failure;
use crate::cluster::lifecycle::Lifecycle as _;
use crate::cluster::policies::{Policies as _, Refused};
use crate::cluster::quotas::quotas;
use crate::cluster::rights::{Purpose, Right, grant_yaml, missing_rights, rights_for, user_name};
use crate::cluster::version::{ServerVersion, namespace_exists};
use crate::cluster::{Cluster as _, ClusterError, KubeCluster, KubeLifecycle, WriteMode, node_scalers, started};
use crate::core::analysis::evaluator::evaluators;
use crate::core::analysis::expected::Expected;
use crate::core::analysis::gate::Server;
use crate::core::analysis::policy::AnalysisPolicy;
use crate::core::analysis::preflight::{preflight, refuse_short_windows, window};
use crate::core::analysis::selector::{Selector, Whose};
use crate::core::before::{Decided, DryRun, Facts, Lack, LackOf, NextPods, persistence_uses, restart_blocked};
use crate::core::eviction::event::Mode;
use crate::core::journal::{Append, Record, Run};
use crate::core::objection::Objection;
use crate::core::persist::Persist;
use crate::core::plan::{Plan, plan};
use crate::core::pod::PodView;
use crate::core::preemption::{SINCE, WayBack, back};
use crate::core::rollout::effect::Resize;
use crate::core::rollout::observation::{Budget, ResizeAnswer};
use crate::core::room::{Detail, NodeRoom};
use crate::core::surge;
use crate::core::time::{after, elapsed};
use crate::core::workload::{WorkloadRef, WorkloadView};
use crate::metrics::{Metrics, MetricsError, connect, discover};
use crate::store::{KubeStore, StoreError, Stored, Subject, Version};

/// The clients and identity for preflight reads.
pub struct Before<'a> {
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
}

/// How much to check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Depth {
    /// No server-side dry run.
    Client,
    /// For a plan, which also works without permission to read the record.
    Plan,
    /// For a run: also checks permissions and the analysis.
    Run,
}

/// Why preflight could not finish.
#[derive(Debug)]
pub enum NoFacts {
    /// An error that prevents the remaining checks.
    Refused(Objection),
    /// The workload does not exist.
    Absent(Objection),
    Engine(EngineError),
    Failure(Failure),
}

impl<E: Into<EngineError>> From<E> for NoFacts {
    fn from(error: E) -> Self {
        Self::Engine(error.into())
    }
}

/// The maximum number of pod shapes to dry-run.
const MOST_SHAPES: usize = 32;

/// How long a dry run retries after 429 responses.
const DRY_RUN_PATIENCE: Duration = Duration::from_mins(1);

/// Timeout for the best-effort write that marks a run as persisted.
const NOTING: Duration = Duration::from_secs(5);

impl Before<'_> {
    /// Runs the preflight for a recommendation, and stops early once there is an error.
    pub async fn ask(&self, decided: &Decided, depth: Depth) -> Result<Facts, NoFacts> {
        Ok(self.ask_to_write(decided, depth).await?.0)
    }

    /// Also returns the record's version, for a later write.
    pub async fn ask_to_write(&self, decided: &Decided, depth: Depth) -> Result<(Facts, Version), NoFacts> {
        // The future is too large for the caller's stack.
        Box::pin(self.ask_each(decided, depth)).await
    }

    async fn ask_each(&self, decided: &Decided, depth: Depth) -> Result<(Facts, Version), NoFacts> {
        let reference = &decided.recommendation.workload;
        if depth == Depth::Run {
            // Checked first, so that a single error names every missing permission.
            self.expect_rights(decided).await?;
        }
        let mut workload = self.workload(reference).await?;
        let (rivals, pods, record) = tokio::join!(
            self.cluster.rivals(reference),
            self.cluster.glance_at_pods(&workload),
            self.record(&workload, depth)
        );
        workload.rivals.extend(rivals);
        let (pods, (Stored { record, version }, mut warnings)) = (pods?, record?);
        let owned = pods.iter().filter(|pod| workload.owns(pod));
        let plan = plan(&workload, owned, decided.recommendation.containers(), &decided.policy, self.version.minor);
        let (read, namespace) = (&self.connection.read, &reference.namespace);
        let answers = async {
            if depth == Depth::Client { Ok(Vec::new()) } else { self.dry_runs(&workload, &plan, &pods).await }
        };
        let (answers, nodes, quotas, node_scaler, (runtimes, oversized_volumes)) = tokio::join!(
            answers,
            self.nodes(namespace, &plan),
            quotas(read, namespace),
            node_scalers::of_cluster(read, self.clock.now()),
            self.runtimes(&workload, &plan, &pods, &record, &mut warnings)
        );
        let answers = answers?;
        let mut facts = Facts {
            safety: self.safety(&workload, &record, &pods, decided).await?,
            workload,
            plan,
            record,
            answers,
            nodes,
            quotas,
            runtimes,
            oversized_volumes,
            surge_warning: None,
            node_scaler,
            server_minor: self.version.minor,
            lacks: Vec::new(),
            past: Vec::new(),
            next_pods: None,
            metrics: Ok(None),
            warnings,
        };
        facts.surge_warning = self.surge_warning(&facts).await;
        if let Some(span) = decided.policy.require_history.filter(|_| depth == Depth::Run && facts.begins(decided)) {
            facts.past = self.look_back(decided, span).await?;
        }
        if depth == Depth::Run && facts.has_work(decided) && facts.objections(decided).is_empty() {
            self.ask_for_run(&mut facts, decided, pods).await?;
        }
        Ok((facts, version))
    }

    async fn nodes(&self, namespace: &str, plan: &Plan) -> Vec<NodeRoom> {
        let detail = Detail::of(&plan.changes(), self.version.is_at_least(SINCE));
        let names = plan.busiest_nodes(detail.most_nodes());
        self.cluster.rooms.read(&self.connection.read, namespace, names, detail).await
    }

    /// Best effort: `None` if the pod or any candidate node cannot be read.
    async fn surge_warning(&self, facts: &Facts) -> Option<String> {
        let (read, namespace) = (&self.connection.read, &facts.workload.reference.namespace);
        let pod = facts.surge_candidate()?;
        let name = &facts.plan.pods.iter().find(|planned| planned.uid == pod.uid)?.name;
        let nodes = self.cluster.rooms.list(read, surge::MAX_NODES).await?;
        let manifest = started::pod(read, namespace, name).await.ok()??;
        let nodes = nodes.iter().filter(|node| surge::is_schedulable(&manifest, node));
        let names = nodes.filter_map(|node| node["metadata"]["name"].as_str().map(Into::into)).collect::<Vec<_>>();
        let count = names.len();
        let nodes = self.cluster.rooms.read(read, namespace, names, Detail::Tenants).await;
        surge::warning(&pod, &facts.plan.changes(), &nodes).filter(|_| nodes.len() == count)
    }

    /// Checks node capacity for a rollback of the run.
    pub async fn ask_back(&self, workload: &WorkloadView, run: &Run) -> Result<WayBack, ClusterError> {
        let changes = back(run, &self.cluster.glance_at_pods(workload).await?, &workload.own);
        let detail = Detail::of(&changes, self.version.is_at_least(SINCE));
        let names = changes.iter().filter_map(|pod| pod.node.clone()).collect::<BTreeSet<_>>();
        let names = names.into_iter().take(detail.most_nodes()).collect();
        let nodes = self.cluster.rooms.read(&self.connection.read, &workload.reference.namespace, names, detail).await;
        Ok(WayBack::new(&workload.reference, &changes, &nodes, detail == Detail::WhoLeaves))
    }

    /// Gets the workload. If its template has received validated values, also records that.
    pub async fn find(&self, reference: &WorkloadRef) -> Result<Option<WorkloadView>, ClusterError> {
        let found = self.cluster.glance(reference).await?;
        if let Some(workload) = found.as_ref().filter(|workload| workload.carries.is_some() && !self.is_read_only) {
            // Errors are ignored, so that read-only users still get the workload.
            let _ = tokio::time::timeout(NOTING, self.note_news(workload)).await;
        }
        Ok(found)
    }

    pub async fn workload(&self, reference: &WorkloadRef) -> Result<WorkloadView, NoFacts> {
        match self.find(reference).await? {
            Some(workload) => Ok(workload),
            None => Err(NoFacts::Absent(self.absent(reference).await)),
        }
    }

    /// The error for a missing workload, or for its missing namespace.
    pub async fn absent(&self, reference: &WorkloadRef) -> Objection {
        match namespace_exists(&self.connection.read, &reference.namespace).await {
            Ok(Some(false)) => Objection::NamespaceNotFound(reference.namespace.clone()),
            Ok(_) | Err(_) => Objection::WorkloadNotFound(reference.clone()),
        }
    }

    async fn note_news(&self, workload: &WorkloadView) -> Result<(), StoreError> {
        let mut journal = self.open(workload).await?;
        if let Some(entry) = journal.record.news(workload) {
            journal.append(self.store, vec![entry], self.clock.now(), |_| {}).await?;
        }
        Ok(())
    }

    pub(super) async fn open(&self, workload: &WorkloadView) -> Result<Journal, StoreError> {
        Journal::open(self.store, Subject::of(workload), self.operator).await
    }

    async fn record(&self, workload: &WorkloadView, depth: Depth) -> Result<(Stored, Vec<String>), StoreError> {
        match self.store.glance(&Subject::of(workload)).await {
            Ok(mut stored) => {
                // Applies in memory what `find` would have recorded.
                if let Some(entry) = stored.record.news(workload).filter(|_| self.is_read_only) {
                    let append = Append::new(self.clock.now(), self.operator.to_owned(), vec![entry]);
                    stored.record = stored.record.clone().append(append).unwrap_or(stored.record);
                }
                Ok((stored, Vec::new()))
            }
            Err(error @ StoreError::Forbidden { .. }) if depth == Depth::Plan => {
                let unknown = Stored { record: Record::default(), version: Version::Absent };
                Ok((unknown, vec![format!("cannot check whether the revision is denied: {error}")]))
            }
            Err(error) => Err(error),
        }
    }

    /// Dry-runs the resize of one pod of each shape.
    async fn dry_runs(&self, workload: &WorkloadView, plan: &Plan, pods: &[PodView]) -> Result<Vec<DryRun>, NoFacts> {
        let shapes = plan.shapes();
        let asks = shapes.iter().take(MOST_SHAPES).filter_map(|shape| {
            let first = &plan.pods[*shape.pods.first()?];
            let view = pods.iter().find(|pod| pod.uid == first.uid)?;
            let eligible = first.verdict.as_ref().ok()?;
            Some((shape.pods.clone(), Resize::new(view, (*eligible.changes).clone(), &workload.own)))
        });
        let namespace = &workload.reference.namespace;
        let answers = join_all(asks.map(|(pods, resize)| async move {
            match self.dry_run(namespace, &resize).await {
                ResizeAnswer::Forbidden { message } => Err(NoFacts::Refused(Objection::ResizeForbidden(message))),
                ResizeAnswer::TooMany { message, .. }
                | ResizeAnswer::Busy { message }
                | ResizeAnswer::Lost { message } => {
                    let operation = "dry-run the resize".to_owned();
                    Err(NoFacts::Failure(Failure { operation, reason: message }))
                }
                answer => Ok(DryRun { pod: resize.name, pods, answer }),
            }
        }));
        answers.await.into_iter().collect()
    }

    /// Retries after a 429, which is safe because a dry run stores nothing.
    async fn dry_run(&self, namespace: &str, resize: &Resize) -> ResizeAnswer {
        let mut left = DRY_RUN_PATIENCE;
        loop {
            match self.cluster.resize(namespace, resize, WriteMode::DryRun).await.answer {
                ResizeAnswer::TooMany { wait, .. } if wait <= left => {
                    left -= wait;
                    tokio::time::sleep(wait).await;
                }
                answer => return answer,
            }
        }
    }

    /// The checks that only matter if the run can otherwise start.
    async fn ask_for_run(&self, facts: &mut Facts, decided: &Decided, pods: Vec<PodView>) -> Result<(), NoFacts> {
        let namespace = &facts.workload.reference.namespace;
        if decided.policy.evicts() {
            let is_served = KubeLifecycle::new(self.connection, self.field_manager).is_served().await?;
            let mode = if is_served { Mode::Request } else { Mode::Api };
            facts.lacks.extend(self.lack(namespace, &rights_to(mode), LackOf::Work).await?);
            let drives = if is_served { rights_to(Mode::Drive) } else { Vec::new() };
            // Whether the cluster has eviction controllers only shows at the first eviction.
            if let Some(first) = self.missing(namespace, &drives).await?.first() {
                facts
                    .warnings
                    .push(format!("evictions require the cluster's eviction controllers: no permission to {first}"));
            }
        }
        if let Some(pod) = facts.restarting_pod() {
            let budget = self.cluster.budget(&facts.workload).await?;
            if let Budget::Unreadable { message } = budget {
                let of_budgets = |right: &Right| right.resource == "poddisruptionbudgets";
                let rights = rights_for(Purpose::Rollout).into_iter().filter(of_budgets).collect::<Vec<_>>();
                facts.lacks.push(self.grant(namespace, &rights, LackOf::Budgets { pod, message }).await);
            } else if let Some(error) = restart_blocked(pod, &budget) {
                return Err(NoFacts::Refused(error));
            }
        }
        if !decided.policy.persist.is_none() {
            facts.next_pods = self.next_pods(facts, decided).await?;
        }
        // A resumed run keeps its original measurements.
        if !facts.is_resumed(decided) {
            facts.metrics = self.measure(facts, decided, pods).await;
        }
        Ok(())
    }

    /// Checks that new pods would be admitted with the values: a `LimitRange` or `ResourceQuota` could reject them.
    async fn next_pods(&self, facts: &Facts, decided: &Decided) -> Result<Option<NextPods>, ClusterError> {
        let (workload, reference) = (&facts.workload, &facts.workload.reference);
        let Some(template) = self.cluster.template(reference).await? else { return Ok(None) };
        let unfit = if facts.needs_adopt_check(decided) {
            self.unfit(reference, decided.recommendation.containers(), None).await?
        } else {
            None
        };
        let Some(owner) = workload.pod_owners.first() else {
            return Ok(Some(NextPods { template, refused: None, unfit }));
        };
        let wanted = template.with(decided.recommendation.containers());
        let (with, without) =
            tokio::join!(self.cluster.born(reference, owner, Some(&wanted)), self.cluster.born(reference, owner, None));
        // Skipped if creating pods is forbidden. The resize's dry run has already checked the LimitRange.
        let refused = match (with, without) {
            (Ok(Err(Refused(reason))), Ok(Ok(_))) => Some(reason),
            _ => None,
        };
        Ok(Some(NextPods { template, refused, unfit }))
    }

    async fn expect_rights(&self, decided: &Decided) -> Result<(), NoFacts> {
        let workload = &decided.recommendation.workload;
        let policy = &decided.policy;
        self.expect(&workload.namespace, &rights_to_run(), LackOf::Work).await?;
        self.expect_startup_permissions(&workload.namespace, policy.verify_startup).await?;
        if policy.persist.is_none() {
            return Ok(());
        }
        if policy.persist == Persist::Adopt {
            return self.expect_to_adopt(workload).await;
        }
        if !self.version.supports_persistence() {
            return Err(NoFacts::Refused(Objection::PersistUnsupported {
                workload: workload.clone(),
                version: self.version.git.clone(),
            }));
        }
        let is_needed =
            |permission: &Right| persistence_uses(policy, workload.kind, permission.resource, permission.namespaced);
        let needed = rights_for(Purpose::Persist).into_iter().filter(is_needed);
        let of = LackOf::Persist { mode: policy.persist, workload: workload.clone() };
        self.expect(&workload.namespace, &needed.collect::<Vec<_>>(), of).await
    }

    /// Fails with every missing permission and the RBAC manifest that grants it.
    pub async fn expect(&self, namespace: &str, rights: &[Right], of: LackOf) -> Result<(), NoFacts> {
        let lack = self.lack(namespace, rights, of).await?;
        lack.map_or(Ok(()), |lack| Err(NoFacts::Refused(Objection::MissingPermissions(Box::new(lack)))))
    }

    async fn lack(&self, namespace: &str, rights: &[Right], of: LackOf) -> Result<Option<Lack>, NoFacts> {
        let missing = self.missing(namespace, rights).await?;
        Ok(if missing.is_empty() { None } else { Some(self.grant(namespace, &missing, of).await) })
    }

    async fn missing(&self, namespace: &str, rights: &[Right]) -> Result<Vec<Right>, NoFacts> {
        missing_rights(&self.connection.read, namespace, rights).await.map_err(NoFacts::Failure)
    }

    async fn grant(&self, namespace: &str, missing: &[Right], of: LackOf) -> Lack {
        // RBAC needs the authenticated user name, not the kubeconfig's.
        let user = user_name(&self.connection.read).await.unwrap_or_else(|_| "NAME".to_owned());
        let rights = missing.iter().map(|right| format!("{} {}", right.verb, right.resource_path())).collect();
        Lack { of, namespace: namespace.to_owned(), rights, grant: grant_yaml(missing, namespace, &user) }
    }

    /// A client for the configured Prometheus; `None` if the analysis needs none.
    pub fn metrics(&self, policy: &AnalysisPolicy, namespace: &str) -> Result<Option<Box<dyn Metrics>>, MetricsError> {
        if !policy.is_on() || !policy.prometheus.is_named() {
            return Ok(None);
        }
        Ok(Some(Box::new(connect(&policy.prometheus, self.connection, namespace)?)))
    }

    /// Rejects an analysis that cannot reach a verdict, and measures Prometheus's scrape interval and clock skew.
    async fn measure(
        &self,
        facts: &mut Facts,
        decided: &Decided,
        pods: Vec<PodView>,
    ) -> Result<Option<Server>, Objection> {
        let policy = &decided.policy.analysis;
        if !policy.is_on() {
            return Ok(None);
        }
        let workload = &facts.workload.reference;
        let evaluators = evaluators(policy);
        let selector =
            Selector { whose: Whose::Workload(workload), source: &policy.prometheus, lookback: window(policy) };
        if evaluators.iter().all(|evaluator| evaluator.queries(&selector).is_empty()) {
            return Ok(Some(Server { interval: Duration::ZERO, skew: Duration::ZERO }));
        }
        let metrics = self.metrics(policy, &workload.namespace).map_err(|error| Objection::new(error.to_string()))?;
        let Some(metrics) = metrics else { return Err(self.not_named("the analysis").await) };
        let refused = Objection::AnalysisUnusable;
        refuse_short_windows(policy, Duration::ZERO).map_err(refused)?;
        let before = self.clock.now();
        let told = metrics.time().await.map_err(|error| refused(error.to_string()))?;
        let now = self.clock.now();
        let mut server = Server { interval: Duration::ZERO, skew: skew(told, before, now) };
        // Every eligible pod will be a canary or a control, so all need metrics.
        let eligible = facts.plan.eligible().map(|(pod, _)| &pod.uid).collect::<BTreeSet<_>>();
        let targeted = decided.recommendation.containers().keys().map(|name| name.as_str().into()).collect();
        let pods = pods.into_iter().map(|pod| (pod.uid.clone(), pod)).collect::<BTreeMap<_, _>>();
        let expected = Expected::new(workload, &targeted, &BTreeMap::new(), &eligible, &pods);
        for evaluator in &evaluators {
            let queries = evaluator.queries(&selector);
            if queries.is_empty() {
                continue;
            }
            let answer = metrics.ask_all(&queries, now).await.map_err(|error| refused(error.to_string()))?;
            let found = preflight(policy, &**evaluator, &expected, &answer, server.skew).map_err(refused)?;
            server.interval = server.interval.max(found.server.interval);
            facts.warnings.extend(found.warnings);
        }
        Ok(Some(server))
    }

    /// The error for an unconfigured Prometheus, with candidate Services for the user to choose from.
    pub(super) async fn not_named(&self, needed_by: &str) -> Objection {
        let found = discover(self.connection).await.ok();
        let found =
            found.map(|all| all.into_iter().map(|one| (one.because, one.service.to_string())).collect::<Vec<_>>());
        Objection::PrometheusNotConfigured { needed_by: needed_by.to_owned(), candidates: found }
    }
}

/// The permissions that every run needs.
pub fn rights_to_run() -> Vec<Right> {
    rights_for(Purpose::Rollout).into_iter().filter(|right| right.required).collect()
}

/// The offset of the server's clock from the midpoint of the request.
pub fn skew(told: Timestamp, before: Timestamp, now: Timestamp) -> Duration {
    let middle = after(before, elapsed(before, now) / 2);
    elapsed(told, middle).max(elapsed(middle, told))
}
