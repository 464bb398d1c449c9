//! The cluster of a world, and the processes of the product that act on it.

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

use crate::checker::ACTORS;
use crate::scenario::{BORN, Nature, What, World};

pub const NAMESPACE: &str = "shop";
pub const START: &str = "2026-12-01T08:00:00Z";

pub fn reference(world: &World) -> WorkloadRef {
    WorkloadRef { kind: world.kind, namespace: NAMESPACE.into(), name: "web".into() }
}

fn values(world: &World, text: &str) -> Recommendation {
    Recommendation::new(reference(world), set::parse_all(&[text.to_owned()]).unwrap()).unwrap()
}

/// A cluster with its nodes.
pub async fn build_empty(world: &World) -> Sandbox {
    let version = match world.minor {
        34 => Version::V1_34,
        37 => Version::V1_37,
        _ => Version::V1_38,
    };
    let lifecycle = if world.minor == 38 { Lifecycle::Controllers } else { Lifecycle::Absent };
    let nodes =
        (1..=world.nodes).map(|n| NodeConfig::new(&format!("node-{n}"), &format!("{}m", world.node_cpu), "64Gi"));
    let config = SandboxConfig {
        version,
        lifecycle,
        nodes: nodes.collect(),
        behaviour: behaviour(world),
        seed: world.seed,
        start_time: Some(START.parse().unwrap()),
        ..SandboxConfig::default()
    };
    Sandbox::start(config).await
}

/// The workload runs, as far as there is room.
pub async fn fill(sandbox: &Sandbox, world: &World) {
    sandbox.apply_yaml(&objects(world)).await.unwrap();
    let all = |view: &kapr::sandbox::View| view.ready_pods(NAMESPACE, "web") == world.replicas;
    // What does not fit waits.
    let _ = sandbox.wait_until(Duration::from_mins(3), all).await;
    if world.evicts {
        set_back(sandbox, world).await;
    }
    for part in &world.parts {
        let What::Behaves(nature) = part.what else { continue };
        let view = sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        let pods = pods.filter(|name| name.starts_with("web-")).collect::<Vec<_>>();
        // All of them in every other world, otherwise one.
        let one = usize::try_from(world.seed / 2).unwrap() % pods.len().max(1);
        let chosen = if world.seed.is_multiple_of(2) { "web-" } else { pods.get(one).copied().unwrap_or("web-") };
        misbehave(sandbox, nature, chosen);
    }
}

/// The pods have less than the template gives: an evicted one comes back with the new values.
async fn set_back(sandbox: &Sandbox, world: &World) {
    for pod in sandbox.view().list("pods", NAMESPACE).iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web") {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}/resize", pod["metadata"]["name"].as_str().unwrap());
        let body = json!({"spec": {"containers": [{"name": "app", "resources": born()}]}});
        let kind = "application/strategic-merge-patch+json";
        let _ = sandbox.request("PATCH", &path, kind, body.to_string().into()).await;
    }
    let back = |view: &kapr::sandbox::View| {
        let pods = view.list("pods", NAMESPACE);
        let is_back = view.ready_pods(NAMESPACE, "web") == world.replicas;
        let ours = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web");
        ours.map(|pod| (&pod["spec"]["containers"][0], &pod["status"]["containerStatuses"][0]))
            .all(|(asks, has)| is_back && asks["resources"] == has["resources"])
    };
    // Whoever has no room never gets there.
    let _ = sandbox.wait_until(Duration::from_secs(20), back).await;
}

fn born() -> Value {
    let mut block = json!({});
    for (section, resource, value) in BORN {
        block[section][resource] = value.into();
    }
    block
}

fn behaviour(world: &World) -> Behaviour {
    let mut all = Behaviour::default();
    for part in &world.parts {
        match part.what {
            What::CpuFloor => all.cpu_floor = Some(50),
            What::Uses(mebibytes) => all.memory_usage = mebibytes << 20,
            What::Behaves(Nature::SlowToBeReady(seconds)) => all.ready_delay = Duration::from_secs(seconds),
            What::Behaves(Nature::SlowRestart(seconds)) => all.restart_delay = Duration::from_secs(seconds),
            _ => {}
        }
    }
    all
}

/// What only some pods do: those whose names begin like this.
fn misbehave(sandbox: &Sandbox, nature: Nature, pod: &str) {
    sandbox.behave(NAMESPACE, pod, move |all| match nature {
        Nature::SlowKubelet(seconds) => all.resize_delay = Duration::from_secs(seconds),
        Nature::Deaf => all.deaf = true,
        Nature::Stubborn => all.stubborn = true,
        Nature::CrashesAfterResize => all.crash_after_resize = Some(Duration::from_secs(1)),
        Nature::UnreadyAfterResize => all.unready_after_resize = true,
        Nature::Diverges => all.diverges = true,
        Nature::SlowToBeReady(_) | Nature::SlowRestart(_) => {}
    });
}

fn objects(world: &World) -> String {
    let kind = world.kind.name();
    let replicas =
        if world.kind == WorkloadKind::DaemonSet { String::new() } else { format!("replicas: {}, ", world.replicas) };
    let restarts = world.parts.iter().find_map(|part| match part.what {
        What::Restarts(resource) => {
            Some(format!("resizePolicy: [{{resourceName: {resource}, restartPolicy: RestartContainer}}], "))
        }
        _ => None,
    });
    let class = if world.important { "priorityClassName: high, " } else { "" };
    let mut resources = born();
    if world.evicts {
        let wanted = serde_json::to_value(values(world, world.change).containers()["app"]).unwrap();
        for (section, values) in wanted.as_object().unwrap() {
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
    text + &world.parts.iter().filter_map(|part| beside(world, part.what)).collect::<String>()
}

/// What there is beside the workload.
fn beside(world: &World, what: What) -> Option<String> {
    match what {
        What::Budget { max_unavailable } => {
            // Nobody can tell the share of a DaemonSet.
            let allows = if world.kind == WorkloadKind::DaemonSet {
                format!("minAvailable: {}", world.replicas.saturating_sub(max_unavailable))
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
        What::Others { replicas, cpu } => Some(format!(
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

/// The wall clock of one machine, which can be set.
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

/// What a process of the product is started for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Errand {
    Rollout(&'static str),
    Resume,
    RollBack,
    Abort,
}

/// What it waits for, as it said last, and when that ends at the latest.
pub type Waits = Arc<Mutex<Option<(String, Option<Instant>)>>>;

/// What is told of each event.
pub type Report = Arc<dyn Fn(&Event) + Send + Sync>;

/// One process of the product.
pub struct Actor {
    pub name: String,
    world: World,
    connection: Connection,
    cluster: KubeCluster,
    store: KubeStore,
    holder: Holder,
    pub clock: WallClock,
    pub commands: mpsc::UnboundedSender<Command>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Command>>>,
    leavers: Leavers<KubeLifecycle>,
    door: Door,
    pub waits: Waits,
}

impl Actor {
    pub fn new(sandbox: &Sandbox, world: &World, clock: &WallClock, number: usize) -> Self {
        let name = format!("{ACTORS}{number}");
        let connection = Connection::from_client(sandbox.client(), NAMESPACE);
        let (commands, receiver) = mpsc::unbounded_channel();
        let operator = format!("{name}@test");
        let (cluster, store) = (KubeCluster::new(&connection, &name), KubeStore::new(&connection, &name));
        if world.in_fleet {
            cluster.gather_around(20);
            cluster.gather(NAMESPACE);
            store.gather(NAMESPACE);
        }
        Self {
            cluster,
            store,
            // Not `Holder::new`, which draws a number: the same world twice is the same to the last byte.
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
            waits: Waits::default(),
            world: world.clone(),
            name,
            connection,
        }
    }

    /// The process is gone, and with it what it did beside the run.
    pub fn die(&self) {
        for (_, task) in std::mem::take(&mut *self.leavers.tasks.lock().unwrap()) {
            task.abort();
        }
    }

    /// Does what the command of that name does, after its questions.
    pub async fn act(&self, errand: Errand, report: Report) -> Result<RunResult, Failed<String>> {
        let engine = |error: kapr::cluster::ClusterError| Failed::Engine(error.into());
        let workload = self.cluster.workload(&reference(&self.world)).await.map_err(engine)?;
        let Some(workload) = workload else { return Err(Failed::Declined("there is no workload".to_owned())) };
        let stored = self.store.read(&Subject::of(&workload)).await.map_err(|error| Failed::Engine(error.into()))?;
        // With `--yes --supersede`, where somebody may be at work.
        let supersede = stored.record.active().map(|run| run.started.revision.clone());
        let known = matches!(errand, Errand::Rollout(_)).then_some(stored);
        let by = self.holder.operator.clone();
        let mut first = None;
        let decide: Decide<'_, String> = match errand {
            Errand::Rollout(text) => {
                let (start, reference) = (self.ask(text).await?, reference(&self.world));
                Box::new(move |record, _| {
                    first_entries(record, &reference, &start).map_err(|objection| objection.to_string())
                })
            }
            Errand::Resume => Box::new(|record, _| match record.active() {
                Some(_) => Ok(Vec::new()),
                None => Err("nothing to resume".to_owned()),
            }),
            Errand::RollBack => {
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
            Errand::Abort => {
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
            server_minor: self.world.minor,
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

    /// What the command asks before a run, and whether it begins one.
    async fn ask(&self, text: &str) -> Result<RunStarted, Failed<String>> {
        let recommendation = values(&self.world, text);
        let decided = Decided { recommendation, policy: self.world.policy.clone(), origin: "--set".to_owned() };
        let version = ServerVersion { major: 1, minor: self.world.minor, git: format!("v1.{}.0", self.world.minor) };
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
        match facts.objections(&decided).into_iter().next().filter(|_| self.world.heeds) {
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
