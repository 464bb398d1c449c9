//! A JVM workload, what others do to it at any moment, and what the cluster and the record show afterwards.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::cli::environment::Stream;
use kapr::sandbox::{Fault, Phase, Sandbox, SandboxConfig, SeededRng, StatusError};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::text;
use crate::environment::{NAMESPACE, START, STRATEGIC_MERGE};
use crate::record::unread_appends;
use crate::world::process::{Launch, WallClock};

/// Memory in mebibytes. The heap fits `LOW` until it grows.
pub const LOW: u64 = 400;
pub const HIGH: u64 = 900;
pub const HOTFIX: u64 = 1500;

/// How long a user reads a prompt.
const READING_TIME: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub kind: &'static str,
    pub replicas: u64,
    pub is_guaranteed: bool,
    /// The heap is set in the template, and not in a ConfigMap.
    pub has_heap_in_template: bool,
}

/// What someone else does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    RaiseTemplate,
    RaisePod,
    GrowHeap,
    KillAtOldLimit,
    AddLimitRange,
    LoseReadiness,
    /// The harmless neighbors of those events.
    RaiseCpuInTemplate,
    GrowHeapWithinLimit,
    AddLowLimitRange,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    BeforeCommand,
    AtPrompt,
    After(Duration),
}

/// A change of a pod's spec.
#[derive(Clone, Debug)]
pub struct Resize {
    pub pod: String,
    pub before: Size,
    pub after: Size,
}

/// In millicores and mebibytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size {
    pub cpu: u64,
    pub request: u64,
    pub limit: u64,
}

pub struct World {
    pub shape: Shape,
    pub sandbox: Sandbox,
    clock: WallClock,
    resizes: Arc<Mutex<Vec<Resize>>>,
    /// The commands and their output, for a failure.
    log: Mutex<Vec<String>>,
}

impl Shape {
    pub fn draw(rng: &mut SeededRng) -> Self {
        Self {
            kind: rng.pick(&["Deployment", "Deployment", "StatefulSet"]),
            replicas: 2 + rng.below(3),
            is_guaranteed: rng.below(2) == 0,
            has_heap_in_template: rng.below(3) == 0,
        }
    }

    fn resources(self, cpu: u64, memory: u64) -> Value {
        let amounts = json!({"cpu": format!("{cpu}m"), "memory": format!("{memory}Mi")});
        let limits = if self.is_guaranteed { amounts.clone() } else { json!({"memory": amounts["memory"]}) };
        json!({"requests": amounts, "limits": limits})
    }

    /// The flag that changes the memory, and the CPU if it is given.
    pub fn set(self, cpu: Option<u64>, memory: u64) -> String {
        let cpu = cpu.map_or_else(String::new, |cpu| {
            let limit = if self.is_guaranteed { format!(",limits.cpu={cpu}m") } else { String::new() };
            format!(",requests.cpu={cpu}m{limit}")
        });
        format!("--set requests.memory={memory}Mi,limits.memory={memory}Mi{cpu}")
    }
}

impl Size {
    fn of(pod: &Value) -> Self {
        let resources = &pod["spec"]["containers"][0]["resources"];
        Self {
            cpu: amount(&resources["requests"]["cpu"]),
            request: amount(&resources["requests"]["memory"]),
            limit: amount(&resources["limits"]["memory"]),
        }
    }
}

fn amount(quantity: &Value) -> u64 {
    text(quantity).trim_end_matches(['m', 'M', 'i']).parse().unwrap()
}

fn heap_variable(mebibytes: u64) -> Value {
    json!([{"name": "JAVA_TOOL_OPTIONS", "value": format!("-Xmx{mebibytes}m")}])
}

fn heap_config_map(mebibytes: u64) -> Value {
    let data = json!({"JAVA_TOOL_OPTIONS": format!("-Xmx{mebibytes}m")});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "jvm", "namespace": NAMESPACE}, "data": data})
}

impl World {
    /// The workload has 200m and this much memory. The test must have `start_paused = true`.
    pub async fn start(shape: Shape, memory: u64) -> Self {
        let clock = WallClock::new();
        let sandbox =
            Sandbox::start(SandboxConfig { start_time: START.parse().ok(), ..SandboxConfig::default() }).await;
        sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
        sandbox.apply(heap_config_map(200)).await.unwrap();

        let mut container = json!({"name": "app", "image": "x", "resources": shape.resources(200, memory)});
        if shape.has_heap_in_template {
            container["env"] = heap_variable(200);
        } else {
            container["envFrom"] = json!([{"configMapRef": {"name": "jvm"}}]);
        }
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}});
        let spec =
            json!({"replicas": shape.replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template});
        let metadata = json!({"name": "web", "namespace": NAMESPACE});
        sandbox
            .apply(json!({"apiVersion": "apps/v1", "kind": shape.kind, "metadata": metadata, "spec": spec}))
            .await
            .unwrap();

        let world = Self { shape, sandbox, clock, resizes: Arc::default(), log: Mutex::default() };
        world.log_resizes();
        world.settle().await;
        world
    }

    fn log_resizes(&self) {
        let resizes = self.resizes.clone();
        self.sandbox.observe(Some(Arc::new(move |plural, old, new| {
            let Some((old, new)) = old.zip(new).filter(|_| plural == "pods") else { return };
            let resize =
                Resize { pod: text(&new["metadata"]["uid"]).to_owned(), before: Size::of(old), after: Size::of(new) };
            if resize.before != resize.after {
                resizes.lock().unwrap().push(resize);
            }
        })));
    }

    pub async fn settle(&self) {
        sleep(Duration::from_mins(3)).await;
    }

    /// Runs `kubectl kapr VERB WORKLOAD FLAGS`, and answers a prompt with yes.
    pub async fn kapr(&self, verb: &str, flags: &str) -> u8 {
        let line = format!("{verb} {}/web {flags}", self.shape.kind.to_lowercase());
        let mut launch = Launch::new(1, &self.clock, std::slice::from_ref(&self.sandbox));
        launch.terminals = vec![Stream::Stdin, Stream::Stdout, Stream::Stderr];
        launch.stdin = "y\n".to_owned();

        let (code, output) = launch.start_words(line.split_whitespace().map(str::to_owned)).finish().await;
        self.log.lock().unwrap().push(format!("$ {line}\n{}[exit {code}]\n", output.screen));
        code
    }

    /// Like [`Self::kapr`], while the event happens.
    pub async fn kapr_during(&self, event: Event, moment: Moment, verb: &str, flags: &str) -> u8 {
        let delay = match moment {
            Moment::BeforeCommand => {
                self.bring_about(event).await;
                self.settle().await;
                return self.kapr(verb, &format!("{flags} --yes")).await;
            }
            Moment::AtPrompt => {
                self.linger_at_prompt();
                READING_TIME / 4
            }
            Moment::After(delay) => delay,
        };

        let others = async {
            sleep(delay).await;
            self.bring_about(event).await;
        };
        tokio::join!(self.kapr(verb, flags), others).0
    }

    /// The clock stands still while a thread reads an answer. So the time passes in the first request for the lease,
    /// which follows the preflight, and precedes every write.
    fn linger_at_prompt(&self) {
        let has_waited = AtomicBool::new(false);
        self.sandbox.intercept(Some(Arc::new(move |phase, request| {
            let is_lease = phase == Phase::Before && request.path.contains("/leases");
            if is_lease && !has_waited.swap(true, Ordering::Relaxed) { Fault::Delay(READING_TIME) } else { Fault::None }
        })));
    }

    /// Interrupts an adoption: only this many patches of the workload are carried out.
    pub fn deny_workload_patches_after(&self, allowed: u64) {
        let count = AtomicU64::new(0);
        let path = format!("/{}/web", self.plural());
        self.sandbox.intercept(Some(Arc::new(move |phase, request| {
            let is_patch = phase == Phase::Before && request.method == "PATCH" && request.path.ends_with(&path);
            let is_real = is_patch && !request.query.contains("dryRun");
            if is_real && count.fetch_add(1, Ordering::Relaxed) >= allowed {
                Fault::Error(StatusError::new(403, "Forbidden", "not now"))
            } else {
                Fault::None
            }
        })));
    }

    pub fn has_shown(&self, setting: &str) -> bool {
        self.log.lock().unwrap().concat().contains(setting)
    }

    pub async fn bring_about(&self, event: Event) {
        self.log.lock().unwrap().push(format!("# {event:?}\n"));
        let hotfix =
            json!({"name": "app", "resources": {"requests": {"memory": "1500Mi"}, "limits": {"memory": "1500Mi"}}});
        match event {
            Event::RaiseTemplate => self.patch_template(hotfix).await,
            Event::RaisePod => {
                let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}/resize", self.largest_pod());
                self.patch(&path, &json!({"spec": {"containers": [hotfix]}})).await;
            }
            Event::RaiseCpuInTemplate => {
                let raised = self.shape.resources(300, self.template().limit);
                self.patch_template(json!({"name": "app", "resources": raised})).await;
            }
            Event::GrowHeap => self.set_heap(600).await,
            Event::GrowHeapWithinLimit => self.set_heap(250).await,
            Event::KillAtOldLimit => self.sandbox.oom_kill(NAMESPACE, &self.largest_pod()),
            Event::LoseReadiness => self.sandbox.set_pod_ready(NAMESPACE, &self.largest_pod(), false),
            Event::AddLimitRange => self.require_memory("480Mi").await,
            Event::AddLowLimitRange => self.require_memory("400Mi").await,
        }
    }

    async fn set_heap(&self, mebibytes: u64) {
        if self.shape.has_heap_in_template {
            self.patch_template(json!({"name": "app", "env": heap_variable(mebibytes)})).await;
        } else {
            self.sandbox.apply(heap_config_map(mebibytes)).await.unwrap();
        }
    }

    async fn require_memory(&self, minimum: &str) {
        let spec = json!({"limits": [{"type": "Container", "min": {"memory": minimum}}]});
        let metadata = json!({"name": "floor", "namespace": NAMESPACE});
        let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": spec});
        self.sandbox.apply(range).await.unwrap();
    }

    async fn patch_template(&self, container: Value) {
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/{}/web", self.plural());
        self.patch(&path, &json!({"spec": {"template": {"spec": {"containers": [container]}}}})).await;
    }

    async fn patch(&self, path: &str, patch: &Value) {
        self.sandbox.request("PATCH", path, STRATEGIC_MERGE, patch.to_string().into()).await.unwrap();
    }

    fn plural(&self) -> String {
        format!("{}s", self.shape.kind.to_lowercase())
    }

    fn largest_pod(&self) -> String {
        let view = self.sandbox.view();
        let pod = view.list("pods", NAMESPACE).into_iter().max_by_key(|pod| Size::of(pod).limit).unwrap();
        text(&pod["metadata"]["name"]).to_owned()
    }

    /// Without those that are terminating, which no rollback resizes.
    pub fn pods(&self) -> Vec<Size> {
        let view = self.sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter();
        pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()).map(Size::of).collect()
    }

    pub fn limits(&self) -> BTreeSet<u64> {
        self.pods().iter().map(|pod| pod.limit).collect()
    }

    pub fn template(&self) -> Size {
        Size::of(&self.sandbox.view().get(&self.plural(), NAMESPACE, "web").unwrap()["spec"]["template"])
    }

    /// Those since the last call, oldest first.
    pub fn take_resizes(&self) -> Vec<Resize> {
        std::mem::take(&mut self.resizes.lock().unwrap())
    }

    /// The revision that the last run has denied.
    pub fn denied_revision(&self) -> Option<String> {
        let view = self.sandbox.view();
        let records = view.list("configmaps", NAMESPACE).into_iter().filter(|map| map["metadata"]["name"] != "jvm");
        let appends = records.flat_map(|record| unread_appends(record, &mut BTreeSet::new())).collect::<Vec<_>>();
        let mut entries = appends.iter().flat_map(|append| append["entries"].as_array().into_iter().flatten());
        entries.find(|entry| entry["entry"] == "denied").map(|entry| text(&entry["revision"]).to_owned())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{:?}\n{}", self.shape, self.log.lock().unwrap().concat());
        }
    }
}
