//! A whole `rollout --verify` of a recorded change, while something else happens to the workload.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{NodeConfig, Sandbox, SeededRng};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::playback::{Conditions, Labels, PERIODS, Requests, TICK_MS, Track, is_counter};
use super::recording::{Pod, Recording};
use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, monitored_nodes};
use crate::simulation::paused_runtime;
use crate::world::process::{Launch, WallClock};

const TICK: Duration = Duration::from_millis(TICK_MS.unsigned_abs());

/// How long the workload runs before the rollout.
const LEAD: Duration = Duration::from_mins(8);

const OUTAGE: Duration = Duration::from_secs(20);

const BURST: Duration = Duration::from_secs(200);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Disturbance {
    None,
    /// Of a dependency: every request fails.
    Errors,
    /// The same, but it does not end. No seed draws it.
    LastingErrors,
    /// Like `Errors`, but the requests are slow.
    Latency,
    Release,
    /// `kubectl rollout restart`.
    Restart,
    /// One pod has a fiftieth of the load, from the start.
    Standby,
    NodeRemoved,
    NodeUnready,
    /// To half, within five minutes.
    FallingTraffic,
    /// The pods are a minute old when the rollout starts.
    YoungPods,
    /// Every pod has three times its load for a while. No seed draws it.
    Burst,
}

impl Disturbance {
    /// One that can happen to this workload.
    pub fn draw(rng: &mut SeededRng, recording: &Recording, replicas: usize) -> Self {
        let mut kinds = vec![Self::Release, Self::Restart, Self::NodeRemoved, Self::NodeUnready];
        kinds.extend([Self::FallingTraffic, Self::YoungPods]);
        kinds.extend((replicas > 1).then_some(Self::Standby));
        if recording.pods[0].series.iter().any(|series| series.labels.contains_key("le")) {
            kinds.extend([Self::Errors, Self::Latency]);
        }
        rng.pick(&kinds)
    }
}

pub struct DisturbedRun<'a> {
    pub recording: &'a Recording,
    pub changed: &'a Pod,
    pub replicas: usize,
    pub disturbance: Disturbance,
    /// Since the start of the rollout.
    pub at: Duration,
    /// Chooses the pod or the node, and where in the recording each pod begins.
    pub choice: usize,
}

pub struct Finished {
    pub is_validated: bool,
    pub is_denied: bool,
    /// Every pod on a ready node has the old values.
    pub has_old_values: bool,
    /// The exit code and the reason.
    pub summary: String,
}

/// A pod of the sandbox.
#[derive(Default)]
struct Player {
    /// In the order in which the pods appeared.
    index: usize,
    /// For how many ticks it has had the new values.
    changed_for: usize,
    counters: BTreeMap<Labels, f64>,
}

struct Tracks {
    changed: Track,
    unchanged: Vec<Track>,
}

fn has_values(container: &Value, resources: &Value) -> bool {
    container["resources"] == *resources
}

impl DisturbedRun<'_> {
    pub fn finish(&self) -> Finished {
        paused_runtime().block_on(Box::pin(self.run()))
    }

    async fn run(&self) -> Finished {
        let clock = WallClock::new();
        let nodes = (0..=self.replicas).map(|index| NodeConfig::new(&format!("node-{index}"), "16", "64Gi"));
        let sandbox = monitored_nodes(nodes.collect()).await;
        sandbox.prometheus(|config| config.recorded = Some(Arc::default()));
        self.deploy(&sandbox).await;
        let start = Instant::now() + LEAD;
        let name = &self.recording.workload;
        let run = |line: String| Launch::new(1, &clock, std::slice::from_ref(&sandbox)).start(&line).finish();
        let rollout = async {
            sleep_until(start).await;
            let values = &self.changed.change.as_ref().unwrap().values;
            let flags = "--verify --yes -o json --prometheus-service monitoring/prometheus:web";
            run(format!("rollout deployment/{name} --set app={values} {flags}")).await
        };
        let (exit_code, output) = tokio::select! {
            biased;
            _ = futures::future::join(self.play(&sandbox, start), self.disturb(&sandbox, start)) => unreachable!(),
            finished = rollout => finished,
        };
        let result: Value =
            output.stdout.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default();
        let denied = run(format!("denied deployment/{name} -o json")).await.1.document();
        let view = sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter().filter(|pod| is_scraped(&sandbox, pod));
        let reason = if result["cause"].is_null() { &result["message"] } else { &result["cause"] };
        Finished {
            is_validated: text(&result["outcome"]).starts_with("Validated"),
            is_denied: !items(&denied["items"]).is_empty(),
            has_old_values: pods
                .into_iter()
                .all(|pod| has_values(&pod["spec"]["containers"][0], &self.recording.resources)),
            summary: format!("exit {exit_code} {reason}"),
        }
    }

    /// One pod on each node. The sandbox's scheduler takes the first node that is not cordoned.
    async fn deploy(&self, sandbox: &Sandbox) {
        for index in 0..self.replicas {
            let mut deployment = self.deployment("x:1", "");
            deployment["spec"]["replicas"] = (index + 1).into();
            sandbox.apply(deployment).await.unwrap();
            sandbox.wait_until(LEAD, |view| view.ready_pods(NAMESPACE, "") > index).await.unwrap();
            let cordon = r#"{"spec": {"unschedulable": true}}"#;
            let path = format!("/api/v1/nodes/node-{index}");
            sandbox.request("PATCH", &path, "application/merge-patch+json", cordon.into()).await.unwrap();
        }
    }

    fn deployment(&self, image: &str, restarted_at: &str) -> Value {
        let Recording { workload, command, resources, .. } = self.recording;
        let labels = json!({"app": workload});
        let container = json!({"name": "app", "image": image, "command": command, "resources": resources});
        let metadata = json!({"labels": labels, "annotations": {"kubectl.kubernetes.io/restartedAt": restarted_at}});
        let template = json!({"metadata": metadata, "spec": {"containers": [container]}});
        let spec = json!({"replicas": self.replicas, "selector": {"matchLabels": labels}, "template": template});
        let metadata = json!({"name": workload, "namespace": NAMESPACE});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    }

    /// The disturbances of pods and nodes.
    async fn disturb(&self, sandbox: &Sandbox, start: Instant) {
        let is_before_run = self.disturbance == Disturbance::YoungPods;
        sleep_until(if is_before_run { start - Duration::from_secs(75) } else { start + self.at }).await;
        match self.disturbance {
            Disturbance::Release => drop(sandbox.apply(self.deployment("x:2", "")).await.unwrap()),
            Disturbance::Restart | Disturbance::YoungPods => {
                sandbox.apply(self.deployment("x:1", "now")).await.unwrap();
            }
            Disturbance::NodeRemoved | Disturbance::NodeUnready => self.lose_node(sandbox).await,
            _ => {}
        }
    }

    /// The sandbox has neither the garbage collector for pods nor taint-based eviction, so this deletes the pods.
    async fn lose_node(&self, sandbox: &Sandbox) {
        let delete = async |path: String| sandbox.request("DELETE", &path, "application/json", "".into()).await;
        let view = sandbox.view();
        let pods = view.list("pods", NAMESPACE);
        let node = text(&pods[self.choice % pods.len()]["spec"]["nodeName"]);
        sandbox.stop_kubelet(node);
        if self.disturbance == Disturbance::NodeRemoved {
            delete(format!("/api/v1/nodes/{node}")).await.unwrap();
            sleep(Duration::from_mins(1)).await;
        } else {
            sleep(Duration::from_secs(350)).await;
        }
        for pod in pods.iter().filter(|pod| pod["spec"]["nodeName"] == node) {
            let name = text(&pod["metadata"]["name"]);
            // A trial pod may be gone already.
            let _ = delete(format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}?gracePeriodSeconds=0")).await;
        }
    }

    fn conditions(&self, player: &Player, start: Instant) -> Conditions {
        let since = Instant::now().checked_duration_since(start + self.at);
        let is_outage = since.is_some_and(|since| since < OUTAGE);
        let requests = match self.disturbance {
            Disturbance::Errors if is_outage => Requests::Failing,
            Disturbance::LastingErrors if since.is_some() => Requests::Failing,
            Disturbance::Latency if is_outage => Requests::Slow,
            _ => Requests::AsRecorded,
        };
        let load = match self.disturbance {
            Disturbance::FallingTraffic => 1.0 - (since.unwrap_or_default().as_secs_f64() / 600.0).min(0.5),
            Disturbance::Burst if since.is_some_and(|since| since < BURST) => 3.0,
            _ if self.is_standby(player) => 0.02,
            _ => 1.0,
        };
        Conditions { load, requests }
    }

    fn is_standby(&self, player: &Player) -> bool {
        self.disturbance == Disturbance::Standby && player.index == self.choice % self.replicas
    }

    /// Scrapes every pod at each tick, forever.
    async fn play(&self, sandbox: &Sandbox, start: Instant) {
        let unchanged = self.recording.unchanged_pods().map(|pod| Track::of(self.recording, pod));
        let tracks = Tracks { changed: Track::of(self.recording, self.changed), unchanged: unchanged.collect() };
        let mut players = BTreeMap::<String, Player>::new();
        for tick in 0..usize::MAX {
            sleep(TICK).await;
            let view = sandbox.view();
            let mut samples = Vec::new();
            for pod in view.list("pods", NAMESPACE).into_iter().filter(|pod| is_scraped(sandbox, pod)) {
                let index = players.len();
                let name = text(&pod["metadata"]["name"]);
                let player = players.entry(name.to_owned()).or_insert_with(|| Player { index, ..Player::default() });
                let is_changed = !has_values(&pod["status"]["containerStatuses"][0], &self.recording.resources);
                // Without load, the new values do no harm.
                let (track, position) = if is_changed && !self.is_standby(player) {
                    self.play_status(sandbox, name, player.changed_for);
                    player.changed_for += 1;
                    (&tracks.changed, player.changed_for - 1)
                } else {
                    (&tracks.unchanged[player.index % tracks.unchanged.len()], tick + 37 * (player.index + self.choice))
                };
                let conditions = self.conditions(player, start);
                samples.extend(scrape(player, track.at(position), conditions).into_iter().map(
                    |(mut labels, value)| {
                        labels.extend([("namespace".into(), NAMESPACE.into()), ("pod".into(), name.to_owned())]);
                        (labels, value)
                    },
                ));
            }
            let now = sandbox.now().as_millisecond();
            sandbox.prometheus(|config| {
                let matrix = Arc::make_mut(config.recorded.as_mut().unwrap());
                for (labels, value) in samples {
                    matrix.entry(labels).or_default().push((now, value));
                }
            });
        }
    }

    /// The restarts and readiness of the changed pod in this tick since its resize. Every restart becomes an OOM kill.
    fn play_status(&self, sandbox: &Sandbox, name: &str, tick: usize) {
        let from = self.changed.resized_at(self.recording).unwrap() + i64::try_from(tick).unwrap() * TICK_MS;
        for pair in self.changed.statuses.windows(2).filter(|pair| (from..from + TICK_MS).contains(&pair[1].at)) {
            if pair[1].restarts > pair[0].restarts {
                sandbox.oom_kill(NAMESPACE, name);
            }
            sandbox.set_pod_ready(NAMESPACE, name, pair[1].ready);
        }
    }
}

/// The pod's samples after one more tick.
fn scrape<'a>(
    player: &mut Player,
    recorded: impl Iterator<Item = (&'a Labels, f64)>,
    conditions: Conditions,
) -> Vec<(Labels, f64)> {
    let recorded = recorded.collect::<Vec<_>>();
    let periods = recorded.iter().find(|(labels, _)| labels["__name__"] == PERIODS).map_or(0.0, |(_, value)| *value);

    let mut gauges = Vec::new();
    for (labels, value) in recorded {
        if is_counter(labels) {
            let (labels, increase) = conditions.apply(labels, value, periods);
            *player.counters.entry(labels).or_default() += increase;
        } else {
            gauges.push((labels.clone(), value));
        }
    }
    player.counters.iter().map(|(labels, total)| (labels.clone(), *total)).chain(gauges).collect()
}

/// Whether the pod runs on a node that exists and is ready.
fn is_scraped(sandbox: &Sandbox, pod: &Value) -> bool {
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    let view = sandbox.view();
    let node = pod["spec"]["nodeName"].as_str().and_then(|name| view.get("nodes", "", name));
    pod["status"]["phase"] == "Running"
        && node.is_some_and(|node| items(&node["status"]["conditions"]).iter().any(is_ready))
}
