//! One kapr process: wires the shipped preflight, rules and engine to the sandbox, as the commands do.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kapr::clock::{Clock, TokioClock};
use kapr::cluster::client::connection::Connection;
use kapr::cluster::discovery::ServerVersion;
use kapr::cluster::{ClusterError, KubeCluster, KubeLifecycle};
use kapr::core::adopt::options::AdoptOptions;
use kapr::core::adopt::preflight;
use kapr::core::control::{ControlAction, check_preemption};
use kapr::core::exit::Exit;
use kapr::core::journal::Run;
use kapr::core::model::workload::WorkloadRef;
use kapr::core::model::workload::WorkloadView;
use kapr::core::preflight::{RunSpec, first_entries};
use kapr::core::run::event::Event;
use kapr::core::run::observation::Command;
use kapr::core::run::outcome::RunResult;
use kapr::engine::eviction::EvictionTasks;
use kapr::engine::preflight::{PreflightDepth, PreflightFailure, PreflightRunner};
use kapr::engine::{DeployGate, FirstEntriesFn, InFlightByNode, ProcessIdentity, RunError, RunRequest, Runner};
use kapr::sandbox::Sandbox;
use kapr::store::{KubeStore, RecordOwner, Store as _};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tower::ServiceExt as _;

use crate::checker::ACTOR_PREFIX;
use crate::environment::{NAMESPACE, START, recommendation, reference};
use crate::persistence::HOLD_TIMEOUT;
use crate::scenario::{AdoptFlags, Scenario};

/// The fleet size that a process with shared watches assumes.
const FLEET_SIZE: usize = 20;

/// A wall clock that can jump.
#[derive(Clone, Debug)]
pub struct WallClock {
    base: TokioClock,
    offset_seconds: Arc<AtomicI64>,
}

impl WallClock {
    pub fn new() -> Self {
        Self { base: TokioClock::starting_at(START.parse().unwrap()), offset_seconds: Arc::default() }
    }

    pub fn jump(&self, seconds: i64) {
        self.offset_seconds.fetch_add(seconds, Ordering::Relaxed);
    }
}

impl Clock for WallClock {
    fn now(&self) -> Timestamp {
        self.base.now() + SignedDuration::from_secs(self.offset_seconds.load(Ordering::Relaxed))
    }
}

/// The command that a process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invocation {
    /// With this argument of `--set`.
    Rollout(&'static str),
    Adopt(AdoptFlags),
    Control(ControlAction),
}

/// The last reported wait reason and its deadline.
pub type CurrentWait = Arc<Mutex<Option<(String, Option<Instant>)>>>;

pub type Reporter = Arc<dyn Fn(&Event) + Send + Sync>;

/// One kapr process.
pub struct Actor {
    pub name: String,
    scenario: Scenario,
    version: ServerVersion,
    connection: Connection,
    cluster: KubeCluster,
    store: KubeStore,
    holder: ProcessIdentity,
    pub clock: WallClock,
    /// Delivers signals to the running process.
    pub commands: mpsc::UnboundedSender<Command>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Command>>>,
    evictions: EvictionTasks<KubeLifecycle>,
    deploy_gate: DeployGate,
    in_flight: InFlightByNode,
    query_permits: tokio::sync::Semaphore,
    pub current_wait: CurrentWait,
}

impl Actor {
    pub fn new(sandbox: &Sandbox, scenario: &Scenario, clock: &WallClock, number: usize) -> Self {
        let name = format!("{ACTOR_PREFIX}{number}");
        let connection = Connection::from_client(client(sandbox, &name), NAMESPACE);
        let (commands, receiver) = mpsc::unbounded_channel();
        let operator = format!("{name}@test");
        let (cluster, store) = (KubeCluster::new(&connection, &name), KubeStore::new(&connection, &name));
        if scenario.in_fleet {
            cluster.enable_node_informer(FLEET_SIZE);
            cluster.start_informers(NAMESPACE);
            store.start_informer(NAMESPACE);
        }
        Self {
            cluster,
            store,
            // `ProcessIdentity::new` draws a random number, which would make the simulation nondeterministic.
            holder: ProcessIdentity { identity: format!("{operator}:1:{number}"), operator: operator.clone() },
            clock: clock.clone(),
            commands,
            receiver: Mutex::new(Some(receiver)),
            deploy_gate: DeployGate::default(),
            in_flight: InFlightByNode::default(),
            query_permits: kapr::engine::query_permits(),
            evictions: EvictionTasks {
                lifecycle: KubeLifecycle::new(&connection, &name),
                clock: Arc::new(clock.clone()),
                namespace: NAMESPACE.to_owned(),
                operator,
                on_event: Arc::new(|_, _| {}),
                tasks: Mutex::default(),
            },
            current_wait: CurrentWait::default(),
            scenario: scenario.clone(),
            version: ServerVersion { major: 1, minor: scenario.minor, git_version: format!("v1.{}.0", scenario.minor) },
            name,
            connection,
        }
    }

    pub fn operator(&self) -> &str {
        &self.holder.operator
    }

    /// Aborts the background tasks of a killed process.
    pub fn kill(&self) {
        for (_, task) in std::mem::take(&mut *self.evictions.tasks.lock().unwrap()) {
            task.abort();
        }
    }

    /// Runs the command as with `--yes`, and with `--supersede` where it has that flag.
    pub async fn act(&self, invocation: Invocation, report: Reporter) -> Result<RunResult, RunError<String>> {
        let commands = self.receiver.lock().unwrap().take().expect("an actor runs one command");
        self.act_on(&reference(&self.scenario), invocation, commands, report).await
    }

    /// Runs preflight for one workload of a fleet. Returns its exit code, or `None` if it needs a run.
    pub async fn survey(&self, reference: &WorkloadRef, change: &str) -> Option<Exit> {
        let spec = self.run_spec(reference, change);
        let facts = self.preflight().check(&spec, PreflightDepth::Run).await.map_err(preflight_failure).unwrap();
        if facts.errors(&spec).is_empty() {
            (!facts.has_work(&spec)).then_some(Exit::Done)
        } else {
            Some(Exit::Refused)
        }
    }

    /// Runs the command on one workload. The workloads of a fleet run concurrently and share this process's caches.
    pub async fn act_on(
        &self,
        reference: &WorkloadRef,
        invocation: Invocation,
        commands: mpsc::UnboundedReceiver<Command>,
        report: Reporter,
    ) -> Result<RunResult, RunError<String>> {
        let engine_error = |error: ClusterError| RunError::Engine(error.into());
        let workload = self.cluster.workload(reference).await.map_err(engine_error)?;
        let Some(workload) = workload else { return Err(RunError::Declined("there is no workload".to_owned())) };
        let stored =
            self.store.read(&RecordOwner::of(&workload)).await.map_err(|error| RunError::Engine(error.into()))?;
        let mut supersede = stored.record.active().map(|run| run.started.revision.clone());
        let (mut initial_command, mut cached_record) = (None, None);
        let first_entries: FirstEntriesFn<'_, String> = match invocation {
            Invocation::Rollout(change) => {
                cached_record = Some(stored);
                self.preflight_rollout(reference, change).await?
            }
            Invocation::Adopt(flags) => {
                supersede = None;
                self.preflight_adopt(flags).await?
            }
            Invocation::Control(action) => {
                let skip_analysis = false;
                let selected = action.select(&stored.record, skip_analysis);
                let (run, intent) = selected.map_err(|error| RunError::Declined(format!("{error:?}")))?;
                if action == ControlAction::RollBack {
                    self.preflight_rollback(&workload, run).await?;
                }
                let by = &self.holder.operator;
                initial_command = action.command(by);
                Box::new(move |record, _| intent.first_entries(record, by).map_err(|error| format!("{error:?}")))
            }
        };
        let metrics = crate::analysis::metrics_client(&self.connection, &self.scenario);
        let runner = Runner {
            metrics: metrics.as_deref(),
            deploy_gate: &self.deploy_gate,
            in_flight: Some(&self.in_flight),
            evictor: Some(&self.evictions),
            cluster: &self.cluster,
            store: &self.store,
            clock: &self.clock,
            process: &self.holder,
            server_minor: self.scenario.minor,
            context: None,
        };
        let request = RunRequest {
            workload,
            read_at: None,
            cached_record,
            first_entries,
            initial_command,
            commands,
            deadline: None,
            supersede,
        };
        let mut on_event = |at: Timestamp, event: &Event| {
            self.note_wait(at, event);
            report(event);
        };
        let result = Box::pin(runner.run(request, &mut on_event)).await;
        self.evictions.finish().await;
        result
    }

    fn preflight(&self) -> PreflightRunner<'_> {
        PreflightRunner {
            connection: &self.connection,
            cluster: &self.cluster,
            store: &self.store,
            clock: &self.clock,
            version: &self.version,
            operator: &self.holder.operator,
            field_manager: &self.name,
            is_read_only: false,
            query_permits: &self.query_permits,
        }
    }

    fn run_spec(&self, reference: &WorkloadRef, change: &str) -> RunSpec {
        let recommendation = recommendation(reference.clone(), change);
        RunSpec { recommendation, policy: self.scenario.policy.clone(), origin: "--set".to_owned() }
    }

    async fn preflight_rollout(
        &self,
        reference: &WorkloadRef,
        change: &str,
    ) -> Result<FirstEntriesFn<'_, String>, RunError<String>> {
        let spec = self.run_spec(reference, change);
        let facts = self.preflight().check(&spec, PreflightDepth::Run).await.map_err(preflight_failure)?;
        if let Some(error) = facts.errors(&spec).into_iter().next().filter(|_| self.scenario.enforces_preflight) {
            return Err(RunError::Declined(error.to_string()));
        }
        if self.scenario.has_persistence() && !facts.has_work(&spec) {
            return Err(RunError::Declined("nothing to do".to_owned()));
        }
        let (reason, kapr_version) = (None, "test");
        let (start, reference) = (facts.run_started_entry(&spec, reason, kapr_version), reference.clone());
        Ok(Box::new(move |record, _| first_entries(record, &reference, &start).map_err(|error| error.to_string())))
    }

    async fn preflight_rollback(&self, workload: &WorkloadView, run: &Run) -> Result<(), RunError<String>> {
        let capacity = self.preflight().check_rollback(workload, run).await;
        let capacity = capacity.map_err(|error| RunError::Engine(error.into()))?;
        let allow_preemption = false;
        check_preemption(&capacity, run, allow_preemption).map_err(|error| RunError::Declined(format!("{error:?}")))
    }

    async fn preflight_adopt(&self, flags: AdoptFlags) -> Result<FirstEntriesFn<'_, String>, RunError<String>> {
        let until = flags.hold.then(|| self.clock.now() + HOLD_TIMEOUT);
        let options =
            AdoptOptions { manifest_deadline: until, verify_startup: flags.verify_startup, allow_unhealthy: false };
        let reference = reference(&self.scenario);
        let adoptable = self.preflight().check_adoption(&reference, options).await.map_err(preflight_failure)?;
        let validated = adoptable.validated;
        let new_pods_have_values = adoptable.workload.new_pods_have(&validated.target);
        if new_pods_have_values && flags.verify_startup.is_none() {
            return Err(RunError::Declined("nothing to do".to_owned()));
        }
        Ok(Box::new(move |record, _| {
            let current = preflight::adoptable_values(record, &reference).map_err(|error| error.to_string())?;
            if current != validated {
                return Err("the record has changed".to_owned());
            }
            Ok(options.entries(record, current, new_pods_have_values))
        }))
    }

    fn note_wait(&self, at: Timestamp, event: &Event) {
        let Event::Waiting { on } = event else { return };
        let to_instant =
            |until: Timestamp| Instant::now() + until.duration_since(at).try_into().unwrap_or(Duration::ZERO);
        *self.current_wait.lock().unwrap() = on.as_ref().map(|on| (on.reason.to_string(), on.until.map(to_instant)));
    }
}

fn preflight_failure(error: PreflightFailure) -> RunError<String> {
    match error {
        PreflightFailure::Refused(error) | PreflightFailure::NotFound(error) => RunError::Declined(error.to_string()),
        PreflightFailure::Engine(error) => RunError::Engine(error),
        PreflightFailure::RequestFailed(failure) => {
            RunError::Engine(ClusterError::Unknown { operation: failure.operation, reason: failure.reason }.into())
        }
    }
}

/// A client whose `User-Agent` is the process name, so that the fault injector can attribute every request.
fn client(sandbox: &Sandbox, name: &str) -> kube::Client {
    let agent = http::HeaderValue::from_str(name).unwrap();
    let service = sandbox.service().map_request(move |mut request: http::Request<kube::client::Body>| {
        request.headers_mut().insert(http::header::USER_AGENT, agent.clone());
        request
    });
    kube::Client::new(service, NAMESPACE)
}
