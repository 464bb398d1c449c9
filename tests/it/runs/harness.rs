//! The test harness: a sandbox with a workload, and simulated kapr processes that use the real clients.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::Timestamp;
use kapr::clock::{Clock, TokioClock};
use kapr::cluster::client::connection::Connection;
use kapr::cluster::{KubeCluster, KubeLifecycle};
use kapr::core::analysis::measurement::gate::ServerTiming;
use kapr::core::model::recommendation::Recommendation;
use kapr::core::model::recommendation::revision::Revision;
use kapr::core::model::resources::ContainerResources;
use kapr::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use kapr::core::preflight::consent::{ConsentDecision, SupersedeScope};
use kapr::core::record::journal::{Record, RunStarted, RunTask, UnwellPods};
use kapr::core::record::run::policy::Policy;
use kapr::core::record::standing::Standing;
use kapr::core::rollout::adopt::AdoptableValues;
use kapr::core::rollout::adopt::options::AdoptOptions;
use kapr::core::rollout::control::ControlAction;
use kapr::core::rollout::event::Event;
use kapr::core::rollout::intent::{Declined, RunIntent};
use kapr::core::rollout::machine::throttling::OnThrottling;
use kapr::core::rollout::run_result::RunResult;
use kapr::core::status::Status;
use kapr::engine::cpu_limit::CpuSources;
use kapr::engine::eviction::EvictionTasks;
use kapr::engine::{DeployGate, ProcessIdentity, RunError, RunRequest, Runner, Shutdown, StatusReader};
use kapr::sandbox::{LoggedRequest, Sandbox, SandboxConfig};
use kapr::source::set;
use kapr::store::{KubeStore, LeaseClaim, RecordOwner, Store as _};
use serde_json::Value;

use crate::metrics::SandboxTransport;

pub const NAMESPACE: &str = "shop";

/// A sandbox with a Deployment `web`.
pub struct RunHarness {
    pub sandbox: Sandbox,
    pub clock: TokioClock,
    /// The Kubernetes minor version that the sandbox simulates.
    minor: u32,
}

/// One simulated kapr process.
pub struct TestProcess {
    pub cluster: KubeCluster,
    pub store: KubeStore,
    pub holder: ProcessIdentity,
    clock: Arc<dyn Clock>,
    server_minor: u32,
    /// Stops the running command, as a signal does.
    pub shutdown: Shutdown,
    prometheus: Option<kapr::metrics::Prometheus>,
    pub evictor: EvictionTasks<KubeLifecycle>,
    pub deploy_gate: DeployGate,
    pub events: Arc<Mutex<Vec<(Timestamp, Event)>>>,
}

/// The command that a process executes.
#[expect(clippy::large_enum_variant, reason = "only one per process")]
pub enum TestCommand<'a> {
    /// `rollout`, with the value of `--set`.
    Rollout(&'a str, Policy),
    Adopt(AdoptOptions),
    Resume,
    RollBack,
    Abort,
    /// The inner command with `--supersede`.
    TakeOver(Box<Self>),
}

pub const WEB: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 11
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: app
        image: kapr.test/busybox:1
        resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 128Mi}}
";

/// Steps of 10 %, 25 % and 100 % with short waits.
pub fn policy() -> Policy {
    Policy {
        steps: "10%,25%,100%".parse().unwrap(),
        pause: Duration::from_secs(5).into(),
        min_ready: Duration::from_secs(2),
        resize_timeout: Duration::from_mins(1),
        deferred_timeout: Duration::from_secs(90),
        ..Policy::default()
    }
}

impl RunHarness {
    /// Starts a sandbox, applies `manifest`, and waits until `ready` pods of `web` are ready.
    pub async fn start(config: SandboxConfig, manifest: &str, ready: usize) -> Self {
        let minor = config.version.minor;
        let start: Timestamp = "2026-12-01T08:00:00Z".parse().unwrap();
        let sandbox = Sandbox::start(SandboxConfig { start_time: Some(start), ..config }).await;
        let clock = TokioClock::starting_at(start);
        sandbox.apply_yaml(manifest).await.unwrap();
        sandbox
            .wait_until(Duration::from_mins(2), |view| view.ready_pods(NAMESPACE, "web") == ready)
            .await
            .unwrap_or_else(|view| panic!("{} of {ready} pods are ready", view.ready_pods(NAMESPACE, "web")));
        Self { sandbox, clock, minor }
    }

    /// 11 ready pods of the Deployment `web`.
    pub async fn with_eleven_pods() -> Self {
        Self::start(SandboxConfig::default(), WEB, 11).await
    }

    pub fn process(&self, name: &str) -> TestProcess {
        self.process_with_clock(name, self.clock)
    }

    /// A process with its own wall clock.
    pub fn process_with_clock(&self, name: &str, clock: impl Clock + 'static) -> TestProcess {
        let process = TestProcess::new(&Connection::from_client(self.sandbox.client(), NAMESPACE), name, clock);
        TestProcess {
            prometheus: Some(SandboxTransport::prometheus(&self.sandbox)),
            server_minor: self.minor,
            ..process
        }
    }

    /// The `requests.cpu` of each non-terminating pod as `(spec, status)`, sorted.
    pub fn cpus(&self) -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
        let view = self.sandbox.view();
        let mut pods = view
            .list("pods", NAMESPACE)
            .into_iter()
            .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
            .map(|pod| {
                (
                    text(&pod["spec"]["containers"][0]["resources"]["requests"]["cpu"]),
                    text(&pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"]),
                )
            })
            .collect::<Vec<_>>();
        pods.sort();
        pods
    }

    /// Whether every pod has this CPU request in both spec and status.
    pub fn all_have(&self, cpu: &str) -> bool {
        self.cpus().iter().all(|(desired, actual)| desired == cpu && actual == cpu)
    }

    /// Whether the lease has no holder.
    pub fn lease_is_free(&self) -> bool {
        let view = self.sandbox.view();
        view.list("leases", NAMESPACE)
            .iter()
            .all(|lease| lease["spec"]["holderIdentity"].as_str().unwrap_or("").is_empty())
    }

    /// Leaves the lease held, as a crashed process would.
    pub async fn hold_lease(&self, holder: &str) {
        let process = self.process("reader");
        let owner = self.record_owner(&process).await;
        let lease = process.store.read_lease(&owner).await.unwrap();
        let claim = lease.as_ref().map_or(LeaseClaim::New, |lease| LeaseClaim::Acquire(&lease.version));
        process.store.acquire_lease(&owner, claim, holder).await.unwrap();
    }

    pub async fn record_owner(&self, process: &TestProcess) -> RecordOwner {
        let workload = process.cluster.workload(&web()).await.unwrap().expect("the workload exists");
        RecordOwner { workload: web(), uid: workload.uid }
    }

    pub fn clock_now(&self) -> Timestamp {
        self.clock.now()
    }

    /// The record as a new process reads it.
    pub async fn record(&self) -> Record {
        let process = self.process("reader");
        let owner = self.record_owner(&process).await;
        process.store.read(&owner).await.unwrap().record
    }

    /// What `status` shows.
    pub async fn status(&self) -> Status {
        let TestProcess { cluster, store, clock, server_minor, .. } = &self.process("reader");
        let workload = cluster.workload(&web()).await.unwrap().expect("the workload exists");
        let reader = StatusReader { cluster, store, clock: &**clock, server_minor: *server_minor };
        reader.get(&workload).await.unwrap()
    }
}

pub fn web() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: NAMESPACE.into(), name: "web".into() }
}

/// Whether a simulated process sent the request. The test's own requests, such as `Sandbox::apply`, are logged too.
pub fn is_from_kapr(request: &LoggedRequest) -> bool {
    !request.user_agent.starts_with("sandbox/")
}

/// The recommendation for `web` that `--set` makes of `values`.
pub fn recommendation(values: &str) -> Recommendation {
    let containers = set::parse_all(&[values.to_owned()]).unwrap();
    Recommendation::new(web(), containers).unwrap()
}

impl TestProcess {
    pub fn new(connection: &Connection, name: &str, clock: impl Clock + 'static) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(clock);
        Self {
            // `name` is the field manager, which identifies this process in the request log.
            cluster: KubeCluster::new(connection, name),
            store: KubeStore::new(connection, name),
            holder: ProcessIdentity::new(name, "test"),
            clock: Arc::clone(&clock),
            server_minor: 37,
            shutdown: Shutdown::default(),
            prometheus: None,
            deploy_gate: DeployGate::default(),
            evictor: EvictionTasks {
                lifecycle: KubeLifecycle::new(connection, name),
                clock,
                namespace: NAMESPACE.to_owned(),
                operator: format!("{name}@test"),
                on_event: Arc::new(|_, _| {}),
                tasks: Mutex::default(),
            },
            events: Arc::default(),
        }
    }

    /// Executes the command as the CLI does after confirmation.
    pub async fn execute(&self, command: TestCommand<'_>) -> Result<RunResult, RunError> {
        let workload = self.cluster.workload(&web()).await?.expect("the workload exists");
        let (command, consent) = match command {
            TestCommand::TakeOver(command) => (*command, ConsentDecision::TakeOver(SupersedeScope::AnyHolder)),
            command => (command, ConsentDecision::Yes),
        };
        // Preflight would have read the record.
        let stored = self.store.read(&RecordOwner::of(&workload)).await;
        let (intent, revision, cached_record) = if let TestCommand::Rollout(values, policy) = command {
            let start = run_started(&recommendation(values), policy, &workload);
            (RunIntent::Start(Box::new(start.clone())), start.revision, stored.ok())
        } else {
            let record = stored?.record;
            let intent =
                intent(&command, &record, &workload).map_err(|declined| RunError::Declined(web(), declined))?;
            (intent, record.run.expect("an intent needs a run").started.revision, None)
        };
        let request = RunRequest {
            workload,
            read_at: None,
            cached_record,
            intent,
            revision,
            hazards: Vec::new(),
            is_confirmed_at_prompt: false,
            on_throttling: OnThrottling::Warn,
            cpu_sources: CpuSources::default(),
        };
        let events = self.events.clone();
        let mut report = move |at: Timestamp, event: &Event| events.lock().unwrap().push((at, event.clone()));
        Box::pin(self.runner().run(request, &consent, &mut report)).await
    }

    fn runner(&self) -> Runner<'_, KubeStore> {
        Runner {
            cpu: None,
            metrics: self.prometheus.as_ref().map(|prometheus| prometheus as &dyn kapr::metrics::Metrics),
            deploy_gate: &self.deploy_gate,
            in_flight: None,
            trial_log: Arc::default(),
            shutdown: &self.shutdown,
            evictor: Some(&self.evictor),
            cluster: &self.cluster,
            store: &self.store,
            clock: &*self.clock,
            process: &self.holder,
            server_minor: self.server_minor,
            context: None,
        }
    }

    /// The events so far, as JSON.
    pub fn events_json(&self) -> Vec<Value> {
        self.events.lock().unwrap().iter().map(|(_, event)| serde_json::to_value(event).unwrap()).collect()
    }
}

/// The start of a rollout, with fixed values in place of preflight results.
fn run_started(recommendation: &Recommendation, policy: Policy, workload: &WorkloadView) -> RunStarted {
    // Preflight would have measured the scrape interval and the clock skew.
    let timing = ServerTiming { interval: Duration::from_secs(15), ..ServerTiming::default() };
    RunStarted {
        // A placeholder: `first_entries` assigns the number.
        run: 0,
        revision: Revision::of(recommendation),
        workload_uid: workload.uid.clone(),
        target: recommendation.containers().clone(),
        metrics: policy.analysis.is_enabled().then_some(timing),
        policy,
        eligible: usize::try_from(workload.replicas).unwrap(),
        reason: None,
        origin: "--set".to_owned(),
        supersedes: None,
        history: Vec::new(),
        reference: None,
        has_pod_level_resources: false,
        restarting: [].into(),
        crash_looping: [].into(),
        rescue: None,
        overruled: [].into(),
        not_admitted: None,
        task: RunTask::Rollout,
        limits_fit_usage: false,
        confirmed: None,
        kept: Vec::new(),
        replaced_queries: Vec::new(),
        contested_nodes: [].into(),
        resized_by_hand: ContainerResources::new(),
        unwell_pods: UnwellPods::Skipped,
        job: None,
        known_rollback: None,
        template_revisions: Vec::new(),
        not_checked: Vec::new(),
        template: [].into(),
        version: "test".to_owned(),
    }
}

/// The intent of a command that acts on a recorded run.
fn intent(command: &TestCommand<'_>, record: &Record, workload: &WorkloadView) -> Result<RunIntent, Declined> {
    let action = match *command {
        TestCommand::Adopt(options) => {
            let confirmed = Box::new(AdoptableValues::of(
                record,
                &Standing::of(record, Some(workload), [].iter()).revived(record),
                workload,
                [].iter(),
            )?);
            return Ok(RunIntent::Adopt {
                options,
                is_in_template: workload.new_pods_have(&confirmed.values),
                confirmed,
                startup_gap: None,
            });
        }
        TestCommand::Resume => ControlAction::Resume,
        TestCommand::RollBack => ControlAction::RollBack,
        TestCommand::Abort => ControlAction::Abort,
        TestCommand::Rollout(..) | TestCommand::TakeOver(_) => unreachable!("the caller handles these"),
    };
    let skip_analysis = false;
    let (_, intent) = action.select(record, skip_analysis).map_err(|error| Declined::Control(action, error))?;
    Ok(RunIntent::Control(intent))
}
