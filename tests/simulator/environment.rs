//! The sandbox cluster of a scenario, and the kapr processes that run against it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kapr::clock::{Clock, TokioClock};
use kapr::cluster::connect::Connection;
use kapr::cluster::version::ServerVersion;
use kapr::cluster::{Cluster as _, ClusterError, KubeCluster, KubeLifecycle};
use kapr::core::before::{Decided, first_entries};
use kapr::core::journal::{Entry, RunStarted};
use kapr::core::recommendation::Recommendation;
use kapr::core::rollout::cause::Cause;
use kapr::core::rollout::event::Event;
use kapr::core::rollout::observation::Command;
use kapr::core::rollout::outcome::RunResult;
use kapr::core::workload::{WorkloadKind, WorkloadRef};
use kapr::engine::before::{Before, Depth, NoFacts};
use kapr::engine::evict::Leavers;
use kapr::engine::{Decide, Door, Failed, Holder, Intention, Operator};
use kapr::sandbox::{Behaviour, Lifecycle, NodeConfig, Sandbox, SandboxConfig, Version};
use kapr::source::set;
use kapr::store::{KubeStore, Store as _, Subject};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::checker::ACTOR_PREFIX;
use crate::scenario::{Action, Behavior, INITIAL_RESOURCES, Scenario};

pub const NAMESPACE: &str = "shop";
pub const START: &str = "2026-12-01T08:00:00Z";

pub fn reference(scenario: &Scenario) -> WorkloadRef {
    WorkloadRef { kind: scenario.kind, namespace: NAMESPACE.into(), name: "web".into() }
}

fn values(scenario: &Scenario, text: &str) -> Recommendation {
    Recommendation::new(reference(scenario), set::parse_all(&[text.to_owned()]).unwrap()).unwrap()
}

/// A cluster with nodes and no workloads.
pub async fn start_cluster(scenario: &Scenario) -> Sandbox {
    let version = match scenario.minor {
        34 => Version::V1_34,
        37 => Version::V1_37,
        _ => Version::V1_38,
    };
    let lifecycle = if scenario.minor == 38 { Lifecycle::Controllers } else { Lifecycle::Absent };
    let nodes =
        (1..=scenario.nodes).map(|n| NodeConfig::new(&format!("node-{n}"), &format!("{}m", scenario.node_cpu), "64Gi"));
    let config = SandboxConfig {
        version,
        lifecycle,
        nodes: nodes.collect(),
        behaviour: behaviour(scenario),
        seed: scenario.seed,
        start_time: Some(START.parse().unwrap()),
        ..SandboxConfig::default()
    };
    Sandbox::start(config).await
}

/// Creates the workload and waits for its pods.
pub async fn deploy(sandbox: &Sandbox, scenario: &Scenario) {
    sandbox.apply_yaml(&objects(scenario)).await.unwrap();
    let all = |view: &kapr::sandbox::View| view.ready_pods(NAMESPACE, "web") == scenario.replicas;
    // Pods that do not fit stay Pending.
    let _ = sandbox.wait_until(Duration::from_mins(3), all).await;
    if scenario.template_has_values {
        resize_to_initial(sandbox, scenario).await;
    }
    for timed in &scenario.actions {
        let Action::PodBehavior(behavior) = timed.action else { continue };
        let view = sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        let pods = pods.filter(|name| name.starts_with("web-")).collect::<Vec<_>>();
        // Even seeds affect all pods, odd seeds one.
        let one = usize::try_from(scenario.seed / 2).unwrap() % pods.len().max(1);
        let chosen = if scenario.seed.is_multiple_of(2) { "web-" } else { pods.get(one).copied().unwrap_or("web-") };
        set_behavior(sandbox, behavior, chosen);
    }
}

/// Resizes the pods back to the initial values, so that only a replacement pod gets the template's new ones.
async fn resize_to_initial(sandbox: &Sandbox, scenario: &Scenario) {
    for pod in sandbox.view().list("pods", NAMESPACE).iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web") {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}/resize", pod["metadata"]["name"].as_str().unwrap());
        let body = json!({"spec": {"containers": [{"name": "app", "resources": initial_resources()}]}});
        let kind = "application/strategic-merge-patch+json";
        let _ = sandbox.request("PATCH", &path, kind, body.to_string().into()).await;
    }
    let back = |view: &kapr::sandbox::View| {
        let pods = view.list("pods", NAMESPACE);
        let is_back = view.ready_pods(NAMESPACE, "web") == scenario.replicas;
        let owned = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web");
        owned
            .map(|pod| (&pod["spec"]["containers"][0], &pod["status"]["containerStatuses"][0]))
            .all(|(spec, has)| is_back && spec["resources"] == has["resources"])
    };
    // Times out if a node lacks capacity.
    let _ = sandbox.wait_until(Duration::from_secs(20), back).await;
}

fn initial_resources() -> Value {
    let mut block = json!({});
    for (section, resource, value) in INITIAL_RESOURCES {
        block[section][resource] = value.into();
    }
    block
}

fn behaviour(scenario: &Scenario) -> Behaviour {
    let mut all = Behaviour::default();
    for timed in &scenario.actions {
        match timed.action {
            Action::CpuFloor => all.cpu_floor = Some(50),
            Action::MemoryUsage(mebibytes) => all.memory_usage = mebibytes << 20,
            Action::PodBehavior(Behavior::SlowToBeReady(seconds)) => all.ready_delay = Duration::from_secs(seconds),
            Action::PodBehavior(Behavior::SlowRestart(seconds)) => all.restart_delay = Duration::from_secs(seconds),
            _ => {}
        }
    }
    all
}

/// Applies a behavior to the pods with this name prefix.
fn set_behavior(sandbox: &Sandbox, behavior: Behavior, pod: &str) {
    sandbox.behave(NAMESPACE, pod, move |all| match behavior {
        Behavior::SlowKubelet(seconds) => all.resize_delay = Duration::from_secs(seconds),
        Behavior::IgnoresResize => all.deaf = true,
        Behavior::NeverActuates => all.stubborn = true,
        Behavior::CrashesAfterResize => all.crash_after_resize = Some(Duration::from_secs(1)),
        Behavior::UnreadyAfterResize => all.unready_after_resize = true,
        Behavior::Diverges => all.diverges = true,
        Behavior::SlowToBeReady(_) | Behavior::SlowRestart(_) => {}
    });
}

fn objects(scenario: &Scenario) -> String {
    let kind = scenario.kind.name();
    let replicas = if scenario.kind == WorkloadKind::DaemonSet {
        String::new()
    } else {
        format!("replicas: {}, ", scenario.replicas)
    };
    let restarts = scenario.actions.iter().find_map(|timed| match timed.action {
        Action::RestartOnResize(resource) => {
            Some(format!("resizePolicy: [{{resourceName: {resource}, restartPolicy: RestartContainer}}], "))
        }
        _ => None,
    });
    let class = if scenario.high_priority { "priorityClassName: high, " } else { "" };
    let mut resources = initial_resources();
    if scenario.template_has_values {
        let desired = serde_json::to_value(values(scenario, scenario.change).containers()["app"]).unwrap();
        for (section, values) in desired.as_object().unwrap() {
            for (resource, value) in values.as_object().unwrap() {
                resources[section][resource] = value.clone();
            }
        }
    }
    let template = format!(
        "{{metadata: {{labels: {{app: web}}}}, spec: {{{class}terminationGracePeriodSeconds: 1, containers: [{{name: app, \
         image: x, {}resources: {resources}}}]}}}}",
        restarts.unwrap_or_default(),
    );
    let text = format!(
        "{{apiVersion: v1, kind: Namespace, metadata: {{name: {NAMESPACE}}}}}
---
{{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {{name: high}}, value: 1000}}
---
{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: web, namespace: {NAMESPACE}}}, spec: {{{replicas}selector: \
         {{matchLabels: {{app: web}}}}, template: {template}}}}}
"
    );
    text + &scenario.actions.iter().filter_map(|timed| extra_manifest(scenario, timed.action)).collect::<String>()
}

/// The manifests of the other objects in the namespace.
fn extra_manifest(scenario: &Scenario, action: Action) -> Option<String> {
    match action {
        Action::Budget { max_unavailable } => {
            // A DaemonSet has no scale subresource, which `maxUnavailable` requires.
            let allows = if scenario.kind == WorkloadKind::DaemonSet {
                format!("minAvailable: {}", scenario.replicas.saturating_sub(max_unavailable))
            } else {
                format!("maxUnavailable: {max_unavailable}")
            };
            Some(format!(
                "---
{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: web, namespace: {NAMESPACE}}}, spec: \
                 {{{allows}, selector: {{matchLabels: {{app: web}}}}}}}}
"
            ))
        }
        Action::OtherWorkload { replicas, cpu } => Some(format!(
            "---
{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: other, namespace: {NAMESPACE}}}, spec: {{replicas: \
             {replicas}, selector: {{matchLabels: {{app: other}}}}, template: {{metadata: {{labels: {{app: other}}}}, \
             spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: app, image: x, resources: {{requests: \
             {{cpu: {cpu}m}}}}}}]}}}}}}}}
"
        )),
        _ => None,
    }
}

/// A wall clock that can jump.
#[derive(Clone, Debug)]
pub struct WallClock {
    runs: TokioClock,
    jumped: Arc<AtomicI64>,
}

impl WallClock {
    pub fn new() -> Self {
        Self { runs: TokioClock::starting_at(START.parse().unwrap()), jumped: Arc::default() }
    }

    pub fn jump(&self, seconds: i64) {
        self.jumped.fetch_add(seconds, Ordering::Relaxed);
    }
}

impl Clock for WallClock {
    fn now(&self) -> Timestamp {
        self.runs.now() + SignedDuration::from_secs(self.jumped.load(Ordering::Relaxed))
    }
}

/// The command that a process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Invocation {
    Rollout(&'static str),
    Resume,
    RollBack,
    Abort,
}

/// The last reported wait reason and its deadline.
pub type CurrentWait = Arc<Mutex<Option<(String, Option<Instant>)>>>;

pub type Reporter = Arc<dyn Fn(&Event) + Send + Sync>;

/// One kapr process.
pub struct Actor {
    pub name: String,
    scenario: Scenario,
    connection: Connection,
    cluster: KubeCluster,
    store: KubeStore,
    holder: Holder,
    pub clock: WallClock,
    pub commands: mpsc::UnboundedSender<Command>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Command>>>,
    leavers: Leavers<KubeLifecycle>,
    door: Door,
    pub waits: CurrentWait,
}

impl Actor {
    pub fn new(sandbox: &Sandbox, scenario: &Scenario, clock: &WallClock, number: usize) -> Self {
        let name = format!("{ACTOR_PREFIX}{number}");
        let connection = Connection::from_client(sandbox.client(), NAMESPACE);
        let (commands, receiver) = mpsc::unbounded_channel();
        let operator = format!("{name}@test");
        let (cluster, store) = (KubeCluster::new(&connection, &name), KubeStore::new(&connection, &name));
        if scenario.in_fleet {
            cluster.gather_around(20);
            cluster.gather(NAMESPACE);
            store.gather(NAMESPACE);
        }
        Self {
            cluster,
            store,
            // `Holder::new` draws a random number, which would make the simulation nondeterministic.
            holder: Holder { identity: format!("{operator}:1:{number}"), operator: operator.clone() },
            clock: clock.clone(),
            commands,
            receiver: Mutex::new(Some(receiver)),
            door: Door::default(),
            leavers: Leavers {
                lifecycle: KubeLifecycle::new(&connection, &name),
                clock: Arc::new(clock.clone()),
                namespace: NAMESPACE.to_owned(),
                operator,
                tell: Arc::new(|_, _| {}),
                tasks: Mutex::default(),
            },
            waits: CurrentWait::default(),
            scenario: scenario.clone(),
            name,
            connection,
        }
    }

    /// Aborts the background tasks of a killed process.
    pub fn kill(&self) {
        for (_, task) in std::mem::take(&mut *self.leavers.tasks.lock().unwrap()) {
            task.abort();
        }
    }

    /// Runs the command as with `--yes --supersede`.
    pub async fn act(&self, invocation: Invocation, report: Reporter) -> Result<RunResult, Failed<String>> {
        let engine = |error: kapr::cluster::ClusterError| Failed::Engine(error.into());
        let workload = self.cluster.workload(&reference(&self.scenario)).await.map_err(engine)?;
        let Some(workload) = workload else { return Err(Failed::Declined("there is no workload".to_owned())) };
        let stored = self.store.read(&Subject::of(&workload)).await.map_err(|error| Failed::Engine(error.into()))?;
        let supersede = stored.record.active().map(|run| run.started.revision.clone());
        let known = matches!(invocation, Invocation::Rollout(_)).then_some(stored);
        let by = self.holder.operator.clone();
        let mut first = None;
        let decide: Decide<'_, String> = match invocation {
            Invocation::Rollout(text) => {
                let (start, reference) = (self.ask(text).await?, reference(&self.scenario));
                Box::new(move |record, _| {
                    first_entries(record, &reference, &start).map_err(|objection| objection.to_string())
                })
            }
            Invocation::Resume => Box::new(|record, _| match record.active() {
                Some(_) => Ok(Vec::new()),
                None => Err("nothing to resume".to_owned()),
            }),
            Invocation::RollBack => {
                first = Some(Command::RollBack { by: by.clone() });
                Box::new(move |record, _| {
                    let run = record.run.as_ref().ok_or("no run")?;
                    if !kapr::core::admission::can_roll_back(run) {
                        return Err("nothing to undo".to_owned());
                    }
                    let cause = Cause::Asked { by: by.clone() };
                    Ok(if run.is_ended() { vec![Entry::RollbackStarted { cause, keeps: false }] } else { Vec::new() })
                })
            }
            Invocation::Abort => {
                first = Some(Command::Abort { by });
                Box::new(|record, _| record.active().map(|_| Vec::new()).ok_or_else(|| "nothing to abort".to_owned()))
            }
        };
        let operator = Operator {
            metrics: None,
            door: &self.door,
            traffic: None,
            evicts: Some(&self.leavers),
            cluster: &self.cluster,
            store: &self.store,
            clock: &self.clock,
            holder: &self.holder,
            server_minor: self.scenario.minor,
            context: None,
        };
        let commands = self.receiver.lock().unwrap().take().expect("an actor acts once");
        let intention =
            Intention { workload, read_at: None, known, decide, first, commands, deadline: None, supersede };
        let mut tell = |at: Timestamp, event: &Event| {
            self.note_wait(at, event);
            report(event);
        };
        let result = Box::pin(operator.operate(intention, &mut tell)).await;
        self.leavers.finish().await;
        result
    }

    /// Runs preflight for a rollout.
    async fn ask(&self, text: &str) -> Result<RunStarted, Failed<String>> {
        let recommendation = values(&self.scenario, text);
        let decided = Decided { recommendation, policy: self.scenario.policy.clone(), origin: "--set".to_owned() };
        let version =
            ServerVersion { major: 1, minor: self.scenario.minor, git: format!("v1.{}.0", self.scenario.minor) };
        let before = Before {
            connection: &self.connection,
            cluster: &self.cluster,
            store: &self.store,
            clock: &self.clock,
            version: &version,
            operator: &self.holder.operator,
            field_manager: &self.name,
            is_read_only: false,
        };
        let facts = match before.ask(&decided, Depth::Run).await {
            Ok(facts) => facts,
            Err(NoFacts::Refused(objection) | NoFacts::Absent(objection)) => {
                return Err(Failed::Declined(objection.to_string()));
            }
            Err(NoFacts::Engine(error)) => return Err(Failed::Engine(error)),
            Err(NoFacts::Failure(failure)) => {
                let (operation, reason) = (failure.operation, failure.reason);
                return Err(Failed::Engine(ClusterError::Unknown { operation, reason }.into()));
            }
        };
        match facts.objections(&decided).into_iter().next().filter(|_| self.scenario.enforces_preflight) {
            Some(objection) => Err(Failed::Declined(objection.to_string())),
            None => Ok(facts.start(&decided, None, "test")),
        }
    }

    fn note_wait(&self, at: Timestamp, event: &Event) {
        let Event::Waiting { on } = event else { return };
        let ends = |until: Timestamp| Instant::now() + until.duration_since(at).try_into().unwrap_or(Duration::ZERO);
        *self.waits.lock().unwrap() = on.as_ref().map(|on| (on.reason.to_string(), on.until.map(ends)));
    }
}
